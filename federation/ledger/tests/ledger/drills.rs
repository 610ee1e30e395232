//! Tests the drills that regions announce, and above all the return from a silence.

use exequatur_core::time::Ttl;
use exequatur_ledger::{
    AnnounceDrill, Command, DRILL_MAX, DRILL_RETURN_MAX, DrillKind, Objection, Outcome,
    RegionState, RequestPart, RequestRegionState, RevokeRegion, SetRegionState,
};

use super::{
    regions::set,
    world::{World, at, node, region},
};

fn drill(world: &World, number: u16, kind: DrillKind) -> AnnounceDrill {
    AnnounceDrill { kind, node: node(number, 0), until: at(world.now + 300), is_over: false }
}

/// Returns three regions, of which the first has announced a silence.
fn silent() -> World {
    let mut world = World::new(3, 1);
    let begin = Command::AnnounceDrill(drill(&world, 1, DrillKind::Silence));
    assert_eq!(world.propose(1, begin), Outcome::Applied);
    world
}

fn evacuate(world: &mut World, stand_in: Option<u16>) {
    let lost = set(1, RegionState::Evacuated, stand_in);
    assert_eq!(world.propose(2, lost.clone()), Outcome::Pending, "a drill is no second region");
    assert_eq!(world.propose(3, lost), Outcome::Applied);
}

/// Lets the first region announce the ends that are due, and returns its state.
fn speak(world: &mut World) -> RegionState {
    let due: Vec<_> = world.ledger.drills_to_end(region(1)).collect();
    for drill in due {
        let end = Command::AnnounceDrill(AnnounceDrill { is_over: true, ..drill });
        assert_eq!(world.propose(1, end), Outcome::Applied);
    }
    assert_eq!(world.ledger.drills_to_end(region(1)).next(), None);
    world.ledger.region(region(1)).unwrap().state
}

#[test]
fn a_silent_region_returns_from_its_evacuation_as_from_any_drill() {
    let mut world = silent();
    assert!(world.ledger.serves(region(1)));
    evacuate(&mut world, Some(2));
    assert_eq!(world.ledger.drill(region(1)), None, "it may be lost, so no region agrees yet");
    assert_eq!(speak(&mut world), RegionState::Draining);
    assert_eq!(world.ledger.drill(region(1)), Some(region(2)));
    assert_eq!(world.ledger.announced_drills(region(1)).count(), 1);
    let back = set(1, RegionState::Active, None);
    assert_eq!(world.propose(1, back.clone()), Outcome::Pending);
    assert_eq!(world.propose(2, back), Outcome::Applied);
    assert_eq!(world.ledger.announced_drills(region(1)).count(), 0);
}

#[test]
fn an_evacuation_belongs_to_the_drill_only_until_shortly_after_its_end() {
    for (later, expected) in [(30, RegionState::Draining), (31, RegionState::Evacuated)] {
        let mut world = silent();
        assert_eq!(speak(&mut world), RegionState::Active);
        world.now += later;
        evacuate(&mut world, Some(2));
        assert_eq!(speak(&mut world), expected, "{later} s after the end");
    }
}

#[test]
fn operators_can_keep_a_region_out_of_service_despite_its_drill() {
    let ways: [fn(&mut World); 3] = [
        |world| evacuate(world, None),
        |world| _ = world.propose(1, set(1, RegionState::Evacuated, Some(2))),
        |world| {
            evacuate(world, Some(2));
            for number in [2, 3] {
                world.propose(number, Command::RevokeRegion(RevokeRegion { region: region(1) }));
            }
        },
    ];
    for way in ways {
        let mut world = silent();
        way(&mut world);
        assert_eq!(world.ledger.announced_drills(region(1)).count(), 0);
        assert_eq!(speak(&mut world), RegionState::Evacuated);
    }
}

#[test]
fn the_late_end_of_a_drill_does_not_undo_an_evacuation() {
    let ask = |world: &mut World, number, state, stand_in: Option<u16>| {
        let change = SetRegionState { region: region(1), state, stand_in: stand_in.map(region) };
        let part = RequestPart::Operator(Ttl::from_seconds(600));
        let command = Command::RequestRegionState(RequestRegionState { change, part });
        world.propose(number, command)
    };
    let end = || set(1, RegionState::Active, None);
    for stand_ins in [&[None][..], &[None, Some(2)]] {
        let world = &mut World::new(3, 1);
        assert_eq!(world.propose(1, set(1, RegionState::Draining, Some(2))), Outcome::Applied);
        assert_eq!(world.propose(2, end()), Outcome::Pending);
        for stand_in in stand_ins {
            assert_eq!(ask(world, 2, RegionState::Evacuated, *stand_in), Outcome::Pending);
            assert_eq!(ask(world, 3, RegionState::Evacuated, *stand_in), Outcome::Applied);
        }
        // These nodes have not applied the evacuation yet.
        for number in [1, 3] {
            assert_eq!(world.propose(number, end()), Outcome::Refused(Objection::WrongState));
        }
        assert!(!world.ledger.serves(region(1)));

        assert_eq!(ask(world, 2, RegionState::Active, None), Outcome::Pending);
        assert_eq!(ask(world, 1, RegionState::Active, None), Outcome::Applied);
        assert!(world.ledger.serves(region(1)));
    }
}

#[test]
fn a_region_announces_only_its_own_drills_and_only_while_it_serves() {
    let begin =
        |world: &mut World, number, drill| world.propose(number, Command::AnnounceDrill(drill));
    let mut world = World::new(3, 1);
    let silence = drill(&world, 1, DrillKind::Silence);
    assert_eq!(begin(&mut world, 2, silence), Outcome::Refused(Objection::Invalid));
    let endless = AnnounceDrill { until: at(world.now + 1).plus(DRILL_MAX), ..silence };
    assert_eq!(begin(&mut world, 1, endless), Outcome::Refused(Objection::Invalid));
    evacuate(&mut world, Some(2));
    assert_eq!(begin(&mut world, 1, silence), Outcome::Refused(Objection::NotAuthorised));

    let mut world = silent();
    let end = AnnounceDrill { is_over: true, ..silence };
    assert_eq!(begin(&mut world, 2, end), Outcome::Duplicate);
    assert_eq!(world.ledger.drills_to_end(region(1)).next(), Some(silence));
    let second = drill(&world, 3, DrillKind::RegionLoss);
    assert_eq!(begin(&mut world, 3, second), Outcome::Refused(Objection::Conflict));
}

#[test]
fn a_drill_explains_refusals_only_until_it_is_overdue() {
    let world = silent();
    let last = world.now + 300 + u64::from(DRILL_RETURN_MAX.seconds());
    assert!(world.ledger.is_moved_by_drill(region(1), at(last)));
    assert!(!world.ledger.is_moved_by_drill(region(1), at(last + 1)));
    assert!(!world.ledger.is_moved_by_drill(region(2), at(world.now)));
    let is_silent = |seconds| world.ledger.is_in_silent_drill(region(1), at(world.now + seconds));
    assert_eq!([300, 301].map(is_silent), [true, false]);
}
