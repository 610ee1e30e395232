//! An attacker writes to the region's database and has no key. The node obeys no row that the
//! attacker has forged, altered or moved, reports it, and continues with the true ones.

use std::{fs, process::Command};

use exequatur_audit::{Salts, seal};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_store::{
    AppendItem, Binding, IssuedToken, Location, LogId, OpenMode, format::write_tokens, open,
};
use exequatur_testkit::{
    Lab,
    http::HttpRequest,
    jwt::payload_of,
    lab::LISTS,
    node::runtime,
    region::{ISSUER, PAYROLL, Variation},
};
use exequatur_verify::{
    jose::{base64url, sha256},
    status_list::{ARRAY_BYTES_MAX, StatusArray, StatusReference},
};

use super::{
    exchange, lost_machine::revoke, outcome, process, program, readiness, wait_for, wait_until,
};

const BLOCK: [&str; 5] = ["subject", "--mode", "block", "--for", "30d"];
/// A condition that refuses every request.
const CONDITION: &str = "\n[[condition]]\nid = \"closed\"\npolicies = '''\n\
                         forbid (principal, action, resource)\n\
                         when { context.time.weekday > 0 };\n'''\n";

/// Runs statements, and prints the first value of the last one.
const SQL: &str = "import sqlite3, sys
database = sqlite3.connect(sys.argv[1], timeout=60)
for statement in sys.argv[2:]:
    row = database.execute(statement).fetchone()
database.commit()
print(row[0] if row else '')";

/// Makes rows of the outbox pending, with a lease that has ended.
const PENDING: &str = "SET state = 0, decided_at = NULL, lease_until = 0";

pub(super) fn sql(lab: &Lab, statements: &[&str]) -> String {
    let mut command = Command::new("python3");
    command.args(["-c", SQL]).arg(lab.directory().join("region.db")).args(statements);
    process::run_to_end(&mut command).trim().to_owned()
}

/// Returns whether `/readyz` reports a row of this table.
fn reports(lab: &Lab, table: &str) -> bool {
    let answer = readiness(lab);
    let mut checks = answer.json["checks"].as_array().unwrap().iter();
    let rows = checks.find(|of| of["name"] == "database_rows");
    rows.and_then(|of| of["reason"].as_str()).is_some_and(|reason| reason.contains(table))
}

fn is_sent(lab: &Lab) -> bool {
    sql(lab, &["SELECT count(*) FROM outbox WHERE state = 0"]) == "0"
}

/// Returns whether a new login of the person gets a token.
fn gets_token(lab: &Lab) -> bool {
    lab.clock.advance(120);
    let answer = wait_for("a decision", || {
        Some(lab.send(&exchange(lab))).filter(|answer| answer.status != 503)
    });
    answer.status == 200
}

/// Returns a lab whose person was blocked and is free again, with the receipts of block and lift.
fn lifted() -> (Lab, [String; 2]) {
    let lab = Lab::start();
    lab.issued();
    revoke(&lab, &BLOCK);
    lab.clock.advance(1);
    revoke(&lab, &["lift"]);
    wait_until("an outbox without pending rows", || is_sent(&lab));
    let receipt = |end| sql(&lab, &[&format!("SELECT quote({end}(receipt)) FROM outbox")]);
    let receipts = ["min", "max"].map(receipt);
    assert!(gets_token(&lab) && !reports(&lab, "outbox"));
    (lab, receipts)
}

/// Copies the rows of a request to another receipt, as pending ones.
fn copy_rows(lab: &Lab, receipt: &str) {
    let copy = format!("CREATE TEMP TABLE copy AS SELECT * FROM outbox WHERE receipt = {receipt}");
    let change = format!("UPDATE copy {PENDING}, receipt = zeroblob(16)");
    sql(lab, &[&copy, &change, "INSERT INTO outbox SELECT * FROM copy"]);
}

#[test]
fn an_old_lift_does_not_end_a_later_block() {
    for is_copied in [false, true] {
        let (lab, [_, lift]) = lifted();
        revoke(&lab, &BLOCK);
        if is_copied {
            copy_rows(&lab, &lift);
        } else {
            sql(&lab, &[&format!("UPDATE outbox {PENDING} WHERE receipt = {lift}")]);
        }
        wait_until("a node that has seen the row", || reports(&lab, "outbox") || is_sent(&lab));
        assert!(!gets_token(&lab), "copied: {is_copied}");
        wait_until("an alarm", || reports(&lab, "outbox"));
        revoke(&lab, &["lift"]);
        assert!(gets_token(&lab), "a true lift still works");
    }
}

