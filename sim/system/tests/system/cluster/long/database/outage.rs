//! Faults that keep machines from issuing, behind the region's exported balancer, and
//! with the probes in `node/packaging/helm`.

use std::{fs, net::SocketAddr};

use exequatur_lab::{
    cluster::{
        balancer,
        http::{Answer, exchange_of, get, wall_seconds},
        pause, wait_for, wait_until,
    },
    harness::{
        files::REGIONS,
        postgres::database,
        process::run_to_end,
        proxy::{certify, haproxy, replaced, request},
        repository::root,
        softhsm::{MODULE, SLOT, SoftHsm},
    },
    postgres::{PostgresServer, Relay, url_at},
    recipe::Balancer,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{jwt::header_of, wait::retry};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    super::{
        super::{
            logout::logout,
            revocation::{OF_PERSON, World},
        },
        updates::configure,
    },
    hold_replication,
    waking::three_machines,
};

const ORDERS: &str = "https://api.eu-central.example/orders";
/// A service whose tokens are stored.
const FILES: &str = "https://api.eu-central.example/files";
/// The time for which a fault is watched. It is longer than a node, and then the probes, need to take
/// a machine out of rotation.
const WATCHED_SECONDS: u64 = 12;

/// Three machines behind HAProxy.
struct BalancedRegion {
    _haproxy: Balancer,
    world: World,
    machines: [usize; 3],
    proxy: SocketAddr,
    /// The file with the authority of the certificates.
    authority: String,
    _certificates: TempDir,
}

impl BalancedRegion {
    /// Starts machines that reach their database at these URLs. Their keys are in `hsm`, or in files.
    fn start(urls: [&str; 3], hsm: Option<&SoftHsm>) -> Self {
        let certificates = tempfile::tempdir().unwrap();
        let authority = certify(certificates.path());
        let mut world = World::single_region("sqlite:unused.db");
        let machines = urls.map(|url| world.lab.add_files(url));
        for machine in machines {
            configure(&world.lab, machine, certificates.path());
            world.lab.edit(machine, |text| with_services(text, hsm));
            let mut init = world.lab.sites[machine].command(&["init"]);
            if let Some(hsm) = hsm {
                let file = hsm.configuration().display().to_string();
                init.env("SOFTHSM2_CONF", &file);
                world.lab.run_with(machine, &[("SOFTHSM2_CONF", &file)]);
            }
            if machine != machines[0] {
                world.lab.copy_keys(machines[0], machine);
            }
            run_to_end(&mut init);
            world.lab.start(machine);
            let site = &world.lab.sites[machine];
            wait_until("a healthy machine", || site.exequatur(&["status"]).code == Some(0));
        }
        for machine in machines {
            world.lab.status_when(machine, "three voters", |status| status.voters.len() == 3);
        }
        let first = &world.lab.sites[machines[0]].node;
        let process = haproxy(certificates.path(), first, &machines.map(balancer::machine));
        let proxy = process.address();
        Self { _haproxy: process, world, machines, proxy, authority, _certificates: certificates }
    }

    /// Sends a form, or a `GET` request if it is empty.
    fn ask_at(&self, address: SocketAddr, path: &str, form: &[(&str, &str)]) -> Answer {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let mut arguments = vec!["--write-out", "\\n%{http_code}"];
        arguments.extend(["--data", &body].into_iter().filter(|_| !form.is_empty()));
        let output = request(address, &self.authority, path, &arguments).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        let (body, status) = said.rsplit_once('\n').unwrap();
        Answer::new(status.parse().unwrap(), Vec::new(), body.to_owned())
    }

    /// Asks through the proxy. Only a stall of the test's machine makes a view stale for a moment.
    fn ask(&self, path: &str, form: &[(&str, &str)]) -> Answer {
        retry(path, || {
            let answer = self.ask_at(self.proxy, path, form);
            if answer.is_stale() { Err(Box::new(answer)) } else { Ok(answer) }
        })
    }

    fn login(&self, person: &str) -> String {
        self.world.sign(&self.world.claims(person, REGIONS[0].name, 60))
    }

