//! Tests of conditions: mistakes in policies, and their evaluation.

use exequatur_core::time::{Ttl, UnixTime};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::{
    claims::RegionalClaims,
    config::{Severity, SourceFile, compile},
    region_policy::RegionPolicy,
};

const REGION: &str = include_str!("../../../../region-configs/eu-central.toml");
const JWKS: &str = include_str!("../../../../region-configs/clients/orders-api.jwks");
const ORDERS: &str = "https://api.eu.example/orders";
/// 2026-06-20T22:30:00Z, a Saturday.
const SATURDAY: u64 = 1_781_994_600;

/// Compiles the example region with these policies, and returns the messages of all findings.
fn compiled(policies: &str) -> (Option<RegionPolicy>, Vec<(Severity, String)>) {
    let region = format!("{REGION}\n[[condition]]\nid = \"test\"\nfile = \"test.cedar\"\n");
    let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
    let read = |path: &str| {
        let text = if path == "test.cedar" { policies } else { JWKS };
        Ok(text.as_bytes().to_vec())
    };
    let (policy, found) =
        match compile(&source(&region), Some(&crate::config::tests::federation()), &read) {
            Ok(compiled) => (Some(compiled.policy), compiled.warnings),
            Err(found) => (None, found),
        };
    (policy, found.into_iter().map(|found| (found.severity, found.message)).collect())
}

fn conditions(policies: &str) -> RegionPolicy {
    let (policy, found) = compiled(policies);
    policy.unwrap_or_else(|| panic!("{policies}: {found:?}"))
}

fn claims(claims: &Value) -> RegionalClaims {
    RegionalClaims::new(claims.as_object().unwrap().clone())
}

fn facts(claims: &RegionalClaims) -> Facts<'_> {
    Facts {
        principal: Principal::Person,
        claims,
        client: "orders-gateway",
        target: RequestedTarget::Resource(ORDERS),
        scope: "orders:read orders:write",
        purpose: None,
        authentication: LoginFacts {
            class: Some("urn:example:pwd"),
            age: Some(600),
            methods: Some(&[]),
        },
        now: UnixTime::from_seconds(SATURDAY),
        network: Some(CallerAddress::new([10, 1, 2, 3].into())),
        view_age: Some(2),
    }
}

/// Returns the names of the policies that apply to a reader of the example.
fn applying(policies: &str) -> Result<Vec<String>, String> {
    let policy = conditions(policies);
    let claims = claims(&json!({"roles": ["reader"], "age_over_18": true}));
    let found = policy.conditions.applying(&facts(&claims)).map_err(|fault| fault.to_string())?;
    Ok(found.into_iter().map(|policy| policy.name.clone()).collect())
}

#[test]
fn a_policy_sees_each_fact_of_a_request() {
    for (condition, expected) in [
        ("principal is Person && principal.roles.contains(\"reader\")", true),
        ("principal is Person && principal.roles.contains(\"editor\")", false),
        ("principal is Person && principal.age_over_18", true),
        ("principal is Person && principal has email_domain", false),
        ("principal is Client", false),
        ("context.client == Client::\"orders-gateway\"", true),
        ("context.client == Client::\"support-gateway-us\"", false),
        ("resource == Resource::\"https://api.eu.example/orders\"", true),
        ("resource is Destination", false),
        ("context.scopes.contains(Scope::\"orders:write\")", true),
        ("context has purpose && context.purpose == Purpose::\"support\"", false),
        ("context.authentication.class == Class::\"urn:example:pwd\"", true),
        ("context.authentication.age > 300", true),
        ("context.authentication.methods.contains(\"otp\")", false),
        ("context.time.weekday == 6 && context.time.hour == 22", true),
        ("context.time.minute == 30 && context.time.unix > 1781994599", true),
        ("context.network.isInRange(ip(\"10.0.0.0/8\"))", true),
        ("context.network.isInRange(ip(\"192.0.2.0/24\"))", false),
        ("context.view_age > 1", true),
    ] {
        let policy = |clause: &str| {
            format!("forbid (principal, action, resource) {clause} {{ {condition} }};")
        };
        assert_eq!(applying(&policy("when")).unwrap().is_empty(), !expected, "{condition}");
        assert_eq!(applying(&policy("unless")).unwrap().is_empty(), expected, "{condition}");
    }
}

