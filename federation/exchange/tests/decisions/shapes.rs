//! Tests tokens in the shape of the provider's, for services that keep their code.

use exequatur_fixtures::region::RegionFiles;
use serde_json::{Value, json};

use super::world::{FEDERATION, REGION, World, ada, batch, with};

const RULES: &str = r#"
[[claim]]
provider  = "global"
from      = "/realm_access/roles"
class     = "entitlement"
action    = "keep"
to        = "/realm_access/roles"
items_max = 256
[[claim]]
provider = "global"
from     = "/resource_access/fin-api/roles"
class    = "entitlement"
action   = { map = { payer = "payer" } }
to       = "/resource_access/fin-api/roles"
[[resource]]
id     = "fin-api"
claims = ["/realm_access/roles", "/resource_access/fin-api/roles"]
introspect_as = ["orders-api"]
"#;
const KEEP: &str = "subject = 'provider'\nservice_subject = 'provider'";

/// Returns a region with users of one provider, and further keys of the resource `fin-api`.
fn world(keys: &str) -> World {
    let files = RegionFiles::new(REGION, FEDERATION)
        .replace("{ services = \"us-east\" }", "{ values = [], services = \"us-east\" }")
        .replace("{ services = \"here\" }", "{ values = [], services = \"here\" }")
        .replace("\"https://api.eu.example/bank\"]", "\"fin-api\"]");
    World::compile(&files.append(&format!("{RULES}{keys}")))
}

fn token(keys: &str, claims: &Value) -> Value {
    world(keys).ask(claims).to(&["fin-api"], &[]).payload()
}

fn with_roles() -> Value {
    let roles = json!({
        "realm_access": {"roles": ["reader"], "name": "Ada"},
        "resource_access": {"fin-api": {"roles": ["payer", "unlisted"]}, "hr": {"roles": ["ill"]}},
    });
    with(&ada(), &roles)
}

#[test]
fn an_object_has_only_the_members_that_rules_name() {
    let token = token("", &with_roles());
    assert_eq!(token["aud"], "fin-api");
    assert_eq!(token["realm_access"], json!({"roles": ["reader"]}));
    assert_eq!(token["resource_access"], json!({"fin-api": {"roles": ["payer"]}}));
    assert!(token.as_object().unwrap().keys().all(|name| !name.contains('/')), "{token}");
}

#[test]
fn a_token_with_objects_opens_and_a_wrapped_one_stores_them() {
    let world_of_jwts = world("");
    let issued = world_of_jwts.ask(&with_roles()).to(&["fin-api"], &[]).issued();
    assert!(issued.sealed().is_ok());
    let wrapping = world("token = 'wrapped'");
    let wrapped = wrapping.ask(&with_roles()).to(&["fin-api"], &[]).decide().unwrap().token;
    assert!(!wrapped.to_payload().contains_key("realm_access"));
    assert_eq!(wrapped.to_stored().unwrap()["realm_access"], json!({"roles": ["reader"]}));
}

#[test]
fn only_a_resource_that_asks_learns_the_application_and_never_a_person_by_it() {
    assert_eq!(token("", &ada()).get("azp"), None);
    assert_eq!(token("azp = true", &ada())["azp"], "gateway");
    let named_like_the_user = with(&ada(), &json!({"sub": "gateway"}));
    assert_eq!(token("azp = true", &named_like_the_user).get("azp"), None);
}

#[test]
fn a_service_account_keeps_its_own_id_and_never_its_client_id() {
    assert_eq!(token(KEEP, &batch())["sub"], "0d9b7a11");
    assert_eq!(token("subject = 'provider'", &batch())["sub"], "client:global:batch");
    for id in ["batch", "BATCH", "client:gateway-eu", ""] {
        let token = token(KEEP, &with(&batch(), &json!({"sub": id})));
        assert_eq!(token["sub"], "client:global:batch", "{id}");
    }
}

#[test]
fn a_resource_can_raise_its_size_limit() {
    let roles: Vec<String> = (0..200).map(|number| format!("{number:036}")).collect();
    let user = with(&ada(), &json!({"realm_access": {"roles": roles}}));
    assert_eq!(world("").ask(&user).to(&["fin-api"], &[]).refusal(), "subject_token_claims");
    assert_eq!(token("token_bytes_max = 14336", &user)["realm_access"]["roles"], json!(roles));
}
