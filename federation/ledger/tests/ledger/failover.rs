//! Tests the proposals that nodes make by themselves when a region returns from a drill.

use std::time::Duration;

use exequatur_ledger::{
    Command, DRILL_MAX, DRILL_SILENCE_MAX, DrillWitness, Outcome, RegionState, ReturnDelay, Tick,
};

use super::{
    regions::set,
    world::{World, at, region},
};

fn due(world: &World, number: u16, hold: ReturnDelay) -> Vec<Command> {
    world.ledger.due_in_failover(region(number), hold, at(world.now))
}

/// Advances the clocks. Only these regions report the time.
fn pass(world: &mut World, seconds: u64, regions: &[u16]) {
    world.now += seconds;
    for number in regions {
        world.propose(*number, Command::Tick(Tick {}));
    }
}

fn return_to_service(number: u16) -> Command {
    set(number, RegionState::Active, None)
}

#[test]
fn a_region_in_a_drill_returns_alone_once_another_one_has_agreed() {
    let mut world = World::new(3, 2);
    world.pass(30, 3);
    assert_eq!(world.propose(1, set(1, RegionState::Draining, Some(2))), Outcome::Applied);
    assert_eq!(world.ledger.drill(region(1)), Some(region(2)));
    assert_eq!([1, 2].map(|own| world.ledger.is_other_in_drill(region(own))), [false, true]);
    assert_eq!(due(&world, 1, ReturnDelay::None), [], "no other region has agreed yet");
    for number in [2, 3] {
        assert_eq!(due(&world, number, ReturnDelay::None), [return_to_service(1)]);
    }
    assert_eq!(world.propose(3, return_to_service(1)), Outcome::Pending);
    assert_eq!(due(&world, 2, ReturnDelay::None), [], "one agreement is enough");
    assert_eq!(due(&world, 1, ReturnDelay::Here), []);
    assert_eq!(due(&world, 1, ReturnDelay::Elsewhere), []);
    assert_eq!(due(&world, 1, ReturnDelay::NoAuditLog), [], "the region could not issue tokens");
    assert_eq!(due(&world, 1, ReturnDelay::None), [return_to_service(1)]);
    // A node that only saw the drill begin ends it when it must be over.
    for _ in 0..DRILL_MAX.seconds() / 60 {
        pass(&mut world, 60, &[1, 2, 3]);
    }
    assert_eq!(due(&world, 1, ReturnDelay::Here), []);
    assert_eq!(due(&world, 1, ReturnDelay::Elsewhere), [return_to_service(1)]);
    assert_eq!(
        world.propose(1, return_to_service(1)),
        Outcome::Applied,
        "the other regions need not answer"
    );
    assert_eq!(world.ledger.drill(region(1)), None);
}

#[test]
fn the_only_node_of_a_region_ends_a_drill_that_it_does_not_run() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    world.propose(1, set(1, RegionState::Draining, Some(2)));
    world.propose(2, return_to_service(1));
    assert_eq!(due(&world, 1, ReturnDelay::Here), []);
    assert_eq!(due(&world, 1, ReturnDelay::Elsewhere), [return_to_service(1)]);
}

#[test]
fn return_completes_when_another_region_agrees() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    world.propose(1, set(1, RegionState::Draining, Some(2)));
    // The drill ends before any other region has agreed.
    assert_eq!(world.propose(1, return_to_service(1)), Outcome::Pending);
    assert_eq!(due(&world, 2, ReturnDelay::None), [return_to_service(1)]);
    assert_eq!(world.propose(2, return_to_service(1)), Outcome::Applied);
    assert!(world.ledger.is_active(region(1)));
}

#[test]
fn an_evacuation_ends_a_drill_and_its_region_stays_out_of_service() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    world.propose(1, set(1, RegionState::Draining, Some(2)));
    assert_eq!(world.propose(2, return_to_service(1)), Outcome::Pending);
    assert_eq!(world.propose(1, set(1, RegionState::Evacuated, None)), Outcome::Applied);
    assert_eq!(world.ledger.drill(region(1)), None);
    assert!([1, 2, 3].iter().all(|number| due(&world, *number, ReturnDelay::None).is_empty()));
}

#[test]
fn a_region_with_a_wrong_clock_waits_with_its_return() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    world.propose(1, set(1, RegionState::Draining, Some(2)));
    world.propose(2, return_to_service(1));
    pass(&mut world, 60, &[2, 3]);
    let by_clock = |now| world.ledger.due_in_failover(region(1), ReturnDelay::None, at(now));
    assert_eq!(by_clock(world.now + 300), []);
    assert_eq!(by_clock(world.now), [return_to_service(1)]);
}

#[test]
fn unattended_drill_ends_after_a_minute() {
    let just = DRILL_SILENCE_MAX.saturating_sub(Duration::from_millis(1));
    assert_eq!(ReturnDelay::Elsewhere.after(just), ReturnDelay::Elsewhere);
    assert_eq!(ReturnDelay::Elsewhere.after(DRILL_SILENCE_MAX), ReturnDelay::None);
    for hold in [ReturnDelay::Here, ReturnDelay::NoAuditLog] {
        assert_eq!(hold.after(DRILL_SILENCE_MAX), hold);
    }
}

#[test]
fn ending_a_drill_waits_for_agreement_clock_and_audit() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    let may = |world: &World, ahead| {
        world.ledger.may_return(region(1), ReturnDelay::None, at(world.now + ahead))
    };
    assert_eq!(may(&world, 0), Some(true), "an earlier command may have no answer yet");
    world.propose(1, set(1, RegionState::Draining, Some(2)));
    assert_eq!(may(&world, 0), Some(false), "no other region has agreed yet");
    world.propose(2, return_to_service(1));
    pass(&mut world, 60, &[2, 3]);
    assert_eq!((may(&world, 0), may(&world, 300)), (Some(true), Some(false)));
    let without_log = world.ledger.may_return(region(1), ReturnDelay::NoAuditLog, at(world.now));
    assert_eq!(without_log, Some(false));
    world.propose(1, set(1, RegionState::Evacuated, None));
    assert_eq!(may(&world, 0), None, "an operator keeps the region out of service");
}

#[test]
fn a_node_knows_which_drill_it_must_not_end() {
    type FailoverInput = (bool, bool, ReturnDelay);
    let cases: [(&str, &[FailoverInput]); 4] = [
        (
            "the drill runs on this node, and ends",
            &[
                (false, false, ReturnDelay::None),
                (false, true, ReturnDelay::Here),
                (true, true, ReturnDelay::Here),
                (true, false, ReturnDelay::None),
                (true, false, ReturnDelay::None),
            ],
        ),
        (
            "the drill runs on another node of the region",
            &[
                (false, false, ReturnDelay::None),
                (true, false, ReturnDelay::Elsewhere),
                (true, false, ReturnDelay::Elsewhere),
                (false, false, ReturnDelay::None),
                (true, false, ReturnDelay::Elsewhere),
            ],
        ),
        ("the node was restarted during the drill", &[(true, false, ReturnDelay::None)]),
        (
            "the drill could not begin",
            &[
                (false, true, ReturnDelay::Here),
                (false, false, ReturnDelay::None),
                (true, false, ReturnDelay::Elsewhere),
            ],
        ),
    ];
    for (name, looks) in cases {
        let mut witness = DrillWitness::default();
        for (in_drill, runs_here, expected) in looks {
            assert_eq!(witness.poll(*in_drill, *runs_here), *expected, "{name}");
        }
    }
}
