//! Credentials as only a request can have them (RFC 6749 section 2.3), and assertions that come back.

use std::sync::Barrier;

use exequatur_testkit::{
    Lab, MARKER,
    case::{Case, Expectation, case, granted, refused, stranger},
    http::basic,
    jwt::{Jwt, assertion},
    keys::Key,
    lab::{INTROSPECT, REVOKE, TOKEN},
    region::{ISSUER, OTHER_ISSUER, SECRET, Variation},
    request::OAuthRequest,
};
use serde_json::json;

const MISSING: &str = "client_authentication_missing";
const FAILED: &str = "client_authentication_failed";
const REPEATED: &str = "client_authentication_repeated";
const AUDIENCE: &str = "client_assertion_audience";
const REPLAYED: &str = "client_assertion_replayed";

#[test]
fn a_request_without_valid_credentials_is_refused() {
    let lab = Lab::start();
    let mut cases = credentials(&lab);
    cases.extend(other_endpoints(&lab));
    lab.judge(&cases, 0);
}

/// Go's x/oauth2 repeats a refused request in this way, and reports only the second answer.
#[test]
fn a_repetition_with_the_secret_in_the_body_gets_the_same_answer() {
    let lab = Lab::start();
    let in_body = |request: OAuthRequest, secret: &str| {
        lab.send(&request.anonymous().set("client_id", "gateway").set("client_secret", secret))
    };
    for (name, expected) in [
        ("scope", "scope_unknown"),
        ("subject_token", "subject_token_malformed"),
        ("audience", "target_unknown"),
    ] {
        let wrong = || request(&lab).set(name, MARKER);
        assert_eq!(lab.send(&wrong()).error_id(), expected);
        assert_eq!(in_body(wrong(), SECRET).error_id(), expected);
        assert_eq!(in_body(wrong(), MARKER).error_id(), FAILED);
    }
    // If the first request was refused for a passing reason, the second one gets the token.
    assert_eq!(in_body(request(&lab), SECRET).status, 200);
}

#[test]
fn client_rotates_its_published_keys() {
    let mut lab = Lab::prepare(Variation { publisher: true, ..Variation::default() });
    let publish = |lab: &Lab, key: &Key, kid: &str| {
        lab.pages.put("/publisher/jwks", &json!({"keys": [key.published(kid, "ES256")]}));
    };
    let first = &Key::ec();
    let second = &Key::ec();
    publish(&lab, first, "one");
    lab.initialise();
    lab.run();
    let asked = |lab: &Lab, key: &Key, kid: &str| {
        let assertion = assertion("publisher", ISSUER, lab.clock.seconds(), &lab.jti());
        let assertion = assertion.header("kid", kid).sign(key);
        let answer = lab.send(&request(lab).anonymous().assertion(&assertion));
        (answer.status, answer.member("error_uri").rsplit('/').next().unwrap().to_owned())
    };
    let refused = |status: u16, reason: &str| (status, reason.to_owned());
    assert_eq!(asked(&lab, first, "one").0, 200);
    assert_eq!(asked(&lab, second, "one"), refused(401, FAILED));
    publish(&lab, second, "one");
    lab.clock.advance(1);
    let unknown = refused(503, "client_keys_unavailable");
    assert_eq!(asked(&lab, second, "one"), refused(401, FAILED), "no fetch is allowed yet");
    assert_eq!(asked(&lab, second, "other"), unknown, "this key id waits for a fetch");
    lab.clock.advance(29);
    assert_eq!(asked(&lab, second, "one").0, 200, "a new key may have the id of the old one");
    publish(&lab, second, "two");
    lab.clock.advance(60);
    assert_eq!(asked(&lab, second, "two").0, 200, "a key that is not known is looked for");
    assert_eq!(asked(&lab, first, "one"), refused(401, FAILED), "the first is gone");
    lab.pages.set_down(true);
    lab.clock.advance(60);
    assert_eq!(asked(&lab, first, "three"), unknown);
    assert_eq!(asked(&lab, second, "two").0, 200, "a key that is known is enough");
}

fn request(lab: &Lab) -> OAuthRequest {
    lab.exchange(&lab.subject_token())
}

/// Ways in which only a request can have credentials; the unit tests of `collect` have the others.
fn credentials(lab: &Lab) -> Vec<Case> {
    let two_headers = request(lab).header("Authorization", &basic("single", SECRET));
    let mut cases = vec![
        granted(
            "the scheme in small letters",
            request(lab).authorization(&basic("gateway", SECRET).replace("Basic", "basic")),
        ),
        stranger("two headers", two_headers, REPEATED),
        stranger(
            "Bearer",
            request(lab).authorization(&format!("Bearer {MARKER}")),
            "client_authentication_scheme",
        ),
        stranger("no id", request(lab).anonymous().set("client_secret", SECRET), FAILED),
    ];
    for name in ["client_id", "client_secret", "client_assertion", "client_assertion_type"] {
        let request = request(lab).anonymous().add(name, MARKER).add(name, MARKER);
        cases.push(stranger(format!("{name} twice"), request, "parameter_repeated"));
    }
    cases
}

