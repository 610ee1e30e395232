//! A region of three machines: operators know them by name, and get the figures of all from each.

use exequatur_lab::{
    cluster::{Plan, TestLab, http::get, wait_until},
    harness::{files::CLIENT, postgres::database, site::CommandOutput},
};
use exequatur_testkit::wait::retry;
use serde_json::{Value, json};

use super::{
    super::{revocation::World, stand_in},
    drills::{lacks_only_a_probe, passed, signed_report},
};

fn name(lab: &TestLab, machine: usize, name: &str) {
    lab.edit(machine, |text| {
        text.replace("[cluster]\n", &format!("[cluster]\nname = \"{name}\"\n"))
    });
}

fn run(world: &World, machine: usize, words: &[&str]) -> CommandOutput {
    world.lab.sites[machine].exequatur(words)
}

fn id(world: &World, machine: usize) -> String {
    world.lab.sites[machine].id().unwrap().to_owned()
}

/// Waits until a machine's status has all of these texts.
fn status_with(world: &World, machine: usize, texts: &[&str]) -> CommandOutput {
    retry(&texts.join(" and "), || {
        let said = run(world, machine, &["status"]);
        if texts.iter().all(|text| said.out.contains(text)) { Ok(said) } else { Err(said) }
    })
}

fn page_with(world: &mut World, machine: usize, texts: &[&str]) {
    let address = world.lab.addresses(machine).operations;
    retry(&texts.join(" and "), || {
        let page = get(address, "/").unwrap().body;
        if texts.iter().all(|text| page.contains(text)) { Ok(()) } else { Err(page) }
    });
}

/// Returns a federation of three regions, and the machines `eu-1`, `eu-2` and `eu-3` of the first. Only
/// `eu-1` votes.
fn federation(database_name: &str) -> (World, [usize; 3]) {
    let url = database(database_name);
    let mut world = World::start(Plan::PRODUCT, Some(&url), |lab| {
        stand_in::prepare(lab);
        name(lab, 0, "eu-1");
    });
    let [second, third] = ["eu-2", "eu-3"].map(|its_name| {
        let machine = world.lab.add_machine(&url);
        name(&world.lab, machine, its_name);
        world.lab.start(machine);
        machine
    });
    for machine in [0, second, third] {
        wait_until("three healthy machines", || {
            let said = run(&world, machine, &["status"]);
            said.code == Some(0) && said.out.contains("answers from 3 of 3 nodes")
        });
    }
    (world, [0, second, third])
}

/// Lets a machine's file no longer release the domain of an address, and tries that.
fn begin_shadow(world: &World, machine: usize) {
    world.lab.edit(machine, |text| text.replace("claims = [\"email_domain\"]", "claims = []"));
    let said = run(world, machine, &["apply", "--shadow", "--yes"]);
    assert!(said.out.contains("in force on 3 of 3"), "{said:?}");
}

