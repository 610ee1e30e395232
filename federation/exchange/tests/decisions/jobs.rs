//! Jobs whose `sub` changes with each run, and platforms that choose audience and age themselves.

use exequatur_core::oauth::CLIENT_ASSERTION_JWT_BEARER;
use exequatur_exchange::authenticate::{ClientCredentials, authenticate};
use serde_json::{Value, json};

use super::world::{ISSUER, NOW, ORDERS, PARTNER, World, signed_by, with};

/// Returns a region whose client `job` authenticates with tokens of a platform.
fn world(provider: &str, auth: &str) -> World {
    let line = format!("issuer     = \"{PARTNER}\"\nalgorithms = [\"EdDSA\"]\n");
    let client = format!(
        "[[client]]\nid = \"job\"\nauth = {{ provider = \"partner\", {auth} }}\n\
         grants = [\"client-credentials\"]\nresources = [\"{ORDERS}\"]\n"
    );
    World::edited(&line, &format!("{line}preset = \"workload\"\n{provider}\n{client}"))
}

/// Returns the refusal of a changed token, or nothing.
fn refusal(world: &World, change: &Value) -> &'static str {
    let claims = json!({
        "iss": PARTNER, "aud": ISSUER, "iat": NOW, "exp": NOW + 300, "pipeline_id": 7,
        "sub": "organization:acme:pipeline:shop:commit:9f31", "protected": true,
    });
    let credentials = ClientCredentials::Assertion {
        kind: CLIENT_ASSERTION_JWT_BEARER.to_owned(),
        assertion: signed_by(PARTNER, &json!({}), &with(&claims, change)).into(),
        client_id: None,
        published: world.keys.get(PARTNER).cloned().map(Into::into),
    };
    authenticate(&world.policy, &credentials, world.now)
        .map_or_else(|refusal| refusal.id.as_str(), |_| "")
}

#[test]
fn a_prefix_accepts_every_run_of_one_pipeline() {
    let world = world("", "subject_prefix = \"organization:acme:pipeline:shop:\"");
    for (change, expected) in [
        (json!({}), ""),
        (json!({"sub": "organization:acme:pipeline:shop:commit:77aa"}), ""),
        (
            json!({"sub": "organization:acme:pipeline:shop-2:commit:9f31"}),
            "client_authentication_failed",
        ),
        (json!({"sub": "x:organization:acme:pipeline:shop:"}), "client_authentication_failed"),
        (json!({"auth_time": NOW}), "client_authentication_failed"),
        (json!({"iss": null}), "client_authentication_failed"),
    ] {
        assert_eq!(refusal(&world, &change), expected, "{change}");
    }
}

#[test]
fn conditions_replace_the_subject_and_compare_numbers_as_numbers() {
    for (id, flag) in [("7", "true"), ("\"7\"", "\"true\"")] {
        let conditions = format!(
            "required_claims = [{{ at = \"/pipeline_id\", one_of = [{id}, \"9007199254740992\"] }}, \
             {{ at = \"/protected\", equals = {flag} }}]"
        );
        let world = world("", &conditions);
        for same in [json!(7), json!(7.0), json!("7"), json!(9_007_199_254_740_992_u64)] {
            assert_eq!(refusal(&world, &json!({"pipeline_id": same, "sub": "any"})), "", "{same}");
        }
        let inexact = json!(9_007_199_254_740_992.0);
        for other in [json!(70), json!(7.5), json!("07"), json!([7]), json!(null), inexact] {
            let found = refusal(&world, &json!({"pipeline_id": other}));
            assert_eq!(found, "client_assertion_claims", "{other}");
        }
        assert_eq!(refusal(&world, &json!({"protected": false})), "client_assertion_claims");
    }
}

#[test]
fn audience_and_age_are_settings_of_the_provider() {
    const FIXED: &str = "api://AzureADTokenExchange";
    let auth = "subject_prefix = \"organization:acme:\"";
    let set = world(
        &format!("client_assertion = {{ audience = [\"{FIXED}\"], age_max = \"3h\" }}"),
        auth,
    );
    let audience = "client_assertion_audience";
    let time = "client_assertion_time";
    for (change, by_default, expected) in [
        (json!({}), "", ""),
        (json!({"aud": FIXED}), audience, ""),
        (json!({"aud": [FIXED, "other"]}), audience, audience),
        (json!({"iat": NOW - 10_800}), time, ""),
        (json!({"iat": NOW - 10_801}), time, time),
    ] {
        assert_eq!(refusal(&world("", auth), &change), by_default, "{change}");
        assert_eq!(refusal(&set, &change), expected, "{change}");
    }
}
