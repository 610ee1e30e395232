//! Security events (RFC 8935) and Global Token Revocation.

use exequatur_testkit::{
    Lab,
    http::{Answer, HttpRequest},
    jwt::Jwt,
    region::{AUDIENCE, Variation},
    request::OAuthRequest,
    wait::{wait_for, wait_until},
};
use serde_json::{Value, json};

use super::logouts::{self, Session};

const DAY: u64 = 86_400;
const REVOKED: &str = "caep/event-type/session-revoked";
pub(super) const DISABLED: &str = "risc/event-type/account-disabled";
const ENABLED: &str = "risc/event-type/account-enabled";
pub(super) const STRICT: &str = r#"{ audience = ["stream"], revocation_clients = ["app"] }"#;

fn running(table: &'static str) -> Lab {
    let variation =
        Variation { logouts: true, security_events: Some(table), ..Variation::default() };
    let mut lab = Lab::prepare(variation);
    lab.initialise();
    lab.run();
    lab
}

fn user(lab: &Lab, name: &str) -> Value {
    json!({"format": "iss_sub", "iss": lab.provider("/global"), "sub": name})
}

fn event(lab: &Lab, kind: &str, subject: &Value, members: &Value) -> Jwt {
    Jwt {
        header: json!({"alg": "ES256", "typ": "secevent+jwt", "kid": "es"}),
        payload: json!({
            "iss": lab.provider("/global"), "aud": "stream", "iat": lab.now(), "jti": lab.jti(),
            "sub_id": subject,
            "events": { format!("https://schemas.openid.net/secevent/{kind}"): members },
        }),
    }
}

pub(super) fn dated(lab: &Lab, kind: &str, name: &str, time: u64) -> Jwt {
    event(lab, kind, &user(lab, name), &json!({"event_timestamp": time}))
}

/// Sends a request again after 503, as a transmitter does.
pub(super) fn settled(lab: &Lab, request: &OAuthRequest) -> Answer {
    wait_for("a final answer", || Some(lab.send(request)).filter(|answer| answer.status != 503))
}

fn request(token: &str) -> OAuthRequest {
    OAuthRequest::new("/eu/events").content_type(Some("application/secevent+jwt")).raw(token)
}

fn push(lab: &Lab, event: &Jwt) -> Answer {
    settled(lab, &request(&event.sign(&lab.keys.es)))
}

pub(super) fn accept(lab: &Lab, event: &Jwt) {
    let answer = push(lab, event);
    assert_eq!((answer.status, answer.body.as_str()), (202, ""));
}

fn can_log_in(lab: &Lab, name: &str) -> bool {
    let login = lab.person().with(&json!({"sub": name, "auth_time": lab.now()}));
    settled(lab, &lab.exchange(&login.sign(&lab.keys.es))).status == 200
}

fn login(lab: &Lab, name: &str, age: u64) -> Session {
    Session::begin(lab, name, age, &json!({}))
}

fn operations(lab: &Lab, path: &str) -> String {
    HttpRequest::new("GET", path).send(lab.operations()).body
}

