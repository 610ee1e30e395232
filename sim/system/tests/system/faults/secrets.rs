//! The region's sealed secrets and revoked keys when its database or its key store is changed or lost,
//! and what its database and its log reveal.

use std::fs;

use exequatur_testkit::{
    Lab, MARKER,
    jwt::{header_of, payload_of},
    node::RunningNode,
    region::{PAYROLL, SECRET, Variation},
};

use super::{
    database_writer::sql,
    exchange,
    lost_machine::keep_logins,
    program::{self, ask, exequatur, initialise, succeed},
    wait_until,
};

const DELETE_NEWEST: &str = "DELETE FROM sealed_secrets WHERE generation = 2";

pub(super) fn back_up(lab: &Lab) -> [String; 3] {
    let files =
        ["copy", "first", "second"].map(|name| lab.directory().join(name).display().to_string());
    succeed(lab, &["backup", &files[0], "--shares", &files[1], &files[2]]);
    files
}

/// Recovers from a backup, requires this exit code, and returns all that the command has written.
pub(super) fn restore(lab: &Lab, [copy, first, second]: &[String; 3], exit: i32) -> String {
    let (code, out, err) = ask(lab, &["recover", "--yes", copy, "--shares", first, second]);
    assert_eq!(code, Some(exit), "{out}{err}");
    out + &err
}

/// Starts the node, and waits until it has finished the recovery.
fn run_recovered(lab: &mut Lab) {
    lab.run();
    wait_until("a token", || lab.send(&exchange(lab)).status == 200);
}

pub(super) fn refused_init(lab: &Lab) -> String {
    let output = exequatur(lab, "init").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr).unwrap()
}

fn subject(lab: &Lab) -> String {
    payload_of(&lab.issued())["sub"].as_str().unwrap().to_owned()
}

/// Removes the files and directories whose names begin like this.
fn remove(lab: &Lab, prefix: &str) {
    for entry in fs::read_dir(lab.directory()).unwrap().map(Result::unwrap) {
        if entry.file_name().to_str().unwrap().starts_with(prefix) {
            fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path())).unwrap();
        }
    }
}

/// Returns a stopped node, with a token of each of the two versions of `digest`.
fn rotated() -> (Lab, [String; 2]) {
    let mut lab = Lab::start();
    succeed(&lab, &["keys", "rotate", "digest"]);
    let older = lab.issued();
    lab.stop();
    lab.run();
    let newer = lab.issued();
    lab.stop();
    (lab, [older, newer])
}

#[test]
fn a_node_returns_deleted_secrets_to_the_database() {
    let (mut lab, [older, newer]) = rotated();
    sql(&lab, &[DELETE_NEWEST]);
    lab.run();
    assert!(lab.is_active(&older) && lab.is_active(&newer));
    assert_eq!(sql(&lab, &["SELECT max(generation) FROM sealed_secrets"]), "2");
}

#[test]
fn older_secrets_do_not_open_as_the_newest_generation() {
    let (lab, _) = rotated();
    sql(
        &lab,
        &["INSERT INTO sealed_secrets SELECT 3, sealed FROM sealed_secrets WHERE generation = 1"],
    );
    let refused = RunningNode::start(lab.directory(), &lab.seams()).err().unwrap().to_string();
    assert!(refused.contains("generation 3 in the table `sealed_secrets`"), "{refused}");
    sql(&lab, &["DELETE FROM sealed_secrets WHERE generation = 3"]);
    RunningNode::start(lab.directory(), &lab.seams()).unwrap().stop();
}

/// Nothing is known of such a token, so "inactive" would be wrong.
#[test]
fn token_with_unknown_seal_key_is_an_error() {
    let (mut lab, [older, newer]) = rotated();
    sql(&lab, &[DELETE_NEWEST]);
    fs::remove_file(lab.directory().join("cluster/sealed-secrets")).unwrap();
    lab.run();
    assert!(lab.is_active(&older));
    let unknown = lab.send(&lab.introspect(&newer));
    assert_eq!((unknown.status, unknown.error_id()), (503, "seal_key_missing"));
    assert!(unknown.json.get("active").is_none());
}

#[test]
fn init_refuses_an_empty_database_beside_a_used_ledger() {
    let mut lab = Lab::start();
    let before = subject(&lab);
    lab.stop();
    remove(&lab, "region.db");
    let refused = refused_init(&lab);
    assert!(refused.contains("is empty") && refused.contains("`exequatur recover`"), "{refused}");
    assert!(!lab.directory().join("region.db").exists());
    succeed(&lab, &["recover", "--yes"]);
    run_recovered(&mut lab);
    assert_eq!(subject(&lab), before);
}

