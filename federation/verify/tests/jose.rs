//! Tests encodings, keys, tokens and proofs of possession through the public interface.

#![expect(clippy::unwrap_used, reason = "a step of a test that fails should fail the test")]

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_verify::jose::{
    Algorithm, JwsError, KeyId, Proof, ProofRequest, PublicKey, SigningInput, UnverifiedJws,
    VerifiableAlgorithm, base64_padded, base64url, from_base64_padded, from_base64url, sha256,
};
use serde_json::{Map, Value, json};

const NOW: u64 = 1_782_000_000;
const ORDERS: &str = "https://shop.example/orders";

fn pair() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

fn public_key() -> PublicKey {
    let bytes: [u8; 32] = pair().public_key().as_ref().try_into().unwrap();
    PublicKey::ed25519(bytes).unwrap()
}

fn rsa_jwk() -> Map<String, Value> {
    let text = include_str!("../testdata/sha384_and_sha512.json");
    let set: Value = serde_json::from_str(text).unwrap();
    let mut keys = set.get("keys").unwrap().as_array().unwrap().iter().filter_map(Value::as_object);
    keys.find(|jwk| jwk.contains_key("n")).unwrap().clone()
}

/// Returns a token that [`pair`] has signed.
fn signed(header: &Value, claims: &Value) -> String {
    let input = [header, claims].map(|part| base64url(part.to_string().as_bytes())).join(".");
    format!("{input}.{}", base64url(pair().sign(input.as_bytes()).as_ref()))
}

/// Reads a token whose header has this member in addition to `alg`.
fn with_header(name: &str, value: &Value) -> Result<UnverifiedJws, JwsError> {
    UnverifiedJws::parse(&signed(&json!({"alg": "EdDSA", name: value}), &json!({})))
}

#[test]
fn padded_base64_has_the_standard_alphabet_and_one_text_for_a_value() {
    for (bytes, text) in [(vec![], ""), (vec![1], "AQ=="), (vec![0xfb, 0xff], "+/8=")] {
        assert_eq!(base64_padded(&bytes), text);
        assert_eq!(from_base64_padded(text), Some(bytes));
    }
    for text in ["AQ", "AR==", "-_8=", "AQ==\n"] {
        assert_eq!(from_base64_padded(text), None, "{text:?}");
    }
}

#[test]
fn a_key_returns_the_components_of_its_own_type_only() {
    let jwk = rsa_jwk();
    let [n, e] = ["n", "e"].map(|name| from_base64url(jwk[name].as_str().unwrap()).unwrap());
    let rsa = PublicKey::from_jwk(&jwk).unwrap();
    assert_eq!(rsa.rsa_components(), Some((n.as_slice(), e.as_slice())));
    assert_eq!(rsa.ed25519_bytes(), None);
    assert_eq!(public_key().rsa_components(), None);
    assert_eq!(public_key().ed25519_bytes().unwrap().as_slice(), pair().public_key().as_ref());
}

#[test]
fn the_type_of_a_key_determines_its_signing_algorithms() {
    // The point with x = 5 is on the curve.
    let mut point = [0; 33];
    point[0] = 0x02;
    point[32] = 5;
    for (key, algorithms) in [
        (PublicKey::p256_from_point(&point).unwrap(), vec![Algorithm::Es256]),
        (public_key(), vec![Algorithm::EdDsa]),
        (PublicKey::from_jwk(&rsa_jwk()).unwrap(), vec![Algorithm::Ps256, Algorithm::Rs256]),
    ] {
        assert_eq!(key.signing_algorithms(), algorithms.as_slice());
    }
}

#[test]
fn an_issued_token_is_the_compact_form_of_what_was_signed() {
    let claims = json!({"sub": "ada"});
    let input = SigningInput::new(Algorithm::EdDsa, "at+jwt", &KeyId::new("one"), &claims).unwrap();
    let expected = signed(&json!({"alg": "EdDSA", "typ": "at+jwt", "kid": "one"}), &claims);
    let (expected_input, _) = expected.rsplit_once('.').unwrap();
    assert_eq!(input.as_bytes(), expected_input.as_bytes());
    assert_eq!(input.digest(), sha256(expected_input.as_bytes()));
    let token = input.with_signature(pair().sign(input.as_bytes()).as_ref());
    assert_eq!(token.as_str(), expected);
}

