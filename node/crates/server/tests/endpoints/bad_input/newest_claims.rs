//! Refreshes after the provider has issued a newer token for the session of a stored login.

use exequatur_testkit::{
    Lab,
    http::Answer,
    jwt::{Jwt, payload_of},
    lab::TOKEN,
    region::{SECRET, Variation},
    request::OAuthRequest,
};
use serde_json::{Value, json};

use super::{
    security_events::settled,
    sessions::{PORTAL, at_gateway},
};

const DESK: &str = "https://api.example/desk";
const TREASURY: &str = "https://api.example/treasury";
const UNACCEPTABLE: &str = "refresh_token_unacceptable";

const TABLES: &str = r#"
[[claim]]
provider = "global"
from     = "/rights"
class    = "entitlement"
action   = { map = { admin = "admin", clerk = "clerk", guest = "guest" } }
to       = "rights"

[[resource]]
id     = "https://api.example/desk"
scopes = ["orders:read", "orders:write"]
claims = ["rights", "department"]

[[condition]]
id       = "desk"
policies = '''
@id("no-guests")
forbid (principal, action, resource == Resource::"https://api.example/desk")
when { principal has rights && principal.rights.contains("guest") };
'''

[[client]]
id           = "keeper"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["https://api.example/desk", "https://api.example/orders", "https://api.example/treasury"]
provider_ids = ["gateway-at-provider"]
refresh_for  = "8h"
"#;

fn variation() -> Variation {
    let provider = "required_claims = [{ at = '/active', equals = true }]".to_owned();
    Variation { provider, tables: format!("{TABLES}{PORTAL}"), ..Variation::default() }
}

fn running() -> Lab {
    let mut lab = Lab::prepare(variation());
    lab.initialise();
    lab.run();
    lab
}

/// Returns the next token of a session, a second after the last one.
fn token(lab: &Lab, session: &str, changes: &Value) -> Jwt {
    lab.clock.advance(1);
    let claims = json!({"sid": session, "active": true, "rights": ["admin", "clerk"]});
    lab.person().with(&claims).with(changes)
}

/// The current refresh token of a login.
struct Login(String);

impl Login {
    fn begin(lab: &Lab, token: &Jwt) -> Self {
        let request = lab.exchange(&token.sign(&lab.keys.es)).basic("keeper", SECRET);
        let answer = settled(lab, &request.remove("audience").set("resource", DESK));
        assert_eq!(answer.status, 200, "{answer:?}");
        Self(answer.member("refresh_token").to_owned())
    }

    fn refresh_at(&mut self, lab: &Lab, resource: &str) -> Answer {
        let request =
            OAuthRequest::new(TOKEN).basic("keeper", SECRET).set("grant_type", "refresh_token");
        let answer = settled(lab, &request.set("refresh_token", &self.0).set("resource", resource));
        if answer.status == 200 {
            answer.member("refresh_token").clone_into(&mut self.0);
        }
        answer
    }

    /// Returns a claim of the next token, or the id of the refusal.
    fn claim(&mut self, lab: &Lab, name: &str) -> Value {
        let answer = self.refresh_at(lab, DESK);
        if answer.status == 200 {
            payload_of(answer.member("access_token"))[name].clone()
        } else {
            answer.error_id().into()
        }
    }
}

#[test]
fn a_refresh_uses_the_newest_claims_of_its_session() {
    let mut lab = running();
    let demoted = json!({"rights": ["clerk"]});
    let mut logins = ["same", "client", "gateway", "application", "untouched"]
        .map(|session| Login::begin(&lab, &token(&lab, session, &json!({}))));
    Login::begin(&lab, &token(&lab, "same", &demoted));
    lab.issued_by(&lab.exchange(&token(&lab, "client", &demoted).sign(&lab.keys.es)));
    assert_eq!(at_gateway(&lab, &token(&lab, "gateway", &demoted)), 200);
    assert_eq!(at_gateway(&lab, &token(&lab, "application", &demoted).claim("azp", "shop")), 200);
    lab.clock.advance(7 * 3_600);
    lab.restart(variation());
    for _ in 0..2 {
        let rights = logins.each_mut().map(|login| login.claim(&lab, "rights"));
        assert_eq!(
            json!(rights),
            json!([["clerk"], ["clerk"], ["clerk"], ["clerk"], ["admin", "clerk"]])
        );
    }
}

