//! Sessions whose tokens have `sid` and no `auth_time`. A renewed token looks like a new login, so the end
//! of a person's logins must also end the sessions that the region has seen.

use exequatur_admin_api::{AdminClient, AdminRequest, OperatorEndpoint};
use exequatur_server::admin::revocations::{LiftBlock, RevokeSubject};
use exequatur_testkit::{
    Lab,
    http::{HttpRequest, basic},
    jwt::Jwt,
    lab::VERIFY,
    node::runtime,
    region::{SECRET, Variation},
    wait::wait_for,
};
use serde_json::{Value, json};

use super::{
    logouts::{logout, request},
    security_events::{DISABLED, STRICT, accept, dated, settled},
};

const REVOKED: &str = "login_revoked";
const HOUR: u64 = 3_600;

/// A gateway that exchanges global tokens.
pub(super) const PORTAL: &str = r#"
[[resource]]
id            = "https://api.example/portal"
introspect_as = ["portal"]

[[client]]
id           = "portal"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["https://api.example/portal"]
provider_ids = ["gateway-at-provider", "shop"]
"#;

fn variation() -> Variation {
    let tables = PORTAL.to_owned();
    Variation { logouts: true, security_events: Some(STRICT), tables, ..Variation::default() }
}

fn running() -> Lab {
    let mut lab = Lab::prepare(variation());
    lab.initialise();
    lab.run();
    lab
}

/// Returns a token that the provider has just issued or renewed.
fn undated(lab: &Lab, user: &str, session: &str) -> Jwt {
    lab.person().with(&json!({"sub": user, "sid": session, "auth_time": null}))
}

/// Returns the id of the refusal, which is empty for a token.
fn exchange(lab: &Lab, token: &Jwt) -> String {
    settled(lab, &lab.exchange(&token.sign(&lab.keys.es))).error_id().to_owned()
}

pub(super) fn at_gateway(lab: &Lab, token: &Jwt) -> u16 {
    let path = format!("{VERIFY}?resource=https://api.example/portal&exchange=true");
    let request = HttpRequest::new("GET", &path)
        .header("Exequatur-Authorization", &basic("portal", SECRET))
        .header("Authorization", &format!("Bearer {}", token.sign(&lab.keys.es)));
    wait_for("a final answer", || Some(request.send(lab.public()).status).filter(|s| *s != 503))
}

/// Sends an operator's request, and returns the reply as JSON.
fn operate<R: AdminRequest>(lab: &Lab, request: Value) -> Value {
    let request: R = serde_json::from_value(request).unwrap();
    let socket = OperatorEndpoint::Unix(lab.directory().join("state/admin.sock"));
    runtime().block_on(async {
        let client = AdminClient::connect(&socket, Some("alice")).await.unwrap();
        json!(client.send(&request).await.unwrap())
    })
}

fn cut_off(lab: &Lab, user: &str) -> Value {
    operate::<RevokeSubject>(lab, json!({"provider": "global", "value": user}))
}

/// Deletes what the database has about sessions. The node then knows what a stand-in knows: the ledger.
fn forget_sessions(lab: &mut Lab) {
    lab.stop();
    exequatur_testkit::audit::delete_stored_tokens(lab.directory());
    lab.run();
}

#[test]
fn a_cut_off_ends_the_sessions_that_the_region_has_seen() {
    let mut lab = running();
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "idle")), "");
    // No token of that session is left.
    lab.clock.advance(72 * HOUR);
    lab.restart(variation());
    assert_eq!(at_gateway(&lab, &undated(&lab, "ada", "laptop")), 200);
    assert_eq!(exchange(&lab, &undated(&lab, "grace", "another")), "");
    // A provider may leave the time of the login out of a renewed token only.
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "dated").claim("auth_time", lab.now())), "");
    let receipt = cut_off(&lab, "ada");
    lab.clock.advance(8);
    for _ in 0..2 {
        for session in ["laptop", "idle", "dated"] {
            assert_eq!(exchange(&lab, &undated(&lab, "ada", session)), REVOKED, "{session}");
            assert_eq!(at_gateway(&lab, &undated(&lab, "ada", session)), 401, "{session}");
        }
        let offline = undated(&lab, "ada", "laptop").claim("scope", "orders:read offline_access");
        assert_eq!(exchange(&lab, &offline), REVOKED);
        assert_eq!(exchange(&lab, &undated(&lab, "ada", "new")), "");
        assert_eq!(exchange(&lab, &undated(&lab, "grace", "another")), "");
        let again = undated(&lab, "ada", "dated").claim("auth_time", lab.now());
        assert_eq!(exchange(&lab, &again), "", "a new login may keep the id of its session");
        forget_sessions(&mut lab);
    }
    assert_eq!(receipt["effect"]["sessions"], "remembered");
}

#[test]
fn a_session_stays_ended_after_a_block_is_lifted() {
    let lab = running();
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "laptop")), "");
    let ada = json!({"provider": "global", "value": "ada"});
    operate::<RevokeSubject>(&lab, json!({"provider": "global", "value": "ada", "block": 600}));
    lab.clock.advance(8);
    operate::<LiftBlock>(&lab, json!({"target": {"subject": ada}}));
    lab.clock.advance(8);
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "laptop")), REVOKED);
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "new")), "");
}

#[test]
fn a_session_that_is_first_seen_with_a_token_from_before_the_cut_off_is_ended() {
    let lab = running();
    let stolen = undated(&lab, "ada", "laptop");
    cut_off(&lab, "ada");
    lab.clock.advance(8);
    assert_eq!(exchange(&lab, &stolen), REVOKED);
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "laptop")), REVOKED);
}

#[test]
fn what_a_provider_says_of_a_person_ends_their_sessions() {
    let mut lab = running();
    let users = ["logout", "event", "disabled"];
    for user in users {
        assert_eq!(exchange(&lab, &undated(&lab, user, user)), "");
    }
    lab.clock.advance(1);
    let all = logout(&lab, "logout").with(&json!({"sid": null}));
    assert_eq!(lab.send(&request(&all.sign(&lab.keys.es))).status, 200);
    accept(&lab, &dated(&lab, "risc/event-type/sessions-revoked", "event", lab.now()));
    accept(&lab, &dated(&lab, DISABLED, "disabled", lab.now()));
    lab.clock.advance(8);
    accept(&lab, &dated(&lab, "risc/event-type/account-enabled", "disabled", lab.now()));
    lab.clock.advance(8);
    for _ in 0..2 {
        for user in users {
            assert_eq!(exchange(&lab, &undated(&lab, user, user)), REVOKED, "{user}");
            assert_eq!(exchange(&lab, &undated(&lab, user, &format!("{user} again"))), "");
        }
        forget_sessions(&mut lab);
    }
}

#[test]
fn a_late_logout_ends_the_tokens_of_earlier_sessions_only() {
    let lab = running();
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "earlier")), "");
    lab.clock.advance(10);
    let late = logout(&lab, "ada").with(&json!({"sid": null}));
    lab.clock.advance(10);
    let tokens = ["earlier", "later"].map(|session| {
        lab.issued_by(&lab.exchange(&undated(&lab, "ada", session).sign(&lab.keys.es)))
    });
    assert_eq!(lab.send(&request(&late.sign(&lab.keys.es))).status, 200);
    assert_eq!(tokens.map(|token| lab.is_active(&token)), [false, true]);
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "earlier")), REVOKED);
    assert_eq!(exchange(&lab, &undated(&lab, "ada", "later")), "");
}
