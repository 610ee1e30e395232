//! Rules for erasures, and for the regions' confirmations.
//!
//! A region that is out of service may propose both: its users' rights do not wait for its return. The
//! ledger cannot check a digest. It only records who has proposed it, and each region takes the name of a
//! guest only for guests from that home.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{region::RegionNumber, time::UnixTime};

use super::{Case, Judgement, Verdict, effect::Effect, purge::is_past};
use crate::{
    ERASURE_AHEAD_MAX, ERASURE_LIFETIME_MAX, Erasure, ErasureProgress, ErasureRow, Objection,
    REGIONS_MAX,
    state::{RegionRow, State},
};

/// Judges an erasure. One that has expired is accepted too, because a region may never have seen it. So is
/// a name for a region that the federation does not have, because an erasure can wait long for a quorum.
pub(super) fn erase(case: &Case<'_>, erasure: &Erasure) -> Judgement {
    let home = case.header.region;
    let table = &case.state.erasures;
    if let Some(row) = table.find(home, &erasure.id) {
        let is_same = row.erasure.own == erasure.own && row.erasure.at == erasure.at;
        return if is_same { Ok(Verdict::duplicate()) } else { Err(Objection::Conflict) };
    }
    // Replicated time can be far behind, and the leader has compared this time with its own clock.
    let now = case.header.proposed_at;
    if erasure.at > now.plus(ERASURE_AHEAD_MAX)
        || erasure.expires_at <= erasure.at
        || erasure.guests.len() >= REGIONS_MAX
        || erasure.guests.contains_key(&home)
    {
        return Err(Objection::Invalid);
    }
    if !table.has_room(home, erasure) {
        return Err(Objection::TableFull);
    }
    let expires_at = erasure.expires_at.min(now.plus(ERASURE_LIFETIME_MAX));
    Ok(Verdict::take(Effect::Erase(home, Box::new(Erasure { expires_at, ..erasure.clone() }))))
}

/// Judges the progress of the proposing region.
pub(super) fn confirm(case: &Case<'_>, progress: ErasureProgress) -> Judgement {
    let table = &case.state.erasures;
    if progress.through > table.head.last || !progress.is_consistent() {
        return Err(Objection::Invalid);
    }
    if table.confirmed(case.header.region) == progress {
        return Ok(Verdict::duplicate());
    }
    Ok(Verdict::take(Effect::ConfirmErasures(case.header.region, progress)))
}

/// Adjusts the confirmations to a new policy. `before` has the regions of the old one.
pub(super) fn follow_regions(state: &mut State, before: &BTreeMap<RegionNumber, RegionRow>) {
    let State { regions, erasures, .. } = state;
    let last = erasures.head.last;
    for (region, row) in &**regions {
        match before.get(region) {
            // A new region has had no guests.
            None => erasures.confirm(*region, ErasureProgress::new(last, [])),
            // The region was recovered, perhaps from a backup, and its old key may have been stolen.
            Some(earlier) if earlier.entry.identity != row.entry.identity => {
                erasures.confirm(*region, ErasureProgress::default());
            }
            Some(_) => {}
        }
    }
    for region in before.keys().filter(|region| !regions.contains_key(region)) {
        erasures.confirm(*region, ErasureProgress::default());
    }
}

/// Removes the expired rows of the pages that are due, unless a region still needs them.
pub(super) fn purge(state: &mut State, now: UnixTime, is_due: impl Fn(u64) -> bool) {
    let rows = state.erasures.due_rows(is_due).filter(|row| is_dead(state, row, now));
    let dead: Vec<Arc<ErasureRow>> = rows.cloned().collect();
    for row in dead {
        state.erasures.remove(&row);
    }
}

fn is_dead(state: &State, row: &ErasureRow, now: UnixTime) -> bool {
    let expires_at = row.erasure.expires_at;
    let is_settled = |region: &RegionNumber| {
        !row.concerns(*region) || state.erasures.confirmed(*region).has_settled(row.number)
    };
    // A leader can forge replicated time, but not the time that the home region has signed.
    is_past(expires_at, now)
        && state.regions.get(&row.home).is_none_or(|home| expires_at < home.signed_at)
        && state.regions.keys().all(is_settled)
}
