//! Rules for the table of regions: taking a region in and out of service, and revoking a lost
//! region.

use exequatur_core::region::RegionNumber;

use super::{
    Case, Judgement, Verdict, drills,
    effect::Effect,
    together::{RequiredRegions, both},
};
use crate::{
    Objection, RegionState, RevokeRegion, SetRegionState, drill::ending::is_in_drill,
    state::PendingAction,
};

/// Judges a change of a region's state. A region can take itself out of service, or two others can, or
/// the only other one. Its return needs the region itself and one other.
pub(super) fn set_state(case: &Case<'_>, command: &SetRegionState) -> Judgement {
    let Some(effect) = change_effect(case, command)? else { return Ok(Verdict::duplicate()) };
    let action = PendingAction::SetRegionState(*command);
    if command.state == RegionState::Active {
        check_ends_drill(case, command.region)?;
        return both(case, action, RequiredRegions::AndOne(command.region), effect);
    }
    if case.header.region == command.region {
        return Ok(Verdict::take(effect));
    }
    both(case, action, RequiredRegions::Others(command.region), effect)
}

/// Checks that a return by `SetRegionState` ends a drill. Nodes propose it without an operator, and
/// their ledger may be behind, as after a restart. With the agreement that the drill has left, it
/// would undo an evacuation that has replaced the drill.
fn check_ends_drill(case: &Case<'_>, region: RegionNumber) -> Result<(), Objection> {
    if !case.state.regions.get(&region).is_some_and(is_in_drill) {
        return Err(Objection::WrongState);
    }
    Ok(())
}

/// Checks that the proposing region may take part in a change. Returns the effect that it has once the
/// required regions agree, or `None` if the region has that state already.
pub(super) fn change_effect(
    case: &Case<'_>,
    command: &SetRegionState,
) -> Result<Option<Effect>, Objection> {
    let row = case.state.regions.get(&command.region).ok_or(Objection::Unknown)?;
    if case.header.region != command.region {
        check_proposer_in_service(case)?;
    }
    stand_in(case, command)?;
    if (row.state, row.stand_in) == (command.state, command.stand_in) {
        return Ok(None);
    }
    // A draining region with a stand-in is in a drill, and would return without an operator.
    if row.state == RegionState::Evacuated && command.state == RegionState::Draining {
        return Err(Objection::WrongState);
    }
    if command.state != RegionState::Active {
        another_stays(case, command.region)?;
    } else if row.revoked {
        // A revoked region returns only after a policy has given it another identity key.
        return Err(Objection::WrongState);
    }
    let mut next = row.clone();
    next.state = command.state;
    next.stand_in = command.stand_in;
    Ok(Some(drills::with_region(case, command.region, next)))
}

/// Judges the revocation of a region. A region itself can revoke everything that it has issued, and
/// continues. Two others, or the only other one, can revoke the region: its keys are no longer
/// accepted and it cannot propose anything, until a new policy gives it another identity key.
pub(super) fn revoke(case: &Case<'_>, command: &RevokeRegion) -> Judgement {
    let row = case.state.regions.get(&command.region).ok_or(Objection::Unknown)?;
    let mut next = row.clone();
    next.cutoff = Some(case.position);
    if case.header.region == command.region {
        return Ok(Verdict::take(Effect::Region(command.region, Box::new(next))));
    }
    check_proposer_in_service(case)?;
    if row.revoked {
        return Ok(Verdict::duplicate());
    }
    another_stays(case, command.region)?;
    next.revoked = true;
    next.state = RegionState::Evacuated;
    let effect = drills::with_region(case, command.region, next);
    let need = RequiredRegions::Others(command.region);
    both(case, PendingAction::RevokeRegion(*command), need, effect)
}

/// Checks that the proposing region is in service. Only then may it take part in decisions about
/// others.
pub(super) fn check_proposer_in_service(case: &Case<'_>) -> Result<(), Objection> {
    if case.region.serves() { Ok(()) } else { Err(Objection::NotAuthorised) }
}

/// Checks that another region stays active. A federation without an active region could not decide
/// anything, not even to return a region to service.
fn another_stays(case: &Case<'_>, going: RegionNumber) -> Result<(), Objection> {
    if case.state.active().any(|region| region != going) {
        Ok(())
    } else {
        Err(Objection::WrongState)
    }
}

/// Checks the stand-in of a region that leaves service. It must be declared and active. A region in
/// service has no stand-in.
fn stand_in(case: &Case<'_>, command: &SetRegionState) -> Result<(), Objection> {
    let Some(stand_in) = command.stand_in else { return Ok(()) };
    let is_declared = case.state.stand_ins(command.region).any(|region| region == stand_in);
    if command.state == RegionState::Active || !is_declared {
        return Err(Objection::Invalid);
    }
    if !case.state.is_active(stand_in) {
        return Err(Objection::WrongState);
    }
    Ok(())
}
