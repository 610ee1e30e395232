//! Tests that a value which cannot be read never counts as absent.

use exequatur_core::fixed::FixedBytes;
use exequatur_fixtures::region::RegionFiles;
use serde_json::{Value, json};

use super::world::{BANK, FEDERATION, NOW, ORDERS, REGION, World, ada, with};

const EDITORS: &str = "@id(\"editors\") @acr(\"urn:example:mfa\")\n\
                       forbid (principal is Person, action, resource)\n\
                       when { principal has roles && principal.roles.contains(\"editor\") };";

/// Returns the region with further tables, and these policies as its only condition.
fn with_policy(tables: &str, policies: &str) -> World {
    World::with(&format!("{tables}\n[[condition]]\nid = \"test\"\npolicies = '''\n{policies}\n'''"))
}

/// Returns the id of the refusal for a user with these claims, or an empty text.
fn refusal(world: &World, claims: &Value) -> &'static str {
    world.ask(&with(&ada(), claims)).refusal()
}

fn roles(roles: impl Into<Value>) -> Value {
    json!({"realm_access": {"roles": roles.into()}, "acr": "urn:example:pwd"})
}

/// Returns `count` roles that no rule lists, followed by `last`.
fn many(count: usize, last: &str) -> Vec<String> {
    (0..count).map(|number| format!("group-{number}")).chain([last.to_owned()]).collect()
}

#[test]
fn a_map_reads_any_number_of_values_of_any_length() {
    let world = with_policy("", EDITORS);
    let long = "x".repeat(300);
    for count in [64, 199, 500] {
        let editor = roles(many(count, "EU-EDIT"));
        assert_eq!(refusal(&world, &editor), "authentication_insufficient", "{count}");
        let reader = with(&ada(), &roles(many(count, "reader")));
        assert_eq!(world.ask(&reader).payload()["roles"], json!(["reader"]), "{count}");
    }
    assert_eq!(refusal(&world, &roles(json!([long, "reader"]))), "");
    assert_eq!(refusal(&world, &roles(json!([long, "EU-EDIT"]))), "authentication_insufficient");
}

#[test]
fn deliberately_omitted_values_cause_no_refusal() {
    let world = with_policy("", EDITORS);
    for claims in [
        roles(many(200, "unlisted")),
        roles(json!([])),
        roles(Value::Null),
        json!({"realm_access": {}}),
        json!({ "realm_access": null }),
    ] {
        assert_eq!(refusal(&world, &claims), "", "{claims}");
    }
}

#[test]
fn a_mistyped_value_refuses_where_a_condition_reads_it() {
    let world = with_policy("", EDITORS);
    for claims in [
        roles(json!({"EU-EDIT": true})),
        roles(json!([["EU-EDIT"]])),
        roles(json!(["reader", {"name": "EU-EDIT"}])),
        json!({"realm_access": ["EU-EDIT"]}),
        json!({"realm_access": "{\"roles\":[\"EU-EDIT\"]}"}),
    ] {
        let refused = world.ask(&with(&ada(), &claims)).decide().unwrap_err();
        assert_eq!(refused.id.as_str(), "condition_not_met", "{claims}");
        let cause = refused.cause.unwrap().to_string();
        assert!(cause.contains("`test/editors`") && cause.contains("`roles`"), "{cause}");
        assert_eq!(refusal(&World::new(), &claims), "subject_token_claims", "the service gets it");
    }
}

#[test]
fn each_kind_of_rule_reports_what_it_cannot_read() {
    let long = "x".repeat(257);
    let keep = "action = \"rename\"";
    let few = "action = \"rename\"\nitems_max = 3";
    let names = "action = \"rename\"\neach = \"/name\"";
    for (rule, readable, unreadable) in [
        (few, json!(many(2, "a")), json!(many(3, "a"))),
        (keep, json!(["acme"]), json!({"acme": {"id": "1"}})),
        (keep, json!([]), json!(["a", null])),
        (keep, json!(["a"]), json!(["a", long])),
        (keep, json!("a"), json!(long)),
        ("action = \"rename\"\ntype = \"text\"", json!(["a"]), json!(["a", 7])),
        (names, json!([{"name": "a", "id": 1}]), json!([{"name": "a"}, "b"])),
        (names, json!([]), json!([{"name": "a"}, {"id": 1}])),
        ("action = { map = { a = \"b\" } }", json!(["a", "unlisted"]), json!(["a", ["a"]])),
        ("action = \"rename\"\nsplit = \"space\"", json!(["a b"]), json!(["a b", ["c"]])),
        ("action = \"rename\"\nkeys = true", json!({"a": 1}), json!(["a"])),
        ("action = \"pseudonymise\"", json!([long]), json!({"a": 1})),
        ("action = { coarsen = \"year\" }", json!("1990-04-12"), json!("12.04.1990")),
        // The year is withheld (OpenID Connect Core section 5.1).
        ("action = { coarsen = \"year\" }", json!("0000-04-12"), json!(1990)),
        ("action = { coarsen = \"country\" }", json!(""), json!(["DE"])),
        ("action = { coarsen = \"country\" }", json!({ "country": null }), json!("Germany")),
    ] {
        let rule = format!(
            "[[claim]]\nprovider = \"global\"\nfrom = \"/it\"\nclass = \"technical\"\n\
             to = \"value\"\n{rule}"
        );
        let policy = "@lifetime(\"1m\") forbid (principal is Person, action, resource)\n\
                      unless { principal has value };";
        let world = with_policy(&rule, policy);
        assert_eq!(refusal(&world, &json!({ "it": readable })), "", "{rule}");
        assert_eq!(refusal(&world, &json!({ "it": unreadable })), "condition_not_met", "{rule}");
        assert_eq!(refusal(&World::with(&rule), &json!({ "it": unreadable })), "", "no target");
        for world in [giving_value(&rule), giving_value(&rule).at_stand_in()] {
            assert_eq!(refusal(&world, &json!({})), "", "{rule}");
            assert_eq!(refusal(&world, &json!({ "it": readable })), "", "{rule}");
            let found = refusal(&world, &json!({ "it": unreadable }));
            assert_eq!(found, "subject_token_claims", "{rule}: {unreadable}");
        }
    }
}

