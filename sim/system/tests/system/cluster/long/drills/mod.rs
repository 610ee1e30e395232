//! Drills on a running federation: they begin only where there is room for them, and end by themselves.

mod proof;
pub(super) mod silent;

use exequatur_lab::{
    cluster::{Plan, TestLab, http::exchange_of, wait_for, wait_until},
    harness::site::Site,
};
use exequatur_testkit::wait::retry;
use serde_json::Value;

use super::super::{revocation::World, stand_in};

const HOME: usize = 0;

/// Waits until the report of a node's last drill is signed, and returns it. Both commands that judge
/// it must succeed for the verdict `pass` only.
pub(super) fn signed_report(site: &Site) -> Value {
    let report = ["drill", "report", "--out", "drill", "--output", "json"];
    let said = retry("a signed report", || {
        let said = site.exequatur(&report);
        if said.out.contains("\"signed_by\":\"") { Ok(said) } else { Err(said) }
    });
    let report: Value =
        serde_json::from_slice(&std::fs::read(site.path("drill/report.json")).unwrap()).unwrap();
    let code = Some(if report["verdict"] == "pass" { 0 } else { 4 });
    assert_eq!(said.code, code, "{said:?}");
    let said =
        site.exequatur(&["audit", "verify", "drill/report.jwt", "--file", "drill/report.json"]);
    assert!(said.code == code && said.out.starts_with("signed by"), "{said:?}");
    report
}

/// Returns whether the loss of a region has met every criterion and control, and is `invalid` only
/// because it called no service.
pub(super) fn lacks_only_a_probe(report: &Value) -> bool {
    let are_met = |list: &str| report[list].as_array().unwrap().iter().all(|one| one["ok"] == true);
    let is_unproved = report["verdict"] == "invalid" && report["live"]["probe"].is_null();
    is_unproved && are_met("criteria") && are_met("controls")
}

/// Returns the report of a drill that has passed, or that [lacks only a probe](lacks_only_a_probe). A pause
/// of the machine rightly fails a drill, so it gets three attempts, as an operator would give it.
pub(super) fn passed(mut drill: impl FnMut() -> Value) -> Value {
    let mut others = Vec::new();
    for _ in 0..3 {
        let report = drill();
        if report["verdict"] == "pass" || lacks_only_a_probe(&report) {
            return report;
        }
        others.push(report);
    }
    panic!("no drill has passed: {:#}", Value::from(others));
}

/// Starts a drill as soon as there is room for it, and returns what the command says.
pub(super) fn start(site: &Site, words: &[&str]) -> String {
    retry("room for the drill", || {
        let said = site.exequatur(&[&["drill", "start"], words].concat());
        if said.code == Some(0) { Ok(said.out) } else { Err(said) }
    })
}

#[test]
fn region_stops_issuing_only_during_the_drill() {
    let mut world = World::form_product();
    let drill = |world: &World, words: &[&str]| {
        world.lab.sites[HOME].exequatur(&[&["drill"], words].concat())
    };
    let begin = |world: &World, length: &str| {
        let words = ["start", "evacuation", "--for", length];
        wait_until("room for the drill", || drill(world, &words).code == Some(0));
    };
    let issues = |world: &World| world.try_exchange(HOME, "ada", 60).status == 200;
    let recorded = |world: &World, why: &str| {
        let records = world.lab.sites[HOME].exequatur(&["audit", "show", "--last", "50"]).done();
        let why = format!("why={why}");
        records.lines().any(|r| r.contains("drill_ended") && r.contains(&why)).then_some(())
    };

    wait_until("a plan of the drill", || {
        drill(&world, &["start", "--dry-run", "evacuation", "--for", "1h"])
            .out
            .contains("may begin  yes")
    });
    assert!(issues(&world), "a plan changes nothing");
    let report = passed(|| {
        let before = world.exchange(HOME, "ada");
        begin(&world, "1h");
        let refused = world.try_exchange(HOME, "ada", 60);
        assert_eq!((refused.status, refused.error_id()), (503, "region_out_of_service"));
        wait_until("tokens of another region", || world.try_exchange(1, "ada", 60).status == 200);
        let said = drill(&world, &["start", "evacuation"]).refused(3);
        assert!(said.contains("a drill is in progress"), "{said}");
        let said = world.lab.sites[HOME].exequatur(&["status"]).out;
        assert!(said.contains("\ndrill evacuation: 35"), "{said}");
        assert!(world.is_active(HOME, &before), "issued tokens stay valid");
        assert_eq!(world.revoke_until_acknowledged(HOME, &before.token).status, 200);
        drill(&world, &["stop"]).done();
        assert!(issues(&world));
        drill(&world, &["stop"]).refused(3);
        signed_report(&world.lab.sites[HOME])
    });
    assert_eq!(report["drill"], "evacuation", "{report:#}");
    assert_eq!(report["lost"]["revocations"], 0, "{report:#}");

    begin(&world, "1s");
    wait_for("the end of the drill", || recorded(&world, "over"));
    assert!(issues(&world));
    assert_eq!(signed_report(&world.lab.sites[HOME])["verdict"], "invalid", "there was no request");

    begin(&world, "1h");
    let said = drill(&world, &["report", "--out", "early"]).refused(1);
    assert!(said.contains("has no figures: wait until"), "{said}");
    world.lab.kill(1);
    world.lab.kill(2);
    wait_for("the end of a drill that the federation no longer tolerates", || {
        recorded(&world, "no_leader")
    });
    let said = drill(&world, &["start", "--dry-run", "evacuation"]).refused(3);
    assert!(said.contains("no leader is known"), "{said}");
    world.lab.start(1);
    world.lab.start(2);
    world.lab.finish();
}

