//! Converts append requests and their responses.

use exequatur_core::fixed::CapacityError;
use exequatur_ledger::LogEntry;
use openraft::{
    alias::LogIdOf,
    entry::RaftEntry as _,
    raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, StreamAppendResult},
};

use super::{
    WireError, from_entry,
    proto::{self, append_response::Result as Answer},
    to_entry,
    wire::{read_log_id, read_vote, required, wire_log_id, wire_vote},
};
use crate::consensus::TypeConfig;

/// The maximum number of entries in an append. The largest entry has less than 17 KiB, so an append
/// has less than 2.2 MiB and always fits into a message of 4 MiB.
pub const ENTRIES_MAX: usize = 128;

/// Encodes an append request.
///
/// # Errors
/// The membership in an entry has too many nodes for a record.
pub(crate) fn wire_append(
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<proto::AppendRequest, CapacityError> {
    let seal = |entry| from_entry(entry).map(|entry| entry.seal().into());
    Ok(proto::AppendRequest {
        vote: wire_vote(&request.vote),
        previous: request.prev_log_id.as_ref().map(wire_log_id),
        entries: request.entries.iter().map(seal).collect::<Result<_, _>>()?,
        committed: request.leader_commit.as_ref().map(wire_log_id),
    })
}

/// Decodes an append request. This node must know every entry, the entries must be consecutive, and
/// no entry may be newer than the leader.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_append(
    message: &proto::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, WireError> {
    let too_many = WireError::Field { what: "number of entries" };
    let out_of_order = WireError::Field { what: "order of the entries" };
    if message.entries.len() > ENTRIES_MAX {
        return Err(too_many);
    }
    let vote = read_vote("the leader's vote", &message.vote)?;
    let prev_log_id = read_log_id("the previous entry", message.previous)?;
    let mut entries = Vec::with_capacity(message.entries.len());
    let mut before = prev_log_id;
    for frame in &message.entries {
        let record = LogEntry::open(frame)
            .map_err(|error| WireError::from_envelope_error("an entry", error))?;
        let membership = WireError::Field { what: "the membership in an entry" };
        let entry = to_entry(&record).map_err(|_| membership)?;
        let id = entry.log_id();
        let follows = before.map_or(id.index == 0, |before| {
            before.index.checked_add(1) == Some(id.index)
                && before.committed_leader_id() <= id.committed_leader_id()
        });
        if !follows || vote.leader_id() < id.committed_leader_id() {
            return Err(out_of_order);
        }
        before = Some(id);
        entries.push(entry);
    }
    let leader_commit = read_log_id("the committed entry", message.committed)?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Returns the last entry that a receiver has after it has accepted the whole append.
pub(crate) fn last_appended(
    request: &AppendEntriesRequest<TypeConfig>,
) -> Option<LogIdOf<TypeConfig>> {
    request.entries.last().map(|entry| entry.log_id()).or(request.prev_log_id)
}

/// Encodes the response to one append of a stream. `applied` is the last entry that this node had
/// applied before the stream began.
pub(crate) fn wire_append_result(
    result: &StreamAppendResult<TypeConfig>,
    applied: Option<&LogIdOf<TypeConfig>>,
) -> proto::AppendResponse {
    let answer = match result {
        Ok(last) => Answer::Accepted(proto::Accepted {
            last: last.as_ref().map(wire_log_id),
            applied: applied.map(wire_log_id),
        }),
        Err(StreamAppendError::Conflict(at)) => Answer::Conflict(wire_log_id(at)),
        Err(StreamAppendError::HigherVote(vote)) => Answer::HigherVote(wire_vote(vote)),
    };
    proto::AppendResponse { result: Some(answer) }
}

/// Decodes the response to an append.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_append_result(
    message: proto::AppendResponse,
) -> Result<StreamAppendResult<TypeConfig>, WireError> {
    Ok(match required("the result of an append", message.result)? {
        Answer::Accepted(accepted) => Ok(read_log_id("the accepted entry", accepted.last)?),
        Answer::Conflict(at) => {
            let what = "the conflicting entry";
            Err(StreamAppendError::Conflict(required(what, read_log_id(what, Some(at))?)?))
        }
        Answer::HigherVote(vote) => {
            Err(StreamAppendError::HigherVote(read_vote("the higher vote", &vote)?))
        }
    })
}

/// Decodes the response to the only append of a stream. An acceptance then reaches at least to the
/// last entry that the follower has applied.
///
/// A new leader searches for the end of each follower's log by halving, with a stream for each
/// step. That takes a round trip for each doubling of the log, and nothing is committed meanwhile.
/// An applied entry ends the search: it is durable at the follower, and every leader that the
/// follower accepts afterwards has it too (Leader Completeness, section 5.4 of the Raft paper).
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_probe_result(
    message: proto::AppendResponse,
) -> Result<StreamAppendResult<TypeConfig>, WireError> {
    let applied = match &message.result {
        Some(Answer::Accepted(accepted)) => read_log_id("the applied entry", accepted.applied)?,
        Some(Answer::Conflict(_) | Answer::HigherVote(_)) | None => None,
    };
    Ok(read_append_result(message)?.map(|last| last.max(applied)))
}

/// Converts the response to a single append into the response to an append of a stream.
pub(crate) fn to_stream_result(
    answer: &AppendEntriesResponse<TypeConfig>,
    previous: Option<LogIdOf<TypeConfig>>,
    last: Option<LogIdOf<TypeConfig>>,
) -> Option<StreamAppendResult<TypeConfig>> {
    Some(match answer {
        AppendEntriesResponse::Success => Ok(last),
        AppendEntriesResponse::PartialSuccess(accepted) => Ok(*accepted),
        // The first entry of a log cannot conflict, so there is always a previous entry.
        AppendEntriesResponse::Conflict => Err(StreamAppendError::Conflict(previous?)),
        AppendEntriesResponse::HigherVote(vote) => Err(StreamAppendError::HigherVote(*vote)),
    })
}

/// Converts the response to an append of a stream into the response to a single append.
pub(crate) fn to_single_answer(
    result: &StreamAppendResult<TypeConfig>,
    last: Option<&LogIdOf<TypeConfig>>,
) -> AppendEntriesResponse<TypeConfig> {
    match result {
        Ok(accepted) if accepted.as_ref() == last => AppendEntriesResponse::Success,
        Ok(accepted) => AppendEntriesResponse::PartialSuccess(*accepted),
        Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
        Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(*vote),
    }
}