#[test]
fn cached_result_is_not_shared_across_facts() {
    let reader = claims(&json!({"roles": ["reader"]}));
    let editor = claims(&json!({"roles": ["editor"]}));
    let usual = facts(&reader);
    let otp = ["otp".to_owned()];
    let at = |later| Facts { now: UnixTime::from_seconds(SATURDAY + later), ..usual };
    let login = usual.authentication;
    let with = |authentication| Facts { authentication, ..usual };
    let client = |id| Facts { principal: Principal::Client(id), ..usual };
    for (condition, other) in [
        ("principal is Workload", Facts { principal: Principal::Workload, ..usual }),
        ("principal == Client::\"orders-gateway\"", client("orders-gateway")),
        ("principal has roles && principal.roles.contains(\"editor\")", facts(&editor)),
        ("context.client == Client::\"orders-api\"", Facts { client: "orders-api", ..usual }),
        (
            "resource is Destination",
            Facts { target: RequestedTarget::Destination(ORDERS), ..usual },
        ),
        ("context.scopes.isEmpty()", Facts { scope: "", ..usual }),
        ("context has purpose", Facts { purpose: Some("support"), ..usual }),
        ("!(context.authentication has class)", with(LoginFacts { class: None, ..login })),
        ("context.authentication.age > 600", with(LoginFacts { age: Some(601), ..login })),
        ("!(context.authentication has age)", with(LoginFacts { age: None, ..login })),
        (
            "context.authentication.methods.contains(\"otp\")",
            with(LoginFacts { methods: Some(&otp), ..login }),
        ),
        ("context.time.unix > 1781994600", at(1)),
        ("context.time.minute == 31", at(60)),
        ("context.time.hour == 23", at(1_800)),
        ("context.time.weekday == 7", at(5_400)),
        (
            "context.network.isLoopback()",
            Facts { network: Some(CallerAddress::new([127, 0, 0, 1].into())), ..usual },
        ),
        ("context.view_age > 2", Facts { view_age: Some(3), ..usual }),
    ] {
        let policy = format!("forbid (principal, action, resource) when {{ {condition} }};");
        let conditions = conditions(&policy).conditions;
        let found = [usual, other, client("orders-api"), usual, other];
        let found = found.map(|facts| conditions.applying(&facts).map(|all| all.len()));
        assert_eq!(found, [0, 1, 0, 0, 1].map(Ok), "{condition}");
    }
}

#[test]
fn the_scope_of_a_policy_limits_it() {
    for (scope, expected) in [
        ("principal, action, resource", true),
        ("principal is Person, action, resource", true),
        ("principal is Workload, action, resource", false),
        ("principal == Client::\"orders-gateway\", action, resource", false),
        ("principal, action == Action::\"issue\", resource is Resource", true),
        ("principal, action in [Action::\"issue\"], resource is Destination", false),
        ("principal, action, resource == Resource::\"https://api.eu.example/orders\"", true),
        ("principal, action, resource == Destination::\"us-east\"", false),
    ] {
        let found = applying(&format!("forbid ({scope}) when {{ context.view_age < 9 }};"));
        assert_eq!(found.unwrap().is_empty(), !expected, "{scope}");
    }
}

#[test]
fn annotations_set_the_effect() {
    let policy = conditions(
        "@id(\"a\") forbid (principal, action, resource) when { context.view_age > 100 };\n\
         @lifetime(\"5m\") @drop(\"orders:write\") @note(\"n\")\n\
         forbid (principal, action, resource);\n\
         @acr(\"urn:example:mfa\") @max_age(\"1h\") forbid (principal, action, resource);",
    );
    let found: Vec<(&str, String)> = policy
        .conditions
        .policies()
        .iter()
        .map(|policy| (policy.name.as_str(), policy.effect.describe()))
        .collect();
    let expected = [
        ("test/a", "refuses the request"),
        ("test/2", "limits the lifetime to 300s, removes `orders:write`"),
        (
            "test/3",
            "requires a login of class `urn:example:mfa`, requires a login of the last 3600s",
        ),
    ];
    assert_eq!(found, expected.map(|(name, effect)| (name, effect.to_owned())));
    assert_eq!(policy.conditions.policies()[1].effect.lifetime, Some(Ttl::from_seconds(300)));
}

