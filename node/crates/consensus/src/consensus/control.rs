//! The operator's view of a federation, as plain data.

use std::{collections::BTreeSet, future::Future, pin::Pin};

use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::RegionId,
    time::UnixTime,
};
use exequatur_ledger::{
    IdentityKey, KeyPurpose, KeyState, KeyThumbprint, RegionState,
    drill::{Drill, Scene},
    freshness::{Bounds, DataScope, Freshness, ViewFacts, judge},
    identity_text,
    membership::{Build, LevelRange, NodeId},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::control_error::{ControlError, RECOVER_ADVICE};

/// The maximum time since the last message of a voter that counts as reachable, in milliseconds.
const HEARD_WITHIN_MS: u64 = 5_000;

/// The federation as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The federation's id, in hexadecimal digits.
    pub cluster: String,
    /// The epoch of the federation.
    pub epoch: u32,
    /// The node that reports this status.
    pub node: NodeId,
    /// The region of that node.
    pub region: String,
    /// The Raft role of that node.
    pub state: NodeState,
    /// The Raft term of that node.
    pub term: u64,
    /// The leader, according to that node.
    pub leader: Option<NodeId>,
    /// The feature level in force.
    pub level: u16,
    /// The last entry in that node's log.
    pub last_log_index: Option<u64>,
    /// The last entry that the node knows to be committed.
    pub committed_index: Option<u64>,
    /// The last entry that the node has applied.
    pub applied_index: Option<u64>,
    /// The last entry in the node's newest snapshot.
    pub snapshot_index: Option<u64>,
    /// The last entry that was purged from the node's log.
    pub purged_index: Option<u64>,
    /// The newest time in the ledger.
    pub replicated_time: UnixTime,
    /// The digest of the ledger's state.
    pub state_digest: Digest,
    /// The digest of the policy in force.
    pub policy: Digest,
    /// The version of that policy.
    pub policy_version: u64,
    /// All members.
    pub nodes: Vec<NodeStatus>,
    /// The audit logs that the federation knows.
    pub audit_logs: Vec<AuditLogStatus>,
    /// The keys of every region.
    pub keys: Vec<KeyStatus>,
    /// The keys with which stand-ins sign under other regions' issuers.
    pub failover_keys: Vec<FailoverKeyStatus>,
    /// All regions.
    pub regions: Vec<RegionStatus>,
    /// The tables of the ledger that have a limit.
    pub tables: Vec<TableStatus>,
    /// The current drill on that node. Consensus does not know it.
    pub drill: Option<DrillStatus>,
    /// True if a quorum remains after the loss of any one region, provided that all voters are
    /// running.
    pub survives_any_region: bool,
    /// Whether the leader has checked the voters for this status.
    pub voter_check: VoterCheck,
    /// The age of that node's revocation view. Consensus does not know it.
    pub view: Option<ViewStatus>,
    /// Problems that an operator should look at, as sentences.
    pub warnings: Vec<String>,
}

/// The result of the leader's check of the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VoterCheck {
    /// No leader was asked, or it did not answer.
    NotDone,
    /// A change of the voters is due or in progress, or the reporting node does not have it yet.
    Changing,
    /// Every voter without a [problem](NodeStatus::problem) has answered, and has caught up.
    Done,
}

/// The federation's knowledge of an audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditLogStatus {
    /// The region that writes the log.
    pub region: String,
    /// The number of the log in that region.
    #[serde(with = "log_text")]
    #[schemars(with = "FixedBytes<8>")]
    pub log: u64,
    /// The number of anchored records.
    pub anchored: u64,
    /// The root of these records.
    pub root: Digest,
    /// The time of the anchoring.
    pub anchored_at: UnixTime,
    /// The number of records that a majority of the other witnesses has seen.
    pub witnessed: u64,
}

/// Serialises the number of a log as 16 hexadecimal digits, as commands show it. Many readers of JSON
/// would round a number of 64 bits.
mod log_text {
    use exequatur_core::fixed::FixedBytes;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(log: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        FixedBytes(log.to_be_bytes()).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        FixedBytes::deserialize(deserializer).map(|bytes| u64::from_be_bytes(bytes.0))
    }
}