fn other_endpoints(lab: &Lab) -> Vec<Case> {
    let mut cases = Vec::new();
    for (path, missing) in [(INTROSPECT, "introspection_unauthenticated"), (REVOKE, MISSING)] {
        let base = || OAuthRequest::new(path).set("token", &lab.subject_token());
        let forged = lab.assertion().sign(&lab.keys.unknown_es);
        let elsewhere = lab.assertion().header("kid", "signer-es").claim("aud", OTHER_ISSUER);
        let elsewhere = elsewhere.sign(&lab.keys.signer_es);
        for (name, request, id) in [
            ("no credentials", base(), missing),
            ("no token either", base().remove("token"), missing),
            ("a wrong secret", base().basic("watcher", MARKER), FAILED),
            ("a forged assertion", base().assertion(&forged), FAILED),
            ("an assertion for elsewhere", base().assertion(&elsewhere), AUDIENCE),
            ("two ways", base().basic("watcher", SECRET).set("client_secret", SECRET), REPEATED),
        ] {
            cases.push(stranger(format!("{path}: {name}"), request, id));
        }
    }
    cases
}

#[test]
fn assertion_is_single_use_regardless_of_outcome() {
    let lab = Lab::start();
    let signed = || lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let granted_once = signed();
    let refused_once = signed();
    let introspected = signed();
    let revoked = signed();
    let wrong_scope = || request(&lab).set("scope", MARKER);
    let introspect = |assertion: &str| lab.introspect(MARKER).assertion(assertion);
    let revoke = |assertion: &str| lab.revoke(MARKER).assertion(assertion);
    let authenticated = Some("client_authenticated");
    let cases = [
        granted("first", request(&lab).assertion(&granted_once)),
        refused("again", request(&lab).assertion(&granted_once), REPLAYED),
        refused("a third time", request(&lab).assertion(&granted_once), REPLAYED),
        refused("again, elsewhere", introspect(&granted_once), REPLAYED),
        refused(
            "for a scope that is not allowed",
            wrong_scope().assertion(&refused_once),
            "scope_unknown",
        ),
        refused("after a refused request", request(&lab).assertion(&refused_once), REPLAYED),
        case("to introspect", introspect(&introspected), Expectation::Inactive(authenticated)),
        refused("to introspect again", introspect(&introspected), REPLAYED),
        refused("to exchange after that", request(&lab).assertion(&introspected), REPLAYED),
        case("to revoke", revoke(&revoked), Expectation::Empty(authenticated)),
        refused("to revoke again", revoke(&revoked), REPLAYED),
    ];
    lab.judge(&cases, 0);
}

/// Many client libraries repeat the request with the nonce and the same assertion.
#[test]
fn an_assertion_is_still_valid_when_only_the_nonce_of_a_proof_was_missing() {
    let lab = Lab::start();
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let key = Key::ec();
    let ask = |nonce: &str| {
        let proof = Jwt {
            header: json!({"alg": "ES256", "typ": "dpop+jwt", "jwk": key.jwk()}),
            payload: json!({"htm": "POST", "htu": format!("{ISSUER}/token"), "jti": lab.jti(),
                            "iat": lab.clock.seconds(), "nonce": nonce}),
        };
        lab.send(&request(&lab).assertion(&assertion).header("DPoP", &proof.sign(&key)))
    };
    let asked = ask("");
    assert_eq!((asked.status, asked.error_id()), (400, "proof_nonce_needed"));
    let nonce = asked.header("dpop-nonce");
    assert_eq!(ask(nonce).member("token_type"), "DPoP");
    assert_eq!(ask(nonce).error_id(), REPLAYED);
}

#[test]
fn one_of_fifty_concurrent_assertion_uses_succeeds() {
    const AT_ONCE: usize = 50;
    let mut lab = Lab::start();
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let request = request(&lab).assertion(&assertion).http();
    let address = lab.public();
    let barrier = Barrier::new(AT_ONCE);
    let answers: Vec<_> = std::thread::scope(|scope| {
        let send = || {
            barrier.wait();
            request.send(address)
        };
        let senders: Vec<_> = (0..AT_ONCE).map(|_| scope.spawn(send)).collect();
        senders.into_iter().map(|sender| sender.join().unwrap()).collect()
    });
    let passed = answers.iter().filter(|answer| answer.status == 200).count();
    let replayed = answers.iter().filter(|answer| answer.error_id() == REPLAYED).count();
    assert_eq!((passed, replayed), (1, AT_ONCE - 1), "{answers:?}");
    let log = lab.stop();
    assert_eq!(log.with_event("token_authorized").len(), 1);
    assert_eq!(log.with_event("refused").len(), AT_ONCE - 1);
}