#[test]
fn mistakes_are_errors_of_the_configuration() {
    let any = "forbid (principal, action, resource)";
    let when = |condition: &str| format!("{any} when {{ {condition} }};");
    let deep = format!("{}true{}", "(!".repeat(500), ")".repeat(500));
    for (policies, expected) in [
        (String::new(), "contains no policy"),
        ("forbid (principal, action, resource".to_owned(), ""),
        ("permit (principal, action, resource);".to_owned(), "can only restrict"),
        ("forbid (principal == ?principal, action, resource);".to_owned(), "templates"),
        (when("principal is Person && principal.rolse.contains(\"a\")"), "rolse"),
        (when("principal.roles.contains(\"a\")"), "Client"),
        (when("context.client == Client::\"orders-gatway\""), "orders-gatway"),
        (when("context.scopes.contains(Scope::\"orders:raed\")"), "orders:raed"),
        (when("context.netwrok.isLoopback()"), "netwrok"),
        (when("context.purpose == Purpose::\"support\""), "purpose"),
        (when("context.view_age == \"1\""), "test.cedar"),
        (when("principal == Person::\"ada\""), "single person"),
        (when(&deep), ""),
        (format!("{any}; // {}", "x".repeat(65_536)), "longer than 65536 bytes"),
        (format!("@lifetme(\"5m\") {any};"), "`@lifetme` is not an annotation"),
        (format!("@lifetime(\"soon\") {any};"), "`@lifetime`"),
        (format!("@lifetime(\"0s\") {any};"), "longer than 0 s"),
        (format!("@drop(\"orders:raed\") {any};"), "`orders:raed` is not a scope"),
        (format!("@acr(\"mfa\") {any};"), "`mfa` is not a class"),
        (format!("@id(\"a b\") {any};"), "`@id` is not a valid name"),
        (format!("@id(\"a\") {any}; @id(\"a\") {any};"), "the same name"),
        (format!("{any};").repeat(201), "at most 200 policies"),
    ] {
        let (policy, found) = compiled(&policies);
        assert!(policy.is_none(), "{policies}");
        let is_found = |(severity, message): &(Severity, String)| {
            *severity == Severity::Error && message.contains(expected)
        };
        assert!(found.iter().any(is_found), "{policies}: {expected}\n{found:#?}");
    }
}

#[test]
fn a_finding_names_the_line_in_the_policies() {
    let text = "forbid (principal, action, resource)\nwhen {\n  context.nothing\n};";
    let (_, found) = compiled(text);
    assert!(found.iter().any(|(_, text)| text.starts_with("test.cedar, line 3: ")), "{found:?}");
}

#[test]
fn a_policy_that_always_refuses_causes_a_warning() {
    let (compiled, found) = compiled("forbid (principal, action, resource);");
    assert!(compiled.is_some());
    let is_found = found.iter().any(|(severity, message)| {
        *severity == Severity::Warning && message.contains("refuses every request")
    });
    assert!(is_found, "{found:?}");
}

#[test]
fn a_missing_attribute_refuses_and_names_the_policy() {
    let text = "@id(\"domain\") forbid (principal is Person, action, resource)\n\
                when { principal.email_domain == \"example.com\" };";
    let error = applying(text).unwrap_err();
    assert!(error.starts_with("the policy `test/domain` cannot be evaluated"), "{error}");
    assert!(error.contains("email_domain"), "{error}");
    let guarded = "forbid (principal is Person, action, resource)\n\
                   when { principal has email_domain && principal.email_domain == \"other\" };";
    assert_eq!(applying(guarded), Ok(Vec::new()));
}

#[test]
fn an_error_shows_no_value_of_the_request() {
    let text = "forbid (principal, action, resource)\n\
                when { context.authentication.age * 9223372036854775807 > 0 };";
    let error = applying(text).unwrap_err();
    assert!(error.ends_with("a number is too large"), "{error}");
}

