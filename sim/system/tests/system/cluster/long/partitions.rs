//! Networks that fail in part. Namespaces need root.
//!
//! The drill `network-split` isolates a leader, and cuts its link to one follower. These tests have the
//! other faults: a leader that only sends, a preferred leader, and links that flap or are slow.

use std::time::{Duration, Instant};

use exequatur_lab::{
    cluster::{Plan, TestLab},
    harness::files::NO_ISSUER,
};
use exequatur_testkit::wait::retry;

use super::members::revoke_sessions;

/// Several elections long.
const LONG: Duration = Duration::from_secs(5);
/// Most terms that a fault which lasts [`LONG`] may cost: one for the leader that is lost or hands over,
/// and one for an election that was in progress.
const TERMS_MAX: u64 = 2;

/// Lets time pass in which the load must continue, and few terms begin.
fn run_under_load(lab: &mut TestLab, nodes: &[usize]) {
    let highest = |lab: &mut TestLab| {
        nodes.iter().filter_map(|node| lab.status(*node)).map(|status| status.term).max().unwrap()
    };
    let before = highest(lab);
    let until = Instant::now() + LONG;
    while Instant::now() < until {
        lab.acknowledged.wait_for_more(5);
    }
    let terms = highest(lab) - before;
    assert!(terms <= TERMS_MAX, "{terms} terms");
}

#[test]
fn leader_without_responses_steps_down() {
    let mut lab = TestLab::form(Plan::NETWORKS);
    let deaf = lab.leader();
    let others = lab.others(deaf);
    for other in &others {
        lab.network().block_inbound(deaf, *other).unwrap();
    }
    lab.leader_among(&others);
    let load = lab.load_at(&others);
    run_under_load(&mut lab, &others);
    assert!(lab.network().dropped_packets(deaf).unwrap() > 0, "nothing was lost");
    load.stop();
    lab.finish();
}

#[test]
fn preferred_leader_behind_a_broken_link_hands_over() {
    let preferred = 0;
    let far = 1;
    let bridge = 2;
    let mut lab = TestLab::prepare(Plan { networks: true, ..Plan::PRODUCT }, NO_ISSUER, None);
    lab.edit(preferred, |text| text.replace("[region]\n", "[region]\nprefer_leader = true\n"));
    lab.start_all();
    lab.hand_over(preferred);
    lab.network().cut(preferred, far).unwrap();

    lab.wait_for_log(preferred, "reason=BrokenLink");
    assert_eq!(lab.leader(), bridge);
    for node in [preferred, far] {
        retry("a fresh view", || {
            let status = lab.sites[node].node.status().unwrap();
            if status["view"]["state"] == "fresh" { Ok(()) } else { Err(status) }
        });
    }
    lab.finish();
}

#[test]
fn flapping_link_causes_no_election_storm() {
    const FLAP: Duration = Duration::from_millis(200);
    let mut lab = TestLab::form(Plan::NETWORKS);
    let leader = lab.leader();
    let followers = lab.others(leader);
    let before = lab.status(leader).unwrap().term;
    let load = lab.load_at(&[leader, followers[1]]);
    let until = Instant::now() + LONG;
    let mut lost = 0;
    while Instant::now() < until {
        lab.network().cut(leader, followers[0]).unwrap();
        std::thread::park_timeout(FLAP);
        lost += lab.network().dropped_packets(followers[0]).unwrap();
        lab.network().heal().unwrap();
        std::thread::park_timeout(FLAP);
        lab.acknowledged.wait_for_more(1);
    }
    assert!(lost > 0, "nothing was cut");
    let leader = lab.leader();
    let terms = lab.status(leader).unwrap().term - before;
    assert!(terms <= TERMS_MAX, "{terms} terms");
    load.stop();
    lab.finish();
}

#[test]
fn cluster_survives_rolling_one_way_partitions() {
    const APART: Duration = Duration::from_millis(500);
    let lab = TestLab::form(Plan::NETWORKS);
    let load = lab.load();
    for (deaf, hearing) in [([0, 1, 2], [1, 2, 0]), ([2, 0, 1], [0, 2, 1])] {
        for node in deaf {
            lab.network().clog(node).unwrap();
            std::thread::park_timeout(APART);
        }
        for node in hearing {
            assert!(lab.network().dropped_packets(node).unwrap() > 0, "node {node} was never deaf");
            lab.network().unclog(node).unwrap();
            std::thread::park_timeout(APART);
        }
        lab.acknowledged.wait_for_more(5);
    }
    load.stop();
    lab.finish();
}

#[test]
fn a_snapshot_arrives_over_a_slow_link_that_loses_packets() {
    /// Login sessions in the ledger: some 40 bytes each in a snapshot.
    const SESSIONS: usize = 8_000;
    let mut lab = TestLab::form(Plan::NETWORKS);
    let leader = lab.leader();
    let behind = lab.others(leader)[0];
    lab.kill(behind);
    revoke_sessions(&lab, leader, SESSIONS);
    // A log keeps its entries back to the snapshot before the newest. Every node that may lead when the
    // killed node is back must have lost the beginning of its log.
    let others = lab.running();
    for node in others.iter().chain(&others) {
        let last = lab.revoke_until_acknowledged(*node);
        lab.status_when(*node, "all of it", |status| status.applied >= Some(last));
        lab.sites[*node].exequatur(&["node", "debug", "snapshot"]).done();
        lab.status_when(*node, "a snapshot", |status| status.snapshot >= Some(last));
    }
    let mut purged = None;
    for node in others {
        let status = lab.status_when(node, "a log without its beginning", |s| s.purged > Some(10));
        purged = purged.max(status.purged);
    }
    for sender in lab.running() {
        lab.network().narrow(sender, "1mbit").unwrap();
    }
    lab.network().lose(behind, 5).unwrap();
    lab.start(behind);
    lab.status_when(behind, "a snapshot", |status| status.snapshot >= purged);
    assert!(lab.network().dropped_packets(behind).unwrap() > 0, "nothing was lost");
    lab.finish();
}
