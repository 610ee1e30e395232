//! Shared parts of all messages between nodes: frames in fields, log entry ids, and decoding
//! errors.

use bytes::Bytes;
use exequatur_ledger::{EnvelopeError, Kind, LogId, Vote, membership::NodeId};
use openraft::alias::{LogIdOf, VoteOf};

use super::{from_log_id, from_vote, proto, to_log_id, to_vote};
use crate::consensus::TypeConfig;

/// The reasons to reject a message. `what` is the affected part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    /// The message comes from a newer release. A node that ignored it would have a different
    /// ledger.
    #[error("{what}: {error}: a newer release than this node's wrote it")]
    Later { what: &'static str, error: EnvelopeError },
    #[error("{what}: {error}")]
    Frame { what: &'static str, error: EnvelopeError },
    #[error("{what} is missing or has an invalid value")]
    Field { what: &'static str },
}

impl WireError {
    /// Distinguishes messages of a newer release from damaged ones. An unknown format counts as
    /// damaged: it is read before the checksum, and a wrong first byte must not stop a node. New
    /// formats come with a new feature level, which the handshake checks.
    pub(super) fn from_envelope_error(what: &'static str, error: EnvelopeError) -> Self {
        match error {
            EnvelopeError::Kind { got } if Kind::from_number(got).is_none() => {
                Self::Later { what, error }
            }
            EnvelopeError::Kind { .. }
            | EnvelopeError::Format { .. }
            | EnvelopeError::Checksum
            | EnvelopeError::Size { .. }
            | EnvelopeError::Truncated
            | EnvelopeError::Trailing
            | EnvelopeError::Body => Self::Frame { what, error },
        }
    }
}

pub(crate) fn wire_vote(vote: &VoteOf<TypeConfig>) -> Bytes {
    from_vote(vote).seal().into()
}

pub(crate) fn read_vote(what: &'static str, frame: &[u8]) -> Result<VoteOf<TypeConfig>, WireError> {
    Vote::open(frame)
        .map(|vote| to_vote(&vote))
        .map_err(|error| WireError::from_envelope_error(what, error))
}

pub(super) fn wire_log_id(id: &LogIdOf<TypeConfig>) -> proto::LogId {
    let LogId { term, leader, index } = from_log_id(id);
    proto::LogId { term, leader: leader.bits(), index }
}

pub(super) fn read_log_id(
    what: &'static str,
    id: Option<proto::LogId>,
) -> Result<Option<LogIdOf<TypeConfig>>, WireError> {
    id.map(|id| {
        let leader = NodeId::new(id.leader).ok_or(WireError::Field { what })?;
        Ok(to_log_id(&LogId { term: id.term, leader, index: id.index }))
    })
    .transpose()
}

pub(super) fn required<T>(what: &'static str, field: Option<T>) -> Result<T, WireError> {
    field.ok_or(WireError::Field { what })
}
