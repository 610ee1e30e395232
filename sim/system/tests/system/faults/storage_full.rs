//! A database without space: a small file system of its own is filled to the last byte under the
//! running node, and emptied again.

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::Command,
};

use exequatur_lab::harness::site::{self, fill};
use exequatur_store::Location;
use exequatur_testkit::{Lab, audit::Log, region::Variation};
use serde_json::json;

use super::{arguments, exchange, outcome, process::Process, program, wait_until};

/// Size of the file system: enough for `init` and some hundred records.
const SIZE: &str = "2m";
/// Exchanges until the node's own files have no room left: what was reserved is used up first.
const EXCHANGES_MAX: usize = 2_000;
const UNAVAILABLE: (u16, &str) = (503, "audit_unavailable");

#[test]
fn issuance_stops_on_a_full_disk_and_recovers() {
    let lab = program::lab(Variation {
        store: Some("sqlite:small/region.db".to_owned()),
        ..Variation::default()
    });
    fs::create_dir(lab.directory().join("small")).unwrap();
    let mut process = program::run(&lab, on_a_small_file_system(&lab));
    let small = process.sees(&lab.directory().join("small"));
    let token = lab.issued();
    let ended = lab.issued();
    let mut issued = 2;

    fill(&small.join("filler"));
    let refused = loop {
        let answer = lab.send(&exchange(&lab));
        if answer.status != 200 {
            break answer;
        }
        issued += 1;
        assert!(issued < EXCHANGES_MAX, "the file system never was full");
    };
    assert_eq!(outcome(&refused), UNAVAILABLE, "{refused:?}");
    assert!(!refused.header("retry-after").is_empty());
    // The ledger has its own disk. The record of the revocation is saved later.
    assert_eq!(lab.send(&lab.revoke(&ended)).status, 200);
    wait_until("the only node in rotation, with its fault", || {
        let readiness = super::readiness(&lab);
        readiness.status == 200 && readiness.body.contains(r#""name":"audit_log","ready":false"#)
    });
    let answer = lab.send(&lab.introspect(&token));
    assert_eq!(answer.json["active"], json!(true), "what was not revoked is alive: {answer:?}");
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let unused = exchange(&lab).assertion(&assertion);
    assert_eq!(outcome(&lab.send(&unused)).0, 503);
    process.require_running();

    fs::remove_file(small.join("filler")).unwrap();
    wait_until("issuing again", || lab.send(&exchange(&lab)).status == 200);
    issued += 1;
    assert_eq!(lab.send(&unused).status, 200, "the refused request did not use up the assertion");
    issued += 1;
    wait_until("its record", || !super::readiness(&lab).body.contains("wait in memory"));
    assert_eq!(lab.send(&lab.introspect(&ended)).body, r#"{"active":false}"#);
    process.require_running();
    let log = log_after_a_crash(&lab, &small, process);
    assert_eq!(log.with_event("token_authorized").len(), issued, "one record for each token");
    assert_eq!(log.with_event("token_revoked").len(), 1);
}

/// Ends the node at once and reads its log. The file system goes with the process, but not before
/// the last open file of it is closed.
fn log_after_a_crash(lab: &Lab, small: &Path, process: Process) -> Log {
    let held = ["region.db", "region.db-wal"].map(|name| (name, File::open(small.join(name))));
    drop(process);
    for (name, file) in held {
        let mut copy = File::create(lab.directory().join(name)).unwrap();
        io::copy(&mut file.unwrap(), &mut copy).unwrap();
    }
    Log::read(lab.directory(), &Location::Sqlite { path: lab.directory().join("region.db") })
}

/// `init` and `run` in a mount namespace whose directory `small` is a file system of its own. The
/// shell becomes the node, so the process is the node's.
fn on_a_small_file_system(lab: &Lab) -> Command {
    let script = r#"
        set -e
        mount -t tmpfs -o size="$1" tmpfs "$2"
        program=$3
        shift 3
        "$program" init "$@"
        exec "$program" run "$@"
    "#;
    let mut command = Command::new("unshare");
    if !may_mount() {
        // Without being root, one may mount in a user namespace of one's own.
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--mount", "sh", "-c", script, "sh", SIZE]);
    command.arg(lab.directory().join("small")).arg(site::program());
    command.args(arguments(lab.directory())).current_dir(lab.directory());
    command
}

fn may_mount() -> bool {
    Command::new("unshare").args(["--mount", "true"]).output().unwrap().status.success()
}
