//! Tests of DPoP proofs: the published example, and invalid proofs (RFC 9449 section 4.3).

use exequatur_core::refusal::RefusalId;
use exequatur_fixtures::{jwt::with, keys::Key};
use exequatur_verify::jose::Algorithm;

use super::*;

const NOW: UnixTime = UnixTime::from_seconds(1_782_000_100);
const TOKEN: &str = "https://eu-central.id.example/token";
/// The example in RFC 9449 section 4.1.
const PUBLISHED: &str = "eyJ0eXAiOiJkcG9wK2p3dCIsImFsZyI6IkVTMjU2IiwiandrIjp7Imt0eSI6IkVDIiwieCI6Imw4dEZyaHgtMzR0VjNoUklDUkRZOXpDa0RscEJoRjQyVVFVZldWQVdCRnMiLCJ5IjoiOVZFNGpmX09rX282NHpiVFRsY3VOSmFqSG10NnY5VERWclUwQ2R2R1JEQSIsImNydiI6IlAtMjU2In19.eyJqdGkiOiItQndDM0VTYzZhY2MybFRjIiwiaHRtIjoiUE9TVCIsImh0dSI6Imh0dHBzOi8vc2VydmVyLmV4YW1wbGUuY29tL3Rva2VuIiwiaWF0IjoxNTYyMjYyNjE2fQ.2-GxA6T8lP4vfrg8v-FdWP0A0zdrj8igiMLvqRMUvwnQg4PtFLbdLXiOSsX0x7NVY-FNyJK70nfbV37xRZT3Lg";

fn keys(byte: u8) -> Versions<DigestKey> {
    Versions::only(DigestKey::new(&[byte; 32]))
}

fn facts(nonces: &Versions<DigestKey>) -> ProofFacts<'_> {
    ProofFacts { method: "POST", uri: TOKEN, now: NOW, nonces }
}

fn claims(changes: &Value) -> Value {
    let claims = json!({
        "jti": "1", "htm": "POST", "htu": TOKEN, "iat": NOW, "nonce": nonce(&keys(1), NOW),
    });
    with(&claims, changes)
}

/// Checks proofs, and returns only the id of a refusal.
fn checked(proofs: &[&str], facts: &ProofFacts<'_>) -> Result<Option<ProvedKey>, RefusalId> {
    prove(proofs, facts).map_err(|refusal| refusal.id)
}

fn proved(header: &Value, changes: &Value) -> Result<Option<ProvedKey>, RefusalId> {
    checked(&[&Key::ec().sign_proof(header, &claims(changes))], &facts(&keys(1)))
}

#[test]
fn rfc_example_proof_parses_but_lacks_our_nonce() {
    let nonces = keys(1);
    let facts = ProofFacts {
        method: "POST",
        uri: "https://server.example.com/token",
        now: UnixTime::from_seconds(1_562_262_616),
        nonces: &nonces,
    };
    assert_eq!(checked(&[PUBLISHED], &facts), Err(refusal::PROOF_NONCE_NEEDED));
    let proof = Proof::read(PUBLISHED).unwrap();
    assert_eq!(proof.key.as_str(), "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I");
}

#[test]
fn a_proof_binds_to_its_key_and_is_used_once() {
    let client = Key::ec();
    let proof = |jti: &str| {
        let proof = client.sign_proof(&json!({}), &claims(&json!({"jti": jti})));
        prove(&[&proof], &facts(&keys(1))).unwrap().unwrap()
    };
    let one = proof("1");
    let again = proof("1");
    let two = proof("2");
    assert_eq!(one.confirmation, Confirmation::Key(client.public().thumbprint()));
    let used = |key: &ProvedKey| key.replay.unwrap().key;
    assert_eq!(used(&one), used(&again));
    assert_ne!(used(&one), used(&two));
    let other = proved(&json!({}), &json!({})).unwrap().unwrap();
    assert_ne!(used(&other), used(&one), "another client may draw the same `jti`");
    assert_eq!(prove(&[], &facts(&keys(1))), Ok(None));
}

#[test]
fn equivalent_urls_match_the_same_endpoint() {
    for same in [
        "https://eu-central.id.example/token",
        "HTTPS://EU-Central.id.example:443/token",
        "https://eu-central.id.example/token?x=1#y",
    ] {
        assert!(proved(&json!({}), &json!({"htu": same})).is_ok(), "{same}");
    }
}

