//! Identity assertions of the global issuer as grants (RFC 7523 section 2.1): one request for each refusal
//! that depends on the client. The tests of the decision have every case.

use exequatur_core::oauth::GRANT_JWT_BEARER;
use exequatur_testkit::{
    Lab, MARKER,
    case::{granted, refused},
    lab::TOKEN,
    region::{ISSUER, ORDERS, SECRET, Variation},
    request::OAuthRequest,
};
use serde_json::{Value, json};

/// A request of the client `bearer` with an assertion that is for it, except for some changes.
fn redeem(lab: &Lab, changes: &Value) -> OAuthRequest {
    let members = json!({"aud": ISSUER, "client_id": "bearer", "resource": ORDERS});
    let assertion = lab.person().header("typ", "oauth-id-jag+jwt").with(&members).with(changes);
    let request = OAuthRequest::new(TOKEN).basic("bearer", SECRET);
    request.set("grant_type", GRANT_JWT_BEARER).set("assertion", &assertion.sign(&lab.keys.es))
}

#[test]
fn an_assertion_is_for_one_client_and_its_key() {
    let mut lab = Lab::prepare(Variation { assertions: true, ..Variation::default() });
    lab.initialise();
    lab.run();
    let cases = [
        granted("its own assertion", redeem(&lab, &json!({}))),
        refused(
            "an assertion for another client",
            redeem(&lab, &json!({"client_id": "gateway"})),
            "grant_of_another_client",
        ),
        refused(
            "an assertion for a key that is not proved",
            redeem(&lab, &json!({"cnf": {"jkt": MARKER}})),
            "grant_bound",
        ),
    ];
    lab.judge(&cases, 0);
}
