//! Networks that fail in part. Namespaces need root.

use std::time::{Duration, Instant};

use exequatur_lab::{
    cluster::{Lab, Plan, load::Answer, status::Status},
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
fn run_under_load(lab: &mut Lab, nodes: &[usize]) {
    let highest = |lab: &mut Lab| {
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
fn a_leader_that_is_cut_off_is_replaced_and_acknowledges_nothing() {
    let mut lab = Lab::form(Plan::NETWORKS);
    lab.revoke_until_acknowledged(0);
    let cut_off = lab.leader();
    let majority = lab.others(cut_off);
    let before = lab.status(cut_off).unwrap();
    lab.network().isolate(cut_off).unwrap();
    let switchboard = lab.switchboard.clone();
    let acknowledged = lab.acknowledged.clone();
    let minority = std::thread::spawn(move || switchboard.revoke(cut_off, &acknowledged));

    lab.leader_among(&majority);
    let load = lab.load_at(&majority);
    run_under_load(&mut lab, &majority);
    assert_eq!(minority.join().unwrap(), Answer::Failed("no-quorum".to_owned()));
    assert!(lab.network().dropped_packets(cut_off).unwrap() > 0, "nothing was cut");
    load.stop();

    lab.network().heal().unwrap();
    let follows = |status: &Status| !status.leads() && status.leader.is_some();
    let after = lab.status_when(cut_off, "that it follows", follows);
    assert!(after.term > before.term, "{before:?}, then {after:?}");
    lab.finish();
}

/// The load continues, and each of the two faults costs at most [`TERMS_MAX`] terms. The leader need not stay:
/// it may hand over to the node that reaches both ends of the broken link, which begins a term.
#[test]
fn follower_cut_from_its_leader_causes_no_election_storm() {
    let mut lab = Lab::form(Plan::NETWORKS);
    let leader = lab.leader();
    let followers = lab.others(leader);
    let load = lab.load_at(&[leader, followers[1]]);
    lab.network().block_inbound(followers[0], leader).unwrap();
    let nodes = lab.running();
    run_under_load(&mut lab, &nodes);
    assert!(lab.network().dropped_packets(followers[0]).unwrap() > 0, "nothing was lost");
    // The other way round as well, on top of it: the leader hears neither.
    lab.network().block_inbound(leader, followers[0]).unwrap();
    run_under_load(&mut lab, &nodes);
    load.stop();
    lab.finish();
}

#[test]
fn leader_without_responses_steps_down() {
    let mut lab = Lab::form(Plan::NETWORKS);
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
fn regions_connected_through_a_third_keep_working() {
    let mut lab = Lab::form(Plan::NETWORKS);
    let leader = lab.leader();
    let followers = lab.others(leader);
    let bridge = followers[0];
    let far = followers[1];
    lab.network().cut(leader, far).unwrap();
    let load = lab.load_at(&[leader, bridge]);
    let nodes = lab.running();
    run_under_load(&mut lab, &nodes);
    assert!(lab.network().dropped_packets(far).unwrap() > 0, "nothing was cut");
    load.stop();
    // The one that both reach gets the leadership without a command, and every node has everything
    // despite the cut.
    let id = lab.sites[bridge].id().unwrap().to_owned();
    lab.status_when(far, "a leader that it reaches", |status| status.leader.as_ref() == Some(&id));
    lab.revoke_until_acknowledged(far);
    let last = lab.revoke_until_acknowledged(leader);
    lab.status_when(far, "all of it", |status| status.applied >= Some(last));
    lab.finish();
}

#[test]
fn preferred_leader_behind_a_broken_link_hands_over() {
    let preferred = 0;
    let far = 1;
    let bridge = 2;
    let mut lab = Lab::prepare(Plan { networks: true, ..Plan::PRODUCT }, NO_ISSUER, None);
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
    let mut lab = Lab::form(Plan::NETWORKS);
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
    let lab = Lab::form(Plan::NETWORKS);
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
    let mut lab = Lab::form(Plan::NETWORKS);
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
