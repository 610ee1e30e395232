//! A person who acts for another one (RFC 8693 section 4.1) is revoked like any other.

use exequatur_core::oauth::TokenType;
use exequatur_testkit::{
    Lab,
    jwt::Jwt,
    region::{INVOICES, SECRET, Variation},
    request::OAuthRequest,
};
use serde_json::{Value, json};

use super::{
    logouts,
    security_events::{DISABLED, STRICT, accept, dated, settled},
    status_lists::{reference, until_revoked},
};

fn running() -> Lab {
    let mut lab = Lab::prepare(Variation {
        calls: true,
        logouts: true,
        security_events: Some(STRICT),
        ..Variation::default()
    });
    lab.initialise();
    lab.run();
    lab
}

fn login(lab: &Lab, name: &str) -> Jwt {
    lab.person().with(&json!({"sub": name, "sid": name}))
}

/// Returns the exchange of a customer's token, with the token of an agent as the actor token.
fn with_actor_token(lab: &Lab, agent: &str) -> OAuthRequest {
    lab.exchange(&login(lab, "customer").sign(&lab.keys.es))
        .set("actor_token", &login(lab, agent).sign(&lab.keys.es))
        .set("actor_token_type", TokenType::AccessToken.urn())
}

/// Returns the exchange of a customer's token in which the provider names the actors.
fn with_act(lab: &Lab, act: Value) -> OAuthRequest {
    lab.exchange(&login(lab, "customer").claim("act", act).sign(&lab.keys.es))
}

fn call(lab: &Lab, token: &str) -> OAuthRequest {
    lab.exchange(token).remove("audience").set("resource", INVOICES).basic("orders-api", SECRET)
}

/// Checks that `end` ends the token of `exchange` and its chain, and no token of another agent.
fn assert_ends(lab: &Lab, exchange: &OAuthRequest, refusal: &str, end: impl FnOnce()) {
    let token = lab.issued_by(exchange);
    let next = lab.issued_by(&call(lab, &token));
    let of_colleague = lab.issued_by(&with_actor_token(lab, "colleague"));
    end();
    assert!(!lab.is_active(&token));
    assert_eq!(settled(lab, &call(lab, &token)).error_id(), refusal);
    assert_eq!(settled(lab, exchange).error_id(), refusal);
    for ended in [token, next] {
        let (path, _, index) = reference(&ended);
        until_revoked(lab, &path, index);
    }
    assert!(lab.is_active(&of_colleague));
    assert_eq!(settled(lab, &call(lab, &of_colleague)).status, 200);
}

#[test]
fn a_disabled_agent_acts_no_more() {
    let lab = running();
    assert_ends(&lab, &with_actor_token(&lab, "agent"), "subject_blocked", || {
        accept(&lab, &dated(&lab, DISABLED, "agent", lab.now()));
    });
}

#[test]
fn the_logout_of_an_agent_ends_the_tokens_of_that_session() {
    let lab = running();
    assert_ends(&lab, &with_actor_token(&lab, "agent"), "login_revoked", || {
        let logout = logouts::logout(&lab, "agent").with(&json!({"sub": null}));
        assert_eq!(settled(&lab, &logouts::request(&logout.sign(&lab.keys.es))).status, 200);
    });
}

#[test]
fn a_disabled_agent_whom_the_provider_names_in_act_acts_no_more() {
    let lab = running();
    let latest = json!({"sub": "first"});
    let earlier = json!({"sub": "a service", "act": {"sub": "second"}});
    for (agent, act) in [("first", latest), ("second", earlier)] {
        assert_ends(&lab, &with_act(&lab, act), "subject_blocked", || {
            accept(&lab, &dated(&lab, DISABLED, agent, lab.now()));
        });
    }
}
