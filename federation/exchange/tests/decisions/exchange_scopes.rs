//! Tests that scope and lifetime never exceed the request, the subject token or the target.

use exequatur_core::time::UnixTime;
use serde_json::json;

use super::world::{BANK, FEDERATION, NOW, REGION, World, ada, with};

fn granted(world: &World, token: &str, asked: Option<&str>) -> Result<String, &'static str> {
    let mut ask = world.ask(&with(&ada(), &json!({ "scope": token })));
    ask.request.scope = asked.map(str::to_owned);
    ask.decide().map(|a| a.token.scope).map_err(|refusal| refusal.id.as_str())
}

#[test]
fn granted_scopes_intersect_token_service_and_request() {
    let world = World::new();
    let both = "openid orders:write orders:read email";
    assert_eq!(granted(&world, both, None).unwrap(), "orders:read orders:write");
    assert_eq!(granted(&world, both, Some("orders:write")).unwrap(), "orders:write");
    assert_eq!(granted(&world, both, Some("orders:write orders:write")).unwrap(), "orders:write");
    assert_eq!(granted(&world, "orders:read", None).unwrap(), "orders:read");
}

#[test]
fn scopes_of_a_login_are_left_out_unless_the_service_has_them() {
    let world = World::new();
    let all = "openid offline_access orders:read orders:write";
    let asked = Some("openid orders:read offline_access");
    assert_eq!(granted(&world, all, asked).unwrap(), "orders:read");
    assert_eq!(granted(&world, "orders:read", asked).unwrap(), "orders:read");
    assert_eq!(granted(&world, all, Some("openid offline_access")), Err("scope_unknown"));
    assert_eq!(world.ask(&ada()).to(&[BANK], &[]).scope("openid").refusal(), "scope_unknown");

    let own = World::edited("\"orders:delete\"]", "\"openid\"]");
    assert_eq!(granted(&own, all, asked).unwrap(), "orders:read openid");
    assert_eq!(granted(&own, all, Some("openid")).unwrap(), "openid");
    assert_eq!(granted(&own, "orders:read", asked), Err("scope_not_allowed"));
}

#[test]
fn service_without_scopes_grants_none() {
    let world = World::new();
    let ask = world.ask(&ada()).to(&[BANK], &[]);
    assert_eq!(ask.decide().unwrap().token.scope, "");
    assert!(ask.payload().get("scope").is_none());
    assert_eq!(world.ask(&ada()).to(&[BANK], &[]).scope("orders:read").refusal(), "scope_unknown");
}

#[test]
fn scopes_are_mapped_or_set_by_policy() {
    let preset = "preset = \"keycloak\"";
    let mapped = World::edited(
        preset,
        "preset = \"keycloak\"\nscopes = { \"api.read\" = [\"orders:read\"], \"orders:write\" = [] }",
    );
    assert_eq!(granted(&mapped, "api.read", None).unwrap(), "orders:read");
    assert_eq!(
        granted(&mapped, "api.read orders:write", Some("orders:write")),
        Err("scope_not_allowed")
    );
    let policy = World::edited(preset, "preset = \"keycloak\"\nscopes = \"policy\"");
    assert_eq!(granted(&policy, "none", Some("orders:delete")).unwrap(), "orders:delete");
}

#[test]
fn token_expires_no_later_than_its_input_tokens() {
    let world = World::new();
    let ends = |subject: u64, actor: Option<u64>| {
        let until = |seconds| with(&ada(), &json!({"exp": NOW + seconds}));
        let ask = world.ask(&until(subject));
        let ask = match actor {
            Some(seconds) => ask.actor(&until(seconds)),
            None => ask,
        };
        ask.decide().unwrap().token.expires.since(UnixTime::from_seconds(NOW))
    };
    assert_eq!(ends(3_500, None), 300);
    assert_eq!(ends(20, None), 20);
    assert_eq!(ends(1, None), 1);
    assert_eq!(ends(3_500, Some(30)), 30);
    assert_eq!(ends(10, Some(30)), 10);
}

#[test]
fn amr_determines_the_class_if_acr_is_missing() {
    let order = "[\"urn:example:pwd\", \"urn:example:mfa\"]";
    let methods = "{ pwd = \"urn:example:pwd\", otp = \"urn:example:mfa\" }";
    let from = format!("acr    = {{ order = {order} }}");
    assert_eq!(REGION.matches(&from).count(), 1);
    let region =
        REGION.replace(&from, &format!("acr = {{ order = {order}, from_amr = {methods} }}"));
    let region = region.replace("audience      = \"bank\"", "acr = \"urn:example:mfa\"");
    let world = World::from_files(&region, FEDERATION);
    let result = |login: serde_json::Value| {
        let ask = world.ask(&with(&ada(), &login)).to(&[BANK], &[]);
        ask.decide().map_or_else(
            |refusal| refusal.id.as_str().to_owned(),
            |authorization| authorization.token.authentication.acr.unwrap_or_default(),
        )
    };
    let insufficient = "authentication_insufficient";
    assert_eq!(result(json!({"amr": ["pwd", "otp"]})), "urn:example:mfa");
    assert_eq!(result(json!({"amr": ["otp", "pwd", "face"]})), "urn:example:mfa");
    assert_eq!(result(json!({"amr": ["pwd"]})), insufficient);
    assert_eq!(result(json!({"amr": ["face"]})), insufficient);
    assert_eq!(result(json!({"amr": "otp"})), "urn:example:mfa", "some providers send no array");
    // The class that the provider sends takes precedence, even if it is weaker.
    assert_eq!(result(json!({"amr": ["otp"], "acr": "urn:example:pwd"})), insufficient);
    assert_eq!(result(json!({"amr": ["otp"], "acr": "urn:example:unknown"})), insufficient);
}
