//! Identity assertions for authorization servers outside the federation. They need a border,
//! as border grants do. Servers that implement draft-ietf-oauth-identity-assertion-authz-grant
//! accept them.

use exequatur_core::{
    fixed::FixedBytes,
    oauth::{GRANT_JWT_BEARER, TOKEN_TYPE_IDENTITY_ASSERTION, TokenType},
};
use exequatur_exchange::{
    authorization::Authorization, decision::GrantInput, request::ExchangeRequest,
    verified::IssuerKeys,
};
use exequatur_ledger::Ledger;
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::world::{
    FEDERATION, ISSUER, NOW, ORDERS, REGION, TestRequest, World, ada, batch, jwks,
    signed_as_issued, with,
};

const PAYROLL: &str = "https://login.payroll.example";
const BORDER: &str = r#"
[[border]]
id          = "payroll"
to          = "https://login.payroll.example"
clients     = { gateway-eu = "exequatur-eu" }
purposes    = ["employment"]
legal_basis = { code = "contract" }
claims      = ["roles"]
scopes      = ["payslips:read", "orders:read"]
limits      = { ttl = "120s", expires = 2027-06-30 }
owner       = "privacy-office"
"#;

/// Returns a region whose gateway may get these assertions.
fn world() -> World {
    World::from_files(&format!("{REGION}{BORDER}"), FEDERATION)
}

fn asked<'w>(world: &'w World, claims: &Value) -> TestRequest<'w> {
    let mut ask = world.ask(claims).to(&[], &[PAYROLL]);
    ask.request.requested_token_type = Some(TOKEN_TYPE_IDENTITY_ASSERTION.to_owned());
    ask
}

fn logged_in() -> Value {
    with(&ada(), &json!({"auth_time": NOW - 130}))
}

#[test]
fn assertion_contains_only_claims_that_its_rule_releases() {
    let world = world();
    let issued = asked(&world, &logged_in()).decide().unwrap();
    assert_eq!(issued.types(), (Some(TOKEN_TYPE_IDENTITY_ASSERTION), "N_A"));
    let mut payload = issued.token.to_payload();
    let subject = payload.remove("sub").unwrap();
    assert!(payload.remove("jti").is_some());
    let login = NOW - 130;
    let expected = json!({
        "iss": ISSUER, "aud": PAYROLL, "client_id": "exequatur-eu", "iat": NOW - 5, "exp": NOW + 120,
        "auth_time": login - login % 60, "scope": "orders:read", "roles": ["reader", "editor"],
    });
    assert_eq!(Value::Object(payload), expected);
    let jws = UnverifiedJws::parse(&signed_as_issued(&issued)).unwrap();
    assert_eq!(jws.typ(), Some("oauth-id-jag+jwt"));
    // The subject differs from the one that services of the region get.
    assert_ne!(subject, world.ask(&ada()).payload()["sub"]);
    let again = asked(&world, &logged_in()).with_random_byte(77).payload();
    assert_eq!(again["sub"], subject);
}

#[test]
fn assertion_needs_listed_audience_and_token_type() {
    let world = world();
    assert_eq!(asked(&world, &ada()).by_client("orders-only").refusal(), "border_not_allowed");
    assert_eq!(asked(&world, &batch()).refusal(), "border_of_service");
    assert_eq!(asked(&world, &ada()).to(&[ORDERS], &[PAYROLL]).refusal(), "target_ambiguous");
    let unknown = asked(&world, &ada()).to(&[], &["https://login.other.example"]);
    assert_eq!(unknown.refusal(), "target_unknown");
    let mut plain = asked(&world, &ada());
    plain.request.requested_token_type = None;
    assert_eq!(plain.refusal(), "");
    for other in [TokenType::AccessToken, TokenType::Jwt] {
        plain.request.requested_token_type = Some(other.urn().to_owned());
        assert_eq!(plain.refusal(), "requested_token_type_unsupported");
    }
    let mut at_home = world.ask(&ada());
    at_home.request.requested_token_type = Some(TOKEN_TYPE_IDENTITY_ASSERTION.to_owned());
    assert_eq!(at_home.refusal(), "requested_token_type_unsupported");
}

#[test]
fn conforming_server_accepts_the_assertion_once() {
    // The other server is a region of another federation, which has this region as its provider.
    let region = REGION
        .replace(ISSUER, PAYROLL)
        .replace(
            "https://id.partner.example\"\n",
            &format!("{ISSUER}\"\nidentity_assertions = true\n"),
        )
        .replace("id           = \"gateway-eu\"", "id           = \"exequatur-eu\"")
        .replace("grants       = [\"token-exchange\"]", "grants       = [\"jwt-bearer\"]");
    let other = World::from_files(&region, &FEDERATION.replace(ISSUER, PAYROLL));
    let world = world();
    let assertion = signed_as_issued(&asked(&world, &ada()).decide().unwrap());
    let redeemed = |client: &'static str| {
        let mut ask = other.ask(&ada()).by_client(client);
        ask.request = ExchangeRequest {
            grant_type: GRANT_JWT_BEARER.to_owned(),
            resource: vec![ORDERS.to_owned()],
            ..ExchangeRequest::default()
        };
        let keys = Some(IssuerKeys::Available(jwks(&[ISSUER]).into()));
        let assertion = UnverifiedJws::parse(&assertion);
        ask.decide_by(GrantInput::Grant {
            assertion,
            keys,
            ledger: &Ledger::new(FixedBytes([0; 32])),
        })
    };
    let Authorization { token, replays, .. } = redeemed("exequatur-eu").unwrap();
    assert_eq!((token.issuer.as_str(), token.scope.as_str()), (PAYROLL, "orders:read"));
    let used: Vec<&str> = replays.iter().map(|replay| replay.refusal.as_str()).collect();
    assert_eq!(used, ["grant_replayed"]);
    assert_eq!(redeemed("orders-only").unwrap_err().id.as_str(), "grant_of_another_client");
}

/// The client of the Model Context Protocol always sends both.
#[test]
fn with_the_server_as_audience_a_resource_is_a_service_behind_it() {
    const MCP: &str = "https://mcp.payroll.example/mcp";
    const FILES: &str = "https://files.payroll.example";
    let listing = |resources: &[&str]| {
        let mut world = world();
        let rule = world.policy.borders.get_mut("payroll").unwrap();
        rule.resources = resources.iter().map(|resource| (*resource).to_owned()).collect();
        world
    };
    for (listed, named, expected) in [
        (&[MCP, FILES][..], &[MCP][..], MCP),
        (&[MCP, FILES], &["https://files.payroll.example/", FILES], FILES),
        (&[MCP], &[], MCP),
        (&[MCP, FILES], &[], "target_missing"),
        (&[MCP, FILES], &[MCP, FILES], "target_ambiguous"),
        (&[MCP], &[ORDERS], "target_ambiguous"),
        (&[MCP], &["https://mcp.payroll.example/mcp/admin"], "target_unknown"),
        (&[], &[MCP], "target_unknown"),
    ] {
        let world = listing(listed);
        let found = match asked(&world, &ada()).to(named, &[PAYROLL]).decide() {
            Ok(issued) => issued.token.to_payload()["resource"].clone(),
            Err(refusal) => refusal.id.as_str().into(),
        };
        assert_eq!(found, expected, "{listed:?} {named:?}");
    }
    let without_audience = listing(&[MCP]);
    assert_eq!(
        asked(&without_audience, &ada()).to(&[PAYROLL, MCP], &[]).refusal(),
        "target_ambiguous"
    );
}
