//! Tests of the requests that a region counts during its drill, because its stand-in cannot serve
//! them either.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    fixed::FixedBytes,
    oauth::{
        GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN, GRANT_TOKEN_EXCHANGE, TYP_BORDER_GRANT,
        TYP_IDENTITY_ASSERTION, TokenType,
    },
    region::{RegionId, RegionNumber},
    time::Ttl,
};
use exequatur_issuance::{drills::Drills, issuance_gate::IssuanceGate};
use exequatur_ledger::drill::{Drill, DrillPlan};
use exequatur_platform::{
    clock::{Clock, testing::HandClock},
    telemetry::metrics::Endpoint,
};
use exequatur_policy::{interruption::Interruption, region_policy::RegionPolicy};
use exequatur_verify::jose::base64url;
use serde_json::json;

use crate::facade::tests::{
    failover::serving,
    lab::{Lab, ORDERS, RELAY, files},
};

const US_EAST: &str = "https://us-east.id.example";
/// A server outside the federation.
const TRAVEL: &str = "https://login.travel.example";
/// The ways of users out of the region and into it.
const BORDERS: &str = r#"
[[border]]
id          = "visits"
to          = "us-east"
clients     = { gateway = "gateway" }
purposes    = ["visit"]
legal_basis = { code = "contract" }
limits      = { ttl = "300s", expires = 2099-12-31 }
owner       = "privacy-office"
[[border]]
id          = "travel"
to          = "https://login.travel.example"
clients     = { gateway = "exequatur" }
purposes    = ["booking"]
legal_basis = { code = "contract" }
limits      = { ttl = "60s", expires = 2099-12-31 }
owner       = "privacy-office"
[[inbound_border]]
from     = "us-east"
purposes = ["visit"]
"#;

/// Returns the policy of a region with everything that a stand-in cannot do.
fn region() -> RegionPolicy {
    let client = r#"grants       = ["token-exchange"]"#;
    let more = r#"grants       = ["token-exchange", "jwt-bearer"]
refresh_for  = "1h""#;
    let resource = r#"introspect_as = ["gateway", "signer"]"#;
    let readable = format!("{resource}\nintrospect_in = [\"us-east\"]");
    files().replace(client, more).replace(resource, &readable).append(BORDERS).policy()
}

/// Returns the endpoints for a policy while this region is in a drill, and a token that a service
/// has received before.
async fn in_drill(policy: RegionPolicy) -> (Lab, Arc<Drills>, String) {
    let mut lab = Lab::start().await;
    lab.install(policy, None);
    lab.confirm();
    Box::pin(begin_drill(lab)).await
}

async fn begin_drill(mut lab: Lab) -> (Lab, Arc<Drills>, String) {
    let received = lab.token(RELAY).await;
    let time: Arc<dyn Clock> = Arc::<HandClock>::clone(&lab.clock);
    let drills = Arc::new(Drills::new(Arc::clone(&time)));
    let keys = Arc::clone(lab.facade.issuer.keys());
    let policy = FixedBytes([0; 32]);
    // By a ledger without entries, no region may issue tokens.
    let ledger = SharedLedger::empty();
    let region = RegionNumber::FIRST;
    let gate = IssuanceGate::for_member(ledger, region, keys, policy, time, Arc::clone(&drills));
    lab.facade_mut().issuance_gate = gate;
    let plan = DrillPlan {
        drill: Drill::RegionLoss,
        length: Ttl::from_seconds(600),
        stand_in: Some(RegionId::new("us-east").unwrap()),
        silent: false,
    };
    assert!(drills.begin(plan, "operator").is_some());
    (lab, drills, received)
}

fn counted(drills: &Drills) -> BTreeMap<Interruption, u64> {
    drills.interrupted().filter(|(_, requests)| *requests > 0).collect()
}

/// Returns the form of an exchange. `parameter` names the target.
fn exchange<'f>(
    subject_token: &'f str,
    parameter: &'f str,
    target: &'f str,
) -> [(&'f str, &'f str); 4] {
    [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("subject_token", subject_token),
        (parameter, target),
    ]
}

fn redemption(assertion: &str) -> [(&str, &str); 3] {
    [("grant_type", GRANT_JWT_BEARER), ("assertion", assertion), ("resource", ORDERS)]
}

/// Returns a grant of this type. It is refused before its signature is checked.
fn grant(typ: &str) -> String {
    let parts = [json!({"alg": "ES256", "kid": "key", "typ": typ}), json!({"iss": US_EAST})];
    let [header, payload] = parts.map(|part| base64url(part.to_string().as_bytes()));
    format!("{header}.{payload}.{}", base64url(&[1; 64]))
}

