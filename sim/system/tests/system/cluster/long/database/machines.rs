//! The machines of one region on a database that fails, and what their clients and operators see.

use std::time::Instant;

use exequatur_lab::{
    cluster::{http::exchange_of, wait_until},
    postgres::PostgresServer,
};
use exequatur_testkit::wait::retry;

use super::super::super::revocation::{TrackedToken, World};

/// A region, with the tokens that it has issued.
pub(super) struct Machines {
    pub(super) world: World,
    pub(super) issued: Vec<TrackedToken>,
}

impl Machines {
    /// Starts a region of one or three machines, and lets each issue a token.
    pub(super) fn start(url: &str, count: usize) -> Self {
        let mut world = World::single_region(url);
        world.lab.start(0);
        world.exchange(0, "ada");
        for _ in 1..count {
            let machine = world.lab.add_machine(url);
            world.lab.start(machine);
        }
        world.lab.status_when(0, "all voters", |status| status.voters.len() == count);
        let mut machines = Self { world, issued: Vec::new() };
        machines.all_issue("the start");
        machines
    }

    /// Returns a token of the provider.
    pub(super) fn subject_token(&self) -> String {
        self.world.sign(&self.world.claims("ada", "eu-central", 60))
    }

    /// Waits until each machine has issued a token.
    #[expect(
        clippy::print_stderr,
        reason = "the test asserts no time, so it shows how long it took"
    )]
    pub(super) fn all_issue(&mut self, after: &str) {
        let since = Instant::now();
        for machine in self.world.lab.running() {
            self.issued.push(self.world.exchange(machine, "ada"));
        }
        eprintln!("all machines issued {:.1?} after {after}", since.elapsed());
    }

    /// Waits until each machine refuses tokens, and names a cause at `/readyz` and in its log.
    pub(super) fn all_refuse(&mut self, cause: &str) {
        let subject = self.subject_token();
        for machine in self.world.lab.running() {
            let addresses = self.world.lab.addresses(machine);
            retry(cause, || {
                let answer = self.world.ask(machine, "/token", &exchange_of(&subject)).unwrap();
                let said = addresses.readiness().body;
                if answer.status == 503 && said.contains(cause) { Ok(()) } else { Err(said) }
            });
            self.world.lab.wait_for_log(machine, cause);
        }
    }

    /// Waits until `audit verify` passes, which it does only with an anchor. A node that is stopped, or
    /// cannot write to its database, gets none.
    pub(super) fn wait_for_first_anchor(&self) {
        let site = &self.world.lab.sites[0];
        wait_until("a first anchor", || site.exequatur(&["audit", "verify"]).code == Some(0));
    }

    /// Waits until each machine has its lock on this server.
    pub(super) fn wait_for_locks(&self, server: &PostgresServer) {
        let machines = self.world.lab.running().len().to_string();
        let locks =
            "SELECT count(DISTINCT pid) FROM pg_locks WHERE locktype = 'advisory' AND granted";
        wait_until("the lock of each machine", || server.query(locks).unwrap() == machines);
    }

    /// Checks that the server has every token that a client got, and that all logs are intact.
    pub(super) fn finish(self, server: &PostgresServer) {
        let records = server.audit_records().unwrap();
        for TrackedToken { token, status } in &self.issued {
            let id = &exequatur_testkit::jwt::payload_of(token)["jti"];
            assert!(records.iter().any(|record| record["token_id"] == *id), "{status:?} is lost");
        }
        for site in &self.world.lab.sites {
            site.exequatur(&["audit", "verify"]).done();
        }
        self.world.lab.finish();
    }
}

/// Waits until no node has a connection to this server.
pub(super) fn wait_until_disconnected(server: &PostgresServer) {
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'exequatur'";
    wait_until("a server without sessions", || server.query(sessions).unwrap() == "0");
}

/// Changes a setting of a running server.
pub(super) fn set(server: &PostgresServer, setting: &str) {
    server.query(&format!("ALTER SYSTEM SET {setting}")).unwrap();
    server.query("SELECT pg_reload_conf()").unwrap();
}

/// Exchanges the roles of a primary and its standby without losing a commit.
pub(super) fn switch_over(old: &mut PostgresServer, new: &mut PostgresServer) {
    wait_until("a standby that has caught up", || new.has_caught_up(old).unwrap());
    old.stop().unwrap();
    new.promote().unwrap();
    old.follow(new).unwrap();
}