#[test]
fn leader_returns_by_itself_after_the_drill() {
    let mut lab = TestLab::form(Plan::PRODUCT);
    let leader = lab.leader();
    let [follower, other] = lab.others(leader)[..] else { panic!("there are three nodes") };
    let plan = ["drill", "start", "--dry-run", "leader-loss", "--for", "5s"];
    let said = lab.sites[follower].exequatur(&plan).refused(3);
    assert!(said.contains("this node is not the leader"), "{said}");
    lab.kill(other);
    wait_until("the leader to miss a voter", || {
        lab.hand_over(leader);
        let said = lab.sites[leader].exequatur(&plan);
        said.err.contains("without this node there would be no majority")
    });
    lab.start(other);
    let report = passed(|| {
        wait_until("room for the drill", || {
            lab.hand_over(leader);
            lab.sites[leader].exequatur(&plan).out.contains("may begin  yes")
        });

        let process = lab.node(leader).pid();
        let started =
            lab.sites[leader].exequatur(&["drill", "start", "leader-loss", "--for", "5s"]);
        assert!(started.done().contains("this node stops for 5 s"));
        wait_until("another leader", || lab.leader_among(&[follower, other]) != leader);
        wait_until("the node to come back", || {
            lab.sites[leader].exequatur(&["status", "--verbose"]).out.contains("follower")
        });
        assert_eq!(lab.node(leader).pid(), process);
        signed_report(&lab.sites[leader])
    });
    // A region that stayed signs the report, which says how long there was no leader.
    assert_eq!(report["drill"], "leader-loss", "{report}");
    assert_eq!(report["elected_s"].as_array().map(Vec::len), Some(1), "{report}");
    assert_eq!(report["lost"]["revocations"], 0, "{report}");
    lab.finish();
}

#[test]
fn only_real_failures_abort_a_drill_and_its_report_names_them() {
    let mut world = World::form_with(Plan::PRODUCT, stand_in::prepare);
    world.lab.stop(HOME);
    world.lab.run_with(HOME, &[("FAILPOINTS", "revoke-answer=panic")]);
    world.lab.start(HOME);
    let token = world.exchange(HOME, "ada").token;
    let global = world.sign(&world.claims("ada", "eu-central", 900));
    let site = &world.lab.sites[HOME];
    for drill in ["evacuation", "region-loss"] {
        start(site, &[drill, "--for", "20m"]);
        for _ in 0..30 {
            world.ask_until(HOME, "/token", &exchange_of(&global), |answer| {
                answer.error_id() == "region_out_of_service"
            });
        }
        for _ in 0..10 {
            world.ask_until(HOME, "/revoke", &[("token", &token)], |answer| {
                answer.error_id() == "internal_fault"
            });
        }
        let report = signed_report(site);
        assert_eq!([&report["drill"], &report["verdict"]], [drill, "aborted"], "{report:#}");
        let finding = report["criteria"][0]["finding"].as_str().unwrap();
        assert!(finding.contains(" with `internal_fault` in eu-central"), "{report:#}");
        assert!(!report["live"]["failures"].to_string().contains("out_of_service"), "{report:#}");
    }
    world.lab.finish();
}

#[test]
fn a_region_without_which_there_is_no_quorum_cannot_rehearse_its_loss() {
    let world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, stand_in::prepare);
    for options in [&[][..], &["--silent"]] {
        retry("the refusal", || {
            let start =
                [&["drill", "start", "region-loss", "--stand-in", "us-east"], options].concat();
            let said = world.lab.sites[HOME].exequatur(&start).refused(3);
            if said.contains("no quorum without this region") { Ok(()) } else { Err(said) }
        });
    }
    world.lab.finish();
}
