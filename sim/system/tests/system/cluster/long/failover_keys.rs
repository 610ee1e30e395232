//! The machines of a stand-in keep failover keys ready, and replace and destroy them.

use std::fs;

use exequatur_lab::{
    cluster::{
        Plan,
        http::{exchange_of, post},
        wait_for, wait_until,
    },
    harness::postgres::database,
};
use exequatur_testkit::jwt::header_of;
use serde_json::Value;

use super::super::{revocation::World, stand_in::prepare};

const EU: usize = 0;
const US: usize = 1;

fn json(world: &World, node: usize, command: &[&str]) -> Value {
    let arguments = [&["--output", "json"], command].concat();
    serde_json::from_str(&world.lab.sites[node].exequatur(&arguments).done()).unwrap()
}

/// Returns the ids of the failover keys in a state.
fn listed(world: &World, state: &str) -> Vec<String> {
    let keys = json(world, US, &["keys", "list"]);
    let keys = keys.as_array().unwrap().iter();
    let found = keys.filter(|key| key["purpose"] == "failover" && key["state"] == state);
    found.map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

fn is_stored(world: &World, node: usize, kid: &str) -> bool {
    let answer = world.lab.sites[node].exequatur(&["keys", "list", kid]);
    answer.code == Some(0) && answer.out.contains("failover")
}

fn evacuate(world: &World, home: usize) {
    let site = &world.lab.sites[home];
    wait_until("the evacuation", || {
        let said = site.exequatur(&["region", "evacuate", site.region().name]);
        said.code == Some(0) && !said.out.contains("no region stands in")
    });
}

/// Waits until the machine `at` issues a token for a user of `home`, and returns the id of its key.
fn signing_key(world: &World, at: usize, home: usize) -> String {
    let home = world.lab.sites[home].region().name;
    let subject = world.sign(&world.claims("ada", home, 900));
    let address = world.lab.sites[at].public();
    wait_for("a token of the stand-in", || {
        let reply = post(&address, &format!("/for/{home}/token"), &exchange_of(&subject)).ok()?;
        Some(header_of(reply.json["access_token"].as_str()?)["kid"].as_str()?.to_owned())
    })
}

#[test]
fn a_revoked_failover_key_is_replaced_and_no_backup_brings_it_back() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    let first = wait_for("a waiting key", || listed(&world, "waiting").pop());
    let key_file = world.lab.sites[US].node.path("keys.sealed");
    let backup = fs::read(&key_file).unwrap();
    evacuate(&world, EU);
    assert_eq!(signing_key(&world, US, EU), first);

    // The stand-in decides alone, and so does the region that the key signs for.
    let mut revoked = Vec::new();
    for by in [US, EU] {
        let kid = signing_key(&world, US, EU);
        world.lab.sites[by].exequatur(&["keys", "revoke", &kid]).done();
        wait_until("the next key", || signing_key(&world, US, EU) != kid);
        wait_until("the destruction", || !is_stored(&world, US, &kid));
        revoked.push(kid);
    }
    for event in ["key_made", "key_destroyed"] {
        wait_until(event, || {
            let records = world.lab.sites[US].exequatur(&["audit", "show", "--event", event]);
            revoked.iter().all(|kid| records.out.contains(kid))
        });
    }

    world.lab.stop(US);
    fs::write(&key_file, backup).unwrap();
    world.lab.start(US);
    assert!(!revoked.contains(&signing_key(&world, US, EU)));
    wait_until("the destruction", || !is_stored(&world, US, &first));

    let keys = json(&world, US, &["audit", "export", "keys"]);
    let [window] = keys["failover_windows"].as_array().unwrap().as_slice() else {
        panic!("one duty has one window: {keys}")
    };
    assert_eq!([&window["region"], &window["stand_in"]], ["eu-central", "us-east"]);
    assert!(window["until"].is_null());
    world.lab.finish();
}

#[test]
fn machines_with_a_key_store_each_have_their_own_next_key() {
    check_two_machines(false);
}

#[test]
fn machines_that_share_a_key_store_share_the_next_key() {
    check_two_machines(true);
}

fn check_two_machines(is_shared: bool) {
    let url = database(if is_shared { "failover_keys_shared" } else { "failover_keys" });
    let mut world = World::start(Plan::PRODUCT, Some(&url), |lab| lab.name_stand_in(US, EU));
    let first = wait_for("a waiting key", || listed(&world, "waiting").pop());
    let second = world.lab.add_machine(&url);
    if is_shared {
        let shared = world.lab.sites[EU].node.path("keys.sealed");
        let shared = format!("\"{}\"", shared.display());
        world.lab.edit(second, |text| text.replace("\"keys.sealed\"", &shared));
    }
    world.lab.start(second);
    let signing = |world: &World| [EU, second].map(|machine| signing_key(world, machine, US));
    evacuate(&world, US);
    assert_eq!(signing(&world), [first.as_str(); 2]);

    wait_until("the return", || {
        world.lab.sites[EU].exequatur(&["region", "return", "us-east"]).code == Some(0)
    });
    let stores = if is_shared { 1 } else { 2 };
    wait_until("the next keys", || listed(&world, "waiting").len() >= stores);
    assert_eq!(listed(&world, "retired"), [first.as_str()]);
    evacuate(&world, US);
    let used =
        wait_for("their tokens", || Some(signing(&world)).filter(|kids| !kids.contains(&first)));
    let active = listed(&world, "active");
    assert_eq!(active.len(), stores, "{active:?}");
    assert!(active.iter().all(|kid| used.contains(kid)), "{active:?} {used:?}");
}
