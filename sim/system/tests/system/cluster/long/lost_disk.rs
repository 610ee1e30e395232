//! Directories that are not what the node left: each is refused with the way out, and the way out
//! leads back.

use std::{fs, time::Duration};

use exequatur_lab::{
    cluster::{Lab, Plan, pause, status::Status, wait_until},
    harness::site::copy_directory,
};

/// The node writes the position of its log to the rollback guard once a second.
const ANCHOR_INTERVAL: Duration = Duration::from_secs(1);
/// What every refusal advises.
const WAY_OUT: [&str; 2] = ["rejoin as a new node", "`exequatur recover`"];

fn assert_way_out(said: &str) {
    for part in WAY_OUT {
        assert!(said.contains(part), "no {part} in: {said}");
    }
}

#[test]
fn wiped_node_is_refused_and_rejoins_with_new_id() {
    let mut lab = Lab::form(Plan::DRIVEN);
    lab.revoke_until_acknowledged(0);
    let leader = lab.leader();
    // Not the first node: the final check needs its file with the genesis.
    let wiped = lab.others(leader)[1];
    let old = lab.sites[wiped].id().unwrap().to_owned();
    lab.kill(wiped);
    fs::remove_dir_all(lab.sites[wiped].path("cluster")).unwrap();
    let said = lab.start_expecting_failure(wiped);
    assert!(said.contains("wiped") && said.contains(&old), "{said}");
    assert_way_out(&said);

    lab.rejoin(wiped);
    let new = lab.sites[wiped].id().unwrap().to_owned();
    assert_ne!(new, old);
    // No operator removes the old node.
    for node in lab.running() {
        lab.status_when(node, "the new voters", |status| {
            status.voters.contains(&new)
                && !status.voters.contains(&old)
                && status.learners.is_empty()
                && status.voters.len() == 3
                && status.survives_any_region
        });
    }
    lab.revoke_until_acknowledged(wiped);
    lab.finish();
}

#[test]
fn restored_directory_is_refused_even_without_the_old_leader() {
    let mut lab = Lab::form(Plan::DRIVEN);
    lab.revoke_until_acknowledged(0);
    let leader = lab.leader();
    let restored = lab.others(leader)[0];
    let witness = lab.others(leader)[1];
    let directory = lab.sites[restored].path("cluster");
    let anchor = lab.sites[restored].path("anchor");
    let backup = lab.sites[restored].path("cluster.backup");
    let old_anchor = lab.sites[restored].path("anchor.backup");
    lab.stop(restored);
    copy_directory(&directory, &backup);
    copy_directory(&anchor, &old_anchor);
    lab.start(restored);
    lab.settle();
    let load = lab.load();
    lab.acknowledged.wait_for_more(50);
    let until = std::time::Instant::now() + ANCHOR_INTERVAL * 2;
    while std::time::Instant::now() < until {
        pause();
    }
    load.stop();
    lab.hand_over(leader);
    lab.kill(restored);
    let newest_anchor = lab.sites[restored].path("anchor.newest");
    fs::rename(&anchor, &newest_anchor).unwrap();

    // With its rollback guard: the node cannot know, but the leader has seen what it held.
    fs::remove_dir_all(&directory).unwrap();
    copy_directory(&backup, &directory);
    copy_directory(&old_anchor, &anchor);
    lab.start(restored);
    lab.wait_for_log(leader, "it has lost data that it had acknowledged");
    let id = lab.sites[restored].id().unwrap().to_owned();
    let report = format!("node {id} has lost data");
    let reports =
        |status: &Status| status.warnings.iter().any(|warning| warning.starts_with(&report));
    lab.status_when(leader, "the loss", reports);
    let saved = lab.sites[leader].path("cluster/losses");
    wait_until("that it is saved", || saved.exists());
    lab.kill(restored);
    lab.kill(leader);

    // Without: the node notices by itself, and the one that is left has no quorum with it. Together
    // they might have forgotten what the old leader had acknowledged.
    fs::remove_dir_all(&directory).unwrap();
    fs::remove_dir_all(&anchor).unwrap();
    copy_directory(&backup, &directory);
    fs::rename(&newest_anchor, &anchor).unwrap();
    let said = lab.start_expecting_failure(restored);
    assert!(said.contains("rolled back"), "{said}");
    assert_way_out(&said);

    lab.start(leader);
    lab.leader_among(&[leader, witness]);
    lab.status_when(leader, "the loss, also after a restart", reports);
    lab.sites[leader].exequatur(&["node", "acknowledge-loss", &id]).done();
    lab.status_when(leader, "no more report", |status| !reports(status));
    lab.revoke_until_acknowledged(witness);
    lab.finish();
}
