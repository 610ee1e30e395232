//! The rows of all tables except revocations.

use std::collections::BTreeMap;

use exequatur_core::{
    fixed::{Digest, List},
    region::RegionNumber,
    replicable,
    time::UnixTime,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::LedgerPosition;
use crate::{
    ActivateConfig, ApprovalScope, FailoverRules, IdentityKey, KeyAlgorithm, KeyPurpose,
    KeyThumbprint, Leave, LedgerId, LedgerKey, PolicyVersion, REGIONS_MAX, RegionEntry,
    RegionState, RevokeKey, RevokeRegion, SetRegionState, Signature, TreeHead,
    membership::{Build, ClusterId, LevelRange, NodeId},
    rotation::DELEGATED_LIFETIME,
};

/// The time between two heads of a log that witnesses cosign, in seconds. A busy log anchors several
/// heads a second, and witnesses that chose among them would rarely sign the same one.
const MARK_INTERVAL: u64 = 10;

replicable! {
    /// The values that exist only once.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct FederationRow {
        /// The federation.
        pub cluster: ClusterId,
        /// The epoch of the federation.
        pub epoch: u32,
        /// The SHA-256 of the federation's name, as in all tickets.
        pub name: Digest,
        /// Feature level in force.
        pub level: u16,
        /// The policy in force.
        pub policy: PolicyVersion,
        /// The time of this epoch's genesis, by the clock of its founder.
        pub founded_at: UnixTime,
        /// Replicated time.
        pub time: UnixTime,
        /// The minute of replicated time up to which expired rows were purged.
        pub purged: u64,
    }
}

replicable! {
    /// A region.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct RegionRow {
        /// The region as the policy defines it.
        pub entry: RegionEntry,
        /// The service state of the region.
        pub state: RegionState,
        /// The region that serves the users while this one is out of service.
        pub stand_in: Option<RegionNumber>,
        /// The position of the region's cut-off. Every token of the region with a smaller position
        /// is revoked.
        pub cutoff: Option<LedgerPosition>,
        /// `true` if two other regions have revoked this one. It then proposes nothing, and its
        /// keys verify nothing, until a policy gives it another identity key.
        pub revoked: bool,
        /// The latest time that the region has reported, unless its clock was set back since.
        pub latest: UnixTime,
        /// The time of the region's last signed proposal. A leader cannot forge it.
        pub signed_at: UnixTime,
        /// The region's recent revocations of other regions' tokens.
        pub quota: Quota,
    }
}

replicable! {
    /// A region's revocations of other regions' tokens within an hour of replicated time.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Quota {
        /// The hour, counted from the epoch of Unix time.
        pub hour: u64,
        /// The number of revocations.
        pub used: u32,
    }
}

replicable! {
    /// A member.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct MemberRow {
        /// The member's region.
        pub region: RegionNumber,
        /// The member's identity key.
        pub key: IdentityKey,
        /// Feature levels that the member supports.
        pub levels: LevelRange,
        /// The version of the member's program when its ticket was made.
        pub build: Build,
    }
}

replicable! {
    /// The judged serials of a node's signed proposals: the highest one and the 63 before it.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Window {
        /// The highest serial.
        pub highest: u64,
        /// A bit set. Bit n says that serial `highest - n` was judged.
        pub judged: u64,
        /// A bit set. Bit n says that serial `highest - n` was not refused.
        pub taken: u64,
    }
}

replicable! {
    /// A published key.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct KeyRow {
        /// The purpose of the key.
        pub purpose: KeyPurpose,
        /// The algorithm of its signatures.
        pub algorithm: KeyAlgorithm,
        /// The key.
        pub key: LedgerKey,
        /// The state of the key.
        pub state: KeyState,
        /// The replicated time at which the key was published.
        pub published_at: UnixTime,
        /// The replicated time at which the key was activated.
        pub activated_at: Option<UnixTime>,
        /// The nodes that publish the key and verify with it. The list is cleared when the key is
        /// activated.
        pub acknowledged: List<NodeId, { crate::NODES_MAX }>,
    }
}

replicable! {
    /// The state of a key in its life cycle.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum KeyState {
        /// The key verifies, but does not sign yet.
        Published,
        /// The key signs.
        Active,
        /// The key no longer signs. It verifies until this time.
        Retired(UnixTime),
        /// The key was revoked at this time, and verifies nothing. The row is kept, so that the key
        /// never returns.
        Revoked(UnixTime),
    }
}

replicable! {
    /// The anchored heads of an audit log.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct LogRow {
        /// The newest head.
        pub anchor: AnchoredHead,
        /// The head that witnesses cosign.
        pub marked: MarkedHead,
        /// The newest head that enough witnesses cosigned.
        pub settled: Option<TreeHead>,
    }
}

replicable! {
    /// An anchored head.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct AnchoredHead {
        /// The size and root of the tree.
        pub head: TreeHead,
        /// The audit key of the log's region that signed it.
        pub kid: KeyThumbprint,
        /// The signature of that key.
        pub signature: Signature,
        /// The replicated time at which the head was anchored.
        pub anchored_at: UnixTime,
    }
}

replicable! {
    /// The head of a log that all witnesses cosign, until another one is marked.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct MarkedHead {
        /// The head.
        pub anchor: AnchoredHead,
        /// The time at which the head was marked, by the clock of the log's region. Replicated time
        /// would let a leader that lies end the cosigning.
        pub at: UnixTime,
        /// The witnesses that cosigned the head.
        pub cosigners: BTreeMap<RegionNumber, Cosigner>,
    }
}

