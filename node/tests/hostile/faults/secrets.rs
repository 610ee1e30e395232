//! The region's sealed secrets when its database or its key store is changed or lost.

use std::fs;

use exequatur_testkit::{Lab, jwt::payload_of, node::RunningNode};

use super::{
    database_writer::sql,
    program::{ask, exequatur, initialise},
};

const DELETE_NEWEST: &str = "DELETE FROM sealed_secrets WHERE generation = 2";

fn run(lab: &Lab, words: &[&str]) {
    let (code, _, said) = ask(lab, words);
    assert_eq!(code, Some(0), "{said}");
}

fn refused_init(lab: &Lab) -> String {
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

/// Returns a stopped node, with a token of each of the two versions of `trailer`.
fn rotated() -> (Lab, [String; 2]) {
    let mut lab = Lab::start();
    run(&lab, &["keys", "rotate", "trailer"]);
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
    assert!(refused.contains("is empty") && refused.contains("`--database-lost`"), "{refused}");
    assert!(!lab.directory().join("region.db").exists());
    run(&lab, &["init", "--database-lost"]);
    lab.run();
    assert_eq!(subject(&lab), before);
}

#[test]
fn a_backup_keeps_pseudonyms_after_a_loss() {
    for lost in [&["region.db", "cluster"][..], &["keys.sealed"]] {
        let mut lab = Lab::start();
        let before = subject(&lab);
        let [copy, first, second] =
            ["copy", "first", "second"].map(|it| lab.directory().join(it).display().to_string());
        run(&lab, &["keys", "back-up", &copy, "--shares", &first, &second]);
        lab.stop();
        lost.iter().for_each(|name| remove(&lab, name));
        remove(&lab, "federation.json");
        let refused = refused_init(&lab);
        assert!(refused.contains("`exequatur keys restore`"), "{refused}");
        run(&lab, &["keys", "restore", &copy, "--shares", &first, &second]);
        initialise(exequatur(&lab, "init"));
        lab.run();
        assert_eq!(subject(&lab), before);
    }
}
