//! Tests of the endpoints while the revocation view gets older, before a decision and during a
//! signature.

use std::{sync::Arc, time::Duration};

use exequatur_audit::ORDER_MARGIN;
use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    time::Ttl,
};
use exequatur_issuance::audit::faulty::Fault;
use exequatur_platform::{
    clock::{Clock as _, testing::HandClock},
    telemetry::metrics::Endpoint,
};
use exequatur_testkit::{jwt::payload_of, region::SECRET};
use http::Request;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::lab::{BANK, Lab, ORDERS};

/// Go's x/oauth2 repeats a refused request in this way, and reports only the second answer.
#[tokio::test]
async fn a_secret_in_the_body_does_not_hide_an_outage() {
    let lab = Lab::start().await;
    let subject_token = lab.provider_token("1");
    let form = [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", subject_token.as_str()),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("resource", ORDERS),
        ("client_id", "gateway"),
        ("client_secret", SECRET),
    ];
    let said = lab.send(Endpoint::Token, &form, Request::post("/")).await;
    assert_eq!(said.error(), (503, "view_stale".to_owned()));
    assert!(!said.header("retry-after").is_empty());
    lab.confirm();
    assert_eq!(lab.send(Endpoint::Token, &form, Request::post("/")).await.status, 200);
}

#[tokio::test]
async fn a_node_that_was_never_confirmed_neither_issues_nor_introspects_tokens() {
    let lab = Lab::start().await;
    let stale = (503, "view_stale".to_owned());
    let said = lab.exchange(ORDERS).await;
    assert_eq!(said.error(), stale);
    assert_eq!(said.json["error"], "temporarily_unavailable");
    assert!(!said.header("retry-after").is_empty());
    assert_eq!(lab.introspect("no token at all").await.error(), stale);
    let refused = lab.records("refused").await;
    assert_eq!(refused.len(), 2);
    assert!(refused.iter().all(|record| record["error_id"] == "view_stale"), "{refused:?}");
    assert!(lab.records("token_authorized").await.is_empty());
    lab.confirm();
    assert_eq!(lab.exchange(ORDERS).await.status, 200);
}

#[tokio::test]
async fn stale_view_gives_short_marked_tokens_in_local_mode() {
    let lab = Lab::start().await;
    lab.confirm();
    lab.pass(9);
    let fresh = lab.exchange(ORDERS).await.json;
    assert_eq!(fresh["expires_in"], 300);
    assert_eq!(payload_of(fresh["access_token"].as_str().unwrap()).get("exq_stale"), None);
    lab.pass(1);
    let local = lab.exchange(ORDERS).await.json;
    assert_eq!(local["expires_in"], 30);
    assert_eq!(payload_of(local["access_token"].as_str().unwrap())["exq_stale"], true);
    let marks: Vec<bool> = lab
        .records("token_authorized")
        .await
        .iter()
        .map(|record| record.get("stale") == Some(&Value::Bool(true)))
        .collect();
    assert_eq!(marks, [false, true]);
    assert_eq!(lab.exchange(BANK).await.error(), (503, "view_stale".to_owned()));
    lab.pass(589);
    assert_eq!(lab.exchange(ORDERS).await.status, 200);
    lab.pass(1);
    assert_eq!(lab.exchange(ORDERS).await.error(), (503, "view_stale".to_owned()));
    lab.confirm();
    assert_eq!(lab.exchange(ORDERS).await.json["expires_in"], 300);
}

#[tokio::test]
async fn introspection_responses_carry_an_as_of_time() {
    let lab = Lab::start().await;
    lab.confirm();
    let confirmed_at = lab.clock.now().seconds();
    let token = lab.token(ORDERS).await;
    let bank = lab.token(BANK).await;
    lab.pass(3);
    let said = lab.introspect(&token).await;
    assert_eq!((said.json["active"].clone(), said.as_of()), (json!(true), Some(confirmed_at)));
    let signed = lab.introspect_signed(&token).await;
    assert_eq!(payload_of(&signed.body)["as_of"], confirmed_at);
    assert_eq!(payload_of(&signed.body)["iat"], confirmed_at + 3 - 5);
    assert_eq!(signed.as_of(), Some(confirmed_at));
    lab.pass(7);
    let local = lab.introspect(&token).await;
    assert_eq!((local.json["active"].clone(), local.as_of()), (json!(true), Some(confirmed_at)));
    assert_eq!(lab.introspect(&bank).await.error(), (503, "view_stale".to_owned()));
}

