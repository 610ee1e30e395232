//! Tests chains of calls that begin with an identity assertion of a provider.

use exequatur_core::oauth::GRANT_JWT_BEARER;
use exequatur_exchange::{decision::GrantInput, request::ExchangeRequest, verified::IssuerKeys};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::{
    super::{
        borders::person,
        identity_assertions::AGENT,
        ledger,
        world::{GLOBAL, ISSUER, jwks, signed_by, with},
    },
    BILLING, EU_CENTRAL, ORDERS, Regions,
};

/// Returns the token for the first service that the agent gets for an assertion with these changes.
fn redeemed(regions: &Regions, changes: &Value) -> String {
    let claims = json!({
        "iss": GLOBAL, "sub": "ada", "aud": ISSUER, "client_id": "agent", "jti": "1",
        "iat": ledger::NOW - 5, "exp": ledger::NOW + 295, "home_region": "eu", "scope": "orders:read",
    });
    let text = signed_by(GLOBAL, &json!({"typ": "oauth-id-jag+jwt"}), &with(&claims, changes));
    let eu = &regions.eu;
    let mut ask = eu.world.ask(&person()).by_client("agent").with_random_byte(eu.draw());
    ask.request = ExchangeRequest {
        grant_type: GRANT_JWT_BEARER.to_owned(),
        resource: vec![ORDERS.to_owned()],
        ..ExchangeRequest::default()
    };
    let grant = GrantInput::Grant {
        assertion: UnverifiedJws::parse(&text),
        keys: Some(IssuerKeys::Available(jwks(&[GLOBAL]).into())),
        ledger: &regions.ledger.ledger,
    };
    eu.deliver(&ask.decide_by(grant).unwrap())
}

/// The token for the next service would carry the scopes without the details that restrict them.
#[test]
fn only_an_assertion_without_details_leads_to_further_calls() {
    let preset = "preset = \"keycloak\"\n";
    let file = EU_CENTRAL.replacen(preset, &format!("{preset}identity_assertions = true\n"), 1);
    let regions = Regions::with(&format!("{file}{AGENT}"));
    let details = json!([{"type": "export", "actions": ["list"]}]);
    for (changes, expected) in [
        (json!({}), None),
        (json!({"authorization_details": []}), None),
        (json!({"authorization_details": details}), Some("authorization_details_unsupported")),
    ] {
        let token = redeemed(&regions, &changes);
        assert_eq!(regions.eu.call("orders-api", &token, BILLING).err(), expected, "{changes}");
    }
}
