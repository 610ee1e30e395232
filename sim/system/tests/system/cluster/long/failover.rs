//! The first region is lost in each way that `reference/failover.md` names, or only seems to be. The second is its
//! stand-in.

use std::fs;

use exequatur_lab::{
    cluster::{Plan, TestLab, wait_until},
    harness::{files::REGIONS, process::Process, site::CommandOutput},
    postgres::PostgresServer,
};
use exequatur_testkit::wait::retry;
use serde_json::{Value, json};

use super::super::{revocation::World, stand_in::prepare};

const HOME: usize = 0;
const STAND_IN: usize = 1;
const THIRD: usize = 2;
const NAME: &str = REGIONS[HOME].name;
const PAGE: &str = include_str!("../../../../../../node/docs/operate/automatic-failover.md");

/// Gives the first region the two lines of the page, with the shortest time that it advises.
pub(super) fn turn_on(lab: &TestLab) {
    let line = PAGE
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with("failover"))
        .unwrap()
        .replace("15s", "10s");
    prepare(lab);
    lab.edit(HOME, |text| text.replacen("\n[listen]", &format!("{line}\n\n[listen]"), 1));
}

impl World {
    pub(super) fn region_command(&self, at: usize, verb: &str, options: &[&str]) -> CommandOutput {
        self.lab.sites[at].exequatur(&[&["region", verb, NAME], options].concat())
    }

    /// Waits until the status of a node shows the first region in this way, and returns that part.
    #[track_caller]
    pub(super) fn home_when(&self, at: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        retry(what, || {
            let said = self.lab.sites[at].exequatur(&["status", "--output", "json"]);
            let status: Value = serde_json::from_str(&said.out).unwrap_or_default();
            let home = status["regions"][HOME].clone();
            if holds(&home) { Ok(home) } else { Err(format!("{home:#}\n{}", said.err)) }
        })
    }

    pub(super) fn wait_until_ready_to_fail_over(&self, after: Option<u64>) {
        self.exchange(HOME, "ada");
        for at in [STAND_IN, THIRD] {
            self.home_when(at, "a stand-in that is ready", |home| {
                home["stand_in_faults"]["us-east"] == json!([])
                    && home["failover_after_seconds"].as_u64() == after
            });
        }
    }

    /// Waits until the stand-in serves although no operator has asked, and returns the reasons in the audit
    /// logs of both other regions.
    pub(super) fn wait_for_automatic_evacuation(&self) -> [String; 2] {
        self.home_when(THIRD, "an evacuation", |home| home["is_evacuated_automatically"] == true);
        wait_until("a token of the stand-in", || self.ask_stand_in("ada", NAME).status == 200);
        [STAND_IN, THIRD].map(|at| {
            let steps = self.acts(at, "_evacuation");
            let last = steps.last().unwrap();
            assert_eq!(last["operator"], "failover");
            assert_eq!(last["target"], "eu-central evacuated, stand-in us-east");
            last["reason"].as_str().unwrap().to_owned()
        })
    }

    /// Returns the first records of the actions whose names end in this way.
    pub(super) fn acts(&self, at: usize, ending: &str) -> Vec<Value> {
        let show = ["audit", "show", "--last", "1000", "--output", "json"];
        let shown: Value =
            serde_json::from_str(&self.lab.sites[at].exequatur(&show).done()).unwrap();
        let records = shown["records"].as_array().unwrap().iter().map(|shown| &shown["record"]);
        let begun = records.filter(|record| record["event"] == "operator_acting");
        begun
            .filter(|record| record["action"].as_str().unwrap().ends_with(ending))
            .cloned()
            .collect()
    }

    /// Returns the first region with one command, and checks that its users are served at home again.
    pub(super) fn return_home(&self) {
        self.region_command(THIRD, "return", &[]).done();
        self.exchange(HOME, "barbara");
        wait_until("the end of the stand-in", || {
            self.ask_stand_in("ada", NAME).error_id() == "stand_in_not_asked"
        });
    }

