//! `recover` in a region without others: its plan, and what it refuses.

use std::fs;

use exequatur_lab::harness::{
    cli::{
        exequatur,
        recovery::{
            RECOVER, Saved, assert_changes_nothing, initialised, lose_database, names, recovered,
            used,
        },
        region::Region,
    },
    region::REGION,
};
use exequatur_testkit::certificate::Authority;

#[test]
fn a_certificate_of_the_lost_node_is_named_before_the_start() {
    let text = REGION
        .replace("[region]\n", "[region]\nca = \"nodes-ca.pem\"\n")
        .replace("[listen]\n", "[listen]\npeer = \"127.0.0.1:8445\"\n")
        + "\n[cluster]\ntls = { certificate = \"peer.pem\", private_key = \"peer.key\" }\n";
    let uri = |node: &str| format!("spiffe://test/region/eu-central/node/{node}");
    let authority = Authority::new("nodes");
    let [lost, next] = [(); 2].map(|()| {
        let region = Region::with(&text);
        region.file("nodes-ca.pem", &authority.pem);
        authority.sign(&uri("0000000000000001")).write(&region.path(""), "peer");
        region
    });
    lost.run(&["init"]).done();
    let result = recovered(&Saved::new(&lost).run(&next, &RECOVER));
    let node = result["node"].as_str().unwrap();
    assert!(result["warnings"].to_string().contains(&uri(node)), "{result}");
    let step = result["next"][0].as_str().unwrap();
    assert!(step.contains(node) && step.contains("`cluster.tls`"), "{step}");
}

#[test]
fn the_new_node_is_named_in_the_words_of_init() {
    let next = Region::with(REGION);
    let said = Saved::new(&initialised(REGION)).run(&next, &["recover", "--yes"]).done();
    let node = said.lines().find_map(|line| line.strip_prefix("made node ")).unwrap();
    assert!(next.run(&["init"]).done().contains(&format!("kept node {node}\n")), "{said}");
}

#[test]
fn nothing_changes_before_the_answer() {
    let saved = Saved::new(&initialised(REGION));
    let next = Region::new();
    let before = names(&next);
    let planned = saved.run(&next, &["recover", "--dry-run"]).done();
    for part in
        ["the key store, with", "tokens that the region has issued end", "nothing was changed"]
    {
        assert!(planned.contains(part), "{part}: {planned}");
    }
    let unasked = saved.run(&next, &["recover"]);
    assert!(unasked.failed(1).contains("add --yes") && unasked.out.contains("cost:"));
    assert!(next.run(&["recover", "--yes"]).failed(3).contains("FILE --shares"));
    assert_eq!(names(&next), before);
}

#[test]
fn the_plan_names_the_holds_that_an_older_database_undoes() {
    let region = initialised(REGION);
    let saved = Saved::new(&region);
    let of_dump = region.run(&["recover", "--database-restored", "--dry-run"]).done();
    lose_database(&region);
    let of_backup = saved.run(&region, &["recover", "--dry-run"]).done();
    for (plan, since) in [(of_dump, "since the last commit"), (of_backup, "since the backup was")] {
        assert!(plan.contains("repeat each hold and release") && plan.contains(since), "{plan}");
    }
}

#[test]
fn a_node_that_its_database_does_not_know_is_sent_to_recover() {
    let region = used(REGION);
    let assert_sent = |expected: &str| {
        for command in [&["run", "--log-level", "off"][..], &["init"]] {
            let answer = region.run(command);
            let said = answer.failed(1);
            assert!(said.contains(expected) && said.contains("`exequatur recover`"), "{said}");
            assert!(!said.contains("exequatur init"), "{said}");
        }
    };
    let other = initialised(REGION);
    for name in ["region.db", "region.db-wal", "region.db-shm"] {
        let _ = fs::remove_file(region.path(name)); // An orderly stop leaves only the first.
    }
    assert_sent("is empty");
    fs::copy(other.path("region.db"), region.path("region.db")).unwrap();
    assert_sent("does not know it");
}

#[test]
fn a_foreign_backup_changes_nothing() {
    let saved = Saved::new(&initialised(REGION));
    assert_changes_nothing(&initialised(REGION), &saved.arguments(), 3, "another installation");
    let other = Region::with(&REGION.replacen("eu-central", "us-east", 1));
    assert_changes_nothing(&other, &saved.arguments(), 1, "made in the region");
}

#[test]
fn a_damaged_backup_or_a_single_share_changes_nothing() {
    let region = initialised(REGION);
    let saved = Saved::new(&region);
    // With a sound backup, the command would have work to do.
    lose_database(&region);
    let [file, _, first, second] = saved.arguments()[..] else { panic!("four arguments") };
    assert_changes_nothing(&region, &[file, "--shares", first, first], 1, "the same one");
    assert_changes_nothing(&region, &[file, "--shares", first], 1, "2 values required");
    let config = region.config();
    assert_changes_nothing(&region, &[&config, "--shares", first, second], 1, "not written by");
    let mut bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() / 2]).unwrap();
    assert_changes_nothing(&region, &saved.arguments(), 1, "it is incomplete");
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(file, bytes).unwrap();
    assert_changes_nothing(&region, &saved.arguments(), 1, "it is damaged");
}

#[test]
fn a_wrong_key_store_gets_no_new_keys_without_a_backup() {
    let region = initialised(REGION);
    let other = initialised(REGION);
    region.file("region.toml", &REGION.replace("keys.sealed", "wrong.sealed"));
    assert_changes_nothing(&region, &[], 3, "check that `[keys]`");
    fs::copy(other.path("keys.sealed"), region.path("wrong.sealed")).unwrap();
    fs::copy(other.path("passphrase"), region.path("passphrase")).unwrap();
    assert_changes_nothing(&region, &[], 3, "check that `[keys]`");
}

#[test]
fn the_plan_names_a_copy_of_the_revision_that_cannot_be_read() {
    let region = initialised(REGION);
    let plan = || region.run(&["recover", "--database-restored", "--dry-run"]).done();
    assert!(!plan().contains("revision.json"));
    fs::create_dir_all(region.path("state")).unwrap();
    region.file("state/revision.json", "{");
    assert!(plan().contains("copy of a revision cannot be read"));
}

#[test]
fn the_commands_that_it_replaces_name_it() {
    for old in [
        ["keys", "restore"],
        ["node", "recover"],
        ["init", "--others-lost"],
        ["init", "--database-lost"],
    ] {
        assert!(exequatur(old).failed(1).contains("try `exequatur recover"), "{old:?}");
    }
}
