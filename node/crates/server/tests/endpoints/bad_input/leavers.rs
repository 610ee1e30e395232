//! Refreshes of users whose provider has a user API.

use exequatur_platform::private_file;
use exequatur_testkit::{
    Lab, MARKER,
    http::HttpRequest,
    lab::TOKEN,
    region::{SECRET, Variation},
    request::OAuthRequest,
    wait::wait_until,
};
use serde_json::{Value, json};

use super::{logouts::Session, security_events::settled};

const KEEPER: &str = r#"
[[client]]
id           = "keeper"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = ["gateway-at-provider"]
refresh_for  = "8h"
"#;

const IN_DOUBT: &str = "account_in_doubt";

fn variation(path: &str) -> Variation {
    variation_with(path, "")
}

/// `keys` are further keys of `user_api`, each after a comma.
fn variation_with(path: &str, keys: &str) -> Variation {
    let provider = format!(
        "user_api = {{ url = 'PROVIDERS/{path}/{{id}}', token_file = 'api.token', control_user = 'control', \
         cache_for = '5s', outage_max = '20s', confirm_after = '10s'{keys} }}"
    );
    Variation { provider, tables: KEEPER.to_owned(), ..Variation::default() }
}

fn running(path: &str) -> Lab {
    running_with(variation(path))
}

fn running_with(variation: Variation) -> Lab {
    let mut lab = Lab::prepare(variation);
    private_file::write_new(&lab.directory().join("secrets/api.token"), b"token").unwrap();
    set(&lab, "control", true);
    lab.initialise();
    lab.run();
    lab
}

fn set(lab: &Lab, id: &str, is_enabled: bool) {
    lab.pages.put(&format!("/users/{id}"), &json!({"id": id, "enabled": is_enabled}));
}

/// The current refresh token of a login.
struct Login(String);

impl Login {
    fn begin(lab: &Lab, id: &str) -> Self {
        Self::with_claims(lab, &json!({"sub": id})).unwrap()
    }

    /// Returns `None` if the exchange gives no refresh token.
    fn with_claims(lab: &Lab, claims: &Value) -> Option<Self> {
        let global = lab.person().with(claims).claim("auth_time", lab.now()).sign(&lab.keys.es);
        let answer = settled(lab, &lab.exchange(&global).basic("keeper", SECRET));
        assert_eq!(answer.status, 200, "{answer:?}");
        answer
            .body
            .contains("refresh_token")
            .then(|| Self(answer.member("refresh_token").to_owned()))
    }

    /// Returns the id of the refusal, which is empty for a token.
    fn refresh(&mut self, lab: &Lab) -> String {
        let request =
            OAuthRequest::new(TOKEN).basic("keeper", SECRET).set("grant_type", "refresh_token");
        let answer = lab.send(&request.set("refresh_token", &self.0));
        if answer.status == 200 {
            answer.member("refresh_token").clone_into(&mut self.0);
        }
        answer.error_id().to_owned()
    }

    /// Refreshes until it gets this answer. A question that a pause of the machine outlasts has no answer.
    fn wait_for(&mut self, lab: &Lab, error_id: &str) {
        wait_until(&format!("the answer `{error_id}`"), || {
            lab.clock.advance(1);
            self.refresh(lab) == error_id
        });
    }

    fn wait_for_end(&mut self, lab: &Lab) {
        self.wait_for(lab, "refresh_token_unacceptable");
    }
}

#[test]
fn a_passing_fault_refuses_refreshes_and_ends_no_login() {
    let mut lab = running("users");
    let other_device = Session::begin(&lab, "ada", 60, &json!({}));
    let mut login = Login::begin(&lab, "ada");
    // The API does not find the user yet.
    login.wait_for(&lab, IN_DOUBT);
    set(&lab, "ada", true);
    login.wait_for(&lab, "");
    // It has lost its directory, and reports all users as disabled.
    for id in ["control", "ada"] {
        set(&lab, id, false);
    }
    login.wait_for(&lab, IN_DOUBT);
    for _ in 0..5 {
        lab.clock.advance(10);
        assert_eq!(login.refresh(&lab), IN_DOUBT);
    }
    for id in ["ada", "control"] {
        set(&lab, id, true);
    }
    login.wait_for(&lab, "");
    assert_eq!(other_device.lives(&lab), [true; 2]);
    assert!(lab.stop().with_event("provider_revoked").is_empty());
}

