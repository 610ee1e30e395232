//! Nodes join, leave permanently, and support protocol levels.

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{
    Command, Join, Leave, NODES_MAX, Objection, Outcome, RaiseLevel, RevokeRegion,
    membership::{Build, LevelRange, NodeDescription, NodeTicket},
};

use super::world::{
    LEVELS, World, description, identity_pair, node, refused, region, sign, signed_ticket, ticket,
};

fn join(ticket: NodeTicket) -> Command {
    Command::Join(Join { ticket })
}

fn leave(number: u16, place: u16) -> Command {
    Command::Leave(Leave { node: node(number, place) })
}

fn ticket_with_level(highest: u16, number: u16, place: u16) -> NodeTicket {
    let levels = LevelRange { lowest: 1, highest };
    signed_ticket(NodeDescription { levels, ..description(number, place) })
}

#[test]
fn node_joins_by_ticket_and_cannot_rejoin() {
    let mut world = World::new(3, 1);
    // Any region may propose the ticket, because the node's own region has signed it.
    assert_eq!(world.propose(1, join(ticket(2, 1))), Outcome::Applied);
    assert_eq!(world.propose(2, join(ticket(2, 1))), Outcome::Duplicate);
    assert_eq!(world.ledger.member(node(2, 1)).unwrap().region, region(2));
    assert_eq!(world.propose(2, leave(2, 1)), Outcome::Applied);
    assert!(world.ledger.is_tombstone(node(2, 1)));
    assert_eq!(world.propose(2, leave(2, 1)), Outcome::Duplicate);
    assert_eq!(world.propose(2, join(ticket(2, 1))), refused(Objection::Tombstone));
    assert_eq!(world.propose(2, leave(2, 7)), refused(Objection::Unknown));
    let late = world.make_of(2, 1, leave(2, 0));
    assert_eq!(world.apply(&late), refused(Objection::UnknownNode));
}

#[test]
fn forged_or_foreign_ticket_is_refused() {
    let mut world = World::new(3, 1);
    let said = description(2, 1);
    let forged =
        NodeTicket { description: said, signature: sign(&identity_pair(1), &said.signing_bytes()) };
    assert_eq!(world.propose(1, join(forged)), refused(Objection::Signature));
    let elsewhere = signed_ticket(NodeDescription { federation: FixedBytes([1; 32]), ..said });
    assert_eq!(world.propose(2, join(elsewhere)), refused(Objection::Invalid));
    let stranger = signed_ticket(NodeDescription { region: region(9), ..said });
    assert_eq!(world.propose(2, join(stranger)), refused(Objection::Unknown));
    let levels = LevelRange { lowest: 2, highest: 2 };
    let later = signed_ticket(NodeDescription { levels, ..said });
    assert_eq!(world.propose(2, join(later)), refused(Objection::Level));
    // The ticket has the id or the key of a member.
    let same_id = signed_ticket(NodeDescription { node: node(2, 0), ..said });
    assert_eq!(world.propose(2, join(same_id)), refused(Objection::Conflict));
    let same_key = signed_ticket(NodeDescription { key: description(1, 0).key, ..said });
    assert_eq!(world.propose(2, join(same_key)), refused(Objection::Conflict));
    let moved = signed_ticket(NodeDescription { region: region(1), ..description(2, 0) });
    assert_eq!(world.propose(1, join(moved)), refused(Objection::Conflict));
    for number in [1, 3] {
        let end = Command::RevokeRegion(RevokeRegion { region: region(2) });
        world.propose(number, end);
    }
    assert_eq!(world.propose(1, join(ticket(2, 1))), refused(Objection::NotAuthorised));
}

#[test]
fn member_count_is_limited() {
    let mut world = World::new(3, 1);
    for place in 1..=u16::try_from(NODES_MAX).unwrap() - 3 {
        assert_eq!(world.propose(1, join(ticket(1, place))), Outcome::Applied);
    }
    assert_eq!(world.propose(2, join(ticket(2, 1))), refused(Objection::TableFull));
    assert_eq!(world.propose(1, leave(1, 1)), Outcome::Applied);
    assert_eq!(world.propose(2, join(ticket(2, 1))), Outcome::Applied);
}

