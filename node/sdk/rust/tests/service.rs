//! A service written with axum, and a region that it reaches over HTTP.

#![expect(clippy::unwrap_used, reason = "a failed setup step should fail the test")]

#[path = "../examples/orders.rs"]
#[expect(dead_code, reason = "its `main` is for people")]
mod orders;
mod region;

use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use exequatur_sdk::{Config, Credentials, Reason, Request, Verifier, testing::TestRegion};
use exequatur_verify::jose::base64url;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use region::{AUDIENCE, LIST, Region, revoked};
use serde_json::json;
use tower::ServiceExt as _;

const PAGE: &str = include_str!("../../../docs/services/resource-servers.md");
const EXAMPLE: &str = include_str!("../examples/orders.rs");

fn headers(token: &str) -> HeaderMap {
    let value = HeaderValue::try_from(format!("Bearer {token}")).unwrap();
    HeaderMap::from_iter([(header::AUTHORIZATION, value)])
}

/// Returns the reason why a token is refused, or `None` if it is valid. Waits until the verifier
/// has the region's documents. It answers without them after two seconds.
async fn refused(verifier: &Verifier, token: &str) -> Option<Reason> {
    for _ in 0..600 {
        let reason = current_refusal(verifier, token).await;
        if reason != Some(Reason::Unavailable) {
            return reason;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Some(Reason::Unavailable)
}

async fn current_refusal(verifier: &Verifier, token: &str) -> Option<Reason> {
    let method = Method::GET;
    let uri = Uri::from_static("/orders");
    let headers = headers(token);
    let request = Request { method: &method, uri: &uri, headers: &headers, certificate: None };
    verifier.verify(&request, &[]).await.err().map(|refused| refused.reason())
}

#[tokio::test]
async fn example_serves_only_callers_with_the_read_scope() {
    let region = Region::start().await;
    let verifier = Verifier::new(&Config::new(&region.issuer, AUDIENCE)).unwrap();
    assert_eq!(refused(&verifier, &region.token("")).await, None);
    let app = orders::app(verifier.require(&["orders:read"]));
    for (token, status, text) in [
        (Some(region.token("orders:read")), StatusCode::OK, "orders of alice"),
        (Some(region.token("orders:write")), StatusCode::FORBIDDEN, ""),
        (None, StatusCode::UNAUTHORIZED, ""),
    ] {
        let mut request = http::Request::get("/orders").body(Body::empty()).unwrap();
        *request.headers_mut() = token.as_deref().map(headers).unwrap_or_default();
        let answer = app.clone().oneshot(request).await.unwrap();
        assert_eq!(answer.status(), status);
        assert_eq!(answer.headers().contains_key(header::WWW_AUTHENTICATE), text.is_empty());
        assert_eq!(to_bytes(answer.into_body(), 1_000).await.unwrap(), text);
    }
}

#[test]
fn the_documentation_shows_the_example() {
    let (_, block) = PAGE.split_once("```rust\n// orders.rs\n").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    let (_, code) = EXAMPLE.split_once("\n\n").unwrap();
    assert_eq!(block, code.replace("pub(crate) ", ""));
    assert!(block.lines().filter(|line| !line.is_empty()).count() <= 15);
}

#[tokio::test]
async fn the_feed_reports_a_revocation() {
    let region = Region::start().await;
    let feed = Credentials { client: "orders-api".to_owned(), secret: "s".to_owned() };
    let config = Config { feed: Some(feed), ..Config::new(&region.issuer, AUDIENCE) };
    let verifier = Verifier::new(&config).unwrap();
    let token = region.token("");
    let other = region.token("");
    assert_eq!(refused(&verifier, &token).await, None);
    region.feed.send(revoked(&token)).unwrap();
    while refused(&verifier, &token).await.is_none() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(refused(&verifier, &token).await, Some(Reason::Revoked));
    assert_eq!(refused(&verifier, &other).await, None);
}

#[tokio::test]
async fn test_region_can_revoke_tokens_and_disconnect() {
    let region = TestRegion::new(&Config::new("https://eu.id.example", AUDIENCE), 7).unwrap();
    let token = region.token("");
    let other = region.token("");
    assert_eq!(refused(region.verifier(), &token).await, None);
    region.revoke(&token);
    assert_eq!(refused(region.verifier(), &token).await, Some(Reason::Revoked));
    region.cut_off(Duration::from_secs(3_600));
    assert_eq!(refused(region.verifier(), &token).await, Some(Reason::Revoked));
    assert_eq!(refused(region.verifier(), &other).await, Some(Reason::Unknown));
    region.reconnect();
    assert_eq!(refused(region.verifier(), &other).await, None);
    let foreign = region.token_with(&json!({ "aud": "https://api.eu.example/invoices" }));
    assert_eq!(refused(region.verifier(), &foreign).await, Some(Reason::Audience));
}

#[tokio::test]
async fn any_number_of_unknown_key_ids_fetches_the_keys_once() {
    let region = Region::start().await;
    let verifier = Verifier::new(&Config::new(&region.issuer, AUDIENCE)).unwrap();
    let token = region.token("");
    let (_, signed) = token.split_once('.').unwrap();
    let began = Instant::now();
    for number in 0..10_000 {
        let header = json!({ "alg": "EdDSA", "typ": "at+jwt", "kid": number.to_string() });
        let stranger = format!("{}.{signed}", base64url(header.to_string().as_bytes()));
        assert_eq!(refused(&verifier, &stranger).await, Some(Reason::KeyUnknown));
    }
    // A slow machine needs longer than the two seconds between two fetches.
    let most = 1 + began.elapsed().as_secs() / 2;
    assert!((1..=most).contains(&u64::from(region.keys_asked())), "{}", region.keys_asked());
    assert_eq!(refused(&verifier, &token).await, None);
}

#[tokio::test]
async fn lists_are_never_verified_with_the_keys_of_tokens() {
    const LIST_KEYS: &str = "/jwks/status-lists";
    let region = Region::start().await;
    let key = |path| region.document(path).pointer("/keys/0").cloned().unwrap();
    region.answer("/jwks", Ok(json!({ "keys": [key("/jwks"), key(LIST_KEYS)] }).to_string()));
    let verifier = || Verifier::new(&Config::new(&region.issuer, AUDIENCE)).unwrap();
    let token = region.token("");
    assert_eq!(refused(&verifier(), &token).await, None);
    for answer in [
        Err(StatusCode::NOT_FOUND),
        Err(StatusCode::FORBIDDEN),
        Err(StatusCode::BAD_GATEWAY),
        Ok(String::new()),
    ] {
        region.answer(LIST_KEYS, answer);
        assert_eq!(current_refusal(&verifier(), &token).await, Some(Reason::Unavailable));
    }
    let one_set = json!({ "issuer": region.issuer, "jwks_uri": format!("{}/jwks", region.issuer) });
    region.answer("/.well-known/openid-configuration", Ok(one_set.to_string()));
    assert_eq!(current_refusal(&verifier(), &token).await, Some(Reason::Unavailable));
}

#[tokio::test]
async fn without_its_region_a_service_answers_that_it_is_unavailable() {
    let region = Region::start().await;
    let issuer = region.issuer.clone();
    let token = region.token("");
    drop(region);
    let verifier = Verifier::new(&Config::new(&issuer, AUDIENCE)).unwrap();
    assert_eq!(current_refusal(&verifier, &token).await, Some(Reason::Unavailable));
}

#[tokio::test]
async fn a_service_learns_the_failover_key_after_failed_fetches() {
    let region = Region::start().await;
    let verifier = Verifier::new(&Config::new(&region.issuer, AUDIENCE)).unwrap();
    assert_eq!(refused(&verifier, &region.token("")).await, None);
    let token = region.fail_over().token_with(&json!({ "status": null }));
    region.answer("/jwks", Err(StatusCode::SERVICE_UNAVAILABLE));
    let asked = region.keys_asked();
    while region.keys_asked() == asked {
        assert_eq!(refused(&verifier, &token).await, Some(Reason::KeyUnknown));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    region.fail_over();
    while let Some(reason) = refused(&verifier, &token).await {
        assert_eq!(reason, Reason::KeyUnknown);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_service_starts_while_a_stand_in_serves_and_follows_the_return() {
    let region = Region::start().await;
    let stand_in = region.fail_over();
    let verifier = Verifier::new(&Config::new(&region.issuer, AUDIENCE)).unwrap();
    assert_eq!(refused(&verifier, &stand_in.token_with(&json!({ "status": null }))).await, None);
    let old = stand_in.token_with(&json!({ "status": null, "iat": 1 }));
    assert_eq!(refused(&verifier, &old).await, Some(Reason::Stale));
    assert_eq!(refused(&verifier, &region.token("")).await, Some(Reason::Stale));
    region.bring_back();
    assert_eq!(refused(&verifier, &region.token("")).await, None);
}

#[tokio::test]
async fn only_410_for_a_list_makes_a_token_stale() {
    let region = Region::start().await;
    for status in [StatusCode::NOT_FOUND, StatusCode::SERVICE_UNAVAILABLE] {
        region.answer(LIST, Err(status));
        let verifier = Verifier::new(&Config::new(&region.issuer, AUDIENCE)).unwrap();
        assert_eq!(current_refusal(&verifier, &region.token("")).await, Some(Reason::Unavailable));
    }
}

#[tokio::test]
async fn a_service_with_only_home_keys_refuses_the_failover_key() {
    let region = Region::start().await;
    let token = region.fail_over().token_with(&json!({ "status": null }));
    let config = Config { home_keys_only: true, ..Config::new(&region.issuer, AUDIENCE) };
    let verifier = || Verifier::new(&config).unwrap();
    assert_eq!(current_refusal(&verifier(), &token).await, Some(Reason::Unavailable));
    // After the return, `/jwks` has the failover key until its window ends.
    region.answer("/jwks/home", Ok(region.document("/jwks/home").to_string()));
    assert_eq!(refused(&verifier(), &token).await, Some(Reason::KeyUnknown));
    let own = region.signer().token_with(&json!({ "status": null }));
    assert_eq!(refused(&verifier(), &own).await, None);
}
