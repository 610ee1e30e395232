//! Nodes that cannot know whether they know every revocation. What is asserted of an answer is what
//! it says of itself, compared with when it was asked for: a slow machine makes no test fail.

use exequatur_lab::cluster::{
    TestLab,
    http::{Addresses, Answer, wall_seconds},
    pause, wait_for, wait_until,
};

/// The least that a failover allows on one machine.
const MAX_STALENESS: u64 = 3;
/// The header has whole seconds, and so has the clock of a test.
const ROUNDED: u64 = 1;

const REFUSE: &str = r#"
[revocation]
max_staleness = "3s"
on_stale      = "refuse"
"#;
const LOCAL: &str = r#"
[revocation]
max_staleness = "3s"
local_max     = "30s"
"#;

/// Forms a federation whose nodes use these settings, and returns it with their addresses.
fn form(settings: &str) -> (TestLab, Vec<Addresses>) {
    let (lab, addresses) = TestLab::form_serving(settings, |_| ());
    for node in &addresses {
        // Regions have acknowledged each other's keys too.
        wait_until("a ready node", || node.readiness().status == 200);
    }
    (lab, addresses)
}

/// Asks a node, and checks that it was not served with a view that is too old.
fn ask(node: &Addresses) -> Answer {
    let asked = wall_seconds();
    let answer = node.introspect();
    assert!(answer.status == 200 || answer.is_stale(), "{answer:?}");
    if answer.status == 200 {
        let as_of = answer.as_of().unwrap();
        assert!(as_of + MAX_STALENESS + ROUNDED >= asked, "asked at {asked}: {answer:?}");
    }
    answer
}

/// Waits until a node knows everything that was revoked before now.
fn wait_until_fresh(node: &Addresses) {
    let now = wall_seconds();
    wait_for("a fresh view", || node.introspect().as_of().filter(|as_of| *as_of > now));
}

#[test]
fn leader_without_quorum_becomes_stale_and_refuses() {
    let (mut lab, addresses) = form(REFUSE);
    let leader = lab.leader();
    let others = lab.others(leader);
    for other in &others {
        lab.node(*other).pause();
    }
    let cut_off = &addresses[leader];
    wait_until("a refusal", || ask(cut_off).is_stale());
    let exchange = cut_off.exchange();
    assert!(exchange.is_stale() && !exchange.header("retry-after").is_empty(), "{exchange:?}");
    assert_eq!(cut_off.get("/jwks").status, 200);
    assert_eq!(cut_off.get("/.well-known/oauth-authorization-server").status, 200);
    wait_until("/readyz to say so", || {
        let said = cut_off.readiness();
        // The region has no other node that could serve its keys.
        said.status == 200 && said.body.contains("too old")
    });
    let metrics = cut_off.metrics();
    for line in
        [r#"exequatur_view_state{state="stale"} 1"#, r#"exequatur_view_state{state="fresh"} 0"#]
    {
        assert!(metrics.contains(line), "{metrics}");
    }
    let status = lab.sites[leader].exequatur(&["status"]);
    assert!(status.refused(4).contains("revocation data is too old"));

    for other in &others {
        lab.node(*other).resume();
    }
    for node in &addresses {
        wait_until_fresh(node);
    }
    wait_until("a ready node", || !cut_off.readiness().body.contains("too old"));
    lab.finish();
}

#[test]
fn isolated_follower_refuses_while_the_majority_continues() {
    let (mut lab, addresses) = form(REFUSE);
    let leader = lab.leader();
    let [first, second] = lab.others(leader)[..] else { panic!("three nodes") };
    // The leader alone is gone: the others find another, well before their views are stale.
    lab.node(leader).pause();
    lab.leader_among(&[first, second]);
    for node in [first, second] {
        wait_until_fresh(&addresses[node]);
    }
    // Without a second one there is no leader at all.
    lab.node(second).pause();
    wait_until("a refusal", || ask(&addresses[first]).is_stale());
    lab.node(leader).resume();
    wait_until_fresh(&addresses[first]);
    lab.node(second).resume();
    for node in &addresses {
        wait_until_fresh(node);
    }
    lab.finish();
}

#[test]
fn local_mode_serves_for_a_reported_limited_time() {
    let (mut lab, addresses) = form(LOCAL);
    let cut_off = lab.others(lab.running()[0])[0];
    let others = lab.others(cut_off);
    for other in &others {
        lab.node(*other).pause();
    }
    let node = &addresses[cut_off];
    wait_until("local mode", || {
        let said = node.readiness();
        said.status == 200 && said.body.contains("1 more minute")
    });
    let local = node.introspect();
    assert!(local.status == 200 || local.is_stale(), "{local:?}");
    // The text is no token and is looked at: it is not refused unseen.
    let exchange = node.exchange();
    assert!(exchange.error_id() == "subject_token_malformed" || exchange.is_stale());
    let status = lab.sites[cut_off].exequatur(&["status"]);
    assert!(status.refused(4).contains("revocation data is too old"));

    wait_until("the end of local mode", || node.introspect().is_stale());
    assert!(node.exchange().is_stale());
    assert_eq!(node.get("/jwks").status, 200);
    for other in &others {
        lab.node(*other).resume();
    }
    wait_until_fresh(node);
    lab.finish();
}

#[test]
fn node_started_without_quorum_serves_no_client() {
    let (mut lab, addresses) = form(LOCAL);
    let others = lab.others(0);
    for other in &others {
        lab.node(*other).pause();
    }
    wait_until("local mode", || {
        let said = addresses[0].readiness();
        said.status == 200 && said.body.contains("more minute")
    });
    lab.kill(0);
    lab.start(0);
    let restarted = lab.addresses(0);
    let said = restarted.introspect();
    assert!(said.is_stale(), "a restart does not begin local mode again: {said:?}");
    wait_until("/readyz to say so", || {
        restarted.readiness().body.contains("since the node started")
    });
    for other in &others {
        lab.node(*other).resume();
    }
    wait_until_fresh(&restarted);
    lab.finish();
}

#[test]
fn resumed_node_does_not_answer_from_stale_state() {
    let (mut lab, addresses) = form(REFUSE);
    let sleeper = lab.others(lab.running()[0])[0];
    let others = lab.others(sleeper);
    let node = addresses[sleeper];
    wait_until("a fresh view", || ask(&node).status == 200);
    for stopped in [sleeper, others[0], others[1]] {
        lab.node(stopped).pause();
    }
    // The request waits at the paused node. When that node resumes, no other node can confirm its view.
    let asked = std::thread::spawn(move || node.introspect());
    let until = wall_seconds() + MAX_STALENESS + ROUNDED;
    while wall_seconds() <= until {
        pause();
    }
    assert!(!asked.is_finished(), "the node was not stopped");
    lab.node(sleeper).resume();
    let answer = asked.join().unwrap();
    assert!(answer.is_stale(), "{answer:?}");
    for other in &others {
        lab.node(*other).resume();
    }
    wait_until_fresh(&node);
    lab.finish();
}
