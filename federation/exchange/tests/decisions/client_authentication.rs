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
