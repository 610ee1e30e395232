//! Tests replicated time: no single clock can advance or stop it.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::{Command, Mode, Outcome, PURGE_MARGIN, SHARDS, Target, Tick};

use super::{
    regions::evacuate,
    world::{NOW, World, at, header, proposal, region, revoke},
};

/// 7 February 2106, the last second that fits into 32 bits.
const YEAR_2106: u64 = 4_294_967_295;

fn tick(world: &mut World, number: u16, seconds: u64) -> Outcome {
    world.apply(&proposal(header(number, 0, seconds), Command::Tick(Tick {})))
}

#[test]
fn ledger_time_is_the_monotonic_lower_median() {
    let mut world = World::new(3, 1);
    assert_eq!(world.ledger.time(), at(NOW));
    tick(&mut world, 1, NOW + 100);
    assert_eq!(world.ledger.time(), at(NOW), "two regions are still at genesis");
    tick(&mut world, 2, NOW + 50);
    assert_eq!(world.ledger.time(), at(NOW + 50));
    tick(&mut world, 3, NOW + 70);
    assert_eq!(world.ledger.time(), at(NOW + 70));
    // A clock that was set back does not undo earlier reports.
    tick(&mut world, 3, NOW);
    tick(&mut world, 1, NOW);
    assert_eq!(world.ledger.time(), at(NOW + 70));
    let mut even = World::new(4, 1);
    for (number, seconds) in [(1, 10), (2, 20), (3, 30), (4, 40)] {
        tick(&mut even, number, NOW + seconds);
    }
    assert_eq!(even.ledger.time(), at(NOW + 20));
}

#[test]
fn one_fast_and_one_silent_clock_cause_no_harm() {
    let mut world = World::new(3, 1);
    let person = Target::Subject(FixedBytes([7; 16]));
    world.propose(1, revoke(1, person, Mode::Cutoff, NOW + 600));
    tick(&mut world, 2, YEAR_2106);
    let held = |world: &World, of: RegionNumber| {
        world.ledger.revocations(of).is_some_and(|owner| owner.cut(&person).is_some())
    };
    // Region 3 never reports a time, so the lower median is the time of region 1.
    let end = NOW + 600 + u64::from(PURGE_MARGIN.seconds());
    let mut seconds = NOW;
    while seconds < end {
        seconds += 30;
        tick(&mut world, 1, seconds);
        tick(&mut world, 2, YEAR_2106);
        assert_eq!(world.ledger.time(), at(seconds));
        assert!(held(&world, region(1)), "purged {} s early", end - seconds);
    }
    for _ in 0..121 {
        seconds += 30;
        tick(&mut world, 1, seconds);
    }
    assert!(!held(&world, region(1)), "an hour later it is forgotten");
}

#[test]
fn evacuated_region_does_not_affect_ledger_time() {
    let mut world = World::new(3, 1);
    tick(&mut world, 1, NOW + 10);
    assert_eq!(world.ledger.time(), at(NOW));
    evacuate(&mut world, 3);
    tick(&mut world, 2, NOW + 20);
    assert_eq!(world.ledger.time(), at(NOW + 10));
    tick(&mut world, 3, YEAR_2106);
    tick(&mut world, 1, NOW + 30);
    assert_eq!(world.ledger.time(), at(NOW + 20));
}

#[test]
fn ledger_time_never_decreases_when_regions_change() {
    let mut world = World::new(3, 1);
    for (number, seconds) in [(1, 10), (2, 20), (3, 30)] {
        tick(&mut world, number, NOW + seconds);
    }
    assert_eq!(world.ledger.time(), at(NOW + 20));
    evacuate(&mut world, 3);
    // The lower median of 10 and 20 is 10.
    tick(&mut world, 1, NOW + 11);
    assert_eq!(world.ledger.time(), at(NOW + 20));
}

#[test]
fn purge_catches_up_gradually_after_a_pause() {
    // The number of shards that one entry checks.
    const PART: usize = 69;
    let mut world = World::new(3, 1);
    // One digest in each shard.
    for shard in 0..SHARDS {
        let mut digest = [0; 16];
        digest[..2].copy_from_slice(&(shard << 4).to_be_bytes());
        let target = Target::Session(FixedBytes(digest));
        assert_eq!(world.propose(1, revoke(1, target, Mode::Cutoff, NOW + 60)), Outcome::Applied);
    }
    let left =
        |world: &World| world.ledger.revocations(region(1)).map_or(0, |owner| owner.sessions.len());
    tick(&mut world, 1, NOW + 30 * 86_400);
    tick(&mut world, 2, NOW + 30 * 86_400);
    let mut before = left(&world);
    assert!(before >= usize::from(SHARDS) - PART, "one entry purges one part");
    for _ in 0..60 {
        tick(&mut world, 1, NOW + 30 * 86_400);
        let after = left(&world);
        assert!(before - after <= PART, "{before} to {after} in one entry");
        before = after;
    }
    assert_eq!(before, 0);
    assert_eq!(world.ledger.revocations(region(1)), None);
}
