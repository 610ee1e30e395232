//! Only a token of the failover key, from the region's own address, proves the balancer.

use exequatur_lab::{
    cluster::{Plan, wait_until},
    harness::postgres::database,
};
use serde_json::Value;

use super::{
    super::super::{
        probe::{SWITCHED, start_balancer, start_probe},
        revocation::World,
    },
    HOME, lacks_only_a_probe, passed, signed_report,
    silent::{wait_for_automatic_failover, with_failover},
    start,
};

const STAND_IN: usize = 1;

/// Returns when a drill last proved the balancer, as a machine knows it.
fn proved_at(world: &World, machine: usize) -> Option<u64> {
    let said = world.lab.sites[machine].exequatur(&["status", "--output", "json"]);
    serde_json::from_str::<Value>(&said.out).ok()?["balancer_proofs"]["us-east"].as_u64()
}

#[test]
fn a_drill_proves_the_balancer_only_with_a_token_of_the_failover_key() {
    let url = database("drill_proof");
    let plan = Plan { balancer: true, ..Plan::PRODUCT };
    let mut world = World::start(plan, Some(&url), with_failover);
    let second = world.lab.add_machine(&url);
    world.lab.start(second);
    world.exchange(second, "ada");
    wait_for_automatic_failover(&world);
    let stop = |world: &World| {
        let stopped = world.lab.sites[HOME].exequatur(&["drill", "stop"]);
        let report = signed_report(&world.lab.sites[HOME]);
        assert!(stopped.code == Some(0) || report["verdict"] == "aborted", "{stopped:?}");
        report
    };
    let wait_for_stand_in = |world: &World| {
        wait_until("a token of the stand-in", || {
            world.ask_stand_in("ada", "eu-central").status == 200
        });
    };

    // The stand-in serves a client that asks it directly, which says nothing about a balancer.
    let unprobed = passed(|| {
        let said = start(&world.lab.sites[HOME], &["region-loss", "--for", "20m"]);
        assert!(said.contains("the drill passes only with --probe"), "{said}");
        wait_for_stand_in(&world);
        stop(&world)
    });
    assert!(lacks_only_a_probe(&unprobed), "{unprobed:#}");

    // This balancer does not know the stand-in, and the probe does not go there by itself.
    let balancer = start_balancer(&mut world.lab, &[HOME, second], &[]);
    let mut probe = start_probe(&world.lab.sites[HOME], &[]);
    probe.wait_for_line("no token from eu-central");
    wait_for_stand_in(&world);
    let stayed = stop(&world);
    assert_eq!(probe.ended().code(), Some(4), "{}", probe.log());
    assert_eq!(stayed["verdict"], "fail", "{stayed:#}");
    assert_eq!(stayed["live"]["probe"]["served_by_stand_in"], 0, "{stayed:#}");
    assert_eq!(proved_at(&world, HOME), None);
    drop(balancer);

    // A silent region has not seen the key's window begin, and still knows the key.
    let balancer = start_balancer(&mut world.lab, &[HOME, second], &[STAND_IN]);
    passed(|| {
        let mut probe = start_probe(&world.lab.sites[HOME], &["--silent"]);
        let before = balancer.requests_to_stand_ins();
        probe.wait_for_line("no token from eu-central");
        let sent = balancer.requests_to_stand_ins() - before;
        // The evacuation may have come meanwhile, if the machine has paused.
        assert!(sent == 0 || world.ask_stand_in("ada", "eu-central").status == 200);
        probe.wait_for_line(SWITCHED);
        stop(&world)
    });
    wait_until("the proof on the other machine", || proved_at(&world, second).is_some());
    drop(balancer);
    for machine in [HOME, second] {
        world.lab.stop(machine);
    }
    world.lab.start(HOME);
    wait_until("the proof after a restart", || proved_at(&world, HOME).is_some());
    world.lab.start(second);
    world.lab.finish();
}
