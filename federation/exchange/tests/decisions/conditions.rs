//! Tests of conditions in decisions: they restrict a token, and never widen it.

use exequatur_core::{
    refusal::Hint,
    time::{Ttl, UnixTime},
};
use exequatur_policy::conditions::CallerAddress;
use proptest::prelude::*;
use serde_json::json;

use super::world::{BANK, NOW, ORDERS, TestRequest, World, ada, with};

/// Returns the region with these policies as its only condition.
fn with_policy(policies: &str) -> World {
    World::with(&format!("[[condition]]\nid = \"test\"\npolicies = '''\n{policies}\n'''\n"))
}

fn seconds(ask: &TestRequest<'_>) -> u64 {
    ask.decide().unwrap().token.expires.since(UnixTime::from_seconds(NOW))
}

#[test]
fn forbidding_policy_is_named_only_to_the_operator() {
    let world = with_policy(
        "@id(\"readers\") forbid (principal is Person, action, resource)\n\
                       when { principal.roles.contains(\"reader\") };",
    );
    let refusal = world.ask(&ada()).decide().unwrap_err();
    assert_eq!(refusal.id.as_str(), "condition_not_met");
    assert!(refusal.hint.is_none());
    let cause = refusal.cause.unwrap().to_string();
    assert_eq!(cause, "the policy `test/readers` refuses the request");
    let other = with(&ada(), &json!({"realm_access": {"roles": ["EU-EDIT"]}}));
    assert_eq!(world.ask(&other).refusal(), "");
}

#[test]
fn a_missing_attribute_refuses() {
    let world = with_policy(
        "forbid (principal is Person, action, resource)\n\
                       when { principal.roles.contains(\"nothing\") };",
    );
    assert_eq!(world.ask(&ada()).refusal(), "");
    let without = with(&ada(), &json!({ "realm_access": null }));
    let refusal = world.ask(&without).decide().unwrap_err();
    assert_eq!(refusal.id.as_str(), "condition_not_met");
    assert!(refusal.cause.unwrap().to_string().contains("`test/1` cannot be evaluated"));
}

#[test]
fn a_policy_reads_claims_that_the_service_does_not_get() {
    let text = "forbid (principal is Person, action, resource)\n\
                when { principal.email_domain == \"example.com\" };";
    assert_eq!(with_policy(text).ask(&ada()).refusal(), "condition_not_met");
    let payload = World::new().ask(&ada()).payload();
    assert!(payload.get("email_domain").is_none(), "{payload}");
}

#[test]
fn a_lifetime_is_shortened_and_never_extended() {
    let all = "forbid (principal, action, resource);";
    let world = World::new();
    let usual = seconds(&world.ask(&ada()));
    for (lifetime, expected) in [("1s", 1), ("30s", 30), ("30d", usual)] {
        let world = with_policy(&format!("@lifetime(\"{lifetime}\") {all}"));
        assert_eq!(seconds(&world.ask(&ada())), expected, "{lifetime}");
    }
    let world = with_policy(&format!("@lifetime(\"9s\") {all} @lifetime(\"8s\") {all}"));
    assert_eq!(seconds(&world.ask(&ada())), 8);
    assert_eq!(world.ask(&ada()).decide().unwrap().conditions, ["test/1", "test/2"]);
}

#[test]
fn conditions_drop_scopes_and_refuse_if_none_remain() {
    let text = "@drop(\"orders:write orders:delete\") forbid (principal, action, resource);";
    let world = with_policy(text);
    assert_eq!(world.ask(&ada()).decide().unwrap().token.scope, "orders:read");
    assert_eq!(world.ask(&ada()).scope("orders:write").refusal(), "condition_not_met");
    assert_eq!(world.ask(&ada()).to(&[BANK], &[]).refusal(), "", "a service without scopes");
}

#[test]
fn step_up_challenge_follows_rfc_9470() {
    let world = with_policy(
        "@acr(\"urn:example:mfa\") @max_age(\"5m\")\n\
                       forbid (principal, action, resource)\n\
                       unless { context.network.isInRange(ip(\"10.0.0.0/8\")) };",
    );
    let at = |address: [u8; 4], login: serde_json::Value| {
        let mut ask = world.ask(&with(&ada(), &login));
        ask.network = Some(CallerAddress::new(address.into()));
        ask.decide().map(|_| ())
    };
    let weak = json!({"acr": "urn:example:pwd", "auth_time": NOW - 100});
    let old = json!({"acr": "urn:example:mfa", "auth_time": NOW - 1_000});
    let strong = json!({"acr": "urn:example:mfa", "auth_time": NOW - 100});
    assert_eq!(at([10, 0, 0, 1], weak.clone()), Ok(()));
    assert_eq!(at([192, 0, 2, 1], strong), Ok(()));
    for login in [weak, old] {
        let refusal = at([192, 0, 2, 1], login).unwrap_err();
        assert_eq!(refusal.id.as_str(), "authentication_insufficient");
        let acr_values = Some("urn:example:mfa".to_owned());
        assert_eq!(refusal.hint, Some(Hint::Authentication { acr_values, max_age: Some(300) }));
        assert!(refusal.cause.unwrap().to_string().starts_with("`test/1`: "));
    }
    // Without an address the policy cannot be evaluated.
    assert_eq!(world.ask(&ada()).refusal(), "condition_not_met");
}

