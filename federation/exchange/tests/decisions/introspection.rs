//! Tests introspection: the permitted callers and the content of the response (RFC 7662, RFC 9701).

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::time::UnixTime;
use exequatur_exchange::{
    foreign::{ForeignToken, ForeignTokenError},
    introspection::{Introspection, introspect, introspect_foreign},
    token::{CompactToken, RegionalToken},
};
use exequatur_ledger::{
    KeyPurpose,
    revocation::{PendingRevocations, Revocation, RevocationView},
};
use exequatur_policy::agreement::Terms;
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::{
    borders::{US, person, show},
    ledger,
    sealed::numbered,
    world::{
        BANK, FEDERATION, ISSUER, NOW, ORDERS, World, ada, jwks, seal_keys, signed_as_issued,
        signed_by, with,
    },
};

fn answer(world: &World, caller: &str, token: Option<&RegionalToken>) -> Introspection {
    let token = token.map(CompactToken::new);
    introspect(
        &world.policy,
        &world.client(caller),
        token.as_ref(),
        &RevocationView::default(),
        world.now,
    )
}

fn is_only_inactive(answer: &Introspection) -> bool {
    Value::Object(answer.members()) == json!({"active": false}) && !answer.is_active()
}

#[test]
fn audience_service_gets_the_token_claims() {
    let world = World::new();
    let ask = world.ask(&ada());
    let answer = answer(&world, "orders-api", Some(&ask.issued()));
    assert!(answer.is_active());
    let members = Value::Object(answer.members());
    let mut expected = with(&ask.payload(), &json!({"active": true, "token_type": "Bearer"}));
    expected
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !name.starts_with("exq") && name != "status");
    assert_eq!(members, expected);
    assert_eq!(members["roles"], json!(["reader", "editor"]));
}

#[test]
fn other_clients_learn_nothing() {
    let world = World::new();
    let token = world.ask(&ada()).to(&[BANK], &[]).issued();
    assert!(answer(&world, "bank-api", Some(&token)).is_active());
    for caller in ["orders-api", "gateway-eu", "orders-only"] {
        let answer = answer(&world, caller, Some(&token));
        assert!(is_only_inactive(&answer), "{caller}");
    }
    assert!(is_only_inactive(&answer(&world, "bank-api", None)));
}

#[test]
fn expired_token_is_inactive() {
    let mut world = World::new();
    let token = world.ask(&ada()).issued();
    world.now = UnixTime::from_seconds(NOW + 299);
    assert!(answer(&world, "orders-api", Some(&token)).is_active());
    world.now = UnixTime::from_seconds(NOW + 300);
    assert!(is_only_inactive(&answer(&world, "orders-api", Some(&token))));
}

#[test]
fn a_revoked_token_is_inactive() {
    let world = World::new();
    let token = world.ask(&ada()).issued();
    let revocation = Revocation { status: token.status(), expires: token.expires() };
    let mut pending = PendingRevocations::default();
    pending.add_token(revocation);
    let view = RevocationView::alone(Arc::new(pending));
    let caller = world.client("orders-api");
    let answer =
        introspect(&world.policy, &caller, Some(&CompactToken::new(&token)), &view, world.now);
    assert!(is_only_inactive(&answer));
}

#[test]
fn removing_client_or_service_deactivates_tokens() {
    let token = World::new().ask(&ada()).issued();
    let mut without_client = World::new();
    without_client.policy.clients.retain(|id, _| id.as_str() != "gateway-eu");
    let mut without_service = World::new();
    without_service.policy.resources.retain(|id, _| id == BANK);
    for world in [without_client, without_service] {
        assert!(is_only_inactive(&answer(&world, "orders-api", Some(&token))));
    }
}

#[test]
fn signed_response_targets_the_caller_with_distinct_type() {
    let world = World::new();
    let answer = answer(&world, "orders-api", Some(&world.ask(&ada()).issued()));
    let as_of = UnixTime::from_seconds(NOW - 2);
    let payload = answer.to_signed_payload(&world.policy, "orders-api", world.now, as_of);
    let payload = serde_json::to_value(payload).unwrap();
    let members = payload.as_object().unwrap();
    let names: BTreeSet<&str> = members.keys().map(String::as_str).collect();
    assert_eq!(names, BTreeSet::from(["as_of", "aud", "iat", "iss", "token_introspection"]));
    assert_eq!((&payload["iat"], &payload["as_of"]), (&json!(NOW - 5), &json!(NOW - 2)));
    assert_eq!((&payload["iss"], &payload["aud"]), (&json!(ISSUER), &json!("orders-api")));
    assert_eq!(payload["token_introspection"], Value::Object(answer.members()));
}