    fn exchange_at(&self, address: SocketAddr, resource: &str) -> Answer {
        let login = self.login("ada");
        let form = [&exchange_of(&login)[..], &[("resource", resource)]].concat();
        self.ask_at(address, "/token", &form)
    }

    /// Returns a token, once every machine has published its status list.
    fn token(&self, resource: &str) -> String {
        let issued = retry("a token", || {
            let answer = self.exchange_at(self.proxy, resource);
            if answer.status == 200 { Ok(answer) } else { Err(Box::new(answer)) }
        });
        let token = issued.member("access_token");
        for machine in self.machines.into_iter().filter(|_| resource == ORDERS) {
            let has_list = || self.ask_at(self.public(machine), &list_of(token), &[]).status == 200;
            wait_until("a status list", has_list);
        }
        token.to_owned()
    }

    fn public(&self, machine: usize) -> SocketAddr {
        self.world.lab.sites[machine].public().parse().unwrap()
    }

    /// Sends a probe of the pods to a machine.
    fn probe(&self, machine: usize, name: &str) -> Answer {
        let manifest = root().join("node/packaging/helm/templates/statefulset.yaml");
        let manifest = fs::read_to_string(manifest).unwrap();
        let (_, probe) = manifest.split_once(name).unwrap();
        let (_, path) = probe.split_once("httpGet: { path: ").unwrap();
        get((self.public(machine).ip(), 9090), path.split_once(',').unwrap().0).unwrap()
    }

    fn is_in_rotation(&self, machine: usize) -> bool {
        self.probe(machine, "readinessProbe").status == 200
    }

