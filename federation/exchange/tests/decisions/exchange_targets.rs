//! Tests that a token has exactly one target (RFC 8693 section 2.1, RFC 8707 section 2).

use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN},
    refusal::{self, Hint},
};
use exequatur_exchange::{
    decision::GrantInput,
    requested_grant::{RequestedGrant, precheck},
};

use super::world::{BANK, FEDERATION, ORDERS, REGION, World, ada};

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

#[test]
fn scopes_select_the_only_service_that_has_them() {
    let world = World::edited("sector        = \"bank\"", "scopes = [\"orders:read\", \"openid\"]");
    let ask = |scope: &str| world.ask(&ada()).to(&[], &[]).scope(scope);
    for scope in ["orders:write", "orders:read orders:write", "openid orders:write"] {
        assert_eq!(ask(scope).payload()["aud"], ORDERS, "{scope}");
    }
    for (scope, advice) in [
        ("orders:read", "several"),
        ("orders:read openid", "several"),
        ("openid", "send `resource`"),
        ("orders:write other", "none of"),
    ] {
        let refused = ask(scope).decide().unwrap_err();
        assert_eq!(refused.id, refusal::TARGET_MISSING, "{scope}");
        let Some(Hint::Fault(fault)) = refused.hint else { panic!("{scope}") };
        assert!(fault.contains(advice), "{scope}: {fault}");
    }
    assert_eq!(ask("orders:write").to(&[BANK], &[]).refusal(), "scope_unknown");
}

#[test]
fn scopes_select_the_service_of_every_grant_but_a_refresh() {
    let grants = "grants       = [\"token-exchange\"]";
    let all = "grants = [\"token-exchange\", \"client-credentials\", \"jwt-bearer\"]\n\
               scopes = [\"orders:read\"]\nrefresh_for = \"1h\"";
    let preset = "preset = \"keycloak\"";
    let region = REGION.replacen(grants, all, 1);
    let region = region.replacen(preset, &format!("{preset}\nidentity_assertions = true"), 1);
    let world = World::from_files(&region, FEDERATION);
    let ask = |grant: &str, scope: &str| {
        let mut ask = world.ask(&ada()).to(&[], &[]).scope(scope);
        grant.clone_into(&mut ask.request.grant_type);
        ask
    };
    let own = |scope: &str| ask(GRANT_CLIENT_CREDENTIALS, scope).decide_by(GrantInput::Nothing);
    assert_eq!(own("orders:read").unwrap().token.audience, ORDERS);
    assert_eq!(own("orders:write").unwrap_err().id, refusal::SCOPE_NOT_ALLOWED);

    let client = world.client("gateway-eu");
    let check =
        |grant: &str| precheck(&world.policy, &client, &ask(grant, "orders:read").request, None);
    let redeemed = check(GRANT_JWT_BEARER);
    assert!(matches!(redeemed, Ok(RequestedGrant::Redemption(resource)) if resource.id == ORDERS));
    assert_eq!(check(GRANT_REFRESH_TOKEN).unwrap_err().id, refusal::TARGET_MISSING);
}

#[test]
fn a_library_may_add_the_slash_of_an_empty_path() {
    const MCP: &str = "https://mcp.example";
    let world = World::from_files(&REGION.replace(ORDERS, MCP), FEDERATION);
    let named = world.ask(&ada()).to(&["https://mcp.example/"], &["https://MCP.example:443"]);
    assert_eq!(named.payload()["aud"], MCP);
    assert_eq!(world.ask(&ada()).to(&["https://mcp.example/a"], &[]).refusal(), "target_unknown");
}