#[tokio::test]
async fn token_is_withheld_if_view_goes_stale_during_signing() {
    let lab = Lab::start().await;
    lab.confirm();
    let bank = lab.token(BANK).await;
    lab.signing_takes(30);
    let said = lab.exchange(ORDERS).await;
    assert_eq!(said.error(), (503, "view_stale".to_owned()), "it lives too long for a stale view");
    let withheld = lab.records("token_withheld").await;
    let authorized = lab.records("token_authorized").await;
    assert_eq!(withheld.len(), 1);
    assert_eq!(withheld[0]["token_id"], authorized[1]["token_id"]);
    assert_eq!(withheld[0]["error_id"], "view_stale");
    // The next response was decided with a stale view, and its token has a short lifetime for that
    // reason.
    assert_eq!(lab.exchange(ORDERS).await.json["expires_in"], 30);

    lab.confirm();
    let said = lab.introspect_signed(&bank).await;
    assert_eq!(said.error(), (503, "view_stale".to_owned()), "it was true when it was signed");
    lab.signing_takes(0);
    lab.confirm();
    assert_eq!(lab.introspect_signed(&bank).await.status, 200);
}

#[tokio::test]
async fn token_is_withheld_if_its_record_is_later_than_the_order_margin() {
    let lab = Lab::start().await;
    lab.confirm();
    let appends = lab.store.appends();
    let gate = Arc::new(Notify::new());
    lab.store.expect([Fault::Waits(Arc::clone(&gate))]);
    let suspend = async {
        while lab.store.appends() == appends {
            tokio::task::yield_now().await;
        }
        let margin = ORDER_MARGIN.seconds();
        lab.clock.sleep(Duration::from_secs(u64::from(margin) + 1));
        lab.confirm();
        gate.notify_one();
    };
    let (said, ()) = tokio::join!(lab.exchange(ORDERS), suspend);
    assert_eq!(said.error(), (503, "audit_unavailable".to_owned()));
    assert_eq!(lab.records("token_withheld").await.len(), 1);
}

#[tokio::test]
async fn a_wall_clock_that_is_set_makes_the_view_stale_until_the_next_probe() {
    let lab = Lab::start().await;
    for set in [HandClock::set_forward, HandClock::set_back] {
        lab.confirm();
        let token = lab.token(BANK).await;
        set(&lab.clock, Duration::from_secs(5));
        assert_eq!(lab.introspect(&token).await.error(), (503, "view_stale".to_owned()));
        lab.confirm();
        assert_eq!(lab.introspect(&token).await.json["active"], true);
    }
}

#[tokio::test]
async fn a_node_that_knows_that_its_clock_is_wrong_does_not_blame_a_client() {
    let mut lab = Lab::start().await;
    let wrong = lab.clock.now();
    let right = lab.clock.now().plus(Ttl::from_seconds(600));
    lab.facade_mut().issuance_gate =
        lab.gate(SharedLedger::with_times([wrong, right, right, right]));
    lab.confirm();
    let said = lab.introspect_by_assertion(right).await;
    assert_eq!(said.error(), (503, "clock_apart".to_owned()));
    lab.clock.set_forward(Duration::from_secs(600));
    lab.confirm();
    assert_eq!(lab.introspect_by_assertion(right).await.json["active"], false);
    let said = lab.introspect_by_assertion(wrong).await;
    assert_eq!(said.error(), (401, "client_assertion_time".to_owned()), "now it is the client");
}

#[tokio::test]
async fn a_node_whose_clock_is_apart_from_the_database_issues_nothing() {
    let mut lab = Lab::start().await;
    let now = lab.clock.now();
    let ledger = SharedLedger::with_times([now; 4]);
    lab.facade_mut().issuance_gate = lab.gate(ledger.clone());
    lab.confirm();
    let moment = lab.clock.moment();
    assert!(!ledger.compare_clock(moment, now.plus(Ttl::from_seconds(31)), moment));
    let apart = (503, "clock_apart".to_owned());
    assert_eq!(lab.exchange(ORDERS).await.error(), apart);
    let early = now.minus(Ttl::from_seconds(600));
    assert_eq!(lab.introspect_by_assertion(early).await.error(), apart);
    assert!(ledger.compare_clock(moment, now, moment));
    let waits = (503, "signing_key_waits".to_owned());
    assert_eq!(lab.exchange(ORDERS).await.error(), waits, "the ledger has no key of the region");
}
