//! Logout tokens (OpenID Connect Back-Channel Logout 1.0). One that the provider has signed for this
//! region ends the logins before its `iat`, and no others.

use exequatur_testkit::{
    Lab,
    http::HttpRequest,
    jwt::Jwt,
    region::{AUDIENCE, Variation},
    request::OAuthRequest,
};
use serde_json::{Value, json};

const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
const HOUR: u64 = 3_600;

pub(super) fn running() -> Lab {
    let mut lab = Lab::prepare(Variation { logouts: true, ..Variation::default() });
    lab.initialise();
    lab.run();
    lab
}

/// Returns a logout token for a user, whose session has the same name.
pub(super) fn logout(lab: &Lab, user: &str) -> Jwt {
    Jwt {
        header: json!({"alg": "ES256", "typ": "logout+jwt", "kid": "es"}),
        payload: json!({
            "iss": lab.provider("/global"), "aud": AUDIENCE, "iat": lab.now(),
            "exp": lab.now() + 120, "jti": lab.jti(), "sub": user, "sid": user,
            "events": { EVENT: {} },
        }),
    }
}

pub(super) fn request(token: &str) -> OAuthRequest {
    OAuthRequest::new("/eu/logout").set("logout_token", token)
}

fn send(lab: &Lab, logout: &Jwt) -> u16 {
    lab.send(&request(&logout.sign(&lab.keys.es))).status
}

/// A login at the provider, and a regional token for it.
pub(super) struct Session {
    global: Jwt,
    regional: String,
}

impl Session {
    /// Gets a token for a user who logged in `age` seconds ago.
    pub(super) fn begin(lab: &Lab, user: &str, age: u64, changes: &Value) -> Self {
        let claims = json!({"sub": user, "sid": user, "auth_time": lab.now() - age});
        let global = lab.person().with(&claims).with(changes);
        Self { regional: lab.issued_by(&lab.exchange(&global.sign(&lab.keys.es))), global }
    }

    /// Returns whether the regional token is active, and whether the login gets another one.
    pub(super) fn lives(&self, lab: &Lab) -> [bool; 2] {
        let exchange = lab.exchange(&self.global.sign(&lab.keys.es));
        [lab.is_active(&self.regional), lab.send(&exchange).status == 200]
    }
}

#[test]
fn nonconforming_logout_still_ends_its_session() {
    let lab = running();
    let now = lab.now();
    let changed = |changes: Value| logout(&lab, "").with(&changes);
    let cases = [
        ("no jti", changed(json!({"jti": null}))),
        ("a numeric jti", changed(json!({"jti": 7}))),
        ("a nonce of null", logout(&lab, "").claim("nonce", Value::Null)),
        ("a nonce", changed(json!({"nonce": "n"}))),
        ("the event as an array", changed(json!({"events": {EVENT: []}}))),
        ("the event as null", changed(json!({"events": {EVENT: null}}))),
        ("a list of events", changed(json!({"events": [EVENT]}))),
        ("iat ahead", changed(json!({"iat": now + 8}))),
        ("iat in milliseconds", changed(json!({"iat": now * 1_000}))),
        ("iat as a text", changed(json!({"iat": "now"}))),
        ("no times", changed(json!({"iat": null, "exp": null}))),
        ("nbf ahead", changed(json!({"nbf": now + 60}))),
        ("exp in two days", changed(json!({"exp": now + 48 * HOUR}))),
        ("late without exp", changed(json!({"iat": now - 300, "exp": null}))),
        ("expired", changed(json!({"iat": now - HOUR, "exp": now - HOUR + 120}))),
        ("three days late", changed(json!({"iat": now - 72 * HOUR, "exp": null}))),
        ("another typ", logout(&lab, "").header("typ", "secevent+jwt")),
    ];
    let mut survivors = Vec::new();
    for (name, logout) in cases {
        let session = Session::begin(&lab, name, 100 * HOUR, &json!({}));
        let status = send(&lab, &logout.claim("sub", name).claim("sid", name));
        if (status, session.lives(&lab)) != (200, [false; 2]) {
            survivors.push((name, status));
        }
    }
    assert!(survivors.is_empty(), "{survivors:?}");
    let readiness = HttpRequest::new("GET", "/readyz").send(lab.operations());
    assert!(readiness.body.contains("are accepted despite a fault: `typ`"), "{}", readiness.body);
}

