//! Rules for the drills that regions announce.
//!
//! An announcement changes no region's state, and is neither of the two parts of an evacuation. So
//! the other regions evacuate a region that is silent in a drill exactly as one that is lost. The
//! announcement only decides what follows: when the region speaks again, that evacuation becomes
//! the state of a drill, from which the region returns without an operator.

use std::sync::Arc;

use exequatur_core::{region::RegionNumber, time::Ttl};

use super::{Case, Judgement, Verdict, effect::Effect, regions::check_proposer_in_service};
use crate::{
    AnnounceDrill, DRILL_MAX, DrillKind, Objection, RegionState,
    state::{PendingAction, PendingRow, RegionRow, State},
};

/// The time after the end of a silence in which an evacuation still counts as its effect. The other
/// regions must hear the region again, and their clocks may be ahead.
const LATE_EVACUATION_MAX: Ttl = Ttl::from_seconds(30);

/// A region's next row, with all its drills.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    row: RegionRow,
    drills: Vec<(AnnounceDrill, PendingRow)>,
}

/// Judges the beginning or the end of a drill of the proposing region.
pub(super) fn announce(case: &Case<'_>, command: &AnnounceDrill) -> Judgement {
    if command.is_over { Ok(end(case, command)) } else { begin(case, command) }
}

fn begin(case: &Case<'_>, command: &AnnounceDrill) -> Judgement {
    let by = case.header.region;
    let now = case.header.proposed_at;
    if !case.state.nodes(by).any(|node| node == command.node) || command.until > now.plus(DRILL_MAX)
    {
        return Err(Objection::Invalid);
    }
    if case.state.drills().any(|(drill, _)| drill == *command) {
        return Ok(Verdict::duplicate());
    }
    if takes_region(command) {
        // A region that is evacuated must not turn that into a drill, and so return.
        check_proposer_in_service(case)?;
        // Two regions that are away at once may be a majority, or a region and its stand-in.
        let runs = |drill: &AnnounceDrill| !drill.is_over && drill.until >= now;
        if case.state.drills().any(|(drill, _)| takes_region(&drill) && runs(&drill)) {
            return Err(Objection::Conflict);
        }
    }
    let mut drills = drills_of(case.state, by);
    // A region keeps one drill of each of the two classes, which bounds the table.
    drills.retain(|(drill, _)| takes_region(drill) != takes_region(command));
    drills.push((*command, PendingRow { by, at: case.now }));
    Ok(Verdict::take(Effect::Drills(Box::new(Change { row: case.region.clone(), drills }))))
}

/// The end can be repeated, because an evacuation can arrive after it.
fn end(case: &Case<'_>, command: &AnnounceDrill) -> Verdict {
    let before = drills_of(case.state, case.header.region);
    let mut drills = before.clone();
    let mut row = case.region.clone();
    for (drill, _) in &mut drills {
        if (AnnounceDrill { is_over: true, ..*drill }) != *command {
            continue;
        }
        if !drill.is_over {
            drill.until = drill.until.min(case.header.proposed_at);
            drill.is_over = true;
        }
        if drill.kind == DrillKind::Silence && is_served_elsewhere(&row) {
            row.state = RegionState::Draining;
        }
    }
    if drills == before && row == *case.region {
        return Verdict::duplicate();
    }
    Verdict::take(Effect::Drills(Box::new(Change { row, drills })))
}

/// Returns the effect that gives a region its next row. If the region leaves service for another
/// reason than its drill, the ledger forgets the drill, so that only an operator brings it back.
pub(super) fn with_region(case: &Case<'_>, region: RegionNumber, next: RegionRow) -> Effect {
    let is_of_drill = |drill: &AnnounceDrill| match next.state {
        RegionState::Active => true,
        RegionState::Draining => next.stand_in.is_some(),
        RegionState::Evacuated => {
            drill.kind == DrillKind::Silence
                && is_served_elsewhere(&next)
                && case.header.region != region
                && case.header.proposed_at <= drill.until.plus(LATE_EVACUATION_MAX)
        }
    };
    let mut drills = drills_of(case.state, region);
    let before = drills.len();
    drills.retain(|(drill, _)| !takes_region(drill) || is_of_drill(drill));
    if drills.len() == before {
        return Effect::Region(region, Box::new(next));
    }
    Effect::Drills(Box::new(Change { row: next, drills }))
}

pub(super) fn take(state: &mut State, Change { row, drills }: Change) {
    let region = row.entry.region;
    let pending = Arc::make_mut(&mut state.pending);
    pending.retain(|action, row| !matches!(action, PendingAction::Drill(_)) || row.by != region);
    pending.extend(drills.into_iter().map(|(drill, row)| (PendingAction::Drill(drill), row)));
    Arc::make_mut(&mut state.regions).insert(region, row);
}

fn drills_of(state: &State, region: RegionNumber) -> Vec<(AnnounceDrill, PendingRow)> {
    state.drills().filter(|(_, row)| row.by == region).collect()
}

fn takes_region(drill: &AnnounceDrill) -> bool {
    drill.kind != DrillKind::LeaderLoss
}

fn is_served_elsewhere(row: &RegionRow) -> bool {
    row.state == RegionState::Evacuated && row.stand_in.is_some() && !row.revoked
}