/// A key of a region, according to the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyStatus {
    /// The region.
    pub region: String,
    /// The purpose of the key.
    pub purpose: KeyPurpose,
    /// The thumbprint of the key.
    pub kid: KeyThumbprint,
    /// The state of the key.
    pub state: KeyState,
    /// The time at which the key was published.
    pub published_at: UnixTime,
    /// The key itself, if it signs tree heads of audit logs. Other keys are in the region's JWK set.
    #[serde(with = "identity_text")]
    #[schemars(schema_with = "identity_text::schema")]
    pub public_key: Option<IdentityKey>,
}

/// A key with which a stand-in signs access tokens under another region's issuer, in one failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailoverKeyStatus {
    /// The stand-in, which has the private key.
    pub region: String,
    /// The region under whose issuer the key signs.
    pub home: String,
    /// The algorithm of its signatures, such as `ES256`.
    pub algorithm: String,
    /// The thumbprint of the key.
    pub kid: KeyThumbprint,
    /// The state of the key: `published` while it waits and verifies nothing, `active` during the
    /// stand-in's duty, and then `retired` with the end of its window.
    pub state: KeyState,
}

/// The usage of a table of the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableStatus {
    /// The name of the table.
    pub table: String,
    /// The region whose rows are counted, or `None` if all regions share the table.
    pub region: Option<String>,
    /// The number of rows.
    pub rows: u64,
    /// The maximum number of rows.
    pub limit: u64,
}

impl TableStatus {
    /// Returns the share of the table that is full, in percent.
    #[must_use]
    pub fn percent(&self) -> u64 {
        self.rows.saturating_mul(100).checked_div(self.limit).unwrap_or(100)
    }
}

/// A region, according to the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionStatus {
    /// The name of the region.
    pub region: String,
    /// True if the region is in service.
    pub serves: bool,
    /// The readiness of the reporting node's region to stand in for this region, or `None` if it is
    /// not configured as a stand-in. Consensus does not know it.
    pub stand_in: Option<StandInStatus>,
}

/// The readiness of a region to stand in for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StandInStatus {
    /// The region can serve the other region's users when it is asked to.
    Ready,
    /// The region serves the other region's users.
    Serving,
    /// The region's copy of the other region's configuration is out of date.
    Outdated,
    /// Some clients of the other region would get no tokens. The warnings of the status say why.
    Unready,
}

/// A running drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillStatus {
    /// The type of the drill.
    pub drill: Drill,
    /// The number of seconds until the drill ends by itself.
    pub left: u64,
    /// The number of requests that have failed since the drill began, without those that it makes
    /// fail on purpose.
    pub failed: u64,
}

/// The fault tolerance that a federation has with its number of regions and machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage<'s> {
    /// The only machine decides.
    OneMachine,
    /// One region with several machines, of which one decides.
    OneVoter(NodeId),
    /// One region with two voters: the loss of either machine stops revocations. It lasts from the
    /// removal of a voter until the leader has chosen again.
    TwoVoters,
    /// One region with three voters or more: any one machine may be lost.
    OneRegion,
    /// Of two regions, this one decides, and the other one may be lost.
    TwoRegions(&'s str),
    /// Any one region may be lost.
    Regions,
}

