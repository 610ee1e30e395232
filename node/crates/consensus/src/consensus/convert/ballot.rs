//! Converts vote requests and their responses.

use openraft::raft::{VoteRequest, VoteResponse};

use super::{
    WireError, proto,
    wire::{read_log_id, read_vote, wire_log_id, wire_vote},
};
use crate::consensus::TypeConfig;

/// Encodes a vote request.
pub(crate) fn wire_ballot(request: &VoteRequest<TypeConfig>) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: wire_vote(&request.vote),
        last: request.last_log_id.as_ref().map(wire_log_id),
        leadership_transfer_from: request.leadership_transfer_from.as_ref().map(wire_vote),
    }
}

/// Decodes a vote request.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_ballot(
    message: &proto::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, WireError> {
    let vote = read_vote("the candidate's vote", &message.vote)?;
    let mut request = VoteRequest::new(vote, read_log_id("the last entry", message.last)?);
    let from = message.leadership_transfer_from.as_ref();
    request.leadership_transfer_from =
        from.map(|vote| read_vote("the vote of the previous leader", vote)).transpose()?;
    Ok(request)
}

/// Encodes the response to a vote request.
pub(crate) fn wire_ballot_answer(answer: &VoteResponse<TypeConfig>) -> proto::VoteResponse {
    proto::VoteResponse {
        vote: wire_vote(&answer.vote),
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(wire_log_id),
    }
}

/// Decodes the response to a vote request.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_ballot_answer(
    message: &proto::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, WireError> {
    let vote = read_vote("the receiver's vote", &message.vote)?;
    let last = read_log_id("the last entry", message.last)?;
    Ok(VoteResponse::new(vote, last, message.granted))
}
