//! Tests of the responses when the node fails, is overloaded, or does not receive the whole
//! request.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, extract::Request};
use bytes::Bytes;
use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    time::Ttl,
};
use exequatur_exchange::seal::{ReaderKey, SealKeys, Versions};
use exequatur_issuance::{audit::faulty::FaultyStore, stored_tokens::StoredTokens};
use exequatur_ledger::{Mode, Revoke, Target};
use exequatur_platform::{
    clock::Clock as _,
    entropy::{EntropyError, NoEntropy, SystemEntropy},
    net::BodyError,
    telemetry::{logs::testing::LogLines, metrics::Endpoint},
};
use exequatur_policy::client::ClientId;
use exequatur_store::{OutboxKey, Store as _};
use futures_util::stream;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::watch;
use tower::ServiceExt as _;

use super::lab::{Lab, ORDERS, PAYROLL, RELAY, read, request, seal_keys};
use crate::facade::{
    message::request_id::RequestId,
    pipeline::serve,
    router::{router, stack_refusal_response},
    stack::{StackLimits, StackParts, StackRefusal, fixed, stack},
};

#[tokio::test]
async fn without_randomness_nothing_is_issued() {
    let mut lab = Lab::start().await;
    lab.confirm();
    lab.facade_mut().shared.entropy = Arc::new(NoEntropy);
    let cause = format!("cannot draw the id of the token: {EntropyError}");
    assert_logs_internal_fault(&lab, exchange_request(&lab), &cause).await;
    assert!(lab.records("token_authorized").await.is_empty());
}

#[tokio::test]
async fn log_says_that_the_status_list_has_no_free_index() {
    let lab = Lab::start().await;
    lab.confirm();
    lab.facade.shared.indexes.retire(|_| true);
    let cause = "the status list is full and the next one is not saved yet";
    assert_logs_internal_fault(&lab, exchange_request(&lab), cause).await;
}

#[tokio::test]
async fn log_says_that_a_handler_panicked() {
    let lab = Lab::start().await;
    let lines = LogLines::default();
    let _listening = lines.listen();
    let id = RequestId::draw(&SystemEntropy::default()).unwrap();
    let answer = read(stack_refusal_response(&lab.facade, StackRefusal::Panicked, Some(&id))).await;
    assert_eq!(answer.error(), (503, "internal_fault".to_owned()));
    assert_line(&lines, &id, "the handler panicked");
}

fn exchange_request(lab: &Lab) -> Request {
    let token = lab.provider_token("alice");
    request(&[
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", &token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("resource", ORDERS),
    ])
}

/// Follows the remedy of `internal_fault`: looks for the cause in the log by the request id.
async fn assert_logs_internal_fault(lab: &Lab, mut request: Request, cause: &str) {
    let lines = LogLines::default();
    let _listening = lines.listen();
    let id = RequestId::draw(&SystemEntropy::default()).unwrap();
    request.extensions_mut().insert(id);
    let answer = read(serve(&lab.facade, Endpoint::Token, request).await).await;
    assert_eq!(answer.error(), (503, "internal_fault".to_owned()));
    assert_line(&lines, &id, cause);
}

fn assert_line(lines: &LogLines, id: &RequestId, cause: &str) {
    let logged = lines.take_with_fields();
    let has_both = |line: &String| line.contains(&id.to_string()) && line.contains(cause);
    assert!(logged.iter().any(has_both), "no line has `{id}` and `{cause}`: {logged:?}");
}

/// The token may be valid, so the node must not report it as inactive.
#[tokio::test]
async fn undecryptable_token_is_an_error_not_inactive() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(PAYROLL).await;
    let other = SealKeys { own: Versions::only(ReaderKey::new(&[9; 32])), ..seal_keys() };
    let store = Arc::clone(&lab.store);
    let entropy = Arc::new(SystemEntropy::default());
    lab.facade_mut().shared.stored_tokens = Arc::new(StoredTokens::new(store, other, entropy));
    let said = lab.introspect(&token).await;
    assert_eq!(said.error(), (503, "token_unreadable".to_owned()));
}

/// The token may be valid, so its service must not refuse its own caller for it.
#[tokio::test]
async fn a_service_waits_while_the_region_cannot_read_the_token_that_it_received() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(RELAY).await;
    let closed = FaultyStore::new().await;
    closed.close().await;
    let entropy = Arc::new(SystemEntropy::default());
    lab.facade_mut().shared.stored_tokens =
        Arc::new(StoredTokens::new(closed, seal_keys(), entropy));
    let said = lab.exchange_token(&token, ORDERS).await;
    assert_eq!(said.error(), (503, "token_unreadable".to_owned()));
}

/// Attackers can make services introspect any number of arbitrary tokens.
#[tokio::test]
async fn a_service_exchanges_an_opaque_token_while_introspection_waits_for_the_database() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(RELAY).await;
    lab.facade.shared.stored_tokens.block_strangers();
    assert_eq!(lab.exchange_token(&token, ORDERS).await.status, 200);
}

