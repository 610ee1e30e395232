//! `status`: text for people, a stable object for programs, and when it says "degraded".

use exequatur_consensus::consensus::control::{NodeState, ViewState, ViewStatus, VoterCheck};
use exequatur_core::time::UnixTime;
use serde_json::json;

use super::service::Service;

const TABLE: &str = "\
REGION      MACHINE  NODE              ROLE     LAG  SEEN   BUILD  LEVELS  ADDRESS
ap-south    -        0000000000000004  learner  -    -      -      -       -
eu-central  -        0000000000000001  leader   0    0.1 s  0.1.0  1-2     eu-central.example:8445
us-east     -        0000000000000002  voter    0    0.1 s  0.1.0  1-2     us-east.example:8445
us-west     -        0000000000000003  voter    40   0.1 s  0.1.0  1-2     us-west.example:8445
";

#[test]
fn text_output_is_a_table() {
    let service = Service::local();
    let text = service.run(&["status"]).done();
    let head = "\
federation   000102030405060708090a0b0c0d0e0f, epoch 1, level 1
answered by  0000000000000001 (eu-central), leader in term 7
leader       0000000000000001 (eu-central)
log          last 120, committed 119, applied 118, snapshot 100, purged -
ledger time  ";
    assert!(text.contains(head), "{text}");
    assert!(text.contains(TABLE), "{text}");
    assert!(text.contains("\nrevocations  known up to 1.2 s ago: fresh\n"), "{text}");
    let policy = format!("\npolicy       {}, version 3\n", "04".repeat(32));
    assert!(text.contains(&policy), "{text}");
    let tables = "\ntables       tokens 75 % full (us-east); the others below 10 %\n";
    assert!(text.contains(tables), "{text}");
    let log = "\naudit log 0000000000000001 (eu-central): 1200 records anchored ";
    assert!(text.contains(log) && text.contains(" s ago, 1190 witnessed\n"), "{text}");
    let tail = "\
node 0000000000000004 (ap-south) does not follow: its disk is full
the ledger keeps its quorum without any one region: yes
warning: the clock of us-east is 31 s slow
";
    assert!(text.ends_with(tail), "{text}");
    assert!(service.records().is_empty(), "looking is not recorded");
}

#[test]
fn json_output_has_stable_names() {
    let service = Service::local();
    let replicated_time = service.cluster.status.lock().unwrap().replicated_time.seconds();
    let shown = service.run(&["status", "--output", "json"]).json();
    let known = |node: &str, region: &str, matched_index: Option<u64>, problem: Option<&str>| {
        json!({
            "node": node, "machine": null, "region": region, "voter": true,
            "address": format!("{region}.example:8445"), "matched_index": matched_index,
            "last_seen_ms": 140, "build": "0.1.0", "levels": { "lowest": 1, "highest": 2 },
            "problem": problem,
        })
    };
    let nodes = json!([
        known("0000000000000003", "us-west", Some(80), None),
        known("0000000000000001", "eu-central", None, None),
        known("0000000000000002", "us-east", Some(120), None),
        {
            "node": "0000000000000004", "machine": null, "region": "ap-south", "voter": false,
            "address": null, "matched_index": null, "last_seen_ms": null, "build": null,
            "levels": null, "problem": "its disk is full",
        },
    ]);
    let logs = json!([{
        "region": "eu-central", "log": "0000000000000001", "anchored": 1_200,
        "anchored_at": 1_800_000_000_u64, "root": "05".repeat(32), "witnessed": 1_190,
    }]);
    let mut expected = json!({
        "cluster": "000102030405060708090a0b0c0d0e0f",
        "epoch": 1,
        "node": "0000000000000001",
        "machine": null,
        "region": "eu-central",
        "state": "leader",
        "term": 7,
        "leader": "0000000000000001",
        "level": 1,
        "last_log_index": 120,
        "committed_index": 119,
        "applied_index": 118,
        "snapshot_index": 100,
        "purged_index": null,
        "replicated_time": replicated_time,
        "state_digest": "03".repeat(32),
        "policy": "04".repeat(32),
        "policy_version": 3,
        "audit_logs": logs,
        "nodes": nodes,
        "tables": [{ "table": "tokens", "region": "us-east", "rows": 3, "limit": 4 }],
        "quorum_without_any_region": true,
        "failover": {},
        "stage": "regions",
        "view": { "state": "fresh", "age_ms": 1250, "local_seconds_left": null },
        "warnings": ["the clock of us-east is 31 s slow"],
        "degraded": [],
        "drill": null, "regions": [], "faults": [], "agreements": [], "configuration": null,
        "transmitters": [], "logout_clients": [], "archives": [],
    });
    // One macro with all members would exceed the compiler's recursion limit.
    let rest = json!({
        "borders": [], "signing_keys": [], "last_drill": null, "next": null, "next_step": null,
        "balancer_proofs": {},
        "backup": null,
        "stand_in_ends": [],
        "traffic": null,
        "lockouts": [],
        "provider_subjects_until": {},
        "erasures": {
            "unsent": 0, "unsent_since": null, "fault": null, "regions": [],
        },
    });
    expected.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
    assert_eq!(shown, expected);
}

