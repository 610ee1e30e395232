//! Tests that the demo ends with an error if a region responds incorrectly.

use axum::{
    Json, Router,
    routing::{get, post},
};
use exequatur_platform::{
    net::{limits::Limits, serve::Server, tls::Tls},
    telemetry::metrics::Metrics,
};
use serde_json::json;
use tokio::net::TcpListener;

use super::*;
use crate::{
    demo::{
        bound::KeyClient,
        files::Layout,
        http::{Credentials, HttpClient},
        journey::Clients,
        program::Program,
        testing,
    },
    kit::{Node, REGIONS, RegionFile, key::Es256Key},
};

/// Returns a region that gives fixed responses.
fn fake_region(issuer: &str, answers: &Value) -> Router {
    let fixed = |name: &str| {
        let body = answers.get(name).cloned().unwrap_or_default();
        move || async move { Json(body) }
    };
    let refusal = answers.get("refusal").cloned().unwrap_or_default();
    let metadata = json!({
        "issuer": issuer,
        "token_endpoint": format!("{issuer}/token"),
        "introspection_endpoint": format!("{issuer}/introspect"),
        "jwks_uri": format!("{issuer}/jwks"),
    });
    let metadata = answers.get("metadata").cloned().unwrap_or(metadata);
    Router::new()
        .route("/.well-known/openid-configuration", get(|| async { Json(metadata) }))
        .route("/introspect", post(fixed("introspect")))
        .route("/jwks", get(fixed("jwks")))
        .route("/token", post(|| async { (StatusCode::BAD_REQUEST, Json(refusal)) }))
}

/// Runs `ask` as a traveller in a region that gives these responses.
async fn in_region<T>(
    answers: Value,
    ask: impl AsyncFnOnce(&JourneyContext<'_>, &Endpoints) -> Result<T, JourneyError>,
) -> Result<T, JourneyError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let server = Server {
        service: fake_region(&issuer, &answers),
        tls: Tls::Plain,
        limits: Limits::public(),
        meters: Metrics::new().connections("test"),
    };
    let client = |id| Credentials { id, secret: zeroize::Zeroizing::new("secret".to_owned()) };
    let [gateway, introspector] = ["orders-gateway", "introspector"].map(client);
    let client = |id| KeyClient { id, key: Es256Key::generate().unwrap() };
    let [orders, billing] = ["orders-api", "billing-api"].map(client);
    let clients = Clients { gateway, introspector, orders, billing };
    let directory = tempfile::tempdir().unwrap();
    let file = RegionFile::new(REGIONS[0], "http://127.0.0.1:1").unwrap();
    let program = Program(Node::new(directory.path(), "/usr/bin/exequatur", file).unwrap());
    let http = HttpClient::new(None).unwrap();
    let layout = Layout { issuer, authority: None, ..testing::layout() };
    let traveller = JourneyContext {
        http: &http,
        program: &program,
        layout: &layout,
        mint_url: "http://127.0.0.1:1/mint",
        clients: &clients,
        abroad: &[],
        seams: &testing::seams(),
    };
    tokio::select! {
        _ = server.serve(listener, std::future::pending()) => panic!("the server ended"),
        result = async {
            let endpoints = traveller.discover().await?;
            ask(&traveller, &endpoints).await
        } => result,
    }
}

#[tokio::test]
async fn a_token_that_is_active_after_its_revocation_ends_the_journey() {
    let answers = json!({ "introspect": { "active": true } });
    let result = in_region(answers, async |traveller, endpoints| {
        traveller.introspect(endpoints, "token", false, "after the revocation").await
    });
    assert_eq!(
        result.await.unwrap_err().to_string(),
        "introspection returned `active: true` after the revocation, expected `false`"
    );
}

#[tokio::test]
async fn a_token_that_no_published_key_verifies_ends_the_journey() {
    let result = in_region(json!({ "jwks": { "keys": [] } }), async |traveller, endpoints| {
        traveller.verify(endpoints, &testing::journey().exchange.access_token).await
    });
    let error = result.await.map(|_| ()).unwrap_err();
    assert!(matches!(error, JourneyError::Unverified { whose: "regional", .. }), "{error}");
}

#[tokio::test]
async fn metadata_of_another_issuer_ends_the_journey() {
    let answers = json!({ "metadata": { "issuer": "https://elsewhere.example" } });
    let error = in_region(answers, async |_, _| Ok(())).await.unwrap_err();
    assert!(error.to_string().ends_with("without the region's issuer"), "{error}");
}

#[tokio::test]
async fn a_refused_exchange_ends_the_journey_with_the_region_s_reason() {
    let answers = json!({ "refusal": { "error": "invalid_target" } });
    let result = in_region(answers, async |traveller, endpoints| {
        traveller.exchange(endpoints, "token").await
    });
    let error = result.await.map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("400") && error.contains("invalid_target"), "{error}");
}

#[tokio::test]
async fn the_error_id_is_the_end_of_the_error_uri() {
    let answers = json!({ "refusal": {
        "error": "invalid_request",
        "error_description": "Fixed text.",
        "error_uri": "http://127.0.0.1/errors/home_region_elsewhere",
        "request_id": "r",
    } });
    let refused = in_region(answers, async |traveller, endpoints| {
        traveller.refused(endpoints, "token").await
    });
    let refused = refused.await.map_err(|error| error.to_string()).ok().unwrap();
    assert_eq!(refused.error_id, "home_region_elsewhere");
    assert_eq!(refused.home_issuer, None);
}

#[tokio::test]
async fn a_revocation_endpoint_that_metadata_may_not_name_is_below_the_issuer() {
    let revocation = in_region(json!({}), async |traveller, endpoints| {
        assert_eq!(endpoints.revocation, format!("{}/revoke", traveller.layout.issuer));
        Ok(())
    });
    revocation.await.unwrap();
}
