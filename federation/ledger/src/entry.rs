//! The records of Raft as stored and sent: log entries, votes and membership.

use exequatur_core::{
    fixed::{Digest, List},
    region::RegionNumber,
    replicable,
};
use serde::{Deserialize, Serialize};

use super::{
    Batch, EnvelopeError, KeyThumbprint, Kind,
    envelope::{self, BODY_BYTES_MAX},
    proposal::{read, read_canonical, write},
};
use crate::{framed, membership::NodeId};

/// The maximum number of nodes in a federation, including learners.
pub const NODES_MAX: usize = 128;
/// The maximum number of configurations at the same time: the old and the new one.
pub const CONFIGURATIONS_MAX: usize = 2;

replicable! {
    /// The id of a log entry: the leader that created it, and its position in the log.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct LogId {
        /// The leader's term.
        pub term: u64,
        /// The leader.
        pub leader: NodeId,
        /// The position in the log, starting at 0.
        pub index: u64,
    }
}

replicable! {
    /// A Raft vote. It must survive a crash.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub struct Vote {
        /// The term.
        pub term: u64,
        /// The node that gets the vote.
        pub node: NodeId,
        /// `true` if a quorum granted the vote.
        pub committed: bool,
    }
}

replicable! {
    /// A node of a [`Membership`]. Its address is not replicated, because the federation
    /// document contains it.
    #[derive(
        Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
    )]
    pub struct Member {
        /// The node's region.
        pub region: RegionNumber,
        /// Thumbprint of the node's identity key.
        pub key: KeyThumbprint,
    }
}

replicable! {
    /// The Raft membership: the voters (two sets during a change) and all nodes.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Membership {
        /// The sets of voters.
        pub configurations: List<List<NodeId, NODES_MAX>, CONFIGURATIONS_MAX>,
        /// All voters and learners, by ascending id.
        pub nodes: List<(NodeId, Member), NODES_MAX>,
    }
}

/// The metadata of a node's log, in one record, so that it cannot be lost in part. It is stored
/// next to the entries and never sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    /// The node that owns the log.
    pub node: NodeId,
    /// The number of times that the node has started.
    pub starts: u64,
    /// The SHA-256 of the genesis frame, once the node has pinned it.
    pub genesis: Option<Digest>,
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last entry that was known to be committed.
    pub committed: Option<LogId>,
    /// The last entry that was removed from the beginning of the log.
    pub purged: Option<LogId>,
    /// The last entry of the log.
    pub last: Option<LogId>,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The id of the entry.
    pub id: LogId,
    /// The content of the entry.
    pub payload: EntryPayload,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// No content. A new leader begins with such an entry.
    Blank,
    /// A batch of proposals.
    Batch(Batch),
    /// A new Raft membership.
    Membership(Membership),
}

impl LogEntry {
    /// Encodes the entry as a frame.
    #[must_use]
    pub fn seal(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(64);
        write(&mut body, &self.id);
        match &self.payload {
            EntryPayload::Blank => body.push(0),
            EntryPayload::Batch(batch) => {
                body.push(1);
                body.extend_from_slice(batch.sealed());
            }
            EntryPayload::Membership(membership) => {
                body.push(2);
                write(&mut body, membership);
            }
        }
        envelope::seal(Kind::LogEntry, &body)
    }

    /// Decodes an entry from its frame.
    ///
    /// # Errors
    /// Returns an error if `frame` is not the canonical frame of a log entry.
    pub fn open(frame: &[u8]) -> Result<Self, EnvelopeError> {
        let body = envelope::open_only(frame, Kind::LogEntry, BODY_BYTES_MAX)?;
        let (id, rest) = read_canonical::<LogId>(body)?;
        let (tag, rest) = rest.split_first().ok_or(EnvelopeError::Body)?;
        let payload = match tag {
            0 if rest.is_empty() => EntryPayload::Blank,
            1 => EntryPayload::Batch(Batch::open(rest)?),
            2 => match read_canonical::<Membership>(rest)? {
                (membership, []) => EntryPayload::Membership(membership),
                _ => return Err(EnvelopeError::Body),
            },
            _ => return Err(EnvelopeError::Body),
        };
        Ok(Self { id, payload })
    }
}

framed!(LogState);

impl Vote {
    /// Encodes the vote as a frame.
    #[must_use]
    pub fn seal(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(24);
        write(&mut body, self);
        envelope::seal(Kind::Vote, &body)
    }

    /// Decodes a vote from its frame.
    ///
    /// # Errors
    /// Returns an error if `frame` is not the canonical frame of a vote.
    pub fn open(frame: &[u8]) -> Result<Self, EnvelopeError> {
        let body = envelope::open_only(frame, Kind::Vote, BODY_BYTES_MAX)?;
        match read::<Self>(body)? {
            (vote, []) if vote.seal() == frame => Ok(vote),
            _ => Err(EnvelopeError::Body),
        }
    }
}