/// Returns the region in which the orders service gets the claim `value` of a rule.
fn giving_value(rule: &str) -> World {
    let files = RegionFiles::new(REGION, FEDERATION).append(rule);
    World::compile(&files.replace("= [\"roles\"]", "= [\"value\"]\ntoken_bytes_max = 4096"))
}

const GROUPS: &str = "[[claim]]\nprovider = 'global'\nfrom = '/groups'\nclass = 'entitlement'\n\
                      action = 'rename'\nto = 'value'\n";

#[test]
fn only_the_size_of_the_token_limits_a_list_by_default() {
    let world = giving_value(GROUPS);
    let groups = |count| with(&ada(), &json!({"groups": many(count, "last")}));
    assert_eq!(world.ask(&groups(100)).payload()["value"], json!(many(100, "last")));
    let cause = world.ask(&groups(400)).decide().unwrap_err().cause.unwrap().to_string();
    assert!(cause.contains("`token_bytes_max`"), "{cause}");
}

#[test]
fn the_refusal_of_a_part_names_the_rule_and_the_limit_but_no_value() {
    let world = giving_value(&format!("{GROUPS}items_max = 2"));
    let line = world.policy.rules.last().unwrap().line;
    for (groups, expected) in [
        (json!(["secret", "b", "c"]), "items_max = 2"),
        (json!(["a", "secret".repeat(43)]), "bytes_max = 256"),
        (json!({"secret": {}}), "keys = true"),
    ] {
        let refused = world.ask(&with(&ada(), &json!({ "groups": groups }))).decide().unwrap_err();
        assert_eq!(refused.unreadable_claim(), Some("value"));
        let cause = refused.cause.unwrap().to_string();
        assert!(cause.contains(&format!("line {line} (`/groups`)")), "{cause}");
        assert!(cause.contains(expected) && !cause.contains("secret"), "{cause}");
    }
}

/// Stored revisions and other nodes have the digests of release 0.4.0, whose `items_max` had a default.
#[test]
fn a_rule_without_items_max_keeps_its_digest() {
    let digest = |rule: &str| {
        let provider = "[[provider]]\nname = 'global'\npreset = 'keycloak'\naudience = ['api']\n\
                        issuer = 'https://login.example.com/realms/global'\n";
        let policy = RegionFiles::minimal().append(provider).append(rule).policy();
        FixedBytes(policy.rules_digest).to_string()
    };
    assert_eq!(digest(GROUPS), "4cf1b769970c50ce4d83dd063de469810c0d51724f283bbed737a6aa1c288850");
    assert_ne!(digest(&format!("{GROUPS}items_max = 64")), digest(GROUPS));
}

#[test]
fn a_mistyped_value_does_not_switch_a_rule_off() {
    let rule = "[[claim]]\nprovider = \"global\"\nclass = \"technical\"\nto = \"locked\"\n\
                action = { constant = true }\nwhen = { at = \"/state/locked\", equals = true }";
    let world = with_policy(
        rule,
        "forbid (principal is Person, action, resource) when { principal has locked };",
    );
    for (claims, expected) in [
        (json!({}), ""),
        (json!({"state": {"locked": false}}), ""),
        (json!({"state": {"locked": true}}), "condition_not_met"),
        (json!({"state": {"locked": "true"}}), "condition_not_met"),
        (json!({"state": {"locked": [true]}}), "condition_not_met"),
        (json!({"state": "locked"}), "condition_not_met"),
        (json!({"_claim_names": {"state": "source"}}), "condition_not_met"),
    ] {
        assert_eq!(refusal(&world, &claims), expected, "{claims}");
    }
}

