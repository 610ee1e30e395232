//! Tests that a provider must repeat what a stand-in cannot verify for lack of its keys.

use axum::{body::Body, extract::Request};
use exequatur_platform::telemetry::metrics::Endpoint;
use serde_json::json;

use super::lab::{Lab, files, read};
use crate::facade::pipeline::serve;

const NOTIFIES: &str = "[[provider]]\nlogout_audience = [\"region\"]\n\
    security_events = { audience = [\"https://events.example\"] }\n";

#[tokio::test]
async fn a_provider_without_keys_is_asked_to_send_its_token_again() {
    let at_home = files().replace("[[provider]]\n", NOTIFIES).policy();
    let mut lab = Lab::start().await;
    lab.confirm();
    lab.facade_mut().keyless_providers = at_home.providers.into_values().collect();
    // A stranger must not be told to repeat a token that no repair makes acceptable.
    for (claims, error_id) in [
        (json!({}), "issuer_keys_unavailable"),
        (json!({"iss": "https://stranger.example"}), "not_found"),
    ] {
        let token = lab.provider_token_with("1", &claims);
        let logout = lab.post(Endpoint::Logout, &[("logout_token", &token)], "*/*").await;
        assert_eq!(logout.error_id(), error_id, "{logout:?}");
        for endpoint in [Endpoint::SecurityEvents, Endpoint::GlobalRevocation] {
            let request = Request::post("/").header("authorization", format!("Bearer {token}"));
            let request = request.body(Body::from(token.clone())).unwrap();
            let answer = read(serve(&lab.facade, endpoint, request).await).await;
            assert_eq!(answer.status, logout.status, "{answer:?}");
        }
    }
}