#[test]
fn a_decision_holds_until_the_login_reaches_a_limit_of_its_age() {
    let all = "forbid (principal, action, resource)";
    let login = |age: u64| with(&ada(), &json!({"auth_time": NOW - age}));
    for (policies, age, expected) in [
        (format!("@lifetime(\"1m\") {all};"), 100, None),
        (format!("@max_age(\"5m\") {all};"), 100, Some(201)),
        (format!("@max_age(\"5m\") {all};"), 300, Some(1)),
        (format!("@max_age(\"5m\") {all}; @max_age(\"2m\") {all};"), 100, Some(21)),
        (format!("@max_age(\"5m\") {all} when {{ principal is Client }};"), 100, None),
        (format!("{all} when {{ context.authentication.age >= 150 }};"), 100, Some(50)),
        (format!("{all} when {{ context.authentication.age < 50 }};"), 100, None),
    ] {
        let world = with_policy(&policies);
        let until = world.ask(&login(age)).decide().unwrap().holds_until;
        let left = until.map(|until| until.since(UnixTime::from_seconds(NOW)));
        assert_eq!(left, expected, "{policies}");
        if let Some(left) = left {
            assert_eq!(world.ask(&login(age + left - 1)).refusal(), "", "{policies}");
            assert_ne!(world.ask(&login(age + left)).refusal(), "", "{policies}");
        }
    }
}

#[test]
fn a_decision_holds_until_the_login_is_too_old_for_the_resource() {
    let mut world = World::new();
    world.policy.resources.get_mut(ORDERS).unwrap().auth_age_max = Some(Ttl::from_seconds(300));
    let decided = world.ask(&with(&ada(), &json!({"auth_time": NOW - 100}))).decide().unwrap();
    assert_eq!(decided.holds_until, Some(UnixTime::from_seconds(NOW + 201)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Whatever policies say, the token has no scope, claim or second that it would not have
    /// without them.
    #[test]
    fn a_condition_never_widens_anything(
        policies in prop::collection::vec(policy(), 1..6),
        roles in prop::collection::vec(prop::sample::select(vec!["reader", "EU-EDIT", "x"]), 0..3),
        service in prop::sample::select(vec![ORDERS, BANK]),
    ) {
        let claims = with(&ada(), &json!({"realm_access": {"roles": roles}}));
        let free = World::new();
        let bound = with_policy(&policies.concat());
        let free = free.ask(&claims).to(&[service], &[]).decide();
        let bound = bound.ask(&claims).to(&[service], &[]).decide();
        match (free, bound) {
            (Ok(free), Ok(bound)) => {
                let free = free.token;
                let bound = bound.token;
                prop_assert!(bound.expires <= free.expires);
                let had: Vec<&str> = free.scope.split(' ').collect();
                prop_assert!(bound.scope.split(' ').all(|scope| had.contains(&scope)));
                prop_assert!(bound.claims == free.claims);
                prop_assert_eq!(bound.subject, free.subject);
                prop_assert_eq!(bound.audience, free.audience);
                prop_assert_eq!(bound.authentication, free.authentication);
            }
            (Err(free), Err(bound)) => prop_assert_eq!(free.id, bound.id),
            (Err(free), Ok(_)) => prop_assert!(false, "permitted by a condition: {:?}", free),
            (Ok(_), Err(_)) => {}
        }
    }
}

/// Generates a policy with any effect and some condition.
fn policy() -> impl Strategy<Value = String> {
    let effects = prop::sample::subsequence(
        vec!["@lifetime(\"7s\")", "@lifetime(\"9d\")", "@drop(\"orders:read\")", "@note(\"n\")"],
        0..=1,
    );
    let conditions = prop::sample::select(vec![
        "true",
        "principal is Person && principal.roles.contains(\"reader\")",
        "principal is Person && principal has roles && principal.roles.contains(\"editor\")",
        "context.scopes.contains(Scope::\"orders:write\")",
        "context.time.hour < 12",
    ]);
    (effects, conditions).prop_map(|(effects, condition)| {
        let effects = effects.join(" ");
        format!("{effects} forbid (principal, action, resource) when {{ {condition} }};\n")
    })
}
