//! Tests identity assertions of a provider as grants.

use exequatur_core::{fixed::FixedBytes, oauth::GRANT_JWT_BEARER, refusal::Refusal};
use exequatur_exchange::{
    authorization::Authorization,
    binding::{Confirmation, ProvedKey},
    decision::GrantInput,
    request::ExchangeRequest,
    verified::{IssuerKeys, resources_of_assertion},
};
use exequatur_ledger::Ledger;
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::world::{
    BANK, GLOBAL, ISSUER, NOW, ORDERS, PARTNER, REGION, TestRequest, World, ada, jwks, signed_by,
    with,
};

pub(super) const AGENT: &str = r#"
[[client]]
id        = "agent"
auth      = { secret_sha256 = ["SECRET_HASH"] }
grants    = ["jwt-bearer"]
resources = ["https://api.eu.example/orders"]
"#;

fn world() -> World {
    world_with("")
}

/// Returns a region whose provider has further keys, and whose service `orders` supports one type
/// of authorization details.
fn world_with(keys: &str) -> World {
    let issuer = "issuer = \"https://login.example.com/realms/global\"\n";
    let taken = REGION.replacen(issuer, &format!("{issuer}identity_assertions = true\n{keys}"), 1);
    assert_ne!(taken, REGION);
    let orders = "audience      = \"orders\"\n";
    let details = "authorization_details = { export = { actions = [\"list\", \"read\"] } }\n";
    let taken = taken.replacen(orders, &format!("{orders}{details}"), 1);
    World::from_files(&format!("{taken}\n{AGENT}"), super::world::FEDERATION)
}

/// Returns the claims of an assertion that the provider issues to the agent for this region.
fn assertion() -> Value {
    json!({
        "iss": GLOBAL, "sub": "ada", "aud": ISSUER, "client_id": "agent", "jti": "1", "iat": NOW - 5,
        "exp": NOW + 295, "home_region": "eu", "scope": "orders:read", "resource": ORDERS,
        "realm_access": {"roles": ["reader"]},
    })
}

fn redeemed(
    world: &World,
    header: &Value,
    claims: &Value,
    proved: Option<ProvedKey>,
) -> Result<Authorization, Refusal> {
    let issuer = claims["iss"].as_str().unwrap();
    let assertion = UnverifiedJws::parse(&signed_by(issuer, header, claims));
    let mut ask: TestRequest<'_> = world.ask(&ada()).by_client("agent");
    ask.request = ExchangeRequest {
        grant_type: GRANT_JWT_BEARER.to_owned(),
        resource: vec![ORDERS.to_owned()],
        ..ExchangeRequest::default()
    };
    ask.proved = proved;
    let keys = Some(IssuerKeys::Available(jwks(&[issuer]).into()));
    ask.decide_by(GrantInput::Grant { assertion, keys, ledger: &Ledger::new(FixedBytes([0; 32])) })
}

fn header() -> Value {
    json!({"typ": "oauth-id-jag+jwt"})
}

#[test]
fn assertion_and_token_give_the_same_subject() {
    let world = world();
    let token = redeemed(&world, &header(), &assertion(), None).unwrap();
    assert_eq!(token.token.subject, world.ask(&ada()).payload()["sub"]);
    assert_eq!(token.token.scope, "orders:read");
    assert_eq!(token.token.claims.members()["roles"], json!(["reader"]));
    let used: Vec<&str> = token.replays.iter().map(|replay| replay.refusal.as_str()).collect();
    assert_eq!(used, ["grant_replayed"]);
    assert!(token.continuation.is_none());
}

#[test]
fn assertion_for_another_audience_is_refused() {
    let world = world();
    let refusal = |changes: Value| {
        let claims = with(&assertion(), &changes);
        redeemed(&world, &header(), &claims, None).map_or_else(|r| r.id.as_str(), |_| "")
    };
    assert_eq!(refusal(json!({})), "");
    assert_eq!(refusal(json!({"resource": null, "aud": [ISSUER]})), "");
    for changes in [
        json!({"aud": "https://us-east.id.example"}),
        json!({"aud": [ISSUER, "https://us-east.id.example"]}),
        json!({"resource": "https://api.eu.example/bank"}),
        json!({"exp": NOW}),
        json!({"exp": NOW + 3_600}),
        json!({"iat": null}),
        json!({"jti": null}),
        json!({"sub": null}),
        json!({"iss": PARTNER}),
    ] {
        assert_eq!(refusal(changes.clone()), "grant_unacceptable", "{changes}");
    }
    assert_eq!(refusal(json!({"client_id": "gateway-eu"})), "grant_of_another_client");
    assert_eq!(refusal(json!({"home_region": "us"})), "home_region_elsewhere");
}