    /// Checks that every machine reports a check as not met, and that all stay in rotation and
    /// serve the read paths until then and for a while afterwards.
    fn keeps_reading(&self, token: &str, check: &str) {
        let read = || {
            for machine in self.machines {
                for name in ["readinessProbe", "livenessProbe"] {
                    let answer = self.probe(machine, name);
                    assert_eq!(answer.status, 200, "{name} of {machine}: {answer:?}");
                }
            }
            for path in ["/jwks", "/.well-known/oauth-authorization-server", &list_of(token)] {
                assert_eq!(self.ask(path, &[]).status, 200, "{path}");
            }
            let known = self.ask("/introspect", &[("token", token)]);
            assert_eq!(known.json["active"], true, "{known:?}");
            for (token, status) in [(token, 200), ("none", 401)] {
                let answer = self.ask("/verify", &[("token", token), ("resource", ORDERS)]);
                assert_eq!(answer.status, status, "{answer:?}");
            }
        };
        let unmet = format!(r#"exequatur_health_check_ready{{check="{check}"}} 0"#);
        wait_until("a fault on every machine", || {
            read();
            self.machines.into_iter().all(|machine| {
                let metrics = get((self.public(machine).ip(), 9090), "/metrics").unwrap();
                metrics.body.contains(&unmet)
            })
        });
        let until = wall_seconds() + WATCHED_SECONDS;
        while wall_seconds() <= until {
            read();
            pause();
        }
        assert_eq!(self.exchange_at(self.proxy, ORDERS).status, 503);
        let login = self.login("grace");
        let exchange = [("token", login.as_str()), ("resource", ORDERS), ("exchange", "true")];
        assert_eq!(self.ask("/verify", &exchange).status, 503);
        let site = &self.world.lab.sites[self.machines[0]];
        let status = site.exequatur(&["status"]);
        assert!(status.out.contains(&format!("FAIL  {check}, for ")), "{status:?}");
        assert!(status.refused(4).contains("degraded"));
        site.exequatur(&["status", "--ready"]).done();
    }

    /// Lets a machine find out by a request that it cannot issue.
    fn wait_for_refusal(&self, machine: usize, error_id: &str) {
        let address = self.public(machine);
        wait_until(error_id, || self.exchange_at(address, ORDERS).error_id() == error_id);
    }

    /// Waits until every machine can issue, without a request for a token.
    fn recovers(&self) {
        for machine in self.machines {
            let site = &self.world.lab.sites[machine];
            wait_until("a healthy machine", || site.exequatur(&["status"]).code == Some(0));
        }
        self.token(ORDERS);
    }
}

/// Adds the service [`FILES`] to a region file, and puts its keys into an HSM.
fn with_services(text: &str, hsm: Option<&SoftHsm>) -> String {
    let files = format!(
        "[[resource]]\nid = \"{FILES}\"\nscopes = [\"orders:read\"]\ntoken = \"opaque\"\n\
         introspect_as = [\"orders-gateway\"]\n\n[[client]]"
    );
    let mut changes =
        vec![("resources    = [", format!("resources = [\"{FILES}\", ")), ("[[client]]", files)];
    if let Some(hsm) = hsm {
        let pin = hsm.path("pin").display().to_string();
        let slot =
            format!(r#"pkcs11 = {{ module = "{MODULE}", slot = "{SLOT}", pin_file = "{pin}" }}"#);
        changes
            .push((r#"software = { file = "keys.sealed", passphrase_file = "passphrase" }"#, slot));
        changes.push((r#""software""#, r#""pkcs11""#.to_owned()));
    }
    replaced(text, &changes)
}

fn list_of(token: &str) -> String {
    format!("/statuslists/{}", World::issued(token).status.list)
}

/// Ends all sessions of the nodes.
fn end_sessions(server: &PostgresServer) {
    let others = "FROM pg_stat_activity WHERE datname = 'postgres' AND pid <> pg_backend_pid()";
    server.query(&format!("SELECT pg_terminate_backend(pid) {others}")).unwrap();
}

#[test]
fn machines_serve_reads_without_the_database() {
    let server = PostgresServer::start_primary().unwrap();
    let region = BalancedRegion::start([&server.url(); 3], None);
    let token = region.token(ORDERS);
    let stored = region.token(FILES);
    server.crash().unwrap();
    region
        .machines
        .iter()
        .for_each(|machine| region.wait_for_refusal(*machine, "audit_unavailable"));
    region.keeps_reading(&token, "audit_log");
    assert_eq!(region.ask("/introspect", &[("token", &stored)]).status, 503);
    assert_eq!(region.ask("/verify", &[("token", &stored), ("resource", FILES)]).status, 503);
    server.start().unwrap();
    region.recovers();
    assert_eq!(region.ask("/introspect", &[("token", &stored)]).json["active"], true);
}

#[test]
fn machines_serve_reads_with_a_read_only_database() {
    let primary = PostgresServer::start_primary().unwrap();
    let mut standby = primary.start_standby().unwrap();
    let name = Relay::start(primary.address()).unwrap();
    let region = BalancedRegion::start([&url_at(name.address()); 3], None);
    let token = region.token(ORDERS);
    name.move_to(standby.address());
    primary.stop().unwrap();
    region
        .machines
        .iter()
        .for_each(|machine| region.wait_for_refusal(*machine, "audit_unavailable"));
    region.keeps_reading(&token, "audit_log");
    standby.promote().unwrap();
    region.recovers();
}

#[test]
fn machines_serve_reads_with_a_silent_database() {
    let server = PostgresServer::start_primary().unwrap();
    let way = Relay::start(server.address()).unwrap();
    let region = BalancedRegion::start([&url_at(way.address()); 3], None);
    let token = region.token(ORDERS);
    way.set_delay(std::time::Duration::MAX);
    std::thread::scope(|scope| {
        for machine in region.machines {
            let address = region.public(machine);
            let login = region.login("ada");
            let form = [&exchange_of(&login)[..], &[("resource", ORDERS)]].concat();
            let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
            let mut curl = request(address, &region.authority, "/token", &["--data", &body]);
            scope.spawn(move || assert!(!curl.output().unwrap().status.success()));
        }
    });
    region.keeps_reading(&token, "audit_log");
    way.set_delay(std::time::Duration::ZERO);
    region.recovers();
}

/// The database returns with fewer records than the ledger has anchored.
#[test]
fn machines_serve_reads_with_halted_audit_logs() {
    let primary = PostgresServer::start_primary().unwrap();
    let mut standby = primary.start_standby().unwrap();
    let name = Relay::start(primary.address()).unwrap();
    let mut region = BalancedRegion::start([&url_at(name.address()); 3], None);
    let lab = &region.world.lab;
    let first = region.machines[0];
    lab.edit(first, |text| format!("{text}\n[audit]\non_loss = \"halt\"\n"));
    lab.apply(first);
    let token = region.token(ORDERS);
    hold_replication(&standby, &primary);
    let kept = standby.audit_records().unwrap().len() as u64;
    wait_until("anchors of records that the standby lacks", || {
        region
            .machines
            .iter()
            .for_each(|machine| drop(region.exchange_at(region.public(*machine), ORDERS)));
        let site = &region.world.lab.sites[region.machines[0]];
        let status = site.exequatur(&["--output", "json", "status"]).out;
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        let logs = status["audit_logs"].as_array().into_iter().flatten();
        logs.filter(|log| log["anchored"].as_u64() > Some(kept)).count() == 3
    });
    region.machines.into_iter().for_each(|machine| region.world.lab.kill(machine));
    primary.crash().unwrap();
    standby.promote().unwrap();
    name.move_to(standby.address());
    for machine in region.machines {
        region.world.lab.launch(machine);
    }
    for machine in region.machines {
        region.wait_for_refusal(machine, "audit_halted");
        wait_until("a machine in rotation", || region.is_in_rotation(machine));
    }
    wait_until("a proxy that serves", || region.ask("/jwks", &[]).status == 200);
    region.keeps_reading(&token, "audit_log");
}

/// Only one machine gets requests for tokens. The others must notice the fault, and all its end, by
/// themselves.
#[test]
fn machines_serve_reads_without_the_key_store() {
    let directory = tempfile::tempdir().unwrap();
    let hsm = SoftHsm::make(directory.path());
    let region = BalancedRegion::start([&database("no_keys"); 3], Some(&hsm));
    let token = region.token(ORDERS);
    fs::rename(hsm.tokens(), hsm.path("away")).unwrap();
    wait_until("a machine that reports its key store", || {
        region.wait_for_refusal(region.machines[0], "signing_unavailable");
        region.probe(region.machines[0], "readinessProbe").body.contains("the key store")
    });
    region.keeps_reading(&token, "key_store");
    fs::rename(hsm.path("away"), hsm.tokens()).unwrap();
    region.recovers();
}

#[test]
fn a_machine_that_cannot_issue_leaves_rotation_only_while_another_one_can() {
    let server = PostgresServer::start_primary().unwrap();
    let way = Relay::start(server.address()).unwrap();
    let urls = [&server.url(), &server.url(), &url_at(way.address())];
    let mut region = BalancedRegion::start(urls.map(String::as_str), None);
    let [first, second, cut_off] = region.machines;
    let token = region.token(ORDERS);
    way.move_to(free_port().unwrap());
    end_sessions(&server);
    region.wait_for_refusal(cut_off, "audit_unavailable");
    wait_until("a machine out of rotation", || !region.is_in_rotation(cut_off));
    wait_until("a proxy that avoids it", || {
        (0..6).all(|_| region.exchange_at(region.proxy, ORDERS).status == 200)
    });

    server.crash().unwrap();
    [first, second]
        .iter()
        .for_each(|machine| region.wait_for_refusal(*machine, "audit_unavailable"));
    wait_until("all machines in rotation", || region.is_in_rotation(cut_off));
    server.start().unwrap();
    wait_until("a machine out of rotation", || !region.is_in_rotation(cut_off));

    // Without a quorum and without the database, the last machine knows no revocations.
    region.world.lab.kill(first);
    region.world.lab.kill(second);
    wait_until("the last machine in rotation", || {
        let answer = region.ask_at(region.proxy, "/introspect", &[("token", &token)]);
        answer.status == 503 && !answer.error_id().is_empty()
    });
    for path in ["/jwks", &list_of(&token)] {
        assert_eq!(region.ask(path, &[]).status, 200, "{path}");
    }
}

/// The only voter cannot know whether the region has continued without it.
#[test]
fn the_only_machine_serves_keys_and_lists_without_the_database() {
    let server = PostgresServer::start_primary().unwrap();
    let mut world = World::single_region(&server.url());
    world.lab.start(0);
    let issued = world.exchange(0, "ada");
    let node = world.lab.addresses(0);
    server.crash().unwrap();
    let readiness = wait_for("an unknown view", || {
        Some(node.readiness())
            .filter(|readiness| readiness.body.contains("neither issued nor introspected"))
    });
    assert_eq!((readiness.status, node.introspect().status), (200, 503), "{readiness:?}");
    assert!(node.get("/jwks").status == 200 && world.listed(0, issued.status).is_some());
    assert_eq!(world.revoke(0, &issued).error_id(), "audit_unavailable");
    server.start().unwrap();
    assert!(!world.is_active(0, &issued));
    wait_until("its record", || count_records(&server, "token_revoked") == 1);
}

fn count_records(server: &PostgresServer, event: &str) -> usize {
    server.audit_records().unwrap().iter().filter(|record| record["event"] == event).count()
}

#[test]
fn revocations_without_the_database_hold_everywhere_and_are_recorded_later() {
    let server = PostgresServer::start_primary().unwrap();
    let mut world = three_machines([&server.url(); 3]);
    let [by_logout, by_client, by_operator, kept] =
        ["ada", "grace", "joan", "mary"].map(|person| world.exchange(0, person));
    let node = world.lab.addresses(1);
    server.crash().unwrap();

    for _ in 0..2 {
        let answer = world.revoke_until_acknowledged(1, &by_client.token);
        assert!(!answer.header("exequatur-receipt").is_empty(), "{answer:?}");
    }
    let token = logout(&world, 0, &json!({"aud": REGIONS[0].name}));
    let log_out = || world.ask(1, "/logout", &[("logout_token", &token)]).unwrap();
    assert_eq!(log_out().status, 200);
    assert_eq!(log_out().error_id(), "audit_unavailable", "the token is used once");
    let site = &world.lab.sites[1];
    fs::write(site.path("value"), "joan").unwrap();
    let said = site
        .exequatur(&[&["revoke"][..], &OF_PERSON, &["--mode", "block", "--for", "1d"]].concat());
    assert!(said.out.contains("but its effect is unknown: the revocation applies"), "{said:?}");
    let lift = [&["revoke", "lift"][..], &OF_PERSON[1..]].concat();
    assert!(site.exequatur(&lift).err.contains("nothing was done"));
    for machine in 0..3 {
        for issued in [&by_logout, &by_client, &by_operator] {
            wait_until("a revocation on every machine", || !world.is_active(machine, issued));
        }
        assert!(world.is_active(machine, &kept));
    }
    // Each revocation has one record, and the operator's request has two more.
    let is_waiting = || node.readiness().body.contains("5 audit records of revocations");
    wait_until("a report", is_waiting);

    server.start().unwrap();
    wait_until("no waiting records", || !node.readiness().body.contains("wait in memory"));
    for event in ["token_revoked", "provider_revoked", "operator_revoked"] {
        assert_eq!(count_records(&server, event), 1, "{event}");
    }
    for issued in [&by_logout, &by_client, &by_operator] {
        wait_until("a list with the revocation", || world.is_listed(2, issued.status));
    }
    wait_until("a settled outbox", || {
        server.query("SELECT count(*) FROM outbox WHERE state = 0").unwrap() == "0"
    });
    assert_eq!(world.try_exchange(0, "joan", 0).status, 400, "the lift was not done");
    world.lab.sites[1].exequatur(&["audit", "verify"]).done();
    world.lab.settle();
    world.lab.finish();
}

#[test]
fn a_key_is_revoked_without_the_database_and_recorded_later() {
    let server = PostgresServer::start_primary().unwrap();
    let world = three_machines([&server.url(); 3]);
    let issued = world.exchange(0, "ada");
    server.crash().unwrap();
    let header = header_of(&issued.token);
    let kid = header["kid"].as_str().unwrap();
    let revoke = ["keys", "revoke", "--region", REGIONS[0].name, "--", kid];
    let said = world.lab.sites[0].exequatur(&revoke);
    assert!(said.out.contains("it is in force in every region that is not cut off"), "{said:?}");
    wait_until("a revoked key on another machine", || !world.is_active(1, &issued));
    server.start().unwrap();
    for event in ["operator_acting", "operator_acted"] {
        wait_until(event, || count_records(&server, event) == 1);
    }
}
