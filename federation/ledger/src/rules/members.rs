//! Rules for the table of members: joining, leaving permanently, and the feature level that all
//! members support.

use super::{
    Case, Judgement, Verdict,
    effect::Effect,
    regions::check_proposer_in_service,
    together::{RequiredRegions, both},
};
use crate::{
    Join, Leave, NODES_MAX, Objection, RaiseLevel,
    membership::NodeTicket,
    state::{MemberRow, PendingAction},
};

/// The maximum number of ids that current and former members of a region have used. A node that
/// lost its disk takes another id, which happens about once a year. The limit is checked only when
/// a node joins, so that a node can always leave.
pub const TOMBSTONES_PER_REGION_MAX: usize = 1_024;

/// Judges a node's ticket, which its region has signed. Any region may propose the ticket of a new
/// node. A member's feature levels and build change only if the member itself proposes its newer
/// ticket, because only the running program knows them.
pub(super) fn join(case: &Case<'_>, command: &Join) -> Judgement {
    let ticket = &command.ticket;
    let said = &ticket.description;
    let region = case.state.regions.get(&said.region).ok_or(Objection::Unknown)?;
    if region.revoked || (case.header.region != said.region && !case.region.serves()) {
        return Err(Objection::NotAuthorised);
    }
    if case.state.tombstones.contains_key(&said.node) {
        return Err(Objection::Tombstone);
    }
    if said.federation != case.federation.name || said.key.to_public().is_err() {
        return Err(Objection::Invalid);
    }
    if !said.levels.contains(case.federation.level) {
        return Err(Objection::Level);
    }
    if !ticket.verify(&region.entry.identity) {
        return Err(Objection::Signature);
    }
    let row = member(ticket);
    if let Some(before) = case.state.members.get(&said.node) {
        // An id belongs to one region and key, so a ticket cannot take over another node's id.
        if (before.region, before.key) != (row.region, row.key) {
            return Err(Objection::Conflict);
        }
        if *before == row || case.header.node != said.node {
            return Ok(Verdict::duplicate());
        }
    } else {
        room(case, &row)?;
    }
    Ok(Verdict::take(Effect::Join(said.node, row)))
}

/// Judges the removal of a node. A region can remove its own nodes, and two regions, or the only other
/// one, can remove a node of another region.
pub(super) fn leave(case: &Case<'_>, command: &Leave) -> Judgement {
    if case.state.tombstones.contains_key(&command.node) {
        return Ok(Verdict::duplicate());
    }
    let row = case.state.members.get(&command.node).ok_or(Objection::Unknown)?;
    let effect = Effect::Leave(command.node);
    if row.region == case.header.region {
        return Ok(Verdict::take(effect));
    }
    check_proposer_in_service(case)?;
    both(case, PendingAction::Leave(*command), RequiredRegions::Others(row.region), effect)
}

/// Judges the change to the next feature level, which every member must support.
pub(super) fn raise_level(case: &Case<'_>, command: &RaiseLevel) -> Judgement {
    check_proposer_in_service(case)?;
    let level = case.federation.level;
    if command.level == level {
        return Ok(Verdict::duplicate());
    }
    if level.checked_add(1) != Some(command.level) {
        return Err(Objection::WrongState);
    }
    // Learners count too, because every member applies the entries of the new level.
    if !case.state.members.values().all(|member| member.levels.contains(command.level)) {
        return Err(Objection::NotReady);
    }
    Ok(Verdict::take(Effect::Level(command.level)))
}

pub(super) const fn member(ticket: &NodeTicket) -> MemberRow {
    let said = &ticket.description;
    MemberRow { region: said.region, key: said.key, levels: said.levels, build: said.build }
}

fn room(case: &Case<'_>, row: &MemberRow) -> Result<(), Objection> {
    if case.state.members.values().any(|other| other.key == row.key) {
        return Err(Objection::Conflict);
    }
    let left = case.state.tombstones.values().filter(|region| **region == row.region).count();
    let ids = left + case.state.nodes(row.region).count();
    if case.state.members.len() >= NODES_MAX || ids >= TOMBSTONES_PER_REGION_MAX {
        return Err(Objection::TableFull);
    }
    Ok(())
}