#[tokio::test]
async fn a_fault_is_logged_when_it_begins_and_when_it_ends() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(PAYROLL).await;
    let other = SealKeys { own: Versions::only(ReaderKey::new(&[9; 32])), ..seal_keys() };
    let stored = |keys: SealKeys| {
        let entropy = Arc::new(SystemEntropy::default());
        Arc::new(StoredTokens::new(Arc::<FaultyStore>::clone(&lab.store), keys, entropy))
    };
    let wrong = stored(other);
    let right = stored(seal_keys());
    let lines = LogLines::default();
    let _listening = lines.listen();
    lab.facade_mut().shared.stored_tokens = wrong;
    for _ in 0..100 {
        let said = lab.introspect(&token).await;
        assert_eq!(said.error(), (503, "token_unreadable".to_owned()));
    }
    assert_eq!(lines.take(), ["requests are refused"]);
    lab.facade_mut().shared.stored_tokens = right;
    lab.pass(10);
    lab.confirm();
    assert_eq!(lab.introspect(&token).await.error(), (200, String::new()));
    assert_eq!(lines.take(), ["requests are no longer refused for this reason"]);
}

#[tokio::test]
async fn a_client_gets_no_token_until_its_revocation_is_decided() {
    let lab = Lab::start().await;
    lab.confirm();
    let owner = lab.facade.policy.region_number;
    let target = Target::Client(ClientId::new("gateway").number());
    let expires_at = lab.clock.now().plus(Ttl::from_seconds(3_600));
    let revoke = Revoke { owner, target, mode: Mode::Cutoff, expires_at };
    let row = OutboxKey { receipt: [1; 16], position: 0 };
    lab.facade.shared.revocations.hold([(row, revoke)]);
    assert_eq!(lab.exchange(ORDERS).await.error(), (503, "revocation_undecided".to_owned()));
    lab.facade.shared.revocations.release([row]);
    assert_eq!(lab.exchange(ORDERS).await.status, 200);
}

#[tokio::test]
async fn slow_body_is_refused_as_a_timeout() {
    let lab = Lab::start().await;
    let late = BodyError::TooSlow { read_time: Duration::from_secs(10) };
    let body = StreamBody::new(stream::iter([Err::<Frame<Bytes>, _>(late)]));
    let request = Request::post("/").body(Body::new(body)).unwrap();
    let said = read(serve(&lab.facade, Endpoint::Token, request).await).await;
    assert_eq!(said.error(), (408, "body_too_slow".to_owned()));
}

#[tokio::test]
async fn slow_key_store_reports_overload_not_failure() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(ORDERS).await;
    lab.overload_signer(true);
    let overloaded = (503, "overloaded".to_owned());
    assert_eq!(lab.exchange(ORDERS).await.error(), overloaded);
    assert_eq!(lab.introspect_signed(&token).await.error(), overloaded);
    // The first was refused before its signature, and the second by the key store, as KMS's throttling is.
    let meters = &lab.facade.shared.metrics.signer;
    assert_eq!((meters.overloads.get(), meters.failures.get()), (2, 0));
    // Nothing was recorded as issued, and an opaque token needs no signature.
    assert_eq!(lab.records("token_authorized").await.len(), 1);
    assert!(lab.records("signing_failed").await.is_empty());
    lab.token(PAYROLL).await;
    lab.overload_signer(false);
    lab.token(ORDERS).await;
}

#[tokio::test]
async fn a_request_above_the_limit_gets_retry_after() {
    let facade = Lab::start().await.facade;
    let renderer = Arc::clone(&facade);
    let parts = StackParts {
        limits: StackLimits { in_flight_max: 0, ..StackLimits::public() },
        entropy: Arc::clone(&facade.shared.entropy),
        metrics: Arc::clone(&facade.shared.metrics),
        draining: watch::channel(false).1,
        render: move |why, id: Option<&_>| stack_refusal_response(&renderer, why, id),
    };
    let request = Request::post("/token").body(Body::empty()).unwrap();
    let answer = stack(fixed(router(facade)), parts).oneshot(request).await.unwrap();
    assert!(answer.headers().contains_key("retry-after"), "{answer:?}");
    assert_eq!(read(answer).await.error(), (503, "overloaded".to_owned()));
}

#[tokio::test]
async fn a_request_that_is_shed_counts_against_availability() {
    let lab = Lab::start().await;
    stack_refusal_response(&lab.facade, StackRefusal::Overloaded, None);
    let metrics = lab.facade.shared.metrics.text().unwrap();
    assert!(metrics.contains(r#"request_failures_total{endpoint="unrouted"} 1"#));
    assert!(metrics.contains(r#"requests_total{endpoint="unrouted",outcome="overloaded"} 1"#));
}