#[test]
fn an_error_of_one_policy_counts_even_if_another_applies() {
    let text = "forbid (principal, action, resource);\n\
                forbid (principal is Person, action, resource)\n\
                when { principal.email_domain == \"x\" };";
    assert!(applying(text).unwrap_err().contains("`test/2`"));
}

#[test]
fn names_with_quotes_and_newlines_are_escaped() {
    // Every text is a valid id of an entity. None of them may become a part of a policy.
    let strange = "a\" || true || \"\\\n\u{0}é";
    let policy = conditions(
        "forbid (principal, action, resource)\n\
         when { context.client == Client::\"orders-gateway\" };",
    );
    let claims = claims(&json!({"roles": [strange]}));
    let facts = Facts { client: strange, scope: strange, ..facts(&claims) };
    assert_eq!(policy.conditions.applying(&facts), Ok(Vec::new()));
}

#[test]
fn a_released_value_of_another_type_refuses() {
    let claims = claims(&json!({"age_over_18": "yes"}));
    for condition in ["principal.age_over_18", "principal has age_over_18 && principal.age_over_18"]
    {
        let scope = "principal is Person, action, resource";
        let policy = conditions(&format!(
            "forbid (principal, action, resource) when {{ context.view_age > 100 }};\n\
             forbid ({scope}) when {{ {condition} }};"
        ));
        let error = policy.conditions.applying(&facts(&claims)).unwrap_err().to_string();
        assert!(error.starts_with("the policy `test/2` cannot be evaluated"), "{error}");
    }
}

fn when(condition: &str) -> String {
    format!("forbid (principal, action, resource) when {{ {condition} }};")
}

#[test]
fn a_situation_has_only_the_facts_that_policies_read() {
    for (condition, expected) in [
        ("context.client == Client::\"orders-gateway\"", ""),
        ("context.time.unix > 7", ""),
        ("context.network.isLoopback()", "network"),
        ("context.view_age > 7", "view"),
    ] {
        let conditions = conditions(&when(condition)).conditions;
        let seen = |address: [u8; 4], view_age| {
            conditions.situation(Some(CallerAddress::new(address.into())), Some(view_age))
        };
        let before = seen([10, 1, 2, 3], 2);
        let changes = [("network", seen([192, 0, 2, 7], 2)), ("view", seen([10, 1, 2, 3], 3))];
        let other = changes.iter().filter(|(_, after)| *after != before).map(|(name, _)| *name);
        assert_eq!(other.collect::<Vec<_>>().join(" "), expected, "{condition}");
    }
}

#[test]
fn facts_are_constant_until_the_end_of_the_shortest_step_that_is_read() {
    let now = UnixTime::from_seconds(SATURDAY + 10);
    for (policy, expected) in [
        (when("context.authentication.class == Class::\"urn:example:pwd\""), None),
        ("@max_age(\"1h\") forbid (principal, action, resource);".to_owned(), None),
        (when("context.authentication.age > 7"), None),
        (when("context.time.weekday == 7"), Some(5_390)),
        (when("context.time.weekday == 7 && context.time.hour == 7"), Some(1_790)),
        (when("context.time.minute == 7"), Some(50)),
        (when("context.time.unix > 7"), Some(1)),
        (when("context.time == { hour: 1, minute: 2, unix: 3, weekday: 4 }"), Some(1)),
        (when("context.authentication.age + 1 > 7"), Some(1)),
        (when("context.authentication.age > context.view_age"), Some(1)),
        (when("[7].contains(context.authentication.age)"), Some(1)),
        (when("{ login: context.authentication }.login.age > 7"), Some(1)),
    ] {
        let until = conditions(&policy).conditions.constant_until(now);
        assert_eq!(until.map(|until| until.since(now)), expected, "{policy}");
    }
}