#[test]
fn the_time_of_a_proof_may_have_a_fraction() {
    let now = NOW.seconds() as f64;
    for time in [now, now + 0.25, now - 299.5] {
        assert!(proved(&json!({}), &json!({"iat": time})).is_ok(), "{time}");
    }
}

#[test]
fn invalid_proofs_are_refused() {
    let now = NOW.seconds();
    for change in [
        json!({"jti": null}),
        json!({"jti": ""}),
        json!({"jti": 1}),
        json!({"jti": "x".repeat(513)}),
        json!({"htm": null}),
        json!({"htm": "GET"}),
        json!({"htm": "post"}),
        json!({"htu": null}),
        json!({"htu": "https://us-east.id.example/token"}),
        json!({"htu": "https://eu-central.id.example/introspect"}),
        json!({"htu": "https://eu-central.id.example:8443/token"}),
        json!({"htu": "http://eu-central.id.example/token"}),
        json!({"htu": "/token"}),
        json!({"iat": null}),
        json!({"iat": "1"}),
        json!({"iat": now - 301}),
        json!({"iat": now + 301}),
    ] {
        assert_eq!(proved(&json!({}), &change), Err(refusal::PROOF_INVALID), "{change}");
    }
    let jwk = Key::ec().public().to_jwk(Algorithm::Es256);
    let private = with(&jwk, &json!({"d": "AQ"}));
    for header in [
        json!({"typ": null}),
        json!({"typ": "JWT"}),
        json!({"alg": "none"}),
        json!({"alg": "HS256"}),
        json!({"alg": "RS256"}),
        json!({"jwk": null}),
        json!({"jwk": "x"}),
        json!({"jwk": jwk}),
        json!({"jwk": private}),
        json!({"jwk": {"kty": "oct", "k": "AQ"}}),
        json!({"crit": ["x"]}),
    ] {
        assert_eq!(proved(&header, &json!({})), Err(refusal::PROOF_INVALID), "{header}");
    }
    let proof = Key::ec().sign_proof(&json!({}), &claims(&json!({})));
    let nonces = keys(1);
    assert_eq!(checked(&[&proof, &proof], &facts(&nonces)), Err(refusal::PROOF_INVALID));
    assert_eq!(checked(&["no proof"], &facts(&nonces)), Err(refusal::PROOF_INVALID));
    assert!(prove(&[&proof], &facts(&nonces)).is_ok());
}

#[test]
fn refusal_cause_names_the_invalid_proof_member() {
    for (header, changes, cause) in [
        (json!({"typ": "JWT"}), json!({}), "`typ` is not `dpop+jwt`"),
        (json!({}), json!({"htm": "GET"}), "`htm` is not the method of the request"),
        (json!({}), json!({"htu": "/token"}), "`htu` is not `https://eu-central.id.example/token`"),
        (json!({}), json!({"iat": null}), "`iat` is missing or is not a number"),
        (json!({}), json!({"iat": 1}), "`iat` differs from this node's clock by more than 300 s"),
        (json!({}), json!({"jti": ""}), "`jti` is not a text of 1 to 512 bytes"),
    ] {
        let proof = Key::ec().sign_proof(&header, &claims(&changes));
        let refused = prove(&[&proof], &facts(&keys(1))).unwrap_err();
        let found = refused.cause.unwrap().to_string();
        assert!(found.starts_with(cause), "{found}");
    }
}

