//! A region behind PgBouncer, with the settings of `node/docs/operate/proxies.md`.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt as _,
};

use exequatur_lab::{
    harness::process::Process,
    postgres::{PostgresServer, Relay, url_at},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::wait_until;
use rustix::process::{Signal, geteuid};
use tempfile::TempDir;

use super::machines::{Machines, switch_over};

const PAGE: &str = include_str!("../../../../../../../node/docs/operate/proxies.md");

struct Pooler {
    process: Option<Process>,
    address: SocketAddr,
    server: SocketAddr,
    directory: TempDir,
}

impl Pooler {
    fn start(server: SocketAddr) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
        let mut pooler = Self { process: None, address: free_port().unwrap(), server, directory };
        pooler.restart("session");
        pooler
    }

    /// Kills the pooler if it runs, and starts it.
    fn restart(&mut self, mode: &str) {
        self.process = None;
        self.configure(mode);
        let mut command = exequatur_lab::installed::command("pgbouncer");
        if geteuid().is_root() {
            command.args(["--user", "postgres"]);
        }
        command.arg("pgbouncer.ini").current_dir(&self.directory);
        let log = self.directory.path().join("log");
        let process = self.process.insert(Process::start(&mut command, &log));
        wait_until("PgBouncer", || {
            process.require_running();
            TcpStream::connect(self.address).is_ok()
        });
    }

    /// Writes the configuration, and lets a running pooler read it.
    fn configure(&self, mode: &str) {
        let (_, settings) = PAGE.split_once("; /etc/pgbouncer/pgbouncer.ini\n").unwrap();
        let (settings, _) = settings.split_once("```").unwrap();
        let settings = settings.replace("= session", &format!("= {mode}"));
        let Self { address, server, .. } = self;
        let file = self.directory.path().join("pgbouncer.ini");
        let text = format!(
            "[databases]\npostgres = host={} port={} user=exequatur\n{settings}\
             listen_addr = {}\nlisten_port = {}\nunix_socket_dir =\nauth_type = any\n\
             log_connections = 0\nlog_disconnections = 0\n",
            server.ip(),
            server.port(),
            address.ip(),
            address.port(),
        );
        fs::write(&file, text).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        if let Some(process) = &self.process {
            process.signal(Signal::HUP);
        }
    }
}

/// PgBouncer 1.18 keeps its idle connections to the old primary when the name moves, and hands them
/// to new clients. The nodes make it close them.
#[test]
fn a_region_behind_pgbouncer_survives_restarts_and_a_failover() {
    let mut old = PostgresServer::start_primary().unwrap();
    let mut new = old.start_standby().unwrap();
    let name = Relay::start(old.address()).unwrap();
    let mut pooler = Pooler::start(name.address());
    let mut machines = Machines::start(&url_at(pooler.address), 3);

    old.crash().unwrap();
    machines.all_refuse("the region's database does not answer");
    old.start().unwrap();
    machines.all_issue("the restart of the database");

    pooler.restart("session");
    machines.all_issue("the restart of the pooler");
    machines.wait_for_locks(&old);

    switch_over(&mut old, &mut new);
    machines.all_refuse("the region's database is read-only");
    name.move_to(new.address());
    machines.all_issue("the name has moved");
    machines.wait_for_locks(&new);
    machines.finish(&new);
}

#[test]
fn every_node_names_a_pooler_that_changes_to_transaction_mode() {
    const CAUSE: &str =
        "a connection pooler must keep each session on one connection to the primary";
    let server = PostgresServer::start_primary().unwrap();
    let mut pooler = Pooler::start(server.address());
    let mut machines = Machines::start(&url_at(pooler.address), 3);
    pooler.configure("transaction");
    machines.all_refuse(CAUSE);
    let said = machines.world.lab.sites[0].exequatur(&["audit", "verify"]).refused(2);
    assert!(said.contains(CAUSE), "{said}");
    machines
        .all_refuse("`pool_mode = session` in PgBouncer or `load_balance_mode = off` in Pgpool-II");
    pooler.restart("session");
    machines.all_issue("the restart of the pooler");
    machines.wait_for_locks(&server);
    machines.finish(&server);
}
