//! A PostgreSQL server that goes away under the running node and comes back.

use exequatur_testkit::{Lab, MARKER, clock::LabClock, region::Variation};

use super::{exchange, outcome, readiness, wait_until};
use crate::harness::postgres::relayed_database;

#[test]
fn issuance_stops_without_the_database_and_recovers() {
    let (url, mut relay) = relayed_database("unsteady");
    let variation = Variation { store: Some(url), ..Variation::default() };
    let mut lab = Lab::prepare_at(LabClock::running(), variation);
    lab.initialise();
    lab.run();
    let (token, ended) = (lab.issued(), lab.issued());
    let unavailable = (503, "audit_unavailable");
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let unused = exchange(&lab).assertion(&assertion);

    relay.close();
    for request in [exchange(&lab), unused.clone(), exchange(&lab)] {
        let answer = lab.send(&request);
        assert_eq!(outcome(&answer), unavailable, "{answer:?}");
        assert!(!answer.header("retry-after").is_empty());
    }
    assert_eq!(lab.send(&exchange(&lab).anonymous()).status, 401);
    let has_fault = || readiness(&lab).body.contains(r#""ready":false,"reason""#);
    wait_until("a condition that is not met", has_fault);
    wait_until("the only node in rotation", || readiness(&lab).status == 200);
    // Another node may have the database, and revoke the token there.
    wait_until("no answer about a token", || {
        outcome(&lab.send(&lab.introspect(&token))) == unavailable
    });
    assert_eq!(outcome(&lab.send(&lab.introspect(MARKER))), unavailable);
    assert_eq!(outcome(&lab.send(&lab.revoke(&ended))), unavailable);
    // A refusal of a known client must be recorded, and cannot.
    let unrecorded = lab.send(&exchange(&lab).set("scope", MARKER));
    assert_eq!(outcome(&unrecorded), unavailable);

    relay.open().unwrap();
    wait_until("issuing again", || lab.send(&exchange(&lab)).status == 200);
    wait_until("ready", || !has_fault());
    wait_until("the record of the revocation", || !readiness(&lab).body.contains("wait in memory"));
    assert!(lab.is_active(&token));
    assert_eq!(lab.send(&unused).status, 200, "the assertion was not used up");
    assert_eq!(lab.send(&unused).error_id(), "client_assertion_replayed");
    assert_eq!(lab.send(&lab.introspect(&ended)).body, r#"{"active":false}"#);
    let log = lab.stop();
    assert_eq!(log.with_event("token_authorized").len(), 4, "one record for each token");
    assert_eq!(log.with_event("token_revoked").len(), 1, "recorded later");
    assert_eq!(log.counted("client_authentication_missing"), 1, "counted over the outage");
}