    /// Starts a command that waits for a second region, and waits until all regions show its request.
    fn begin_evacuation(&self, at: usize, options: &[&str]) -> Process {
        let words = [&["region", "evacuate", NAME, "--wait", "10m"], options].concat();
        let site = &self.lab.sites[at];
        let command = Process::start(&mut site.command(&words), &site.path("evacuate.log"));
        for node in self.lab.running() {
            self.home_when(node, "a request", |home| home["requests"][0]["by"] == REGIONS[at].name);
        }
        command
    }
}

#[test]
fn a_silent_region_that_has_led_is_evacuated_without_a_command_and_stays_out() {
    let mut world = World::form_with(Plan::PRODUCT, turn_on);
    world.wait_until_ready_to_fail_over(Some(10));
    world.lab.hand_over(HOME);
    world.lab.kill(HOME);
    for reason in world.wait_for_automatic_evacuation() {
        assert!(reason.starts_with("eu-central has not answered for "), "{reason}");
    }
    let said = world.region_command(THIRD, "return", &["--wait", "1s"]).refused(4);
    assert!(said.contains("the request has ended") && said.contains("start its nodes"), "{said}");

    world.lab.start(HOME);
    world.lab.settle();
    wait_until("a refusal at home", || {
        world
            .get_public(HOME, "/in-service")
            .is_ok_and(|said| said.error_id() == "region_out_of_service")
    });
    world.home_when(THIRD, "an answer of the region", |home| home["loss"].is_null());
    assert!(world.acts(HOME, "confirm_return").is_empty(), "an earlier request has ended");
    world.return_home();
    assert!(!world.acts(HOME, "confirm_return").is_empty());
    world.lab.finish();
}

#[test]
fn an_idle_region_is_evacuated_when_no_machine_has_the_database() {
    let server = PostgresServer::start_primary().unwrap();
    let mut world = World::start(Plan::PRODUCT, Some(&server.url()), turn_on);
    let second = world.lab.add_machine(&server.url());
    world.lab.start(second);
    world.exchange(second, "grace");
    world.wait_until_ready_to_fail_over(Some(10));

    // One machine is lost, and the other one answers.
    world.lab.kill(second);
    let said = world.region_command(THIRD, "evacuate", &["--wait", "15s"]).refused(4);
    assert!(said.contains("`eu-central` answers this node"), "{said}");

    server.stop().unwrap();
    for reason in world.wait_for_automatic_evacuation() {
        assert!(reason.contains("without its database"), "{reason}");
    }
    let said = world.region_command(THIRD, "return", &["--wait", "3s"]).refused(4);
    assert!(said.contains("without its database"), "{said}");
    server.start().unwrap();
    world.return_home();
}

#[test]
fn an_idle_region_is_evacuated_when_its_hsm_is_gone() {
    let world = World::form_with(Plan { hsm: true, ..Plan::PRODUCT }, turn_on);
    world.wait_until_ready_to_fail_over(Some(10));
    let [tokens, away] = ["softhsm2-tokens", "away"].map(|name| world.lab.sites[HOME].path(name));
    fs::rename(&tokens, &away).unwrap();
    for reason in world.wait_for_automatic_evacuation() {
        assert!(reason.contains("without its key store"), "{reason}");
    }
    world.region_command(THIRD, "return", &["--wait", "3s"]).refused(4);
    fs::rename(&away, &tokens).unwrap();
    world.return_home();
}

