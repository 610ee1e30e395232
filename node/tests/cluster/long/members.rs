//! Changes of members.

use std::fs;

use super::super::lab::{Lab, Plan, load::Answer};

/// The exit code of a command that the rules refuse.
const REFUSED: i32 = 3;

#[test]
fn a_fourth_node_learns_does_not_vote_against_the_rules_and_once_removed_never_comes_back() {
    let mut lab = Lab::form(Plan::DRIVEN);
    let fourth = lab.add_node(0);
    let id = lab.sites[fourth].id().unwrap().to_owned();
    lab.status_when(0, "a learner", |status| status.learners.contains(&id));
    let others = lab.status(0).unwrap().applied;
    lab.status_when(fourth, "what the others have", |status| status.applied >= others);

    let said = lab.sites[0].exequatur(&["cluster", "promote", &id]).refused(REFUSED);
    assert!(said.contains("voters"), "{said}");
    let voter = lab.sites[1].id().unwrap().to_owned();
    let said = lab.sites[0].exequatur(&["cluster", "demote", &voter]).refused(REFUSED);
    assert!(said.contains("voters"), "{said}");

    lab.stop(fourth);
    lab.sites[0].exequatur(&["cluster", "remove", &id, "--yes-permanently", &id]).done();
    lab.status_when(0, "that it is gone", |status| {
        !status.learners.contains(&id) && status.voters.len() == 3
    });
    // Its ticket is still good, but its id is not.
    let ticket = lab.sites[fourth].ticket();
    let again = lab.sites[fourth].path("again.invite").display().to_string();
    let said =
        lab.sites[0].exequatur(&["cluster", "invite", &ticket, "--to", &again]).refused(REFUSED);
    assert!(said.contains("has left"), "{said}");
    // With its old directory, the node is no longer a member.
    lab.start(fourth);
    let answer = lab.revoke(fourth);
    assert_eq!(answer, Answer::Failed("no-quorum".to_owned()));
    lab.kill(fourth);
    lab.finish();
}

#[test]
fn a_leader_that_is_replaced_as_a_voter_leads_no_more() {
    let mut lab = Lab::form(Plan::PRODUCT);
    let new = lab.add_node(0);
    let [old_id, new_id] = [0, new].map(|node| lab.sites[node].id().unwrap().to_owned());
    lab.status_when(0, "a learner", |status| status.learners.contains(&new_id));
    lab.hand_over(0);
    lab.sites[1].exequatur(&["cluster", "promote", &new_id, "--replacing", &old_id]).done();
    for node in lab.running() {
        lab.status_when(node, "a voter that leads", |status| {
            status.voters.contains(&new_id)
                && status.learners.contains(&old_id)
                && status.voters.len() == 3
                && status.leader.as_ref().is_some_and(|leader| status.voters.contains(leader))
        });
    }
    lab.finish();
}

#[test]
fn a_change_of_voters_whose_leader_is_killed_ends_in_one_set_of_voters() {
    let mut lab = Lab::form(Plan::DRIVEN);
    let load = lab.load();
    lab.acknowledged.wait_for_more(10);
    let leader = lab.leader();
    let demoted = lab.others(leader)[0];
    let id = lab.sites[demoted].id().unwrap().to_owned();
    let change = ["cluster", "demote", &id, "--accept-reduced-survival"];
    let mut asking = lab.sites[demoted].command(&change).spawn().unwrap();
    // Somewhere between the request and its end.
    std::thread::park_timeout(std::time::Duration::from_millis(60));
    lab.kill(leader);
    asking.wait().unwrap();
    lab.start(leader);
    lab.settle();
    let voters = |lab: &mut Lab, node: usize| {
        let settled = lab.status_when(node, "one set of voters", |status| {
            !status.warnings.iter().any(|warning| warning.contains("in progress"))
        });
        let mut voters = settled.voters;
        voters.sort();
        voters
    };
    let expected = voters(&mut lab, leader);
    assert!((2..=3).contains(&expected.len()), "{expected:?}");
    for node in lab.running() {
        lab.status_when(node, "the same voters", |status| {
            let mut voters = status.voters.clone();
            voters.sort();
            voters == expected
        });
    }
    if expected.len() == 2 {
        lab.sites[leader].exequatur(&["cluster", "promote", &id]).done();
    }
    lab.acknowledged.wait_for_more(10);
    load.stop();
    lab.finish();
}

#[test]
fn a_new_node_joins_a_ledger_whose_snapshot_has_many_parts() {
    /// Login sessions in one question to a node. Each takes more than 22 bytes in a snapshot.
    const SESSIONS: u32 = 8_000;
    /// The bytes that a leader sends without an acknowledgement, in 32 chunks.
    const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
    let mut lab = Lab::form(Plan::DRIVEN);
    let founders = lab.running();
    // The revocations of each region are a table of their own.
    for node in &founders {
        let lines = lab.switchboard.lines(*node);
        for round in 0..4 {
            let question = format!("sessions {} {SESSIONS}", round * SESSIONS);
            let is_decided =
                || lines.ask(&question).is_some_and(|said| said.starts_with("decided"));
            assert!((0..5).any(|_| is_decided()), "node {node} has not revoked the sessions");
        }
    }
    // A log keeps its entries back to the snapshot before the newest. Every founder may lead.
    for node in founders.iter().chain(&founders) {
        let last = lab.revoke_for_sure(*node);
        lab.status_when(*node, "all of it", |status| status.applied >= Some(last));
        lab.sites[*node].exequatur(&["cluster", "snapshot"]).done();
        lab.status_when(*node, "a snapshot", |status| status.snapshot >= Some(last));
    }
    let mut purged = None;
    for node in founders {
        let status = lab.status_when(node, "a log without its beginning", |s| s.purged > Some(10));
        purged = purged.max(status.purged);
    }

    let new = lab.add_node(0);
    lab.status_when(new, "a snapshot", |status| status.snapshot >= purged);
    let files = fs::read_dir(lab.sites[new].path("cluster/snapshots")).unwrap();
    let largest = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).max();
    assert!(largest > Some(WINDOW_BYTES), "{largest:?}");
    // The node also starts from what it has received. At the end, all ledgers must be equal.
    lab.stop(new);
    lab.start(new);
    lab.revoke_for_sure(new);
    lab.finish();
}
