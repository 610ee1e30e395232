//! The first entry: regions, founders and policy, exactly as every founder has pinned them.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::{
    fixed::{Digest, FixedBytes},
    time::UnixTime,
};
use exequatur_verify::jose::sha256;

use super::{
    Judgement, Verdict,
    config::check_regions,
    effect::{self, Effect},
    members::member,
};
use crate::{
    Command, Genesis, Objection, Proposal, RegionEntry, RegionState,
    membership::{NodeDescription, NodeId, NodeTicket, has_rules},
    state::{FederationRow, RegionRow, State},
};

/// Judges the first proposal of a ledger, which must be the genesis with the pinned digest.
pub(super) fn judge(pinned: &Digest, proposal: &Proposal) -> Judgement {
    let Command::Genesis(genesis) = &proposal.command else { return Err(Objection::Genesis) };
    if FixedBytes(sha256(&proposal.seal())) != *pinned {
        return Err(Objection::Genesis);
    }
    if proposal.header.level != genesis.level || !has_rules(genesis.level) {
        return Err(Objection::Level);
    }
    check_regions(genesis.regions.items())?;
    founders(genesis)?;
    let region = entry(genesis, proposal.header.region).ok_or(Objection::UnknownRegion)?;
    let proposes = |ticket: &NodeTicket| {
        let said = &ticket.description;
        (said.region, said.node) == (proposal.header.region, proposal.header.node)
    };
    if !genesis.founders.items().iter().any(proposes) {
        return Err(Objection::UnknownNode);
    }
    let ledger = crate::LedgerId { cluster: genesis.cluster, epoch: genesis.epoch };
    let message = Proposal::signing_bytes(ledger, &proposal.header, &proposal.command);
    let signed = proposal.signature.is_some_and(|s| region.identity.verify(&message, &s));
    if !signed {
        return Err(Objection::Signature);
    }
    let at = proposal.header.proposed_at;
    Ok(Verdict::take(Effect::Found { genesis: Box::new(genesis.clone()), at }))
}

/// Fills the tables from the genesis.
pub(super) fn take(state: &mut State, genesis: &Genesis, at: UnixTime) {
    let Some(first) = genesis.founders.items().first() else { return };
    state.federation = Some(FederationRow {
        cluster: genesis.cluster,
        epoch: genesis.epoch,
        name: first.description.federation,
        level: genesis.level,
        policy: genesis.policy,
        founded_at: at,
        time: at,
        purged: at.seconds() / 60,
    });
    let region = |entry: &RegionEntry| (entry.region, RegionRow::new(entry.clone(), at));
    state.regions = Arc::new(genesis.regions.items().iter().map(region).collect());
    let founder = |ticket: &NodeTicket| (ticket.description.node, member(ticket));
    state.members = Arc::new(genesis.founders.items().iter().map(founder).collect());
}

/// Begins a later epoch with the state of the previous one. The founders are its only members.
/// Nodes in `lost` never return. All others may join again under their ids. The regions of the
/// founders become active, because no other region could propose that. Commands that still waited
/// for a second region must be proposed again.
pub(crate) fn begin_next_epoch(
    state: &mut State,
    genesis: &Genesis,
    at: UnixTime,
    lost: &BTreeSet<NodeId>,
) {
    let Some(federation) = &mut state.federation else { return };
    federation.epoch = genesis.epoch;
    federation.founded_at = at;
    let founders: BTreeSet<NodeId> =
        genesis.founders.items().iter().map(|ticket| ticket.description.node).collect();
    let gone: Vec<NodeId> =
        state.members.keys().copied().filter(|node| !founders.contains(node)).collect();
    for node in gone {
        if lost.contains(&node) {
            effect::take(state, Effect::Leave(node));
        } else {
            effect::remove(state, node);
        }
    }
    for ticket in genesis.founders.items() {
        let NodeDescription { region, node, .. } = ticket.description;
        effect::take(state, Effect::Join(node, member(ticket)));
        if let Some(row) = Arc::make_mut(&mut state.regions).get_mut(&region) {
            row.state = RegionState::Active;
            row.stand_in = None;
        }
    }
    Arc::make_mut(&mut state.pending).retain(|action, _| action.withdrawal().is_some());
}

/// Checks that every founder has a ticket of its region for this federation, with its own id and
/// key.
fn founders(genesis: &Genesis) -> Result<(), Objection> {
    let founders = genesis.founders.items();
    let first = founders.first().ok_or(Objection::Invalid)?;
    let mut nodes = BTreeSet::new();
    let mut keys = BTreeSet::new();
    for ticket in founders {
        let said = &ticket.description;
        let region = entry(genesis, said.region).ok_or(Objection::UnknownRegion)?;
        if said.federation != first.description.federation
            || said.key.to_public().is_err()
            || !nodes.insert(said.node)
            || !keys.insert(said.key)
        {
            return Err(Objection::Invalid);
        }
        if !said.levels.contains(genesis.level) {
            return Err(Objection::Level);
        }
        if !ticket.verify(&region.identity) {
            return Err(Objection::Signature);
        }
    }
    Ok(())
}

fn entry(genesis: &Genesis, region: exequatur_core::region::RegionNumber) -> Option<&RegionEntry> {
    genesis.regions.items().iter().find(|entry| entry.region == region)
}