#[test]
fn a_backup_keeps_pseudonyms_after_a_loss() {
    for lost in [&["region.db", "cluster"][..], &["keys.sealed"]] {
        let mut lab = Lab::start();
        let before = subject(&lab);
        let backup = back_up(&lab);
        lab.stop();
        lost.iter().for_each(|name| remove(&lab, name));
        remove(&lab, "federation.json");
        let refused = refused_init(&lab);
        assert!(refused.contains("`exequatur recover FILE --shares"), "{refused}");
        restore(&lab, &backup, 0);
        run_recovered(&mut lab);
        assert_eq!(subject(&lab), before);
    }
}

#[test]
fn a_backup_of_other_or_fewer_secrets_is_noticed() {
    let mut lab = Lab::start();
    let staging = Lab::start();
    let outdated = back_up(&lab);
    succeed(&lab, &["keys", "rotate", "digest"]);
    lab.stop();
    remove(&lab, "keys.sealed");
    assert!(restore(&lab, &back_up(&staging), 3).contains("another installation"));
    assert!(restore(&lab, &outdated, 0).contains("lacks the later secrets digest2"));
}

#[test]
fn a_node_refuses_another_value_of_a_secret_that_it_has_used() {
    let (mut lab, _) = rotated();
    let [copy, away] = ["cluster/sealed-secrets", "away"].map(|name| lab.directory().join(name));
    // The database loses a generation, and a machine that has never seen it makes another one.
    sql(&lab, &[DELETE_NEWEST]);
    fs::rename(&copy, &away).unwrap();
    succeed(&lab, &["keys", "rotate", "digest"]);
    fs::rename(&away, &copy).unwrap();
    let refused = RunningNode::start(lab.directory(), &lab.seams()).err().unwrap().to_string();
    assert!(refused.contains("`digest2`") && refused.contains("sealed-secrets"), "{refused}");
    fs::remove_file(copy).unwrap();
    lab.run();
}

#[test]
fn a_revoked_key_stays_revoked_with_a_new_ledger_and_a_restored_key_store() {
    let mut lab = Lab::start();
    let stolen = lab.issued();
    let file = lab.directory().join("keys.sealed");
    let kid = header_of(&stolen)["kid"].clone();
    let backup = fs::read(&file).unwrap();
    let is_destroyed = |lab: &Lab| {
        ask(lab, &["keys", "list", "--", kid.as_str().unwrap()]).2.contains("has no key")
    };
    succeed(&lab, &["keys", "revoke", "--", kid.as_str().unwrap()]);
    let notes = "SELECT count(*) FROM region_note WHERE name = CAST('revoked keys' AS BLOB)";
    wait_until("a destroyed and noted key", || is_destroyed(&lab) && sql(&lab, &[notes]) == "1");
    lab.stop();
    fs::write(&file, backup).unwrap();
    remove(&lab, "cluster");
    initialise(exequatur(&lab, "init"));
    lab.run();
    assert!(!lab.is_active(&stolen));
    assert_ne!(header_of(&lab.issued())["kid"], kid);
    wait_until("a key that is destroyed again", || is_destroyed(&lab));
}

#[test]
fn neither_log_nor_database_has_a_token_a_secret_or_a_claim() {
    let lab = program::lab(Variation::default());
    keep_logins(&lab);
    initialise(exequatur(&lab, "init"));
    let mut traced = exequatur(&lab, "run");
    traced.args(["--log-level", "trace"]);
    let mut node = program::run(&lab, traced);

    // The person's id, session, e-mail address and one role contain the marker.
    let global = lab.subject_token();
    let answer = lab.send(&lab.exchange(&global));
    assert_eq!(answer.status, 200, "{answer:?}");
    let signed = answer.member("access_token");
    let opaque = lab.issued_by(&exchange(&lab).remove("audience").set("resource", PAYROLL));
    for token in [signed, &opaque] {
        assert!(lab.is_active(token));
        assert_eq!(lab.send(&lab.revoke(token)).status, 200);
    }
    assert_eq!(lab.send(&lab.exchange(&global).set("scope", "unknown")).status, 400);
    let wrong = format!("wrong-{SECRET}");
    assert_eq!(lab.send(&lab.exchange(&global).basic("gateway", &wrong)).status, 401);
    assert!(node.terminate().success());

    let mut database = fs::read(lab.directory().join("region.db")).unwrap();
    // A node that stops in order leaves no write-ahead log.
    database.extend(fs::read(lab.directory().join("region.db-wal")).unwrap_or_default());
    let database = String::from_utf8_lossy(&database).into_owned();
    let parts = [global.as_str(), signed].into_iter().flat_map(|token| token.split('.').skip(1));
    let secrets = parts.chain([answer.member("refresh_token"), &opaque, SECRET, MARKER]);
    let log = node.log();
    // The search reads the right places. Rows with so few records are not compressed.
    assert!(log.contains("refused a request"), "{log}");
    assert!(database.contains("token_authorized"));
    for secret in secrets {
        assert!(!log.contains(secret), "the log has `{secret}`");
        assert!(!database.contains(secret), "the database has `{secret}`");
    }
}
