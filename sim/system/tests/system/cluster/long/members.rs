//! Changes of members.

use std::fs;

use exequatur_lab::{
    cluster::{Plan, TestLab},
    harness::{files::NO_ISSUER, postgres::database},
};
use exequatur_testkit::wait::retry;

use super::super::revocation::World;

fn id(lab: &TestLab, node: usize) -> String {
    lab.sites[node].id().unwrap().to_owned()
}

/// Waits until exactly these nodes are the members, and all of them vote.
fn wait_for_voters(lab: &mut TestLab, nodes: [usize; 3]) {
    let ids = nodes.map(|node| id(lab, node));
    for node in nodes {
        lab.status_when(node, "one set of voters", |status| {
            status.voters.len() == ids.len()
                && ids.iter().all(|id| status.voters.contains(id))
                && status.learners.is_empty()
                && status.leader.as_ref().is_some_and(|leader| ids.contains(leader))
                && !status.warnings.iter().any(|warning| warning.contains("in progress"))
        });
    }
}

/// Removes a running node by a command at another one. The caller checks the members afterwards.
fn remove(lab: &TestLab, at: usize, id: &str) {
    let said = lab.sites[at].exequatur(&["node", "remove", id, "--yes-permanently", id]);
    // A command that meets an election is repeated, and its first attempt may still take effect.
    if !said.err.contains(&format!("node {id} is not a member")) {
        said.done();
    }
}

/// Lets a driven node revoke this number of login sessions.
pub(super) fn revoke_sessions(lab: &TestLab, node: usize, sessions: usize) {
    /// Sessions in one question to a node. A question that fails is repeated as a whole, so it must be
    /// small enough for a busy machine.
    const AT_ONCE: usize = 500;
    let lines = lab.switchboard.lines(node);
    for first in (0..sessions).step_by(AT_ONCE) {
        let question = format!("sessions {first} {}", AT_ONCE.min(sessions - first));
        retry("the revocation of the sessions", || match lines.ask(&question) {
            Some(said) if said.starts_with("decided") => Ok(()),
            other => Err(other),
        });
    }
}

#[test]
fn fourth_node_joins_as_learner_and_removal_is_final() {
    let (mut world, fourth) = World::form_with_second_machine(Plan::DRIVEN, &database("fourth"));
    let lab = &mut world.lab;
    let id = id(lab, fourth);
    let last = lab.revoke_until_acknowledged(fourth);
    let status = lab.status_when(fourth, "the whole log", |status| status.applied >= Some(last));
    assert!(status.voters.len() == 3 && status.learners.contains(&id), "{status:?}");
    let hand_over = ["node", "drain", "--leadership-only", "--to", &id];
    let refusal = lab.sites[0].exequatur(&hand_over).refused(3);
    assert!(refusal.contains(&format!("node {id} has no vote")), "{refusal}");

    lab.stop(fourth);
    lab.sites[0].exequatur(&["node", "remove", &id, "--yes-permanently", &id]).done();
    wait_for_voters(lab, [0, 1, 2]);
    let said = lab.start_expecting_failure(fourth);
    assert!(said.contains("removed"), "{said}");
    world.lab.finish();
}

#[test]
fn removed_leader_stops_and_its_vote_moves() {
    let (mut world, new) = World::form_with_second_machine(Plan::PRODUCT, &database("successor"));
    let lab = &mut world.lab;
    let old = id(lab, 0);
    lab.hand_over(0);
    remove(lab, new, &old);
    wait_for_voters(lab, [1, 2, new]);
    assert_eq!(lab.node(0).ended().code(), Some(1));
    lab.kill(0);
    world.lab.finish();
}

#[test]
fn voter_change_completes_after_the_leader_is_killed() {
    let (mut world, new) = World::form_with_second_machine(Plan::DRIVEN, &database("change"));
    let lab = &mut world.lab;
    let old = id(lab, 0);
    let leader = 1;
    let remaining = [1, 2, new];
    lab.hand_over(leader);
    let load = lab.load_at(&remaining);
    lab.acknowledged.wait_for_more(10);
    remove(lab, new, &old);
    // The leader changes the voters after the ledger has the removal.
    lab.kill(leader);
    lab.start(leader);
    wait_for_voters(lab, remaining);
    lab.kill(0);
    lab.acknowledged.wait_for_more(10);
    load.stop();
    world.lab.finish();
}

#[test]
fn a_new_node_joins_a_ledger_whose_snapshot_has_many_parts() {
    /// Login sessions that each region revokes. Each takes more than 22 bytes in a snapshot.
    const SESSIONS: usize = 32_000;
    /// The bytes that a leader sends without an acknowledgement, in 32 chunks.
    const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
    let url = database("snapshot");
    let mut lab = TestLab::prepare(Plan::DRIVEN, NO_ISSUER, Some(&url));
    lab.start_all();
    let founders = lab.running();
    // The revocations of each region are a table of their own.
    for node in &founders {
        revoke_sessions(&lab, *node, SESSIONS);
    }
    // A log keeps its entries back to the snapshot before the newest. Every founder may lead.
    for node in founders.iter().chain(&founders) {
        let last = lab.revoke_until_acknowledged(*node);
        lab.status_when(*node, "all of it", |status| status.applied >= Some(last));
        lab.sites[*node].exequatur(&["node", "debug", "snapshot"]).done();
        lab.status_when(*node, "a snapshot", |status| status.snapshot >= Some(last));
    }
    let mut purged = None;
    for node in founders {
        let status = lab.status_when(node, "a log without its beginning", |s| s.purged > Some(10));
        purged = purged.max(status.purged);
    }

    let new = lab.add_machine(&url);
    lab.start(new);
    lab.status_when(new, "a snapshot", |status| status.snapshot >= purged);
    let files = fs::read_dir(lab.sites[new].path("cluster/snapshots")).unwrap();
    let largest = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).max();
    assert!(largest > Some(WINDOW_BYTES), "{largest:?}");
    // The node also starts from what it has received. At the end, all ledgers must be equal.
    lab.stop(new);
    lab.start(new);
    lab.revoke_until_acknowledged(new);
    lab.finish();
}
