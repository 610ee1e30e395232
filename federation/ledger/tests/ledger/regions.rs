//! Tests how regions leave service, return, and are revoked by others.

use std::time::Duration;

use exequatur_core::{fixed::FixedBytes, time::Moment};
use exequatur_ledger::{
    AcknowledgeKey, ActivateKey, ClockHistory, Command, CopyVersion, IssuanceBlock, KeyPurpose,
    Leave, NoStandIn, Objection, Outcome, PENDING_PER_REGION_MAX, PENDING_WAIT, PendingAction,
    PolicyVersion, RegionState, RequestPart, RequestRegionState, RevokeKey, RevokeRegion,
    SetRegionState, Tick, clocks_agree,
};

use super::{
    config::own,
    world::{World, at, kid, ledger_key, node, policy, position_of, publish, refused, region},
};

pub(crate) fn set(number: u16, state: RegionState, stand_in: Option<u16>) -> Command {
    let stand_in = stand_in.map(region);
    Command::SetRegionState(SetRegionState { region: region(number), state, stand_in })
}

/// Returns an operator's request for the return of a region.
pub(crate) fn ask_return(number: u16) -> Command {
    let change =
        SetRegionState { region: region(number), state: RegionState::Active, stand_in: None };
    let part = RequestPart::Operator(PENDING_WAIT);
    Command::RequestRegionState(RequestRegionState { change, part })
}

pub(crate) fn evacuate(world: &mut World, number: u16) {
    let outcome = world.propose(number, set(number, RegionState::Evacuated, None));
    assert_eq!(outcome, Outcome::Applied);
}

fn state(world: &World, number: u16) -> RegionState {
    world.ledger.region(region(number)).unwrap().state
}

#[test]
fn leaving_service_takes_one_region_and_returning_two() {
    let mut world = World::new(3, 1);
    assert_eq!(world.propose(1, set(1, RegionState::Draining, Some(2))), Outcome::Applied);
    assert_eq!(world.propose(1, set(1, RegionState::Draining, Some(2))), Outcome::Duplicate);
    assert_eq!(world.propose(1, set(1, RegionState::Evacuated, Some(2))), Outcome::Applied);
    assert_eq!(world.ledger.region(region(1)).unwrap().stand_in, Some(region(2)));
    assert!(!world.ledger.is_active(region(1)));
    assert_eq!(
        world.propose(1, set(1, RegionState::Draining, None)),
        refused(Objection::WrongState)
    );
    assert_eq!(world.propose(1, ask_return(1)), Outcome::Pending);
    assert_eq!(world.propose(1, ask_return(1)), Outcome::Pending);
    assert_eq!(state(&world, 1), RegionState::Evacuated);
    assert_eq!(world.propose(3, ask_return(1)), Outcome::Applied);
    assert_eq!(world.ledger.region(region(1)).unwrap().stand_in, None);
    assert!(world.ledger.is_active(region(1)));
}

#[test]
fn stand_in_serves_on_request_with_announced_policy() {
    let mut world = World::new(3, 1);
    let known =
        |version| PolicyVersion { digest: FixedBytes([version; 32]), version: version.into() };
    let serves = |world: &World, here, version| {
        let copy = CopyVersion { digest: known(version).digest, revision: None };
        world.ledger.stands_in(region(here), region(1), copy, false)
    };
    assert_eq!(serves(&world, 2, 1), Err(NoStandIn::Outdated), "nothing was announced");
    assert_eq!(world.propose(1, own(known(1))), Outcome::Applied);
    assert_eq!(serves(&world, 2, 1), Err(NoStandIn::NotAsked));
    assert_eq!(world.propose(1, set(1, RegionState::Evacuated, Some(2))), Outcome::Applied);
    assert_eq!(serves(&world, 2, 1), Ok(()));
    assert_eq!(serves(&world, 3, 1), Err(NoStandIn::NotAsked));
    assert_eq!(serves(&world, 2, 2), Err(NoStandIn::Outdated));
    world.propose(1, ask_return(1));
    assert_eq!(serves(&world, 2, 1), Ok(()), "one is not enough to bring it back");
    world.propose(3, ask_return(1));
    assert_eq!(serves(&world, 2, 1), Err(NoStandIn::NotAsked));
}

