//! A majority that is permanently lost: one survivor continues with all its data. Nodes that did not vote
//! and survivors that yielded follow it, and the lost ones come back as new nodes.
//!
//! In the drill `quorum-loss` the survivor serves clients until it is recovered, and stays alone. Here
//! a follower has stopped before the loss, or further nodes survive, and the others enter the next
//! epoch.

use std::{collections::BTreeSet, fs, process::Command};

use exequatur_lab::{
    cluster::{Plan, TestLab, wait_for, wait_until},
    harness::{
        postgres::database,
        process::run_to_end,
        site::{Site, copy_directory},
    },
};
use serde_json::Value;

use super::{
    super::revocation::{OF_PERSON, World},
    lost_region::block,
};

/// The arguments of the only survivor, which declares the others lost.
fn alone<'i>(lost: &[&'i str]) -> Vec<&'i str> {
    let lost = lost.iter().flat_map(|id| ["--lost", *id]);
    ["recover", "--unsafe"].into_iter().chain(lost).collect()
}

#[test]
fn recovery_keeps_revocations_and_others_rejoin() {
    let mut lab = TestLab::form(Plan::DRIVEN);
    let load = lab.load();
    lab.acknowledged.wait_for_more(50);
    load.stop();
    lab.settle();
    let leader = lab.leader();
    let survivor = lab.others(leader)[0];
    let lost = lab.others(survivor);
    let id = lab.sites[survivor].id().unwrap().to_owned();
    let lost_ids: Vec<String> =
        lost.iter().map(|node| lab.sites[*node].id().unwrap().to_owned()).collect();
    let recover = alone(&lost_ids.iter().map(String::as_str).collect::<Vec<_>>());

    // Nothing to recover from: a node that runs, and one whose majority is there.
    let said = lab.sites[survivor].exequatur(&recover).refused(1);
    assert!(said.contains("open in another process"), "{said}");
    lab.stop(survivor);
    let said = lab.sites[survivor].exequatur(&recover).refused(3);
    assert!(said.contains("3 of 3 voters can be reached"), "{said}");
    for node in &lost {
        lab.kill(*node);
    }

    let said = lab.sites[survivor].exequatur(&["recover"]).done();
    assert!(lost_ids.iter().all(|id| said.contains(id)), "{said}");
    let said = lab.sites[survivor].exequatur(&["recover", "--unsafe"]).refused(3);
    assert!(lost_ids.iter().all(|id| said.contains(id)), "{said}");
    let said = lab.sites[survivor].exequatur(&recover).done();
    assert!(said.contains("founded epoch 1") && said.contains("cluster.before-epoch-1"), "{said}");
    lab.start(survivor);
    lab.status_when(survivor, "that it leads alone", |status| {
        status.leader.as_ref() == Some(&id) && status.voters == [id.clone()]
    });
    lab.revoke_until_acknowledged(survivor);

    // A node that still has the old epoch is a stranger and does not disturb the new federation.
    let stranger = lost[0];
    lab.start(stranger);
    lab.wait_for_log(stranger, "belongs to another federation or epoch");
    lab.revoke_until_acknowledged(survivor);
    lab.kill(stranger);

    // Their databases have only the old epoch, so the nodes of `init` begin there, and then follow.
    for node in &lost {
        lab.sites[*node].move_state_aside();
        lab.sites[*node].init();
        lab.start(*node);
    }
    for node in lost {
        lab.wait_for_log(node, "founded the next epoch: following it");
        // A driven node does not restart itself.
        lab.node(node).ended();
        lab.kill(node);
        lab.start(node);
    }
    lab.status_when(survivor, "three voters", |status| {
        status.voters.len() == 3 && status.survives_any_region
    });
    // Everything that was acknowledged since the first epoch is in every ledger.
    lab.finish();
}

/// Returns whether the SQLite database of a node has no revocation that waits for the ledger.
fn has_sent_all(site: &Site) -> bool {
    let script = "import sqlite3, sys; print(sqlite3.connect(sys.argv[1], timeout=60).execute(\
                  'SELECT count(*) FROM outbox WHERE state = 0').fetchone()[0])";
    let mut command = Command::new("python3");
    run_to_end(command.args(["-c", script]).arg(site.path("region.db"))).trim() == "0"
}

/// Founds the next epoch at the node `survivor` of three, and declares the other two lost.
fn lose_majority(lab: &mut TestLab, survivor: usize) -> String {
    lab.settle();
    let lost = lab.others(survivor);
    let ids: Vec<String> =
        lost.iter().map(|node| lab.sites[*node].id().unwrap().to_owned()).collect();
    for node in lost {
        lab.kill(node);
    }
    lab.stop(survivor);
    let recover = alone(&ids.iter().map(String::as_str).collect::<Vec<_>>());
    let said = lab.sites[survivor].exequatur(&recover).done();
    lab.start(survivor);
    said
}