#[test]
fn a_trial_has_the_figures_of_all_machines_and_a_dead_one_keeps_its_name() {
    let (mut world, [first, second, third]) = federation("names_trial");
    let metrics = world.lab.addresses(second).metrics();
    let info =
        format!("exequatur_machine_info{{machine=\"eu-2\",node_id=\"{}\"}} 1", id(&world, second));
    assert!(metrics.contains(&info), "{metrics}");

    begin_shadow(&world, first);
    status_with(&world, first, &["nothing was compared", "next: exequatur status  (again"]);
    for machine in [second, second, second, third, third] {
        world.exchange(machine, "ada");
    }
    let total = "in the region, both have decided 5 requests: 0 on eu-1, 3 on eu-2, 2 on eu-3";
    for machine in [first, second, third] {
        let difference = "       5  `email_domain` would no longer be released";
        status_with(&world, machine, &[total, difference, "next: exequatur apply"]);
    }
    page_with(&mut world, first, &[total, "differences in these requests: 5", "<td>eu-3</td>"]);

    // The machine has no vote, so only its silence degrades the federation.
    world.lab.kill(third);
    let partial = "both have decided at least 3 requests";
    let missing = "figures are missing: eu-3 did not answer";
    let next = "next: exequatur status  (on eu-3 in eu-central:";
    let said = status_with(&world, first, &["eu-3 does not answer", partial, missing, next]);
    assert!(said.refused(4).contains("a machine does not answer"));

    // These nodes have never heard from the dead machine.
    for machine in [second, 1] {
        world.lab.stop(machine);
        world.lab.start(machine);
        status_with(&world, machine, &["eu-3 does not answer"]).refused(4);
    }
    status_with(&world, first, &["figures are missing: eu-2 counts only since its last start"]);
    let shown = run(&world, second, &["status", "--output", "json"]).out;
    let shown: Value = serde_json::from_str(&shown).unwrap();
    let mut nodes = shown["nodes"].as_array().unwrap().iter();
    let dead = nodes.find(|node| node["node"] == id(&world, third)).unwrap();
    assert_eq!([&shown["machine"], &dead["machine"]], ["eu-2", "eu-3"], "{shown:#}");

    let remove = |name| run(&world, first, &["node", "remove", name, "--yes-permanently", name]);
    assert!(remove("eu-9").refused(3).contains("no machine is known as `eu-9`"));
    assert!(remove("eu-2").refused(3).contains("answers"));
    wait_until("the removal", || remove("eu-central/eu-3").code == Some(0));
    let said = status_with(&world, first, &["answers from 2 of 2 nodes"]);
    assert!(!said.out.contains("eu-3"), "{said:?}");
    world.lab.pass_gate(first);
    world.lab.finish();
}

#[test]
fn a_machine_and_its_replacement_with_the_same_name_stay_apart() {
    let url = database("names_twins");
    let mut world = World::single_region(&url);
    world.lab.grow(&url, 3, |lab, machine| name(lab, machine, &format!("pod-{machine}")));
    let leader = world.lab.leader();
    let [next, other] = world.lab.others(leader)[..] else { panic!("there are three machines") };
    wait_until("a transfer of the leadership", || {
        let to = format!("pod-{next}");
        run(&world, leader, &["node", "drain", "--leadership-only", "--to", &to]);
        world.lab.status(next).is_some_and(|status| status.leads())
    });

    let old = id(&world, other);
    world.lab.kill(other);
    world.lab.sites[other].move_state_aside();
    world.lab.sites[other].init();
    world.lab.start(other);
    world.lab.pass_gate(next);
    let pod = format!("pod-{other}");
    let replaced =
        format!("node {old} ({pod}) does not answer, and another machine has joined since");
    status_with(&world, next, &[&replaced]);
    let said = run(&world, next, &["node", "remove", &pod, "--yes-permanently", &pod]).refused(3);
    assert!(said.contains(&old) && said.contains(&id(&world, other)), "{said}");
    world.lab.finish();
}

/// Returns each machine of a report with the token requests that it has refused, and its gap.
fn refusals(report: &Value) -> Value {
    let machines = report["live"]["machines"].as_array().unwrap().iter();
    let mut machines: Vec<_> =
        machines.filter(|machine| machine["is_of_stand_in"] != true).collect();
    machines.sort_by_key(|machine| machine["machine"].as_str());
    machines.iter().map(|of| json!([of["machine"], of["refused"], of["gap"]])).collect()
}

/// Sends token requests to a machine until it has refused so many because of a drill.
fn be_refused(world: &World, machine: usize, count: usize) {
    for _ in 0..count {
        wait_until("a refusal", || {
            world.try_exchange(machine, "ada", 60).error_id() == "region_out_of_service"
        });
    }
}