#[test]
fn a_block_that_was_lifted_does_not_return() {
    for is_copied in [false, true] {
        let (lab, [block, _]) = lifted();
        if is_copied {
            copy_rows(&lab, &block);
        } else {
            sql(&lab, &[&format!("UPDATE outbox {PENDING} WHERE receipt = {block}")]);
        }
        wait_until("a node that has seen the row", || reports(&lab, "outbox") || is_sent(&lab));
        assert_eq!(reports(&lab, "outbox"), is_copied);
        // A row that is sent again is in force until the node has the ledger's answer.
        wait_until("a new login of the person", || gets_token(&lab));
    }
}

#[test]
fn a_forged_row_of_a_token_is_reported_and_marks_no_token() {
    let mut lab = Lab::start();
    let token = lab.issued();
    let another = lab.person().claim("sub", "another").sign(&lab.keys.es);
    let another = lab.issued_by(&lab.exchange(&another));
    // A writer cannot read the row, but can replace it by one that is not encrypted.
    let payload = payload_of(&token);
    let status = StatusReference::from_claim(&payload["status"], ISSUER).unwrap();
    let forged = IssuedToken {
        list_id: status.list.bits(),
        index: status.index,
        expires_at: UnixTime::from_seconds(payload["exp"].as_u64().unwrap()),
        trailer: exequatur_ledger::trailer::Trailer::default().to_bytes(),
        kid: None,
        abroad: false,
        mac: exequatur_store::RowMac::default(),
    };
    let forged = hex::encode(write_tokens(&[&forged]).unwrap());
    let first = "SELECT min(first_seq) FROM audit_segment WHERE live IS NOT NULL";
    sql(
        &lab,
        &[&format!("UPDATE audit_segment SET live = x'{forged}' WHERE first_seq = ({first})")],
    );
    lab.stop();
    lab.run();
    let is_marked = |token: &str| {
        let status = StatusReference::from_claim(&payload_of(token)["status"], ISSUER).unwrap();
        let path = format!("{LISTS}/{}", status.list);
        let list = payload_of(&HttpRequest::new("GET", &path).send(lab.public()).body);
        let packed = list["status_list"]["lst"].as_str().unwrap();
        let array = StatusArray::decode(1, packed, ARRAY_BYTES_MAX).unwrap();
        array.status(status.index.into()) == Some(1)
    };
    assert!(!is_marked(&token) && !is_marked(&another));
    assert!(reports(&lab, "audit_segment"));
}

/// Appends a made-up `records_pruned` to the only log of a stopped node. The rows and the tree agree, and
/// the end has no HMAC. Returns the log, and the number of the record.
fn forge_tail(lab: &Lab) -> (u64, u64) {
    let log = sql(lab, &["SELECT log FROM audit_log"]).parse::<i64>().unwrap().cast_unsigned();
    let region = sql(lab, &["SELECT name FROM region"]);
    let binding = Binding::for_node(RegionId::new(region.as_str()).unwrap(), LogId(log));
    let location = Location::Sqlite { path: lab.directory().join("region.db") };
    let json = serde_json::json!({
        "at": 1, "event": "records_pruned", "of_log": format!("{log:016x}"),
        "records": [{"start": 0, "end": 1}],
        "requests_before": 1, "changes_before": 1,
    });
    let salts = Salts { record: [1; 32], personal: [2; 32] };
    let record = Some(seal(json.to_string().into_bytes(), None, &salts));
    runtime().block_on(async {
        let store = open(&location, &binding, OpenMode::Write).await.unwrap();
        let base = store.audit_tail().await.unwrap();
        let recorded_at = UnixTime::from_seconds(1);
        let item = AppendItem { record, recorded_at, ..AppendItem::default() };
        store.append(&base, vec![item]).await.unwrap();
        store.close().await;
        (log, base.size())
    })
}

