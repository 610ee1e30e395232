//! Tests of single rules, and property tests with arbitrary rules and claims.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::residency::{
    ClaimClass, Coarsening, Join, RuleRequirement, Selector, Separator, ValueBounds, ValueKind,
    is_linking_claim,
};

/// 2026-06-20T00:00:00Z.
const NOW: UnixTime = UnixTime::from_seconds(1_781_913_600);

fn rule(from: &str, action: ClaimAction, to: &str) -> ClaimRule {
    ClaimRule {
        line: 1,
        provider: None,
        from: vec![Pointer::new(from).unwrap()],
        class: ClaimClass::Technical,
        when: None,
        selector: Selector::Whole,
        bounds: ValueBounds { kind: None, bytes_max: 64, items_max: 4 },
        action,
        to: to.to_owned(),
        required: false,
    }
}

fn map(pairs: &[(&str, &str)]) -> ClaimAction {
    ClaimAction::Map(pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect())
}

fn run(rules: &[ClaimRule], claims: Value) -> Result<Projection, ProjectionFault> {
    run_at(rules, claims, NOW)
}

fn run_at(
    rules: &[ClaimRule],
    claims: Value,
    now: UnixTime,
) -> Result<Projection, ProjectionFault> {
    let Value::Object(members) = claims else { panic!("claims are an object") };
    let key = PairwiseKey::new(&[7; 32]);
    let subject = Subject { issuer: "https://login.example", tenant: None, value: "ada" };
    let input = ProjectionInput { provider: "global", subject, pairwise: &key, now };
    project(rules, &GlobalClaims::new(members), &input)
}

fn explained(rules: &[ClaimRule], claims: Value) -> Vec<Step> {
    let Value::Object(members) = claims else { panic!("claims are an object") };
    let key = PairwiseKey::new(&[7; 32]);
    let subject = Subject { issuer: "https://login.example", tenant: None, value: "ada" };
    let input = ProjectionInput { provider: "global", subject, pairwise: &key, now: NOW };
    explain(rules, &GlobalClaims::new(members), &input).steps
}

fn released_claims(rules: &[ClaimRule], claims: Value) -> Value {
    Value::Object(run(rules, claims).unwrap().claims.into_token_members())
}

#[test]
fn explanation_continues_after_a_projection_error() {
    let mut missing = rule("/department", ClaimAction::Keep, "department");
    missing.required = true;
    let rules = [missing, rule("/locale", ClaimAction::Keep, "locale")];
    let key = PairwiseKey::new(&[7; 32]);
    let subject = Subject { issuer: "https://login.example", tenant: None, value: "ada" };
    let input = ProjectionInput { provider: "global", subject, pairwise: &key, now: NOW };
    let Value::Object(members) = json!({"locale": "de"}) else { unreachable!() };
    let claims = GlobalClaims::new(members);
    let fault = ProjectionFault::Required { rule: 0 };
    assert_eq!(project(&rules, &claims, &input).unwrap_err(), fault);
    let explained = explain(&rules, &claims, &input);
    assert_eq!(explained.fault, Some(fault));
    let causes: Vec<_> = explained.steps.iter().map(|s| s.cause).collect();
    assert_eq!(causes, [Some(DropCause::Absent), None]);
}

#[test]
fn claims_without_a_rule_are_not_released() {
    let rules = [rule("/locale", ClaimAction::Keep, "locale")];
    let claims = json!({"locale": "de", "email": "a@b.example", "sub": "ada"});
    assert_eq!(released_claims(&rules, claims), json!({"locale": "de"}));
    assert_eq!(released_claims(&[], json!({"email": "a@b.example"})), json!({}));
}

