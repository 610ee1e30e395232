//! Tests the tenants of a provider, which have separate issuers and are never mixed.

use exequatur_exchange::{introspection::introspect, token::CompactToken};
use exequatur_ledger::revocation::RevocationView;
use serde_json::{Value, json};

use super::world::{BANK, NOW, World, signed_by, with};

fn staff(tenant: &str) -> Value {
    json!({
        "iss": format!("https://login.staff.example/{tenant}/v2.0"), "tid": tenant,
        "aud": "api://exequatur", "azp": "gateway", "oid": "o-1", "sub": "pairwise-there",
        "scp": "orders:read", "iat": NOW, "exp": NOW + 600, "uti": "u1", "ver": "2.0",
    })
}

fn service(tenant: &str) -> Value {
    with(&staff(tenant), &json!({"scp": null, "sub": "o-1", "azpacr": "1"}))
}

fn bound(client: &str, resource: &str) -> World {
    let tables = format!(
        "[[resource]]\nid = \"https://api.eu.example/one\"\nscopes = [\"orders:read\"]\n\
         introspect_as = [\"one-api\", \"orders-api\"]\n{resource}\n\
         [[client]]\nid = \"one\"\nauth = {{ secret_sha256 = [\"SECRET_HASH\"] }}\n\
         grants = [\"token-exchange\"]\nresources = [\"https://api.eu.example/one\"]\n\
         provider_ids = [\"gateway\"]\n{client}\n\
         [[client]]\nid = \"one-api\"\nauth = {{ secret_sha256 = [\"SECRET_HASH\"] }}\n\
         grants = []\ntenant = \"one\""
    );
    World::with(&tables)
}

#[test]
fn one_subject_in_two_tenants_is_two_people() {
    let world = World::new();
    let sub = |claims: &Value| world.ask(claims).to(&[BANK], &[]).payload()["sub"].clone();
    assert_ne!(sub(&staff("one")), sub(&staff("two")));
    assert_eq!(sub(&staff("one")), sub(&staff("one")));
    assert_eq!(sub(&service("one")), "client:staff:one:gateway");
    assert_eq!(sub(&service("two")), "client:staff:two:gateway");
}

#[test]
fn keys_of_one_tenant_fail_for_another() {
    let claims = staff("one");
    let owner = "https://login.staff.example/two/v2.0";
    let token = signed_by(owner, &json!({"typ": "JWT"}), &claims);
    assert_eq!(World::new().ask_with(&token).refusal(), "subject_token_untrusted");
}

#[test]
fn a_client_of_one_tenant_gets_nothing_for_a_service_of_another() {
    let world = bound("tenant = \"one\"", "tenant = \"two\"");
    for claims in [staff("one"), staff("two")] {
        let ask = world.ask(&claims).by_client("one").to(&[], &[]);
        assert_eq!(ask.refusal(), "target_tenant");
    }
}

#[test]
fn tenant_client_introspects_only_its_own_tenant() {
    let view = RevocationView::default();
    for (resource, one_may) in [("tenant = \"one\"", true), ("", false)] {
        let world = bound("", resource);
        let token = world.ask(&staff("one")).by_client("one").to(&[], &[]).issued();
        let token = CompactToken::new(&token);
        let active = |caller: &str| {
            let caller = world.client(caller);
            introspect(&world.policy, &caller, Some(&token), &view, world.now).is_active()
        };
        assert_eq!(active("one-api"), one_may, "{resource}");
        assert!(active("orders-api"), "a caller of no tenant, named by the service");
    }
}
