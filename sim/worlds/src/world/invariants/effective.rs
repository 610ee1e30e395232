//! A command that reports success has done what it says, and nothing worse.

use std::time::Duration;

use super::{
    super::operations::{Circumstances, Command, Deed, Exit, Round},
    Invariant,
    key_in_window::OVERLAP,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-O2",
    holds: "a command that exits with 0 has its effect, and causes no outage that it did not announce",
    source: "`node/docs/reference/cli.md`, exit codes",
};

/// The time for which users may be unserved while they move to or from a stand-in: each region learns of
/// the change by itself.
const SWITCH: Duration = Duration::from_secs(2);
/// The time after a return within which the stand-in stops.
pub(in super::super) const STOPS_WITHIN: Duration = OVERLAP.saturating_add(SWITCH);
/// The time for which users may be unserved after a key was revoked. The command says that another one
/// "takes over within seconds".
const NEXT_KEY: Duration = Duration::from_secs(5);
/// The time after a command in which an outage counts as its own, unless another command begins.
const WATCHED: Duration = Duration::from_secs(8);
/// The maximum age of the token that shows that users were served before a command.
const JUST_BEFORE: Duration = Duration::from_secs(3);
/// The time after the planned end of a drill within which its region is back.
const BACK_WITHIN: Duration = Duration::from_secs(20);

/// Returns the time for which a command may leave users unserved.
const fn permitted_gap(deed: Deed) -> Duration {
    match deed {
        Deed::Evacuate { .. } | Deed::Return | Deed::Drill { .. } => SWITCH,
        Deed::RevokeKey => NEXT_KEY,
        Deed::Apply
        | Deed::Rollback
        | Deed::Approve
        | Deed::RotateKey
        | Deed::HandOver
        | Deed::RemoveNode
        | Deed::RemoveRegion => Duration::ZERO,
    }
}

/// Returns the violations by the command with this index in the journal, or `None` if it cannot be judged:
/// it has not exited with 0, or a fault or another command can be the cause of what clients saw.
pub(in super::super) fn check(
    index: usize,
    world: &Circumstances<'_>,
) -> Option<Vec<(Duration, String)>> {
    let commands = &world.journal.commands;
    let command = commands.get(index).filter(|command| command.exit == Exit::Done)?;
    let next = commands.get(index + 1).map_or(Duration::MAX, |next| next.began);
    let until = (command.ended + WATCHED).min(next);
    let mut earlier = commands.iter().take(index);
    let is_over = |other: &Command| {
        let lingers =
            if other.exit == Exit::Unknown { BACK_WITHIN } else { permitted_gap(other.deed) };
        other.ended.saturating_add(lingers) <= command.began
    };
    if next < command.ended || !earlier.all(is_over) || !world.is_steady(command.began, until) {
        return None;
    }
    let mut seen = Vec::new();
    for region in 0..world.regions() {
        let rounds = || world.journal.rounds.iter().filter(move |round| round.region == region);
        let during =
            || rounds().filter(|round| command.began <= round.asked && round.answered <= until);
        let before = rounds().rfind(|round| round.answered <= command.began);
        let was_served = before
            .is_some_and(|round| round.is_served() && command.began <= round.asked + JUST_BEFORE);
        let is_silent = drill_during(region, command, until, commands);
        // A silent drill is there to show the outage of a real loss, and its end brings the region back.
        if is_silent == Some(true) {
            continue;
        }
        // Any drill can end at any time.
        let gap = permitted_gap(command.deed).max(is_silent.map_or(Duration::ZERO, |_| SWITCH));
        let is_announced =
            command.region == region && command.deed == (Deed::Evacuate { has_stand_in: false });
        let gap = (was_served && !is_announced).then_some(gap);
        if let Some(at) = gap.and_then(|gap| outage(during(), gap)) {
            seen.push((at, format!("no region serves the users of region {}", region + 1)));
        }
        let mut after = during()
            .filter(|round| region == command.region && command.ended + SWITCH <= round.asked);
        let is_faultless = world.is_faultless(command.began, until);
        seen.extend(after.find_map(|round| {
            Some((round.asked, missing_effect(command, round, is_faultless)?.to_owned()))
        }));
    }
    if command.deed == Deed::Return {
        seen.extend(lasting_stand_in(command, world));
    }
    let name = command.deed.name();
    let region = command.region + 1;
    let cause = format!("the {name} for region {region} has exited with 0 at {:?}", command.ended);
    Some(seen.into_iter().map(|(at, seen)| (at, format!("{cause}, and {seen}"))).collect())
}

/// Returns the first round that a stand-in has served after the overlap of a return. Only a fault, or a later
/// command that takes the region out of service, can explain such a round.
fn lasting_stand_in(command: &Command, world: &Circumstances<'_>) -> Option<(Duration, String)> {
    let leaves = |other: &&Command| {
        matches!(other.deed, Deed::Evacuate { .. } | Deed::Drill { .. })
            && other.region == command.region
            && command.began < other.began
    };
    let next = world.journal.commands.iter().find(leaves).map_or(Duration::MAX, |next| next.began);
    let stopped = command.ended + STOPS_WITHIN;
    let round = world.journal.rounds.iter().find(|round| {
        round.region == command.region
            && round.at_stand_in
            && stopped <= round.asked
            && round.answered <= next.min(stopped + WATCHED)
            && world.is_faultless(command.began, round.answered)
    })?;
    Some((round.asked, "the stand-in still serves its users".to_owned()))
}

/// Returns `None` if no drill can run in `region` from the beginning of a command to `until`, and otherwise
/// whether a silent one can.
fn drill_during(
    region: usize,
    command: &Command,
    until: Duration,
    all: &[Command],
) -> Option<bool> {
    let is_silent = |other: &Command| {
        let Deed::Drill { length, is_silent } = other.deed else { return None };
        let may_run = other.exit != Exit::Refused
            && other.began <= until
            && command.began <= other.ended.saturating_add(length + BACK_WITHIN);
        may_run.then_some(is_silent)
    };
    all.iter().filter(|other| other.region == region).filter_map(is_silent).max()
}

/// Returns the time at which rounds without a token have followed each other for `gap`.
fn outage<'a>(mut rounds: impl Iterator<Item = &'a Round>, gap: Duration) -> Option<Duration> {
    let mut since = None;
    rounds.find_map(|round| {
        since = (!round.is_served()).then(|| since.unwrap_or(round.asked));
        since.filter(|since| *since + gap <= round.asked).map(|_| round.asked)
    })
}

/// Returns what a round after a command contradicts. A region that is cut off does not learn of a change, so
/// only a world without faults shows that a region stops.
fn missing_effect(command: &Command, round: &Round, is_faultless: bool) -> Option<&'static str> {
    let is_evacuation = matches!(command.deed, Deed::Evacuate { .. });
    let is_return = command.deed == Deed::Return && is_faultless;
    if command.deed == (Deed::Evacuate { has_stand_in: true }) && !round.at_stand_in {
        Some("the stand-in does not serve its users")
    } else if is_evacuation && is_faultless && round.at_home {
        Some("the region still issues tokens")
    } else if is_return && !round.at_home {
        Some("the region does not serve its users")
    } else {
        None
    }
}