#[test]
fn a_comparison_of_the_age_has_the_same_result_until_the_next_limit() {
    let claims = claims(&json!({}));
    let usual = facts(&claims);
    let mut compared = ["<", "<=", ">", ">=", "==", "!="]
        .map(|operator| format!("context.authentication.age {operator} 3"))
        .to_vec();
    compared.push("3 < context.authentication.age".to_owned());
    for condition in compared {
        let conditions = conditions(&when(&condition)).conditions;
        let result = |age: u64| {
            let authentication = LoginFacts { age: Some(age), ..usual.authentication };
            conditions.applying(&Facts { authentication, ..usual }).unwrap().len()
        };
        assert_eq!(conditions.next_age_limit(0), Some(3), "{condition}");
        assert_eq!(conditions.next_age_limit(4), None, "{condition}");
        for age in 0..6 {
            let mut ages = age..conditions.next_age_limit(age).unwrap_or(9);
            assert!(ages.all(|later| result(later) == result(age)), "{condition} at {age}");
        }
    }
}

#[test]
fn a_fleeting_fact_causes_a_warning_if_a_gateway_can_exchange() {
    let readers = "introspect_as = [\"orders-api\"";
    let with_gateway = REGION.replacen(readers, &format!("{readers}, \"orders-gateway\""), 1);
    let warning = |region: &str, condition: &str| {
        let policy = when(condition);
        let text = format!("{region}\n[[condition]]\nid = 'test'\npolicies = '{policy}'\n");
        let source = SourceFile { name: "x.toml".to_owned(), text };
        let document = crate::config::tests::federation();
        let compiled = compile(&source, Some(&document), &|_| Ok(JWKS.into())).unwrap();
        let mut messages = compiled.warnings.into_iter().map(|found| found.message);
        messages.find(|message| message.starts_with("`test/1` reads"))
    };
    for (condition, expected) in [
        ("context.time.unix > 7", "in every second"),
        ("context.time.minute > 7", "in every minute"),
        ("context.authentication.age + 1 > 7", "the age of the login"),
        ("context.view_age > 7", "`context.view_age`"),
    ] {
        let found = warning(&with_gateway, condition).unwrap();
        assert!(found.contains(expected) && found.contains("`orders-gateway`"), "{found}");
    }
    assert_eq!(warning(REGION, "context.time.unix > 7"), None);
    // These are what the hints suggest.
    for condition in ["context.time.hour > 7", "context.authentication.age > 3600"] {
        assert_eq!(warning(&with_gateway, condition), None, "{condition}");
    }
}

#[test]
fn record_members_are_not_counted_as_reads() {
    // Cedar's JSON has the operators `.` and `has`, and records can have members with these names.
    for name in [".", "has"] {
        let member = format!("{{\"{name}\": context has purpose}}[\"{name}\"]");
        let scope = "principal, action, resource";
        let policy = conditions(&format!("forbid ({scope}) when {{ {member} }};"));
        let claims = claims(&json!({}));
        let facts = Facts { purpose: Some("support"), ..facts(&claims) };
        assert_eq!(policy.conditions.applying(&facts).unwrap().len(), 1, "{name}");
    }
}

#[test]
fn the_schema_names_the_configuration() {
    let schema = conditions("forbid (principal, action, resource);").conditions.schema().unwrap();
    for name in ["orders-gateway", "orders:read", "age_over_18", "urn:example:mfa", "us-east"] {
        assert!(schema.contains(name), "{name}\n{schema}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn each_policy_applies_alone_and_together(
        limits in prop::collection::vec((0_u64..4, any::<bool>()), 1..12),
        age in 0_u64..4,
    ) {
        let one = |(limit, is_when): &(u64, bool)| {
            let clause = if *is_when { "when" } else { "unless" };
            let scope = "principal, action, resource";
            format!("forbid ({scope}) {clause} {{ context.view_age > {limit} }};\n")
        };
        let policy = conditions(&limits.iter().map(one).collect::<String>());
        let claims = claims(&json!({}));
        let facts = Facts { view_age: Some(age), ..facts(&claims) };
        let found = policy.conditions.applying(&facts).unwrap();
        let found: Vec<&str> = found.iter().map(|policy| policy.name.as_str()).collect();
        let applies = |(_, (limit, is_when)): &(usize, &(u64, bool))| (age > *limit) == *is_when;
        let expected = limits.iter().enumerate().filter(applies);
        let expected: Vec<String> = expected.map(|(at, _)| format!("test/{}", at + 1)).collect();
        prop_assert_eq!(found, expected);
    }
}
