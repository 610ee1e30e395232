//! The handshake between two nodes: the first frame that each sends on a connection, under TLS and
//! before HTTP/2. It proves the node's identity key on this connection and names its ledger.

use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::RegionNumber,
    replicable,
};
use serde::{Deserialize, Serialize};

use super::{Build, ClusterId, LevelRange, NodeId};
use crate::{IdentityKey, Signature, envelope, framed};

/// The maximum size of a handshake frame in bytes. A node reads it before it knows anything about
/// the peer.
pub const HELLO_BYTES_MAX: usize = 1024;

/// The ALPN protocol of connections between nodes (RFC 7301). Releases that cannot share a ledger at any
/// feature level have different versions of it, and of the protocols for joining and for inquiries.
pub const PEER_PROTOCOL: &[u8] = b"exequatur-peer/2";

const DOMAIN: &[u8] = b"exequatur peer hello\0";

replicable! {
    /// A node's description of itself and of its ledger.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Greeting {
        /// The federation.
        pub cluster: ClusterId,
        /// The epoch of the federation.
        pub epoch: u32,
        /// SHA-256 of the pinned genesis frame.
        pub genesis: Digest,
        /// The node's region.
        pub region: RegionNumber,
        /// The node's id.
        pub node: NodeId,
        /// The id of the node that it wants to reach.
        pub to: NodeId,
        /// Feature levels that the node supports.
        pub levels: LevelRange,
        /// The version of the node's program.
        pub build: Build,
        /// The number of times that the node has started.
        pub starts: u64,
        /// The index of the node's last durable entry; 0 if there is none.
        pub flushed: u64,
    }
}

replicable! {
    /// A greeting with a proof of the node's identity key.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Hello {
        /// The greeting.
        pub greeting: Greeting,
        /// The node's identity key.
        pub key: IdentityKey,
        /// The signature of that key over the connection and the greeting.
        pub signature: Signature,
    }
}

replicable! {
    /// The reason why a node refuses a connection with another node.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum HelloRefusal {
        /// The certificate names a different node or region than the greeting.
        Certificate,
        /// The other node is in another federation or epoch.
        Cluster,
        /// The other node has pinned another genesis.
        Genesis,
        /// The other node is not a member, or no longer one.
        Member,
        /// The key differs from the one in the ledger, or the proof does not verify.
        Proof,
        /// The nodes have no common feature level, or the other node does not support the one in
        /// force.
        Level,
        /// The greeting was meant for another node.
        Recipient,
        /// The other node has lost entries or starts that this node has witnessed.
        RolledBack,
    }
}

/// The end of a connection that sent the greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end that connected.
    Initiator,
    /// The end that accepted.
    Responder,
}

impl Greeting {
    /// Returns the bytes that the node's identity key signs on a connection. `channel` identifies
    /// the connection by exported keying material (RFC 8446 section 7.5).
    #[must_use]
    pub fn signing_bytes(&self, end: End, channel: &FixedBytes<32>) -> Vec<u8> {
        // The signature covers the end, so that a greeting cannot be reflected to its sender.
        let end: u8 = match end {
            End::Initiator => 1,
            End::Responder => 2,
        };
        envelope::signing_bytes(DOMAIN, &((end, *channel), *self))
    }
}

impl Hello {
    /// Returns whether the proof is valid for this connection.
    #[must_use]
    pub fn verify(&self, end: End, channel: &FixedBytes<32>) -> bool {
        self.key.verify(&self.greeting.signing_bytes(end, channel), &self.signature)
    }
}

framed!(Hello, HelloRefusal);
