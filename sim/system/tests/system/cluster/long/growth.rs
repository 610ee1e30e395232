//! A machine grows to a federation of three regions, and keeps what it has.

use exequatur_lab::{
    cluster::{
        clients::Clients,
        http::{Answer, exchange_of, wall_seconds},
        wait_until,
    },
    harness::postgres::database,
};
use exequatur_testkit::jwt::{header_of, payload_of};
use serde_json::Value;

use super::super::revocation::{OF_PERSON, TrackedToken, World};

/// What a region must keep.
struct TokenPair {
    revoked: TrackedToken,
    valid: TrackedToken,
}

impl TokenPair {
    /// Revokes a token and blocks a person.
    fn begin(world: &World) -> Self {
        let revoked = world.exchange(0, "ada");
        let valid = world.exchange(0, "grace");
        assert_eq!(world.revoke_until_acknowledged(0, &revoked.token).status, 200);
        // Without a token of this person, the command warns that it may match nothing.
        world.exchange(0, "barbara");
        let block = [&OF_PERSON[..], &["--mode", "block", "--for", "30d"]].concat();
        world.operate(0, "barbara", &block).done();
        Self { revoked, valid }
    }

    fn holds_at(&self, world: &World, machines: &[usize]) {
        for machine in machines.iter().copied() {
            assert!(!world.is_active(machine, &self.revoked));
            assert!(is_valid(world, machine, &self.valid));
            let blocked = world.sign(&world.claims("barbara", "eu-central", 0));
            let is_final = |answer: &Answer| answer.status != 503;
            let refused = world.ask_until(machine, "/token", &exchange_of(&blocked), is_final);
            assert_eq!(refused.error_id(), "subject_blocked", "{refused:?}");
            let again = world.exchange(machine, "grace");
            assert_eq!(user_and_key(&again), user_and_key(&self.valid));
        }
    }
}

/// Whether a token is valid that was not revoked. On a slow machine, it may have expired.
fn is_valid(world: &World, machine: usize, issued: &TrackedToken) -> bool {
    let expires_at = payload_of(&issued.token)["exp"].as_u64().unwrap();
    world.is_active(machine, issued) || expires_at <= wall_seconds()
}

/// `sub` and `kid` of a token.
fn user_and_key(issued: &TrackedToken) -> [Value; 2] {
    [payload_of(&issued.token)["sub"].clone(), header_of(&issued.token)["kid"].clone()]
}

/// Waits until the first machine says what may be lost.
fn status_says(world: &World, text: &str) {
    wait_until(text, || world.lab.sites[0].exequatur(&["status"]).out.contains(text));
}

#[test]
fn late_region_fetches_the_document_from_others() {
    let mut world = World::single_region("sqlite:region.db");
    world.lab.start(0);
    world.exchange(0, "ada");
    let late = world.lab.admit_region(1, None);
    world.lab.sites[late].init();
    world.lab.add_region(2, None);
    // It has the document that admitted it, without the third region.
    world.lab.start(late);
    world.lab.status_when(late, "the policy with all regions", |status| status.policy_version == 3);
    world.exchange(late, "edsger");
    world.lab.finish();
}

#[test]
fn one_machine_becomes_a_federation_of_three_regions_while_clients_use_it() {
    let mut world = World::single_region("sqlite:region.db");
    world.lab.start(0);
    let kept = TokenPair::begin(&world);
    let subject = world.sign(&world.claims("joan", "eu-central", 60));
    let clients = Clients::start(world.lab.sites[0].public(), subject);
    clients.are_served();
    status_says(&world, "one machine: keep a backup");

    let url = database("growth");
    world.lab.stop(0);
    world.lab.sites[0].exequatur(&["node", "copy-store", "--to", &url]).done();
    world.lab.sites[0].set_store(&url);
    world.lab.start(0);
    // `init` of another machine needs a running node.
    clients.are_served();
    for _ in 0..2 {
        let machine = world.lab.add_machine(&url);
        world.lab.start(machine);
        clients.add(world.lab.sites[machine].public());
    }
    status_says(&world, "the ledger keeps its quorum without any one machine: yes");
    kept.holds_at(&world, &[0, 1, 2]);

    let second = world.lab.add_region(1, None);
    clients.are_served();
    status_says(
        &world,
        "eu-central decides: the ledger keeps its quorum only without the other region, or any one machine",
    );
    kept.holds_at(&world, &[0, 1, 2]);
    let abroad = world.exchange(second, "edsger");
    world.lab.kill(second);
    let other = world.exchange(1, "ada");
    assert_eq!(world.revoke_until_acknowledged(1, &other.token).status, 200);
    clients.are_served();
    world.lab.start(second);
    assert!(is_valid(&world, second, &abroad));

    let third = world.lab.add_region(2, Some(second));
    clients.are_served();
    status_says(&world, "the ledger keeps its quorum without any one region: yes");
    kept.holds_at(&world, &[0, 1, 2]);
    assert!(is_valid(&world, second, &abroad));
    world.exchange(third, "alan");
    clients.stop();
    world.lab.finish();
}
