//! What a reader of the region's database learns, and what holds after a backup of it is restored.

use std::{collections::BTreeSet, fs, path::PathBuf};

use exequatur_core::oauth::GRANT_JWT_BEARER;
use exequatur_testkit::{
    Lab,
    audit::live_tokens,
    jwt::Jwt,
    keys::Key,
    lab::TOKEN,
    region::{INVOICES, ISSUER, ORDERS, SECRET, Variation},
    request::OAuthRequest,
};
use exequatur_verify::jose::sha256;
use serde_json::{Value, json};

use super::{
    logouts,
    security_events::{STRICT, settled},
};

/// Returns the files of the database with their content.
fn database_files(lab: &Lab) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = ["region.db", "region.db-wal"].map(|name| lab.directory().join(name));
    paths.into_iter().filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

#[test]
fn a_reader_cannot_link_the_live_tokens_of_a_person_a_session_or_a_chain() {
    let mut lab = Lab::prepare(Variation { calls: true, ..Variation::default() });
    lab.initialise();
    lab.run();
    let first = lab.issued();
    lab.issued_by(&lab.exchange(&lab.person().claim("sid", "another").sign(&lab.keys.es)));
    let call = lab.exchange(&first).remove("audience").set("resource", INVOICES);
    lab.issued_by(&call.basic("orders-api", SECRET));
    lab.stop();
    let tokens = live_tokens(lab.directory());
    assert!(!tokens.is_empty());
    let links: BTreeSet<u64> = tokens.iter().flat_map(|token| token.search_keys()).collect();
    assert!(links.is_empty(), "digests of persons and sessions, or ancestors: {links:?}");
}

#[test]
fn a_reader_cannot_confirm_a_guess_of_who_logged_out() {
    let mut lab = logouts::running();
    let expires = lab.now() + 120;
    let cases = [
        (json!({"jti": null, "sid": null}), json!([[expires, lab.now()], "ada", null])),
        (json!({"jti": null}), json!([[expires, lab.now()], "ada", "ada"])),
        (json!({"jti": 1, "sid": null}), json!([[1, lab.now()], "ada", null])),
    ];
    for (changes, _) in &cases {
        let logout = logouts::logout(&lab, "ada").with(changes).sign(&lab.keys.es);
        assert_eq!(settled(&lab, &logouts::request(&logout)).status, 200);
    }
    let issuer = lab.provider("/global");
    lab.stop();
    let files = database_files(&lab);
    let confirmed = cases.iter().map(|(_, guess)| guess).filter(|guess| {
        // This digest needs no key, so it would confirm the guess.
        let id = json!(["eu-central", guess[0], guess[1], guess[2]]).to_string();
        let parts = ["logout", &issuer, &id]
            .map(|part| [(part.len() as u64).to_be_bytes().as_slice(), part.as_bytes()].concat());
        let digest = sha256(&parts.concat());
        files.iter().any(|(_, bytes)| bytes.windows(32).any(|window| window == digest))
    });
    assert_eq!(confirmed.count(), 0);
}

/// Returns requests with a client assertion, an identity assertion, a DPoP proof and the token of a
/// global revocation, all of this moment.
fn single_use_requests(lab: &Lab) -> [OAuthRequest; 4] {
    let exchange = lab.exchange(&lab.subject_token());
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let members = json!({"aud": ISSUER, "client_id": "bearer", "resource": ORDERS});
    let grant = lab.person().header("typ", "oauth-id-jag+jwt").with(&members).sign(&lab.keys.es);
    let redemption = OAuthRequest::new(TOKEN).basic("bearer", SECRET);
    let key = Key::ec();
    let proving = |nonce: Value| {
        let proof = Jwt {
            header: json!({"alg": "ES256", "typ": "dpop+jwt", "jwk": key.jwk()}),
            payload: json!({"htm": "POST", "htu": format!("{ISSUER}/token"), "jti": lab.jti(),
                            "iat": lab.now(), "nonce": nonce}),
        };
        exchange.clone().header("DPoP", &proof.sign(&key))
    };
    let revoking = Jwt {
        header: json!({"alg": "ES256", "typ": "global-token-revocation+jwt", "kid": "es"}),
        payload: json!({"iss": lab.provider("/global"), "aud": "stream", "sub": "app",
                        "jti": lab.jti(), "iat": lab.now(), "exp": lab.now() + 300}),
    };
    let user = json!({"format": "iss_sub", "iss": lab.provider("/global"), "sub": "grace"});
    let revocation = OAuthRequest::new("/eu/global-token-revocation")
        .authorization(&format!("Bearer {}", revoking.sign(&lab.keys.es)))
        .content_type(Some("application/json"));
    let nonce = lab.send(&proving("".into())).header("dpop-nonce").into();
    [
        exchange.clone().assertion(&assertion),
        redemption.set("grant_type", GRANT_JWT_BEARER).set("assertion", &grant),
        proving(nonce),
        revocation.raw(json!({ "sub_id": user }).to_string()),
    ]
}

#[test]
fn single_use_values_from_before_a_recorded_loss_are_refused() {
    let variation =
        || Variation { assertions: true, security_events: Some(STRICT), ..Variation::default() };
    let mut lab = Lab::prepare(variation());
    lab.initialise();
    lab.run();
    lab.issued();
    lab.stop();
    let backup = database_files(&lab);
    lab.run();
    let used = single_use_requests(&lab);
    for request in &used {
        assert!(matches!(settled(&lab, request).status, 200 | 204));
    }
    lab.stop();
    database_files(&lab).into_iter().for_each(|(path, _)| fs::remove_file(path).unwrap());
    backup.into_iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    lab.clock.advance(2);
    lab.run();

    for moment in ["after the loss", "after the next start"] {
        let refusals = used.each_ref().map(|request| settled(&lab, request).error_id().to_owned());
        let expected = [
            "client_assertion_replayed",
            "grant_replayed",
            "proof_replayed",
            "transmitter_unauthenticated",
        ];
        assert_eq!(refusals, expected, "{moment}");
        lab.clock.advance(1);
        for request in single_use_requests(&lab) {
            assert!(matches!(settled(&lab, &request).status, 200 | 204), "a new value {moment}");
        }
        lab.restart(variation());
    }
}
