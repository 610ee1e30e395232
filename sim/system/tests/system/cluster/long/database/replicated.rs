//! A region whose database has a standby, and what its clients and auditors do.

use exequatur_lab::{
    cluster::{
        http::{Answer, refresh_of},
        wait_until,
    },
    harness::site::CommandOutput,
    postgres::{PostgresServer, Relay, url_at},
};
use exequatur_testkit::{jwt::payload_of, wait::retry};
use serde_json::Value;

use super::{
    super::{
        super::revocation::{TrackedToken, World},
        logins::keep,
    },
    hold_replication,
};

pub(super) struct ReplicatedRegion {
    pub(super) world: World,
    pub(super) primary: PostgresServer,
    /// The name of the database, as each machine resolves it.
    pub(super) names: Vec<Relay>,
}

impl ReplicatedRegion {
    /// Starts machines whose client can refresh. `settings` are added to their region files.
    pub(super) fn start(machines: usize, settings: &str) -> Self {
        let primary = PostgresServer::start_primary().unwrap();
        let names: Vec<Relay> =
            (0..machines).map(|_| Relay::start(primary.address()).unwrap()).collect();
        let mut world = World::single_region(&url_at(names[0].address()));
        for (machine, name) in names.iter().enumerate() {
            if machine > 0 {
                world.lab.add_files(&url_at(name.address()));
                world.lab.copy_keys(0, machine);
            }
            keep(&world.lab, machine);
            let lists = "[status_list]\npublish_every = \"1s\"";
            world.lab.edit(machine, |text| format!("{text}\n{lists}\n{settings}\n"));
            if machine > 0 {
                world.lab.sites[machine].init();
            }
            world.lab.start(machine);
            world.exchange(machine, "first");
        }
        for machine in 0..machines {
            world.lab.status_when(machine, "all voters", |status| status.voters.len() == machines);
        }
        Self { world, primary, names }
    }

    /// Returns a standby that has all commits until now, and gets no later one.
    pub(super) fn lagging_standby(&self) -> PostgresServer {
        let standby = self.primary.start_standby().unwrap();
        hold_replication(&standby, &self.primary);
        standby
    }

    /// Lets the primary crash, and promotes a standby that lacks records.
    pub(super) fn promote(&mut self, mut standby: PostgresServer) {
        let before = records(&self.primary);
        self.primary.crash().unwrap();
        standby.promote().unwrap();
        assert!(records(&standby) < before, "the standby has lost nothing");
        self.primary = standby;
    }

    /// Leads every machine to the primary.
    pub(super) fn move_names(&self) {
        self.names.iter().for_each(|name| name.move_to(self.primary.address()));
    }

    pub(super) fn fail_over(&mut self, standby: PostgresServer) {
        self.promote(standby);
        self.move_names();
    }

    pub(super) fn try_refresh(&self, machine: usize, token: &str) -> Answer {
        let form = refresh_of(token);
        self.world.ask_until(machine, "/token", &form, |reply| reply.status != 503)
    }

    /// Returns the next access token and refresh token of a login.
    pub(super) fn refresh(&self, machine: usize, token: &str) -> (TrackedToken, String) {
        let reply = self.try_refresh(machine, token);
        assert_eq!(reply.status, 200, "{reply:?}");
        let text = |name: &str| reply.json[name].as_str().unwrap().to_owned();
        (World::issued(&text("access_token")), text("refresh_token"))
    }

    pub(super) fn has_record(&self, issued: &TrackedToken) -> bool {
        let id = payload_of(&issued.token)["jti"].clone();
        self.events("token_authorized").iter().any(|record| record["token_id"] == id)
    }

    /// Returns the records of an event in all logs.
    pub(super) fn events(&self, name: &str) -> Vec<Value> {
        let all = self.primary.audit_records().unwrap().into_iter();
        all.filter(|record| record["event"] == name).collect()
    }

    /// Waits until a token is inactive and marked in its status list on every running machine.
    pub(super) fn wait_until_ended(&self, issued: &TrackedToken) {
        for machine in self.world.lab.running() {
            wait_until("an inactive token", || !self.world.is_active(machine, issued));
            wait_until("a marked token", || self.world.is_listed(machine, issued.status));
        }
    }

    /// Checks that a machine issues a token that services accept, online and offline.
    pub(super) fn assert_issues(&self, machine: usize) {
        let issued = self.world.exchange(machine, "next");
        wait_until("the list of a token", || self.world.listed(machine, issued.status).is_some());
        assert!(self.world.is_active(machine, &issued));
        assert!(!self.world.is_listed(machine, issued.status));
    }

    /// Checks that a machine issues no token until it says that it is halted.
    pub(super) fn assert_halted(&self, machine: usize) {
        wait_until("a halt", || {
            let reply = self.world.try_exchange(machine, "ada", 60);
            assert_eq!(reply.status, 503, "{reply:?}");
            reply.error_id() == "audit_halted"
        });
    }

    /// Returns the number of a machine's first log.
    pub(super) fn first_log(&self, machine: usize) -> String {
        self.world.lab.sites[machine].id().unwrap().to_owned()
    }

    /// Runs `audit verify` for a log until it exits with this code.
    pub(super) fn verify(&self, machine: usize, log: &str, code: i32) -> CommandOutput {
        retry("the verdict on a log", || {
            let words = ["audit", "verify", "--log", log];
            let said = self.world.lab.sites[machine].exequatur(&words);
            if said.code == Some(code) { Ok(said) } else { Err((said.code, said.out, said.err)) }
        })
    }

    /// Waits until the federation has anchored all records of a machine's log.
    pub(super) fn wait_for_anchor(&self, machine: usize) {
        wait_until("an anchor of every record", || {
            let words = ["--output", "json", "audit", "verify"];
            // The exit code is that of all logs, of which one may have a loss.
            let said = self.world.lab.sites[machine].exequatur(&words);
            let verified: Value = serde_json::from_str(&said.out).expect(&said.err);
            verified["verdict"] == "ok" && verified["anchored"] == verified["records"]
        });
    }

    /// Returns the reason that a machine gives for a check, if it gives one.
    pub(super) fn problem(&mut self, machine: usize, name: &str) -> Option<String> {
        let readiness = self.world.lab.addresses(machine).readiness().json;
        let checks = readiness["checks"].as_array().unwrap();
        let check = checks.iter().find(|check| check["name"] == name).unwrap();
        check["reason"].as_str().map(str::to_owned)
    }
}

fn records(server: &PostgresServer) -> u64 {
    server.audit_records().unwrap().len() as u64
}
