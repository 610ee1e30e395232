//! Tests tokens that a client gets for itself, without a user (RFC 6749 section 4.4).

use exequatur_core::{oauth::GRANT_CLIENT_CREDENTIALS, refusal::Refusal};
use exequatur_exchange::{decision::GrantInput, request::ExchangeRequest};
use serde_json::{Value, json};

use super::world::{BANK, NOW, World, ada};

const ORDERS: &str = "https://api.eu.example/orders";
const NIGHTLY: &str = r#"
[[client]]
id        = "nightly"
auth      = { secret_sha256 = ["SECRET_HASH"] }
grants    = ["client-credentials"]
resources = ["https://api.eu.example/orders", "https://api.eu.example/bank"]
scopes    = ["orders:read", "orders:delete"]
"#;

fn decide(
    world: &World,
    client: &str,
    resource: &str,
    scope: Option<&str>,
) -> Result<Value, Refusal> {
    let mut ask = world.ask(&ada());
    ask.client = client;
    ask.request = ExchangeRequest {
        grant_type: GRANT_CLIENT_CREDENTIALS.to_owned(),
        resource: vec![resource.to_owned()],
        scope: scope.map(str::to_owned),
        ..ExchangeRequest::default()
    };
    let authorization = ask.decide_by(GrantInput::Nothing)?;
    assert_eq!(authorization.types(), (None, "Bearer"));
    Ok(Value::Object(authorization.token.to_payload()))
}

#[test]
fn client_credentials_token_describes_only_the_client() {
    let world = World::with(NIGHTLY);
    let token = decide(&world, "nightly", ORDERS, None).unwrap();
    assert_eq!((&token["sub"], &token["client_id"]), (&json!("client:nightly"), &json!("nightly")));
    assert_eq!(
        (&token["aud"], &token["scope"]),
        (&json!(ORDERS), &json!("orders:read orders:delete"))
    );
    assert_eq!(token["iat"], NOW - 5);
    for absent in ["act", "acr", "auth_time", "roles", "email_domain"] {
        assert_eq!(token.get(absent), None, "{absent}");
    }
    let narrow = decide(&world, "nightly", ORDERS, Some("orders:read")).unwrap();
    assert_eq!(narrow["scope"], "orders:read");
    assert_eq!(decide(&world, "nightly", BANK, None).unwrap().get("scope"), None);
}

#[test]
fn client_credentials_token_is_limited_by_policy() {
    let refused = |world: &World, client, resource, scope| {
        decide(world, client, resource, scope).unwrap_err().id.as_str()
    };
    let world = World::with(NIGHTLY);
    assert_eq!(refused(&world, "nightly", ORDERS, Some("orders:write")), "scope_not_allowed");
    assert_eq!(refused(&world, "nightly", "https://api.eu.example/no", None), "target_unknown");
    assert_eq!(refused(&world, "gateway-eu", ORDERS, None), "grant_not_allowed");
    let login = "scopes        = [\"orders:read\", \"orders:write\", \"orders:delete\"]";
    let strict = format!("{login}\nacr = \"urn:example:pwd\"");
    let region = super::world::REGION.replace(login, &strict) + NIGHTLY;
    let world = World::from_files(&region, super::world::FEDERATION);
    assert_eq!(refused(&world, "nightly", ORDERS, None), "authentication_insufficient");
}
