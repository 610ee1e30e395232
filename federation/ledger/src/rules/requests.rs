//! Rules for requests to evacuate a region, or to bring it back.
//!
//! A request is the first of two parts. It must not outlast its reason: a later part would complete it
//! when its operator no longer expects that. So it has an end, its region can withdraw it, and any
//! change of the region's state removes it.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{region::RegionNumber, time::Ttl};

use super::{
    Case, Judgement, Verdict,
    effect::Effect,
    regions::change_effect,
    together::{PENDING_WAIT, is_only_other},
};
use crate::{
    Objection, Outcome, RegionState, RequestPart, RequestRegionState, SetRegionState,
    membership::NodeId,
    state::{PendingAction, PendingRow, RegionRow, RequestedChange, State},
};

/// Judges one region's part. An evacuation needs two other regions, or an operator of the only other
/// one. A return needs the region itself and one other.
pub(super) fn judge(case: &Case<'_>, command: &RequestRegionState) -> Judgement {
    let change = &command.change;
    let (is_automatic, length) = match command.part {
        RequestPart::Withdrawal(node) => return Ok(withdraw(case, change, node)),
        RequestPart::Operator(length) => (false, length),
        RequestPart::Automatic(length) => (true, length),
        RequestPart::Confirmation => (true, Ttl::from_seconds(0)),
    };
    let leaves = change.state != RegionState::Active;
    // A region leaves service by itself with `SetRegionState`.
    if length > PENDING_WAIT || leaves && case.header.region == change.region {
        return Err(Objection::Invalid);
    }
    let Some(effect) = change_effect(case, change)? else { return Ok(Verdict::duplicate()) };
    if matches!(command.part, RequestPart::Automatic(_)) {
        check_automatic(case, change)?;
    }
    // Only an operator decides without a second region: a node cannot tell the loss of the only
    // other region from a partition.
    if leaves && !is_automatic && is_only_other(case, change.region) {
        return Ok(Verdict::take(effect));
    }
    let waiting = case.state.requests(change.region);
    let waiting =
        waiting.filter(|(first, row)| first.change == *change && completes(case, first, row));
    // If an operator has asked too, the evacuation is that operator's.
    match waiting.map(|(first, _)| first.is_automatic).min() {
        Some(true) if is_automatic => {
            // No operator has taken part, so the home region must have turned on automatic
            // failover.
            check_automatic(case, change)?;
            let row = PendingRow { by: case.header.region, at: case.now };
            let mark = Effect::Wait(PendingAction::Return(change.region), row);
            Ok(Verdict::take(Effect::Both(Box::new([effect, mark]))))
        }
        Some(_) => Ok(Verdict::take(effect)),
        None if command.part == RequestPart::Confirmation => Err(Objection::Expired),
        None => Ok(wait(case, change, is_automatic, length)),
    }
}

/// Checks that the region itself has turned on automatic failover, and that it would get a stand-in.
fn check_automatic(case: &Case<'_>, change: &SetRegionState) -> Result<(), Objection> {
    let is_on =
        case.state.failovers.get(&change.region).is_some_and(|row| row.rules.after.is_some());
    if !is_on || change.state != RegionState::Evacuated || change.stand_in.is_none() {
        return Err(Objection::NotAuthorised);
    }
    // Operators may have left a region without a stand-in on purpose.
    if case.state.is_active(change.region) { Ok(()) } else { Err(Objection::WrongState) }
}

/// Returns whether the proposal is the second part of a request.
fn completes(case: &Case<'_>, first: &RequestedChange, row: &PendingRow) -> bool {
    let by = case.header.region;
    let region = first.change.region;
    let may_ask = if row.by == region {
        case.state.may_propose(region)
    } else {
        case.state.is_active(row.by)
    };
    let has_region = first.change.state != RegionState::Active || [by, row.by].contains(&region);
    row.by != by && may_ask && has_region && !is_over(case, first, row)
}

/// Returns whether a request has ended. The proposer's time is exact, but cannot be verified.
/// Replicated time needs no trust in one region, but a fast clock may have left it ahead, where it
/// then stands still.
fn is_over(case: &Case<'_>, request: &RequestedChange, row: &PendingRow) -> bool {
    case.header.proposed_at > request.until || case.now > request.until.max(row.at)
}

/// Stores a request in place of the proposing region's last one.
fn wait(case: &Case<'_>, change: &SetRegionState, is_automatic: bool, length: Ttl) -> Verdict {
    let by = case.header.region;
    let until = case.header.proposed_at.plus(length);
    let request = RequestedChange { change: *change, node: case.header.node, is_automatic, until };
    let earlier = case.state.requests(change.region).find(|(_, row)| row.by == by);
    let has_operator = |(earlier, row): (RequestedChange, PendingRow)| {
        !earlier.is_automatic && !is_over(case, &earlier, &row)
    };
    // A node's request must not replace that of an operator, which would then be withdrawn with it.
    if length.seconds() == 0 || is_automatic && earlier.is_some_and(has_operator) {
        return Verdict { outcome: Outcome::Pending, effect: Effect::Nothing, settles: None };
    }
    let replaced = earlier.map(|(earlier, _)| earlier).filter(|earlier| *earlier != request);
    Verdict {
        outcome: Outcome::Pending,
        effect: Effect::Wait(PendingAction::Request(request), PendingRow { by, at: case.now }),
        settles: replaced.map(PendingAction::Request),
    }
}

/// Only the region that has asked can withdraw. Otherwise a region could prevent its own evacuation.
fn withdraw(case: &Case<'_>, change: &SetRegionState, node: NodeId) -> Verdict {
    let own = case.state.requests(change.region).find(|(request, row)| {
        row.by == case.header.region && request.node == node && request.change == *change
    });
    own.map_or_else(Verdict::duplicate, |(request, _)| Verdict {
        settles: Some(PendingAction::Request(request)),
        ..Verdict::take(Effect::Nothing)
    })
}

/// Removes the rows about regions whose state differs from that in `before`.
pub(super) fn remove_overtaken(state: &mut State, before: &BTreeMap<RegionNumber, RegionRow>) {
    let regions = Arc::clone(&state.regions);
    let service = |row: &RegionRow| (row.state, row.stand_in);
    let is_same = |region| before.get(&region).map(service) == regions.get(&region).map(service);
    let is_kept = |action: &PendingAction| {
        if let PendingAction::Request(request) = action {
            return is_same(request.change.region);
        }
        let PendingAction::Return(region) = action else { return true };
        // The evacuation that has just taken effect has added the row.
        is_same(*region) || before.get(region).is_some_and(RegionRow::serves)
    };
    if !state.pending.keys().all(is_kept) {
        Arc::make_mut(&mut state.pending).retain(|action, _| is_kept(action));
    }
}
