//! Tests what follows from a client assertion, and the form of client secrets (RFC 6749 section 2.3,
//! RFC 7523). The table in `requests` covers which credentials are accepted.

use exequatur_core::{
    oauth::CLIENT_ASSERTION_JWT_BEARER,
    refusal::{self, Hint},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::{
        ClientCredentials, CredentialKind, SECRET_CHARS, authenticate, needs_newer_keys,
    },
    single_use::Replay,
};
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use serde_json::{Value, json};

use super::world::{ISSUER, NOW, SECRET, World, jwks, public_key, signed_by, with};

fn assertion(client: &str, jti: &str, header: &Value, expires: u64) -> ClientCredentials {
    let claims = json!({
        "iss": client, "sub": client, "aud": ISSUER, "iat": NOW, "exp": expires, "jti": jti,
    });
    ClientCredentials::Assertion {
        kind: CLIENT_ASSERTION_JWT_BEARER.to_owned(),
        assertion: signed_by(client, header, &claims).into(),
        client_id: None,
        published: None,
    }
}

fn secret(secret: &str) -> ClientCredentials {
    let secret = secret.to_owned().into();
    ClientCredentials::Secret { client_id: "weak".to_owned(), secret }
}

#[test]
fn assertion_replay_key_covers_client_and_jti() {
    let client = |id: &str| {
        format!("[[client]]\nid = \"{id}\"\nauth = {{ private_key_jwt = \"{id}\" }}\ngrants = []\n")
    };
    let world = World::with(&(client("signing") + &client("other")));
    let replay = |credentials: &ClientCredentials| -> Replay {
        authenticate(&world.policy, credentials, world.now).unwrap().replay().unwrap()
    };
    let of = |client: &str, jti: &str| replay(&assertion(client, jti, &json!({}), NOW + 60));
    assert_eq!(of("signing", "a"), of("signing", "a"));
    assert_ne!(of("signing", "a").key, of("signing", "b").key);
    assert_ne!(of("signing", "a").key, of("other", "a").key);
    assert_eq!(of("signing", "a").expires, UnixTime::from_seconds(NOW + 60));
    // Another assertion with the same `jti` has the same replay key.
    let again = replay(&assertion("signing", "a", &json!({"typ": "JWT"}), NOW + 90));
    assert_eq!(again.key, of("signing", "a").key);
}

/// Returns a region in which the client `signing` has the key of that name, for EdDSA only.
fn with_signing_client() -> World {
    World::with(
        "[[client]]\nid = \"signing\"\ngrants = []\n\
         auth = { private_key_jwt = \"signing\", algorithms = [\"EdDSA\"] }",
    )
}

/// Returns the claims of a valid assertion of the client `signing`.
fn signing_claims() -> Value {
    json!({"iss": "signing", "sub": "signing", "aud": ISSUER, "exp": NOW + 60, "jti": "1"})
}

#[test]
fn newer_keys_are_needed_only_if_another_key_may_verify_the_assertion() {
    let world = with_signing_client();
    let keys = jwks(&["signing"]);
    let signed = |owner: &str, header: Value| signed_by(owner, &header, &signing_claims());
    let known_kid = public_key("signing").thumbprint();
    for (text, expected, case) in [
        (signed("signing", json!({})), false, "a known key"),
        (signed("next", json!({})), true, "a new key"),
        (signed("next", json!({"kid": known_kid})), true, "a new key with a known id"),
        (signed("next", json!({"alg": "ES256"})), false, "an algorithm that is not accepted"),
        ("no token".to_owned(), false, "no token"),
    ] {
        let found = needs_newer_keys(&world.policy, CredentialKind::Assertion, &text, &keys);
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn only_the_client_itself_learns_that_its_assertion_has_a_wrong_subject() {
    let world = with_signing_client();
    for change in [json!({"sub": "other"}), json!({"sub": null})] {
        let claims = with(&signing_claims(), &change);
        let hint = |owner: &str| {
            let credentials = ClientCredentials::Assertion {
                kind: CLIENT_ASSERTION_JWT_BEARER.to_owned(),
                assertion: signed_by(owner, &json!({}), &claims).into(),
                client_id: None,
                published: None,
            };
            let refused = authenticate(&world.policy, &credentials, world.now).unwrap_err();
            assert_eq!(refused.id, refusal::CLIENT_AUTHENTICATION_FAILED, "{change}");
            refused.hint
        };
        let fault = Hint::Fault("`sub` of the assertion must be the client's id".to_owned());
        assert_eq!(hint("signing"), Some(fault), "{change}");
        assert_eq!(hint("forger"), None, "{change}");
    }
}

/// Returns a region in which the client `weak` has this secret.
fn with_secret(text: &str) -> World {
    let hash = secret_hash_text(&SecretHash::compute([5; 16], text));
    World::with(&format!(
        "[[client]]\nid = \"weak\"\ngrants = []\nauth = {{ secret_sha256 = [\"{hash}\"] }}"
    ))
}

#[test]
fn strong_secrets_of_other_generators_authenticate() {
    for text in [
        "q3-Zr8_LmW0xTb5vNc7YhK2dPf9sGj4aUe6oRi1wXyA",
        "q3+Zr8/LmW0xTb5vNc7YhK2dPf9sGj4aUe6oRi1wXyA=",
        "9f2c41d07be85a36c1f4e09d72ab5863",
        "3f2b8c1e-7a94-4d05-b6e3-91c0a5d7f248",
        "x".repeat(SECRET_CHARS).as_str(),
    ] {
        let world = with_secret(text);
        assert!(authenticate(&world.policy, &secret(text), world.now).is_ok(), "{text}");
    }
}

/// A hash says nothing about its secret, so the form of what is presented is checked.
#[test]
fn weak_secret_fails_even_with_registered_hash() {
    for (text, cause) in [
        ("hunter2", "32 to 128 characters"),
        ("9f2c41d07be85a36c1f4e09d72ab586", "32 to 128 characters"),
        (SECRET.repeat(3).as_str(), "32 to 128 characters"),
        ("x".repeat(SECRET_CHARS + 1).as_str(), "fewer than 8 different"),
        (SECRET.replace('b', " ").as_str(), "a space"),
        (SECRET.replace('b', "\u{e4}").as_str(), "not visible ASCII"),
        ("3f2b8c1e-7a94-1d05-b6e3-91c0a5d7f248", "not a random one"),
    ] {
        let world = with_secret(text);
        let refuse =
            |sent: &str| authenticate(&world.policy, &secret(sent), world.now).unwrap_err();
        let refused = refuse(text);
        assert_eq!(refused.id, refusal::CLIENT_AUTHENTICATION_FAILED, "{text}");
        assert_eq!(refused.hint, None, "the answer must not confirm a guess");
        assert!(refused.cause.unwrap().to_string().contains(cause), "{text}");
        assert!(refuse("other").cause.unwrap().to_string().contains("does not match"));
    }
}

#[test]
fn credentials_do_not_show_in_debug_output() {
    let shown = format!("{:?} {:?}", secret(SECRET), assertion("a", "b", &json!({}), NOW));
    assert_eq!(shown, "Secret(redacted) Assertion(redacted)");
}
