//! Tests that a token has exactly one target (RFC 8693 section 2.1, RFC 8707 section 2).

use super::world::{BANK, ORDERS, World, ada};

#[test]
fn target_is_selected_by_resource_or_audience() {
    let world = World::new();
    let forms: [(&[&str], &[&str]); 6] = [
        (&[BANK], &[]),
        (&[], &["bank"]),
        (&[], &[BANK]),
        (&[BANK], &["bank"]),
        (&[BANK, BANK], &[BANK, "bank"]),
        (&[BANK], &[BANK]),
    ];
    for (resource, audience) in forms {
        let payload = world.ask(&ada()).to(resource, audience).payload();
        assert_eq!(payload["aud"], BANK, "{resource:?} {audience:?}");
    }
}

#[test]
fn target_defaults_to_the_only_service() {
    let world = World::new();
    let ask = world.ask(&ada()).by_client("orders-only").to(&[], &[]);
    assert_eq!(ask.payload()["aud"], ORDERS);
}