#[test]
fn a_lift_that_is_sent_again_in_the_new_epoch_raises_no_alarm() {
    let (lost, survivor) = (0, 1);
    let mut world = World::form_product();
    block(&world, lost, "grace");
    world.operate(lost, "grace", &["lift", "--provider", "global", "--from", "value"]).lifted();
    let again = [&OF_PERSON[..], &["--mode", "block", "--for", "1h"]].concat();
    wait_until("a later block", || world.operate(lost, "grace", &again).code == Some(0));
    lose_majority(&mut world.lab, survivor);
    // Without the survivor's report, the new node would begin in the old epoch, and send less again.
    world.exchange(survivor, "ada");

    world.lab.sites[lost].recover(&["--new-node"]);
    assert!(!has_sent_all(&world.lab.sites[lost]));
    world.lab.start(lost);
    wait_until("an empty outbox", || has_sent_all(&world.lab.sites[lost]));
    let said = world.lab.sites[lost].exequatur(&["status"]).out;
    assert!(said.contains("eu-central") && !said.contains("database_rows"), "{said}");
    wait_until("the later block", || {
        world.try_exchange(lost, "grace", 0).error_id() == "subject_blocked"
    });
}

#[test]
fn every_place_tells_how_a_node_that_was_declared_lost_returns() {
    const ADVICE: &str = "exequatur recover --new-node";
    let (lost, survivor) = (0, 1);
    let mut world = World::form_product();
    let lab = &mut world.lab;
    // Only a region that has announced a revision is missed.
    wait_until("the revisions of all regions", || {
        lab.sites[survivor].exequatur(&["status"]).out.matches("; revision 1").count() == 3
    });
    let said = lose_majority(lab, survivor);
    wait_until("a degraded federation", || {
        let said = lab.sites[survivor].exequatur(&["status"]);
        said.err.contains("a region in service") && said.out.contains(ADVICE)
    });
    assert!(said.contains(ADVICE), "{said}");
    let said = lab.sites[lost].exequatur(&["recover"]).done();
    assert!(said.contains("--new-node"), "{said}");
    lab.start(lost);
    lab.wait_for_log(lost, ADVICE);
    lab.stop(lost);

    for node in [lost, 2] {
        lab.sites[node].recover(&["--new-node"]);
        lab.start(node);
    }
    wait_until("a sound federation", || lab.sites[survivor].exequatur(&["status"]).code == Some(0));
}

/// A stopped survivor: where its log ends, its id, its number.
fn survivor(lab: &TestLab, node: usize) -> ([u64; 2], String, usize) {
    let said = lab.sites[node].exequatur(&["--output", "json", "recover"]).done();
    let said: Value = serde_json::from_str(&said).unwrap();
    let last = [0, 1].map(|part| said["last_entry"][part].as_u64().unwrap());
    (last, said["node"].as_str().unwrap().to_owned(), node)
}

