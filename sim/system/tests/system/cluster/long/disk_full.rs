//! A directory without room: on a file system of its own, filled to the last byte under the running
//! node, and emptied again.

use std::{fs, path::PathBuf};

use exequatur_lab::{
    cluster::{Plan, TestLab, wait_until},
    harness::{postgres::database, site},
};

use super::super::revocation::World;

/// What a node keeps free for itself is 64 MiB beyond its log.
const SIZE: &str = "112m";

/// The words with which a node names its disk.
const FULL: &str = "cluster` is full";

/// Returns a region of three machines, each with a small disk for its ledger and its rollback guard.
fn region(name: &str) -> World {
    let url = database(name);
    let mut world = World::single_region(&url);
    world.lab.grow(&url, 3, |lab, machine| lab.run_on_small_disk(machine, SIZE));
    world
}

fn revoke_everywhere(world: &World) {
    for machine in world.lab.running() {
        let issued = world.exchange(machine, "ada");
        assert_eq!(world.revoke_until_acknowledged(machine, &issued.token).status, 200);
    }
}

#[test]
fn a_leader_with_a_full_disk_steps_aside_names_the_disk_and_resumes() {
    let mut world = region("full_leader");
    let full = world.lab.leader();
    let id = world.lab.sites[full].id().unwrap().to_owned();
    let filler = fill(&mut world.lab, full);
    revoke_everywhere(&world);
    let lab = &mut world.lab;
    let leader = lab.leader();
    assert_ne!(leader, full);

    lab.wait_for_log(full, FULL);
    wait_until("the disk in a check", || {
        let said = lab.sites[full].exequatur(&["status"]).out;
        said.lines().any(|line| line.contains(" consensus, for ") && line.contains(FULL))
    });
    for site in &lab.sites[..3] {
        wait_until("the disk in the status", || {
            let said = site.exequatur(&["status"]);
            assert_eq!(said.code, Some(4), "{said:?}");
            said.out.contains("any one machine: NO")
                && said.out.lines().any(|line| line.contains(&id) && line.contains(FULL))
        });
    }
    let said = lab.sites[leader]
        .exequatur(&["node", "drain", "--leadership-only", "--to", &id])
        .refused(3);
    assert!(said.contains(FULL), "{said}");

    // It votes in the next election, and does not win it.
    lab.kill(leader);
    let third = lab.others(full)[0];
    assert_eq!(lab.leader(), third);
    lab.start(leader);
    revoke_everywhere(&world);
    assert_ne!(world.lab.leader(), full);

    fs::remove_file(&filler).unwrap();
    world.lab.pass_gate(full);
    world.lab.hand_over(full);
    revoke_everywhere(&world);
    world.lab.finish();
}

#[test]
fn full_disks_acknowledge_nothing_and_recover() {
    let mut world = region("full_all");
    let leader = world.lab.leader();
    let issued = world.exchange(leader, "ada");
    let machines = world.lab.others(leader).into_iter().chain([leader]);
    let fillers: Vec<PathBuf> = machines.map(|machine| fill(&mut world.lab, machine)).collect();
    for machine in 0..3 {
        world.lab.wait_for_log(machine, FULL);
    }
    assert_eq!(world.revoke(leader, &issued).status, 503);
    assert!(!world.is_active(leader, &issued));

    fillers.iter().for_each(|filler| fs::remove_file(filler).unwrap());
    assert_eq!(world.revoke_until_acknowledged(leader, &issued.token).status, 200);
    revoke_everywhere(&world);
    world.lab.pass_gate(leader);
    world.lab.finish();
}

#[test]
fn a_follower_without_room_delays_no_other_and_catches_up_without_a_restart() {
    let small = 2;
    let mut lab = TestLab::form(Plan { small_disk: Some((small, SIZE)), ..Plan::DRIVEN });
    let others = lab.others(small);
    if lab.leader() == small {
        lab.hand_over(others[0]);
    }
    lab.settle();
    let filler = fill(&mut lab, small);
    let mut last = 0;
    for _ in 0..20 {
        last = lab.revoke_until_acknowledged(others[0]);
    }
    lab.node(small).require_running();
    fs::remove_file(&filler).unwrap();
    lab.status_when(small, "what it had missed", |status| status.applied >= Some(last));
    lab.finish();
}

fn fill(lab: &mut TestLab, node: usize) -> PathBuf {
    let filler = lab.sites[node].path("cluster/filler");
    let filler = lab.node(node).sees(&filler);
    site::fill(&filler);
    filler
}
