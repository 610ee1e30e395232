//! What changes something: arguments, answers, exit codes, records.

use exequatur_admin_api::model::{Overview, RegionOverview, RegionProgress};
use exequatur_consensus::consensus::control::ControlError;
use exequatur_lab::harness::cli::{exequatur, region::Region};
use exequatur_ledger::RegionState;
use serde_json::json;

use super::{
    memory::{in_service, node},
    service::Service,
};

const NODE: &str = "0000000000000003";

#[test]
fn each_command_runs_its_action_and_is_recorded() {
    let service = Service::local();
    let cases: [(&[&str], &str, &str); 9] = [
        (
            &["remove", NODE, "--yes-permanently", NODE],
            "remove 0000000000000003",
            "node 0000000000000003 is permanently removed\n",
        ),
        (&["drain", "--leadership-only"], "transfer_leader", "another voter leads now\n"),
        (
            &["drain", "--leadership-only", "--to", NODE],
            "transfer_leader 0000000000000003",
            "node 0000000000000003 leads now\n",
        ),
        (
            &["acknowledge-loss", NODE],
            "acknowledge_loss 0000000000000003",
            "the loss of data at node 0000000000000003 is no longer reported\n",
        ),
        (&["drain"], "drain", "the node is drained: it can be stopped\n"),
        (&["snapshot"], "snapshot", "a snapshot is written\n"),
        (&["raise-level", "2"], "raise_level 2", "feature level 2 is in force\n"),
        (
            &["evacuate", "eu-west", "--no-stand-in"],
            "set_region eu-west evacuated",
            "eu-west is evacuated, and no region stands in for it\n",
        ),
        // The double reports every region as in service.
        (
            &["return", "eu-west"],
            "set_region eu-west active",
            "eu-west is in service already, so nothing has changed: `exequatur status` shows whether it \
             answers\n",
        ),
    ];
    for (arguments, asked, message) in cases {
        assert_eq!(service.run(arguments).done(), message);
        assert_eq!(service.cluster.asked().last().map(String::as_str), Some(asked));
    }
    let records = service.records();
    assert_eq!(records.len(), 2 * cases.len());
    assert_eq!(records[4]["event"], "operator_acting", "{records:?}");
    assert_eq!((&records[1]["action"], &records[1]["target"]), (&json!("remove"), &json!(NODE)));
    assert_eq!(records[1]["outcome"], "done");
    let who = records[1]["operator"].as_str().unwrap();
    assert!(who == "unverified:test" || who.starts_with("login:"), "{who}");
}

#[test]
fn repeated_request_runs_once() {
    let service = Service::local();
    let id = "00112233445566778899aabbccddeeff";
    let arguments = ["acknowledge-loss", NODE, "--request-id", id, "--output", "json"];
    let first = service.run(&arguments).json();
    assert_eq!(first, json!({ "action": "acknowledge_loss", "node": NODE, "repeated": false }));
    assert_eq!(service.run(&arguments).json()["repeated"], true);
    assert_eq!(service.cluster.asked().len(), 1);
    let other = service.run(&["drain", "--leadership-only", "--to", NODE, "--request-id", id]);
    assert!(other.failed(1).contains("used for another request"), "{}", other.err);
    assert_eq!(service.records()[0]["request_id"], id);
}