#[test]
fn a_revoked_session_ends_alone_unless_it_is_all_or_unknown() {
    for (table, id, other_lives) in [
        (STRICT, "ada", true),
        (STRICT, "ALL", false),
        (r#"{ audience = ["stream"], session_ids = false }"#, "a hash", false),
    ] {
        let lab = running(table);
        let first = login(&lab, "ada", 60);
        let grace = login(&lab, "grace", 60);
        let second = Session::begin(&lab, "ada", 60, &json!({"sid": "second"}));
        let session = json!({"format": "opaque", "id": id});
        let subject = json!({"format": "complex", "user": user(&lab, "ada"), "session": session});
        accept(&lab, &event(&lab, REVOKED, &subject, &json!({})));
        let lives = [first, second, grace].map(|login| login.lives(&lab));
        assert_eq!(lives, [[false; 2], [other_lives; 2], [true; 2]], "{id}");
    }
}

#[test]
fn no_time_keeps_a_user_from_logging_in_again() {
    let lab = running(STRICT);
    let now = lab.now();
    let times = [now, now * 1_000, now + DAY, (now + DAY) * 1_000, 0, u64::MAX].map(Value::from);
    let events = times.into_iter().chain([json!("now"), json!(-1), Value::Null]).map(|time| {
        let name = time.to_string();
        let members = json!({"event_timestamp": time});
        let before = login(&lab, &name, 60);
        let event = event(&lab, "caep/event-type/credential-change", &user(&lab, &name), &members);
        accept(&lab, &event);
        assert_eq!(before.lives(&lab), [false; 2], "{name}");
        (name, time, event)
    });
    let events: Vec<_> = events.collect();
    lab.clock.advance(10);
    for (name, time, event) in events {
        assert!(can_log_in(&lab, &name), "{name}");
        let after = login(&lab, &name, 0);
        accept(&lab, &event);
        assert_eq!(after.lives(&lab), [true; 2], "a repetition: {name}");
        // Without a time of its own, a token that is signed anew may be the next event.
        let is_repetition = time.as_u64().is_some_and(|time| time > 0);
        accept(&lab, &event.claim("iat", lab.now()));
        assert_eq!(after.lives(&lab), [is_repetition; 2], "signed anew: {name}");
    }
}

#[test]
fn a_disabled_account_is_blocked_until_it_is_enabled() {
    let mut lab = running(STRICT);
    let now = lab.now();
    let earlier = login(&lab, "ada", 60);
    let later = login(&lab, "ada", 0);
    let disabled = dated(&lab, DISABLED, "ada", now - 30);
    accept(&lab, &disabled);
    assert_eq!([earlier.lives(&lab), later.lives(&lab)], [[false; 2]; 2]);
    assert!(!can_log_in(&lab, "ada") && can_log_in(&lab, "grace"));
    accept(&lab, &dated(&lab, ENABLED, "ada", now));
    accept(&lab, &disabled);
    assert!(can_log_in(&lab, "ada"));
    assert_eq!([earlier.lives(&lab), later.lives(&lab)], [[false; 2], [false, true]]);
    let log = lab.stop();
    let signals: Vec<_> =
        log.with_event("provider_revoked").iter().map(|record| &record["signal"]).collect();
    assert_eq!(signals, ["account-disabled", "account-enabled"]);
}

#[test]
fn the_time_of_account_events_decides_and_not_their_order() {
    let lab = running(STRICT);
    let now = lab.now();
    let ada = login(&lab, "ada", 0);
    accept(&lab, &dated(&lab, ENABLED, "ada", now - 20));
    for age in [30, 30 * DAY] {
        accept(&lab, &dated(&lab, DISABLED, "ada", now - age));
    }
    assert!(can_log_in(&lab, "ada"));
    assert_eq!(ada.lives(&lab), [true; 2]);

    let at = (now - 30 * DAY) * 1_000;
    accept(&lab, &dated(&lab, "risc/event-type/account-purged", "grace", at));
    assert!(!can_log_in(&lab, "grace"));
    accept(&lab, &dated(&lab, ENABLED, "grace", at - 1));
    for (time, fault) in [(at, "at the same time"), (now + DAY, "in the future")] {
        let answer = push(&lab, &dated(&lab, ENABLED, "grace", time));
        assert!(answer.member("description").contains(fault), "{}", answer.body);
    }
    assert!(!can_log_in(&lab, "grace"));
    accept(&lab, &dated(&lab, ENABLED, "grace", at + 1));
    assert!(can_log_in(&lab, "grace"));
}

#[test]
fn an_event_that_cannot_be_carried_out_is_refused_with_its_remedy() {
    let lab = running(STRICT);
    let now = lab.now();
    let ada = login(&lab, "ada", 500 * DAY);
    let grace = login(&lab, "grace", 60);
    let good = || dated(&lab, DISABLED, "ada", now);
    let about = |subject: Value| good().claim("sub_id", subject);
    let both = event(&lab, DISABLED, &user(&lab, "ada"), &json!({"subject": user(&lab, "grace")}));
    let aliases = [user(&lab, "ada"), user(&lab, "grace")];
    let unacceptable = [
        (about(json!({"format": "email", "email": "ada"})), "subject_formats"),
        (about(json!({"format": "opaque", "id": "ada"})), "subject_formats"),
        (about(json!({"tenant": {"format": "opaque", "id": "ada"}})), "subject_formats"),
        (about(Value::Null), "subject_formats"),
        (both, "different users"),
        (about(json!({"format": "aliases", "identifiers": aliases})), "different users"),
        (dated(&lab, REVOKED, "ada", now - 30 * DAY), "older than"),
        (dated(&lab, DISABLED, "ada", now - 401 * DAY), "older than"),
        (good().header("typ", "JWT"), "typ_optional"),
        (good().claim("events", json!({})), "another kind"),
    ];
    let unacceptable =
        unacceptable.map(|(event, text)| (event, ["invalid_request", "event_unacceptable"], text));
    let others = [
        (good().claim("aud", "other"), ["invalid_audience", "event_audience"], "events.audience"),
        (good().claim("iss", "other"), ["invalid_issuer", "event_issuer"], "events.issuer"),
        (good().header("alg", "ES384"), ["invalid_key", "event_signature"], "algorithms"),
    ];
    for (event, codes, text) in unacceptable.into_iter().chain(others) {
        let answer = settled(&lab, &request(&event.sign_as("ES256", &lab.keys.es)));
        assert_eq!((answer.status, [answer.member("err"), answer.error_id()]), (400, codes));
        assert!(answer.member("description").contains(text), "{}", answer.body);
    }
    assert_eq!([ada.lives(&lab), grace.lives(&lab)], [[true; 2]; 2]);
    assert!(operations(&lab, "/readyz").contains("subject_formats"));
    accept(&lab, &good());
    assert!(!operations(&lab, "/readyz").contains("subject_formats"));
}

#[test]
fn a_transmitter_speaks_only_of_the_users_of_its_provider() {
    let lab = running(STRICT);
    let ada = login(&lab, "ada", 60);
    let partner = lab.provider("/partner");
    let send = |event: Jwt| lab.send(&request(&event.sign(&lab.keys.partner_es)));
    let event = || dated(&lab, DISABLED, "ada", lab.now());
    let forged = send(event());
    assert!(["event_signature", "issuer_keys_unavailable"].contains(&forged.error_id()));
    let own = || event().claim("iss", partner.as_str()).header("kid", "partner-es");
    assert!(send(own()).member("description").contains("only of the users of its provider"));
    let namesake = json!({"format": "iss_sub", "iss": partner, "sub": "ada"});
    wait_until("an answer", || send(own().claim("sub_id", namesake.clone())).status == 202);
    assert_eq!(ada.lives(&lab), [true; 2]);
}

#[test]
fn a_shared_transmitter_can_name_the_user_of_one_provider() {
    let lab =
        running(r#"{ audience = ["stream"], issuer = "org", jwks_uri = "PROVIDERS/global/jwks" }"#);
    accept(&lab, &dated(&lab, DISABLED, "ada", lab.now()).claim("iss", "org"));
    assert!(!can_log_in(&lab, "ada"));
    assert!(!operations(&lab, "/readyz").contains("refused"));
}

#[test]
fn a_clock_that_is_ahead_does_not_reorder_events() {
    let lab = running(STRICT);
    let enabled = dated(&lab, ENABLED, "ada", lab.now() + 10);
    accept(&lab, &dated(&lab, DISABLED, "ada", lab.now() + 12));
    lab.clock.advance(20);
    accept(&lab, &enabled);
    assert!(!can_log_in(&lab, "ada"));
}

#[test]
fn events_and_other_tokens_are_not_taken_for_each_other() {
    let lab = running(r#"{ audience = ["stream"], typ_optional = true }"#);
    let ada = login(&lab, "ada", 60);
    let with_events = lab.person().with(&dated(&lab, DISABLED, "ada", lab.now()).payload);
    for token in [lab.person(), with_events, logouts::logout(&lab, "ada")] {
        let answer = push(&lab, &token.claim("aud", "stream").header("typ", "JWT"));
        assert!(answer.member("description").contains("another kind"), "{}", answer.body);
    }
    assert!(!operations(&lab, "/readyz").contains("refused"), "any user could raise the alarm");
    let event = dated(&lab, DISABLED, "ada", lab.now()).claim("aud", AUDIENCE);
    let complete = lab.person().with(&event.payload).claim("sub", "ada").sign(&lab.keys.es);
    assert_eq!(lab.send(&lab.exchange(&complete)).status, 400);
    assert_eq!(lab.send(&logouts::request(&complete)).status, 400);
    assert_eq!(ada.lives(&lab), [true; 2]);
}

#[test]
fn verifications_and_unknown_events_are_acknowledged_and_counted() {
    let lab = running(STRICT);
    let ada = login(&lab, "ada", 60);
    for (kind, counted) in [
        ("ssf/event-type/verification", "verification"),
        ("caep/event-type/device-compliance-change", "device-compliance-change"),
        ("caep/event-type/session-presented", "unknown"),
    ] {
        accept(&lab, &event(&lab, kind, &user(&lab, "ada"), &json!({"state": "1"})));
        let line = format!(r#"security_events_total{{provider="global",type="{counted}"}} 1"#);
        assert!(operations(&lab, "/metrics").contains(&line), "{line}");
    }
    assert_eq!(ada.lives(&lab), [true; 2]);
}

#[test]
fn the_token_of_a_global_revocation_ends_the_logins_of_one_user() {
    let lab = running(STRICT);
    let now = lab.now();
    let ada = login(&lab, "ada", 60);
    let grace = login(&lab, "grace", 60);
    let token = |changes: Value| {
        let header = json!({"alg": "ES256", "typ": "global-token-revocation+jwt", "kid": "es"});
        let payload = json!({
            "iss": lab.provider("/global"), "aud": "stream", "sub": "app", "jti": "1",
            "iat": now, "nbf": now - 300, "exp": now + 300,
        });
        Jwt { header, payload }.with(&changes)
    };
    let send = |token: &Jwt, subject: Value| {
        let request = OAuthRequest::new("/eu/global-token-revocation")
            .authorization(&format!("Bearer {}", token.sign(&lab.keys.es)))
            .content_type(Some("application/json"));
        settled(&lab, &request.raw(json!({"sub_id": subject}).to_string()))
    };
    let changes =
        [json!({"aud": "a"}), json!({"sub": "a"}), json!({"exp": now - 1}), json!({"jti": null})];
    for wrong in changes.map(token).into_iter().chain([token(json!({})).header("typ", "JWT")]) {
        let answer = send(&wrong, user(&lab, "ada"));
        assert_eq!((answer.status, answer.error_id()), (401, "transmitter_unauthenticated"));
    }
    let token = token(json!({}));
    assert_eq!(send(&token, json!({"format": "email", "email": "ada"})).status, 400);
    assert_eq!(ada.lives(&lab), [true; 2]);
    let answers = ["ada", "ada", "grace"].map(|name| send(&token, user(&lab, name)).status);
    assert_eq!(answers, [204, 204, 401]);
    assert_eq!([ada.lives(&lab), grace.lives(&lab)], [[false; 2], [true; 2]]);
}

/// Returns an event with this `jti` that only `iat` dates, a second after the one before it.
fn next_undated(lab: &Lab, kind: &str, name: &str, jti: &str) -> Jwt {
    lab.clock.advance(1);
    event(lab, kind, &user(lab, name), &json!({})).claim("jti", jti)
}

#[test]
fn a_repeated_jti_swallows_no_block() {
    let lab = running(STRICT);
    for (kind, is_released) in [(DISABLED, false), (ENABLED, true)].repeat(2) {
        accept(&lab, &next_undated(&lab, kind, "ada", "always the same"));
        lab.clock.advance(10);
        assert_eq!(can_log_in(&lab, "ada"), is_released, "{kind}");
    }
}

#[test]
fn a_repeated_jti_swallows_no_logout() {
    let lab = running(STRICT);
    for kind in [REVOKED, "caep/event-type/credential-change"] {
        for round in 0..2 {
            lab.clock.advance(10);
            let login = login(&lab, kind, 0);
            accept(&lab, &next_undated(&lab, kind, kind, "always the same"));
            assert_eq!(login.lives(&lab), [false; 2], "{kind} {round}");
        }
    }
}

#[test]
fn a_release_that_is_signed_anew_lifts_no_later_block() {
    let lab = running(STRICT);
    accept(&lab, &next_undated(&lab, ENABLED, "ada", "1"));
    accept(&lab, &next_undated(&lab, DISABLED, "ada", "2"));
    let repeated = next_undated(&lab, ENABLED, "ada", "1").sign(&lab.keys.es);
    assert_ne!(lab.send(&request(&repeated)).status, 202);
    lab.clock.advance(10);
    assert!(!can_log_in(&lab, "ada"));
}

#[test]
fn a_transmitter_has_a_rate_limit_that_repetitions_do_not_use_up() {
    let lab = running(r#"{ audience = ["stream"], rate = { per_second = 1, burst = 3 } }"#);
    let first = dated(&lab, DISABLED, "first", lab.now());
    for _ in 0..5 {
        accept(&lab, &first);
    }
    accept(&lab, &dated(&lab, "risc/event-type/account-purged", "second", lab.now()));
    accept(&lab, &dated(&lab, REVOKED, "third", lab.now()));
    let fourth = dated(&lab, DISABLED, "fourth", lab.now());
    let refused = push(&lab, &fourth);
    assert_eq!((refused.status, refused.header("retry-after")), (429, "1"), "{refused:?}");
    assert!(can_log_in(&lab, "fourth"));
    wait_until("a warning", || operations(&lab, "/readyz").contains("security_events.rate"));
    // Most providers send a logout token only once.
    let logout = logouts::logout(&lab, "fifth").sign(&lab.keys.es);
    assert_eq!(settled(&lab, &logouts::request(&logout)).status, 200);
    lab.clock.advance(1);
    accept(&lab, &fourth);
    assert!(!can_log_in(&lab, "fourth"));
}

#[test]
fn the_key_of_a_transmitter_gets_no_token() {
    let lab = running(
        r#"{ audience = ["stream"], issuer = "org", jwks_uri = "PROVIDERS/partner/jwks" }"#,
    );
    let signed = |token: Jwt| token.header("kid", "partner-es").sign(&lab.keys.partner_es);
    let event = dated(&lab, DISABLED, "ada", lab.now()).claim("iss", "org");
    assert_eq!(settled(&lab, &request(&signed(event))).status, 202, "the key is in use");
    for token in [lab.person(), lab.person().claim("iss", "org")] {
        // The node fetches the provider's keys once more before it refuses an unknown one.
        lab.clock.advance(30);
        let answer = settled(&lab, &lab.exchange(&signed(token)));
        assert_eq!((answer.status, answer.error_id()), (400, "subject_token_untrusted"));
    }
}

#[test]
fn a_stranger_gets_the_same_answers_about_known_and_unknown_users() {
    let lab = running(STRICT);
    let ada = login(&lab, "ada", 60);
    let answers = |name: &str| {
        let key = &lab.keys.unknown_es;
        let event = request(&dated(&lab, DISABLED, name, lab.now()).sign(key));
        let logout = logouts::request(&logouts::logout(&lab, name).sign(key));
        let revocation = OAuthRequest::new("/eu/global-token-revocation")
            .content_type(Some("application/json"))
            .raw(json!({"sub_id": user(&lab, name)}).to_string());
        [event, logout, revocation].map(|request| {
            // A refusal is final only after a fetch of the keys, and these are 30 s apart.
            lab.clock.advance(30);
            let mut answer = settled(&lab, &request);
            assert!([400, 401].contains(&answer.status), "{answer:?}");
            answer.json.as_object_mut().unwrap().remove("request_id");
            (answer.status, answer.json)
        })
    };
    assert_eq!(answers("ada"), answers("grace"));
    assert_eq!(ada.lives(&lab), [true; 2]);
}

const CHANGED: &str = "caep/event-type/credential-change";

/// Keycloak dates the event with `auth_time` of the login that has set the credential, or a second
/// earlier, and sends it up to 30 s later.
#[test]
fn a_new_credential_keeps_the_login_that_set_it_and_ends_the_earlier_ones() {
    let lab = running(STRICT);
    for age in 20..24 {
        let name = format!("ada {age}");
        let logins = [age + 1, age, age - 1].map(|age| login(&lab, &name, age));
        accept(&lab, &dated(&lab, CHANGED, &name, lab.now() - age));
        assert_eq!(
            logins.map(|login| login.lives(&lab)),
            [[false; 2], [true; 2], [true; 2]],
            "{age}"
        );
    }
    let stolen = login(&lab, "grace", 20);
    accept(&lab, &dated(&lab, "risc/event-type/credential-compromise", "grace", lab.now() - 20));
    assert_eq!(stolen.lives(&lab), [false; 2]);
}

#[test]
fn the_first_matching_rule_chooses_the_effect_of_an_event() {
    let lab = running(
        r#"{ audience = ["stream"], effects = [
            { event = "credential-change", credential_type = ["otp"], initiating_entity = ["user"], effect = "none" },
            { event = "credential-change", change_type = ["revoke"], effect = "block" },
            { event = "account-disabled", reason = ["bulk-account"], effect = "block" },
            { event = "account-disabled", effect = "end-logins" },
            { event = "token-claims-change", effect = "end-logins" },
        ] }"#,
    );
    let own_otp =
        json!({"credential_type": "otp", "initiating_entity": "user", "change_type": "revoke"});
    for (kind, members, lives, returns) in [
        (CHANGED, own_otp, true, true),
        (CHANGED, json!({"credential_type": "otp", "initiating_entity": "admin"}), false, true),
        (CHANGED, json!({"credential_type": "otp"}), false, true),
        (CHANGED, json!({"credential_type": ["otp"], "initiating_entity": "user"}), false, true),
        (CHANGED, json!({"change_type": "revoke"}), false, false),
        (DISABLED, json!({}), false, true),
        (DISABLED, json!({"reason": "hijacking"}), false, true),
        (DISABLED, json!({"reason": "bulk-account"}), false, false),
        ("caep/event-type/token-claims-change", json!({}), false, true),
    ] {
        let name = format!("{kind} {members}");
        let before = login(&lab, &name, 60);
        accept(&lab, &event(&lab, kind, &user(&lab, &name), &members));
        lab.clock.advance(1);
        assert_eq!((before.lives(&lab), can_log_in(&lab, &name)), ([lives; 2], returns), "{name}");
    }
}

#[test]
fn offline_access_outlives_a_logout_unless_the_provider_ended_it_too() {
    let lab = running(STRICT);
    let offline = json!({"scope": "orders:read offline_access", "auth_time": lab.now() - 60});
    let renews = |name: &str, changes: Value| {
        let token =
            lab.person().with(&offline).claim("sub", name).claim("sid", name).with(&changes);
        settled(&lab, &lab.exchange(&token.sign(&lab.keys.es))).status == 200
    };
    let before = Session::begin(&lab, "ada", 60, &offline);
    let logged_out_at = lab.now();
    let mut with_offline = logouts::logout(&lab, "grace");
    with_offline.payload["events"]["revoke_offline_access"] = true.into();
    for logout in [logouts::logout(&lab, "ada"), with_offline] {
        assert_eq!(settled(&lab, &logouts::request(&logout.sign(&lab.keys.es))).status, 200);
    }
    lab.clock.advance(1);
    assert_eq!(before.lives(&lab), [false; 2], "only a renewal shows that the access continues");
    assert!(renews("ada", json!({})) && renews("ada", json!({"auth_time": null})));
    assert!(!renews("grace", json!({})) && !renews("grace", json!({"auth_time": null})));
    assert!(!renews("ada", json!({"scope": "orders:read"})));

    // The stream reports the same logout once more.
    let renewed = Session::begin(&lab, "ada", 60, &offline);
    let subject = json!({"user": user(&lab, "ada"), "session": {"format": "opaque", "id": "ada"}});
    accept(&lab, &event(&lab, REVOKED, &subject, &json!({"event_timestamp": logged_out_at})));
    assert_eq!(renewed.lives(&lab), [true; 2]);

    // What ends all logins of the user ends offline access too, however late it arrives.
    accept(&lab, &dated(&lab, CHANGED, "ada", logged_out_at - 10));
    assert_eq!(renewed.lives(&lab), [false; 2]);
}

/// Waits until the health check `logouts` has a warning with this text, and so raises an alert.
fn wait_for_warning(lab: &Lab, text: &str) {
    wait_until(text, || operations(lab, "/readyz").contains(text));
    assert!(operations(lab, "/metrics").contains(r#"health_check_degraded{check="logouts"} 1"#));
}

fn stream_event(lab: &Lab, name: &str, members: &Value) -> Jwt {
    event(lab, &format!("ssf/event-type/{name}"), &json!({"format": "opaque", "id": "1"}), members)
}

#[test]
fn a_stream_that_stops_is_a_warning_until_it_continues() {
    let lab = running(STRICT);
    accept(&lab, &dated(&lab, REVOKED, "ada", lab.now()).claim("iat", lab.now() + 200));
    let updated = |status: Value| stream_event(&lab, "stream-updated", &json!({"status": status}));
    for (status, warning) in [
        (json!("paused"), "is paused"),
        (json!({"stream_id": "1", "status": "disabled"}), "is disabled"),
        (json!(7), "has an unknown status"),
    ] {
        accept(&lab, &updated(status));
        wait_for_warning(&lab, warning);
        accept(&lab, &updated(json!("enabled")));
        wait_until("no warning", || !operations(&lab, "/readyz").contains(warning));
    }
}

#[test]
fn a_repeated_event_does_not_hide_a_silent_stream() {
    let lab = running(r#"{ audience = ["stream"], silence_max = "20s" }"#);
    let old = stream_event(&lab, "verification", &json!({}));
    accept(&lab, &old);
    lab.clock.advance(21);
    accept(&lab, &old);
    let warning = "/global has been silent for more than 20s";
    wait_for_warning(&lab, warning);
    accept(&lab, &stream_event(&lab, "verification", &json!({})));
    wait_until("no warning", || !operations(&lab, "/readyz").contains(warning));
}

#[test]
fn a_refusal_names_the_value_found_until_a_verification_is_accepted() {
    let lab = running(STRICT);
    let verification = || stream_event(&lab, "verification", &json!({}));
    let answer = push(&lab, &verification().claim("aud", json!(["receiver/7"])));
    assert!(answer.member("description").contains("found `receiver/7`"), "{}", answer.body);
    push(&lab, &dated(&lab, DISABLED, "ada", lab.now()).claim("sub_id", Value::Null));
    accept(&lab, &verification().claim("iat", lab.now() - 600));
    wait_for_warning(&lab, "found `receiver/7`, expected `stream`");
    accept(&lab, &verification());
    let readiness = operations(&lab, "/readyz");
    assert!(!readiness.contains("receiver/7"), "{readiness}");
    assert!(readiness.contains("subject_formats"), "a verification names no user: {readiness}");

    let logout = logouts::logout(&lab, "ada").claim("aud", "shop").sign(&lab.keys.es);
    assert!(lab.send(&logouts::request(&logout)).body.contains("found `shop`"));
    wait_for_warning(&lab, "found `shop`, expected `exequatur`");
}

#[test]
fn clients_whose_logouts_cannot_arrive_or_name_no_session_are_warnings() {
    let lab = running(STRICT);
    login(&lab, "ada", 60);
    wait_for_warning(&lab, "`gateway-at-provider` of `global` cannot reach this region");
    let logout = logouts::logout(&lab, "ada").with(&json!({"sid": null})).sign(&lab.keys.es);
    assert_eq!(settled(&lab, &logouts::request(&logout)).status, 200);
    wait_for_warning(&lab, "Backchannel logout session required");
}