#[test]
fn map_drops_values_that_it_does_not_list_and_joins_equal_results() {
    let roles =
        map(&[("reader", "reader"), ("EU-EDIT", "editor"), ("EU-ALL", "editor"), ("7", "seven")]);
    let rules = [rule("/realm_access/roles", roles, "roles")];
    let claims = |value| json!({"realm_access": {"roles": value}});
    let roles = |value| released_claims(&rules, claims(value));
    assert_eq!(roles(json!(["EU-EDIT", "EU-ALL", "x"])), json!({"roles": ["editor"]}));
    assert_eq!(roles(json!("reader")), json!({"roles": "reader"}));
    assert_eq!(roles(json!(7)), json!({"roles": "seven"}));
    assert_eq!(roles(json!(["x"])), json!({}));
    assert_eq!(roles(json!([])), json!({}));
    assert_eq!(roles(json!(null)), json!({}));
}

#[test]
fn nested_values_are_never_released() {
    let rules = [rule("/a", ClaimAction::Keep, "a")];
    assert_eq!(released_claims(&rules, json!({"a": {"sid": "s"}})), json!({}));
    assert_eq!(
        released_claims(&rules, json!({"a": [["s"], {"sid": 1}, null, "x"]})),
        json!({"a": ["x"]})
    );
}

#[test]
fn values_beyond_the_bounds_are_dropped() {
    let mut bounded = rule("/a", ClaimAction::Keep, "a");
    bounded.bounds.kind = Some(ValueKind::Text);
    let rules = [bounded];
    assert_eq!(released_claims(&rules, json!({"a": "x".repeat(64)})), json!({"a": "x".repeat(64)}));
    assert_eq!(released_claims(&rules, json!({"a": "x".repeat(65)})), json!({}));
    assert_eq!(released_claims(&rules, json!({"a": ["1", "2", "3", "4", "5"]})), json!({}));
    assert_eq!(released_claims(&rules, json!({"a": 1})), json!({}));
    assert_eq!(released_claims(&rules, json!({"a": true})), json!({}));
}

#[test]
fn selectors_split_values_and_refuse_other_types() {
    let with = |selector| ClaimRule { selector, ..rule("/a", ClaimAction::Keep, "a") };
    let each = with(Selector::Each(Some(Pointer::new("/name").unwrap())));
    let claims = json!({"a": [{"name": "x", "id": 1}, {"id": 2}, "y"]});
    assert_eq!(released_claims(std::slice::from_ref(&each), claims), json!({"a": ["x"]}));
    assert_eq!(released_claims(std::slice::from_ref(&each), json!({"a": "x"})), json!({}));
    assert_eq!(released_claims(&[each], json!({"a": {"name": "x"}})), json!({"a": ["x"]}));
    let keys = with(Selector::Keys);
    assert_eq!(
        released_claims(std::slice::from_ref(&keys), json!({"a": {"y": 1, "x": {}}})),
        json!({"a": ["x", "y"]})
    );
    assert_eq!(released_claims(&[keys], json!({"a": ["x"]})), json!({}));
    let space = with(Selector::Split(Separator::Space));
    for scope in [json!(" x  y x"), json!(["x", "y x"]), json!(["x y", 1])] {
        let space = std::slice::from_ref(&space);
        assert_eq!(released_claims(space, json!({"a": scope})), json!({"a": ["x", "y"]}));
    }
    assert_eq!(released_claims(&[space], json!({"a": 1})), json!({}));
    let comma = with(Selector::Split(Separator::Comma));
    assert_eq!(
        released_claims(std::slice::from_ref(&comma), json!({"a": "x, y z,,"})),
        json!({"a": ["x", "y z"]})
    );
    assert_eq!(released_claims(&[comma], json!({"a": {"x": "y"}})), json!({}));
}

