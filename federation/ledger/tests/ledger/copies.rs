//! Which copy of a region's configuration its stand-in serves, and takes.

use exequatur_core::time::Ttl;
use exequatur_ledger::{
    AnnounceConfig, Command, ConfigScope, CopyVersion, FailoverRules, Ledger, NoStandIn, Objection,
    Outcome, RegionState, RevokeRegion,
};

use super::{
    config::own,
    regions::set,
    world::{World, policy, region},
};

const fn rules(minimum_revision: u64) -> FailoverRules {
    FailoverRules { minimum_revision, after: None }
}

fn announce(revision: u64, rules: FailoverRules) -> Command {
    let scope = ConfigScope::Failover(rules);
    Command::AnnounceConfig(AnnounceConfig { policy: policy(revision), scope })
}

fn copy(revision: u64) -> CopyVersion {
    CopyVersion { digest: policy(revision).digest, revision: Some(revision) }
}

fn unnumbered(revision: u64) -> CopyVersion {
    CopyVersion { revision: None, ..copy(revision) }
}

#[test]
fn the_minimum_revision_only_rises_and_is_in_snapshots() {
    let refused = Outcome::Refused;
    let world = &mut World::new(3, 1);
    let home = region(1);
    assert_eq!(world.ledger.minimum_revision(home), None);
    assert_eq!(world.propose(1, announce(5, rules(6))), refused(Objection::Invalid));
    let automatic = FailoverRules { after: Some(Ttl::from_seconds(15)), ..rules(4) };
    assert_eq!(world.propose(1, announce(5, automatic)), Outcome::Applied);
    assert_eq!(world.propose(1, announce(5, automatic)), Outcome::Duplicate);
    assert_eq!(world.propose(1, announce(3, rules(3))), refused(Objection::WrongState));
    assert_eq!(world.ledger.failover_after(home), automatic.after);
    assert_eq!(world.ledger.config(home).unwrap().own, Some(policy(5)));
    assert_eq!(world.ledger.minimum_revision(region(2)), None);

    let (_, restored) = Ledger::restore(&world.snapshot(), world.ledger.genesis()).unwrap();
    assert_eq!(restored, world.ledger);

    assert_eq!(world.propose(1, announce(6, rules(2))), Outcome::Applied);
    assert_eq!(world.ledger.minimum_revision(home), Some(4));
    assert_eq!(world.ledger.failover_after(home), None);
}

#[test]
fn rules_are_due_once_for_the_latest_revision_of_a_region_with_a_stand_in() {
    let is_due = |world: &World, number, revision| {
        world.ledger.failover_announcement(region(number), policy(revision), rules(1)).is_some()
    };
    let world = &mut World::new(3, 1);
    world.propose(1, own(policy(5)));
    assert_eq!([4, 5, 6].map(|revision| is_due(world, 1, revision)), [false, true, true]);
    assert!(!is_due(&World::new(1, 1), 1, 1), "the region has no stand-in");
    world.propose(1, announce(5, rules(1)));
    assert_eq!([5, 6].map(|revision| is_due(world, 1, revision)), [false, true]);
}

#[test]
fn a_stand_in_serves_every_copy_from_the_minimum_revision_on() {
    let world = &mut World::new(3, 1);
    let serves = |world: &World, copy, accepts_older| {
        world.ledger.stands_in(region(2), region(1), copy, accepts_older)
    };
    world.propose(1, announce(5, rules(4)));
    assert_eq!(serves(world, copy(4), false), Err(NoStandIn::NotAsked));
    assert_eq!(serves(world, copy(3), true), Err(NoStandIn::Outdated), "it is not ready");

    assert_eq!(world.propose(1, set(1, RegionState::Evacuated, Some(2))), Outcome::Applied);
    // The copy of a revision may arrive before its announcement, or after it.
    assert_eq!(world.propose(1, own(policy(6))), Outcome::Applied);
    for revision in 4..=7 {
        assert_eq!(serves(world, copy(revision), false), Ok(()), "{revision}");
    }
    assert_eq!(serves(world, copy(3), false), Err(NoStandIn::Outdated));
    assert_eq!(serves(world, copy(3), true), Ok(()));
    assert_eq!(serves(world, unnumbered(5), false), Err(NoStandIn::Outdated));
    let namesake = CopyVersion { revision: Some(6), ..copy(9) };
    assert_eq!(serves(world, namesake, false), Err(NoStandIn::Outdated));

    assert_eq!(world.propose(1, announce(6, rules(6))), Outcome::Applied);
    assert_eq!(serves(world, copy(5), false), Err(NoStandIn::Outdated));
    for number in [2, 3] {
        world.propose(number, Command::RevokeRegion(RevokeRegion { region: region(1) }));
    }
    assert!(world.ledger.region(region(1)).unwrap().revoked);
    assert_eq!(serves(world, copy(6), false), Ok(()));
}

#[test]
fn a_stand_in_takes_no_older_copy() {
    let world = &mut World::new(3, 1);
    world.propose(1, own(policy(5)));
    let takes = |held, offered| world.ledger.takes_copy(region(1), held, offered);
    assert!(takes(copy(5), copy(6)) && takes(copy(5), copy(5)) && takes(copy(3), copy(4)));
    assert!(!takes(copy(5), copy(4)) && !takes(copy(4), copy(3)));
    assert!(takes(copy(40), copy(5)), "the federation was founded again");
    assert!(takes(unnumbered(5), copy(5)) && !takes(unnumbered(5), copy(4)));
    // Without numbers, only the ledger tells which is later.
    assert!(takes(unnumbered(4), unnumbered(5)) && takes(unnumbered(5), unnumbered(5)));
    assert!(!takes(unnumbered(5), unnumbered(4)) && !takes(copy(5), unnumbered(4)));
}
