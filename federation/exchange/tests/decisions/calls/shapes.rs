//! Tests chains of calls and borders with tokens in the provider's shape.

use serde_json::json;

use super::{BILLING, EU_CENTRAL, Region, Regions};

/// Returns a file in which the roles are nested, and every resource with claims asks for `azp`.
fn shaped(file: &str) -> String {
    file.replace("\"roles\"", "\"/realm_access/roles\"")
        .replace("[[resource]]", "[[resource]]\nazp = true")
}

#[test]
fn objects_follow_a_chain_over_a_border_and_the_application_stays_at_home() {
    let mut regions = Regions::with(&shaped(EU_CENTRAL));
    regions.us = Region::new(&shaped(include_str!("us-east.toml")));
    regions.poll();
    let roles = json!({"roles": ["reader", "editor"]});
    let second = regions.chain(&[("orders-api", BILLING)]).unwrap();
    let at_home = regions.eu.payload(&second);
    assert_eq!((&at_home["realm_access"], &at_home["azp"]), (&roles, &json!("gateway")));
    let abroad = regions.us.payload(&regions.remote_token(&regions.grant(&second)));
    assert_eq!((&abroad["realm_access"], abroad.get("azp")), (&roles, None));
}
