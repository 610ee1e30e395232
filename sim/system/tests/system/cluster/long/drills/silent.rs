//! The drill in which a region falls silent: the others notice it, and the silence ends whatever fails.

use exequatur_lab::{
    cluster::{Plan, TestLab, http::get, wait_until},
    harness::postgres::database,
};
use exequatur_testkit::wait::retry;
use serde_json::Value;

use super::{
    super::{
        super::{
            revocation::{OF_PERSON, World},
            stand_in,
        },
        alerts::prometheus::MetricsSample,
    },
    HOME, passed, signed_report, start,
};

const STAND_IN: usize = 1;
const THIRD: usize = 2;
const SILENT: [&str; 4] = ["region-loss", "--silent", "--for", "20m"];

/// Gives the first region a stand-in that takes over without an operator.
pub(crate) fn with_failover(lab: &TestLab) {
    stand_in::prepare(lab);
    lab.edit(HOME, |text| {
        text.replacen("\n[listen]", "failover = { after = \"10s\" }\n\n[listen]", 1)
    });
}

/// Waits until the ledger has the region's `failover`.
pub(crate) fn wait_for_automatic_failover(world: &World) {
    retry("automatic failover", || {
        let plan = [&["drill", "start", "--dry-run"][..], &SILENT].concat();
        let said = world.lab.sites[HOME].exequatur(&plan);
        if said.out.contains("the other regions evacuate it") { Ok(()) } else { Err(said) }
    });
}

fn wait_for_stand_in(world: &World) {
    retry("a token of the stand-in", || {
        let answer = world.ask_stand_in("ada", "eu-central");
        if answer.status == 200 { Ok(()) } else { Err(Box::new(answer)) }
    });
}

/// Waits until the stand-in no longer serves, and a machine of the region does.
fn wait_for_return(world: &World, machine: usize) {
    wait_until("the return", || {
        world.ask_stand_in("ada", "eu-central").error_id() == "stand_in_not_asked"
    });
    world.exchange(machine, "ada");
}

fn require_refusals(world: &World, machine: usize) {
    wait_until("a refusal", || {
        world.try_exchange(machine, "ada", 60).error_id() == "region_out_of_service"
    });
    // The balancer asks for the second one, and must take the silence for a loss.
    for path in ["/jwks", "/in-service"] {
        assert_eq!(world.get_public(machine, path).unwrap().status, 503, "{path}");
    }
}

fn criterion<'r>(report: &'r Value, name: &str) -> &'r Value {
    report["criteria"]
        .as_array()
        .unwrap()
        .iter()
        .find(|criterion| criterion["name"] == name)
        .unwrap()
}

#[test]
fn the_others_evacuate_a_silent_region_and_it_returns_whatever_fails() {
    let url = database("silent_drill");
    let mut world = World::start(Plan::PRODUCT, Some(&url), |lab| {
        with_failover(lab);
        // Otherwise the first exchange degrades the health check `logouts`, which is an alert.
        for node in [HOME, STAND_IN] {
            lab.edit(node, |text| {
                text.replace("logout_audience = [", "logout_audience = [\"gateway\", ")
            });
        }
    });
    let second = world.lab.add_machine(&url);
    world.lab.start(second);
    world.exchange(second, "ada");
    wait_for_automatic_failover(&world);
    let nodes = [HOME, second, STAND_IN, THIRD].map(|node| world.lab.addresses(node));

    // The region has the leader, and another machine runs the drill.
    let report = passed(|| {
        world.lab.hand_over(HOME);
        start(&world.lab.sites[second], &SILENT);
        require_refusals(&world, HOME);
        require_refusals(&world, second);
        wait_for_stand_in(&world);
        for node in &nodes {
            retry("the drill on the status page", || {
                let page = get(node.operations, "/").unwrap().body;
                if page.contains("the region is silent on purpose") { Ok(()) } else { Err(page) }
            });
        }
        retry("no alert for a region that is silent", || {
            let before = MetricsSample::scrape(&nodes);
            require_refusals(&world, HOME);
            let now = MetricsSample::scrape(&nodes);
            if now.highest("exequatur_region_silent_seconds") < 15.0 {
                return Err("the view of revocations may still be fresh".to_owned());
            }
            now.fires(&before, ".+", &[]).map_err(|fired| {
                let checks = nodes.map(|node| node.readiness().json.to_string());
                format!("{fired}\n{}", checks.join("\n"))
            })
        });
        world.lab.sites[second].exequatur(&["drill", "stop"]).done();
        wait_for_return(&world, HOME);
        signed_report(&world.lab.sites[second])
    });
    for name in ["noticed_s", "evacuated_s", "served_s"] {
        assert!(criterion(&report, name)["value"].is_number(), "{name}: {report:#}");
    }
    assert_eq!(report["live"]["silence"]["failover_after_s"], 10, "{report:#}");
    let records = [STAND_IN, THIRD]
        .map(|node| world.lab.sites[node].exequatur(&["audit", "show", "--last", "500"]).done());
    assert!(records.concat().contains("eu-central has not answered for"), "{records:?}");

    // The machine that runs the drill is lost, so the other one's lease ends.
    start(&world.lab.sites[second], &SILENT);
    wait_for_stand_in(&world);
    world.lab.kill(second);
    wait_for_return(&world, HOME);
    world.lab.start(second);
    world.lab.finish();
}