#[test]
fn each_cause_has_its_exit_code() {
    let service = Service::local();
    let cases = [
        (
            ControlError::NotLeader { leader: Some(node(2)) },
            2,
            "node 0000000000000002 does: ask the leader",
        ),
        (ControlError::NoQuorum, 2, "too few voters can be reached"),
        (ControlError::InProgress, 2, "in progress"),
        (ControlError::Overloaded, 2, "try again later"),
        (ControlError::Local("the disk is full".to_owned()), 2, "the disk is full"),
        (ControlError::VoterRules("two regions are too few".to_owned()), 3, "two regions"),
        (ControlError::Unknown(node(3)), 3, "`exequatur status` lists the members"),
        (
            ControlError::LevelUnsupported { level: 2, nodes: vec![node(2), node(3)] },
            3,
            "update or remove 0000000000000002, 0000000000000003",
        ),
        (ControlError::NotNextLevel { current: 1, level: 3 }, 3, "levels rise one at a time"),
        (ControlError::Pending, 4, "an operator of another region asks for the same"),
    ];
    for (error, code, part) in cases {
        service.cluster.fail(error);
        let answer = service.run(&["remove", NODE, "--yes-permanently", NODE]);
        assert!(answer.failed(code).contains(part), "{}", answer.err);
        assert_eq!(answer.err.starts_with("pending: "), code == 4, "{}", answer.err);
        assert!(!answer.err.contains("--request-id"), "the outcome is known: {}", answer.err);
    }
}

const EVACUATED: &str = "ap-south is evacuated, and us-east stands in for it\nnot checked: whether the \
    balancer of ap-south sends it requests. `exequatur status` shows whether they arrive\n";

#[test]
fn evacuation_succeeds_only_when_the_stand_in_serves() {
    let service = Service::local();
    let evacuate = |progress: Vec<RegionProgress>| {
        *service.cluster.progress.lock().unwrap() = progress.into();
        service.cluster.fail(ControlError::Pending);
        service.region.run(&["region", "evacuate", "ap-south", "--stand-in", "us-east", "--yes"])
    };
    let waiting = || RegionProgress { is_waiting: true, ..in_service() };
    let evacuated = |unserved: Option<&str>| RegionProgress {
        state: RegionState::Evacuated,
        stand_in: Some("us-east".to_owned()),
        unserved: unserved.map(str::to_owned),
        ..in_service()
    };
    let stale = || evacuated(Some("us-east issues no tokens"));

    let said = evacuate(vec![waiting(), stale(), stale(), evacuated(None)]).done();
    assert_eq!(said, EVACUATED);
    assert_eq!(service.cluster.asked().len(), 1, "the request is sent once");

    let said = evacuate(vec![waiting(), stale()]);
    assert_eq!(said.out, "ap-south is evacuated, and us-east is its stand-in\n");
    assert!(said.failed(4).contains("users of ap-south: us-east issues no tokens"), "{}", said.err);

    let stands_in_for = vec!["eu-central".to_owned()];
    let said = evacuate(vec![waiting(), RegionProgress { stands_in_for, ..evacuated(None) }]);
    assert!(said.failed(4).contains("the users of `eu-central` get no tokens now"), "{}", said.err);

    let said = evacuate(vec![waiting(), in_service()]);
    assert!(said.failed(4).contains("the request has ended. Ask a second"), "{}", said.err);
}

#[test]
fn evacuation_uses_a_stand_in_that_the_node_learns_of_meanwhile() {
    let service = Service::local();
    let region = RegionOverview {
        region: "ap-south".to_owned(),
        stand_ins: vec!["us-east".to_owned()],
        ..RegionOverview::default()
    };
    let current = Overview { regions: vec![region], ..Overview::default() };
    *service.cluster.overviews.lock().unwrap() = [Overview::default(), current].into();
    let stand_in = Some("us-east".to_owned());
    let served = RegionProgress { state: RegionState::Evacuated, stand_in, ..in_service() };
    *service.cluster.progress.lock().unwrap() = [served].into();

    let said = service.region.run(&["region", "evacuate", "ap-south"]).done();
    assert_eq!(said, EVACUATED);
    let asked = service.cluster.asked();
    assert_eq!(asked.last().unwrap(), "set_region ap-south evacuated, stand-in us-east");
}