#[test]
fn a_service_gets_an_array_also_if_the_provider_sends_a_single_value() {
    let each = |action| ClaimRule { selector: Selector::Each(None), ..rule("/a", action, "a") };
    let keep = [each(ClaimAction::Keep)];
    for (sent, released) in [
        (json!("x"), json!(["x"])),
        (json!(["x"]), json!(["x"])),
        (json!(["x", "y"]), json!(["x", "y"])),
        (json!(7), json!([7])),
        (json!(true), json!([true])),
    ] {
        assert_eq!(released_claims(&keep, json!({"a": sent})), json!({"a": released}), "{sent}");
    }
    for sent in [json!(null), json!([]), json!({"b": "x"}), json!("x".repeat(65))] {
        assert_eq!(released_claims(&keep, json!({"a": sent})), json!({}), "{sent}");
    }
    let mapped = [each(map(&[("EU-EDIT", "editor")]))];
    assert_eq!(released_claims(&mapped, json!({"a": "EU-EDIT"})), json!({"a": ["editor"]}));
    assert_eq!(released_claims(&mapped, json!({"a": "x"})), json!({}));
}

#[test]
fn first_source_with_a_value_wins() {
    let mut first_of = rule("/mail", ClaimAction::Rename, "m");
    first_of.from.push(Pointer::new("/email").unwrap());
    let rules = [first_of];
    assert_eq!(released_claims(&rules, json!({"mail": "1", "email": "2"})), json!({"m": "1"}));
    assert_eq!(released_claims(&rules, json!({"mail": null, "email": "2"})), json!({"m": "2"}));
    let steps = explained(&rules, json!({"email": "2"}));
    assert_eq!(steps[0].claim, "/email");
}

#[test]
fn unmet_condition_disables_even_a_required_rule() {
    let at = Pointer::new("/kind").unwrap();
    let conditional = ClaimRule {
        when: Some(RuleRequirement { at, equals: json!("staff") }),
        required: true,
        ..rule("/badge", ClaimAction::Keep, "badge")
    };
    let rules = [conditional];
    assert_eq!(
        released_claims(&rules, json!({"kind": "staff", "badge": "7"})),
        json!({"badge": "7"})
    );
    assert_eq!(released_claims(&rules, json!({"kind": "guest", "badge": "7"})), json!({}));
    let fault = run(&rules, json!({"kind": "staff"})).unwrap_err();
    assert_eq!(fault, ProjectionFault::Required { rule: 0 });
}

#[test]
fn constant_is_released_alone_or_as_replacement() {
    let constant = || ClaimAction::Constant(json!("gold"));
    let lone = ClaimRule { from: Vec::new(), ..rule("/x", constant(), "tier") };
    assert_eq!(released_claims(&[lone], json!({})), json!({"tier": "gold"}));
    let in_place = [rule("/x", constant(), "tier")];
    assert_eq!(released_claims(&in_place, json!({"x": "secret"})), json!({"tier": "gold"}));
    assert_eq!(released_claims(&in_place, json!({})), json!({}));
}

#[test]
fn pseudonyms_link_only_within_their_declared_scope() {
    let per_subject = [rule("/n", ClaimAction::Pseudonymise(Join::Subject), "n")];
    let per_region = [rule("/n", ClaimAction::Pseudonymise(Join::Region), "n")];
    let claims = json!({"n": "4711"});
    let a = released_claims(&per_subject, claims.clone());
    let b = released_claims(&per_region, claims);
    assert_ne!(a, b);
    assert!(!a.to_string().contains("4711") && !b.to_string().contains("4711"));
}

