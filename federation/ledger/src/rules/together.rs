//! Commands that need two regions: the first region's command waits, and takes effect when a second
//! region submits an identical one. In a federation of two regions, each decides about the other one
//! without a second region, because otherwise a lost region could never be taken out of service.

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

use super::{Case, Verdict, effect::Effect};
use crate::{
    Objection, Outcome,
    state::{PendingAction, PendingRow},
};

/// The time for which the first region's command waits, in replicated time. Two operators on the
/// telephone need minutes, and a request from last week may be outdated.
pub const PENDING_WAIT: Ttl = Ttl::from_seconds(3_600);
/// The maximum number of waiting actions that a region has begun. A faulty region cannot take the
/// room of the others.
pub const PENDING_PER_REGION_MAX: usize = 16;

/// The regions that must propose an action.
#[derive(Clone, Copy)]
pub(super) enum RequiredRegions {
    /// Two active regions other than this one, or the only other region.
    Others(RegionNumber),
    /// Two regions, in service or not.
    AnyTwo,
    /// This region and another, active region.
    AndOne(RegionNumber),
}

/// Judges one region's part of an action. The verdict contains `effect` if this part completes the
/// action.
pub(super) fn both(
    case: &Case<'_>,
    action: PendingAction,
    need: RequiredRegions,
    effect: Effect,
) -> Result<Verdict, Objection> {
    let by = case.header.region;
    if let RequiredRegions::Others(region) = need
        && is_only_other(case, region)
    {
        return Ok(Verdict { settles: Some(action), ..Verdict::take(effect) });
    }
    let waiting = case.state.pending.get(&action).filter(|row| counts(case, row, need));
    match waiting {
        Some(row) if row.by == by => Ok(Verdict::duplicate()),
        Some(row) if completes(row.by, by, need) => {
            Ok(Verdict { outcome: Outcome::Applied, effect, settles: Some(action) })
        }
        // If the region itself must agree, two other regions cannot complete the action.
        Some(_) => Ok(pending_verdict(Effect::Nothing)),
        None => {
            let begun = |(other, row): (&PendingAction, &PendingRow)| {
                *other != action && row.by == by && !is_over(row, case.now)
            };
            if case.state.pending.iter().filter(|row| begun(*row)).count() >= PENDING_PER_REGION_MAX
            {
                return Err(Objection::TableFull);
            }
            Ok(pending_verdict(Effect::Wait(action, PendingRow { by, at: case.now })))
        }
    }
}

/// Returns whether a waiting part has expired at `now`.
pub(super) fn is_over(row: &PendingRow, now: UnixTime) -> bool {
    row.at.plus(PENDING_WAIT) < now
}

/// Returns whether no third region may take part in a decision about `region`. A region that is out of
/// service still counts, so that the last region in service cannot decide about all others.
pub(super) fn is_only_other(case: &Case<'_>, region: RegionNumber) -> bool {
    let by = case.header.region;
    let mut third = case.state.regions.keys().filter(|other| ![by, region].contains(other));
    !third.any(|other| case.state.may_propose(*other))
}

const fn pending_verdict(effect: Effect) -> Verdict {
    Verdict { outcome: Outcome::Pending, effect, settles: None }
}

/// Returns whether the first part is still valid: it has not expired, and its region may still take
/// part.
fn counts(case: &Case<'_>, row: &PendingRow, need: RequiredRegions) -> bool {
    let may = match need {
        RequiredRegions::AnyTwo => case.state.may_propose(row.by),
        RequiredRegions::AndOne(region) if region == row.by => case.state.may_propose(row.by),
        RequiredRegions::Others(_) | RequiredRegions::AndOne(_) => case.state.is_active(row.by),
    };
    may && !is_over(row, case.now)
}

/// Returns whether the parts of two different regions complete the action.
fn completes(first: RegionNumber, second: RegionNumber, need: RequiredRegions) -> bool {
    match need {
        RequiredRegions::Others(_) | RequiredRegions::AnyTwo => true,
        RequiredRegions::AndOne(region) => first == region || second == region,
    }
}
