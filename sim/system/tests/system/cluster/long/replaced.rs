//! Machines of a region that return empty, under a new id, as after the loss of a disk or a pod.

use std::fs;

use exequatur_lab::{
    cluster::{TestLab, wait_for, wait_until},
    harness::postgres::database,
};
use exequatur_platform::failpoints::ABSENCE_IS_SHORT;

use super::super::revocation::{TrackedToken, World};

/// Returns a region of several machines, and its database.
fn region(name: &str, machines: usize, prepare: impl Fn(&mut TestLab, usize)) -> (World, String) {
    let url = database(name);
    let mut world = World::single_region(&url);
    world.lab.grow(&url, machines, prepare);
    (world, url)
}

fn id(lab: &TestLab, machine: usize) -> String {
    lab.sites[machine].id().unwrap().to_owned()
}

fn return_empty(lab: &mut TestLab, machine: usize) {
    lab.sites[machine].move_state_aside();
    lab.sites[machine].init();
    lab.start(machine);
}

/// Returns a token that outlasts the test.
fn token(world: &World, machine: usize, person: &str) -> TrackedToken {
    world.exchange_token(machine, &world.sign(&world.claims(person, "eu-central", 900)))
}

fn revoked(world: &World, machine: usize, person: &str) -> TrackedToken {
    let issued = token(world, machine, person);
    assert_eq!(world.revoke_until_acknowledged(machine, &issued.token).status, 200);
    issued
}

/// Replaces every machine, the leader first. Each ends as soon as `may_go` returns for the last one.
fn replace_all(name: &str, may_go: impl Fn(&mut TestLab, usize)) {
    let (mut world, _) = region(name, 3, |_, _| ());
    let kept = token(&world, 0, "ada");
    let ended = revoked(&world, 0, "grace");
    let leader = world.lab.leader();
    for machine in [leader].into_iter().chain(world.lab.others(leader)) {
        // The gate of another machine can open a moment before the new one reports that it is ready.
        let was_ready = [0, 1, 2].map(|site| world.lab.addresses(site).readiness().status == 200);
        world.lab.kill(machine);
        for other in world.lab.running() {
            let said = world.lab.gate(other);
            assert_eq!(said.code, Some(4), "{said:?}");
            assert!(!said.out.contains("machine: yes"), "{said:?}");
            revoked(&world, other, "joan");
            let addresses = world.lab.addresses(other);
            if !was_ready[other] {
                wait_until("readiness without the absent machine", || {
                    addresses.readiness().status == 200
                });
            }
            assert_eq!(addresses.readiness().status, 200);
        }
        return_empty(&mut world.lab, machine);
        may_go(&mut world.lab, machine);
    }
    let mut ids = [0, 1, 2].map(|machine| id(&world.lab, machine));
    ids.sort();
    for machine in 0..3 {
        world.lab.pass_gate(machine);
        assert_eq!(world.lab.status(machine).unwrap().voters, ids);
        assert!(world.is_active(machine, &kept) && !world.is_active(machine, &ended));
        revoked(&world, machine, "joan");
    }
}

#[test]
fn machines_are_replaced_as_fast_as_the_gate_permits() {
    replace_all("replaced_gate", |lab, _| {
        wait_until("an open gate", || (0..3).any(|machine| lab.gate(machine).code == Some(0)));
    });
}

/// A `StatefulSet` knows only the readiness of the new pod.
#[test]
fn three_machines_are_replaced_as_fast_as_each_new_one_is_ready() {
    replace_all("replaced_ready", |lab, machine| {
        let addresses = lab.addresses(machine);
        wait_until("a ready machine", || addresses.readiness().status == 200);
    });
}

/// Exchanges the addresses at which two stopped machines listen for other nodes.
fn swap_addresses(lab: &TestLab, [one, other]: [usize; 2]) {
    let line = |machine: usize| {
        let text = fs::read_to_string(lab.sites[machine].path("region.toml")).unwrap();
        text.lines().find(|line| line.starts_with("peer ")).unwrap().to_owned()
    };
    let first = line(one);
    let second = line(other);
    lab.edit(one, |text| text.replace(&first, &second));
    lab.edit(other, |text| text.replace(&second, &first));
}

#[test]
fn voter_regains_its_vote_after_address_reuse() {
    let (mut world, url) = region("swapped", 3, |_, _| ());
    let lab = &mut world.lab;
    let voters = lab.status(0).unwrap().voters;
    for machine in [1, 2] {
        lab.stop(machine);
    }
    swap_addresses(lab, [1, 2]);
    for machine in [1, 2] {
        lab.start(machine);
    }
    lab.pass_gate(0);
    assert_eq!(lab.status(0).unwrap().voters, voters);

    // A new machine starts at the address of a voter that only restarts.
    let slow = 1;
    let new = lab.add_machine(&url);
    lab.fix_operations_port(new);
    lab.stop(slow);
    swap_addresses(lab, [slow, new]);
    lab.start(new);
    lab.pass_gate(new);
    let slow_id = id(lab, slow);
    assert_eq!(lab.status(new).unwrap().learners, std::slice::from_ref(&slow_id));
    lab.start(slow);
    lab.status_when(slow, "that it learns", |status| status.learners.contains(&slow_id));
    lab.pass_gate(slow);

    lab.kill(0);
    lab.status_when(slow, "its vote", |status| status.voters.contains(&slow_id));
    // The gate stays shut, because no machine has joined in place of the dead one.
    wait_until("voters that survive a further loss", || {
        lab.sites[slow].exequatur(&["status"]).out.contains("quorum without any one machine: yes")
    });
    lab.kill(2);
    revoked(&world, slow, "ada");
}

