//! Keys that follow each other in a region on a single machine: by their age, and when one is
//! stolen.

use std::collections::BTreeSet;

use exequatur_core::time::UnixTime;
use exequatur_ledger::{KeyAlgorithm, KeyPurpose, KeyState, rotation::PUBLISHED_BEFORE};
use exequatur_platform::clock::rfc3339;
use exequatur_testkit::{
    Lab,
    http::HttpRequest,
    jwt::{header_of, payload_of},
    region::{MAIL, ORDERS, Variation},
};
use serde_json::{Value, json};

use super::{
    program::{ask, succeed},
    wait_for, wait_until,
};

/// `keys.access_token.rotate_every` and `overlap`, unless the region's file says otherwise.
const ROTATE_EVERY: u64 = 30 * 86_400;
const OVERLAP: u64 = 2 * 3_600;
/// Access tokens, introspection answers, status lists and border grants.
const PURPOSES: usize = 4;
/// Also the heads of audit logs, and those of other regions, whose keys are not in the JWK set.
const ROTATED: usize = 6;
/// There is always one more key for access tokens, which signs next.
const SPARE: usize = 1;

fn kid(token: &str) -> String {
    header_of(token)["kid"].as_str().unwrap().to_owned()
}

/// What the three JWK sets have, in their order.
fn key_set(lab: &Lab) -> Vec<String> {
    let sets = ["/eu/jwks", "/eu/jwks/status-lists", "/eu/jwks/border-grants"]
        .map(|path| HttpRequest::new("GET", path).send(lab.public()).json);
    let keys = sets.iter().flat_map(|set| set["keys"].as_array().unwrap());
    keys.map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

fn published(lab: &Lab) -> BTreeSet<String> {
    key_set(lab).into_iter().collect()
}

/// Waits until the ledger has this number of keys of a purpose that sign or may sign, and one is active.
fn await_keys(lab: &Lab, purpose: KeyPurpose, count: usize) {
    wait_until("keys in the ledger", || {
        let ledger = lab.consensus().ledger();
        let rows = ledger.keys().filter(|(_, _, row)| row.purpose == purpose && row.is_current());
        let states: Vec<_> = rows.map(|(_, _, row)| row.state).collect();
        states.len() == count && states.contains(&KeyState::Active)
    });
}

/// Advances the clock, and waits for replicated time.
fn pass(lab: &Lab, seconds: u64) {
    let until = lab.clock.seconds() + seconds;
    lab.clock.advance(seconds);
    wait_until("replicated time", || lab.consensus().ledger().time().seconds() >= until);
}

/// The time for which a key is published before it signs, in seconds.
const WAIT: u64 = PUBLISHED_BEFORE.seconds() as u64;

fn json_of(lab: &Lab, words: &[&str]) -> Value {
    let (command, rest) = words.split_at(2);
    let words = [command, &["--output", "json"][..], rest].concat();
    serde_json::from_str(&succeed(lab, &words)).unwrap()
}

fn for_mail(lab: &Lab) -> String {
    let request = lab.exchange(&lab.subject_token()).remove("audience").set("resource", MAIL);
    lab.issued_by(&request)
}

#[test]
fn an_old_key_is_replaced_without_an_interruption() {
    let mut lab = Lab::start();
    let first = kid(&lab.issued());
    let known = published(&lab);
    assert_eq!(known.len(), PURPOSES + SPARE);
    lab.clock.advance(ROTATE_EVERY - 60);
    let before = lab.issued();
    assert_eq!((kid(&before), &key_set(&lab)[0]), (first.clone(), &first));
    lab.clock.advance(61);
    wait_until("the next keys", || published(&lab).len() == 2 * PURPOSES + SPARE);
    // The spare signs when services have the next spare too.
    await_keys(&lab, KeyPurpose::AccessToken, 2 + SPARE);
    pass(&lab, WAIT - 100);
    let before = lab.issued();
    assert_eq!(kid(&before), first);
    pass(&lab, 100);
    // Some services use only the first key.
    wait_until("the spare key", || key_set(&lab)[0] != first);
    let after = lab.issued();
    assert!(kid(&after) != first && known.contains(&kid(&after)));
    assert_eq!(key_set(&lab)[0], kid(&after));
    assert!(lab.is_active(&before) && lab.is_active(&after));
    // What the old keys signed ends, and then the keys. The other keys are replaced a little later.
    let left = wait_for("the end of the old keys", || {
        lab.clock.advance(OVERLAP / 50);
        Some(published(&lab)).filter(|keys| keys.len() == PURPOSES + SPARE)
    });
    assert!(left.contains(&kid(&after)) && !left.contains(&first));
    assert_eq!(kid(&lab.issued()), kid(&after));
    wait_until("the old keys' destruction", || {
        // Each is recorded after it is gone. The keys for audit logs may need more time.
        lab.clock.advance(OVERLAP / 50);
        let (_, log, _) = ask(&lab, &["audit", "show", "--last", "99"]);
        log.matches("key_destroyed").count() == ROTATED
    });
    let log = lab.stop();
    let events = |event: &str| log.with_event(event).len();
    assert_eq!((events("key_made"), events("key_destroyed")), (ROTATED, ROTATED));
    // A restart finds the same keys and makes none.
    lab.run();
    assert_eq!(published(&lab), left);
}

#[test]
fn service_requiring_rsa_gets_rsa_tokens() {
    let mut lab = Lab::prepare(Variation { rsa: true, ..Variation::default() });
    lab.initialise();
    lab.run();
    let algorithm = |lab: &Lab, token: &str| {
        let set = HttpRequest::new("GET", "/eu/jwks").send(lab.public()).json;
        let mut keys = set["keys"].as_array().unwrap().iter();
        let key = keys.find(|key| key["kid"] == kid(token).as_str()).unwrap();
        key["alg"].as_str().unwrap().to_owned()
    };
    let mail = for_mail(&lab);
    let orders = lab.issued();
    assert_eq!(
        (algorithm(&lab, &mail), algorithm(&lab, &orders)),
        ("RS256".into(), "ES256".into())
    );
    assert!(lab.is_active(&mail));
    // Its key is replaced as all others are.
    lab.clock.advance(ROTATE_EVERY + 1);
    wait_until("the next keys", || published(&lab).len() == 2 * (PURPOSES + 1) + 2 * SPARE);
    await_keys(&lab, KeyPurpose::AccessTokenRs256, 2 + SPARE);
    pass(&lab, WAIT);
    let next = wait_for("the next key for mail", || {
        Some(for_mail(&lab)).filter(|next| kid(next) != kid(&mail))
    });
    assert_eq!(algorithm(&lab, &next), "RS256");
    assert!(lab.is_active(&next));
}

#[test]
fn revoking_a_stolen_key_ends_its_tokens_only() {
    let lab = Lab::start();
    let token = lab.issued();
    assert!(lab.is_active(&token));
    let known = published(&lab);
    let (code, message, _) = ask(&lab, &["keys", "revoke", "--", &kid(&token)]);
    assert_eq!(code, Some(0));
    assert!(
        message.starts_with("it is in force in every region that is not cut off\n"),
        "{message}"
    );
    // The region is new, and so is its spare.
    assert!(message.contains("such as jwx, may refuse new tokens until 20"), "{message}");
    assert!(message.contains(ORDERS) && message.contains("\neyJ"), "{message}");
    assert!(!lab.is_active(&token));
    let next = lab.issued();
    assert!(kid(&next) != kid(&token) && lab.is_active(&next));
    assert!(known.contains(&kid(&next)), "services that verify offline already have the key");
    assert!(!published(&lab).contains(&kid(&token)));

    let report = lab.directory().join("incident.jwt");
    let file = report.display().to_string();
    let (code, message, _) =
        ask(&lab, &["audit", "incident", "--write", &file, "--", &kid(&token)]);
    assert_eq!(code, Some(0));
    assert!(message.starts_with("tokens issued under the key: 1\n"), "{message}");
    let report = std::fs::read_to_string(report).unwrap();
    let report = payload_of(&report);
    assert_eq!((&report["kid"], &report["tokens"]), (&kid(&token).into(), &1.into()));

    // One id in 64 begins with a hyphen.
    let hyphen = "-gSkSo_wtWXbEWmswHQjg2y8oAPFuHQrNB7NhG3mKXA";
    let (code, _, message) = ask(&lab, &["keys", "revoke", hyphen]);
    assert_eq!(code, Some(3), "the region has no such key: {message}");
    let (_, listed, _) = ask(&lab, &["keys", "list"]);
    assert!(listed.contains(&format!("access_token  {}  active\n", kid(&next))), "{listed}");
    assert!(listed.contains(&format!("access_token  {}  revoked ", kid(&token))), "{listed}");
    let (code, message, _) = ask(&lab, &["keys", "rotate", "audit"]);
    assert_eq!(code, Some(0));
    assert!(message.starts_with("made audit "), "{message}");
}

#[test]
fn only_a_second_revocation_lets_a_young_key_sign_and_the_command_says_so() {
    let lab = Lab::start();
    await_keys(&lab, KeyPurpose::AccessToken, 1 + SPARE);
    pass(&lab, WAIT);
    let cached = published(&lab);
    let first = json_of(&lab, &["keys", "revoke", "--", &kid(&lab.issued())]);
    let token = lab.issued();
    assert!(cached.contains(&kid(&token)));
    assert_eq!((&first["agreed"], &first["young_keys"]), (&json!(true), &json!([])));

    // Verifiers examine all this before they look for the key.
    let tokens = first["refetch_tokens"].as_array().unwrap();
    let suits = |found: &&Value| found["resources"].as_array().unwrap().contains(&json!(ORDERS));
    let refetch = tokens.iter().find(suits).unwrap()["token"].as_str().unwrap();
    for name in ["alg", "typ"] {
        assert_eq!(header_of(refetch)[name], header_of(&token)[name], "{name}");
    }
    let claims = payload_of(refetch);
    assert_eq!(claims["iss"], payload_of(&token)["iss"]);
    assert!(claims["aud"].as_array().unwrap().contains(&json!(ORDERS)));
    assert!(claims["exp"].as_u64().unwrap() > lab.clock.seconds());
    assert!(!published(&lab).contains(&kid(refetch)) && claims.get("sub").is_none());

    let second = json_of(&lab, &["keys", "revoke", "--", &kid(&token)]);
    let young = kid(&lab.issued());
    assert!(!cached.contains(&young));
    let until = UnixTime::from_seconds(lab.clock.seconds() + WAIT);
    let expected =
        json!([{"kid": young, "purpose": "access_token", "refused_until": rfc3339(until)}]);
    assert_eq!(second["young_keys"], expected);
    assert_eq!(json_of(&lab, &["keys", "advice"])["young_keys"], expected);
}

mod long {
    use std::fs;

    use exequatur_core::fixed::FixedBytes;
    use exequatur_issuance::keyring::thumbprint;
    use exequatur_ledger::{Command, LedgerKey, PublishKey};
    use exequatur_testkit::node::runtime;
    use exequatur_verify::jose::sha256;

    use super::{super::program::exequatur, *};

    /// Publishes keys for audit logs, as other machines would, until only the reserve is left.
    fn fill_table_of_keys(lab: &Lab) {
        let consensus = lab.consensus();
        let runtime = runtime();
        let has_room = || consensus.ledger().key_room(consensus.own().region).allows_rotation();
        for seed in (0..5_000_u16).take_while(|_| has_room()) {
            let key = LedgerKey::Ed25519(FixedBytes(sha256(&seed.to_be_bytes())));
            // Not all bytes are a point of the curve.
            let Ok(public) = key.to_public() else { continue };
            let kid = thumbprint(public.thumbprint().as_str()).unwrap();
            let command = Command::PublishKey(PublishKey {
                purpose: KeyPurpose::Audit,
                algorithm: KeyAlgorithm::EdDsa,
                key,
                kid,
            });
            runtime.block_on(Box::pin(consensus.propose(command))).unwrap();
        }
        assert!(!has_room());
    }

    #[test]
    fn the_last_rows_of_the_ledger_go_only_to_keys_that_replace_revoked_ones() {
        let mut lab = Lab::start();
        fill_table_of_keys(&lab);
        let (code, _, message) = ask(&lab, &["keys", "rotate", "access_token"]);
        assert_eq!(code, Some(3), "{message}");
        assert!(message.contains("no key was created, because the ledger has"), "{message}");

        let rows = |purpose: KeyPurpose| {
            lab.consensus().ledger().keys().filter(|(_, _, row)| row.purpose == purpose).count()
        };
        assert_eq!(rows(KeyPurpose::AccessToken), 1 + SPARE);
        // All keys are due now. The second replacement shows that the node has completed the steps
        // that were due at the first one.
        lab.clock.advance(ROTATE_EVERY + 1);
        let issued = |lab: &Lab| {
            wait_for("a token", || {
                let answer = lab.send(&lab.exchange(&lab.subject_token()));
                (answer.status == 200).then(|| answer.member("access_token").to_owned())
            })
        };
        for _ in 0..2 {
            let before = rows(KeyPurpose::AccessToken);
            let stolen = kid(&issued(&lab));
            let (code, _, message) = ask(&lab, &["keys", "revoke", "--", &stolen]);
            assert_eq!(code, Some(0), "{message}");
            wait_until("a key from the reserve", || rows(KeyPurpose::AccessToken) > before);
            assert_ne!(kid(&issued(&lab)), stolen);
        }
        assert_eq!(rows(KeyPurpose::Response), 1);
        let log = lab.stop();
        let made = log.with_event("key_made");
        assert!(made.len() >= 2 && made.iter().all(|record| record["purpose"] == "access_token"));
    }

    #[test]
    fn after_a_revocation_a_later_key_signs_when_services_have_it() {
        let lab = Lab::start();
        await_keys(&lab, KeyPurpose::AccessToken, 1 + SPARE);
        pass(&lab, WAIT);
        let cached = published(&lab);
        succeed(&lab, &["keys", "revoke", "--", &kid(&lab.issued())]);
        await_keys(&lab, KeyPurpose::AccessToken, 1 + SPARE);
        pass(&lab, 60);
        await_keys(&lab, KeyPurpose::AccessToken, 2 + SPARE);
        pass(&lab, 900);
        assert!(cached.contains(&kid(&lab.issued())));
        pass(&lab, WAIT - 900);
        wait_until("a later key", || !cached.contains(&kid(&lab.issued())));
        assert_eq!(json_of(&lab, &["keys", "advice"])["young_keys"], json!([]));
    }

    /// Runs a command of one word, which [`succeed`] cannot.
    fn run(lab: &Lab, verb: &str, options: &[&str]) -> String {
        let output = exequatur(lab, verb).args(options).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn edit(lab: &Lab, from: &str, to: &str) {
        let path = lab.directory().join("region.toml");
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{from}");
        fs::write(path, text.replacen(from, to, 1)).unwrap();
    }

    const WRAPPED: &str = "token         = \"wrapped\"";
    const WITH_RS256: &str = "token = \"wrapped\"\nalgorithm = \"RS256\"";

    /// Starts a region, and does the first step of each order for RS256: `init` with a resource that names it.
    fn with_published_rsa_keys() -> Lab {
        let lab = Lab::start_with_revisions();
        edit(&lab, WRAPPED, WITH_RS256);
        run(&lab, "init", &[]);
        await_keys(&lab, KeyPurpose::AccessTokenRs256, 1 + SPARE);
        lab
    }

    /// The algorithms that Spring accepts if it is started now.
    fn algorithms(lab: &Lab) -> Vec<Value> {
        let set = HttpRequest::new("GET", "/eu/jwks").send(lab.public()).json;
        set["keys"].as_array().unwrap().iter().map(|key| key["alg"].clone()).collect()
    }

    #[test]
    fn the_order_for_the_algorithm_of_a_resource_stops_no_verifier() {
        let lab = with_published_rsa_keys();
        let cached = published(&lab);
        let early = run(&lab, "plan", &[]);
        assert!(early.contains(&format!("the tokens for {MAIL} get keys for RS256")), "{early}");
        assert!(early.contains("may lack the key for RS256 for another 1020 s"), "{early}");
        pass(&lab, WAIT);
        let accepted = algorithms(&lab);
        assert_eq!(header_of(&for_mail(&lab))["alg"], "ES256");
        let applied = run(&lab, "apply", &["--yes"]);
        assert!(applied.contains("Spring") && !applied.contains("do not apply yet"), "{applied}");
        let token = for_mail(&lab);
        assert_eq!(header_of(&token)["alg"], "RS256");
        assert!(accepted.contains(&json!("RS256")) && cached.contains(&kid(&token)));
    }

    #[test]
    fn the_order_for_the_default_algorithm_stops_no_verifier() {
        let lab = with_published_rsa_keys();
        assert!(algorithms(&lab).contains(&json!("RS256")));
        edit(&lab, WITH_RS256, WRAPPED);
        let store = "store = \"software\"";
        edit(&lab, store, &format!("{store}\naccess_token = {{ algorithm = \"RS256\" }}"));
        let applied = run(&lab, "apply", &["--yes"]);
        assert!(applied.contains(ORDERS) && applied.contains("give one resource"), "{applied}");
        // Each key is in the ledger before the time passes after which it may sign.
        pass(&lab, OVERLAP);
        await_keys(&lab, KeyPurpose::AccessToken, 2 + SPARE);
        let cached = published(&lab);
        let token = wait_for("a token of the new algorithm", || {
            lab.clock.advance(WAIT / 10);
            Some(lab.issued()).filter(|token| header_of(token)["alg"] == "RS256")
        });
        assert!(cached.contains(&kid(&token)));
    }

    #[test]
    fn keys_of_another_algorithm_follow_a_change_of_the_configuration() {
        let mut lab = Lab::start();
        let before = lab.issued();
        let keys = "store = \"software\"
software = { file = \"keys.sealed\", passphrase_file = \"passphrase\" }
access_token = { algorithm = \"EdDSA\" }";
        lab.restart(Variation { keys: Some(keys.to_owned()), ..Variation::default() });
        assert_eq!(header_of(&lab.issued())["alg"], "ES256");
        assert!(lab.is_active(&before));
        wait_until("a key of the other algorithm", || {
            lab.clock.advance(OVERLAP / 50);
            let set = HttpRequest::new("GET", "/eu/jwks").send(lab.public()).json;
            set["keys"][0]["alg"] == "EdDSA"
        });
        let after = lab.issued();
        assert_eq!(header_of(&after)["alg"], "EdDSA");
        assert!(lab.is_active(&after));
    }
}
