//! Applies the effects of commands that have passed all checks. This cannot fail.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::{fixed::List, region::RegionNumber, time::UnixTime};

use super::{config::Switch, drills, genesis, revocations};
use crate::{
    Erasure, ErasureProgress, Genesis, KeyThumbprint, LogName,
    membership::NodeId,
    state::{
        ConfigRow, FailoverKeys, FailoverRow, KeyRow, LogRow, MemberRow, PendingAction, PendingRow,
        RegionRow, State,
    },
};

/// A change of the tables.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// The tables do not change.
    Nothing,
    /// The federation begins.
    Found { genesis: Box<Genesis>, at: UnixTime },
    /// A revocation is added.
    Revoke(revocations::Change),
    /// A key is published or changes its state.
    Key(RegionNumber, KeyThumbprint, Box<KeyRow>),
    /// A failover key for this region's issuer is entered or revoked.
    FailoverKeys(RegionNumber, Box<FailoverKeys>),
    /// Logs have a newer head, or more cosigners.
    Logs(Vec<(LogName, LogRow)>),
    /// A region has announced a configuration.
    Announce(RegionNumber, Box<ConfigRow>),
    /// A region has announced its own configuration with its failover rules.
    Failover(RegionNumber, Box<ConfigRow>, FailoverRow),
    /// A region has withdrawn exactly these stand-ins.
    Withdraw { home: RegionNumber, stand_ins: BTreeSet<RegionNumber>, at: UnixTime },
    /// Another policy is in force.
    Switch(Box<Switch>),
    /// A region's row changes.
    Region(RegionNumber, Box<RegionRow>),
    /// A region's row and its drills change.
    Drills(Box<drills::Change>),
    /// An erasure of this region is added.
    Erase(RegionNumber, Box<Erasure>),
    /// A region has confirmed erasures.
    ConfirmErasures(RegionNumber, ErasureProgress),
    /// A node joins, or has a newer ticket.
    Join(NodeId, MemberRow),
    /// A node leaves.
    Leave(NodeId),
    /// The feature level rises.
    Level(u16),
    /// A two-region action waits for the second region.
    Wait(PendingAction, PendingRow),
    /// One change follows another.
    Both(Box<[Self; 2]>),
}

pub(super) fn take(state: &mut State, effect: Effect) {
    match effect {
        Effect::Nothing => {}
        Effect::Found { genesis, at } => genesis::take(state, &genesis, at),
        Effect::Revoke(change) => revocations::take(state, &change),
        Effect::Key(region, kid, row) => {
            Arc::make_mut(&mut state.keys).insert((region, kid), *row);
        }
        Effect::FailoverKeys(home, keys) => {
            Arc::make_mut(&mut state.failover_keys).insert(home, *keys);
        }
        Effect::Logs(rows) => {
            let logs = Arc::make_mut(&mut state.logs);
            logs.extend(rows.into_iter().map(|(name, row)| (name, Arc::new(row))));
        }
        Effect::Announce(region, row) => {
            Arc::make_mut(&mut state.configs).insert(region, *row);
        }
        Effect::Failover(region, config, row) => {
            Arc::make_mut(&mut state.configs).insert(region, *config);
            Arc::make_mut(&mut state.failovers).insert(region, row);
        }
        Effect::Withdraw { home, stand_ins, at } => {
            super::config::withdraw(state, home, &stand_ins, at);
        }
        Effect::Switch(switch) => super::config::take(state, &switch),
        Effect::Region(region, row) => {
            Arc::make_mut(&mut state.regions).insert(region, *row);
        }
        Effect::Drills(change) => drills::take(state, *change),
        Effect::Erase(home, erasure) => state.erasures.push(home, *erasure),
        Effect::ConfirmErasures(region, confirmed) => state.erasures.confirm(region, confirmed),
        Effect::Join(node, row) => {
            Arc::make_mut(&mut state.members).insert(node, row);
        }
        Effect::Both(effects) => (*effects).into_iter().for_each(|effect| take(state, effect)),
        Effect::Leave(node) => leave(state, node),
        Effect::Level(level) => {
            if let Some(federation) = &mut state.federation {
                federation.level = level;
            }
        }
        Effect::Wait(action, row) => {
            Arc::make_mut(&mut state.pending).insert(action, row);
        }
    }
}

pub(super) fn leave(state: &mut State, node: NodeId) {
    if let Some(row) = remove(state, node) {
        Arc::make_mut(&mut state.tombstones).insert(node, row.region);
    }
}

/// Removes a member. Without a tombstone, it may join again.
pub(super) fn remove(state: &mut State, node: NodeId) -> Option<MemberRow> {
    let row = Arc::make_mut(&mut state.members).remove(&node)?;
    Arc::make_mut(&mut state.windows).remove(&node);
    if state.keys.values().any(|key| key.acknowledged.items().contains(&node)) {
        for key in Arc::make_mut(&mut state.keys).values_mut() {
            let left = key.acknowledged.items().iter().copied().filter(|by| *by != node);
            key.acknowledged = List::new(left.collect()).unwrap_or_default();
        }
    }
    Some(row)
}
