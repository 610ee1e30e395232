//! Global issuers that are down or rotate their keys. What else they can do wrong, the tests of the
//! key cache have.

use exequatur_testkit::{Lab, MARKER, http::Answer, keys::Key, region::Variation};

use super::{exchange, outcome, readiness, wait_until};

/// Seconds after which a request may make the node ask again: the pause between fetches that
/// requests cause, or the longest pause after failures.
const LONGEST_PAUSE: u64 = 61;
const JWKS: &str = "/global/jwks";
const UNAVAILABLE: (u16, &str) = (503, "issuer_keys_unavailable");
const UNTRUSTED: (u16, &str) = (400, "subject_token_untrusted");

fn assert_outcome(answer: &Answer, expected: (u16, &str)) {
    assert_eq!(outcome(answer), expected, "{answer:?}");
}

fn send_signed(lab: &Lab, kid: &str, key: &Key) -> Answer {
    lab.send(&lab.exchange(&lab.person().header("kid", kid).sign(key)))
}

#[test]
fn unreachable_issuer_affects_only_its_own_users() {
    let mut lab = Lab::prepare(Variation::default());
    lab.pages.set_down(true);
    lab.initialise();
    lab.run();
    let answer = lab.send(&exchange(&lab));
    assert_outcome(&answer, UNAVAILABLE);
    assert!(answer.header("retry-after").parse::<u32>().unwrap() >= 1);
    assert_eq!(lab.send(&lab.introspect(MARKER)).body, r#"{"active":false}"#);
    assert_eq!(lab.send(&lab.revoke(MARKER)).status, 200);
    lab.pages.set_down(false);
    lab.clock.advance(LONGEST_PAUSE);
    let answer = lab.send(&exchange(&lab));
    assert_eq!(answer.status, 200, "{answer:?}");
    // The parts of a node that has just started report one after the other.
    wait_until("ready", || readiness(&lab).status == 200);
    let log = lab.stop();
    assert_eq!(log.with_event("refused").len(), 1);
    assert_eq!(log.with_event("token_authorized").len(), 1);
}

#[test]
fn a_restarted_node_has_the_last_keys_of_a_provider_that_is_down() {
    let mut lab = Lab::start();
    assert_eq!(lab.send(&exchange(&lab)).status, 200);
    lab.clock.advance(LONGEST_PAUSE);
    lab.pages.publish("/global", &[lab.keys.unknown_es.published("new", "ES256")]);
    assert_eq!(send_signed(&lab, "new", &lab.keys.unknown_es).status, 200);
    lab.stop();
    lab.pages.set_down(true);
    lab.run();
    wait_until("a token", || send_signed(&lab, "new", &lab.keys.unknown_es).status == 200);
    // The provider has withdrawn the key of this token.
    assert_outcome(&lab.send(&exchange(&lab)), UNAVAILABLE);
    let expired = lab.person().header("kid", "new").claim("exp", lab.now() - 600);
    assert_eq!(lab.send(&lab.exchange(&expired.sign(&lab.keys.unknown_es))).status, 400);
}

#[test]
fn provider_key_rotation_and_withdrawal_take_effect() {
    let lab = Lab::start();
    let kept = lab.subject_token();
    assert_eq!(lab.send(&lab.exchange(&kept)).status, 200);
    lab.clock.advance(LONGEST_PAUSE);
    let new = &lab.keys.unknown_es;
    let before = lab.pages.asked(JWKS);
    // Two keys may have one id.
    let keys = [&lab.keys.partner_es, new].map(|key| key.published("new", "ES256"));
    lab.pages.publish("/global", &keys);
    assert_eq!(send_signed(&lab, "new", new).status, 200);
    assert_eq!(lab.pages.asked(JWKS), before + 1);
    // The same token had passed: it is in the cache of verified tokens, which must not help it.
    assert_outcome(&lab.send(&lab.exchange(&kept)), UNTRUSTED);
    assert_outcome(&lab.send(&exchange(&lab)), UNTRUSTED);
}

#[test]
fn no_newer_keys_are_fetched_for_an_algorithm_that_is_not_accepted() {
    let lab = Lab::start();
    assert_eq!(lab.send(&lab.exchange(&lab.partner().sign(&lab.keys.partner_es))).status, 200);
    let before = lab.pages.asked("/partner/jwks");
    let token = || lab.partner().header("alg", "RS256").header("kid", "partner-rs");
    for _ in 0..3 {
        lab.clock.advance(1);
        let answer = lab.send(&lab.exchange(&token().sign(&lab.keys.partner_rsa)));
        assert_outcome(&answer, (400, "subject_token_algorithm"));
    }
    assert_eq!(lab.pages.asked("/partner/jwks"), before);
}

#[test]
fn new_key_with_a_reused_kid_is_found() {
    let lab = Lab::start();
    assert_eq!(lab.send(&exchange(&lab)).status, 200);
    lab.clock.advance(LONGEST_PAUSE);
    let new = &lab.keys.unknown_es;
    lab.pages.publish("/global", &[new.published("es", "ES256")]);
    assert_eq!(send_signed(&lab, "es", new).status, 200);
    assert_outcome(&lab.send(&exchange(&lab)), UNTRUSTED);
}
