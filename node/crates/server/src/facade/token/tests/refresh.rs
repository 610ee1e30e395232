//! Tests of refresh tokens whose request fails or is repeated.

use std::sync::Arc;

use exequatur_core::{oauth::GRANT_REFRESH_TOKEN, time::Ttl};
use exequatur_issuance::{audit::faulty::FaultyStore, stored_tokens::StoredTokens};
use exequatur_platform::{entropy::SystemEntropy, telemetry::metrics::Endpoint};
use exequatur_policy::{client::ClientId, rollout::BUCKETS};
use exequatur_store::Store as _;
use exequatur_testkit::http::Answer;
use futures_util::future::join;

use crate::facade::tests::lab::{BANK, Lab, ORDERS, policy, seal_keys};

/// Returns a region that stores logins, and the first refresh token of one.
async fn logged_in() -> (Lab, String) {
    let mut lab = Lab::start().await;
    lab.confirm();
    let clients = &mut Arc::make_mut(&mut lab.facade_mut().policy).clients;
    clients.get_mut(&ClientId::new("gateway")).unwrap().refresh_for =
        Some(Ttl::from_seconds(3_600));
    let token = refresh_token(&lab.exchange(ORDERS).await);
    (lab, token)
}

async fn refresh(lab: &Lab, token: &str) -> Answer {
    let form =
        [("grant_type", GRANT_REFRESH_TOKEN), ("refresh_token", token), ("resource", ORDERS)];
    lab.post(Endpoint::Token, &form, "*/*").await
}

fn refresh_token(said: &Answer) -> String {
    let answer = &said.json;
    answer["refresh_token"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned()
}

#[tokio::test]
async fn a_refresh_token_whose_request_failed_is_valid_again() {
    let (lab, first) = logged_in().await;
    let (_begun, end) = lab.next_signature_fails();
    end.send(()).unwrap();
    let failed = refresh(&lab, &first).await;
    assert_eq!(failed.error(), (503, "signing_unavailable".to_owned()));
    // A used refresh token is accepted again for a minute only.
    lab.pass(120);
    lab.confirm();
    let next = refresh_token(&refresh(&lab, &first).await);
    assert_ne!(next, first);
}

#[tokio::test]
async fn withdrawal_restores_the_scopes_of_a_login() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let mut installed = policy();
    installed.clients.get_mut(&ClientId::new("gateway")).unwrap().refresh_for =
        Some(Ttl::from_seconds(3_600));
    installed.resources.get_mut(ORDERS).unwrap().scopes =
        vec!["openid".to_owned(), "profile".to_owned()];
    let mut next = installed.clone();
    next.resources.get_mut(ORDERS).unwrap().scopes = vec!["openid".to_owned()];
    next.rules_digest = [1; 32];
    lab.install(installed.clone(), Some((next, BUCKETS)));
    let first = lab.exchange(ORDERS).await;
    assert_eq!(first.json["scope"], "openid");
    lab.install(installed, None);
    let later = refresh(&lab, &refresh_token(&first)).await;
    assert_eq!(later.json["scope"], "openid profile");
}

#[tokio::test]
async fn a_refresh_without_a_target_stays_at_the_resource_of_its_login() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let mut installed = policy();
    let gateway = installed.clients.get_mut(&ClientId::new("gateway")).unwrap();
    gateway.refresh_for = Some(Ttl::from_seconds(3_600));
    gateway.resources = vec![BANK.to_owned(), ORDERS.to_owned()];
    installed.resources.get_mut(ORDERS).unwrap().scopes = vec!["profile".to_owned()];
    installed.resources.get_mut(BANK).unwrap().scopes = vec!["pay".to_owned()];
    lab.install(installed, None);
    let first = refresh_token(&lab.exchange(ORDERS).await);
    let grant = ("grant_type", GRANT_REFRESH_TOKEN);

    let wider = [grant, ("refresh_token", first.as_str()), ("scope", "pay")];
    let wider = lab.post(Endpoint::Token, &wider, "*/*").await;
    assert_eq!(wider.error(), (400, "scope_unknown".to_owned()));
    let same = lab.post(Endpoint::Token, &[grant, ("refresh_token", first.as_str())], "*/*").await;
    assert_eq!(same.json["scope"], "profile");
    let unknown = lab.post(Endpoint::Token, &[grant, ("refresh_token", "other")], "*/*").await;
    assert_eq!(unknown.error(), (400, "refresh_token_unacceptable".to_owned()));
}

#[tokio::test]
async fn a_text_that_is_no_refresh_token_causes_no_lookup() {
    let (mut lab, token) = logged_in().await;
    let closed = FaultyStore::new().await;
    closed.close().await;
    let entropy = Arc::new(SystemEntropy::default());
    lab.facade_mut().shared.stored_tokens =
        Arc::new(StoredTokens::new(closed, seal_keys(), entropy));
    assert_eq!(refresh(&lab, &token).await.error(), (503, "token_unreadable".to_owned()));
    let other = refresh(&lab, "no refresh token").await;
    assert_eq!(other.error(), (400, "refresh_token_unacceptable".to_owned()));
}

#[tokio::test]
async fn failed_request_does_not_invalidate_a_retried_refresh_token() {
    let (lab, first) = logged_in().await;
    let (begun, end) = lab.next_signature_fails();
    let repeated = async {
        begun.await.unwrap();
        let repeated = refresh(&lab, &first).await;
        end.send(()).unwrap();
        repeated
    };
    let (failed, repeated) = join(refresh(&lab, &first), repeated).await;
    assert_eq!(failed.error(), (503, "signing_unavailable".to_owned()));
    let second = refresh_token(&repeated);
    let third = refresh_token(&refresh(&lab, &second).await);
    // The first one does not begin another line of refresh tokens. This region has no federation in
    // which it could end the login, so it refuses the request for that reason.
    assert_eq!(refresh(&lab, &first).await.error(), (503, "internal_fault".to_owned()));
    refresh_token(&refresh(&lab, &third).await);
}
