//! A node restarts, and services that verify tokens with the libraries refuse no valid token.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
};

use exequatur_lab::{
    cluster::{
        http::{CLIENT, SECRET},
        wait_for, wait_until,
    },
    harness::{files::REGIONS, process, programs},
};
use serde_json::{Value, json};

use super::revocation::{TrackedToken, World};

const HOME: usize = 0;

/// A running program that verifies tokens with a library.
struct Service {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Service {
    fn start(mut command: Command, world: &World) -> Self {
        let name = REGIONS[HOME].name;
        let plan = json!({
            "issuer": format!("https://{name}.id.example"),
            "node": format!("http://{}", world.lab.sites[HOME].public()),
            "resource": format!("https://api.{name}.example/orders"),
            "client": CLIENT,
            "secret": SECRET,
        });
        command.arg(plan.to_string()).env("no_proxy", "*");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { answers: BufReader::new(child.stdout.take().unwrap()), child }
    }

    /// Returns the answers of three verifiers: one that uses lists, one that also follows the feed,
    /// and a new one. Asks again if a document did not arrive in time.
    fn verify(&mut self, issued: &TrackedToken) -> Value {
        wait_for("the documents of the region", || {
            writeln!(self.child.stdin.as_mut().unwrap(), "{}", issued.token).unwrap();
            let mut line = String::new();
            self.answers.read_line(&mut line).unwrap();
            (!line.contains("unavailable")).then(|| serde_json::from_str(&line).unwrap())
        })
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        process::end(&mut self.child);
    }
}

fn assert_answers(services: &mut [Service], issued: &TrackedToken, expected: [&str; 3]) {
    for (number, service) in services.iter_mut().enumerate() {
        assert_eq!(service.verify(issued), json!(expected), "service {number}");
    }
}

/// Waits until the node serves, and checks a token from before its start and a new one, which it
/// returns.
fn assert_accepted(world: &World, services: &mut [Service], before: &TrackedToken) -> TrackedToken {
    wait_until("a node that serves", || {
        world.get_public(HOME, "/in-service").is_ok_and(|answer| answer.status == 204)
    });
    let (claims, _) = wait_for("the list", || world.listed(HOME, before.status));
    assert!(claims["as_of"].is_u64(), "a node that serves has a list without `as_of`");
    let after = world.exchange(HOME, "ada");
    for issued in [before, &after] {
        assert_answers(services, issued, ["valid"; 3]);
    }
    after
}

#[test]
fn a_restart_makes_no_service_refuse_a_valid_token() {
    let mut world = World::form_product();
    let mut services = [programs::python("verifiers.py"), programs::javascript("verifiers.mjs")]
        .map(|command| Service::start(command, &world));
    let mut token = world.exchange(HOME, "ada");
    token = assert_accepted(&world, &mut services, &token);

    world.lab.stop(HOME);
    world.lab.start(HOME);
    token = assert_accepted(&world, &mut services, &token);

    world.lab.kill(HOME);
    world.lab.start(HOME);
    token = assert_accepted(&world, &mut services, &token);

    // The node starts before the others. Only services that knew an earlier list can tell.
    let others = world.lab.others(HOME);
    others.iter().chain([&HOME]).for_each(|node| world.lab.kill(*node));
    world.lab.start(HOME);
    let (claims, _) = wait_for("the list", || world.listed(HOME, token.status));
    assert_eq!(claims.get("as_of"), None);
    assert_answers(&mut services, &token, ["valid", "valid", "unknown"]);
    others.iter().for_each(|node| world.lab.start(*node));
    assert_accepted(&world, &mut services, &token);
    world.lab.settle();
    world.lab.finish();
}
