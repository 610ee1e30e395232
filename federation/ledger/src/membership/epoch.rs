//! Decides whether a node follows its federation into the next epoch.
//!
//! After the permanent loss of a majority, one survivor founds the next epoch, as `recovery.rs`
//! describes. Its region signs an [`EpochNotice`], which the new ledger keeps. Every node of the
//! new epoch shows it to nodes that are still in the old one. A node that did not vote, or that
//! yielded to the founder, follows as a learner, under its own id and without an operator.
//!
//! Following must not lose anything. So a node stays where it is if it votes, if its own epoch has
//! a leader, or if its log contains more than the new epoch took over. The order of [`LogId`]
//! decides that: if the founder's last entry is not earlier than a node's last entry, the founder
//! has every committed entry that the node has (Raft, Ongaro 2014, section 3.6.1).

use std::time::Duration;

use exequatur_core::{fixed::Digest, region::RegionNumber, replicable};
use serde::{Deserialize, Serialize};

use super::{Ballot, ClusterId, LogEnd, NodeId};
use crate::{IdentityKey, LedgerId, LogId, Signature, envelope, framed};

/// The time without a leader after which a node leaves its epoch. It is longer than several
/// elections in a federation with the longest round trips.
pub const LEADERLESS_MIN: Duration = Duration::from_secs(30);

const DOMAIN: &[u8] = b"exequatur epoch notice\0";

replicable! {
    /// The beginning of an epoch that a survivor founded.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct EpochStart {
        /// The federation.
        pub cluster: ClusterId,
        /// The epoch that begins.
        pub epoch: u32,
        /// The SHA-256 of its genesis frame.
        pub genesis: Digest,
        /// The SHA-256 of the genesis frame of the epoch that ends.
        pub previous: Digest,
        /// The last entry of the founder's log, which the new epoch takes over.
        pub last: LogId,
        /// The last of these entries that the founder knew to be committed.
        pub committed: u64,
        /// The founder's region.
        pub region: RegionNumber,
        /// The founder.
        pub founder: NodeId,
        /// The founder's identity key.
        pub key: IdentityKey,
    }
}

replicable! {
    /// A region's statement that its node has founded an epoch.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct EpochNotice {
        /// The statement.
        pub start: EpochStart,
        /// The signature of the region's identity key.
        pub signature: Signature,
    }
}

framed!(EpochNotice);

/// The facts that a node knows when it receives a notice.
#[derive(Clone, Copy, Debug)]
pub struct FollowerFacts<'a> {
    /// The federation and epoch of the node.
    pub id: LedgerId,
    /// The SHA-256 of the genesis frame that the node has pinned.
    pub genesis: Digest,
    /// The last entry of the node's log.
    pub last: Option<LogId>,
    /// `true` if the node is a voter.
    pub votes: bool,
    /// The time since the node last received a message from a leader.
    pub leaderless: Duration,
    /// The identity key of the founder's region. `None` if the region is unknown or revoked.
    pub identity: Option<IdentityKey>,
    /// The ballot with which the node yielded, if any.
    pub given: Option<&'a Ballot>,
}

/// The reason why a node does not follow into the next epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum FollowError {
    #[error("the notice is for epoch {epoch} of cluster {cluster}, which is not a later one")]
    NotLater { cluster: ClusterId, epoch: u32 },
    #[error("region {region} did not sign the notice of epoch {epoch}, or was revoked")]
    Signature { region: RegionNumber, epoch: u32 },
    #[error(
        "node {founder} founded epoch {epoch} from another ledger than this node's. Two survivors have each \
         founded an epoch: decide which one continues, stop all nodes of the other one, and let them join as \
         new nodes"
    )]
    OtherHistory { founder: NodeId, epoch: u32 },
    #[error("this node has yielded to node {given}, but node {founder} founded epoch {epoch}")]
    OtherCandidate { given: NodeId, founder: NodeId, epoch: u32 },
    #[error(
        "node {founder} founded epoch {epoch}, but this node is a voter of the previous epoch and has not \
         yielded. If the founder is right, this node was declared lost: let it join as a new node"
    )]
    Votes { founder: NodeId, epoch: u32 },
    #[error("node {founder} founded epoch {epoch}, but the epoch of this node still has a leader")]
    HasLeader { founder: NodeId, epoch: u32 },
    #[error(
        "node {founder} founded epoch {epoch}, which lacks entries of this node: this node's log ends at \
         {own}, and the new epoch took over the log up to {its}"
    )]
    HasMore { founder: NodeId, epoch: u32, own: LogEnd, its: LogEnd },
}

impl EpochStart {
    /// Returns the federation and the epoch that begins.
    #[must_use]
    pub const fn id(&self) -> LedgerId {
        LedgerId { cluster: self.cluster, epoch: self.epoch }
    }

    /// Returns the bytes that the region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(DOMAIN, self)
    }
}

impl EpochNotice {
    /// Returns whether the region's identity key signed the notice.
    #[must_use]
    pub fn verify(&self, region_identity: &IdentityKey) -> bool {
        region_identity.verify(&self.start.signing_bytes(), &self.signature)
    }
}

impl FollowerFacts<'_> {
    /// Decides whether the node leaves its epoch and follows into the one of the notice.
    ///
    /// # Errors
    /// Returns the reason why it stays.
    pub fn may_follow(&self, notice: &EpochNotice) -> Result<(), FollowError> {
        let EpochStart { cluster, epoch, region, founder, last, .. } = notice.start;
        if cluster != self.id.cluster || epoch <= self.id.epoch {
            return Err(FollowError::NotLater { cluster, epoch });
        }
        if !self.identity.is_some_and(|identity| notice.verify(&identity)) {
            return Err(FollowError::Signature { region, epoch });
        }
        if notice.start.previous != self.genesis {
            return Err(FollowError::OtherHistory { founder, epoch });
        }
        match self.given {
            Some(Ballot { yielding, .. }) if yielding.to != founder => {
                let given = yielding.to;
                return Err(FollowError::OtherCandidate { given, founder, epoch });
            }
            // A node that has yielded no longer takes part in its epoch, so its vote and its leader
            // do not matter.
            Some(_) => {}
            None if self.votes => return Err(FollowError::Votes { founder, epoch }),
            None if self.leaderless < LEADERLESS_MIN => {
                return Err(FollowError::HasLeader { founder, epoch });
            }
            None => {}
        }
        match self.last {
            Some(own) if own > last => {
                let own = LogEnd::from_log_id(&own);
                let its = LogEnd::from_log_id(&last);
                Err(FollowError::HasMore { founder, epoch, own, its })
            }
            Some(_) | None => Ok(()),
        }
    }
}
