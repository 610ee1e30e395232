//! Tests that a token ends with the part of the policy that has permitted it.

use exequatur_core::region::RegionId;
use exequatur_exchange::seal::ClaimsDigest;
use exequatur_ledger::trailer::{RuleReference, Trailer};
use exequatur_platform::telemetry::metrics::Endpoint;
use exequatur_policy::{
    agreement::Terms,
    client::ClientId,
    region_policy::RegionPolicy,
    residency::{InboundBorder, PURPOSE_TYPE},
};
use exequatur_testkit::jwt::{payload_of, with};
use serde_json::json;

use crate::facade::tests::lab::{BANK, Lab, ORDERS, RELAY, policy, seal_keys};

/// Returns whether a service and a gateway accept a token. The later questions find it in the cache.
async fn counts(lab: &Lab, token: &str, resource: &str) -> bool {
    let is_active = lab.introspect(token).await.json["active"].as_bool().unwrap();
    for _ in 0..2 {
        let form = [("token", token), ("resource", resource)];
        let said = lab.post(Endpoint::Verify, &form, "*/*").await;
        assert_eq!(said.status, if is_active { 200 } else { 401 }, "{said:?}");
    }
    is_active
}

fn without_target(resource: &str) -> RegionPolicy {
    let mut policy = policy();
    let gateway = policy.clients.get_mut(&ClientId::new("gateway")).unwrap();
    gateway.resources.retain(|id| id != resource);
    policy
}

#[tokio::test]
async fn a_token_ends_when_its_client_loses_the_resource() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let (bank, orders) = (lab.token(BANK).await, lab.token(ORDERS).await);
    assert!(counts(&lab, &bank, BANK).await);
    lab.install(without_target(BANK), None);
    assert!(!counts(&lab, &bank, BANK).await);
    assert!(counts(&lab, &orders, ORDERS).await);
}

#[tokio::test]
async fn the_token_of_a_call_ends_with_that_call() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let mut policy = without_target(ORDERS);
    lab.install(policy.clone(), None);
    let called = lab.exchange_token(&lab.token(RELAY).await, ORDERS).await;
    let token = called.member("access_token");
    assert!(counts(&lab, token, ORDERS).await);
    policy.resources.get_mut(RELAY).unwrap().calls.clear();
    lab.install(policy, None);
    assert!(!counts(&lab, token, ORDERS).await);
}

#[tokio::test]
async fn the_token_of_a_guest_ends_with_its_inbound_border() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let from = RegionId::new("us-east").unwrap();
    let rule = RuleReference { region: policy().region_numbers[&from], number: 7 };
    let payload = payload_of(&lab.token(ORDERS).await);
    let trailer = seal_keys().open(None, payload.as_object().unwrap()).unwrap();
    let trailer = Trailer { home: Some(rule.region), rule: Some(rule), ..trailer };
    let purpose =
        json!({"type": PURPOSE_TYPE, "purpose": "support", "legal_basis": "standard-clauses"});
    let payload = with(&payload, &json!({"authorization_details": [purpose]}));
    let claims = ClaimsDigest::of_payload(payload.as_object().unwrap()).unwrap();
    let sealed = seal_keys().seal(claims, &trailer, &[].into()).unwrap();
    let token = lab.sign_as_region("at+jwt", &with(&payload, &json!({ "exq": sealed })));

    let open = InboundBorder {
        from: from.clone(),
        purposes: ["support".to_owned()].into(),
        claims: [].into(),
        scopes: [].into(),
        approved: None,
    };
    let for_billing = InboundBorder { purposes: ["billing".to_owned()].into(), ..open.clone() };
    let unapproved = InboundBorder { approved: Some(Terms::default()), ..open.clone() };
    for closed in [None, Some(for_billing), Some(unapproved)] {
        for (border, expected) in [(Some(open.clone()), true), (closed, false)] {
            let inbound_borders = border.map(|border| (from.clone(), border)).into_iter().collect();
            lab.install(RegionPolicy { inbound_borders, ..policy() }, None);
            assert_eq!(counts(&lab, &token, ORDERS).await, expected);
        }
    }
}