#[test]
fn an_older_token_that_arrives_later_does_not_win() {
    let lab = running();
    let mut first = Login::begin(&lab, &token(&lab, "s", &json!({})));
    let older = token(&lab, "s", &json!({}));
    assert_eq!(at_gateway(&lab, &token(&lab, "s", &json!({"rights": null}))), 200);
    let mut second = Login::begin(&lab, &older);
    assert_eq!(
        [first.claim(&lab, "rights"), second.claim(&lab, "rights")],
        [Value::Null, Value::Null]
    );

    // The newer token may also come before the session has a login, or be of the same second.
    let older = token(&lab, "t", &json!({}));
    assert_eq!(at_gateway(&lab, &older.clone().claim("rights", json!(["clerk"]))), 200);
    assert_eq!(Login::begin(&lab, &older).claim(&lab, "rights"), json!(["clerk"]));
}

#[test]
fn newer_claims_meet_every_rule() {
    let lab = running();
    let department = |name: &str| json!({"department": name, "needs_department": true});
    // The changes of the newer token, a claim, and its value or the refusal if the token is of the same
    // application, and if it is of another one.
    let both = json!(["admin", "clerk"]);
    let scopes = json!("orders:read orders:write");
    let cases = [
        (json!({"rights": null}), "rights", [Value::Null, both.clone()]),
        (json!({"scope": "orders:read"}), "scope", [json!("orders:read"), scopes]),
        (department("sales"), "department", [json!("sales"), json!(UNACCEPTABLE)]),
        (
            json!({"rights": ["guest"]}),
            "rights",
            [json!("condition_not_met"), json!("condition_not_met")],
        ),
        (json!({"region": "us"}), "rights", [json!(UNACCEPTABLE), json!(UNACCEPTABLE)]),
        (json!({"region": null}), "rights", [json!(UNACCEPTABLE), both.clone()]),
        (json!({"active": false}), "rights", [json!(UNACCEPTABLE), json!(UNACCEPTABLE)]),
        (json!({"active": null}), "rights", [json!(UNACCEPTABLE), both.clone()]),
        (json!({"region": "us", "sub": "another"}), "rights", [both.clone(), both]),
    ];
    let mut wrong = Vec::new();
    for (changes, name, expected) in cases {
        let found = ["gateway-at-provider", "shop"].map(|application| {
            let session = format!("{changes} {application}");
            let mut login = Login::begin(&lab, &token(&lab, &session, &department("legal")));
            let newer = token(&lab, &session, &department("legal")).with(&changes);
            at_gateway(&lab, &newer.claim("azp", application));
            login.claim(&lab, name)
        });
        if found != expected {
            wrong.push((changes, found));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn a_login_gains_only_the_claims_that_its_own_application_gets() {
    let lab = running();
    let weak = json!({"rights": ["clerk"], "scope": "orders:read", "acr": "bronze"});
    let mut login = Login::begin(&lab, &token(&lab, "s", &weak));
    assert_eq!(at_gateway(&lab, &token(&lab, "s", &json!({"azp": "shop"}))), 200);
    assert_eq!(login.claim(&lab, "rights"), json!(["clerk"]));
    assert_eq!(at_gateway(&lab, &token(&lab, "s", &json!({}))), 200);
    assert_eq!(login.claim(&lab, "rights"), json!(["admin", "clerk"]));
    assert_eq!(login.refresh_at(&lab, "https://api.example/orders").member("scope"), "orders:read");
    assert_eq!(login.refresh_at(&lab, TREASURY).error_id(), "authentication_insufficient");
}

#[test]
fn a_login_loses_its_context_class() {
    let lab = running();
    let mut login = Login::begin(&lab, &token(&lab, "s", &json!({})));
    assert_eq!(login.refresh_at(&lab, TREASURY).status, 200);
    assert_eq!(at_gateway(&lab, &token(&lab, "s", &json!({"acr": "bronze"}))), 200);
    assert_eq!(login.refresh_at(&lab, TREASURY).error_id(), "authentication_insufficient");
}

#[test]
fn a_region_without_stored_logins_keeps_no_claims() {
    let mut lab = Lab::start();
    lab.issued();
    lab.stop();
    assert_eq!(exequatur_testkit::audit::delete_stored_tokens(lab.directory()), 0);
}