#[test]
fn an_older_copy_needs_no_evacuation_after_a_drill_has_handed_the_users_over() {
    let service = Service::local();
    let stand_in = Some("eu-central".to_owned());
    let served = RegionProgress { state: RegionState::Draining, stand_in, ..in_service() };
    let unserved = Some("its copy is out of date".to_owned());
    let outdated = RegionProgress { unserved, ..served.clone() };
    *service.cluster.progress.lock().unwrap() = [outdated, served].into();

    let said = service.run(&["evacuate", "ap-south", "--older-copy"]).done();
    assert!(said.starts_with("ap-south is in a drill, from which it returns by itself"), "{said}");
    assert!(said.contains("warning: it serves the copy of revision 1"), "{said}");
    assert_eq!(service.cluster.asked(), ["accept_older_copy ap-south"]);
}

#[test]
fn removal_needs_the_id_as_confirmation() {
    let service = Service::local();
    assert!(service.run(&["remove", NODE]).failed(1).contains("--yes-permanently <NODE>"));
    let other = service.run(&["remove", NODE, "--yes-permanently", "0000000000000004"]);
    let message = "error: `0000000000000003` is to be removed, but `--yes-permanently` names \
                `0000000000000004`: nothing was done\n";
    assert_eq!(other.failed(1), message);
    // What is not quite an id can only be a name.
    for wrong in ["3", "000000000000000G", "0000000000000000", "00000000000000AB"] {
        let answer = service.run(&["remove", wrong, "--yes-permanently", wrong]);
        assert!(answer.failed(3).contains("no machine is known as"), "{}", answer.err);
    }
    for wrong in ["eu 2", "eu-central/"] {
        let answer = service.run(&["remove", wrong, "--yes-permanently", wrong]);
        assert!(answer.failed(1).contains("16 hexadecimal digits"), "{}", answer.err);
    }
    assert!(service.cluster.asked().is_empty());
    let help = exequatur(["node", "remove", "--help"]).done();
    assert!(help.contains("A removed id can never return"), "{help}");
}

#[test]
fn tcp_access_is_authorised_by_certificate() {
    let service = Service::remote();
    assert!(service.run_as("alice", &["status"]).done().contains("epoch 1, level 1"));
    assert!(service.run_as("audit", &["status"]).done().contains("epoch 1, level 1"));
    assert_eq!(
        service.run_as("alice", &["drain"]).done(),
        "the node is drained: it can be stopped\n"
    );
    let refused = service.run_as("audit", &["drain", "--leadership-only"]);
    let message = "error: POST /v1/nodes/transfer-leader needs the role `responder` or `admin`, and this \
                   operator has `viewer`: ask an admin\n";
    assert_eq!(refused.failed(3), message);
    let stranger = service.run_as("server", &["drain"]);
    assert!(stranger.err.contains("broke") || stranger.err.contains("reached"), "{}", stranger.err);
    stranger.failed(2);
    let records = service.records();
    let events: Vec<_> = records.iter().map(|r| r["event"].as_str().unwrap()).collect();
    assert_eq!(events, ["operator_acting", "operator_acted", "operator_refused"]);
    assert_eq!(records[2]["operator"], "spiffe://test/operator/audit");
    assert_eq!(service.cluster.asked(), ["drain"]);
}

#[test]
fn unreachable_node_error_names_the_remedy() {
    let stopped = Region::new();
    for words in [&["status"][..], &["node", "drain"]] {
        let message = "error: nothing listens on `DIR/state/admin.sock`: start the node, or name its region file with `--config` or its state directory with `--state`. The node of an invited region listens once all regions have approved it\n";
        assert_eq!(stopped.without_directory(stopped.run(words).failed(2)), message);
    }
    let answer = exequatur(["status", "--address", "localhost:1"]);
    assert!(answer.failed(1).contains("--tls-certificate"), "{}", answer.err);
    let files = ["--tls-certificate", "/a.pem", "--tls-key", "/a.key", "--ca", "/ca.pem"];
    let remote = ["status", "--address", "localhost:1"];
    let answer = exequatur(remote.iter().chain(&files));
    assert!(answer.failed(1).contains("`/ca.pem` is not the PEM file"), "{}", answer.err);
    exequatur(["node", "drain", "--request-id", "x"]).failed(1);
}