#[test]
fn an_assertion_stays_used_over_a_restart_and_a_change_of_endpoint() {
    let mut lab = Lab::start();
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    assert_eq!(lab.send(&request(&lab).assertion(&assertion)).status, 200);
    lab.restart(Variation::default());
    for again in [request(&lab), lab.introspect(MARKER), lab.revoke(MARKER)] {
        let answer = lab.send(&again.assertion(&assertion));
        assert_eq!((answer.status, answer.error_id()), (401, REPLAYED));
    }
}

#[test]
fn only_a_valid_signature_reveals_what_an_assertion_lacks() {
    let lab = Lab::start();
    for (change, expected) in [
        (json!({"jti": null}), "`jti` of the assertion is missing"),
        (json!({"jti": 7}), "`jti` of the assertion is not a text"),
        (json!({"exp": null}), "`exp` is missing"),
        (json!({"exp": 1, "iat": null}), "`exp` has passed"),
        (json!({"sub": null}), "`sub` of the assertion"),
        (json!({"sub": "lenient"}), "`sub` of the assertion"),
        (json!({"aud": OTHER_ISSUER}), ISSUER),
        (json!({"aud": format!("{ISSUER}/token")}), "`assertion_audience`"),
    ] {
        let jwt = lab.assertion().header("kid", "signer-es").with(&change);
        let send = |key: &Key| lab.send(&request(&lab).assertion(&jwt.sign(key)));
        let signed = send(&lab.keys.signer_es);
        assert_eq!(signed.status, 401, "{change}");
        assert!(signed.member("error_description").contains(expected), "{change}: {signed:?}");
        let forged = send(&lab.keys.unknown_es);
        assert_eq!(forged.member("error_description"), "Client authentication failed.", "{change}");
    }
}

#[test]
fn failed_authentication_spends_no_assertion() {
    let mut lab = Lab::start();
    let jwt = lab.assertion().header("kid", "signer-es");
    let send = |lab: &Lab, assertion: &str| lab.send(&request(lab).assertion(assertion));
    // Each of these has the id of the assertion that comes after.
    for forged in [
        jwt.sign(&lab.keys.unknown_es),
        jwt.clone().claim("aud", OTHER_ISSUER).sign(&lab.keys.signer_es),
        jwt.clone().claim("exp", 1).sign(&lab.keys.signer_es),
        jwt.clone().header("typ", "at+jwt").sign(&lab.keys.signer_es),
        format!("{}=", jwt.sign(&lab.keys.signer_es)),
    ] {
        assert_eq!(send(&lab, &forged).status, 401);
    }
    assert_eq!(send(&lab, &jwt.sign(&lab.keys.signer_es)).status, 200);
    let id = jwt.payload["jti"].as_str().unwrap();
    let other = assertion("lenient", ISSUER, lab.clock.seconds(), id).header("kid", "lenient-es");
    let other = send(&lab, &other.sign(&lab.keys.lenient_es));
    assert_eq!(other.status, 200, "another client's assertion may have the same id: {other:?}");
    // Signed again, it is still the same assertion: the id counts, not the text.
    let again = send(&lab, &jwt.claim("exp", lab.clock.seconds() + 30).sign(&lab.keys.signer_es));
    assert_eq!(again.error_id(), REPLAYED);
    lab.stop();
}

#[test]
fn removed_client_is_refused_and_its_tokens_inactive() {
    let mut lab = Lab::start();
    let token = lab.issued();
    assert!(lab.is_active(&token));
    lab.restart(Variation { without_gateway: true, ..Variation::default() });
    assert_eq!(lab.send(&lab.introspect(&token)).body, r#"{"active":false}"#);
    let introspection = OAuthRequest::new(INTROSPECT).basic("gateway", SECRET).set("token", &token);
    for request in [
        request(&lab),
        introspection,
        lab.revoke(&token),
        OAuthRequest::new(TOKEN).basic("gateway", SECRET),
    ] {
        let answer = lab.send(&request);
        assert_eq!((answer.status, answer.error_id()), (401, FAILED));
    }
    assert_eq!(lab.stop().counted(FAILED), 4);
}
