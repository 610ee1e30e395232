//! Tests the next epoch, which one survivor founds.

use exequatur_core::fixed::List;
use exequatur_ledger::{
    Command, Genesis, Header, Join, KeyPurpose, Ledger, Mode, Objection, Outcome, Proposal,
    RecoveryFault, RegionState, RevokeRegion, SetRegionState, SnapshotError, SnapshotMetadata,
    StatusTarget, Target, Tick,
    membership::{EpochNotice, EpochStart, NodeTicket},
};
use exequatur_verify::status_list::ListId;

use super::{
    failover_keys::enter,
    regions::set,
    world::{
        DAY, NEXT, NOW, World, at, description, digest_of, genesis, header, identity_pair, lost,
        next_epoch_proposal, next_founding, node, notice, publish, recover, recovered, refused,
        region, revoke, sign, ticket,
    },
};

/// Returns a federation of three regions with keys, revocations and a waiting action.
fn world() -> World {
    let mut world = World::new(3, 2);
    for number in 1..=3 {
        let key = publish(&format!("key of {number}"), KeyPurpose::AccessToken);
        world.propose(number, Command::PublishKey(key));
        let token = Target::Status(StatusTarget { list: ListId::new(1), index: 7 });
        world.propose(number, revoke(number, token, Mode::Cutoff, NOW + DAY));
    }
    // Only one of the two required regions has proposed this.
    let asked = world.make(1, Command::RevokeRegion(RevokeRegion { region: region(3) }));
    assert_eq!(world.apply(&asked), Outcome::Pending);
    world
}

#[test]
fn recovery_keeps_state_with_survivor_as_only_member() {
    let world = world();
    let before = &world.ledger;
    let after = recovered(&world);
    assert_eq!(after.id(), Some(NEXT));
    assert_eq!((before.founded_again_at(), after.founded_again_at()), (None, Some(at(NOW + 60))));
    assert_eq!(
        (after.policy(), after.level(), after.time()),
        (before.policy(), before.level(), before.time())
    );
    assert_eq!(after.revoked().owners, before.revoked().owners);
    assert!(after.regions().eq(before.regions()) && after.keys().count() == 3);
    assert_eq!(after.members().map(|(node, _)| node).collect::<Vec<_>>(), [node(2, 0)]);
    for (number, place) in [(1, 0), (1, 1), (2, 1), (3, 0), (3, 1)] {
        let gone = node(number, place);
        assert_eq!(after.is_tombstone(gone), lost().contains(&gone), "{gone}");
    }
    let notice = after.epoch_notice(1).unwrap();
    assert_eq!((notice.start.genesis, notice.start.previous), (after.genesis(), before.genesis()));
    assert_eq!((before.epoch_notice(1), after.epoch_notice(2)), (None, None));
    assert_ne!(after.digest(), before.digest());
}

#[test]
fn evacuated_survivor_returns_to_service() {
    let mut world = world();
    let away = SetRegionState { region: region(2), state: RegionState::Evacuated, stand_in: None };
    assert_eq!(world.propose(2, Command::SetRegionState(away)), Outcome::Applied);
    assert!(!world.ledger.is_active(region(2)) && recovered(&world).is_active(region(2)));
}

#[test]
fn proposals_of_the_old_epoch_are_refused() {
    let mut world = world();
    let late = world.make(2, Command::PublishKey(publish("late", KeyPurpose::Audit)));
    let after = recovered(&world);
    assert_eq!(after.check(&late), Err(Objection::Signature));
    let stranger =
        next_epoch_proposal(1, 99, Command::PublishKey(publish("late", KeyPurpose::Audit)));
    assert_eq!(after.check(&stranger), Err(Objection::UnknownNode));

    let head = SnapshotMetadata::default();
    let (_, read) = Ledger::restore(&after.snapshot(&head), after.genesis()).unwrap();
    assert_eq!(read, after);
    let foreign = Ledger::restore(&after.snapshot(&head), world.ledger.genesis());
    assert!(matches!(foreign, Err(SnapshotError::Genesis { .. })));
}