replicable! {
    /// A cosignature that was verified.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Cosigner {
        /// The witness's key.
        pub kid: KeyThumbprint,
        /// The time at which the head was the newest one, according to the witness.
        pub at: UnixTime,
        /// The signature of the witness.
        pub signature: Signature,
    }
}

replicable! {
    /// The configurations that a region has announced.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ConfigRow {
        /// The region's own configuration.
        pub own: Option<PolicyVersion>,
        /// The policy that the region is ready to apply next.
        pub staged: Option<StagedPolicy>,
    }
}

replicable! {
    /// The failover rules that a region has announced.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct FailoverRow {
        /// The revision that they are of. It is behind the region's own configuration while the copy of
        /// that is on its way to the stand-ins.
        pub revision: u64,
        /// The rules.
        pub rules: FailoverRules,
    }
}

replicable! {
    /// A policy that a region has staged.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct StagedPolicy {
        /// Digest and version of the policy.
        pub policy: PolicyVersion,
        /// The regions of the policy.
        pub regions: List<RegionEntry, REGIONS_MAX>,
        /// The regions that must stage it.
        pub scope: ApprovalScope,
    }
}

replicable! {
    /// An action that needs two regions.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum PendingAction {
        /// See [`RevokeKey`].
        RevokeKey(RevokeKey),
        /// See [`RevokeRegion`].
        RevokeRegion(RevokeRegion),
        /// See [`SetRegionState`].
        SetRegionState(SetRegionState),
        /// See [`Leave`].
        Leave(Leave),
        /// See [`ActivateConfig`].
        ActivateConfig(ActivateConfig),
        /// The removal of a withdrawn stand-in from the policy, which needs every active region. The
        /// stand-in has no rights meanwhile, and the row does not expire.
        RemoveStandIn(Withdrawal),
        /// See [`RequestRegionState`](crate::RequestRegionState). A region has at most one about each
        /// region.
        Request(RequestedChange),
        /// The return of a region that was evacuated without an operator. The row only says so: it is no
        /// region's part, and does not expire.
        Return(RegionNumber),
        /// A drill of the row's region. It waits for no other region. The row outlasts the drill,
        /// because an evacuation that the drill has caused may arrive after it.
        Drill(crate::AnnounceDrill),
    }
}

replicable! {
    /// A change of a region's state that one region has asked for.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct RequestedChange {
        /// The change.
        pub change: SetRegionState,
        /// The node that has asked.
        pub node: NodeId,
        /// True if no operator has asked.
        pub is_automatic: bool,
        /// The end of the request, by the clock of that node.
        pub until: UnixTime,
    }
}

replicable! {
    /// A stand-in that its home region no longer accepts.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct Withdrawal {
        /// The home region.
        pub home: RegionNumber,
        /// The stand-in.
        pub stand_in: RegionNumber,
    }
}

impl PendingAction {
    /// Returns the withdrawal that waits for the policy, if the action is one.
    pub(crate) const fn withdrawal(&self) -> Option<&Withdrawal> {
        if let Self::RemoveStandIn(withdrawal) = self { Some(withdrawal) } else { None }
    }
}

replicable! {
    /// The first region's part of a two-region action.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct PendingRow {
        /// The region that proposed the action first.
        pub by: RegionNumber,
        /// The replicated time of that proposal.
        pub at: UnixTime,
    }
}

impl FederationRow {
    /// Returns the id of the ledger, which every signature covers.
    #[must_use]
    pub const fn id(&self) -> LedgerId {
        LedgerId { cluster: self.cluster, epoch: self.epoch }
    }
}

impl RegionRow {
    /// Creates the row of a new region.
    #[must_use]
    pub const fn new(entry: RegionEntry, at: UnixTime) -> Self {
        Self {
            entry,
            state: RegionState::Active,
            stand_in: None,
            cutoff: None,
            revoked: false,
            latest: at,
            signed_at: at,
            quota: Quota { hour: 0, used: 0 },
        }
    }

    /// Returns whether the region is in service and may decide about other regions.
    #[must_use]
    pub const fn serves(&self) -> bool {
        matches!(self.state, RegionState::Active) && !self.revoked
    }
}

impl KeyRow {
    /// Returns whether the key verifies signatures at `now`, if its region is trusted.
    #[must_use]
    pub fn verifies(&self, now: UnixTime) -> bool {
        // A delegated key, which was only in memory, ends without a command.
        let delegated = self.purpose == KeyPurpose::AccessTokenDelegated;
        if delegated && self.published_at.plus(DELEGATED_LIFETIME) < now {
            return false;
        }
        // A published key verifies before it is active, so that every verifier has it when it first
        // signs.
        match self.state {
            KeyState::Published | KeyState::Active => true,
            KeyState::Retired(until) => now <= until,
            KeyState::Revoked(_) => false,
        }
    }

    /// Returns whether new signatures of the key are accepted: it is neither retired nor revoked.
    #[must_use]
    pub const fn is_current(&self) -> bool {
        matches!(self.state, KeyState::Published | KeyState::Active)
    }
}

impl LogRow {
    /// Returns whether a head that is anchored at `at`, by the clock of the log's region, is marked.
    /// This is also the case after the clock was set back.
    pub(crate) fn is_mark_due(&self, at: UnixTime) -> bool {
        at.since(self.marked.at).max(self.marked.at.since(at)) >= MARK_INTERVAL
    }

    /// Returns whether the newest head should be anchored once more at `at`, so that it is marked.
    /// This is necessary if the log does not grow after it.
    #[must_use]
    pub fn must_anchor_again(&self, at: UnixTime) -> bool {
        self.anchor.head != self.marked.anchor.head && self.is_mark_due(at)
    }
}
