//! Tokens that do not contain every claim (RFC 8693 section 6: a party that must not read claims must not
//! receive them). The tests check which claims are left out, which services receive them by introspection,
//! and that nothing else changes.

use exequatur_testkit::{
    Lab,
    http::Answer,
    jwt::payload_of,
    region::{MAIL, PAYROLL, SECRET, Variation},
};
use exequatur_verify::jose::from_base64url;
use serde_json::{Value, json};

/// A claim that the region lets through to both services.
const DEPARTMENT: &str = "Low Temperature Physics";

fn issued(lab: &Lab, resource: &str) -> String {
    let subject = lab.person().claim("department", DEPARTMENT);
    let subject = subject.claim("needs_department", true).sign(&lab.keys.es);
    lab.issued_by(&lab.exchange(&subject).remove("audience").set("resource", resource))
}

fn introspected(lab: &Lab, token: &str) -> Value {
    lab.send(&lab.introspect(token)).json
}

fn is_dead(answer: &Answer) -> bool {
    answer.body == r#"{"active":false}"#
}

/// Whether a text stands in the region's database, as it is or sealed in a token.
fn is_in_database(lab: &Lab, text: &str) -> bool {
    let files = std::fs::read_dir(lab.directory()).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.to_string_lossy().contains("region.db"));
    files
        .map(|path| std::fs::read(path).unwrap())
        .any(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
}

#[test]
fn opaque_token_reveals_claims_only_by_introspection() {
    let mut lab = Lab::start();
    let token = issued(&lab, PAYROLL);
    let random = token.strip_prefix("exq_").and_then(from_base64url).unwrap();
    assert_eq!(random.len(), 32);
    let answer = introspected(&lab, &token);
    let expected = [json!(true), json!(PAYROLL), json!(DEPARTMENT), json!(["reader"])];
    assert_eq!(["active", "aud", "department", "roles"].map(|name| answer[name].clone()), expected);
    let names = answer.as_object().unwrap().keys();
    assert!(names.into_iter().all(|name| !name.starts_with("exq") && name != "status"));

    let altered = token.replacen("exq_", "exq_A", 1);
    for strange in [altered, "exq_".to_owned(), token.replace("exq_", ""), token.to_uppercase()] {
        assert!(is_dead(&lab.send(&lab.introspect(&strange))), "{strange}");
    }
    let biller = lab.introspect(&token).basic("biller", SECRET);
    assert!(is_dead(&lab.send(&biller)), "it is not for this service");

    assert!(!is_in_database(&lab, &token) && !is_in_database(&lab, DEPARTMENT));
    lab.restart(Variation::default());
    assert_eq!(introspected(&lab, &token), answer, "it is kept over a restart");
    let refused = lab.send(&lab.revoke(&token).basic("single", SECRET));
    assert_eq!(refused.member("error"), "invalid_grant");
    assert_eq!(lab.send(&lab.revoke(&token)).status, 200);
    assert!(is_dead(&lab.send(&lab.introspect(&token))));
    let log = lab.stop();
    let records = log.with_event("token_authorized");
    assert_eq!((&records[0]["form"], records[0].get("kid")), (&json!("opaque"), None));
}

#[test]
fn wrapped_token_hides_personal_claims() {
    let mut lab = Lab::start();
    let token = issued(&lab, MAIL);
    let payload = payload_of(&token);
    assert_eq!(payload["aud"], MAIL);
    assert!(payload.get("department").is_none() && payload.get("roles").is_none(), "{payload}");
    for _ in 0..3 {
        let answer = introspected(&lab, &token);
        assert_eq!(
            (&answer["department"], &answer["roles"]),
            (&json!(DEPARTMENT), &json!(["reader"]))
        );
        assert_eq!((&answer["sub"], &answer["jti"]), (&payload["sub"], &payload["jti"]));
        assert!(answer.get("exq_stored").is_none());
    }
    lab.restart(Variation::default());
    assert_eq!(introspected(&lab, &token)["department"], DEPARTMENT);
    lab.clock.advance(400);
    assert!(is_dead(&lab.send(&lab.introspect(&token))), "it has expired");
    let log = lab.stop();
    assert_eq!(log.with_event("token_authorized")[0]["form"], "wrapped");
}