#[test]
fn evacuated_region_introspects_but_does_not_issue() {
    let mut world = World::new(3, 1);
    world.activate(1, "token", KeyPurpose::AccessToken);
    world.activate(1, "answer", KeyPurpose::Response);
    let check = |world: &World, name| {
        let policy = world.ledger.policy().digest;
        world.ledger.check_issuance(region(1), kid(&ledger_key(name)), &policy, Ok(()))
    };
    assert_eq!(check(&world, "token"), Ok(()));
    for state in [RegionState::Draining, RegionState::Evacuated] {
        assert_eq!(world.propose(1, set(1, state, None)), Outcome::Applied);
        assert_eq!(check(&world, "token"), Err(IssuanceBlock::OutOfService), "{state:?}");
        assert_eq!(check(&world, "answer"), Ok(()), "{state:?}");
    }
}

#[test]
fn a_node_that_applies_another_policy_issues_nothing() {
    let mut world = World::new(3, 1);
    world.activate(1, "token", KeyPurpose::AccessToken);
    let check = |version| {
        let key = kid(&ledger_key("token"));
        world.ledger.check_issuance(region(1), key, &policy(version).digest, Ok(()))
    };
    assert_eq!(check(1), Ok(()));
    let refused = check(2).unwrap_err();
    assert_eq!(refused, IssuanceBlock::OtherPolicy { version: 1 }, "the version in force");
    assert_eq!(refused.refusal().as_str(), "policy_changing");
}

#[test]
fn a_region_whose_clock_the_others_do_not_confirm_issues_nothing() {
    let mut world = World::new(3, 1);
    world.activate(1, "token", KeyPurpose::AccessToken);
    world.pass(30, 3);
    // The boot clock stands still, so each other `now` is a clock that was set.
    let mut history = ClockHistory::default();
    let mut check = |world: &World, now| {
        let policy = world.ledger.policy().digest;
        let clock = history.check(&world.ledger, region(1), moment(0, now));
        world.ledger.check_issuance(region(1), kid(&ledger_key("token")), &policy, clock)
    };
    let now = world.now;
    assert_eq!(check(&world, now - 30), Ok(()));
    assert_eq!(check(&world, now - 31), Err(IssuanceBlock::ClockApart), "it is behind");
    // A leader accepts no time that is far from its own, so region 1 cannot report its fast clock.
    for (seconds, heard) in [(10, Ok(())), (10, Ok(())), (1, Err(IssuanceBlock::ClockApart))] {
        world.now += seconds;
        world.propose(2, Command::Tick(Tick {}));
        world.propose(3, Command::Tick(Tick {}));
        assert_eq!(check(&world, world.now + 300), heard, "{seconds}");
    }
    assert_eq!(check(&world, world.now), Ok(()), "it was set");
    // Region 1 leads, so only its own reports are accepted.
    world.now += 300;
    world.propose(1, Command::Tick(Tick {}));
    assert_eq!(check(&world, world.now), Err(IssuanceBlock::ClockApart));
    assert!(
        [2, 3].iter().all(|other| world.ledger.is_time_confirmed(region(*other))),
        "the others continue"
    );
}

/// Returns the moment at which the true time is `truth`, and the machine's clock shows `clock`.
fn moment(truth: u64, clock: u64) -> Moment {
    Moment { boottime: Duration::from_secs(truth), wall: Duration::from_secs(at(clock).seconds()) }
}

/// Returns the ledger of a node of region 3 that was absent for 300 s and has applied the first 100 s
/// of what it missed, the node's history, and the true time.
fn catching_up() -> (World, ClockHistory, u64) {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    let mut history = ClockHistory::default();
    assert_eq!(history.check(&world.ledger, region(3), moment(world.now, world.now)), Ok(()));
    let now = world.now + 300;
    world.now += 100;
    world.propose(1, Command::Tick(Tick {}));
    world.propose(2, Command::Tick(Tick {}));
    assert!(!world.ledger.is_in_step(region(3), at(now)));
    (world, history, now)
}

#[test]
fn a_clock_that_was_not_set_counts_while_its_node_catches_up() {
    let (mut world, mut history, now) = catching_up();
    let mut check = |world: &World, now| history.check(&world.ledger, region(3), moment(now, now));
    assert_eq!(check(&world, now), Ok(()));
    assert_eq!(check(&world, now + 9), Ok(()));
    assert_eq!(check(&world, now + 10), Err(IssuanceBlock::ClockApart), "the reports stay old");
    world.now = now + 11;
    world.propose(1, Command::Tick(Tick {}));
    assert_eq!(check(&world, now + 11), Ok(()));
    assert!(!history.is_in_doubt());
}

