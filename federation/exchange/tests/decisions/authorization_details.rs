//! Tests the authorization details of a service (RFC 9396): the request, the limits of the global
//! token, and the details in the token, the response and the introspection response.

use exequatur_core::oauth::GRANT_CLIENT_CREDENTIALS;
use exequatur_exchange::decision::GrantInput;
use serde_json::{Value, json};

use super::world::{FEDERATION, NOW, REGION, TestRequest, World, ada, with};

const KNOWN: &str = "authorization_details = { export = { actions = [\"list\", \"read\"] } }\n";

fn world(scopes: &str, tables: &str) -> World {
    let resource = "audience      = \"orders\"\n";
    let provider = "preset = \"keycloak\"\n";
    let region = REGION.replacen(resource, &format!("{resource}{KNOWN}"), 1);
    let region = region.replacen(provider, &format!("{provider}{scopes}"), 1);
    World::from_files(&(region + tables), FEDERATION)
}

fn asking<'w>(mut ask: TestRequest<'w>, details: &Value) -> TestRequest<'w> {
    ask.request.authorization_details = Some(details.to_string());
    ask
}

fn claims_with_details(details: &Value) -> Value {
    with(&ada(), &json!({ "authorization_details": details }))
}

#[test]
fn token_gets_requested_details_that_subject_token_carries() {
    let world = world("", "");
    let [all, read] = [json!(["list", "read", "delete"]), json!(["read"])]
        .map(|actions| json!([{"type": "export", "actions": actions}]));
    let ask = asking(world.ask(&claims_with_details(&all)), &read);
    assert_eq!(ask.payload()["authorization_details"], read);
    assert_eq!(ask.decide().unwrap().token.authorization_details(), Some(read.clone()));
    assert_eq!(ask.issued().payload()["authorization_details"], read);
    assert!(ask.payload().get("scope").is_none(), "one thing, and no scope besides");
}

#[test]
fn scopes_never_leave_the_details_of_their_token_behind() {
    let world = world("", "");
    let export = |actions: Value| json!([{"type": "export", "actions": actions}]);
    let unasked = world.ask(&claims_with_details(&export(json!(["read", "delete"])))).payload();
    assert_eq!(unasked["authorization_details"], export(json!(["read"])));
    assert!(unasked["scope"].is_string());
    for details in [
        json!([{"type": "payment", "limit": "50.00"}]),
        json!([{"type": "export", "actions": ["read"], "before": "2020"}]),
        json!({"type": "export", "actions": ["read"]}),
        export(json!(["delete"])),
        json!([{"type": "payment", "locations": ["https://API.eu.example:443/orders/"]}]),
        json!([{"type": "payment", "locations": ["https://api.eu.example/%6Frders"]}]),
        json!([{"type": "payment", "locations": ["https://api.eu.example/bank/../orders"]}]),
    ] {
        let refusal = world.ask(&claims_with_details(&details)).refusal();
        assert_eq!(refusal, "authorization_details_unsupported", "{details}");
    }
}

#[test]
fn details_for_another_service_restrict_nothing() {
    let world = world("", "");
    let elsewhere = json!([{"type": "payment", "locations": ["https://pay.example"]}]);
    let for_orders = json!([{"type": "export", "actions": ["read"]}]);
    let bank = ["https://api.eu.example/bank"];
    for ask in [
        world.ask(&claims_with_details(&elsewhere)),
        world.ask(&claims_with_details(&for_orders)).to(&bank, &[]),
        world.ask(&claims_with_details(&json!([]))),
    ] {
        assert!(ask.payload().get("authorization_details").is_none());
    }
}

#[test]
fn no_token_outlives_the_session_that_the_provider_allows() {
    let world = world("", "");
    let ask = |expiry: Value| world.ask(&with(&ada(), &json!({"session_expiry": expiry})));
    assert_eq!(ask(json!(NOW + 20)).payload()["exp"], NOW + 20);
    assert_eq!(ask(json!(NOW)).refusal(), "subject_token_expired");
    assert_ne!(ask(json!("soon")).refusal(), "");
}

#[test]
fn details_beyond_subject_token_need_policy_permission() {
    let read = json!([{"type": "export", "actions": ["read"]}]);
    let by_token = world("", "");
    let by_policy = world("scopes = \"policy\"\n", "");
    assert_eq!(asking(by_token.ask(&ada()), &read).refusal(), "authorization_details_not_allowed");
    assert_eq!(asking(by_policy.ask(&ada()), &read).refusal(), "");
    let unknown = json!([{"type": "export", "actions": ["delete"]}]);
    for world in [&by_token, &by_policy] {
        let ask = asking(world.ask(&claims_with_details(&unknown)), &unknown);
        assert_eq!(ask.refusal(), "authorization_details_unsupported");
        let elsewhere = asking(world.ask(&claims_with_details(&read)), &read)
            .to(&["https://api.eu.example/bank"], &[]);
        assert_eq!(elsewhere.refusal(), "authorization_details_unsupported");
    }
}

#[test]
fn client_credentials_token_has_no_details() {
    let nightly = r#"
[[client]]
id        = "nightly"
auth      = { secret_sha256 = ["SECRET_HASH"] }
grants    = ["client-credentials"]
resources = ["https://api.eu.example/orders"]
scopes    = ["orders:read"]
"#;
    let world = world("scopes = \"policy\"\n", nightly);
    let asked = |details: Option<&Value>| {
        let mut ask = world.ask(&ada()).by_client("nightly");
        ask.request.grant_type = GRANT_CLIENT_CREDENTIALS.to_owned();
        ask.request.authorization_details = details.map(Value::to_string);
        ask.decide_by(GrantInput::Nothing).map_or_else(|refusal| refusal.id.as_str(), |_| "")
    };
    assert_eq!(asked(None), "");
    let details = json!([{"type": "export", "actions": ["read"]}]);
    assert_eq!(asked(Some(&details)), "authorization_details_unsupported");
}

#[test]
fn a_detail_that_names_the_service_or_the_region_counts_whatever_its_type() {
    let world = world("", "");
    let bank = "https://api.eu.example/bank";
    for locations in
        [json!([bank]), json!(["https://pay.example", world.policy.issuer]), json!(bank)]
    {
        let details = json!([{"type": "export", "actions": ["read"], "locations": locations}]);
        let ask = world.ask(&claims_with_details(&details)).to(&[bank], &[]);
        assert_eq!(ask.refusal(), "authorization_details_unsupported", "{details}");
    }
}