#[test]
fn many_leavers_keep_their_logins_until_an_operator_raises_the_limit() {
    let mut lab = running_with(variation_with("users", ", leavers_max = 2"));
    let session = Session::begin(&lab, "ada", 60, &json!({}));
    let mut logins = ["ada", "bob", "grace"].map(|id| Login::begin(&lab, id));
    // No time passes before the third user is absent.
    for login in &mut logins {
        assert_ne!(login.refresh(&lab), "refresh_token_unacceptable");
    }
    for _ in 0..5 {
        logins.iter_mut().rev().for_each(|login| login.wait_for(&lab, IN_DOUBT));
        lab.clock.advance(5);
    }
    let operations = |path| HttpRequest::new("GET", path).send(lab.operations());
    wait_until("the next step", || operations("/readyz").body.contains("`leavers_max = 8`"));
    // The alert `ExequaturNotReady` follows from this series.
    let failed = r#"exequatur_health_check_ready{check="user_api"} 0"#;
    wait_until("the failed health check", || operations("/metrics").body.contains(failed));
    assert_eq!((session.lives(&lab), operations("/readyz").status), ([true; 2], 200));
    lab.restart(variation_with("users", ", leavers_max = 8"));
    logins.iter_mut().for_each(|login| login.wait_for_end(&lab));
    assert_eq!(session.lives(&lab), [false; 2]);
}

#[test]
fn the_api_is_asked_about_its_own_id_and_the_subject_is_cut_off() {
    let mut lab = running("users");
    let mut earlier = Login::begin(&lab, "bob");
    lab.restart(variation_with("users", ", id_claim = '/staff'"));
    earlier.wait_for_end(&lab);
    assert!(Login::with_claims(&lab, &json!({"sub": "bob"})).is_none());

    set(&lab, "17", true);
    let other_device = Session::begin(&lab, "ada", 60, &json!({}));
    let mut login = Login::with_claims(&lab, &json!({"sub": "ada", "staff": "17"})).unwrap();
    assert_eq!(login.refresh(&lab), "");
    set(&lab, "17", false);
    login.wait_for_end(&lab);
    assert_eq!((other_device.lives(&lab), lab.pages.asked("/users/ada")), ([false; 2], 0));
}

#[test]
fn a_refresh_ends_all_logins_of_a_leaver_who_can_return() {
    let mut lab = running("users");
    set(&lab, MARKER, true);
    let other_device = Session::begin(&lab, MARKER, 60, &json!({}));
    let colleague = Session::begin(&lab, "grace", 60, &json!({}));
    let mut login = Login::begin(&lab, MARKER);
    assert_eq!(lab.pages.asked(&format!("/users/{MARKER}")), 0, "exchanges do not ask");
    assert_eq!(login.refresh(&lab), "");
    set(&lab, MARKER, false);
    assert_eq!(login.refresh(&lab), "", "the answer still counts");
    login.wait_for(&lab, IN_DOUBT);
    assert_eq!(other_device.lives(&lab), [true; 2], "one answer ends nothing");
    login.wait_for_end(&lab);
    assert_eq!([other_device.lives(&lab), colleague.lives(&lab)], [[false; 2], [true; 2]]);

    set(&lab, MARKER, true);
    lab.clock.advance(10);
    assert_eq!(Login::begin(&lab, MARKER).refresh(&lab), "");
    assert_eq!(login.refresh(&lab), "refresh_token_unacceptable");

    Login::begin(&lab, "grace").wait_for_end(&lab);
    assert_eq!(colleague.lives(&lab), [false; 2], "the API has no such account");
    let log = lab.stop();
    let signals: Vec<_> =
        log.with_event("provider_revoked").iter().map(|record| &record["signal"]).collect();
    assert_eq!(signals, ["user-api-disabled", "user-api-deleted"]);
    assert!(!log.text().contains(MARKER));
}

#[test]
fn a_wrong_url_logs_nobody_out_and_no_restart_extends_the_time_without_an_answer() {
    let mut lab = running("wrong");
    set(&lab, "ada", true);
    let session = Session::begin(&lab, "ada", 60, &json!({}));
    let mut login = Login::begin(&lab, "ada");
    let readiness = |lab: &Lab| HttpRequest::new("GET", "/readyz").send(lab.operations());
    wait_until("a warning", || readiness(&lab).body.contains("does not find the control account"));
    lab.clock.advance(19);
    assert_eq!(login.refresh(&lab), "");
    lab.clock.advance(1);
    assert_eq!(login.refresh(&lab), "user_api_unavailable");
    assert_eq!((session.lives(&lab), readiness(&lab).status), ([true; 2], 200));
    lab.restart(variation("wrong"));
    assert_eq!(login.refresh(&lab), "user_api_unavailable");
    lab.restart(variation("users"));
    wait_until("a token for the same refresh token", || {
        lab.clock.advance(1);
        login.refresh(&lab).is_empty()
    });
}