#[test]
fn only_a_condition_that_applies_and_reads_the_claim_refuses() {
    let editor = "principal has roles && principal.roles.contains(\"editor\")";
    let claims = with(&ada(), &roles(json!([["EU-EDIT"]])));
    let with_policy = |policy: &str| {
        let condition = format!("[[condition]]\nid = 'test'\npolicies = '''\n{policy}\n'''");
        let files = RegionFiles::new(REGION, FEDERATION).append(&condition);
        World::compile(&files.replace("= [\"roles\"]", "= []"))
    };
    let bank = format!("resource == Resource::\"{BANK}\"");
    for policy in [
        format!("forbid (principal is Person, action, {bank}) when {{ {editor} }};"),
        format!("forbid (principal is Person, action, resource) when {{ {bank} && {editor} }};"),
    ] {
        let world = with_policy(&policy);
        assert_eq!(world.ask(&claims).to(&[ORDERS], &[]).refusal(), "", "{policy}");
        assert_eq!(world.ask(&claims).to(&[BANK], &[]).refusal(), "condition_not_met", "{policy}");
    }
    let other = "forbid (principal is Person, action, resource)\n\
                 unless { principal has email_domain };";
    assert_eq!(with_policy(other).ask(&claims).refusal(), "");
}

#[test]
fn cached_result_distinguishes_absent_from_unreadable_claims() {
    let world = with_policy("", EDITORS);
    assert_eq!(refusal(&world, &roles(json!([]))), "");
    assert_eq!(refusal(&world, &roles(json!([["EU-EDIT"]]))), "condition_not_met");
    assert_eq!(refusal(&world, &roles(json!([]))), "");
}

#[test]
fn unreadable_login_facts_cause_refusal() {
    let login = "context.authentication";
    let methods = format!("{login} has methods && {login}.methods.contains(\"sms\")");
    let nested = format!("context has authentication.methods && {login}.methods.contains(\"sms\")");
    let class = format!("{login} has class && {login}.class == Class::\"urn:example:pwd\"");
    let age = format!("{login} has age && {login}.age > 3600");
    for (condition, readable, unreadable) in [
        (&methods, json!({"amr": ["otp"]}), json!({"amr": ["otp", {"method": "sms"}]})),
        (&nested, json!({}), json!({"amr": {"sms": true}})),
        (&class, json!({"amr": [7]}), json!({"acr": ["urn:example:pwd"]})),
        (&age, json!({}), json!({"auth_time": "yesterday"})),
        (&age, json!({"auth_time": NOW - 60}), json!({"auth_time": (NOW - 7_200) * 1_000})),
    ] {
        let world = with_policy(
            "",
            &format!("forbid (principal, action, resource) when {{ {condition} }};"),
        );
        assert_eq!(refusal(&world, &readable), "", "{condition}");
        assert_eq!(refusal(&world, &unreadable), "condition_not_met", "{unreadable}");
    }
}

#[test]
fn unreadable_claim_does_not_count_as_absent() {
    let required = "required_claims = [{ at = \"/flags/suspended\", present = false }]";
    let world =
        World::edited("preset = \"keycloak\"", &format!("preset = \"keycloak\"\n{required}"));
    for (claims, expected) in [
        (json!({"flags": {}}), ""),
        (json!({"flags": ["suspended"]}), "claims_not_accepted"),
        (json!({"flags": "suspended"}), "claims_not_accepted"),
        (json!({"_claim_names": {"flags": "source"}}), "claims_not_accepted"),
    ] {
        assert_eq!(refusal(&world, &claims), expected, "{claims}");
    }
}

/// No logout and no revocation could end such a session.
#[test]
fn unreadable_session_causes_refusal() {
    for session in [json!(7), json!(["s1"]), json!({"id": "s1"})] {
        let claims = json!({ "sid": session });
        assert_eq!(refusal(&World::new(), &claims), "subject_token_claims", "{session}");
    }
}

#[test]
fn a_whole_number_is_read_in_every_notation() {
    let policy = "forbid (principal is Person, action, resource)\n\
                  when { principal has value && principal.value.contains(\"70\") };";
    for action in ["{ map = { 70 = \"70\" } }", "\"rename\""] {
        let rule = format!(
            "[[claim]]\nprovider = \"global\"\nfrom = \"/it\"\nclass = \"technical\"\n\
             to = \"value\"\naction = {action}"
        );
        let world = with_policy(&rule, policy);
        for value in [json!("70"), json!(70), json!(70.0), json!([1, 7e1])] {
            assert_eq!(refusal(&world, &json!({ "it": value })), "condition_not_met", "{value}");
        }
        assert_eq!(refusal(&world, &json!({"it": 70.5})), "");
    }
}