#[test]
fn distributed_claim_is_refused_only_if_read() {
    let overage = json!({"_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {}}});
    let reads = [rule("/roles", ClaimAction::Keep, "r"), rule("/groups", ClaimAction::Keep, "g")];
    let fault = ProjectionFault::GroupOverage { rule: 1 };
    assert_eq!(run(&reads, overage.clone()).unwrap_err(), fault);
    assert_eq!(run(&reads, json!({"hasgroups": true})).unwrap_err(), fault);
    assert!(run(&reads[..1], overage.clone()).is_ok());
    assert!(run(&[rule("/groups", ClaimAction::Drop, "groups")], overage).is_ok());
    assert!(run(&reads, json!({"hasgroups": false})).is_ok());
    let mut first_of = rule("/teams", ClaimAction::Rename, "teams");
    first_of.from.push(Pointer::new("/groups").unwrap());
    let first_of = [first_of];
    assert!(run(&first_of, json!({"hasgroups": true, "teams": ["a"]})).is_ok());
    assert!(run(&first_of, json!({"hasgroups": true})).is_err());
}

#[test]
fn rules_of_another_provider_do_not_apply() {
    let mut other = rule("/locale", ClaimAction::Keep, "locale");
    other.provider = Some("elsewhere".to_owned());
    assert_eq!(released_claims(&[other], json!({"locale": "de"})), json!({}));
}

#[test]
fn steps_explain_each_claim_without_values() {
    let rules = [
        rule("/realm_access/roles", map(&[("reader", "reader")]), "roles"),
        rule("/locale", ClaimAction::Drop, "locale"),
        rule("/zoneinfo", ClaimAction::Keep, "zoneinfo"),
    ];
    let claims = json!({
        "sub": "ada-4711", "email": "ada@x.example", "locale": "de",
        "realm_access": {"roles": ["reader"], "verify_caller": true},
    });
    let steps = explained(&rules, claims);
    let found: Vec<_> = steps.iter().map(|s| (s.claim.as_str(), s.action, s.cause)).collect();
    assert_eq!(
        found,
        [
            ("/realm_access/roles", "map", None),
            ("/locale", "drop", Some(DropCause::ByRule)),
            ("/zoneinfo", "keep", Some(DropCause::Absent)),
            ("/email", "none", Some(DropCause::NoRule)),
            ("/realm_access/verify_caller", "none", Some(DropCause::NoRule)),
            ("/sub", "none", Some(DropCause::Protocol)),
        ]
    );
    let text = format!("{steps:?}");
    assert!(!text.contains("ada") && !text.contains("reader"));
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        "[a-z0-9@. -]{0,12}".prop_map(Value::from),
        "(19|20)[0-9]{2}-(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 24, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::btree_map(name(), inner, 0..4)
                .prop_map(|m| Value::Object(m.into_iter().collect())),
        ]
    })
}

fn name() -> impl Strategy<Value = String> {
    prop::sample::select(vec![
        "email",
        "email_verified",
        "birthdate",
        "roles",
        "address",
        "country",
        "locale",
        "sid",
        "jti",
        "oid",
        "x",
        "kind",
    ])
    .prop_map(str::to_owned)
}

fn claims() -> impl Strategy<Value = Vec<(String, Value)>> {
    prop::collection::vec((name(), value()), 0..10)
}

/// Gives linking claims a unique value that the tests can search for.
fn marked(members: Map<String, Value>) -> Map<String, Value> {
    let mark = |(name, value): (String, Value)| {
        if is_linking_claim(&name) {
            return (name, json!("Linking-Value"));
        }
        let inner = value.as_object().cloned().map(marked);
        (name, inner.map_or(value, Value::Object))
    };
    members.into_iter().map(mark).collect()
}

fn action() -> impl Strategy<Value = ClaimAction> {
    prop_oneof![
        Just(ClaimAction::Keep),
        Just(ClaimAction::Rename),
        Just(ClaimAction::Drop),
        Just(ClaimAction::Constant(json!("gold"))),
        Just(map(&[("a", "b")])),
        Just(ClaimAction::Pseudonymise(Join::Region)),
        Just(ClaimAction::Pseudonymise(Join::Subject)),
        Just(ClaimAction::Coarsen(Coarsening::Year)),
        Just(ClaimAction::Coarsen(Coarsening::AgeOver { years: 18 })),
        Just(ClaimAction::Coarsen(Coarsening::Country { countries: Vec::new() })),
        Just(ClaimAction::Coarsen(Coarsening::EmailDomain { domains: Vec::new() })),
        Just(ClaimAction::Coarsen(Coarsening::PostalPrefix { prefixes: vec!["1".to_owned()] })),
    ]
}