/// Returns the HMAC of the right edge of the only log in hexadecimal digits, or nothing.
fn end_hmac(lab: &Lab) -> String {
    sql(lab, &["SELECT hex(end_mac) FROM audit_log WHERE end_mac IS NOT NULL"])
}

fn wait_for_halt(lab: &Lab) {
    wait_until("a halt for a changed log", || {
        readiness(lab).json.to_string().contains("has other records than it had before")
    });
}

#[test]
fn no_audit_command_succeeds_while_the_node_has_halted() {
    let mut lab = Lab::start();
    lab.issued();
    wait_until("a checkpoint", || sql(&lab, &["SELECT count(*) FROM final_head"]) != "0");
    program::succeed(&lab, &["audit", "verify"]);
    lab.stop();
    program::succeed(&lab, &["audit", "verify"]);
    forge_tail(&lab);
    let (code, out, err) = program::ask(&lab, &["audit", "verify"]);
    assert!(code == Some(3) && err.contains("no node vouches"), "while it is stopped: {out}{err}");

    lab.run();
    wait_for_halt(&lab);
    let (code, out, err) = program::ask(&lab, &["audit", "verify"]);
    assert!(code == Some(3) && out.starts_with("halted: ") && !out.contains("ok: "), "{out}{err}");
    let kid = "A".repeat(43);
    for words in [&["audit", "incident", &kid][..], &["audit", "acknowledge-lost-records"]] {
        let (code, out, err) = program::ask(&lab, words);
        assert!(code == Some(4) && err.contains("the node has halted"), "{words:?}: {out}{err}");
    }
    program::succeed(&lab, &["audit", "new-origin"]);
    wait_until("a recorded change", || program::ask(&lab, &["audit", "verify"]).0 == Some(4));
    program::succeed(&lab, &["audit", "incident", &kid]);
}

#[test]
fn a_forged_tail_halts_the_node_and_is_never_anchored() {
    for (repeats_hmac, disguise) in [
        (false, "timeline = NULL"),
        (true, "timeline = 7, loss_log = 1, loss_seq = 0, predecessor = 1"),
    ] {
        let mut lab = Lab::start();
        let token = lab.issued();
        lab.stop();
        let hmac = end_hmac(&lab);
        assert_eq!(hmac.len(), 32);
        let (log, forged) = forge_tail(&lab);
        let hmac = if repeats_hmac { format!("x'{hmac}'") } else { "NULL".to_owned() };
        sql(&lab, &[&format!("UPDATE audit_log SET end_mac = {hmac}, {disguise}")]);
        lab.run();
        wait_for_halt(&lab);
        // The halted node records this behind the forged record.
        wait_until("a revocation", || lab.send(&lab.revoke(&token)).status == 200);
        lab.stop();
        lab.run();
        wait_for_halt(&lab);
        wait_until("a refusal", || lab.send(&exchange(&lab)).error_id() == "audit_halted");

        program::succeed(&lab, &["audit", "new-origin"]);
        assert!(gets_token(&lab));
        let consensus = lab.consensus();
        wait_until("an anchor of the next log", || {
            consensus.ledger().logs().any(|(name, _)| name.log != log)
        });
        let ledger = consensus.ledger();
        assert!(ledger.logs().all(|(name, row)| name.log != log || row.anchor.head.size <= forged));
        let edges = format!(
            "SELECT count(*) FROM audit_edge WHERE log = {} AND size > {forged}",
            log.cast_signed()
        );
        assert_eq!(sql(&lab, &[&edges]), "0");
        drop(consensus);
        assert_eq!(lab.stop().with_event("log_continued")[0]["cause"], "changed");
    }
}

#[test]
fn a_command_that_records_offline_does_not_vouch_for_a_forged_tail() {
    let mut lab = Lab::start();
    lab.issued();
    lab.stop();
    let size = |lab: &Lab| sql(lab, &["SELECT size FROM audit_log"]).parse::<u64>().unwrap();
    let record = |lab: &Lab| {
        let before = size(lab);
        program::succeed(lab, &["audit", "show", "--personal", "--last", "1", "--operator", "ops"]);
        assert_eq!(size(lab), before + 1);
    };
    record(&lab);
    assert_eq!(end_hmac(&lab).len(), 32, "an authentic end stays authentic");

    let (_, forged) = forge_tail(&lab);
    record(&lab);
    assert_eq!(end_hmac(&lab), "");
    assert_eq!(
        sql(&lab, &[&format!("SELECT count(*) FROM audit_edge WHERE size > {forged}")]),
        "0"
    );
    lab.run();
    wait_for_halt(&lab);
}

