//! Machines that begin in a region where something is wrong, or that lose their place in it.

use std::{fs, process::Stdio};

use exequatur_lab::{
    cluster::{http::wall_seconds, pause, wait_until},
    harness::postgres::{database, execute, relayed_database},
};

use super::super::{clocks, revocation::World};

/// What `init` has made on a machine.
const MADE: [&str; 3] = ["keys.sealed", "cluster", "guard/node"];

#[test]
fn one_of_two_concurrent_machines_founds_the_region() {
    let url = database("twice");
    let mut world = World::single_region(&database("unused"));
    let both = [world.lab.add_files(&url), world.lab.add_files(&url)];
    let begun = both.map(|machine| {
        let mut init = world.lab.sites[machine].command(&["init"]);
        init.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    let mut founders = Vec::new();
    for (machine, child) in both.into_iter().zip(begun) {
        let output = child.wait_with_output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        if output.status.success() {
            founders.push(machine);
        } else {
            assert!(said.contains("copy or restore the key file and its passphrase"), "{said}");
            assert!(MADE.iter().all(|name| !world.lab.sites[machine].path(name).exists()));
        }
    }
    assert_eq!(founders.len(), 1, "one has the region's keys");
    world.lab.start(founders[0]);
    world.exchange(founders[0], "ada");
}

#[test]
fn mismatched_machine_creates_nothing_and_reports_why() {
    let (url, mut relay) = relayed_database("refused");
    let mut world = World::single_region(&url);
    let machine = world.lab.add_files(&url);
    world.lab.copy_keys(0, machine);
    let refused = |world: &World, why: &str| {
        let said = world.lab.sites[machine].exequatur(&["init"]).refused(1);
        assert!(said.contains(why), "{said}");
        assert!(!world.lab.sites[machine].path("cluster").exists(), "{why}");
    };
    refused(&world, "which is not running: start it");
    relay.close();
    refused(&world, "nothing listens at");
    relay.open().unwrap();
    world.lab.start(0);
    world.exchange(0, "ada");

    let strange = World::single_region(&database("strange"));
    for file in ["keys.sealed", "passphrase"] {
        let [own, kept] = [file.to_owned(), format!("{file}.kept")]
            .map(|name| world.lab.sites[machine].path(&name));
        fs::rename(&own, kept).unwrap();
        fs::copy(strange.lab.sites[0].path(file), own).unwrap();
    }
    refused(&world, "cannot decrypt the region's secrets");
    for file in ["keys.sealed", "passphrase"] {
        let [own, kept] = [file.to_owned(), format!("{file}.kept")]
            .map(|name| world.lab.sites[machine].path(&name));
        fs::rename(kept, own).unwrap();
    }
    world.lab.sites[machine].init();
    world.lab.start(machine);
    world.exchange(machine, "grace");
}

#[test]
fn a_removed_machine_ends_and_joins_again_as_a_new_node() {
    let url = database("removed");
    let mut world = World::single_region(&url);
    world.lab.start(0);
    world.exchange(0, "ada");
    for _ in 0..2 {
        let machine = world.lab.add_machine(&url);
        world.lab.start(machine);
    }
    let three = "three voters";
    world.lab.status_when(0, three, |status| status.voters.len() == 3);
    let leader = world.lab.leader();
    let gone = world.lab.others(leader)[0];
    let id = world.lab.sites[gone].id().unwrap().to_owned();
    let remove = ["node", "remove", &id, "--yes-permanently", &id];
    world.lab.sites[leader].exequatur(&remove).done();
    let ended = world.lab.node(gone).ended();
    let log = world.lab.node(gone).log();
    assert_eq!(ended.code(), Some(1), "{log}");
    assert!(log.contains("the region has removed this node"), "{log}");
    world.lab.kill(gone);
    world.lab.status_when(leader, "one voter of two machines", |status| {
        status.voters.len() == 1 && status.learners.len() == 1
    });
    let said = world.lab.start_expecting_failure(gone);
    assert!(said.contains("no longer belongs to its region"), "{said}");
    world.lab.rejoin(gone);
    world.lab.status_when(leader, three, |status| status.voters.len() == 3);
    world.lab.finish();
}

#[test]
fn the_only_voter_cannot_be_removed() {
    let mut world = World::single_region(&database("only_voter"));
    world.lab.start(0);
    world.exchange(0, "ada");
    let id = world.lab.sites[0].id().unwrap().to_owned();
    let remove = ["node", "remove", &id, "--yes-permanently", &id];
    let said = world.lab.sites[0].exequatur(&remove).refused(3);
    assert!(said.contains("is the only voter: start machines"), "{said}");
    world.lab.finish();
}

/// The only voter is paused for so long that an operator declares it lost.
#[test]
fn a_paused_machine_whose_region_continued_without_it_accepts_no_revoked_token() {
    let url = database("continued");
    let mut world = World::single_region(&url);
    world.lab.start(0);
    let ada = world.exchange(0, "ada");
    world.lab.node(0).pause();
    let paused_at = wall_seconds();

    let machine = world.lab.add_files(&url);
    world.lab.copy_keys(0, machine);
    // The lock of a machine that is paused stays. That of a lost one ends with its connections.
    let said =
        world.lab.sites[machine].exequatur(&["recover", "--yes", "--database-intact"]).refused(3);
    assert!(said.contains("a node has the lock on its database"), "{said}");
    execute(
        &url,
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() \
         AND pid <> pg_backend_pid()",
    );
    world.lab.sites[machine].recover(&["--database-intact"]);
    world.lab.start(machine);
    assert!(world.is_active(machine, &ada), "only its revocation may end the token");
    assert_eq!(world.revoke_until_acknowledged(machine, &ada.token).status, 200);

    // Until then, the view of the paused machine is recent enough by the region's own limit.
    wait_until("an old view", || wall_seconds() > paused_at + 11);
    world.lab.node(0).resume();
    loop {
        let answer = world.ask(0, "/introspect", &[("token", &ada.token)]);
        if let Ok(answer) = &answer
            && answer.status == 200
        {
            assert_eq!(answer.json["active"], false, "{answer:?}");
        }
        if let Some(ended) = world.lab.node(0).child.try_wait().unwrap() {
            assert_eq!(ended.code(), Some(1));
            break;
        }
        pause();
    }
    assert!(!world.is_active(machine, &ada));
}

/// The backup of the database is older than the command that declared the first machine lost.
#[test]
fn a_lost_machine_does_not_return_with_a_restored_database() {
    let url = database("restored");
    let mut world = World::single_region(&url);
    world.lab.start(0);
    world.exchange(0, "ada");
    world.lab.stop(0);
    let machine = world.lab.add_files(&url);
    world.lab.copy_keys(0, machine);
    world.lab.sites[machine].recover(&["--database-intact"]);
    execute(&url, "DELETE FROM registration WHERE length(document) = 0");
    world.lab.start(machine);
    world.exchange(machine, "grace");
    let said = world.lab.start_expecting_failure(0);
    assert!(said.contains("no longer belongs to its region"), "{said}");
}

#[test]
fn a_machine_whose_clock_is_wrong_reports_it_and_issues_nothing() {
    let url = database("clocks");
    let mut world = World::single_region(&url);
    clocks::set_own_clock(&mut world.lab, 0, "+0s");
    world.lab.start(0);
    world.exchange(0, "ada");
    let machine = world.lab.add_machine(&url);
    clocks::set_own_clock(&mut world.lab, machine, "+0s");
    world.lab.start(machine);
    world.lab.status_when(0, "another machine", |status| status.learners.len() == 1);
    let reports = |world: &World, machine: usize| {
        let said = world.lab.sites[machine].exequatur(&["status"]).out;
        said.contains("apart from that of the leader")
    };
    clocks::set(&world.lab, machine, "+600s");
    wait_until("a report of the wrong clock", || reports(&world, machine));
    clocks::set(&world.lab, machine, "+0s");
    wait_until("no report of the right clock", || !reports(&world, machine));

    // The first machine leads. Its clock is not the one that decides.
    for (wrong, right) in [(machine, 0), (0, machine)] {
        clocks::set(&world.lab, wrong, "+600s");
        wait_until("a machine that issues nothing", || {
            world.try_exchange(wrong, "ada", 60).error_id() == "clock_apart"
        });
        let said = world.lab.sites[wrong].exequatur(&["status"]).out;
        assert!(said.contains("the region's database are more than 30 s apart"), "{said}");
        world.exchange(right, "ada");
        clocks::set(&world.lab, wrong, "+0s");
        world.exchange(wrong, "grace");
    }

    // The ledger would purge the revocation if it took the time of this leader.
    let revoked = world.exchange(0, "joan");
    assert_eq!(world.revoke_until_acknowledged(0, &revoked.token).status, 200);
    wait_until("no report of the right clock", || !reports(&world, 0));
    clocks::set(&world.lab, 0, "+7200s");
    wait_until("a leader that refuses its own time", || reports(&world, 0));
    let status = world.lab.sites[0].exequatur(&["--output", "json", "status"]).out;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert!(status["replicated_time"].as_u64().unwrap() < wall_seconds() + 3_600, "{status}");
    clocks::set(&world.lab, 0, "+0s");
    assert!(!world.is_active(0, &revoked));
    world.lab.finish();
}

#[test]
fn leader_with_a_wrong_clock_hands_over() {
    let url = database("leader_clock");
    let mut world = World::single_region(&url);
    clocks::set_own_clock(&mut world.lab, 0, "+0s");
    world.lab.start(0);
    world.exchange(0, "ada");
    for _ in 0..2 {
        let machine = world.lab.add_machine(&url);
        clocks::set_own_clock(&mut world.lab, machine, "+0s");
        world.lab.start(machine);
    }
    for machine in 0..3 {
        world.lab.status_when(machine, "three voters", |status| status.voters.len() == 3);
    }
    let wrong = world.lab.leader();
    clocks::set(&world.lab, wrong, "+600s");
    wait_until("another leader", || world.lab.leader() != wrong);
    clocks::set(&world.lab, wrong, "+0s");
    world.exchange(wrong, "grace");
    world.lab.finish();
}