#[test]
fn every_machine_shows_a_drill_and_its_report_counts_all_of_them() {
    let (mut world, [first, second, third]) = federation("names_drill");
    for machine in [first, second, third] {
        world.exchange(machine, "ada");
    }
    let start = |world: &World, machine, drill| {
        retry("room for the drill", || {
            let said = run(world, machine, &["drill", "start", drill, "--for", "20m"]);
            if said.code == Some(0) { Ok(said.out) } else { Err(said) }
        })
    };
    start(&world, second, "region-loss");
    for (machine, count) in [(first, 4), (second, 2), (third, 3)] {
        be_refused(&world, machine, count);
        let said = status_with(&world, machine, &["drill region_loss: ", " until 2", ", on eu-2;"]);
        assert!(!said.out.contains("next: exequatur region return"), "{said:?}");
    }
    wait_until("a token of the stand-in", || world.ask_stand_in("ada", "eu-central").status == 200);
    page_with(&mut world, third, &["<code>region_loss</code> runs in eu-central", ", on eu-2;"]);
    assert!(run(&world, first, &["drill", "stop"]).refused(3).contains("runs on eu-2"));
    run(&world, second, &["drill", "stop"]).done();
    let report = signed_report(&world.lab.sites[second]);
    let expected = json!([["eu-1", 4, null], ["eu-2", 2, null], ["eu-3", 3, null]]);
    assert_eq!(refusals(&report), expected, "{report:#}");
    assert_eq!(report["availability"][0]["failed"], 9, "{report:#}");
    assert_eq!(report["live"]["clients"][0]["client"], CLIENT, "{report:#}");
    assert!(lacks_only_a_probe(&report), "{report:#}");
    wait_until("the machine with the report", || {
        run(&world, third, &["drill", "report"]).err.contains("ran on eu-2")
    });

    // This evacuation leaves out one machine, and another one is dead.
    world.lab.kill(third);
    assert!(start(&world, first, "evacuation").contains("eu-2"));
    let texts = ["drill evacuation: ", "on eu-1; not started on eu-2", "not counting eu-3"];
    status_with(&world, second, &texts);
    be_refused(&world, first, 1);
    world.exchange(second, "ada");
    run(&world, first, &["drill", "stop"]).done();
    let report = signed_report(&world.lab.sites[first]);
    let expected = json!([["eu-1", 1, null], ["eu-2", 0, null], ["eu-3", 0, "silent"]]);
    assert_eq!(refusals(&report), expected, "{report:#}");
    assert_eq!(report["verdict"], "invalid", "{report:#}");
    assert!(report["invalid_because"].to_string().contains("every machine"), "{report:#}");
    assert!(report["not_tested"].to_string().contains("requests to eu-3"), "{report:#}");
    world.lab.start(third);
    world.lab.finish();
}

#[test]
fn the_other_machines_know_that_a_drill_has_stopped_the_leader() {
    let url = database("names_leader");
    let mut world = World::single_region(&url);
    world.lab.grow(&url, 3, |lab, machine| name(lab, machine, &format!("eu-{machine}")));
    world.lab.hand_over(0);
    wait_until("the name of the leader", || {
        let said = run(&world, 1, &["drill", "start", "leader-loss", "--dry-run"]);
        said.err.contains("(the leader is eu-0)")
    });
    wait_until("room for the drill", || {
        run(&world, 0, &["drill", "start", "leader-loss", "--for", "60s"]).code == Some(0)
    });
    let said =
        status_with(&world, 1, &["eu-0 does not answer", "drill leader_loss: ", ", on eu-0"]);
    assert!(!said.out.contains("node remove"), "{said:?}");
    assert!(run(&world, 1, &["drill", "report"]).refused(1).contains("still runs on eu-0"));
}

#[test]
fn the_report_of_a_lone_region_needs_no_signature() {
    let url = database("names_lone_report");
    let mut world = World::single_region(&url);
    world.lab.grow(&url, 3, |lab, machine| name(lab, machine, &format!("eu-{machine}")));
    let folder = world.lab.sites[0].path("drill");
    passed(|| {
        world.lab.hand_over(0);
        wait_until("room for the drill", || {
            run(&world, 0, &["drill", "start", "leader-loss", "--for", "5s"]).code == Some(0)
        });
        let said = retry("the report", || {
            let said = run(&world, 0, &["drill", "report", "--out", &folder.display().to_string()]);
            if matches!(said.code, Some(0 | 4)) { Ok(said.out) } else { Err(said) }
        });
        assert!(
            said.ends_with("not signed, because the federation has no other region\n"),
            "{said}"
        );
        serde_json::from_slice(&std::fs::read(folder.join("report.json")).unwrap()).unwrap()
    });
    assert!(folder.join("report.json").exists() && !folder.join("report.jwt").exists());
}