#[test]
fn a_clock_that_was_set_or_never_confirmed_does_not_count_while_its_node_catches_up() {
    let (world, history, now) = catching_up();
    for clock in [now + 60, now - 60, now - 290] {
        let mut history = history;
        let checked = history.check(&world.ledger, region(3), moment(now, clock));
        assert_eq!(checked, Err(IssuanceBlock::ClockApart), "{clock}");
    }
    let mut restarted = ClockHistory::default();
    let mut check = |now| restarted.check(&world.ledger, region(3), moment(now, now));
    assert_eq!(check(now), Err(IssuanceBlock::ClockUnconfirmed));
    assert_eq!(check(now + 10), Err(IssuanceBlock::ClockApart));
}

#[test]
fn clock_skew_against_the_database_is_detected() {
    // The machine's clock before and after the database was asked for its time.
    for (before, other, after, agree) in [
        (100, 100, 100, true),
        (130, 100, 130, true),
        (131, 100, 131, false),
        (70, 100, 70, true),
        (69, 100, 69, false),
        // The machine was suspended in between.
        (100, 150, 4_000, true),
        (100, 3_900, 4_000, true),
        (100, 69, 4_000, false),
        (100, 4_031, 4_000, false),
    ] {
        assert_eq!(clocks_agree(at(before), at(other), at(after)), agree, "{before} {other}");
    }
}

#[test]
fn a_region_stays_in_step_while_no_region_reports_the_time() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    assert!(world.ledger.is_in_step(region(1), at(world.now + 3_600)));
    world.now += 3_600;
    world.propose(2, Command::Tick(Tick {}));
    assert!(!world.ledger.is_time_confirmed(region(2)), "it is the first who tells it");
    world.propose(1, Command::Tick(Tick {}));
    assert!(world.ledger.is_time_confirmed(region(1)) && world.ledger.is_time_confirmed(region(2)));
    assert!(
        !world.ledger.is_time_confirmed(region(3)),
        "it was cut off, and has to tell the time first"
    );
}

#[test]
fn with_two_regions_the_leader_sets_the_time() {
    let mut world = World::new(2, 2);
    world.activate(1, "token", KeyPurpose::AccessToken);
    world.pass(30, 2);
    let known = world.ledger.time();
    // Region 2 is lost. A region that is down for an hour does not stop the other one.
    for _ in 0..120 {
        world.now += 30;
        world.propose(1, Command::Tick(Tick {}));
        assert!(world.ledger.is_in_step(region(1), at(world.now)), "{}", world.now);
    }
    assert_eq!(world.ledger.time(), known, "replicated time stands still");
    assert_eq!(world.ledger.upper_time(), at(world.now));
    let policy = world.ledger.policy().digest;
    let token = kid(&ledger_key("token"));
    let now = moment(world.now, world.now);
    let clock = ClockHistory::default().check(&world.ledger, region(1), now);
    let check = world.ledger.check_issuance(region(1), token, &policy, clock);
    assert_eq!(check, Ok(()));
    // The leader rejects the reports of region 2, whose clock is an hour slow.
    assert!(!world.ledger.is_in_step(region(2), at(world.now - 3_600)));
    assert!(world.ledger.is_in_step(region(2), at(world.now)), "its clock was set");
}

#[test]
fn remaining_region_can_evacuate_the_lost_one() {
    let mut world = World::new(2, 1);
    world.activate(2, "theirs", KeyPurpose::AccessToken);
    world.pass(30, 2);
    let known = world.ledger.time();
    world.now += 600;
    world.propose(1, Command::Tick(Tick {}));
    assert_eq!(world.ledger.time(), known, "the lost region still counts");
    let theirs = kid(&ledger_key("theirs"));
    let end_key = Command::RevokeKey(RevokeKey { region: region(2), kid: theirs });
    assert_eq!(world.propose(1, end_key), Outcome::Applied);
    assert_eq!(world.propose(1, set(2, RegionState::Evacuated, None)), Outcome::Applied);
    world.propose(1, Command::Tick(Tick {}));
    assert_eq!(world.ledger.time(), at(world.now));
    // A new key signs without the lost region.
    let next = publish("next", KeyPurpose::AccessToken);
    let known = AcknowledgeKey { region: region(1), kid: next.kid, node: node(1, 0) };
    let activate = ActivateKey { kid: next.kid };
    for command in
        [Command::PublishKey(next), Command::AcknowledgeKey(known), Command::ActivateKey(activate)]
    {
        assert_eq!(world.propose(1, command), Outcome::Applied);
    }
    // The last region in service stays, and the other one returns only by its own wish.
    assert_eq!(
        world.propose(1, set(1, RegionState::Evacuated, None)),
        refused(Objection::WrongState)
    );
    assert_eq!(world.propose(1, ask_return(2)), Outcome::Pending);
    assert_eq!(world.propose(2, ask_return(2)), Outcome::Applied);
    let leave = Command::Leave(Leave { node: node(2, 0) });
    assert_eq!(world.propose(1, leave), Outcome::Applied);
    let end = Command::RevokeRegion(RevokeRegion { region: region(2) });
    assert_eq!(world.propose(1, end), Outcome::Applied);
    assert!(world.ledger.region(region(2)).unwrap().revoked);
}

