//! Tests the replay entries of client assertions, and the form of client secrets (RFC 6749 section
//! 2.3, RFC 7523). The table in `requests` covers which credentials are accepted.

use exequatur_core::{oauth::CLIENT_ASSERTION_JWT_BEARER, refusal, time::UnixTime};
use exequatur_exchange::{
    authenticate::{ClientCredentials, SECRET_CHARS, authenticate},
    single_use::Replay,
};
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use serde_json::{Value, json};

use super::world::{ISSUER, NOW, SECRET, World, signed_by};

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

/// A hash says nothing about its secret, so the form of what is presented is checked.
#[test]
fn weak_secret_fails_even_with_registered_hash() {
    let weak = ["hunter2".to_owned(), "x".repeat(SECRET_CHARS + 1), SECRET.replace('b', "!")];
    for text in weak {
        let hash = secret_hash_text(&SecretHash::compute([5; 16], &text));
        let world = World::with(&format!(
            "[[client]]\nid = \"weak\"\ngrants = []\nauth = {{ secret_sha256 = [\"{hash}\"] }}"
        ));
        let refused = authenticate(&world.policy, &secret(&text), world.now).unwrap_err();
        assert_eq!(refused.id, refusal::CLIENT_AUTHENTICATION_FAILED, "{text}");
    }
}

#[test]
fn credentials_do_not_show_in_debug_output() {
    let shown = format!("{:?} {:?}", secret(SECRET), assertion("a", "b", &json!({}), NOW));
    assert_eq!(shown, "Secret(redacted) Assertion(redacted)");
}