#[test]
fn machine_loss_tolerance_is_shown_only_if_checked() {
    let service = Service::local();
    let leader = service.cluster.status.lock().unwrap().leader;
    for (leader, check, problem, expected) in [
        (leader, VoterCheck::Done, None, "yes"),
        (leader, VoterCheck::Done, Some("its disk is full"), "NO"),
        (leader, VoterCheck::NotDone, None, "not checked"),
        (leader, VoterCheck::Changing, None, "not checked, because the voters change"),
        (None, VoterCheck::NotDone, None, "NO"),
    ] {
        {
            let mut status = service.cluster.status.lock().unwrap();
            status.nodes.iter_mut().for_each(|node| node.region = "eu-central".to_owned());
            status.nodes[0].problem = problem.map(str::to_owned);
            status.state = NodeState::Follower;
            status.leader = leader;
            status.voter_check = check;
        }
        let answer = service.run(&["status"]);
        let line = format!("\nthe ledger keeps its quorum without any one machine: {expected}\n");
        assert!(answer.out.contains(&line), "{}", answer.out);
        if expected == "yes" {
            answer.done();
        } else {
            answer.failed(4);
        }
    }
}

#[test]
fn degraded_federation_exits_with_code_4() {
    let service = Service::local();
    {
        let mut status = service.cluster.status.lock().unwrap();
        status.leader = None;
        status.survives_any_region = false;
        status.replicated_time = UnixTime::from_seconds(1_700_000_000);
        status.view = Some(ViewStatus {
            age_ms: Some(61_000),
            state: ViewState::Local,
            local_seconds_left: Some(3_539),
        });
        status.warnings = vec!["\u{1b}[2J".to_owned()];
    }
    let answer = service.run(&["status"]);
    let expected = "error: the federation is degraded: no leader: revocations and other proposals wait; \
                the loss of one region or machine can stop the federation; the newest time in the \
                ledger is over 2 minutes old: the node receives nothing new, or a clock is wrong; the node's \
                revocation data is too old: it neither issues nor accepts border grants\n";
    assert_eq!(answer.failed(4), expected);
    assert!(answer.out.contains("\nleader       none known\n"), "{}", answer.out);
    let view = "\nrevocations  known up to 61.0 s ago: local for 59 min more\n";
    assert!(answer.out.contains(view), "{}", answer.out);
    assert!(answer.out.contains("the ledger keeps its quorum without any one region: NO\n"));
    assert!(!answer.out.contains('\u{1b}'), "a text of another node does not steer the terminal");
    let answer = service.run(&["status", "--output", "json"]);
    answer.failed(4);
    assert_eq!(
        answer.json()["degraded"],
        json!(["no_leader", "reduced_survival", "stale", "stale_view"])
    );
}