#[test]
fn corrected_clock_is_trusted_again() {
    let mut world = World::new(3, 1);
    world.pass(30, 3);
    let now = world.now;
    world.now += 600;
    world.propose(1, Command::Tick(Tick {}));
    assert!(!world.ledger.is_in_step(region(1), at(now + 600)));
    assert!(world.ledger.is_in_step(region(1), at(now + 1)), "others have just told this time");
    // Later, another region's clock is ahead. The two fast clocks affect neither replicated time
    // nor a correct region.
    world.now = now + 1;
    world.propose(1, Command::Tick(Tick {}));
    world.now = now + 300;
    world.propose(2, Command::Tick(Tick {}));
    assert!(world.ledger.time() <= at(now + 1));
    assert!(world.ledger.is_in_step(region(3), at(now + 2)));
}

#[test]
fn a_slow_clock_is_not_excused_by_an_even_earlier_report() {
    // Region 2 leads with a clock that is ten minutes slow, or has been silent for that long.
    for is_silent in [false, true] {
        let mut world = World::new(3, 1);
        world.pass(30, 3);
        let early = world.now;
        let now = early + 600;
        world.now = now;
        for reporting in [1, 3].into_iter().chain((!is_silent).then_some(2)) {
            world.propose(reporting, Command::Tick(Tick {}));
        }
        if !is_silent {
            world.now = early;
            world.propose(2, Command::Tick(Tick {}));
        }
        assert_eq!(world.ledger.region(region(2)).unwrap().latest, at(early));

        let mut history = ClockHistory::default();
        let mut check = |clock| history.check(&world.ledger, region(3), moment(now, clock));
        assert_eq!(check(now), Ok(()));
        for clock in [now - 31, now - 350, early] {
            assert_eq!(check(clock), Err(IssuanceBlock::ClockApart), "{is_silent} {clock}");
        }
        assert_eq!(check(now), Ok(()), "it was corrected");

        // The reports of region 3 are refused from now on, and those of region 1 continue.
        world.now = now + 25;
        world.propose(1, Command::Tick(Tick {}));
        assert!(!world.ledger.is_in_step(region(3), at(early + 25)), "{is_silent}");
    }
}

#[test]
fn region_cannot_be_returned_without_its_consent() {
    let mut world = World::new(3, 1);
    evacuate(&mut world, 1);
    assert_eq!(world.propose(2, ask_return(1)), Outcome::Pending);
    assert_eq!(world.propose(3, ask_return(1)), Outcome::Pending);
    assert_eq!(state(&world, 1), RegionState::Evacuated);
    assert_eq!(world.propose(1, ask_return(1)), Outcome::Applied);
}

#[test]
fn action_on_another_region_needs_two_identical_proposals() {
    let mut world = World::new(4, 1);
    let drain = |stand_in| set(1, RegionState::Draining, stand_in);
    assert_eq!(world.propose(2, drain(None)), Outcome::Pending);
    assert_eq!(world.propose(2, drain(None)), Outcome::Duplicate);
    assert_eq!(world.propose(3, drain(Some(2))), Outcome::Pending);
    assert_eq!(state(&world, 1), RegionState::Active);
    assert_eq!(world.propose(3, drain(None)), Outcome::Applied);
    assert_eq!(state(&world, 1), RegionState::Draining);
    // A region that is out of service cannot decide about others.
    assert_eq!(
        world.propose(1, set(2, RegionState::Draining, None)),
        refused(Objection::NotAuthorised)
    );
}

