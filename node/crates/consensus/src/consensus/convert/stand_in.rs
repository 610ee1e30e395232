//! Converts the questions of a region about its users in another region, and the answers.

use bytes::Bytes;
use exequatur_core::fixed::{Digest, FixedBytes};
use exequatur_ledger::drill::FailedRequests;

use super::{WireError, proto};

/// The maximum number of clients in an answer. A region has far fewer.
const CLIENTS_MAX: usize = 4_096;

/// A question to a region that stays in service, about the users of the region that asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StandInQuestion {
    /// True if a drill is about to begin. The figures of earlier drills are dropped.
    pub begins: bool,
    /// The SHA-256 digest of a report that the region must sign.
    pub attest: Option<Digest>,
}

/// The answer of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandInAnswer {
    /// The error id that the users get, or `None` while they are served.
    pub refusal: Option<String>,
    /// The reasons why some clients would get no token.
    pub faults: Vec<String>,
    /// The figures of the clients since the drill began.
    pub clients: Vec<ServedClient>,
    /// The age of the node's revocation view in milliseconds, or `None` if it was never confirmed.
    pub view_age_ms: Option<u64>,
    /// The signed statement about the report.
    pub statement: Option<String>,
    /// The token requests that have failed since the drill began.
    pub failures: FailedRequests,
    /// True if the node counts the region that asks as lost.
    pub is_lost: bool,
    /// True if the node's ledger has that region out of service.
    pub is_out: bool,
}

/// What a client got from the stand-in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServedClient {
    /// The client's id.
    pub client: String,
    /// The time since its first token in milliseconds.
    pub first_ms_ago: Option<u64>,
    /// The time since its first request that failed because of the region, in milliseconds.
    pub failed_ms_ago: Option<u64>,
    /// The number of its tokens.
    pub tokens: u64,
    /// The number of its requests that failed because of the region.
    pub failed: u64,
    /// The number of its token requests that got a status 4xx.
    pub rejected: u64,
    /// The answers to its questions at `/verify`, if it is a gateway.
    pub verdicts: GatewayVerdicts,
}

/// The numbers of a region's answers to a gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GatewayVerdicts {
    /// The request may pass.
    pub allowed: u64,
    /// The request may not pass: status 401 or 403.
    pub denied: u64,
    /// The region did not decide: status 500 or 503.
    pub undecided: u64,
}

impl GatewayVerdicts {
    /// Combines two sets of numbers, member by member.
    #[must_use]
    pub fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            allowed: with(self.allowed, other.allowed),
            denied: with(self.denied, other.denied),
            undecided: with(self.undecided, other.undecided),
        }
    }
}

/// Encodes a question.
pub(crate) fn wire_question(question: &StandInQuestion) -> proto::StandInRequest {
    let attest = question.attest.map(|digest| Bytes::copy_from_slice(digest.bytes()));
    proto::StandInRequest { begins: question.begins, attest }
}

/// Decodes a question.
///
/// # Errors
/// The digest is invalid.
pub(crate) fn read_question(message: &proto::StandInRequest) -> Result<StandInQuestion, WireError> {
    let field = WireError::Field { what: "the digest of a report" };
    let digest = |bytes: &Bytes| bytes.as_ref().try_into().map(FixedBytes).map_err(|_| field);
    let attest = message.attest.as_ref().map(digest).transpose()?;
    Ok(StandInQuestion { begins: message.begins, attest })
}

/// Encodes an answer.
pub(crate) fn wire_stand_in(answer: StandInAnswer) -> proto::StandInResponse {
    let failed = |(error_id, requests): (&str, u64)| proto::FailedRequests {
        error_id: error_id.to_owned(),
        requests,
    };
    let failures = answer.failures.iter().map(failed).collect();
    let client = |of: ServedClient| {
        let ServedClient {
            client,
            first_ms_ago,
            failed_ms_ago,
            tokens,
            failed,
            rejected,
            verdicts,
        } = of;
        let GatewayVerdicts { allowed, denied, undecided } = verdicts;
        proto::ServedClient {
            client,
            first_ms_ago,
            failed_ms_ago,
            tokens,
            failed,
            allowed,
            denied,
            undecided,
            rejected,
        }
    };
    proto::StandInResponse {
        refusal: answer.refusal,
        faults: answer.faults,
        clients: answer.clients.into_iter().map(client).collect(),
        view_age_ms: answer.view_age_ms,
        statement: answer.statement,
        failures,
        is_lost: answer.is_lost,
        is_out: answer.is_out,
    }
}

/// Decodes an answer.
///
/// # Errors
/// The answer has too many clients.
pub(crate) fn read_stand_in(message: proto::StandInResponse) -> Result<StandInAnswer, WireError> {
    let failures =
        message.failures.iter().map(|failed| (&failed.error_id, failed.requests)).collect();
    if message.clients.len() > CLIENTS_MAX {
        return Err(WireError::Field { what: "the clients of a region" });
    }
    let client = |of: proto::ServedClient| {
        let verdicts =
            GatewayVerdicts { allowed: of.allowed, denied: of.denied, undecided: of.undecided };
        let proto::ServedClient {
            client,
            first_ms_ago,
            failed_ms_ago,
            tokens,
            failed,
            rejected,
            ..
        } = of;
        ServedClient { client, first_ms_ago, failed_ms_ago, tokens, failed, rejected, verdicts }
    };
    Ok(StandInAnswer {
        refusal: message.refusal,
        faults: message.faults,
        clients: message.clients.into_iter().map(client).collect(),
        view_age_ms: message.view_age_ms,
        statement: message.statement,
        failures,
        is_lost: message.is_lost,
        is_out: message.is_out,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_round_trip() {
        for attest in [None, Some(FixedBytes([7; 32]))] {
            let question = StandInQuestion { begins: attest.is_none(), attest };
            assert_eq!(read_question(&wire_question(&question)), Ok(question));
        }
        let client = ServedClient {
            client: "orders-gateway".to_owned(),
            first_ms_ago: Some(900),
            failed_ms_ago: Some(1_200),
            tokens: 3,
            failed: 1,
            rejected: 2,
            verdicts: GatewayVerdicts { allowed: 5, denied: 6, undecided: 7 },
        };
        let answer = StandInAnswer {
            refusal: Some("stand_in_not_asked".to_owned()),
            faults: vec!["a fault".to_owned()],
            clients: vec![client],
            view_age_ms: Some(40),
            statement: Some("a.b.c".to_owned()),
            failures: FailedRequests::from_iter([("overloaded", 2)]),
            is_lost: true,
            is_out: false,
        };
        assert_eq!(read_stand_in(wire_stand_in(answer.clone())), Ok(answer));
    }

    #[test]
    fn digest_length_and_answer_size_are_checked() {
        let short = proto::StandInRequest { begins: false, attest: Some(Bytes::from_static(&[1])) };
        assert!(read_question(&short).is_err());
        let clients = vec![proto::ServedClient::default(); CLIENTS_MAX + 1];
        let long = proto::StandInResponse { clients, ..Default::default() };
        assert!(read_stand_in(long).is_err());
    }
}
