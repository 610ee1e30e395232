//! A node whose directory is gone is refused, and the advice in the refusal leads back. The drill
//! `backup-restore` starts a node from an old copy.

use std::fs;

use exequatur_lab::cluster::{Plan, TestLab};

#[test]
fn wiped_node_is_refused_and_rejoins_with_new_id() {
    let mut lab = TestLab::form(Plan::DRIVEN);
    lab.revoke_until_acknowledged(0);
    let leader = lab.leader();
    // Not the first node: the final check needs its file with the genesis.
    let wiped = lab.others(leader)[1];
    let old = lab.sites[wiped].id().unwrap().to_owned();
    lab.kill(wiped);
    fs::remove_dir_all(lab.sites[wiped].path("cluster")).unwrap();
    let said = lab.start_expecting_failure(wiped);
    assert!(said.contains("wiped") && said.contains(&old), "{said}");
    for advice in ["rejoin as a new node", "`exequatur recover`"] {
        assert!(said.contains(advice), "no {advice} in: {said}");
    }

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