#[tokio::test]
async fn predicted_interruptions_are_counted_during_a_drill() {
    let (lab, drills, received) = in_drill(region()).await;
    for interruption in Interruption::ALL {
        assert!(!interruption.affected(&lab.facade.policy).is_empty(), "{interruption:?}");
    }
    let global = lab.provider_token("drill");
    let border_grant = grant(TYP_BORDER_GRANT);
    let refresh =
        [("grant_type", GRANT_REFRESH_TOKEN), ("refresh_token", "one"), ("resource", ORDERS)];
    let cases: [(&[(&str, &str)], Interruption); 5] = [
        (&refresh, Interruption::StoredLogins),
        (&exchange(&global, "audience", US_EAST), Interruption::BorderCrossings),
        (&exchange(&global, "audience", TRAVEL), Interruption::BorderCrossings),
        (&redemption(&border_grant), Interruption::Arrivals),
        (&exchange(&received, "resource", ORDERS), Interruption::Calls),
    ];
    let mut expected: BTreeMap<Interruption, u64> = BTreeMap::new();
    for (form, interruption) in cases {
        let said = lab.post(Endpoint::Token, form, "*/*").await;
        assert_eq!(said.status, 503, "{:?}", said.error());
        *expected.entry(interruption).or_default() += 1;
        assert_eq!(counted(&drills), expected);
    }
    // Only other regions receive the requests of this kind.
    let uncounted = Interruption::ALL.into_iter().filter(|kind| !expected.contains_key(kind));
    assert!(uncounted.eq([Interruption::ForeignIntrospection]));
    assert!(lab.facade.answer_home(false).clients.is_empty(), "no client waits for the stand-in");

    // The stand-in serves such requests, so the client waits for it.
    let assertion = grant(TYP_IDENTITY_ASSERTION);
    for form in [&exchange(&global, "resource", ORDERS)[..], &redemption(&assertion)] {
        let said = lab.post(Endpoint::Token, form, "*/*").await;
        assert_eq!(said.status, 503, "{:?}", said.error());
    }
    assert_eq!(counted(&drills), expected);
    assert_eq!(lab.facade.answer_home(false).clients[0].failed, 2);
}

#[tokio::test]
async fn a_silent_region_refuses_every_endpoint_and_uses_no_error_budget() {
    let (lab, drills, received) = in_drill(region()).await;
    drills.refuse_clients_for(std::time::Duration::from_secs(10));
    let global = lab.provider_token("drill");
    let token = [("token", received.as_str())];
    for (endpoint, form) in [
        (Endpoint::Token, &exchange(&global, "resource", ORDERS)[..]),
        (Endpoint::Introspect, &token),
        (Endpoint::Revoke, &token),
        (Endpoint::Logout, &[("logout_token", "any")]),
    ] {
        assert_eq!(lab.post(endpoint, form, "*/*").await.status, 503, "{endpoint:?}");
    }
    let requests = &lab.facade.shared.metrics.requests;
    assert_eq!(requests.failures(), BTreeMap::new());
    assert_eq!(requests.tally(Endpoint::Introspect).failed, 1, "the report counts it");
    assert_eq!(lab.facade.refused_clients()[0].failed, 1, "the client waits for the stand-in");
}

#[tokio::test]
async fn drill_ignores_clients_of_another_region() {
    let (lab, drills, received) = begin_drill(serving(region()).await).await;
    let call = exchange(&received, "resource", ORDERS);
    let said = lab.post(Endpoint::Token, &call, "*/*").await;
    assert_eq!(said.status, 503, "{:?}", said.error());
    assert_eq!(counted(&drills), BTreeMap::new());
}

#[tokio::test]
async fn a_stand_in_counts_rejected_token_requests_apart_from_its_failures() {
    let lab = serving(region()).await;
    let global = lab.provider_token("drill");
    let (signed, _) = global.rsplit_once('.').unwrap();
    let untrusted = format!("{signed}.{}", base64url(&[1; 64]));
    assert_eq!(lab.exchange_token(&untrusted, ORDERS).await.status, 400);
    // This request asks for no token.
    assert_eq!(lab.post(Endpoint::Revoke, &[("token_type_hint", "any")], "*/*").await.status, 400);
    // No stand-in can refresh, so that is no fault of this one.
    let refresh = [("grant_type", GRANT_REFRESH_TOKEN), ("refresh_token", "any")];
    assert_eq!(lab.post(Endpoint::Token, &refresh, "*/*").await.status, 503);

    let answer = lab.facade.answer_home(false);
    let client = &answer.clients[0];
    assert_eq!((client.tokens, client.failed, client.rejected), (0, 0, 2));
    assert_eq!(answer.failures.total(), 0, "bad tokens must not abort a drill");
}
