//! Several nodes of one region on one PostgreSQL server: each serves, each has a log of its own, and what
//! one leaves undone the other does.

use exequatur_lab::{
    cluster::{Plan, wait_until},
    harness::postgres::database,
};
use serde_json::Value;

use super::revocation::World;

#[test]
fn peer_node_delivers_revocations_of_a_dead_node() {
    let (mut world, second) = World::form_with_second_machine(Plan::DRIVEN, &database("several"));
    let ada = world.exchange(0, "ada");
    let grace = world.exchange(second, "grace");
    assert!(world.is_active(second, &ada) && world.is_active(0, &grace));
    for node in [0, second] {
        let site = &world.lab.sites[node];
        site.exequatur(&["audit", "verify"]).done();
        let listed = site.exequatur(&["--output", "json", "audit", "show", "--logs"]).done();
        let listed: Value = serde_json::from_str(&listed).unwrap();
        let logs = listed["logs"].as_array().unwrap();
        let own = logs.iter().find(|log| log["own"] == true).unwrap();
        assert_eq!((own["log"].as_str(), own["records"].as_u64() > Some(1)), (site.id(), true));
    }

    // Only the region's database receives the revocation, because the other regions are down.
    for node in [1, 2] {
        world.lab.kill(node);
    }
    let reply = world.revoke(0, &ada);
    assert_eq!((reply.status, reply.error_id()), (503, "revocation_pending"), "{reply:?}");
    assert!(!world.is_active(0, &ada));
    wait_until("a revocation at the region's other node", || !world.is_active(second, &ada));
    world.lab.kill(0);
    for node in [1, 2] {
        world.lab.start(node);
    }
    world.lab.settle();
    world.wait_until_all_know(0, &ada);
    assert!(world.is_active(second, &grace));
    world.lab.finish();
}
