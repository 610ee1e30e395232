//! Introspection (RFC 7662, RFC 9701). The answer is `{"active":false}` without any other member if the
//! client may not read the token, or if it is not a valid token of this region.

use exequatur_testkit::{
    Lab, MARKER,
    case::{Case, Expectation, case, inactive, refused, stranger},
    jwt::{Jwt, header_of, parts, payload_of, with},
    lab::INTROSPECT,
    region::{ISSUER, ORDERS, SECRET},
    request::OAuthRequest,
};
use exequatur_verify::jose::base64url;
use serde_json::json;

const SIGNED: &str = "application/token-introspection+jwt";

#[test]
fn invalid_or_foreign_tokens_are_only_inactive() {
    let lab = Lab::start();
    let token = lab.issued();
    let mut cases = texts(&lab, &token);
    cases.extend(signed(&lab, &token));
    cases.extend(unsigned(&lab));
    cases.extend(parameters(&lab, &token));
    lab.judge(&cases, 1);
}

#[test]
fn a_living_token_is_active_until_it_is_revoked_or_expires() {
    let lab = Lab::start();
    let kept = lab.issued();
    let revoked = lab.issued();
    let ask = |token: &str| lab.send(&lab.introspect(token)).json;
    for token in [&kept, &revoked] {
        let answer = ask(token);
        assert_eq!((&answer["active"], &answer["aud"]), (&json!(true), &json!(ORDERS)));
    }
    assert_eq!(lab.send(&lab.revoke(&revoked)).status, 200);
    assert_eq!(ask(&revoked), json!({"active": false}));
    let expires_in = payload_of(&kept)["exp"].as_u64().unwrap() - lab.clock.seconds();
    lab.clock.advance(expires_in - 1);
    assert_eq!(ask(&kept)["active"], json!(true), "a second before its end");
    lab.clock.advance(1);
    assert_eq!(ask(&kept), json!({"active": false}), "at its end");
}

#[test]
fn a_resource_in_the_url_makes_tokens_for_other_resources_inactive() {
    let lab = Lab::start();
    let token = lab.issued();
    let ask =
        |query: &str| lab.send(&lab.introspect(&token).target(&format!("{INTROSPECT}?{query}")));
    for name in ["orders", ORDERS, "https%3A%2F%2Fapi.example%2Forders"] {
        assert_eq!(ask(&format!("resource={name}")).json["active"], json!(true), "{name}");
    }
    // The client may introspect tokens of the first one too.
    for name in ["https://api.example/mail", "unknown"] {
        assert_eq!(ask(&format!("resource={name}")).body, r#"{"active":false}"#, "{name}");
    }
    for query in [
        "resource=",
        "resources=orders",
        "resource=%zz",
        "resource=orders&resource=orders",
        "resource=orders&token=x",
    ] {
        let answer = ask(query);
        assert_eq!(answer.status, 400, "{query}");
        assert!(answer.body.contains("parameter_in_query"), "{query}: {}", answer.body);
    }
}

#[test]
fn signed_response_targets_the_caller_with_distinct_type() {
    let lab = Lab::start();
    let token = lab.issued();
    let answer = lab.send(&lab.introspect(&token).header("Accept", SIGNED));
    let payload = payload_of(&answer.body);
    assert_eq!((&payload["iss"], &payload["aud"]), (&json!(ISSUER), &json!("watcher")));
    assert_eq!(payload["token_introspection"]["active"], json!(true));
    let about_the_answer = lab.send(&lab.introspect(&answer.body));
    assert_eq!(about_the_answer.body, r#"{"active":false}"#);
}

/// One text of each kind that is no token of this region; the tests of `RegionalToken` have the others.
fn texts(lab: &Lab, token: &str) -> Vec<Case> {
    let [header, payload, signature] = parts(token);
    let wider = with(&payload_of(token), &json!({"scope": "admin"})).to_string();
    let forged = Jwt { header: header_of(token), payload: payload_of(token) };
    let forged = forged.header("jku", lab.trap.url("/introspect")).sign(&lab.keys.unknown_es);
    [
        ("nonsense", MARKER.to_owned()),
        ("padding", format!("{token}==")),
        ("no signature", format!("{header}.{payload}.")),
        ("a wider token", format!("{header}.{}.{signature}", base64url(wider.as_bytes()))),
        ("a forged token that says where its key is", forged),
        ("a global token", lab.subject_token()),
    ]
    .map(|(name, text)| inactive(format!("introspect {name}"), lab.introspect(&text)))
    .into()
}

fn signed(lab: &Lab, token: &str) -> Vec<Case> {
    let accepting = |request: OAuthRequest, media: &str| request.header("Accept", media);
    let rather_not = accepting(lab.introspect(MARKER), &format!("{SIGNED};q=0.1"));
    let among_others = accepting(lab.introspect(MARKER).header("Accept", SIGNED), "text/html, */*");
    let by_another = accepting(lab.introspect(token).basic("biller", SECRET), SIGNED);
    [("rather not", rather_not), ("among others", among_others), ("by another", by_another)]
        .map(|(name, request)| {
            case(format!("signed: {name}"), request, Expectation::InactiveSigned)
        })
        .into()
}

/// Not asked for, although it is named.
fn unsigned(lab: &Lab) -> Vec<Case> {
    ["q=0", "charset=utf-8; Q=0.000"]
        .map(|weight| {
            let request = lab.introspect(MARKER).header("Accept", &format!("{SIGNED}; {weight}"));
            inactive(format!("signed: not with {weight}"), request)
        })
        .into()
}

fn parameters(lab: &Lab, token: &str) -> Vec<Case> {
    let assertion = || lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let authenticated = Expectation::Inactive(Some("client_authenticated"));
    let bare = OAuthRequest::new(INTROSPECT);
    vec![
        refused("introspect nothing", lab.introspect("x").remove("token"), "parameter_missing"),
        refused("introspect an empty token", lab.introspect(""), "parameter_missing"),
        refused(
            "introspect two tokens",
            lab.introspect(token).add("token", MARKER),
            "parameter_repeated",
        ),
        inactive(
            "two hints",
            lab.introspect(MARKER).add("token_type_hint", "a").add("token_type_hint", "b"),
        ),
        case("by an assertion", lab.introspect(MARKER).assertion(&assertion()), authenticated),
        stranger("without credentials", bare.set("token", token), "introspection_unauthenticated"),
    ]
}
