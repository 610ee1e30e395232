//! `health`: what a probe learns of a running node.

use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{pages::Pages, wait::wait_for};

use crate::region::{REGION, Region};

fn region(operations: std::net::SocketAddr) -> Region {
    let listens = format!("operations = \"{operations}\"");
    Region::with(&REGION.replace("operations = \"127.0.0.1:0\"", &listens))
}

#[test]
fn probe_reports_liveness_and_readiness() {
    let region = region(free_port().unwrap());
    region.run(&["init"]).done();
    let stopped = region.run(&["health"]);
    let message = stopped.failed(2);
    assert!(message.starts_with("error: no node answers at `127.0.0.1:"), "{message}");

    let _node = region.serve();
    // The command waits two seconds for the node.
    let healthy = |arguments: &[&str]| {
        wait_for("a healthy node", || {
            let answer = region.run(&[&["health"], arguments].concat());
            (answer.code == Some(0)).then_some(answer)
        })
    };
    healthy(&["--live"]);
    let shown = healthy(&[]).done();
    assert!(shown.lines().any(|line| line == "ok    key_store"), "{shown}");
    assert_eq!(healthy(&["--output", "json"]).json()["ready"], true);
}

#[test]
fn other_program_at_the_address_is_not_healthy() {
    let region = region(Pages::start().address);
    let answer = region.run(&["health"]);
    let message = answer.failed(2);
    assert!(message.contains("is not a node: it answered `404 Not Found`"), "{message}");
}
