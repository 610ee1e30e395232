//! Tokens that no published key verifies. They are the fault of their sender, whatever their `iat`
//! says, and cause few fetches.

use exequatur_core::oauth::GRANT_JWT_BEARER;
use exequatur_testkit::{
    Lab,
    jwt::Jwt,
    lab::TOKEN,
    region::{ISSUER, SECRET, Variation},
    request::OAuthRequest,
};
use serde_json::json;

use super::logouts;

const JWKS: &str = "/global/jwks";
const WAITS: &str = "issuer_keys_unavailable";
const UNTRUSTED: &str = "subject_token_untrusted";

fn forged(lab: &Lab, token: &Jwt) -> String {
    token.sign(&lab.keys.unknown_es)
}

fn refusal(lab: &Lab, request: &OAuthRequest) -> String {
    lab.send(request).error_id().to_owned()
}

#[test]
fn a_wrong_signature_under_a_known_key_id_is_refused_finally() {
    let mut lab = Lab::prepare(Variation { assertions: true, ..Variation::default() });
    lab.initialise();
    lab.run();
    let mut unavailable = Vec::new();
    for _ in 0..4 {
        lab.clock.advance(2);
        let person = forged(&lab, &lab.person());
        let nameless = forged(&lab, &lab.person().headed(&json!({"kid": null})));
        let actor = lab.exchange(&lab.subject_token()).set("actor_token", &person);
        let actor = actor.set("actor_token_type", "urn:ietf:params:oauth:token-type:access_token");
        let assertion = forged(&lab, &lab.person().header("typ", "oauth-id-jag+jwt"));
        let redemption = OAuthRequest::new(TOKEN).basic("bearer", SECRET);
        let redemption = redemption.set("grant_type", GRANT_JWT_BEARER);
        let workload = lab.person().header("kid", "k1").with(&json!({
            "iss": lab.provider("/spiffe"), "aud": ISSUER, "sub": "spiffe://example.org/ns/shop/sa/orders",
        }));
        let workload = lab.exchange(&lab.subject_token()).assertion(&forged(&lab, &workload));
        for (name, request, expected) in [
            ("subject", lab.exchange(&person), UNTRUSTED),
            ("subject without kid", lab.exchange(&nameless), UNTRUSTED),
            ("actor", actor, "actor_token_untrusted"),
            ("assertion", redemption.set("assertion", &assertion), "grant_unacceptable"),
            ("workload", workload, "client_authentication_failed"),
        ] {
            let refusal = refusal(&lab, &request);
            if refusal != expected {
                unavailable.push((name, refusal));
            }
        }
    }
    assert!(unavailable.is_empty(), "{unavailable:?}");
    assert!(lab.pages.asked(JWKS) <= 2, "one fetch at the start, and one for the first forgery");
}

#[test]
fn a_refusal_under_a_replaced_key_lasts_until_the_next_fetch() {
    let lab = Lab::start();
    lab.issued();
    let request = lab.exchange(&forged(&lab, &lab.person().claim("iat", lab.now() + 2)));
    assert_eq!(refusal(&lab, &request), UNTRUSTED);
    lab.pages.publish("/global", &[lab.keys.unknown_es.published("es", "ES256")]);
    lab.clock.advance(29);
    assert_eq!(refusal(&lab, &request), UNTRUSTED);
    lab.clock.advance(1);
    assert_eq!(lab.send(&request).status, 200);
}

#[test]
fn an_unknown_key_id_waits_for_one_fetch() {
    let lab = Lab::start();
    lab.issued();
    lab.clock.advance(30);
    let send = |kid: &str, age: u64| {
        let token = lab.person().header("kid", kid).claim("iat", lab.now() - age);
        refusal(&lab, &lab.exchange(&forged(&lab, &token)))
    };
    assert_eq!(send("first", 0), UNTRUSTED);
    lab.clock.advance(2);
    let during_pause = [send("first", 0), send("second", 0), send("third", 100)];
    assert_eq!(during_pause, [UNTRUSTED, WAITS, WAITS]);
    lab.clock.advance(28);
    assert_eq!(send("first", 0), UNTRUSTED);
    lab.clock.advance(2);
    assert_eq!([send("second", 0), send("third", 0)], [UNTRUSTED; 2]);
}

/// A provider does not repeat a logout after a final refusal.
#[test]
fn a_logout_is_refused_finally_only_by_keys_that_were_fetched_for_it() {
    let lab = logouts::running();
    lab.issued();
    for kid in ["es", "unknown"] {
        lab.clock.advance(30);
        let logout = logouts::logout(&lab, "ada").header("kid", kid).claim("iat", lab.now() - 60);
        let request = logouts::request(&forged(&lab, &logout));
        assert_eq!(refusal(&lab, &request), "logout_token_untrusted", "{kid}");
        assert_eq!(refusal(&lab, &request), WAITS, "{kid}");
    }
}