#[test]
fn a_silence_ends_in_time_or_for_a_revocation_but_a_real_loss_does_not() {
    let mut world = World::form_with(Plan::PRODUCT, with_failover);
    world.exchange(HOME, "grace");
    wait_for_automatic_failover(&world);
    let short = ["region-loss", "--silent", "--for", "25s"];

    start(&world.lab.sites[HOME], &short);
    require_refusals(&world, HOME);
    let report = signed_report(&world.lab.sites[HOME]);
    assert_eq!(report["live"]["ended_because"], "over", "{report:#}");
    wait_for_return(&world, HOME);

    // A block must not wait for the end of the drill, while the stand-in serves the person.
    start(&world.lab.sites[HOME], &SILENT);
    wait_for_stand_in(&world);
    world.operate(HOME, "grace", &[&OF_PERSON[..], &["--mode", "block", "--for", "1h"]].concat());
    let report = signed_report(&world.lab.sites[HOME]);
    assert_eq!(report["live"]["ended_because"], "revocation_waits", "{report:#}");
    wait_for_return(&world, HOME);

    start(&world.lab.sites[HOME], &short);
    world.lab.kill(HOME);
    let third = world.lab.addresses(THIRD);
    wait_until("the planned end", || {
        third.metrics().contains("drill=\"silent_region_loss\",other_region=\"eu-central\"} -")
    });
    wait_for_stand_in(&world);
    world.lab.start(HOME);
    wait_for_return(&world, HOME);
    assert_eq!(signed_report(&world.lab.sites[HOME])["verdict"], "aborted");
    world.lab.finish();
}

#[test]
fn without_automatic_failover_a_silent_drill_waits_for_the_command_that_it_names() {
    let world = World::form_with(Plan::PRODUCT, stand_in::prepare);
    let report = passed(|| {
        let said = start(&world.lab.sites[HOME], &SILENT);
        let (_, command) = said.split_once("an operator of us-east runs `exequatur ").unwrap();
        let command: Vec<&str> = command.split_once('`').unwrap().0.split(' ').collect();
        require_refusals(&world, HOME);
        assert_eq!(world.ask_stand_in("ada", "eu-central").error_id(), "stand_in_not_asked");
        let early = world.lab.sites[HOME].exequatur(&["region", "return", "eu-central"]);
        assert!(early.refused(3).contains("is silent in a drill"));
        world.lab.sites[STAND_IN].exequatur(&command).done();
        wait_for_stand_in(&world);
        let home = &world.lab.sites[HOME];
        home.exequatur(&["drill", "stop"]).done();
        wait_for_return(&world, HOME);
        signed_report(home)
    });
    assert!(criterion(&report, "evacuated_s")["requirement"].to_string().contains("An operator"));
    world.lab.finish();
}
