//! `exequatur-dev token`.

use exequatur_lab::harness::{
    cli::{Answer, region::Region, run},
    programs::exequatur_dev,
    tokens::global,
};
use exequatur_testkit::keys::Key;
use serde_json::{Value, json};

const ISSUER: &str = "https://eu.id.example";
const AUDIENCE: &str = "https://api.eu.example/orders";

fn dev<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Answer {
    run(exequatur_dev(), "", arguments)
}

fn regional() -> Value {
    // The command reads the machine's clock, so the token must be valid now.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "x", "iat": now - 10, "exp": now + 300})
}

#[test]
fn inspect_warns_that_the_token_is_unverified() {
    let region = Region::new();
    let token = region.file("token.txt", &Key::ec().sign_jwt(&json!({"typ": "JWT"}), &global()));
    let text = dev(["token", "inspect", &token]).done();
    assert!(
        text.starts_with("verified   no: do not trust the values below\nalgorithm  ES256\n"),
        "{text}"
    );
    let json = dev(["token", "inspect", &token, "--output", "json"]).json();
    assert_eq!((&json["verified"], &json["claims"]["azp"]), (&json!(false), &json!("gateway")));
}

#[test]
fn a_regional_token_is_verified_and_a_wrong_one_refused() {
    let region = Region::new();
    let signer = Key::ec();
    let token = region.file("token.txt", &signer.sign_jwt(&json!({"typ": "at+jwt"}), &regional()));
    let plain = region.file("plain.txt", &signer.sign_jwt(&json!({"typ": "JWT"}), &regional()));
    let grant = region.file(
        "grant.txt",
        &signer.sign_jwt(&json!({"typ": "authorization-grant+jwt"}), &regional()),
    );
    let keys = region.file("keys.jwks", &signer.jwks());
    let others = region.file("others.jwks", &Key::ec().jwks());
    let verify = |token: &str, keys: &str, audience: &str| {
        let arguments = ["token", "verify", token, "--jwks", keys, "--issuer", ISSUER];
        dev(arguments.into_iter().chain(["--audience", audience]))
    };
    for token in [&token, &plain] {
        let text = verify(token, &keys, AUDIENCE).done();
        assert!(text.starts_with("verified   yes\n"), "{text}");
    }
    assert_eq!(
        verify(&token, &keys, "https://other.example").failed(3),
        "error: not valid: `aud` is not the expected audience\n"
    );
    assert_eq!(
        verify(&token, &others, AUDIENCE).failed(3),
        "error: not valid: no key of the set has the token's `kid` and fits its `alg`\n"
    );
    let other = verify(&grant, &keys, AUDIENCE).failed(3).to_owned();
    assert!(other.contains("`typ` is neither `at+jwt` nor `JWT`"), "{other}");
    assert!(verify(&token, "/nowhere", AUDIENCE).failed(1).contains("`/nowhere` cannot be read"));
}

#[test]
fn a_missing_token_file_is_named() {
    let answer = dev(["token", "inspect", "/nowhere/token"]);
    assert_eq!(
        answer.failed(1),
        "error: `/nowhere/token` cannot be read: No such file or directory (os error 2)\n"
    );
}