#[test]
fn service_proof_binds_request_and_token_without_nonce() {
    let client = Key::ec();
    let token = [7; 32];
    let now = NOW.seconds();
    let request = ProofRequest {
        method: "GET",
        url: "https://shop.example/orders?x=1",
        token: Some(&token),
        now: NOW,
    };
    let sent = |changes: &Value| {
        let claims = json!({
            "jti": "1", "htm": "GET", "htu": "https://shop.example/orders", "iat": now,
            "ath": base64url(&token),
        });
        prove_to_service(&[&client.sign_proof(&json!({}), &with(&claims, changes))], &request)
    };
    for (changes, expires) in [(json!({}), now + 60), (json!({"iat": now - 60}), now)] {
        let proved = sent(&changes).unwrap().unwrap();
        assert_eq!(proved.confirmation, Confirmation::Key(client.public().thumbprint()));
        assert_eq!(proved.replay.unwrap().expires.seconds(), expires);
    }
    for changes in [
        json!({"ath": null}),
        json!({"ath": base64url(&[8; 32])}),
        json!({"htm": "POST"}),
        json!({"htu": "https://shop.example/"}),
        json!({"iat": now - 61}),
        json!({"iat": now + 61}),
        json!({"jti": null}),
    ] {
        let refused = sent(&changes).unwrap_err();
        assert_eq!(refused.id, refusal::PROOF_INVALID, "{changes}");
        let cause = refused.cause.unwrap().to_string();
        assert!(!cause.contains("shop.example"), "the cause has a value of the request: {cause}");
    }
    assert_eq!(prove_to_service(&[], &request), Ok(None));
}

#[test]
fn foreign_or_expired_nonce_is_refused() {
    let made = |seconds| nonce(&keys(1), UnixTime::from_seconds(NOW.seconds() + seconds - 300));
    for (nonce, good) in [
        (made(300), true),
        (made(1), true),
        (made(0), false),
        (made(600), true),
        (made(601), false),
        (nonce(&keys(2), NOW), false),
        (String::new(), false),
        ("AAAA".to_owned(), false),
        (format!("{}A", made(300)), false),
    ] {
        let result = proved(&json!({}), &json!({"nonce": nonce}));
        let needed = result == Err(refusal::PROOF_NONCE_NEEDED);
        assert_eq!((result.is_ok(), needed), (good, !good), "{nonce}");
    }
    assert_eq!(proved(&json!({}), &json!({"nonce": null})), Err(refusal::PROOF_NONCE_NEEDED));
}

#[test]
fn a_bound_token_requires_proof_of_its_key() {
    let key = proved(&json!({}), &json!({})).unwrap().unwrap();
    let bound = |cnf: Value| KeyBinding::from_claims(json!({"cnf": cnf}).as_object().unwrap());
    let ours = bound(key.confirmation.to_claim());
    assert!(ours.is_held(Some(&key)) && !ours.is_held(None));
    assert!(!bound(json!({"jkt": "other"})).is_held(Some(&key)));
    for other in [
        json!(null),
        json!({}),
        json!({"x5t#S256": "AA"}),
        json!({"jkt": key.confirmation.to_claim()["jkt"], "x5t#S256": "AA"}),
        json!({"jkt": 1}),
    ] {
        assert!(!bound(other.clone()).is_held(Some(&key)), "{other}");
    }
    assert!(KeyBinding::from_claims(&Map::new()).is_held(None));
}

#[test]
fn certificate_bound_token_needs_its_certificate_and_bearer_scheme() {
    let of = |byte| ProvedKey {
        confirmation: Confirmation::from_certificate_digest(&[byte; 32]),
        replay: None,
    };
    let claim = of(1).confirmation.to_claim();
    assert_eq!(claim, json!({"x5t#S256": base64url(&[1; 32])}));
    let bound = KeyBinding::from_claims(json!({"cnf": claim}).as_object().unwrap());
    assert!(bound.is_held(Some(&of(1))) && !bound.is_held(Some(&of(2))) && !bound.is_held(None));
    assert_eq!(token_type(bound.to()), "Bearer");
    let key = proved(&json!({}), &json!({})).unwrap().unwrap();
    assert_eq!(token_type(Some(&key.confirmation)), "DPoP");
    assert!(!bound.is_held(Some(&key)));
}

#[test]
fn unknown_members_of_a_confirmation_are_ignored() {
    let bound = |cnf: Value| KeyBinding::from_claims(json!({"cnf": cnf}).as_object().unwrap());
    let key = KeyBinding::To(Confirmation::Key(KeyId::new("a")));
    assert_eq!(bound(json!({"jkt": "a", "kc-jkt-type": "DPoP"})), key);
    assert_eq!(bound(json!({"jkt": "a", "x5t#S256": null})), key);
    for other in [json!({"kc-jkt-type": "DPoP"}), json!({"jkt": "a", "jwk": {}})] {
        assert_eq!(bound(other), KeyBinding::Otherwise);
    }
}
