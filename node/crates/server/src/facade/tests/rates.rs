//! A client's `check_rate` limits its checks, and its `rate` what costs a signature or a write.

use axum::{body::Body, extract::Request};
use exequatur_consensus::consensus::SharedLedger;
use exequatur_platform::{
    clock::Clock as _,
    telemetry::{logs::testing::LogLines, metrics::Endpoint},
};
use exequatur_policy::{client::Rate, region_policy::RegionPolicy};
use exequatur_testkit::http::Answer;

use super::lab::{Lab, ORDERS, by_gateway, policy, read};
use crate::facade::pipeline::serve;

/// Returns a policy in which each client has these bursts, and one further request each second.
fn limited(rate: u32, check_rate: u32) -> RegionPolicy {
    let mut policy = policy();
    for client in policy.clients.values_mut() {
        client.rate = Rate { per_second: 1, burst: rate };
        client.check_rate = Rate { per_second: 1, burst: check_rate };
    }
    policy
}

async fn start(rate: u32, check_rate: u32) -> Lab {
    let lab = Lab::start_as(limited(rate, check_rate), SharedLedger::empty()).await;
    lab.confirm();
    lab
}

async fn exchange(lab: &Lab, token: &str) -> Answer {
    let credentials = by_gateway().headers_ref().unwrap()["authorization"].clone();
    let question = Request::get(format!("/verify?resource={ORDERS}&exchange=true"))
        .header("exequatur-authorization", credentials)
        .header("authorization", format!("Bearer {token}"));
    read(serve(&lab.facade, Endpoint::Verify, question.body(Body::empty()).unwrap()).await).await
}

#[track_caller]
fn assert_limited(answer: &Answer, status: u16) {
    assert_eq!(answer.error(), (status, "rate_limited".to_owned()), "{answer:?}");
    assert!(answer.header("retry-after").parse::<u32>().unwrap() >= 1, "{answer:?}");
}

#[track_caller]
fn assert_log_names(lines: &LogLines, key: &str) {
    let mut logged = lines.take_with_fields();
    logged.retain(|line| line.contains("rate_limited"));
    assert!(!logged.is_empty() && logged.iter().all(|line| line.contains(key)), "{logged:?}");
}

#[tokio::test]
async fn checks_pass_above_the_rate_and_up_to_the_check_rate() {
    let mut lab = start(1, 6).await;
    let token = lab.token(ORDERS).await;
    assert_limited(&lab.exchange(ORDERS).await, 429);
    for _ in 0..3 {
        assert_eq!(lab.introspect(&token).await.status, 200);
        assert_eq!(exchange(&lab, &token).await.status, 200);
    }
    let lines = LogLines::default();
    let _listening = lines.listen();
    assert_limited(&lab.introspect(&token).await, 429);
    // A new revision grants no further burst.
    lab.install(limited(1, 6), None);
    assert_limited(&exchange(&lab, &token).await, 503);
    assert_log_names(&lines, "`limits.check_rate`");
}

#[tokio::test]
async fn exchanges_above_the_rate_are_refused_while_known_users_pass() {
    const REFUSED: usize = 100;
    let lab = start(1, 1_000).await;
    let [known, new] = ["known", "new"].map(|id| lab.provider_token(id));
    assert_eq!(exchange(&lab, &known).await.status, 200);
    let lines = LogLines::default();
    let _listening = lines.listen();
    for _ in 0..REFUSED {
        assert_limited(&exchange(&lab, &new).await, 503);
    }
    assert_log_names(&lines, "`limits.rate`");
    assert_eq!(exchange(&lab, &known).await.status, 200);
    assert_eq!(lab.records("token_authorized").await.len(), 1);
    assert!(lab.records("refused").await.len() < REFUSED, "most refusals are only counted");

    lab.pass(1);
    lab.confirm();
    assert_eq!(exchange(&lab, &new).await.status, 200);
}

#[tokio::test]
async fn invalid_tokens_use_no_exchange() {
    let lab = start(1, 1_000).await;
    let token = lab.provider_token("1");
    let other = lab.provider_token("2");
    let forged = [token.rsplit_once('.').unwrap().0, other.rsplit_once('.').unwrap().1].join(".");
    for junk in ["junk", forged.as_str()] {
        assert_eq!(exchange(&lab, junk).await.status, 401);
    }
    assert_eq!(exchange(&lab, &token).await.status, 200);
}

#[tokio::test]
async fn a_signed_response_uses_the_rate() {
    let lab = start(2, 1).await;
    let token = lab.token(ORDERS).await;
    assert_eq!(lab.introspect_signed(&token).await.status, 200);
    assert_limited(&lab.introspect_signed(&token).await, 429);
    assert_eq!(lab.introspect(&token).await.status, 200);
}

#[tokio::test]
async fn a_check_that_saves_a_replay_entry_uses_the_rate() {
    let lab = start(1, 1_000).await;
    let earlier = lab.clock.now();
    lab.pass(1);
    lab.confirm();
    assert_eq!(lab.introspect_by_assertion(earlier).await.status, 200);
    assert_limited(&lab.introspect_by_assertion(lab.clock.now()).await, 429);
}

#[tokio::test]
async fn refused_checks_above_the_rate_are_counted() {
    const REFUSED: usize = 100;
    let lab = start(1, 1_000).await;
    for _ in 0..REFUSED {
        let answer = lab.post(Endpoint::Introspect, &[("other", "a")], "application/json").await;
        assert_eq!(answer.error(), (400, "parameter_missing".to_owned()));
    }
    assert!((1..REFUSED).contains(&lab.records("refused").await.len()));
}