#[test]
fn second_survivor_yields_and_follows_the_new_epoch() {
    // Of three voters, two survivors would be a majority.
    let mut lab = TestLab::form(Plan { regions: 5, ..Plan::DRIVEN });
    lab.revoke_until_acknowledged(0);
    let lost = [1, 3, 4];
    for node in lost {
        lab.kill(node);
    }
    lab.stop(0);
    lab.stop(2);
    let mut survivors = [0, 2].map(|node| survivor(&lab, node));
    survivors.sort();
    let [(its_end, yielding, yields), (end, founding, founds)] = survivors;
    let [its_end, end] = [its_end, end].map(|[term, index]| format!("{term}:{index}"));
    let ids = lost.map(|node| lab.sites[node].id().unwrap().to_owned());
    let lost = alone(&ids.each_ref().map(String::as_str));

    // Neither continues without a ballot of the other, and the one that holds more does not yield.
    for (node, other) in [(founds, &yielding), (yields, &founding)] {
        let said = lab.sites[node].exequatur(&lost).refused(3);
        assert!(said.contains("neither a ballot nor `--lost`") && said.contains(other), "{said}");
    }
    let to = |node, end| ["recover", "--yield-to", node, "--last-entry", end];
    let said = lab.sites[founds].exequatur(&to(&yielding, &its_end)).refused(3);
    assert!(said.contains("has to yield to this one"), "{said}");

    let [directory, before] = ["cluster", "before"].map(|name| lab.sites[yields].path(name));
    copy_directory(&directory, &before);
    let ballot = directory.join("ballot");
    lab.sites[yields].exequatur(&to(&founding, &end)).done();
    let given = fs::read(&ballot).unwrap();
    lab.sites[yields].exequatur(&to(&founding, &end)).done();
    assert_eq!(fs::read(&ballot).unwrap(), given, "the same ballot again");
    let printing = [&to(&founding, &end)[..], &["--print-ballot"]].concat();
    assert_eq!(lab.sites[yields].command(&printing).output().unwrap().stdout, given);
    let said = lab.sites[yields].exequatur(&to(&ids[0], "99:1")).refused(3);
    assert!(said.contains("never taken back"), "{said}");

    // It founds nothing, not even if it declares the other lost.
    let alone = [&lost[..], &["--lost", &founding]].concat();
    let said = lab.sites[yields].exequatur(&alone).refused(3);
    assert!(said.contains("has yielded to node"), "{said}");
    // A copy of the directory from before does not run.
    let yielded = lab.sites[yields].path("yielded");
    fs::rename(&directory, &yielded).unwrap();
    fs::rename(&before, &directory).unwrap();
    let said = lab.start_expecting_failure(yields);
    assert!(said.contains("rolled back"), "{said}");
    fs::rename(&directory, &before).unwrap();
    fs::rename(&yielded, &directory).unwrap();
    // It takes part in nothing until the other has founded the next epoch.
    lab.start(yields);
    lab.wait_for_log(yields, "this node has yielded: waiting");

    // The ballot on standard input counts, so the same one in a file is one too many.
    let input = fs::File::open(&ballot).unwrap();
    let ballot = ballot.display().to_string();
    let twice = [&lost[..], &["--ballot", &ballot, "-"]].concat();
    let refused = lab.sites[founds].command(&twice).stdin(input).output().unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(
        refused.status.code() == Some(3) && said.contains("ballot 1 on standard input"),
        "{said}"
    );
    let with = [&lost[..], &["--ballot", &ballot]].concat();
    let said = lab.sites[founds].exequatur(&with).done();
    assert!(said.contains("founded epoch 1"), "{said}");
    let kept = lab.sites[founds].path("cluster").join(format!("ballot.{yielding}"));
    assert_eq!(fs::read(kept).unwrap(), given);
    lab.start(founds);
    for node in [founds, yields] {
        lab.status_when(node, "one voter and one learner", |status| {
            status.voters == [founding.clone()] && status.learners == [yielding.clone()]
        });
        lab.revoke_until_acknowledged(node);
    }
    let kept = lab.sites[yields].path("cluster.before-epoch-1/ballot");
    assert_eq!(fs::read(kept).unwrap(), given);
}

/// Returns the keys of audit logs that a node exports, each with the name of its region.
pub(super) fn keys_of_logs(lab: &TestLab, node: usize) -> BTreeSet<(String, String)> {
    let list =
        wait_for("the keys", || lab.sites[node].node.json(&["audit", "export", "keys"]).ok());
    let rows = list["keys"].as_array().unwrap().iter().filter(|row| row["log"].is_string());
    rows.map(|row| (row["region"].to_string(), row["key"].to_string())).collect()
}

#[test]
fn running_learner_follows_into_the_new_epoch() {
    let (world, learner) = World::form_with_second_machine(Plan::PRODUCT, &database("follower"));
    let mut lab = world.lab;
    let id = lab.sites[learner].id().unwrap().to_owned();
    // No log ends later than that of the leader.
    let founds = 0;
    let earlier_keys = wait_for("the keys of all three regions", || {
        let keys = keys_of_logs(&lab, founds);
        let regions: BTreeSet<_> = keys.iter().map(|(region, _)| region.clone()).collect();
        (regions.len() == 3).then_some(keys)
    });
    lab.hand_over(founds);
    let founding = lab.sites[founds].id().unwrap().to_owned();
    let lost: Vec<usize> = (0..3).filter(|node| *node != founds).collect();
    let ids: Vec<String> =
        lost.iter().map(|node| lab.sites[*node].id().unwrap().to_owned()).collect();
    for node in lost {
        lab.kill(node);
        lab.sites[node].move_state_aside();
    }
    lab.stop(founds);
    let recover = alone(&ids.iter().map(String::as_str).collect::<Vec<_>>());
    lab.sites[founds].exequatur(&recover).done();
    lab.start(founds);

    lab.restarts_by_itself(learner, "founded the next epoch");
    for node in [founds, learner] {
        lab.status_when(node, "one voter and one learner", |status| {
            status.voters == [founding.clone()] && status.learners == [id.clone()]
        });
        // The archives of the lost regions still need their keys.
        let keys = keys_of_logs(&lab, node);
        assert!(keys.is_superset(&earlier_keys), "{keys:?} lacks some of {earlier_keys:?}");
    }
    lab.finish();
}
