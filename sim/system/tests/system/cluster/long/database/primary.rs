//! Nodes find the primary by themselves.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_lab::{
    cluster::{
        http::{exchange_of, post},
        pause, wait_until,
    },
    harness::process::Process,
    load::Threads,
    postgres::{PostgresServer, Relay, url_at},
};
use exequatur_platform::failpoints::{DATABASE_SESSION, DATABASE_STATEMENT};

use super::{
    super::super::revocation::World,
    machines::{Machines, set, switch_over, wait_until_disconnected},
};

const READ_ONLY: &str = "the region's database is read-only";

fn pair() -> (PostgresServer, PostgresServer) {
    let primary = PostgresServer::start_primary().unwrap();
    let standby = primary.start_standby().unwrap();
    (primary, standby)
}

fn url_with(first: SocketAddr, second: SocketAddr) -> String {
    format!("postgres://exequatur@{first},{second}/postgres?target_session_attrs=read-write")
}

#[test]
fn nodes_leave_an_old_primary_that_returns_read_only_and_follow_the_name() {
    let (mut old, mut new) = pair();
    let name = Relay::start(old.address()).unwrap();
    let mut machines = Machines::start(&url_at(name.address()), 3);
    switch_over(&mut old, &mut new);
    machines.all_refuse(READ_ONLY);
    wait_until_disconnected(&old);
    name.move_to(new.address());
    machines.all_issue("the name has moved");
    machines.wait_for_locks(&new);
    machines.finish(&new);
}

#[test]
fn nodes_follow_a_switchover_and_switchback() {
    let (mut first, mut second) = pair();
    let mut machines = Machines::start(&url_with(first.address(), second.address()), 3);
    switch_over(&mut first, &mut second);
    machines.all_issue("the switchover");
    machines.wait_for_locks(&second);
    wait_until_disconnected(&first);
    switch_over(&mut second, &mut first);
    machines.all_issue("the way back");
    machines.wait_for_locks(&first);
    machines.finish(&first);
}

#[test]
fn an_idle_node_leaves_a_primary_that_is_set_to_read_only() {
    let server = PostgresServer::start_primary().unwrap();
    let mut machines = Machines::start(&server.url(), 1);
    machines.wait_for_first_anchor();
    set(&server, "default_transaction_read_only = on");
    machines.world.lab.wait_for_log(0, READ_ONLY);
    wait_until_disconnected(&server);
    machines.all_refuse("default_transaction_read_only is on");
    machines.world.lab.sites[0].exequatur(&["audit", "verify"]).done();
    set(&server, "default_transaction_read_only = off");
    machines.all_issue("the setting is off");

    // This setting reaches only new sessions.
    server.query("ALTER DATABASE postgres SET default_transaction_read_only = on").unwrap();
    wait_until_disconnected(&server);
    let reset = "BEGIN READ WRITE; ALTER DATABASE postgres RESET ALL; COMMIT";
    server.query(reset).unwrap();
    machines.all_issue("the setting is reset");
    machines.finish(&server);
}

#[test]
fn nodes_leave_a_primary_that_vanishes_without_a_reset() {
    for has_two_hosts in [false, true] {
        let (old, mut new) = pair();
        let network = Relay::start(old.address()).unwrap();
        let name = Relay::start(network.address()).unwrap();
        let url = match has_two_hosts {
            true => url_with(network.address(), new.address()),
            false => url_at(name.address()),
        };
        let mut machines = Machines::start(&url, 3);
        network.set_delay(Duration::MAX);
        wait_until("a standby that has caught up", || new.has_caught_up(&old).unwrap());
        new.promote().unwrap();
        name.move_to(new.address());
        machines.all_issue("the promotion");
        machines.wait_for_locks(&new);
        machines.finish(&new);
    }
}