#[test]
fn a_token_is_read_as_it_was_sent() {
    let claims = json!({"iss": "https://id.example", "sub": "ada"});
    let text = signed(&json!({"alg": "EdDSA", "typ": "JWT", "kid": "one"}), &claims);
    let token = UnverifiedJws::parse(&text).unwrap();
    assert_eq!(token.verify(&public_key(), Algorithm::EdDsa), Ok(()));
    assert_eq!((token.typ(), token.kid()), (Some("JWT"), Some("one")));
    assert_eq!(token.payload(), claims.as_object().unwrap());
    assert_eq!(token.shared_payload().as_ref(), token.payload());
    assert_eq!(token.digest(), sha256(text.as_bytes()));
}

#[test]
fn types_are_compared_in_lower_case_and_without_the_prefix_application() {
    for (typ, expected) in [
        (json!("at+jwt"), Some("at+jwt")),
        (json!("Application/AT+JWT"), Some("at+jwt")),
        (json!("text/at+jwt"), Some("text/at+jwt")),
        (Value::Null, None),
    ] {
        assert_eq!(with_header("typ", &typ).unwrap().short_typ().as_deref(), expected, "{typ}");
    }
}

#[test]
fn kid_and_typ_are_texts_of_at_most_256_bytes() {
    for name in ["kid", "typ"] {
        for (value, expected) in [
            (json!("a".repeat(256)), None),
            (Value::Null, None),
            (json!("a".repeat(257)), Some(JwsError::HeaderMemberTooLong)),
            (json!(7), Some(JwsError::HeaderMember)),
        ] {
            assert_eq!(with_header(name, &value).err(), expected, "{name}: {value}");
        }
    }
}

#[test]
fn the_error_for_an_unknown_algorithm_names_the_supported_ones() {
    let error = UnverifiedJws::parse(&signed(&json!({"alg": "HS256"}), &json!({}))).unwrap_err();
    assert_eq!(error, JwsError::AlgorithmUnknown);
    for algorithm in VerifiableAlgorithm::ALL {
        assert!(error.to_string().contains(algorithm.as_str()), "{error}");
    }
}

/// Returns a proof of possession of [`pair`].
fn signed_proof(typ: &str, claims: &Value) -> String {
    let jwk = public_key().to_jwk(Algorithm::EdDsa);
    signed(&json!({"alg": "EdDSA", "typ": typ, "jwk": jwk}), claims)
}

#[test]
fn a_proof_has_its_own_type_and_names_its_key_and_nonce() {
    let claims = json!({"nonce": "n-1"});
    let proof = Proof::read(&signed_proof("dpop+jwt", &claims)).unwrap();
    assert_eq!(proof.key, public_key().thumbprint());
    assert_eq!(proof.nonce(), Some("n-1"));
    let untyped = Proof::read(&signed_proof("JWT", &claims));
    assert_eq!(untyped.err().map(|error| error.member), Some("`typ`"));
}

#[test]
fn a_proof_holds_only_for_its_request_and_its_time() {
    let token = sha256(b"token");
    let now = UnixTime::from_seconds(NOW);
    let request = ProofRequest { method: "GET", url: ORDERS, token: Some(&token), now };
    let apart_max = Ttl::from_seconds(60);
    let valid =
        json!({"htm": "GET", "htu": ORDERS, "ath": base64url(&token), "iat": NOW, "jti": "p-1"});
    let proof = Proof::read(&signed_proof("dpop+jwt", &valid)).unwrap();
    assert_eq!(proof.check(&request, apart_max), Ok(("p-1", now)));
    // Each claim with another value, and whether the proof is still accepted.
    for (name, value, is_accepted) in [
        ("htm", json!("POST"), false),
        ("htm", Value::Null, false),
        ("htu", json!("https://shop.example/refunds"), false),
        ("htu", Value::Null, false),
        ("ath", json!(base64url(&sha256(b"another token"))), false),
        ("ath", Value::Null, false),
        ("iat", json!(NOW - 61), false),
        ("iat", json!(NOW - 60), true),
        ("iat", json!(NOW + 60), true),
        ("iat", json!(NOW + 61), false),
        ("iat", Value::Null, false),
        ("jti", json!(""), false),
        ("jti", json!("j".repeat(512)), true),
        ("jti", json!("j".repeat(513)), false),
    ] {
        let mut claims = valid.clone();
        claims[name] = value;
        let proof = Proof::read(&signed_proof("dpop+jwt", &claims)).unwrap();
        let member = proof.check(&request, apart_max).err().map(|error| error.member);
        let expected = format!("`{name}`");
        assert_eq!(member, (!is_accepted).then_some(expected.as_str()), "{claims}");
    }
}
