//! Global tokens that say nothing: their provider is asked about each (RFC 7662), and nothing is issued on less
//! than its answer.

use std::os::unix::fs::PermissionsExt as _;

use exequatur_testkit::{
    Lab, MARKER,
    http::{Answer, HttpRequest, basic},
    node,
    region::{AUDIENCE, Variation},
    wait::wait_until,
};
use serde_json::{Value, json};

use super::{logouts, security_events::settled};

const PATH: &str = "/partner/introspect";
const SECRET: &str = "s3cret & more";

fn lab() -> Lab {
    let lab = Lab::prepare(Variation { introspected: true, ..Variation::default() });
    let secret = lab.directory().join("secrets/partner.secret");
    std::fs::write(&secret, format!("{SECRET}\n")).unwrap();
    std::fs::set_permissions(secret, std::fs::Permissions::from_mode(0o600)).unwrap();
    lab
}

/// A lab whose node has asked its first question: about a made-up token, to try its credentials.
fn running() -> Lab {
    let mut lab = lab();
    lab.initialise();
    lab.pages.put(PATH, &json!({"active": false}));
    lab.run();
    wait_until("the first question", || lab.pages.asked(PATH) > 0);
    // The node repeats a check that its start has interrupted, but none after an answer.
    assert_eq!(lab.send(&lab.exchange("first")).status, 400);
    lab
}

/// What the partner says of a person's living token, with some of it changed.
fn introspection(lab: &Lab, changes: &Value) -> Value {
    let now = lab.clock.seconds();
    let mut answer = json!({
        "active": true, "iss": lab.pages.url("/partner"), "aud": AUDIENCE, "client_id": "gateway-at-provider",
        "sub": format!("person-{MARKER}"), "iat": now, "exp": now + 300, "scope": "orders:read",
    });
    for (name, value) in changes.as_object().unwrap() {
        answer[name] = value.clone();
    }
    answer
}

fn exchanged(lab: &Lab, token: &str, changes: &Value) -> Answer {
    lab.pages.put(PATH, &introspection(lab, changes));
    lab.send(&lab.exchange(token))
}

#[test]
fn opaque_subject_token_is_judged_by_introspection() {
    let mut lab = running();
    let before = lab.pages.asked(PATH);
    let answer = exchanged(&lab, "a+random/text", &json!({}));
    assert_eq!(answer.status, 200, "{answer:?}");
    let regional = answer.member("access_token").to_owned();
    assert!(lab.is_active(&regional));
    let (head, body) = lab.pages.posted();
    // RFC 6749 section 2.3.1: id and secret are encoded as in a form.
    let credentials = basic("eu+central", "s3cret+%26+more").to_lowercase();
    assert!(head.to_lowercase().contains(&credentials), "{head}");
    assert!(body.starts_with("token=a%2Brandom%2Ftext&"), "{body}");

    // Believed for ten seconds, and no longer.
    assert_eq!(lab.send(&lab.exchange("a+random/text")).status, 200);
    assert_eq!(lab.pages.asked(PATH), before + 1);
    // Some providers answer with fractions of a second.
    let now = lab.clock.seconds() as f64;
    let exact = json!({"iat": now + 0.75, "exp": now + 299.75});
    assert_eq!(exchanged(&lab, "exact", &exact).status, 200);
    lab.clock.advance(10);
    lab.pages.put(PATH, &json!({"active": false}));
    let ended = lab.send(&lab.exchange("a+random/text"));
    assert!(ended.member("error_uri").ends_with("subject_token_expired"), "{ended:?}");
    assert_eq!(lab.pages.asked(PATH), before + 3);

    for (number, absent) in ["iss", "iat", "exp"].into_iter().enumerate() {
        let answer = exchanged(&lab, &format!("without-{number}"), &json!({ absent: null }));
        assert_eq!(answer.status, 200, "{absent}: {answer:?}");
    }
    let now = lab.clock.seconds();
    for (number, (changes, reason)) in [
        (json!({"token_use": "refresh_token"}), "subject_token_expired"),
        (json!({"iss": lab.pages.url("/global")}), "subject_token_untrusted"),
        (json!({"aud": "another"}), "subject_token_audience"),
        (json!({"aud": null}), "subject_token_audience"),
        (json!({"exp": now}), "subject_token_expired"),
        (json!({"sub": null}), "subject_token_subject_missing"),
        (json!({"groups": vec![0; 2_000]}), "subject_token_too_large"),
        (json!({"client_id": "another"}), "requester_not_allowed"),
    ]
    .into_iter()
    .enumerate()
    {
        let answer = exchanged(&lab, &format!("token-{number}"), &changes);
        assert_eq!(answer.status, 400, "{changes}: {answer:?}");
        assert!(answer.member("error_uri").ends_with(reason), "{changes}: {answer:?}");
    }
    // A signature does not replace the answer, and other providers' tokens are not asked about.
    let signed = lab.partner().sign(&lab.keys.partner_es);
    assert_eq!(exchanged(&lab, &signed, &json!({"active": false})).status, 400);
    let asked = lab.pages.asked(PATH);
    assert_eq!(lab.send(&lab.exchange(&lab.subject_token())).status, 200);
    assert_eq!(lab.pages.asked(PATH), asked);
    assert!(!lab.stop().text().contains(MARKER));
}

