//! Converts proposals that a node forwards to the leader, and their results.

use std::time::Duration;

use bytes::Bytes;
use exequatur_ledger::{Batch, Outcome, Rejection, membership::NodeId};

use super::{
    WireError,
    proto::{self, answer::Answer as WireAnswer, propose_response::Result as Reply},
    wire::required,
};
use crate::consensus::proposer::Answer;

/// The leader's response to forwarded proposals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardResponse {
    /// Each proposal has an answer.
    Answered(Vec<Answer>),
    /// The receiver is not the leader.
    NotLeader {
        /// The leader, if the receiver knows it.
        leader: Option<NodeId>,
    },
    /// The leader has no capacity now.
    Overloaded {
        /// The retry delay.
        retry_after: Duration,
    },
}

/// Encodes a batch of proposals.
pub(crate) fn wire_proposals(batch: &Batch) -> proto::ProposeRequest {
    proto::ProposeRequest { batch: Bytes::copy_from_slice(batch.sealed()) }
}

/// Decodes a batch of proposals.
///
/// # Errors
/// The batch is empty, has too many proposals, or is invalid.
pub(crate) fn read_proposals(message: &proto::ProposeRequest) -> Result<Batch, WireError> {
    Batch::open(&message.batch)
        .map_err(|error| WireError::from_envelope_error("a batch of proposals", error))
}

/// Encodes the response to forwarded proposals.
pub(crate) fn wire_forwarded(forwarded: &ForwardResponse) -> proto::ProposeResponse {
    let reply = match forwarded {
        ForwardResponse::Answered(answers) => {
            let answers = answers.iter().map(wire_answer).collect();
            Reply::Answers(proto::Answers { answers })
        }
        ForwardResponse::NotLeader { leader } => {
            Reply::NotLeader(proto::NotLeader { leader: leader.map(NodeId::bits) })
        }
        ForwardResponse::Overloaded { retry_after } => Reply::Overloaded(proto::Overloaded {
            retry_after_ms: u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX),
        }),
    };
    proto::ProposeResponse { result: Some(reply) }
}

/// Decodes the response to `sent` proposals.
///
/// # Errors
/// The message is invalid, or has another number of answers.
pub(crate) fn read_forwarded(
    message: proto::ProposeResponse,
    sent: usize,
) -> Result<ForwardResponse, WireError> {
    Ok(match required("the result of proposals", message.result)? {
        Reply::Answers(proto::Answers { answers }) => {
            // Answers are matched to proposals by their position.
            if answers.len() != sent {
                return Err(WireError::Field { what: "number of answers" });
            }
            ForwardResponse::Answered(answers.iter().map(read_answer).collect::<Result<_, _>>()?)
        }
        Reply::NotLeader(proto::NotLeader { leader }) => {
            ForwardResponse::NotLeader { leader: leader.and_then(NodeId::new) }
        }
        Reply::Overloaded(proto::Overloaded { retry_after_ms }) => ForwardResponse::Overloaded {
            retry_after: Duration::from_millis(retry_after_ms.into()),
        },
    })
}

fn wire_answer(answer: &Answer) -> proto::Answer {
    let answer = match answer {
        Answer::Decided { index, outcome } => {
            WireAnswer::Decided(proto::Decided { outcome: outcome.code().into(), index: *index })
        }
        Answer::Rejected(Rejection::Objection(objection)) => {
            WireAnswer::Objection(Outcome::Refused(*objection).code().into())
        }
        Answer::Rejected(Rejection::ClocksApart { seconds }) => WireAnswer::ClocksApart(*seconds),
        Answer::Rejected(Rejection::NotTheBearers) => WireAnswer::NotTheBearers(proto::Empty {}),
    };
    proto::Answer { answer: Some(answer) }
}

fn read_answer(message: &proto::Answer) -> Result<Answer, WireError> {
    let outcome = |code: u32| {
        let outcome = u16::try_from(code).ok().and_then(Outcome::from_code);
        required("an outcome", outcome)
    };
    Ok(match required("an answer", message.answer)? {
        WireAnswer::Decided(proto::Decided { outcome: code, index }) => {
            Answer::Decided { index, outcome: outcome(code)? }
        }
        WireAnswer::Objection(code) => match outcome(code)? {
            Outcome::Refused(objection) => Answer::Rejected(Rejection::Objection(objection)),
            Outcome::Applied | Outcome::Duplicate | Outcome::Pending => {
                return Err(WireError::Field { what: "an objection" });
            }
        },
        WireAnswer::ClocksApart(seconds) => Answer::Rejected(Rejection::ClocksApart { seconds }),
        WireAnswer::NotTheBearers(_) => Answer::Rejected(Rejection::NotTheBearers),
    })
}

#[cfg(test)]
mod tests {
    use exequatur_ledger::Objection;

    use super::*;

    #[test]
    fn answers_round_trip() {
        let outcomes = [Outcome::Applied, Outcome::Duplicate, Outcome::Pending]
            .into_iter()
            .chain(Objection::ALL.map(Outcome::Refused));
        let rejections = Objection::ALL
            .map(Rejection::Objection)
            .into_iter()
            .chain([Rejection::ClocksApart { seconds: 61 }, Rejection::NotTheBearers]);
        let decided = outcomes.map(|outcome| Answer::Decided { index: u64::MAX, outcome });
        let answers: Vec<Answer> = decided.chain(rejections.map(Answer::Rejected)).collect();
        for forwarded in [
            ForwardResponse::Answered(answers.clone()),
            ForwardResponse::NotLeader { leader: None },
            ForwardResponse::NotLeader { leader: NodeId::new(7) },
            ForwardResponse::Overloaded { retry_after: Duration::from_millis(20) },
        ] {
            let read = read_forwarded(wire_forwarded(&forwarded), answers.len());
            assert_eq!(read, Ok(forwarded));
        }
    }

    #[test]
    fn empty_or_miscounted_answers_are_refused() {
        let applied = Answer::Decided { index: 1, outcome: Outcome::Applied };
        let two = wire_forwarded(&ForwardResponse::Answered(vec![applied; 2]));
        assert!(read_forwarded(two, 3).is_err());
        assert!(read_forwarded(proto::ProposeResponse { result: None }, 1).is_err());
        let wrong = [
            None,
            Some(WireAnswer::Objection(0)),
            Some(WireAnswer::Objection(0x1_0001)),
            Some(WireAnswer::Decided(proto::Decided { outcome: 999, index: 1 })),
        ];
        for answer in wrong {
            let answers = vec![proto::Answer { answer }];
            let reply = Reply::Answers(proto::Answers { answers });
            let message = proto::ProposeResponse { result: Some(reply) };
            assert!(read_forwarded(message, 1).is_err(), "{answer:?}");
        }
    }
}