impl ClusterStatus {
    /// Returns what the federation can survive at its size, or `None` if its voters do not achieve
    /// that.
    #[must_use]
    pub fn stage(&self) -> Option<Stage<'_>> {
        let voters: Vec<&NodeStatus> = self.nodes.iter().filter(|node| node.voter).collect();
        let deciding: BTreeSet<&str> = voters.iter().map(|node| node.region.as_str()).collect();
        // A region that has no node yet changes nothing.
        let regions: BTreeSet<&str> = self.nodes.iter().map(|node| node.region.as_str()).collect();
        let is_lawful = deciding.len() == 1 && voters.len() % 2 == 1;
        match (regions.len(), voters.as_slice()) {
            (0..=1, [_]) if self.nodes.len() == 1 => Some(Stage::OneMachine),
            (0..=1, [voter]) => Some(Stage::OneVoter(voter.node)),
            (0..=1, [_, _]) => Some(Stage::TwoVoters),
            (0..=1, _) => is_lawful.then_some(Stage::OneRegion),
            (2, _) => deciding.first().filter(|_| is_lawful).copied().map(Stage::TwoRegions),
            _ => self.survives_any_region.then_some(Stage::Regions),
        }
    }

    /// Returns true if a check has shown that a majority of the voters would remain if any one
    /// machine were lost now.
    #[must_use]
    pub fn survives_machine(&self) -> bool {
        self.survives_loss(|node, lost| node.node == lost.node)
    }

    /// Returns true if a check has shown that a majority of the voters would remain if any one region
    /// were lost now.
    #[must_use]
    pub fn survives_region(&self) -> bool {
        self.survives_any_region && self.survives_loss(|node, lost| node.region == lost.region)
    }

    fn survives_loss(&self, goes_with: impl Fn(&NodeStatus, &NodeStatus) -> bool) -> bool {
        let voters = || self.nodes.iter().filter(|node| node.voter);
        let left = |lost: &NodeStatus| {
            voters().filter(|node| node.problem.is_none() && !goes_with(node, lost)).count()
        };
        self.voter_check == VoterCheck::Done
            && self.leader.is_some()
            && voters().all(|lost| left(lost) > voters().count() / 2)
    }

    fn hears(&self, node: &NodeStatus) -> bool {
        node.node == self.node || node.last_seen_ms.is_some_and(|ms| ms <= HEARD_WITHIN_MS)
    }

    /// Returns the facts that decide if a drill may start on the node.
    #[must_use]
    pub fn scene(&self) -> Scene {
        let voters = || self.nodes.iter().filter(|node| node.voter);
        let heard = |node: &&NodeStatus| self.hears(node);
        let (own, others): (Vec<_>, Vec<_>) =
            self.regions.iter().filter(|row| row.serves).partition(|row| row.region == self.region);
        Scene {
            leads: self.state == NodeState::Leader,
            led: self.leader.is_some(),
            heard: voters().filter(heard).count(),
            voters: voters().count(),
            fresh: self.view.is_some_and(|view| view.state == ViewState::Fresh),
            serves: !own.is_empty(),
            others: others.len(),
            failed: self.drill.map_or(0, |drill| drill.failed),
        }
    }
}

/// The age of a node's revocation view, measured by the region's own limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ViewStatus {
    /// The time since the last successful probe was sent, in milliseconds. `None` if no probe has
    /// succeeded since the node started.
    pub age_ms: Option<u64>,
    /// The state of the view.
    pub state: ViewState,
    /// Seconds until the node can no longer use the view, in [`ViewState::Local`].
    pub local_seconds_left: Option<u64>,
}

/// The state of a revocation view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ViewState {
    /// The view can decide all requests.
    Fresh,
    /// The view can decide requests for the region's own users only.
    Local,
    /// The view can decide no request.
    Stale,
}

impl ViewStatus {
    /// Returns the status of a view.
    #[must_use]
    pub fn new(bounds: &Bounds, facts: &ViewFacts) -> Self {
        let (state, local_seconds_left) = match judge(bounds, DataScope::Resident, facts) {
            Freshness::Fresh => (ViewState::Fresh, None),
            Freshness::Local { left, .. } => (ViewState::Local, Some(left.as_secs())),
            Freshness::Stale => (ViewState::Stale, None),
        };
        let age = facts.age();
        let age_ms = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        Self { age_ms, state, local_seconds_left }
    }
}

/// A change of a region's service state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionChange {
    /// The name of the region.
    pub region: RegionId,
    /// The new state.
    pub state: RegionState,
    /// The region that stands in for it, which must be its approved stand-in.
    pub stand_in: Option<RegionId>,
}

/// A node's role in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node leads.
    Leader,
    /// The node follows and votes.
    Follower,
    /// The node is a candidate in an election.
    Candidate,
    /// The node follows and does not vote.
    Learner,
    /// The node no longer participates.
    Shutdown,
}

/// A member of the federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// The id of the node.
    pub node: NodeId,
    /// The region of the node.
    pub region: String,
    /// True if the node votes.
    pub voter: bool,
    /// The address of the node.
    pub address: Option<String>,
    /// The last entry that the node is known to have. Only the leader knows it.
    pub matched_index: Option<u64>,
    /// The time since the last response of the node, in milliseconds.
    pub last_seen_ms: Option<u64>,
    /// The build of the node.
    pub build: Option<Build>,
    /// The feature levels that the node supports.
    pub levels: Option<LevelRange>,
    /// The reason why the node does not follow the leader. Without a [`VoterCheck`], only the leader
    /// knows it.
    pub problem: Option<String>,
}

/// The pending result of an operator's action.
pub type ActionFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ControlError>> + Send + 'a>>;
