//! Audit events in the formats for other systems. The node's tests with programs of others compare
//! them with the schema of OCSF.

#![expect(clippy::unwrap_used, reason = "a step of a test that fails should fail the test")]

mod audit_events;

use std::collections::BTreeSet;

use exequatur_audit::{AuditRecord, Event, EventKind, ExportedEvent, PublicRecord};
use exequatur_core::{region::RegionId, time::UnixTime};
use serde_json::{Value, json};

use self::audit_events::{AT, REASON, authorized, events, exported, kind};

fn read(line: &str) -> Value {
    assert!(!line.contains('\n'), "{line}");
    serde_json::from_str(line).unwrap()
}

#[test]
fn event_name_matches_its_kind() {
    let kinds: Vec<EventKind> = events().iter().map(kind).collect();
    assert_eq!(BTreeSet::from_iter(kinds.clone()), EventKind::ALL.into());
    for (event, kind) in exported().iter().zip(kinds) {
        assert_eq!(event.kind(), Some(kind), "{event:?}");
    }
}

#[test]
fn an_event_has_a_unique_id_and_no_free_text() {
    let mut ids = BTreeSet::new();
    for event in exported() {
        let [json, ocsf] = [event.to_json(), event.to_ocsf()];
        assert!(!json.contains(REASON) && !ocsf.contains(REASON), "{json}\n{ocsf}");
        let [json, ocsf] = [read(&json), read(&ocsf)];
        assert_eq!(json["uid"], ocsf["metadata"]["uid"]);
        assert_eq!(json["event"], ocsf["metadata"]["event_code"]);
        assert!(ids.insert(json["uid"].as_str().unwrap().to_owned()), "{json}");
    }
    assert!(ids.contains("0000000000004cea:0:07070707"), "{ids:?}");
}

#[test]
fn ocsf_class_matches_the_event() {
    let found = |name: &str| {
        let lines = exported().into_iter().map(|event| read(&event.to_ocsf()));
        lines.filter(|ocsf| ocsf["metadata"]["event_code"] == name).collect::<Vec<_>>()
    };
    for (name, expected) in [
        ("token_authorized", vec![[600_301, 1, 1]]),
        ("signing_failed", vec![[600_301, 3, 2]]),
        ("refused", vec![[600_302, 2, 2]]),
        // Requests of strangers are failed logins, those of a client are failed calls.
        ("refused_counted", vec![[300_201, 2, 2], [600_301, 2, 2]]),
        ("login_ended", vec![[300_202, 4, 1]]),
        ("operator_acting", vec![[300_411, 3, 0]]),
        ("operator_acted", vec![[300_410, 3, 1], [300_410, 3, 2]]),
        ("node_started", vec![[600_203, 1, 1]]),
        ("log_continued", vec![[600_299, 4, 1]]),
        ("records_lost", vec![[600_299, 4, 1]]),
    ] {
        let found = found(name);
        let found: Vec<Value> = found
            .iter()
            .map(|ocsf| json!([ocsf["type_uid"], ocsf["severity_id"], ocsf["status_id"]]))
            .collect();
        assert_eq!(json!(found), json!(expected), "{name}");
    }
    let counted = &found("client_authenticated_counted")[0];
    assert_eq!(counted["count"], 95);
    assert_eq!(counted["duration"], 10_000);
    assert_eq!(counted["end_time"], AT * 1_000);
    assert_eq!(counted["user"], json!({ "uid": "orders-gateway", "type_id": 4 }));
}

#[test]
fn a_long_event_is_cut_to_what_log_collectors_accept() {
    let names: Vec<String> = (0..2_000).map(|number| format!("claim_{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let event = Event::TokenAuthorized(Box::new(authorized(&names)));
    let json = AuditRecord::new(UnixTime::from_seconds(AT), None, event).to_json().unwrap();
    let region = RegionId::new("eu-central").unwrap();
    let event =
        ExportedEvent::from_record(&region, &PublicRecord { log: 1, seq: 7, leaf: [7; 32], json })
            .unwrap();
    let line = event.to_ocsf();
    assert!(line.len() < 8_000, "{}", line.len());
    let ocsf = read(&line);
    assert_eq!(ocsf["metadata"]["is_truncated"], true);
    assert_eq!(ocsf["resources"][0]["uid"], "t1");
    assert!(event.to_json().contains("claim_1999"), "a record is never cut");
}
