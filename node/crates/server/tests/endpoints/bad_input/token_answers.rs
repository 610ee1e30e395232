//! What a client reads in the answer to a token request: no more than it needs.

use exequatur_testkit::{
    Lab, MARKER,
    jwt::payload_of,
    region::{ORDERS, OTHER_ISSUER, TREASURY},
};
use serde_json::json;

#[test]
fn token_never_exceeds_subject_token_scopes_or_lifetime() {
    let lab = Lab::start();
    let now = lab.clock.seconds();
    let token = lab.person().claim("scope", "orders:write admin").claim("exp", now + 7);
    let answer = lab.send(&lab.exchange(&token.sign(&lab.keys.es)));
    assert_eq!(answer.json["scope"], "orders:write");
    assert_eq!(answer.json["expires_in"], 7);
    let asked = lab.exchange(&lab.subject_token()).set("scope", "orders:read orders:read");
    assert_eq!(lab.send(&asked).json["scope"], "orders:read");
    let issued = payload_of(answer.member("access_token"));
    assert_eq!(issued["exp"], now + 7);
    assert_eq!(issued["aud"], ORDERS);
    assert!(!issued.to_string().contains(MARKER), "a claim without a rule left: {issued}");
}

#[test]
fn weak_login_gets_a_step_up_hint() {
    let lab = Lab::start();
    let weak = lab.person().claim("acr", "bronze").sign(&lab.keys.es);
    let answer = lab.send(&lab.exchange(&weak).remove("audience").set("resource", TREASURY));
    assert_eq!(answer.member("error"), "insufficient_user_authentication");
    assert_eq!(
        (&answer.json["acr_values"], &answer.json["max_age"]),
        (&json!("silver"), &json!(300))
    );
}

#[test]
fn the_error_for_a_user_of_another_region_adds_only_the_home_issuer() {
    let lab = Lab::start();
    let token = lab.person().claim("region", "us").sign(&lab.keys.es);
    let body = lab.send(&lab.exchange(&token)).json;
    let mut names: Vec<&String> = body.as_object().unwrap().keys().collect();
    names.sort();
    assert_eq!(
        names,
        ["error", "error_description", "error_id", "error_uri", "home_issuer", "request_id"]
    );
    assert_eq!(body["home_issuer"], OTHER_ISSUER);
}