#[test]
fn pending_action_expires_or_lapses_with_its_region() {
    let mut world = World::new(4, 1);
    let end = Command::RevokeRegion(RevokeRegion { region: region(1) });
    assert_eq!(world.propose(2, end.clone()), Outcome::Pending);
    // Time passes in steps, so that purging keeps up. The first part expires before it is purged.
    for _ in 0..u64::from(PENDING_WAIT.seconds()) / 60 {
        world.pass(60, 4);
    }
    world.pass(1, 4);
    // The first part has expired, so this one becomes the first part.
    assert_eq!(world.propose(3, end.clone()), Outcome::Pending);
    evacuate(&mut world, 3);
    assert_eq!(world.propose(4, end.clone()), Outcome::Pending);
    assert!(!world.ledger.region(region(1)).unwrap().revoked);
    assert_eq!(world.propose(2, end), Outcome::Applied);
    let row = world.ledger.region(region(1)).unwrap();
    assert!(row.revoked);
    assert_eq!(row.cutoff, Some(position_of(world.index - 1)));
}

#[test]
fn pending_action_is_valid_through_its_last_second() {
    let mut world = World::new(4, 1);
    let end = Command::RevokeRegion(RevokeRegion { region: region(1) });
    assert_eq!(world.propose(2, end.clone()), Outcome::Pending);
    for _ in 0..u64::from(PENDING_WAIT.seconds()) / 60 {
        world.pass(60, 4);
    }
    assert_eq!(world.propose(3, end), Outcome::Applied);
}

#[test]
fn region_revokes_its_own_tokens_alone() {
    let mut world = World::new(3, 1);
    let own = Command::RevokeRegion(RevokeRegion { region: region(1) });
    assert_eq!(world.propose(1, own), Outcome::Applied);
    let row = world.ledger.region(region(1)).unwrap();
    assert_eq!(
        (row.cutoff, row.revoked, row.state),
        (Some(position_of(1)), false, RegionState::Active)
    );
    let unknown = Command::RevokeRegion(RevokeRegion { region: region(9) });
    assert_eq!(world.propose(1, unknown), refused(Objection::Unknown));
}

#[test]
fn a_stand_in_is_declared_and_serves() {
    let mut world = World::new(3, 1);
    for (stand_in, objection) in
        [(3, Objection::Invalid), (1, Objection::Invalid), (9, Objection::Invalid)]
    {
        let outcome = world.propose(1, set(1, RegionState::Draining, Some(stand_in)));
        assert_eq!(outcome, refused(objection), "{stand_in}");
    }
    assert_eq!(world.propose(1, set(1, RegionState::Active, Some(2))), refused(Objection::Invalid));
    evacuate(&mut world, 2);
    assert_eq!(
        world.propose(1, set(1, RegionState::Draining, Some(2))),
        refused(Objection::WrongState)
    );
}

#[test]
fn last_serving_region_cannot_leave() {
    let mut world = World::new(3, 1);
    evacuate(&mut world, 1);
    evacuate(&mut world, 2);
    assert_eq!(
        world.propose(3, set(3, RegionState::Draining, None)),
        refused(Objection::WrongState)
    );
    assert_eq!(world.propose(1, ask_return(1)), Outcome::Pending);
    assert_eq!(world.propose(3, ask_return(1)), Outcome::Applied);
}

#[test]
fn pending_actions_are_limited_per_region() {
    let many = u16::try_from(PENDING_PER_REGION_MAX).unwrap();
    let mut world = World::new(3, many / 2 + 2);
    let mut begun = 0;
    for place in 0..many / 2 + 2 {
        for number in [2, 3] {
            let leave = Command::Leave(Leave { node: node(number, place) });
            let outcome = world.propose(1, leave);
            if begun < many {
                assert_eq!(outcome, Outcome::Pending);
            } else {
                assert_eq!(outcome, refused(Objection::TableFull));
            }
            begun += 1;
        }
    }
    assert!(begun > many);
    let outcome = world.propose(2, Command::Leave(Leave { node: node(1, 1) }));
    assert_eq!(outcome, Outcome::Pending);
    // The waiting action contains the proposed command.
    let one = PendingAction::Leave(Leave { node: node(1, 1) });
    assert!(matches!(one, PendingAction::Leave(leave) if leave.node == node(1, 1)));
}