/// Other tokens that a key of the region signed are not accepted as access tokens.
#[test]
fn only_own_access_tokens_are_active() {
    let claims = World::new().ask(&ada()).payload();
    let read = |owner: &str, header: Value, claims: &Value| {
        let jws = UnverifiedJws::parse(&signed_by(owner, &header, claims)).unwrap();
        RegionalToken::verify(&jws, &jwks(&[ISSUER]), ISSUER).is_some()
    };
    let typ = json!({"typ": "at+jwt"});
    assert!(read(ISSUER, typ.clone(), &claims));
    assert!(read(ISSUER, json!({"typ": "JWT"}), &claims), "a service may require it");
    assert!(!read("another", typ.clone(), &claims));
    for header in [
        json!({}),
        json!({"typ": "jwt"}),
        json!({"typ": "authorization-grant+jwt"}),
        json!({"typ": "oauth-id-jag+jwt"}),
        json!({"typ": "token-introspection+jwt"}),
        json!({"typ": "at+jwt", "kid": null}),
        json!({"typ": "at+jwt", "kid": "other"}),
    ] {
        assert!(!read(ISSUER, header.clone(), &claims), "{header}");
    }
    for change in [
        json!({"iss": "https://us-east.id.example"}),
        json!({"aud": ["a", "b"]}),
        json!({"exp": null}),
        json!({"exp": "1"}),
        json!({"status": null}),
        json!({"client_id": 1}),
        json!({"jti": null}),
        json!({"status": {"status_list": {"idx": 1 << 20, "uri": format!("{ISSUER}/statuslists/0000000000000007")}}}),
    ] {
        assert!(!read(ISSUER, typ.clone(), &with(&claims, &change)), "{change}");
    }
}

/// The service of `eu-central`, as `us-east` knows it.
const ORDERS_ABROAD: &str = r#"
[[resource]]
id            = "https://api.eu.example/orders"
scopes        = ["orders:read", "orders:write", "orders:delete"]
introspect_as = ["tickets"]
"#;

#[test]
fn a_token_of_another_region_counts_only_for_the_approved_resources_and_scopes() {
    let mut home = numbered();
    let mut abroad = World::from_files(&format!("{US}{ORDERS_ABROAD}"), FEDERATION);
    let mut ledger = ledger::World::new(3, 1);
    ledger.activate(1, ISSUER, KeyPurpose::AccessToken);
    for (number, world) in (1..).zip([&mut home, &mut abroad]) {
        world.now = UnixTime::from_seconds(ledger::NOW);
        show(&ledger, number, world);
    }
    let authorization = home.ask(&person()).decide().unwrap();
    assert_eq!(authorization.token.to_payload()["scope"], "orders:read orders:write");
    let jws = UnverifiedJws::parse(&signed_as_issued(&authorization)).unwrap();
    let answer = |world: &World| {
        let token = ForeignToken::verify(&jws, &world.policy, &ledger.ledger, world.now).unwrap();
        let token = token.open(&seal_keys(&world.policy));
        let policy = &world.policy;
        let caller = world.client("tickets");
        let ledger = &ledger.ledger;
        let view = &world.revocations;
        let answer = introspect_foreign(policy, &caller, &token, ledger, view, world.now);
        (answer.is_active(), answer.claims().map_or("", |claims| claims.scope()).to_owned())
    };
    assert_eq!(answer(&abroad), (true, "orders:read".to_owned()));
    for (approved, is_active, scope) in [
        (json!({ORDERS: ["orders:read", "orders:write"]}), true, "orders:read"),
        (json!({ORDERS: [], BANK: ["orders:read"]}), true, ""),
        (json!({BANK: ["orders:read"]}), false, ""),
        (json!({}), false, ""),
    ] {
        let terms: Terms = serde_json::from_value(json!({"introspection": approved})).unwrap();
        terms.restrict_inbound_border(&mut abroad.policy, &home.policy.region);
        assert_eq!(answer(&abroad), (is_active, scope.to_owned()), "{approved}");
    }
    abroad.policy.inbound_borders.clear();
    assert_eq!(answer(&abroad), (false, String::new()));
}

#[test]
fn a_token_with_an_unknown_key_is_invalid_unless_the_key_may_be_new() {
    let world = World::from_files(&format!("{US}{ORDERS_ABROAD}"), FEDERATION);
    let ledger = ledger::World::new(3, 1);
    let found = |issued: u64| {
        let claims = json!({"iss": ISSUER, "iat": issued, "exp": issued + 3_600});
        let jws = UnverifiedJws::parse(&signed_by(ISSUER, &json!({"typ": "at+jwt"}), &claims));
        let now = UnixTime::from_seconds(NOW);
        ForeignToken::verify(&jws.unwrap(), &world.policy, &ledger.ledger, now).unwrap_err()
    };
    for issued in [NOW, NOW - 120, NOW + 120] {
        assert_eq!(found(issued), ForeignTokenError::KeyUnknown, "{issued}");
    }
    // The key may have been deleted from the ledger since, and a stranger can make up any `kid`.
    for issued in [NOW - 200, NOW - 172_800, NOW + 200] {
        assert!(matches!(found(issued), ForeignTokenError::NoToken(_)), "{issued}");
    }
}

#[test]
fn a_token_is_not_in_the_future_for_a_service_whose_clock_is_behind() {
    let world = World::new();
    let issued = world.ask(&ada()).decide().unwrap();
    assert_eq!(issued.token.issued, world.now, "the record and `expires_in` have the true time");
    let members = answer(&world, "orders-api", Some(&world.ask(&ada()).issued())).members();
    for payload in [issued.token.to_payload(), members] {
        assert_eq!((&payload["iat"], &payload["exp"]), (&json!(NOW - 5), &json!(NOW + 300)));
    }
}