#[test]
fn a_logout_for_another_audience_or_event_ends_nothing() {
    let lab = running();
    let session = Session::begin(&lab, "ada", 10, &json!({}));
    for change in [json!({"aud": "other"}), json!({"events": {}}), json!({"events": null})] {
        assert_eq!(send(&lab, &logout(&lab, "ada").with(&change)), 400, "{change}");
    }
    assert_eq!(session.lives(&lab), [true; 2]);
}

#[test]
fn logouts_sharing_a_jti_are_not_replays() {
    let lab = running();
    let mut survivors = Vec::new();
    for (user, sid) in [("ada", "1"), ("grace", "2"), ("ada", "3"), ("edsger", ""), ("edsger", "")]
    {
        lab.clock.advance(20);
        let sid = json!({"sid": (!sid.is_empty()).then_some(sid)});
        let session = Session::begin(&lab, user, 1, &sid);
        assert_eq!(send(&lab, &logout(&lab, user).claim("jti", "same").with(&sid)), 200);
        if session.lives(&lab) != [false; 2] {
            survivors.push((user, sid));
        }
    }
    assert!(survivors.is_empty(), "{survivors:?}");
}

#[test]
fn a_late_logout_ends_only_the_logins_before_it() {
    let lab = running();
    let none = json!({});
    let unnamed = json!({"sid": null});
    let other = json!({"sid": "other"});
    // The changes of the logout token, of the earlier login and of the later one.
    let cases = [
        ("every session", &unnamed, &none, &other),
        ("sessions without a name", &none, &unnamed, &unnamed),
        ("a name that is used again", &none, &none, &none),
    ];
    let mut wrong = Vec::new();
    for (user, named, earlier, later) in cases {
        let earlier = Session::begin(&lab, user, 61, earlier);
        let later = Session::begin(&lab, user, 56, later);
        let logout = logout(&lab, user).with(named).claim("iat", lab.now() - 60);
        // The provider may repeat it with another id.
        for jti in ["1", "2"] {
            assert_eq!(send(&lab, &logout.clone().claim("jti", format!("{user} {jti}"))), 200);
            let lives = [earlier.lives(&lab), later.lives(&lab)];
            if lives != [[false; 2], [true; 2]] {
                wrong.push((user, lives));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn a_repeated_logout_harms_no_later_login() {
    let lab = running();
    let changes = [json!({}), json!({"jti": null}), json!({"exp": null}), json!({"iat": null})];
    for change in changes {
        let user = change.to_string();
        let logout = logout(&lab, &user).with(&json!({"sid": null})).with(&change);
        assert_eq!(send(&lab, &logout), 200, "{change}");
        lab.clock.advance(600);
        let later = Session::begin(&lab, &user, 30, &json!({}));
        assert_eq!(send(&lab, &logout), 200, "{change}");
        assert_eq!(later.lives(&lab), [true; 2], "{change}");
    }
}

#[test]
fn a_session_without_a_credible_time_of_login_stays_ended() {
    let lab = running();
    for auth_time in [Value::Null, json!(lab.now() * 1_000)] {
        let user = auth_time.to_string();
        let session = Session::begin(&lab, &user, 0, &json!({"auth_time": auth_time}));
        assert_eq!(send(&lab, &logout(&lab, &user).claim("iat", lab.now() - 60)), 200);
        assert_eq!(session.lives(&lab), [false; 2], "a renewed token is newer than the logout");
    }
}
