//! Converts append requests and their responses.

use exequatur_core::fixed::CapacityError;
use exequatur_ledger::LogEntry;
use openraft::{
    alias::LogIdOf,
    entry::RaftEntry as _,
    raft::{AppendEntriesRequest, AppendError, AppendResult, ConflictHint},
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

/// Encodes the response to an append.
pub(crate) fn wire_append_result(result: &AppendResult<TypeConfig>) -> proto::AppendResponse {
    let answer = match result {
        Ok(last) => Answer::Accepted(proto::Accepted { last: last.as_ref().map(wire_log_id) }),
        Err(AppendError::Conflict { log_id, hint }) => Answer::Conflict(proto::Conflict {
            missing: Some(wire_log_id(log_id)),
            hint: hint.as_ref().map(|hint| proto::LogSample {
                entries: hint.log_ids.iter().map(wire_log_id).collect(),
            }),
        }),
        Err(AppendError::HigherVote(vote)) => Answer::HigherVote(wire_vote(vote)),
    };
    proto::AppendResponse { result: Some(answer) }
}

/// Decodes the response to an append.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_append_result(
    message: proto::AppendResponse,
) -> Result<AppendResult<TypeConfig>, WireError> {
    Ok(match required("the result of an append", message.result)? {
        Answer::Accepted(accepted) => Ok(read_log_id("the accepted entry", accepted.last)?),
        Answer::Conflict(conflict) => {
            let what = "the conflicting entry";
            let log_id = required(what, read_log_id(what, conflict.missing)?)?;
            let hint = conflict.hint.and_then(|sample| read_hint(&sample, &log_id));
            Err(AppendError::Conflict { log_id, hint })
        }
        Answer::HigherVote(vote) => {
            Err(AppendError::HigherVote(read_vote("the higher vote", &vote)?))
        }
    })
}

/// Returns `None` unless the entries could be those of a log that ends before `missing`. Such a hint
/// does not make the response invalid, because the leader also finds the end of the log without it.
fn read_hint(
    sample: &proto::LogSample,
    missing: &LogIdOf<TypeConfig>,
) -> Option<ConflictHint<TypeConfig>> {
    let read = |id: &proto::LogId| read_log_id("an entry of the hint", Some(*id)).ok().flatten();
    let ids: Vec<_> = sample.entries.iter().map(read).collect::<Option<_>>()?;
    let is_log = ids.is_sorted_by(|earlier, later| earlier.index < later.index && earlier < later);
    let ends_before = ids.last().is_none_or(|last| last.index < missing.index);
    (is_log && ends_before).then(|| ConflictHint::new(ids))
}
