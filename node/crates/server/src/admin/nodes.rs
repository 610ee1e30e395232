//! Requests about single nodes, and about the ledger that they keep together.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Done, Lane, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_consensus::consensus::{Consensus, control::ControlError};
use exequatur_core::region::RegionId;
use exequatur_evidence::recheck::Recheck;
use exequatur_ledger::membership::NodeId;
use exequatur_policy::operator::Permission;
use exequatur_verify::jose::base64url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.consensus))
        .record(drain)
        .record(transfer_leader)
        .record(remove_node)
        .record(move_votes)
        .record(acknowledge_loss)
        .record(raise_level)
        .record(write_snapshot)
        .read(get_entry);
    api.with(|parts| Arc::clone(&parts.recheck)).record(begin_audit_log);
}

/// Prepares the node to stop. It reports that it is not ready, gives up the leadership, and accepts no
/// new proposals until it is restarted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainNode {}

impl AdminRequest for DrainNode {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/nodes/drain");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for DrainNode {
    const ACTION: Action = Action::Drain;
    const EXAMPLE: &'static str = "{}";
}

async fn drain(consensus: Arc<Consensus>, _: Recorded<DrainNode>) -> Result<Done, AdminError> {
    consensus.drain().await?;
    Ok(Done {})
}

/// Transfers the leadership to another voter.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The next leader. Without it, the node chooses the most suitable voter.
    pub to: Option<NodeId>,
}

impl AdminRequest for TransferLeader {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/nodes/transfer-leader");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for TransferLeader {
    const ACTION: Action = Action::TransferLeader;
    const EXAMPLE: &'static str = r#"{"to": "0123456789abcdef"}"#;

    fn audit_target(&self) -> Option<String> {
        self.to.map(|node| node.to_string())
    }
}

async fn transfer_leader(
    consensus: Arc<Consensus>,
    request: Recorded<TransferLeader>,
) -> Result<Done, AdminError> {
    consensus.hand_over(request.to).await?;
    Ok(Done {})
}

/// Removes a node from the federation. Its id can never return.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// The node.
    pub node: NodeId,
    /// The region that gets all votes. It is needed exactly if the node is the last one of a third
    /// region, unless one of the two that remain is a tiebreaker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deciding: Option<RegionId>,
}

impl AdminRequest for RemoveNode {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/nodes/remove");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for RemoveNode {
    const ACTION: Action = Action::Remove;
    const EXAMPLE: &'static str = r#"{"node": "0123456789abcdef"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(match &self.deciding {
            Some(region) => format!("{}, {region} decides", self.node),
            None => self.node.to_string(),
        })
    }
}

async fn remove_node(
    consensus: Arc<Consensus>,
    request: Recorded<RemoveNode>,
) -> Result<Done, AdminError> {
    consensus.remove(request.node, request.deciding.as_ref()).await?;
    Ok(Done {})
}

/// Moves all votes from this region to the other one of a federation of two, which then decides.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveVotes {
    /// The region that gets the votes.
    pub to: RegionId,
}

impl AdminRequest for MoveVotes {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/ledger/move-votes");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for MoveVotes {
    const ACTION: Action = Action::MoveVotes;
    const EXAMPLE: &'static str = r#"{"to": "us-east"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.to.to_string())
    }
}

async fn move_votes(
    consensus: Arc<Consensus>,
    request: Recorded<MoveVotes>,
) -> Result<Done, AdminError> {
    consensus.move_votes(&request.to).await?;
    Ok(Done {})
}

/// Ends this node's reports that another node has lost data. It silences an alarm, so it needs `admin`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeLoss {
    /// The node that has lost data.
    pub node: NodeId,
}

impl AdminRequest for AcknowledgeLoss {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/nodes/acknowledge-loss");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for AcknowledgeLoss {
    const ACTION: Action = Action::AcknowledgeLoss;
    const EXAMPLE: &'static str = r#"{"node": "0123456789abcdef"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.node.to_string())
    }
}

async fn acknowledge_loss(
    consensus: Arc<Consensus>,
    request: Recorded<AcknowledgeLoss>,
) -> Result<Done, AdminError> {
    if !consensus.acknowledge_loss(request.node) {
        return Err(ControlError::NoLoss(request.node).into());
    }
    Ok(Done {})
}

/// Raises the federation's feature level by one. Nodes of releases without that level cannot return.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RaiseLevel {
    /// The new level.
    pub level: u16,
}

impl AdminRequest for RaiseLevel {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/ledger/raise-level");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for RaiseLevel {
    const ACTION: Action = Action::RaiseLevel;
    const EXAMPLE: &'static str = r#"{"level": 2}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.level.to_string())
    }
}

async fn raise_level(
    consensus: Arc<Consensus>,
    request: Recorded<RaiseLevel>,
) -> Result<Done, AdminError> {
    consensus.raise_level(request.level).await?;
    Ok(Done {})
}

/// Writes a snapshot of the node's ledger.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WriteSnapshot {}

impl AdminRequest for WriteSnapshot {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/ledger/snapshot");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for WriteSnapshot {
    const ACTION: Action = Action::Snapshot;
    const EXAMPLE: &'static str = "{}";
}

async fn write_snapshot(
    consensus: Arc<Consensus>,
    _: Recorded<WriteSnapshot>,
) -> Result<Done, AdminError> {
    consensus.snapshot().await?;
    Ok(Done {})
}

/// Returns a committed entry of the node's Raft log. Only digests protect the persons in it, so it needs
/// `admin`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetEntry {
    /// The index. Without it, the last entry with a command other than a time update.
    pub index: Option<u64>,
}

impl AdminRequest for GetEntry {
    type Reply = Entry;
    const ROUTE: Route = Route::get("/v1/ledger/entry");
    const PERMISSION: Permission = Permission::Administer;
}

/// An entry of the Raft log.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    /// The entry as it is stored, in base64url.
    pub frame: String,
}

async fn get_entry(
    consensus: Arc<Consensus>,
    request: Authorized<GetEntry>,
) -> Result<Entry, AdminError> {
    Ok(Entry { frame: base64url(&consensus.entry(request.index).await?.seal()) })
}

/// Starts a new audit log in place of one that has halted because it lost records. If the node is not halted,
/// it records the changes that its background pass has found.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginAuditLog {}

impl AdminRequest for BeginAuditLog {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/audit/new-origin");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for BeginAuditLog {
    const ACTION: Action = Action::NewOrigin;
    const EXAMPLE: &'static str = "{}";
}

async fn begin_audit_log(
    recheck: Arc<Recheck>,
    _: Recorded<BeginAuditLog>,
) -> Result<Done, AdminError> {
    if !recheck.accept().await.map_err(AdminError::local)? {
        return Err(ControlError::NotHalted.into());
    }
    Ok(Done {})
}
