//! Tests that requests with invalid tokens, which a client forwards from strangers, cause few audit
//! records and use up no status list indexes.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use exequatur_core::oauth::{GRANT_TOKEN_EXCHANGE, TokenType};
use exequatur_issuance::audit::CounterKey;
use exequatur_platform::{
    clock::Clock as _,
    entropy::{Entropy, EntropyError, SystemEntropy},
    telemetry::{logs::testing::LogLines, metrics::Endpoint},
};
use exequatur_policy::client::ClientId;
use exequatur_revocation::StatusIndexes;
use exequatur_testkit::{http::Answer, jwt::payload_of};

use super::lab::{Lab, ORDERS, by_gateway, list};
use crate::facade::message::request_id::RequestId;

/// The trace of a client's request.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn exchange_of(subject_token: &str) -> [(&str, &str); 4] {
    [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", subject_token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("resource", ORDERS),
    ]
}

async fn exchange_junk(lab: &Lab) -> Answer {
    lab.post(Endpoint::Token, &exchange_of("x"), "*/*").await
}

#[tokio::test]
async fn the_log_has_the_cause_of_a_refusal_under_the_request_id_of_the_response() {
    let lab = Lab::start().await;
    lab.confirm();
    let lines = LogLines::default();
    let _listening = lines.listen();
    for (subject_token, cause) in [
        ("x", "not three parts separated by dots"),
        ("Bearer a.b.c", "the text contains a space or a line break"),
    ] {
        let id = RequestId::draw(&SystemEntropy::default()).unwrap();
        let trace = format!("00-{TRACE}-00f067aa0ba902b7-01");
        let request = by_gateway().extension(id).header("traceparent", trace);
        let answer = lab.send(Endpoint::Token, &exchange_of(subject_token), request).await.json;
        assert_eq!(answer["request_id"], id.to_string());
        assert!(!answer.to_string().contains(cause), "the cause is for the operator: {answer}");
        let logged = lines.take_with_fields().concat();
        for part in [id.to_string().as_str(), TRACE, answer["error_id"].as_str().unwrap(), cause] {
            assert!(logged.contains(part), "{part} is missing: {logged}");
        }
    }
}

#[tokio::test]
async fn the_response_names_the_parameter_that_has_no_value() {
    let lab = Lab::start().await;
    lab.confirm();
    let answer = lab.post(Endpoint::Token, &exchange_of(""), "*/*").await;
    assert_eq!(answer.error(), (400, "parameter_missing".to_owned()));
    let description = "A required parameter is missing: `subject_token`.";
    assert_eq!(answer.json["error_description"], description);
}

#[tokio::test]
async fn malformed_tokens_get_five_records_then_a_count() {
    let lab = Lab::start().await;
    lab.confirm();
    for _ in 0..100 {
        let answer = exchange_junk(&lab).await;
        assert_eq!(answer.error(), (400, "subject_token_malformed".to_owned()));
    }
    assert_eq!(lab.records("refused").await.len(), 5);
    let kind = CounterKey::Refusal(ClientId::new("gateway"), "token", "subject_token_malformed");
    assert_eq!(lab.facade.shared.counted.take(&kind).map(|row| row.count), Some(95));
    exchange_junk(&lab).await;
    assert_eq!(lab.records("refused").await.len(), 6, "the next interval has records again");
}

/// Returns each number a thousand times, so that only a free index is drawn again.
#[derive(Default)]
struct RepeatingEntropy(AtomicU32);

impl Entropy for RepeatingEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        let number = self.0.fetch_add(1, Ordering::SeqCst) / 1_000;
        bytes.copy_from_slice(&number.to_be_bytes());
        Ok(())
    }
}

#[tokio::test]
async fn refused_requests_use_up_no_status_list_index() {
    let mut indexes = Vec::new();
    for refused in [0, 20] {
        let mut lab = Lab::start().await;
        lab.confirm();
        let drawn = StatusIndexes::new(&list(), Arc::new(RepeatingEntropy::default()));
        lab.facade_mut().shared.indexes = Arc::new(drawn);
        for _ in 0..refused {
            exchange_junk(&lab).await;
        }
        indexes.push(payload_of(&lab.token(ORDERS).await)["status"]["status_list"]["idx"].clone());
    }
    assert!(indexes[0].is_u64() && indexes[0] == indexes[1], "{indexes:?}");
}

#[tokio::test]
async fn unrecorded_assertion_is_spent_and_its_replay_recorded() {
    let lab = Lab::start().await;
    lab.confirm();
    for _ in 0..7 {
        lab.pass(1);
        let answer = lab.introspect_by_assertion(lab.clock.now()).await;
        assert_eq!(answer.error(), (200, String::new()));
    }
    assert_eq!(lab.records("client_authenticated").await.len(), 5);
    let kind = CounterKey::Authentication(ClientId::new("signer"), "introspect");
    for _ in 0..7 {
        let again = lab.introspect_by_assertion(lab.clock.now()).await;
        assert_eq!(again.error(), (401, "client_assertion_replayed".to_owned()));
    }
    assert_eq!(lab.records("refused").await.len(), 7);
    assert_eq!(lab.facade.shared.counted.take(&kind).map(|row| row.count), Some(2));
}