#[test]
fn lost_nodes_rejoin_as_new_nodes_after_recovery() {
    let mut world = world();
    world.ledger = recovered(&world);
    let publish = Command::PublishKey(publish("later", KeyPurpose::Audit));
    assert_eq!(world.apply(&next_epoch_proposal(2, 100, publish)), Outcome::Applied);
    assert_eq!(world.ledger.time(), at(NOW + 60), "time is that of who is left");
    let join = |ticket| Command::Join(Join { ticket });
    let old = world.apply(&next_epoch_proposal(2, 101, join(ticket(1, 0))));
    assert_eq!(old, refused(Objection::Tombstone));
    assert_eq!(world.apply(&next_epoch_proposal(2, 102, join(ticket(1, 5)))), Outcome::Applied);
    // A node that was not lost joins by itself, with the key that its region certified before. It
    // can propose nothing else until then.
    let by_itself = |of: u16, place, serial, command: Command| {
        let header = Header { node: node(of, place), ..header(of, serial, NOW + 60) };
        let message = Proposal::signing_bytes(NEXT, &header, &command);
        Proposal { header, command, signature: Some(sign(&identity_pair(of), &message)) }
    };
    let early = by_itself(3, 1, 1, Command::Join(Join { ticket: ticket(1, 1) }));
    assert_eq!(world.apply(&early), refused(Objection::UnknownNode));
    assert!(!world.ledger.is_active(region(3)));
    assert_eq!(world.apply(&by_itself(3, 1, 2, join(ticket(3, 1)))), Outcome::Applied);
    assert!(world.ledger.is_active(region(3)));
    let lost = by_itself(3, 0, 1, join(ticket(3, 0)));
    assert_eq!(world.apply(&lost), refused(Objection::Tombstone));
    // The proposal of a region in the old epoch no longer counts as the first part.
    let asked = Command::RevokeRegion(RevokeRegion { region: region(3) });
    assert_eq!(world.apply(&next_epoch_proposal(2, 103, asked)), Outcome::Pending);
}

#[test]
fn only_a_member_of_an_unrevoked_region_can_recover() {
    let mut world = world();
    let next = |world: &World, ticket: NodeTicket| world.ledger.next_genesis(ticket).map(drop);
    assert_eq!(next(&world, ticket(2, 9)), Err(RecoveryFault::NoMember));
    let mut exchanged = ticket(2, 0);
    exchanged.description.key = ticket(2, 1).description.key;
    assert_eq!(next(&world, exchanged), Err(RecoveryFault::NoMember));
    let unbegun = Ledger::new(world.ledger.genesis());
    assert_eq!(unbegun.next_genesis(ticket(2, 0)), Err(RecoveryFault::NotBegun));
    let second = Command::RevokeRegion(RevokeRegion { region: region(3) });
    assert_eq!(world.propose(2, second), Outcome::Applied);
    assert_eq!(next(&world, ticket(3, 0)), Err(RecoveryFault::RegionRevoked));
}

#[test]
fn invalid_recovery_genesis_is_refused() {
    let world = world();
    let right = world.ledger.next_genesis(ticket(2, 0)).unwrap();
    let other = Err(RecoveryFault::Genesis(Objection::Genesis));
    let changes: [fn(&mut Genesis); 4] = [
        |g| g.epoch = 2,
        |g| g.regions = List::new(g.regions.items()[..2].to_vec()).unwrap(),
        |g| g.founders = genesis(3, 1).founders,
        |g| g.policy.version += 1,
    ];
    for change in changes {
        let mut wrong = right.clone();
        change(&mut wrong);
        assert_eq!(recover(&world, &next_founding(wrong)).map(drop), other);
    }
    let tick = next_epoch_proposal(2, 0, Command::Tick(Tick {}));
    assert_eq!(recover(&world, &tick).map(drop), other);
    let genesis = next_founding(right.clone());
    let changes: [fn(&mut EpochStart); 6] = [
        |start| start.epoch = 2,
        |start| start.genesis = start.previous,
        |start| start.previous = start.genesis,
        |start| start.founder = node(2, 1),
        |start| start.key = description(2, 1).key,
        |start| start.region = region(3),
    ];
    for change in changes {
        let mut start = notice(&world, &genesis).start;
        change(&mut start);
        let signature = sign(&identity_pair(2), &start.signing_bytes());
        let other = EpochNotice { start, signature };
        let refused = world.ledger.recover(&genesis, &other, &lost()).map(drop);
        assert_eq!(refused, Err(RecoveryFault::Notice), "{start:?}");
    }
    let mut forged = next_founding(right);
    forged.signature = Some(sign(&identity_pair(1), b"something else"));
    let refused = Err(RecoveryFault::Genesis(Objection::Signature));
    assert_eq!(recover(&world, &forged).map(drop), refused);
    assert_ne!(digest_of(&forged), world.ledger.genesis());
}

#[test]
fn the_next_epoch_ends_the_duty_for_its_founder() {
    let mut world = world();
    assert_eq!(world.propose(3, enter(2, "failover key")), Outcome::Applied);
    assert_eq!(world.propose(2, set(2, RegionState::Evacuated, Some(3))), Outcome::Applied);
    let genesis = next_founding(world.ledger.next_genesis(ticket(2, 0)).unwrap());
    let ledger = recover(&world, &genesis).unwrap();
    let key = ledger.failover_keys().next().unwrap();
    assert!(key.is_listed(at(NOW + 240)) && !key.is_listed(at(NOW + 241)));
}
