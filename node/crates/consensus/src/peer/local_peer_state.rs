//! The data that a node needs for a handshake, about itself and about others. The node implements
//! these interfaces with its ledger, log and key.

use exequatur_ledger::{
    IdentityKey, Signature,
    membership::{EpochNotice, Greeting, NodeId, PeerStatus},
};

/// The node's current knowledge. Each handshake and each call uses it, so every method must be
/// fast, and its result current.
pub trait LocalPeerState: Send + Sync + 'static {
    /// Returns the node's greeting to `to`. Its `flushed` must never be less than an entry that was
    /// acknowledged to a leader: read it from the log, not from a metric that may be delayed.
    fn greeting(&self, to: NodeId) -> Greeting;

    /// Returns the feature level in force.
    fn level(&self) -> u16;

    /// Returns the current status of a node.
    fn peer_status(&self, node: NodeId) -> PeerStatus;

    /// Returns the notice of the epoch after that of a greeting, if this node belongs to a later
    /// epoch and the sender of the greeting may follow into it.
    fn notice_for(&self, greeting: &Greeting) -> Option<EpochNotice>;

    /// Returns whether a node is currently a voter. Only voters lead.
    fn is_voter(&self, node: NodeId) -> bool;

    /// Returns whether the rules permit a node to be a voter. It may have become one in entries
    /// that this node does not have yet.
    fn may_vote(&self, node: NodeId) -> bool;
}

/// The node's identity key.
pub trait NodeSigner: Send + Sync + 'static {
    /// Returns the public key.
    fn identity(&self) -> IdentityKey;

    /// Signs a message in the format of the ledger.
    ///
    /// # Errors
    /// The key cannot sign.
    fn sign(&self, message: &[u8]) -> Result<Signature, NodeKeyError>;
}

/// The node's identity key cannot sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's identity key failed to sign")]
pub struct NodeKeyError;
