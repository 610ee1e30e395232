//! What a node of another region reports. On the wire it is JSON, so that a later release can add to it.

use std::collections::BTreeMap;

use exequatur_core::{fixed::Digest, region::RegionId};
use exequatur_ledger::{
    LedgerId, PolicyVersion, RegionState,
    membership::{ClusterId, NodeId, Registration},
};
use exequatur_policy::{
    change::ActiveBlocks, federation::FederationDocument, machine::MachineName,
};
use serde::{Deserialize, Serialize};

use super::SealedRevision;

/// The answer to an inquiry.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum InquiryAnswer {
    Report(Box<RegionReport>),
    /// The request proves too little, for this reason.
    Refused(String),
    /// The node cannot report now, for this reason.
    Unavailable(String),
}

/// One node's view of the federation, and of the region that asks. Only that node's region vouches
/// for it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RegionReport {
    /// The node that reports.
    pub node: NodeId,
    /// The federation document in force.
    pub document: FederationDocument,
    /// The id of the federation.
    pub cluster: ClusterId,
    /// The epoch of its ledger.
    pub epoch: u32,
    /// The SHA-256 of the ledger's genesis frame.
    pub genesis: Digest,
    /// True if a quorum has confirmed the node's ledger in the last seconds. Otherwise the ledger may have
    /// lost its quorum, and the rest of the report may be out of date.
    pub is_fresh: bool,
    /// The nodes of the other regions, with their addresses.
    pub nodes: Vec<Registration>,
    /// What the ledger says of the region.
    pub standing: RegionStanding,
    /// The region's members in the ledger.
    pub members: Vec<ReportedMember>,
    /// The number of anchored records in each of the region's audit logs, by the number of the log.
    pub logs: BTreeMap<u64, u64>,
    /// The newest revision that the node's region keeps as a stand-in. It may be older than the announced one.
    pub revision: Option<SealedRevision>,
    /// True if it keeps one, and does not hand it out because an attacker may have made it: see
    /// [`exequatur_ledger::Ledger::distrusts_copies`].
    pub withholds_revision: bool,
}

/// What the ledger says of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionStanding {
    /// Whether it is in service.
    pub state: RegionState,
    /// True if the other regions have revoked it. It then needs a new identity key.
    pub is_revoked: bool,
    /// The stand-in that must serve its users now.
    pub served_by: Option<RegionId>,
    /// The number and the digest of the last revision that it has announced.
    pub revision: Option<PolicyVersion>,
    /// The oldest revision that a stand-in may serve.
    pub minimum_revision: Option<u64>,
    /// What is blocked in it.
    pub blocks: ActiveBlocks,
}

/// A member of the region that asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedMember {
    /// Its id.
    pub node: NodeId,
    /// The name of its machine, if the node that reports has heard that since its own start.
    pub name: Option<MachineName>,
    /// True if it has answered a question for this report. One that has not may be cut off, or be starting.
    pub is_heard: bool,
}

impl RegionReport {
    /// Returns the id of the ledger.
    #[must_use]
    pub const fn ledger(&self) -> LedgerId {
        LedgerId { cluster: self.cluster, epoch: self.epoch }
    }
}