#[test]
fn records_that_are_forged_before_the_first_start_halt_the_node() {
    let mut lab = Lab::prepare(Variation::default());
    lab.initialise();
    forge_tail(&lab);
    for _ in 0..2 {
        lab.run();
        wait_for_halt(&lab);
        lab.stop();
    }
}

#[test]
fn a_copied_row_makes_no_token() {
    let lab = Lab::start();
    let token = lab.issued_by(&exchange(&lab).remove("audience").set("resource", PAYROLL));
    let invented = format!("exq_{}", base64url(&[8; 32]));
    let id = |token: &str| format!("x'{}'", hex::encode(sha256(token.as_bytes())));
    let copy = format!(
        "INSERT INTO stored_token SELECT {}, expires_at, sealed FROM stored_token WHERE id = {}",
        id(&invented),
        id(&token)
    );
    assert_eq!(sql(&lab, &[&copy, "SELECT changes()"]), "1");
    assert_eq!(outcome(&lab.send(&lab.introspect(&invented))), (503, "token_unreadable"));
    assert!(lab.is_active(&token));
}

/// Starts a program whose revision 2 refuses every request. The table `copy` has the notes of revision 1.
fn closed() -> (Lab, process::Process) {
    let lab = program::lab(Variation::default());
    program::initialise(program::exequatur(&lab, "init"));
    let node = program::run(&lab, program::exequatur(&lab, "run"));
    sql(&lab, &["CREATE TABLE copy AS SELECT * FROM region_note"]);
    let file = lab.directory().join("region.toml");
    fs::write(&file, format!("{}{CONDITION}", fs::read_to_string(&file).unwrap())).unwrap();
    apply(&lab);
    (lab, node)
}

fn apply(lab: &Lab) {
    let (code, said, error) = program::ask(lab, &["apply", "--yes"]);
    assert_eq!(code, Some(0), "{said}{error}");
}

/// Requires that the next decision is that of revision 2.
fn stays_closed(lab: &Lab) {
    let answer = wait_for("a decision", || {
        Some(lab.send(&exchange(lab))).filter(|answer| answer.status != 503)
    });
    assert_eq!(answer.status, 400, "{:?}", outcome(&answer));
}

#[test]
fn a_forged_or_older_head_brings_back_no_revision() {
    let older = "REPLACE INTO region_note SELECT * FROM copy";
    let forged = "UPDATE region_note SET revision = revision * 2, value = (SELECT value FROM copy)";
    for (change, restarts) in [(older, false), (older, true), (forged, false)] {
        let (lab, mut node) = closed();
        if restarts {
            assert!(node.terminate().success());
        }
        sql(&lab, &[change]);
        let _next = restarts.then(|| program::run(&lab, program::exequatur(&lab, "run")));
        wait_until("a node that has seen the note", || reports(&lab, "region_note"));
        stays_closed(&lab);
    }
}

#[test]
fn a_machine_writes_its_copy_back_and_without_one_issues_nothing_until_an_apply() {
    let (lab, mut node) = closed();
    let objects = || sql(&lab, &["SELECT count(*) FROM config_object WHERE length(sealed) > 1"]);
    sql(&lab, &["UPDATE config_object SET sealed = x'00'"]);
    wait_until("two headers and a content", || objects() == "3");

    assert!(node.terminate().success());
    sql(&lab, &["REPLACE INTO region_note SELECT * FROM copy"]);
    for copy in ["state/revision.json", "cluster/head"] {
        fs::remove_file(lab.directory().join(copy)).unwrap();
    }
    let mut node = process::Process::start(
        &mut program::exequatur(&lab, "run"),
        &lab.directory().join("next.log"),
    );
    node.wait_for_line("revision 2 is in force, but the database does not have it");
    node.wait_for_line("operations=");
    assert_eq!(lab.send(&exchange(&lab)).error_id(), "revision_missing");
    apply(&lab);
    stays_closed(&lab);
}
