//! The tables of the ledger as values. The rules for changes are in [`super::rules`], the snapshot
//! format is in [`super::snapshot`].
//!
//! Tables are copied on write. A copy for a reader or a snapshot costs a few reference counts and
//! blocks no one.

mod cut;
mod erasures;
mod failover_keys;
mod logouts;
mod rows;
mod shards;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_core::region::RegionNumber;

use super::{KeyThumbprint, LogName};
use crate::membership::{EpochNotice, NodeId};

pub use cut::{CutRow, Indexes, LedgerPosition, ListRow, Owner};
pub use erasures::ErasureSummary;
pub(crate) use erasures::{ErasurePage, Erasures};
pub use failover_keys::{
    FAILOVER_WINDOWS_MAX, FailoverKeyRow, FailoverKeys, FailoverWindow, WindowEnd,
};
pub use logouts::{EndedLogin, LogoutTable, Logouts, login_key};
pub use rows::{
    AnchoredHead, ConfigRow, Cosigner, FailoverRow, FederationRow, KeyRow, KeyState, LogRow,
    MarkedHead, MemberRow, PendingAction, PendingRow, Quota, RegionRow, RequestedChange,
    StagedPolicy, Window, Withdrawal,
};
pub use shards::{ROWS_PER_SHARD_MAX, SHARDS, ShardedMap, Spread};

/// A table that is copied on write while it is shared.
pub(super) type Table<K, V> = Arc<BTreeMap<K, V>>;

/// The states and revocations of all regions, shared with the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedRevocations {
    /// The regions.
    pub regions: Arc<BTreeMap<RegionNumber, RegionRow>>,
    /// The revocations of each region.
    pub owners: Arc<BTreeMap<RegionNumber, Arc<Owner>>>,
}

/// The state that results from all commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// `None` before genesis.
    pub federation: Option<FederationRow>,
    pub regions: Table<RegionNumber, RegionRow>,
    /// The numbers of removed regions, which are never reused.
    pub gone: Arc<BTreeSet<RegionNumber>>,
    pub members: Table<NodeId, MemberRow>,
    /// The ids of former members, with their regions. They are never reused.
    pub tombstones: Table<NodeId, RegionNumber>,
    pub windows: Table<NodeId, Window>,
    pub keys: Table<(RegionNumber, KeyThumbprint), KeyRow>,
    pub logs: Table<LogName, Arc<LogRow>>,
    pub configs: Table<RegionNumber, ConfigRow>,
    pub failovers: Table<RegionNumber, FailoverRow>,
    /// The failover keys, by the region under whose issuer they sign.
    pub failover_keys: Table<RegionNumber, FailoverKeys>,
    pub pending: Table<PendingAction, PendingRow>,
    /// The notices of all epochs that survivors founded, by epoch.
    pub epochs: Table<u32, EpochNotice>,
    pub erasures: Erasures,
    pub revocations: Table<RegionNumber, Arc<Owner>>,
}

impl State {
    /// Returns whether the region takes part in joint decisions: it is in service, not revoked, and
    /// has a node.
    pub(super) fn is_active(&self, region: RegionNumber) -> bool {
        self.regions.get(&region).is_some_and(RegionRow::serves)
            && self.members.values().any(|member| member.region == region)
    }

    /// Returns whether the region may propose commands, at least about itself.
    pub(super) fn may_propose(&self, region: RegionNumber) -> bool {
        self.regions.get(&region).is_some_and(|row| !row.revoked)
            && self.members.values().any(|member| member.region == region)
    }

    /// Returns the regions that may stand in for `home`: those of the policy that it has not withdrawn.
    pub(super) fn stand_ins(&self, home: RegionNumber) -> impl Iterator<Item = RegionNumber> {
        let declared =
            self.regions.get(&home).into_iter().flat_map(|row| row.entry.stand_ins.items());
        declared.copied().filter(move |stand_in| {
            let withdrawal = Withdrawal { home, stand_in: *stand_in };
            !self.pending.contains_key(&PendingAction::RemoveStandIn(withdrawal))
        })
    }

    /// Returns the region that must serve the users of `home` now.
    pub(super) fn serving_stand_in(&self, home: RegionNumber) -> Option<RegionNumber> {
        let named = self.regions.get(&home).filter(|row| !row.serves())?.stand_in?;
        self.stand_ins(home).find(|accepted| *accepted == named)
    }

    /// Returns the stand-ins of the policy that `home` has withdrawn.
    pub(super) fn withdrawn_stand_ins(&self, home: RegionNumber) -> BTreeSet<RegionNumber> {
        let all = self.pending.keys().filter_map(PendingAction::withdrawal);
        all.filter(|withdrawal| withdrawal.home == home)
            .map(|withdrawal| withdrawal.stand_in)
            .collect()
    }

    /// Returns the drills that the ledger knows, also those that are over.
    pub(super) fn drills(&self) -> impl Iterator<Item = (crate::AnnounceDrill, PendingRow)> {
        self.pending.iter().filter_map(|(action, row)| {
            if let PendingAction::Drill(drill) = action { Some((*drill, *row)) } else { None }
        })
    }

    /// Returns the requests about a region, also those that are over.
    pub(super) fn requests(
        &self,
        region: RegionNumber,
    ) -> impl Iterator<Item = (RequestedChange, PendingRow)> {
        self.pending.iter().filter_map(move |(action, row)| {
            let PendingAction::Request(request) = action else { return None };
            (request.change.region == region).then_some((*request, *row))
        })
    }

    pub(super) fn active(&self) -> impl Iterator<Item = RegionNumber> {
        let peopled: BTreeSet<RegionNumber> =
            self.members.values().map(|member| member.region).collect();
        let active = move |(number, row): (&RegionNumber, &RegionRow)| {
            (row.serves() && peopled.contains(number)).then_some(*number)
        };
        self.regions.iter().filter_map(active)
    }

    pub(super) fn nodes(&self, region: RegionNumber) -> impl Iterator<Item = NodeId> {
        let of_region =
            move |(node, row): (&NodeId, &MemberRow)| (row.region == region).then_some(*node);
        self.members.iter().filter_map(of_region)
    }
}
