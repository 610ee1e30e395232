//! The signed documents of a node (ticket, invite and ballot) and its rollback guard.

use exequatur_core::{
    fixed::{Digest, List},
    region::RegionNumber,
    replicable,
    time::UnixTime,
};
use serde::{Deserialize, Serialize};

use super::{Build, ClusterId, LevelRange, NodeId};
use crate::{IdentityKey, LogId, Member, NODES_MAX, Signature, Vote, envelope, framed};

const TICKET_DOMAIN: &[u8] = b"exequatur node ticket\0";
const INVITE_DOMAIN: &[u8] = b"exequatur node invite\0";
const BALLOT_DOMAIN: &[u8] = b"exequatur node ballot\0";

replicable! {
    /// The description of a node in its ticket.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct NodeDescription {
        /// SHA-256 of the federation's name.
        pub federation: Digest,
        /// The node's region.
        pub region: RegionNumber,
        /// The node's id.
        pub node: NodeId,
        /// The node's identity key.
        pub key: IdentityKey,
        /// Feature levels that the node supports.
        pub levels: LevelRange,
        /// The version of the node's program when the ticket was made.
        pub build: Build,
    }
}

replicable! {
    /// A region's confirmation that a node belongs to it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct NodeTicket {
        /// The description of the node.
        pub description: NodeDescription,
        /// The signature of the region's identity key.
        pub signature: Signature,
    }
}

replicable! {
    /// The content of an invite.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Invitation {
        /// The federation.
        pub cluster: ClusterId,
        /// The epoch of the federation.
        pub epoch: u32,
        /// The SHA-256 of the genesis frame that the node must pin.
        pub genesis: Digest,
        /// The invited node.
        pub node: NodeId,
        /// The region that invites.
        pub region: RegionNumber,
        /// The time until which the node may begin to join.
        pub expires_at: UnixTime,
        /// The members when the invite was written. The node trusts them until it has the ledger.
        pub members: List<(NodeId, Member), NODES_MAX>,
    }
}

replicable! {
    /// A region's invitation to a node, which names the federation to join.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Invite {
        /// The content of the invite.
        pub invitation: Invitation,
        /// The signature of the inviting region's identity key.
        pub signature: Signature,
    }
}

replicable! {
    /// The content of a ballot: a node promises that its data directory no longer takes part in
    /// the epoch.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct BallotContent {
        /// The federation.
        pub cluster: ClusterId,
        /// The epoch that the node gives up.
        pub epoch: u32,
        /// The node that yields.
        pub node: NodeId,
        /// The last entry of its log.
        pub last: LogId,
        /// The node that is to found the next epoch.
        pub to: NodeId,
    }
}

replicable! {
    /// A node's signed promise to yield.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Ballot {
        /// The promise.
        pub yielding: BallotContent,
        /// The signature of the key of the node that yields.
        pub signature: Signature,
    }
}

/// A node's record of its own progress, kept outside its data directory. It reveals that a data
/// directory was wiped, restored from a backup or taken from another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackGuard {
    /// The node that owns the rollback guard.
    pub node: NodeId,
    /// The number of times that the node has started.
    pub starts: u64,
    /// The SHA-256 of the genesis frame, once the node has pinned it.
    pub genesis: Option<Digest>,
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last entry that was known to be durable; never ahead of the log.
    pub flushed: Option<LogId>,
}

framed!(NodeTicket, Invite, RollbackGuard, Ballot);

impl NodeDescription {
    /// Returns the bytes that the region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(TICKET_DOMAIN, self)
    }
}

impl NodeTicket {
    /// Returns whether the region's identity key signed the ticket.
    #[must_use]
    pub fn verify(&self, region_identity: &IdentityKey) -> bool {
        region_identity.verify(&self.description.signing_bytes(), &self.signature)
    }
}

impl Invitation {
    /// Returns the bytes that the region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(INVITE_DOMAIN, self)
    }
}

impl Invite {
    /// Returns whether the region's identity key signed the invite.
    #[must_use]
    pub fn verify(&self, region_identity: &IdentityKey) -> bool {
        region_identity.verify(&self.invitation.signing_bytes(), &self.signature)
    }
}

impl BallotContent {
    /// Returns the bytes that the node's key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(BALLOT_DOMAIN, self)
    }
}

impl Ballot {
    /// Returns whether the node's key signed the ballot.
    #[must_use]
    pub fn verify(&self, node_key: &IdentityKey) -> bool {
        node_key.verify(&self.yielding.signing_bytes(), &self.signature)
    }
}