#[test]
fn the_id_of_a_replaced_machine_is_removed_without_an_operator() {
    let short = format!("{ABSENCE_IS_SHORT}=return");
    let (mut world, _) = region("absent", 3, |lab, machine| {
        if machine == 0 {
            lab.run_with(machine, &[("FAILPOINTS", &short)]);
        }
    });
    let old = id(&world.lab, 1);
    world.lab.kill(1);
    return_empty(&mut world.lab, 1);
    world.lab.status_when(0, "only the machines that exist", |status| {
        status.voters.len() == 3 && !status.voters.contains(&old) && status.learners.is_empty()
    });
    world.lab.finish();
}

/// Returns the command in the advice for voters that are permanently lost.
fn advised_command(text: &str) -> Option<String> {
    let (_, advice) = text.split_once("stop the node on every machine that remains, and run `")?;
    Some(advice.split_once("` on each")?.0.to_owned())
}

/// Returns the command on the line after the one that ends with these words.
#[track_caller]
fn command_after<'t>(text: &'t str, words: &str) -> &'t str {
    let found = text.lines().skip_while(|line| !line.ends_with(words)).nth(1);
    found.unwrap_or_else(|| panic!("no command after `{words}` in {text}"))
}

/// Returns the term, the entry and the id in the report of `recover`, if the node has a ledger.
fn log_end(report: &str) -> Option<(u64, u64, String)> {
    let words: Vec<&str> = report.lines().next()?.split(' ').collect();
    let ["node", id, "has", "the", "log", .., entry, "of", "term", term] = words[..] else {
        assert!(report.contains("choose the node of another machine"), "{report}");
        return None;
    };
    Some((term.parse().unwrap(), entry.parse().unwrap(), id.to_owned()))
}

/// Two of three voters return empty at their addresses. They never get the ledger. The fourth machine
/// has it, like a replacement that had caught up and had no vote yet.
#[test]
fn printed_advice_recovers_a_lost_quorum() {
    let (mut world, _) = region("advice", 4, |_, _| ());
    let kept = token(&world, 0, "ada");
    let ended = revoked(&world, 0, "grace");
    let lab = &mut world.lab;
    let lost_ids = lab.status(0).unwrap().voters[1..].to_vec();
    let lost: Vec<usize> = lost_ids.iter().map(|id| lab.number_of(id)).collect();
    lost.iter().for_each(|machine| lab.kill(*machine));
    let survivor = lab.running()[0];
    lost.iter().for_each(|machine| return_empty(lab, *machine));

    let remove = format!("exequatur node remove {0} --yes-permanently {0}", lost_ids[0]);
    let mut advice = Vec::new();
    for machine in [lost[0], lost[1], survivor] {
        let addresses = lab.addresses(machine);
        let site = &lab.sites[machine];
        if machine == survivor {
            // Its health check cannot tell this from one broken link, where a recovery would be wrong.
            let body = wait_for("a reason in /readyz", || {
                let body = addresses.readiness().body;
                body.contains("no leader is known: ").then_some(body)
            });
            assert!(
                body.contains("`exequatur status`") && !body.contains("exequatur recover"),
                "{body}"
            );
        } else {
            advice.push(wait_for("advice in /readyz", || {
                advised_command(&addresses.readiness().body)
            }));
        }
        advice.push(wait_for("advice in the status", || {
            advised_command(&site.shell("exequatur status").out)
        }));
        advice.push(advised_command(&site.shell(&remove).refused(2)).unwrap());
    }
    advice.dedup();
    let [recover] = &advice[..] else { panic!("{advice:?}") };

    // Other machines at the addresses of the lost voters are no majority.
    lab.stop(survivor);
    let report = lab.sites[survivor].shell(recover).done();
    for id in &lost_ids {
        assert!(report.contains(&format!("{id} (eu-central) cannot be reached")), "{report}");
    }
    lab.running().into_iter().for_each(|machine| lab.stop(machine));
    let reports = [0, 1, 2, 3].map(|machine| lab.sites[machine].shell(recover).done());
    let chosen = (0..4).max_by_key(|machine| log_end(&reports[*machine])).unwrap();

    let mut found = String::new();
    for machine in (0..4).filter(|machine| *machine != chosen) {
        assert!(reports[chosen].contains(&id(lab, machine)), "{}", reports[chosen]);
        let said =
            lab.sites[machine].shell(command_after(&reports[chosen], "and run there:")).done();
        let copy = said.lines().find_map(|line| line.strip_prefix("copy ")).unwrap();
        let from = copy.split(' ').next().unwrap();
        let to = copy.rsplit(' ').next().unwrap();
        fs::copy(lab.sites[machine].path(from), lab.sites[chosen].path(to)).unwrap();
        found = command_after(&said, "with the copies:").to_owned();
    }
    let said = lab.sites[chosen].shell(&found).refused(3);
    let found = command_after(&said, "permanently lost, run:");
    assert_eq!(found.matches("--lost").count(), lost_ids.len(), "{said}");
    let said = lab.sites[chosen].shell(found).done();
    assert!(said.contains("the leader gives them votes by itself"), "{said}");

    lab.start(chosen);
    (0..4).filter(|machine| *machine != chosen).for_each(|machine| lab.start(machine));
    for machine in 0..4 {
        world.lab.status_when(machine, "all machines", |status| {
            status.voters.len() == 3 && status.learners.len() == 1
        });
        world.lab.pass_gate(machine);
        assert!(world.is_active(machine, &kept) && !world.is_active(machine, &ended));
        revoked(&world, machine, "joan");
    }
}