#[test]
fn failed_introspection_issues_no_token() {
    let lab = running();
    lab.pages.set_down(true);
    let silent = lab.send(&lab.exchange("text"));
    assert_eq!(silent.status, 503, "{silent:?}");
    assert!(silent.member("error_uri").ends_with("issuer_silent"), "{silent:?}");
    lab.pages.set_down(false);
    let garbled = exchanged(&lab, "text", &json!({"active": "true"}));
    assert_eq!(garbled.status, 503, "{garbled:?}");
    assert_eq!(exchanged(&lab, "text", &json!({})).status, 200);
    // The region does not ask the provider about its own opaque tokens or about JWTs.
    let asked = lab.pages.asked(PATH);
    let own = format!("exq_{}", "A".repeat(43));
    for other in [own.as_str(), "eyJhbGciOiJFUzM4NCJ9.e30.AA"] {
        assert_eq!(lab.send(&lab.exchange(other)).status, 400, "{other}");
    }
    assert_eq!(lab.pages.asked(PATH), asked);
}

#[test]
fn credentials_that_the_provider_refuses_are_reported_and_do_not_stop_the_node() {
    let mut lab = lab();
    lab.initialise();
    lab.pages.close(PATH);
    lab.run();
    let readiness = || HttpRequest::new("GET", "/readyz").send(lab.operations());
    let refuses = "`partner` refuses the region's credentials for introspection";
    wait_until("the report", || readiness().body.contains(refuses));
    let asked = lab.pages.asked(PATH);
    let refused = lab.send(&lab.exchange("text"));
    assert_eq!((refused.status, refused.error_id()), (503, "issuer_refuses_region"));
    assert!(!refused.body.to_lowercase().contains("wait"), "{refused:?}");
    assert_eq!(
        lab.pages.asked(PATH),
        asked,
        "the provider may lock a client that fails again and again"
    );
    lab.clock.advance(10);
    assert_eq!(exchanged(&lab, "text", &json!({})).status, 200);
    wait_until("the end of the report", || !readiness().body.contains(refuses));
}

#[test]
fn node_without_introspection_credentials_does_not_start() {
    let lab = lab();
    lab.initialise();
    let secret = lab.directory().join("secrets/partner.secret");
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o644)).unwrap();
    let refused = |lab: &Lab| {
        let error = node::RunningNode::start(lab.directory(), &lab.seams()).err().unwrap();
        format!("{error:?}")
    };
    assert!(refused(&lab).contains("Exposed"));
    std::fs::remove_file(secret).unwrap();
    assert!(refused(&lab).contains("Missing"));
}

#[test]
fn revoking_a_possible_provider_token_is_refused() {
    let lab = running();
    let before = lab.pages.asked(PATH);
    assert_eq!(
        lab.send(&lab.revoke("2YotnFZFEjr1zCsicMWpAA")).error_id(),
        "token_type_not_revocable"
    );
    assert_eq!(lab.pages.asked(PATH), before, "the provider does not get the text");
}

/// Hydra's logout token has only `sid`, and Hydra calls the access token active also afterwards.
#[test]
fn a_logout_token_ends_the_session_of_an_opaque_token() {
    let tables = format!(
        "[[provider]]\nname = 'hydra'\npreset = 'hydra'\nissuer = 'PROVIDERS/hydra'\n\
         audience = ['{AUDIENCE}']\nlogout_audience = ['{AUDIENCE}']\njwks_uri = 'PROVIDERS/global/jwks'\n\
         introspection = {{ endpoint = 'PROVIDERS{PATH}', client_id = 'a', secret_file = 'secret' }}\n"
    );
    let mut lab = Lab::prepare(Variation { tables, ..Variation::default() });
    exequatur_platform::private_file::write_new(&lab.directory().join("secrets/secret"), b"a")
        .unwrap();
    lab.initialise();
    lab.run();
    let session = json!({"iss": lab.provider("/hydra"), "ext": {"sid": "s1"}});
    let regional = exchanged(&lab, "opaque", &session).member("access_token").to_owned();
    assert!(lab.is_active(&regional));
    let changes = json!({"iss": lab.provider("/hydra"), "sub": null, "exp": null});
    let logout = logouts::logout(&lab, "s1").with(&changes).sign(&lab.keys.es);
    assert_eq!(settled(&lab, &logouts::request(&logout)).status, 200);
    assert!(!lab.is_active(&regional));
    assert_eq!(settled(&lab, &lab.exchange("opaque")).error_id(), "login_revoked");
}
