//! `audit verify`, `audit show` and a start, after Python has changed the SQLite file.

use std::{fs, process::Command};

use exequatur_lab::harness::{cli::region::Region, process::run_to_end};
use exequatur_testkit::wait::wait_until;
use serde_json::Value;

#[test]
fn audit_commands_work_on_a_running_node_and_detect_tampering() {
    let region = Region::new();
    region.run(&["init"]).done();
    let mut node = region.serve();

    let shown = region.run(&["audit", "show", "--output", "json"]).json();
    assert_eq!(shown["records"][0]["seq"], 0, "{shown}");
    assert_eq!(shown["records"][0]["record"]["event"], "node_started");
    assert!(shown["records"][0].get("personal").is_none(), "it was not asked for: {shown}");
    let personal = region.run(&[
        "audit",
        "show",
        "--from",
        "0",
        "--count",
        "1",
        "--personal",
        "--output",
        "json",
    ]);
    assert_eq!(personal.json()["records"][0]["personal"], Value::Null);
    assert!(personal.out.contains("\"personal\":null"), "{}", personal.out);
    let verified = region.run(&["audit", "verify", "--output", "json"]).json();
    assert!(verified["records"].as_u64().unwrap() >= 1, "{verified}");
    let root = verified["root"].as_str().unwrap();
    assert!(root.len() == 64 && root.bytes().all(|b| b"0123456789abcdef".contains(&b)), "{root}");
    assert_eq!(verified["without_personal"], verified["records"]);

    node.signal(rustix::process::Signal::HUP);
    node.wait_for_line("SIGHUP has applied nothing: the files equal revision 1");
    assert_eq!(node.terminate().code(), Some(0), "a node that is stopped exits with 0");
    let text = region.run(&["audit", "verify"]).done();
    assert!(text.starts_with("ok: no anchored record of log "), "{text}");
    assert!(text.contains("from the stopped node's ledger"), "{text}");
    let line = region.run(&["audit", "show", "--last", "1"]).done();
    let columns: Vec<&str> = line.split_whitespace().collect();
    assert!(columns[0].parse::<u64>().is_ok() && columns[1].ends_with('Z'), "{line}");

    // Without the node and its ledger, nothing is compared with an anchor.
    let log = region.path("cluster/raft.redb");
    let hidden = region.path("log.hidden");
    fs::rename(&log, &hidden).unwrap();
    let alone = region.run(&["audit", "verify"]);
    assert!(alone.failed(2).contains("consistent with itself only"));
    assert!(alone.out.starts_with("not checked: log "), "{}", alone.out);
    fs::rename(&hidden, &log).unwrap();

    change_the_first_record(&region);
    for command in [&["verify"][..], &["incident", &"A".repeat(43)]] {
        let said = region.run(&[&["audit"], command].concat()).failed(3).to_owned();
        let expected = "error: the audit log was changed: record 0: missing, unreadable or stored";
        assert!(said.starts_with(expected), "{said}");
    }
    assert_eq!(
        region.run(&["audit", "show", "--from", "0", "--count", "1"]).failed(1),
        "error: cannot read record 0 of the audit log: run `exequatur audit verify`\n"
    );
}

#[test]
fn a_node_starts_after_the_steps_for_a_malformed_end_of_its_log() {
    let region = Region::new();
    region.run(&["init"]).done();
    let python = |statements: &str| {
        let program = format!(
            "import sqlite3, sys\nsql = sqlite3.connect(sys.argv[1], isolation_level=None).execute\n{statements}"
        );
        run_to_end(Command::new("python3").args(["-c", &program]).arg(region.path("region.db")));
    };
    let from_tree = "[tree] = sql('SELECT frontier FROM audit_log').fetchone()\n\
                     sql('UPDATE audit_log SET size = ?', [int.from_bytes(tree[:8], 'big')])";
    let from_edge = "sql('UPDATE audit_log SET (size, frontier) = \
                     (SELECT size, frontier FROM audit_edge ORDER BY size DESC LIMIT 1)')";
    for (change, advice, step) in [
        ("size = size + 1", "the first 8 bytes of `frontier`", from_tree),
        ("frontier = zeroblob(1)", "greatest row in `audit_edge`", from_edge),
    ] {
        let node = region.serve();
        wait_until("an anchor of all records", || {
            let found = region.run(&["audit", "verify", "--output", "json"]);
            found.code == Some(0) && found.json()["anchored"] == found.json()["records"]
        });
        // This kills the node.
        drop(node);
        python(&format!(
            "sql('INSERT INTO audit_segment (log, first_seq, records, tip, newest, times, entries) \
             SELECT log, (SELECT size FROM audit_log), records, tip, newest, times, entries \
             FROM audit_segment WHERE first_seq = 0')\nsql('UPDATE audit_log SET {change}')"
        ));
        assert!(region.run(&["run"]).failed(1).contains(advice));
        assert!(region.run(&["audit", "verify"]).failed(3).contains("missing or malformed (log "));
        python(&format!(
            "{step}\nsql('DELETE FROM audit_segment WHERE first_seq >= (SELECT size FROM audit_log)')"
        ));
    }
    let _node = region.serve();
    region.run(&["audit", "verify"]).done();
}

/// Moves the content of a write-ahead log to its SQLite file.
const CHECKPOINT: &str = "import sqlite3, sys
sqlite3.connect(sys.argv[1]).execute('PRAGMA wal_checkpoint(TRUNCATE)')";

fn change_the_first_record(region: &Region) {
    let path = region.path("region.db");
    // A node that stops on a slow disk leaves a write-ahead log.
    run_to_end(Command::new("python3").args(["-c", CHECKPOINT]).arg(&path));
    let mut bytes = fs::read(&path).unwrap();
    let name = b"node_started";
    let at = bytes.windows(name.len()).position(|window| window == name).unwrap();
    bytes[at] = b'm';
    fs::write(&path, bytes).unwrap();
}