#[test]
fn machines_choose_the_newer_of_two_primaries() {
    let (old, mut new) = pair();
    let mut machines = Machines::start(&url_with(old.address(), new.address()), 3);
    wait_until("a standby that has caught up", || new.has_caught_up(&old).unwrap());
    new.promote().unwrap();
    machines.wait_for_locks(&new);
    wait_until_disconnected(&old);
    let records = old.audit_records().unwrap();
    machines.all_issue("the move");
    new.stop().unwrap();
    machines.all_refuse("old timeline 1 instead of 2");
    new.start().unwrap();
    machines.all_issue("the restart");
    assert_eq!(old.audit_records().unwrap(), records);
    machines.finish(&new);
}

#[test]
fn a_node_starts_while_the_first_host_is_read_only_or_down() {
    let (primary, standby) = pair();
    let first = standby.address();
    let second = primary.address();
    let mut machines = Machines::start(&url_with(first, second), 1);
    let hosts = [first.ip(), second.ip()];
    let ports = [first.port(), second.port()];
    let as_parameters = format!(
        "postgres:///postgres?user=exequatur&host={},{}&port={},{}",
        hosts[0], hosts[1], ports[0], ports[1]
    );
    let lab = &mut machines.world.lab;
    lab.stop(0);

    primary.stop().unwrap();
    let site = &lab.sites[0];
    let mut waiting = Process::start(&mut site.command(&["run"]), &site.path("waiting.log"));
    let said = waiting.wait_for_line("the node cannot start yet");
    assert!(waiting.terminate().success());
    let found = format!("a read-only standby at {first}; nothing listens at {second}");
    assert!(said.contains("has no primary that can write") && said.contains(&found), "{said}");
    assert!(lab.sites[0].exequatur(&["audit", "verify"]).refused(2).contains(&found));

    primary.start().unwrap();
    standby.stop().unwrap();
    lab.sites[0].set_store(&as_parameters);
    lab.sites[0].exequatur(&["config", "check"]).done();
    lab.start(0);
    machines.all_issue("the start");
    machines.finish(&primary);
}

#[test]
fn a_failover_to_a_synchronous_standby_under_load_loses_nothing() {
    let (old, mut new) = pair();
    set(&old, "synchronous_standby_names = '*'");
    let state = "SELECT sync_state FROM pg_stat_replication";
    wait_until("a synchronous standby", || old.query(state).unwrap() == "sync");
    let mut machines = Machines::start(&url_with(old.address(), new.address()), 3);
    let revoked = machines.world.exchange(0, "grace");
    assert_eq!(machines.world.revoke_until_acknowledged(0, &revoked.token).status, 200);

    let subject = machines.subject_token();
    let got = Arc::new(Mutex::new(Vec::new()));
    let mut clients = Threads::default();
    for site in &machines.world.lab.sites[..3] {
        let address = site.public();
        let subject = subject.clone();
        let got = Arc::clone(&got);
        clients.spawn(Duration::ZERO, move || {
            let answer = post(&address, "/token", &exchange_of(&subject)).unwrap();
            match answer.json["access_token"].as_str() {
                Some(token) => got.lock().unwrap().push(World::issued(token)),
                None => pause(),
            }
        });
    }
    wait_until("a load", || got.lock().unwrap().len() > 100);
    old.crash().unwrap();
    new.promote().unwrap();
    machines.all_issue("the promotion");
    clients.stop();
    machines.issued.append(&mut got.lock().unwrap());
    assert!((0..3).all(|machine| !machines.world.is_active(machine, &revoked)));
    machines.finish(&new);
}

#[test]
fn a_node_continues_after_panics_of_the_driver() {
    let server = PostgresServer::start_primary().unwrap();
    let mut machines = Machines::start(&server.url(), 1);
    let lab = &mut machines.world.lab;
    lab.stop(0);
    // The start passes. Then the panics meet every task that uses the database.
    let points = format!(
        "{DATABASE_STATEMENT}=100*off->20*panic(driver);{DATABASE_SESSION}=150*off->20*panic(driver)"
    );
    lab.run_with(0, &[("FAILPOINTS", &points)]);
    lab.start(0);
    wait_until("all panics", || {
        machines.issued.push(machines.world.exchange(0, "ada"));
        machines.world.lab.node(0).log().lines().filter(|line| *line == "driver").count() == 40
    });
    machines.all_issue("the last panic");
    machines.finish(&server);
}