fn selector() -> impl Strategy<Value = Selector> {
    prop_oneof![
        Just(Selector::Whole),
        Just(Selector::Each(None)),
        Just(Selector::Keys),
        Just(Selector::Split(Separator::Space)),
    ]
}

/// Generates rules that `config` would accept: their targets differ, and linking claims are not
/// released.
fn rules() -> impl Strategy<Value = Vec<ClaimRule>> {
    prop::collection::vec((name(), action(), selector()), 0..8).prop_map(|all| {
        let allowed =
            all.into_iter().filter(|(n, a, _)| !(a.carries_value() && is_linking_claim(n)));
        let numbered = allowed.enumerate();
        numbered
            .map(|(i, (name, action, selector))| ClaimRule {
                selector,
                ..rule(&format!("/{name}"), action, &format!("out{i}"))
            })
            .collect()
    })
}

proptest! {
    #[test]
    fn releases_only_declared_targets(rules in rules(), claims in claims()) {
        let projection = run(&rules, Value::Object(claims.into_iter().collect())).unwrap();
        for name in projection.claims.members().keys() {
            prop_assert!(rules.iter().any(|r| &r.to == name && r.action != ClaimAction::Drop));
        }
    }

    #[test]
    fn releases_nothing_without_rules(claims in claims()) {
        let projection = run(&[], Value::Object(claims.into_iter().collect())).unwrap();
        prop_assert!(projection.claims.members().is_empty());
    }

    #[test]
    fn no_linking_value_leaves_unchanged(rules in rules(), claims in claims()) {
        let projection = run(&rules, Value::Object(marked(claims.into_iter().collect()))).unwrap();
        let text = Value::Object(projection.claims.into_token_members()).to_string();
        prop_assert!(!text.contains("Linking-Value"), "{}", text);
    }

    #[test]
    fn every_released_value_is_bounded_and_flat(rules in rules(), claims in claims()) {
        let projection = run(&rules, Value::Object(claims.into_iter().collect())).unwrap();
        let flat = |v: &Value| !v.is_object() && !v.is_array() && !v.is_null();
        for value in projection.claims.members().values() {
            let items = value.as_array();
            prop_assert!(items.map_or(flat(value), |i| i.len() <= 4 && i.iter().all(flat)));
        }
    }

    #[test]
    fn claim_order_does_not_affect_the_result(rules in rules(), claims in claims()) {
        let forward: Map<String, Value> = claims.into_iter().collect();
        let mut members: Vec<_> = forward.clone().into_iter().collect();
        members.reverse();
        let backward: Map<String, Value> = members.into_iter().collect();
        let a = run(&rules, Value::Object(forward.clone())).unwrap();
        let b = run(&rules, Value::Object(backward.clone())).unwrap();
        prop_assert!(a.claims == b.claims);
        let a = explained(&rules, Value::Object(forward));
        let b = explained(&rules, Value::Object(backward));
        prop_assert_eq!(a, b);
    }

    #[test]
    fn age_over_never_changes_within_a_month(
        birthdate in "(19|20)[0-9]{2}-(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])",
        years in 1_u16..100, year in 1990_i16..2090, month in 1_i8..=12, day in 1_i8..=28,
    ) {
        let rules = [rule("/birthdate", ClaimAction::Coarsen(Coarsening::AgeOver { years }), "over")];
        let at = |day| {
            let date = jiff::civil::date(year, month, day).at(12, 0, 0, 0);
            let seconds = jiff::tz::Offset::UTC.to_timestamp(date).unwrap().as_second();
            let now = UnixTime::from_seconds(seconds.try_into().unwrap());
            run_at(&rules, json!({"birthdate": birthdate.clone()}), now).unwrap().claims
        };
        prop_assert!(at(1) == at(day));
    }
}
