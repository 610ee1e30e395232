//! Two nodes that share one database: a next version of the region's rules, and their audit logs.

use std::fs;

use exequatur_testkit::jwt::payload_of;
use serde_json::Value;

use super::super::{
    lab::{Plan, site::CommandOutput, wait_for, wait_until},
    long::borders::allow_billing_call,
    revocation::World,
};
use crate::harness::postgres::database;

/// People of whom some have the next version at half of the region, and some do not.
const PEOPLE: usize = 20;

/// Repeats `exequatur policy` while the node is busy or has just started.
fn policy(world: &World, node: usize, words: &[&str]) -> CommandOutput {
    let words = [&["policy"], words].concat();
    wait_for("an answer of the node", || {
        Some(world.lab.sites[node].exequatur(&words)).filter(|said| said.code != Some(2))
    })
}

/// What a node reports about the versions of its rules.
fn report(world: &World, node: usize) -> Value {
    let said = policy(world, node, &["compare", "--output", "json"]).done();
    serde_json::from_str(&said).unwrap()
}

/// Writes the next version of the rules, which no longer releases an address's domain.
fn stage(world: &World, node: usize, claims: &str) {
    let site = &world.lab.sites[node];
    let installed = fs::read_to_string(site.path("region.toml")).unwrap();
    let next = installed.replace("claims = [\"email_domain\"]", claims);
    assert_ne!(next, installed);
    fs::write(site.path("region.next.toml"), next).unwrap();
}

/// Whether each person's token at a node has what only the installed version releases.
fn released(world: &World, node: usize) -> Vec<bool> {
    let people = (0..PEOPLE).map(|person| format!("person-{person}"));
    let tokens = people.map(|person| world.exchange(node, &person).token);
    tokens.map(|token| payload_of(&token).get("email_domain").is_some()).collect()
}

#[test]
fn rollout_and_revert_are_consistent_across_nodes() {
    let (mut world, second) = World::form_with_second_machine(Plan::PRODUCT, &database("rules"));
    assert_eq!(released(&world, second), [true; PEOPLE]);

    // Nodes with different files do not begin.
    stage(&world, 0, "claims = []");
    let version =
        wait_for("the next version", || report(&world, 0)["next"].as_str().map(str::to_owned));
    let roll_out = |share: &str| policy(&world, 0, &["roll-out", &version, "--to", share]);
    assert!(roll_out("50%").refused(3).contains("these nodes have other files"));
    let compared = policy(&world, 0, &["compare"]).done();
    assert!(compared.contains(", next none\n"), "{compared}");
    stage(&world, second, "claims = []");
    wait_until("the same files on both nodes", || {
        let nodes = report(&world, 0)["nodes"].as_array().unwrap().clone();
        nodes.len() == 2 && nodes.iter().all(|node| node["next"] == version.as_str())
    });

    // Until then it is only compared.
    assert_eq!(released(&world, 0), [true; PEOPLE]);
    let compared = policy(&world, 0, &["compare"]).done();
    assert!(compared.contains("`email_domain` would no longer be released to "), "{compared}");
    assert!(!compared.contains("person-") && !compared.contains("example.com"), "{compared}");

    roll_out("50%").done();
    let half = released(&world, 0);
    assert!(half.contains(&true) && half.contains(&false), "{half:?}");
    assert_eq!(released(&world, second), half);
    world.lab.kill(second);
    world.lab.start(second);
    world.lab.settle();
    assert_eq!(released(&world, second), half, "a restart changes nothing");

    policy(&world, second, &["revert"]).done();
    for node in [0, second] {
        assert_eq!(released(&world, node), [true; PEOPLE], "no trace of the new rules");
    }
    world.lab.finish();
}

#[test]
fn a_chain_covers_the_logs_of_all_nodes() {
    let (mut world, second) =
        World::form_with_second_machine(Plan::PRODUCT, &database("chain_in_two_logs"));
    for node in [0, second] {
        world.lab.kill(node);
        allow_billing_call(&world.lab, node, "");
    }
    for node in [0, second] {
        world.lab.start(node);
    }
    world.lab.settle();
    let first = world.exchange(second, "ada").token;
    let next = world.exchange_token(0, &first).token;
    let [first, next] = [&first, &next].map(|token| payload_of(token));

    let site = &world.lab.sites[0];
    let json = |words: &[&str]| -> Value {
        let said = site.exequatur(&[words, &["--output", "json"]].concat()).done();
        serde_json::from_str(&said).unwrap()
    };
    let shown = json(&["audit", "show", "--txn", first["txn"].as_str().unwrap()]);
    let records = shown["records"].as_array().unwrap();
    let [parent, child] = [&first, &next].map(|token| {
        let record = records.iter().find(|shown| shown["record"]["token_id"] == token["jti"]);
        record.unwrap_or_else(|| panic!("{shown}"))
    });
    assert_eq!([parent, child].map(|shown| shown["depth"].as_u64()), [Some(0), Some(1)]);
    assert_ne!(parent["log"], child["log"]);
    world.lab.finish();
}