#[test]
fn removing_a_foreign_node_takes_two_regions() {
    let mut world = World::new(3, 2);
    assert_eq!(world.propose(1, leave(3, 0)), Outcome::Pending);
    assert!(world.ledger.member(node(3, 0)).is_some());
    assert_eq!(world.propose(2, leave(3, 0)), Outcome::Applied);
    assert!(world.ledger.member(node(3, 0)).is_none());
    // A node may remove itself. After that, it can propose nothing.
    assert_eq!(world.propose(2, leave(2, 0)), Outcome::Applied);
    assert_eq!(world.propose(2, leave(2, 1)), refused(Objection::UnknownNode));
}

#[test]
fn the_level_rises_by_one_when_every_member_knows_it() {
    let mut world = World::new(2, 2);
    let raise = |level| Command::RaiseLevel(RaiseLevel { level });
    assert_eq!(world.propose(1, raise(1)), Outcome::Duplicate);
    assert_eq!(world.propose(1, raise(3)), refused(Objection::WrongState));
    assert_eq!(world.propose(1, raise(0)), refused(Objection::WrongState));
    assert_eq!(world.propose(1, raise(2)), refused(Objection::NotReady));
    for (number, place) in [(1, 0), (1, 1), (2, 0)] {
        let newer = world.make_of(number, place, join(ticket_with_level(2, number, place)));
        assert_eq!(world.apply(&newer), Outcome::Applied);
        // The other nodes of the region may still run the older program.
        assert_eq!(world.propose(1, raise(2)), refused(Objection::NotReady));
    }
    assert_eq!(world.ledger.members_without(2).collect::<Vec<_>>(), [node(2, 1)]);
    // Only the node itself can announce what its program supports.
    assert_eq!(world.propose(1, join(ticket_with_level(2, 2, 1))), Outcome::Duplicate);
    assert_eq!(world.propose(2, join(ticket_with_level(2, 2, 1))), Outcome::Duplicate);
    assert_eq!(world.propose(1, raise(2)), refused(Objection::NotReady));
    let last = world.make_of(2, 1, join(ticket_with_level(2, 2, 1)));
    assert_eq!(world.apply(&last), Outcome::Applied);
    // The last node returns to the older program, and later runs the newer one again.
    let older = world.make_of(2, 1, join(ticket(2, 1)));
    assert_eq!(world.apply(&older), Outcome::Applied);
    assert_eq!(world.propose(1, raise(2)), refused(Objection::NotReady));
    let last = world.make_of(2, 1, join(ticket_with_level(2, 2, 1)));
    assert_eq!(world.apply(&last), Outcome::Applied);
    assert_eq!(world.propose(1, raise(2)), Outcome::Applied);
    assert_eq!(world.ledger.level(), 2);
    let old = world.make(1, raise(3));
    assert_eq!(world.apply(&old), refused(Objection::Level));
    let new = world.make_at_level(1, 2, raise(3));
    assert_eq!(world.apply(&new), refused(Objection::NotReady));
}

#[test]
fn node_announces_its_version_until_the_ledger_has_it() {
    let mut world = World::new(3, 1);
    let present = description(2, 0);
    let renewed = |world: &World, levels, build| {
        world.ledger.renewed_description(present.node, levels, build)
    };
    assert_eq!(renewed(&world, LEVELS, present.build), None);
    let build = Build { major: 0, minor: 2, patch: 0 };
    let levels = LevelRange { lowest: 1, highest: 2 };
    for next in [
        NodeDescription { build, ..present },
        NodeDescription { build, levels, ..present },
        NodeDescription { levels, ..present },
        present,
    ] {
        assert_eq!(renewed(&world, next.levels, next.build), Some(next));
        assert_eq!(world.propose(2, join(signed_ticket(next))), Outcome::Applied);
        assert_eq!(renewed(&world, next.levels, next.build), None);
        let row = world.ledger.member(present.node).unwrap();
        assert_eq!((row.levels, row.build), (next.levels, next.build));
    }
    assert_eq!(world.propose(2, leave(2, 0)), Outcome::Applied);
    assert_eq!(renewed(&world, levels, build), None, "the node is no member");
}
