//! The first start of a real node after a recovery with an older database.

use std::{collections::BTreeSet, fs, sync::Arc};

use exequatur_control::{LostPart, Recovery, leave_recovery_note};
use exequatur_core::time::UnixTime;
use exequatur_issuance::secrets::row_key;
use exequatur_membership::{StoredSecrets, log_binding, node_id, open_key_store};
use exequatur_platform::telemetry::health::Health;
use exequatur_store::{AuthenticatedStore, NoteFiles, OpenMode, open};
use exequatur_testkit::{
    Lab,
    http::{Answer, HttpRequest},
    jwt::payload_of,
    lab::LISTS,
    node::{configuration, database, runtime},
    region::{ISSUER, Variation},
    wait::wait_for,
};
use exequatur_verify::status_list::{ARRAY_BYTES_MAX, StatusArray, StatusReference};

fn leave_note(lab: &Lab) {
    let configured = configuration(lab.directory());
    let seams = lab.seams();
    let keys = open_key_store(&configured, &seams).unwrap();
    let binding = log_binding(&configured.compiled.policy.region, node_id(&configured).unwrap());
    let recovery = Recovery {
        operator: "login:alice".to_owned(),
        at: UnixTime::from_seconds(lab.clock.seconds()),
        lost: [LostPart::Database].into(),
        backup: None,
        revision: None,
        lost_nodes: BTreeSet::new(),
        lost_machines: None,
        next: Vec::new(),
        ends_tokens: true,
        // The database has lost this log as a whole, and no ledger knows it.
        log_sizes: [(9, 40)].into(),
    };
    runtime().block_on(async {
        let secrets = StoredSecrets::read(&configured).await.unwrap().open(keys.as_ref()).unwrap();
        let rows = open(&database(lab.directory()), &binding, OpenMode::Write).await.unwrap();
        let files = NoteFiles::open(&lab.directory().join("cluster"), &seams.blocking).unwrap();
        let health_check = Health::new().add_check("database_rows");
        let key = row_key(&secrets).unwrap();
        let store = AuthenticatedStore::new(Arc::clone(&rows), key, files, health_check);
        leave_recovery_note(&store, &recovery).await.unwrap();
        rows.close().await;
    });
}

/// Returns the first answer that is no refusal, so that a test sees one that comes too early.
fn first_answer(send: impl Fn() -> Answer) -> Answer {
    wait_for("an answer", || Some(send()).filter(|answer| answer.status != 503))
}

fn is_active(lab: &Lab, token: &str) -> bool {
    let answer = first_answer(|| lab.send(&lab.introspect(token)));
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.json["active"] == true
}

/// Returns whether a service that verifies offline would accept a token.
fn is_valid_in_list(lab: &Lab, token: &str) -> bool {
    let status = StatusReference::from_claim(&payload_of(token)["status"], ISSUER).unwrap();
    let request = HttpRequest::new("GET", &format!("{LISTS}/{}", status.list));
    let answer = first_answer(|| request.send(lab.public()));
    if answer.status == 404 {
        return false;
    }
    let list = payload_of(&answer.body);
    let packed = list["status_list"]["lst"].as_str().unwrap();
    StatusArray::decode(1, packed, ARRAY_BYTES_MAX).unwrap().status(status.index.into()) == Some(0)
}

#[test]
fn a_recovery_ends_earlier_tokens_once_and_needs_no_new_origin() {
    let tables = "[audit]\non_loss = \"halt\"\n".to_owned();
    let mut lab = Lab::prepare(Variation { tables, ..Variation::default() });
    let file = lab.directory().join("region.db");
    let backup = lab.directory().join("backup.db");
    lab.initialise();
    lab.run();
    let known = lab.issued();
    lab.stop();
    fs::copy(&file, &backup).unwrap();
    lab.run();
    let unknown = lab.issued();
    lab.stop();
    for name in ["region.db-wal", "region.db-shm"] {
        let _ = fs::remove_file(lab.directory().join(name)); // An orderly stop may have removed it.
    }
    fs::copy(&backup, &file).unwrap();
    leave_note(&lab);

    lab.run();
    for token in [&known, &unknown] {
        assert!(!is_valid_in_list(&lab, token));
        assert!(!is_active(&lab, token));
    }
    let later = lab.issued();
    assert!(is_valid_in_list(&lab, &later));
    lab.stop();
    lab.run();
    assert!(is_active(&lab, &later) && !is_active(&lab, &known));
    let log = lab.stop();
    let mut acting = log.with_event("operator_acting");
    acting.retain(|record| record["action"] == "recover");
    assert_eq!(acting.len(), 1);
    assert_eq!(acting[0]["operator"], "login:alice");
    assert_eq!(log.with_event("log_continued").len(), 1);
    let lost = log.with_event("records_lost");
    assert_eq!(lost.len(), 1);
    assert_eq!(lost[0]["of_log"], "0000000000000009");
    assert_eq!(lost[0]["lost_records"], 40);
}
