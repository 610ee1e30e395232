//! An identity assertion for a server outside the federation, over HTTP: what is in it, the tests of the
//! decision say.

use exequatur_testkit::{
    Lab,
    http::HttpRequest,
    jwt::{header_of, payload_of},
    region::ISSUER,
};
use serde_json::json;

const ASSERTION: &str = "urn:ietf:params:oauth:token-type:id-jag";

#[test]
fn assertion_for_external_server_verifies_with_published_key() {
    let lab = Lab::start();
    let request = lab.exchange(&lab.subject_token()).remove("resource").remove("audience");
    let request = request.set("audience", "https://login.travel.example");
    let answer = lab.send(&request.clone().set("requested_token_type", ASSERTION));
    assert_eq!(answer.status, 200, "{answer:?}");
    let kinds = [answer.member("issued_token_type"), answer.member("token_type")];
    assert_eq!(kinds, [ASSERTION, "N_A"]);
    let token = answer.member("access_token");
    let payload = payload_of(token);
    assert_eq!((&payload["iss"], &payload["client_id"]), (&json!(ISSUER), &json!("exequatur")));
    assert!(payload.get("status").is_none() && payload.get("exq").is_none(), "{payload}");

    let header = header_of(token);
    assert_eq!(header["typ"], "oauth-id-jag+jwt");
    let published = HttpRequest::new("GET", "/eu/jwks").send(lab.public()).json;
    let mut keys = published["keys"].as_array().unwrap().iter();
    assert!(keys.any(|key| key["kid"] == header["kid"]), "{published}");

    // It is no token of this region's: nothing here takes it for one.
    let introspected = lab.send(&lab.introspect(token));
    assert_eq!(introspected.json, json!({"active": false}));
    let as_subject = lab.send(&lab.exchange(token));
    assert!(as_subject.member("error_uri").ends_with("subject_token_kind"), "{as_subject:?}");
}

#[test]
fn the_revocation_of_an_assertion_is_refused_because_it_would_end_nothing() {
    let lab = Lab::start();
    let request = lab.exchange(&lab.subject_token()).remove("resource");
    let request = request.set("audience", "https://login.travel.example");
    let assertion = lab.issued_by(&request.set("requested_token_type", ASSERTION));
    assert_eq!(lab.send(&lab.revoke(&assertion)).error_id(), "token_type_not_revocable");
}