#[test]
fn one_operator_at_home_or_elsewhere_evacuates_a_region_without_its_database() {
    let server = PostgresServer::start_primary().unwrap();
    let world = World::start(Plan::PRODUCT, Some(&server.url()), prepare);
    world.wait_until_ready_to_fail_over(None);
    let stop_database = || {
        server.stop().unwrap();
        world.home_when(HOME, "the outage", |home| home["loss"]["cause"] == "database");
    };

    stop_database();
    let of_another = ["region", "evacuate", REGIONS[THIRD].name];
    let said = world.lab.sites[HOME].exequatur(&of_another).refused(2);
    assert!(said.contains("the audit log cannot record"), "{said}");
    let said = world.region_command(HOME, "evacuate", &[]).done();
    assert_eq!(said.lines().next(), Some("eu-central is evacuated, and us-east stands in for it"));
    assert_eq!(world.ask_stand_in("ada", NAME).status, 200);
    server.start().unwrap();
    world.return_home();
    wait_until("the record of the evacuation", || {
        let targets = world.acts(HOME, "set_region");
        targets.iter().any(|record| record["target"] == "eu-central evacuated, stand-in us-east")
    });

    stop_database();
    world.region_command(STAND_IN, "evacuate", &[]).done();
    assert_eq!(world.ask_stand_in("ada", NAME).status, 200);
    let reason = world.acts(THIRD, "confirm_evacuation").pop().unwrap()["reason"].to_string();
    assert!(reason.contains("without its database"), "{reason}");
    let home = world.home_when(THIRD, "the evacuation", |home| home["serves"] == false);
    assert_eq!(home["is_evacuated_automatically"], false);
}

/// The leader hears nothing of the first region, so the ledger has no reports of it.
#[test]
fn a_region_that_leads_and_drops_its_link_cannot_evacuate_another_alone() {
    let mut world = World::form_with(Plan::NETWORKS, |lab| {
        turn_on(lab);
        lab.edit(THIRD, |text| text.replace("[region]\n", "[region]\nprefer_leader = true\n"));
    });
    world.wait_until_ready_to_fail_over(Some(10));
    world.lab.hand_over(THIRD);
    world.lab.network().cut(THIRD, HOME).unwrap();
    world.home_when(STAND_IN, "a request", |home| home["requests"][0]["is_automatic"] == true);
    let said = world.region_command(THIRD, "evacuate", &["--wait", "20s"]).refused(4);
    assert!(said.contains("no second region has confirmed"), "{said}");
    world.lab.network().heal().unwrap();
    let home = world.home_when(STAND_IN, "no request", |home| home["requests"] == json!([]));
    assert_eq!(home["serves"], true);
    assert!(world.acts(STAND_IN, "_evacuation").is_empty());
    world.lab.finish();
}

#[test]
fn a_request_ends_with_its_command_and_two_operators_can_meet() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    world.wait_until_ready_to_fail_over(None);

    let mut command = world.begin_evacuation(THIRD, &[]);
    let said = world.region_command(STAND_IN, "return", &[]).refused(4);
    assert!(said.contains("Only the region that asks can withdraw"), "{said}");
    let said = world.region_command(THIRD, "return", &[]).done();
    assert!(said.contains("no request for its evacuation waits any longer"), "{said}");
    assert_eq!(command.ended().code(), Some(4), "{}", command.log());

    world.begin_evacuation(THIRD, &[]).kill();
    world.home_when(STAND_IN, "the end of the request", |home| home["requests"] == json!([]));
    world.lab.stop(HOME);
    let is_long = |home: &Value| home["loss"]["seconds"].as_u64() > Some(23);
    assert_eq!(world.home_when(STAND_IN, "a long silence", is_long)["serves"], true);

    // No node confirms an evacuation without a stand-in.
    let mut command = world.begin_evacuation(THIRD, &["--no-stand-in"]);
    world.region_command(STAND_IN, "evacuate", &["--no-stand-in"]).done();
    assert_eq!(command.ended().code(), Some(0), "{}", command.log());
    world.lab.start(HOME);
    world.return_home();
    world.lab.finish();
}

#[test]
fn the_only_region_says_why_it_cannot_be_evacuated() {
    let world = World::form_with(Plan { regions: 1, ..Plan::PRODUCT }, |_| ());
    let said = world.region_command(HOME, "evacuate", &[]).refused(3);
    assert!(said.contains("is the only region of its federation"), "{said}");
}