#[test]
fn only_an_identity_assertion_names_the_resources_of_a_request() {
    for (resource, expected) in [
        (json!(ORDERS), vec![ORDERS]),
        (json!([ORDERS]), vec![ORDERS]),
        (json!([BANK, ORDERS]), vec![BANK, ORDERS]),
        (json!(7), vec![]),
        (Value::Null, vec![]),
    ] {
        let claims = with(&assertion(), &json!({"resource": resource}));
        let named = resources_of_assertion(&signed_by(GLOBAL, &header(), &claims));
        assert_eq!(named, expected, "{resource}");
    }
    let untyped = signed_by(GLOBAL, &json!({"typ": "JWT"}), &assertion());
    assert!(resources_of_assertion(&untyped).is_empty());
    assert!(resources_of_assertion("unreadable").is_empty());
}

#[test]
fn assertions_and_access_tokens_are_not_interchangeable() {
    let world = world();
    let untyped = redeemed(&world, &json!({"typ": "JWT"}), &assertion(), None).unwrap_err();
    assert_eq!(untyped.id.as_str(), "grant_unacceptable", "it is read as a border grant");
    let text = signed_by(GLOBAL, &header(), &with(&ada(), &json!({"client_id": "gateway"})));
    assert_eq!(world.ask_with(&text).refusal(), "subject_token_kind");
}

#[test]
fn a_bound_assertion_is_redeemed_under_its_key() {
    let world = world();
    let key = |byte: u8| ProvedKey {
        confirmation: Confirmation::from_certificate_digest(&[byte; 32]),
        replay: None,
    };
    let claims = with(&assertion(), &json!({"cnf": key(1).confirmation.to_claim()}));
    let refused = |proved| redeemed(&world, &header(), &claims, proved).unwrap_err().id.as_str();
    assert_eq!([refused(None), refused(Some(key(2)))], ["grant_bound"; 2]);
    let token = redeemed(&world, &header(), &claims, Some(key(1))).unwrap();
    assert_eq!(token.token.bound_to, Some(key(1).confirmation));
}

#[test]
fn the_details_of_an_assertion_are_carried_or_refused() {
    let read = json!([{"type": "export", "actions": ["read"]}]);
    // An assertion is a grant for this very resource, so the policy cannot widen it.
    for world in [world(), world_with("scopes = \"policy\"\n")] {
        let redeem =
            |changes: Value| redeemed(&world, &header(), &with(&assertion(), &changes), None);
        for (scope, granted) in [(json!("orders:read"), "orders:read"), (Value::Null, "")] {
            let token =
                redeem(json!({"authorization_details": read, "scope": scope})).unwrap().token;
            assert_eq!(
                (token.authorization_details(), &*token.scope),
                (Some(read.clone()), granted)
            );
        }
        for details in [
            json!([{"type": "payment", "limit": "50.00"}]),
            json!([{"type": "export", "actions": ["read"], "identifier": "one report"}]),
            json!([{"type": "payment", "locations": ["https://pay.example"]}]),
            json!([read[0], {"type": "payment"}]),
            json!(read.to_string()),
        ] {
            let refusal = redeem(json!({"authorization_details": details})).unwrap_err();
            assert_eq!(refusal.id.as_str(), "authorization_details_unsupported", "{details}");
        }
    }
}

#[test]
fn an_assertion_holds_only_for_its_tenant_and_its_session() {
    let world = world();
    let redeem = |changes: Value| redeemed(&world, &header(), &with(&assertion(), &changes), None);
    let refusal = redeem(json!({"aud_tenant": "acme"})).unwrap_err();
    assert_eq!(refusal.id.as_str(), "grant_unacceptable");
    let token = redeem(json!({"session_expiry": NOW + 20})).unwrap().token;
    assert_eq!(token.expires.seconds(), NOW + 20);
}
