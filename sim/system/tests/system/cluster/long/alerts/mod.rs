//! The drill of `node/docs/alerts.yml`: one fault after the other damages a federation, until each
//! alert has fired from the metrics of its nodes.

pub(super) mod prometheus;

use std::{fs, net::TcpStream, process::Command, time::Duration};

use exequatur_keystore::Purpose;
use exequatur_lab::{
    cluster::{
        FOUNDERS, Plan, TestLab,
        http::{Addresses, Answer, exchange_of, wall_seconds},
        wait_until,
    },
    harness::{
        files::{CLIENT, REGIONS},
        process::Process,
    },
};
use exequatur_membership::open_key_store;
use exequatur_platform::seams::Seams;
use exequatur_testkit::{
    jwt::{header_of, parts, payload_of, with},
    node::{configuration, runtime},
    wait::retry,
};
use exequatur_verify::jose::base64url;
use prometheus::MetricsSample;
use rcgen::{CertificateParams, date_time_ymd};
use serde_json::{Value, json};

use super::super::{
    logout::{logout, post_logout},
    revocation::World,
};

/// The node that clients ask.
const HOME: usize = 0;
/// The node that loses entries of its ledger.
const FORGETFUL: usize = 1;
/// The node whose certificates expire.
const EXPIRING: usize = 2;

/// The users of a lockout.
const LOCKED_OUT: [&str; 4] = ["bob", "eve", "ida", "max"];

const SETTINGS: &str = r#"
[revocation]
max_staleness = "3s"

[status_list]
ttl           = "2s"
publish_every = "1s"

[limits]
connections = 8
cache_mib   = 1

# The node creates the folder of its streams, but not the one above it.
[folders]
streams = "events/streams"

[[audit.stream]]
name = "soc"
to   = "file:audit.jsonl"
"#;
const TLS: &str = r#"tls = { certificate = "tls.pem", private_key = "tls.key" }"#;
const ADMIN: &str = r#"
[admin]
tls       = { certificate = "tls.pem", private_key = "tls.key" }
client_ca = "nodes-ca.pem"
"#;
/// The handler of the first revocation panics.
const DEFECTS: &str = "revoke-answer=1*panic";
/// The first token waits for its signature for longer than the objective allows.
const SLOW_SIGNATURE: &str = "token-sign=1*sleep(150)";
/// Moves the time by which the first row of the audit log is found.
const SHIFT: &str = "import sqlite3, sys
connection = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=30)
for table in ['audit_segment', 'audit_tile']:
    connection.execute(f'UPDATE {table} SET newest = newest + ? WHERE first_seq = 0', [int(sys.argv[2])])";
/// Locks an SQLite file, as another program with a long transaction does.
const LOCK: &str = "import sqlite3, sys, time
connection = sqlite3.connect(sys.argv[1], isolation_level=None)
connection.execute('BEGIN IMMEDIATE')
print('locked', flush=True)
time.sleep(3600)";

/// The order matters: most damage is not repaired. The ledgers differ in the end, so the lab's
/// final check is left out.
#[test]
fn each_alert_fires_for_a_fault_of_running_nodes() {
    let mut drill = Drill::start();
    retry("a federation without alerts", || {
        let before = drill.read();
        for node in 0..FOUNDERS {
            drill.token(node);
        }
        drill.read().fires(&before, ".+", &[])
    });
    drill.stop_asking("ExequaturSuccessesStopped");
    drill.step(&["ExequaturUsersRefused"], Drill::refuse_users);
    for user in LOCKED_OUT {
        drill.world.exchange(HOME, user);
    }
    drill.step(&["ExequaturDrillOverdue"], Drill::lose_leader_for_longer_than_its_drill);
    drill.start_node(FORGETFUL);
    drill.lab().settle();
    drill.step(&["ExequaturCheckpointsLackCosignatures"], Drill::silence_witnesses);
    drill.restart_witnesses(&[("FAILPOINTS", SLOW_SIGNATURE)]);
    drill.step(&["ExequaturKeyAccessBudgetBurn"], |drill| drill.token(FORGETFUL));
    drill.restart_witnesses(&[]);
    drill.step(&["ExequaturTokenForged"], Drill::forge_token);
    drill.step(&["ExequaturCacheTooSmall"], Drill::overfill_cache);
    drill.step(&["ExequaturHandlerPanicked"], Drill::cause_internal_fault);
    drill.step(&["ExequaturConnectionsRefused"], Drill::use_up_connections);
    let locked = [
        "ExequaturNotReady",
        "ExequaturRequestsFail",
        "ExequaturErrorBudgetBurn",
        "ExequaturLatencyBudgetBurn",
    ];
    drop(drill.step(&locked, Drill::lock_database));
    drill.step(&["ExequaturAuditStreamLate"], Drill::remove_directory_of_stream);
    // A stream that cannot write degrades its node, and a later step needs a time without that alert.
    let site = &drill.world.lab.sites[HOME];
    fs::rename(site.path("events.gone"), site.path("events")).unwrap();
    drill.step(&["ExequaturBackupOutdated"], Drill::rotate_secret_after_backup);
    drill.step(&["ExequaturStatusListsFail"], Drill::revoke_irreplaceable_key);
    // A key that cannot be created degrades its node too.
    let site = &drill.world.lab.sites[HOME];
    fs::rename(site.path("keys.gone"), site.path("keys.sealed")).unwrap();
    drill.step(&["ExequaturAuditLogChanged"], Drill::change_audit_log);
    drill.repair_audit_log();
    drill.stop_checking("ExequaturAuditCheckOverdue");
    drill.step(&["ExequaturAuditRecordsLost"], Drill::restore_backup);
    let after_restart = [
        "ExequaturLedgerNearlyFull",
        "ExequaturCertificateExpires",
        "ExequaturPeerCertificateExpires",
        "ExequaturAdminCertificateExpires",
    ];
    drill.step(&after_restart, |drill| {
        // A node measures the room for logouts at its start, and then once a minute.
        drill.log_out();
        drill.restart_with_certificates_for_a_week();
    });
    drill.step(&["ExequaturCertificateUnreadable"], Drill::damage_certificate);
    let alone = [
        "ExequaturDown",
        "ExequaturRegionSilent",
        "ExequaturDegraded",
        "ExequaturViewStale",
        "ExequaturRevocationsPending",
        "ExequaturCheckpointsLate",
    ];
    drill.step(&alone, Drill::lose_two_regions);
    drill.step(&["ExequaturErasureWaits"], |drill| {
        super::erasures::erase(&drill.world, HOME, "ada").refused(4);
    });
    drill.step(&["ExequaturInvariantViolated"], Drill::start_without_the_block);
    drill.step(&["ExequaturRevocationsRejected"], Drill::lift_block_that_the_leader_lacks);
}

struct Drill {
    world: World,
    /// The last known addresses of each node.
    targets: Vec<Addresses>,
}

impl Drill {
    fn start() -> Self {
        let mut world = World::form_with(Plan::PRODUCT, |lab| {
            for (node, site) in lab.sites.iter().enumerate() {
                fs::create_dir(site.path("events")).unwrap();
                lab.edit(node, |text| format!("{text}{SETTINGS}"));
            }
        });
        world.lab.use_own_authorities();
        world.lab.start_all();
        let targets = (0..FOUNDERS).map(|node| world.lab.addresses(node)).collect();
        let mut drill = Self { world, targets };
        drill.lab().stop(HOME);
        drill.lab().run_with(HOME, &[("FAILPOINTS", DEFECTS)]);
        drill.start_node(HOME);
        drill
    }

    /// Requires that these alerts fire after a fault, and that none of them fired before it.
    fn step<T>(&mut self, alerts: &[&str], fault: impl FnOnce(&mut Self) -> T) -> T {
        let names = alerts.join("|");
        let before = retry(&format!("a time without {names}"), || {
            let reading = self.read();
            reading.fires(&reading, &names, &[]).map(|()| reading)
        });
        let lasting = fault(self);
        retry(&names, || self.read().fires(&before, &names, alerts));
        lasting
    }

    fn read(&self) -> MetricsSample {
        MetricsSample::scrape(&self.targets)
    }

    fn lab(&mut self) -> &mut TestLab {
        &mut self.world.lab
    }

    fn start_node(&mut self, node: usize) {
        self.lab().launch(node);
        self.targets[node] = self.world.lab.addresses(node);
    }

    /// Asks for a token until the answer is the expected one.
    fn ask_for_token(&self, node: usize, is_expected: impl Fn(&Answer) -> bool) -> Answer {
        let resource = format!("https://api.{}.example/orders", REGIONS[node].name);
        let form = [("grant_type", "client_credentials"), ("resource", resource.as_str())];
        self.world.ask_until(node, "/token", &form, is_expected)
    }

    fn token(&self, node: usize) -> String {
        self.ask_for_token(node, |answer| answer.status == 200).member("access_token").to_owned()
    }

    /// Revokes a token until the request is refused with this error id.
    fn revoke_until(&self, token: &str, error_id: &str) {
        let form = [("token", token)];
        self.world.ask_until(HOME, "/revoke", &form, |answer| answer.error_id() == error_id);
    }

    /// Waits until a node has applied what [`HOME`] has applied.
    fn catch_up(&mut self, node: usize) {
        let applied = self.lab().status_when(HOME, "a status", |_| true).applied;
        self.lab().status_when(node, "the last entry", |status| status.applied >= applied);
    }

    fn stop_asking(&self, alert: &str) {
        let before = self.read();
        for _ in 0..20 {
            self.token(HOME);
        }
        let after = self.read();
        after.fires(&before, alert, &[]).unwrap();
        after.fires_after_a_halt(&before, alert).unwrap();
    }

    /// The provider gives its users a value that no region lists.
    fn refuse_users(&mut self) {
        let world = &self.world;
        wait_until("a lockout", || {
            for user in LOCKED_OUT {
                let token = world.sign(&world.claims(user, "nowhere", 60));
                let is_homeless = |answer: &Answer| answer.error_id() == "home_region_unknown";
                world.ask_until(HOME, "/token", &exchange_of(&token), is_homeless);
            }
            self.read().highest("exequatur_lockout_users") > 0.0
        });
    }

    fn lose_leader_for_longer_than_its_drill(&mut self) {
        wait_until("room for the drill", || {
            self.lab().hand_over(FORGETFUL);
            let start = ["drill", "start", "leader-loss", "--for", "5s"];
            self.lab().sites[FORGETFUL].exequatur(&start).code == Some(0)
        });
        self.lab().kill(FORGETFUL);
    }

    /// The other regions stay in service, and cosign nothing, as if their key stores were down.
    fn silence_witnesses(&mut self) {
        self.restart_witnesses(&[("FAILPOINTS", "heads-not-cosigned=return")]);
        self.token(HOME);
        self.wait_for_late_checkpoint();
    }

    fn restart_witnesses(&mut self, variables: &[(&str, &str)]) {
        for node in [FORGETFUL, EXPIRING] {
            self.lab().stop(node);
            self.lab().run_with(node, variables);
            self.start_node(node);
            self.lab().settle();
        }
    }

    /// The alerts of checkpoints need more time than one wait of a test has.
    fn wait_for_late_checkpoint(&self) {
        wait_until("a record that waits for its checkpoint", || {
            self.read().highest("exequatur_audit_checkpoint_wait_seconds") >= 25.0
        });
    }

    /// Signs a token for another subject with the region's key file.
    fn forge_token(&mut self) {
        let token = self.token(HOME);
        let configured = configuration(self.world.lab.sites[HOME].directory());
        let keys = open_key_store(&configured, &Seams::system()).unwrap();
        let header = header_of(&token);
        let mut held = keys.held(Purpose::AccessToken).unwrap().into_iter();
        let key = held.find(|key| header["kid"] == key.signer.key_id().as_str()).unwrap();
        let claims = with(&payload_of(&token), &json!({"sub": "invented"}));
        let input = format!("{}.{}", parts(&token)[0], base64url(claims.to_string().as_bytes()));
        let signature = runtime().block_on(key.signer.sign(input.as_bytes())).unwrap();
        let forged = format!("{input}.{}", base64url(&signature));
        let form = [("token", forged.as_str())];
        self.world.ask_until(HOME, "/introspect", &form, |answer| answer.json["active"] == false);
    }

    /// Lets the node check more tokens than fit into its cache, which holds fewer than a thousand.
    fn overfill_cache(&mut self) {
        let has_evicted = (0..30).any(|_| {
            for _ in 0..100 {
                let token = self.token(HOME);
                let form = [("token", token.as_str())];
                // An introspected token is cached at its second use.
                for _ in 0..2 {
                    self.world.ask_until(HOME, "/introspect", &form, |answer| answer.status == 200);
                }
            }
            self.read().highest("exequatur_token_cache_evictions_total") > 0.0
        });
        assert!(has_evicted, "3,000 tokens fit into a cache of 1 MiB");
    }

    fn cause_internal_fault(&mut self) {
        self.revoke_until(&self.token(HOME), "internal_fault");
    }

    fn use_up_connections(&mut self) {
        let public = self.world.lab.sites[HOME].public();
        wait_until("a refused connection", || {
            // The node must see them all at once.
            let _open: Vec<_> = (0..20).map(|_| TcpStream::connect(&public).unwrap()).collect();
            self.read().highest("exequatur_connections_refused_total") > 0.0
        });
    }

    /// Returns the process that holds the lock.
    fn lock_database(&mut self) -> Process {
        let site = &self.world.lab.sites[HOME];
        let mut python = Command::new("python3");
        python.args(["-c", LOCK]).arg(site.path("region.db"));
        let mut lock = Process::start(&mut python, &site.path("lock.log"));
        lock.wait_for_line("locked");
        self.ask_for_token(HOME, |answer| answer.error_id() == "audit_unavailable");
        lock
    }

    fn remove_directory_of_stream(&mut self) {
        let site = &self.world.lab.sites[HOME];
        fs::rename(site.path("events"), site.path("events.gone")).unwrap();
        // A healthy stream can seem five seconds late, because the node looks at it so often.
        wait_until("a stream that stands still", || {
            self.token(HOME);
            self.read().highest("exequatur_audit_stream_lag_seconds") > 9.0
        });
    }

    /// Two regions revoke the key for status lists of a third one, which has lost its key store.
    fn revoke_irreplaceable_key(&mut self) {
        let sites = &self.world.lab.sites;
        let region = REGIONS[HOME].name;
        let keys = sites[HOME].exequatur(&["--output", "json", "keys", "list"]).done();
        let keys: Vec<Value> = serde_json::from_str(&keys).unwrap();
        let key =
            keys.iter().find(|key| key["region"] == region && key["purpose"] == "status_list");
        let kid = key.unwrap()["kid"].as_str().unwrap();
        fs::rename(sites[HOME].path("keys.sealed"), sites[HOME].path("keys.gone")).unwrap();
        let revoke = ["keys", "revoke", "--region", region, "--", kid];
        sites[FORGETFUL].exequatur(&revoke).refused(4);
        sites[EXPIRING].exequatur(&revoke).done();
    }

    fn rotate_secret_after_backup(&mut self) {
        let site = &self.world.lab.sites[FORGETFUL];
        let [file, first, second] = ["backup", "first.share", "second.share"]
            .map(|name| site.path(name).display().to_string());
        site.exequatur(&["backup", &file, "--shares", &first, &second]).done();
        site.exequatur(&["keys", "rotate", "trailer"]).done();
    }

    /// The backup is from before the node's last run.
    fn restore_backup(&mut self) {
        let site = &self.world.lab.sites[EXPIRING];
        let database = site.path("region.db");
        let backup = site.path("backup.db");
        for (from, to) in [(&database, &backup), (&backup, &database)] {
            self.lab().stop(EXPIRING);
            fs::copy(from, to).unwrap();
            self.start_node(EXPIRING);
        }
    }

    fn change_audit_log(&mut self) {
        self.lab().stop(EXPIRING);
        self.shift_first_row(1);
        self.lab().run_with(EXPIRING, &[("FAILPOINTS", "audit-check-soon=return")]);
        self.start_node(EXPIRING);
    }

    fn repair_audit_log(&self) {
        self.shift_first_row(-1);
        wait_until("a clean pass", || {
            self.read().highest("exequatur_audit_check_changed_logs") < 1.0
        });
    }

    fn shift_first_row(&self, seconds: i32) {
        let database = self.world.lab.sites[EXPIRING].path("region.db");
        let mut python = Command::new("python3");
        python.args(["-c", SHIFT]).arg(database).arg(seconds.to_string());
        assert!(python.status().unwrap().success());
    }

    /// A day passes in ten seconds. That is enough for passes without pauses, and not for the usual ones.
    fn stop_checking(&mut self, alert: &str) {
        let fires = |drill: &Self, expected: &[&str]| {
            let reading = MetricsSample::scrape(&drill.targets[EXPIRING..=EXPIRING])
                .scaled("exequatur_audit_check_age_seconds", 8_640.0);
            reading.fires(&reading, alert, expected)
        };
        retry("a pass in time", || fires(self, &[]));
        self.lab().stop(EXPIRING);
        self.lab().run_with(EXPIRING, &[]);
        self.start_node(EXPIRING);
        retry(alert, || fires(self, &[alert]));
    }

    fn log_out(&mut self) {
        let token = logout(&self.world, HOME, &json!({}));
        wait_until("a logout", || post_logout(&self.world, &token).status == 200);
        self.catch_up(EXPIRING);
    }

    /// The lab cannot ask the node for its status afterwards, because it has no Unix socket.
    fn restart_with_certificates_for_a_week(&mut self) {
        let lab = self.lab();
        lab.stop(EXPIRING);
        let end = date_time_ymd(1970, 1, 1) + Duration::from_secs(wall_seconds() + 7 * 86_400);
        let shorten = |params: &mut CertificateParams| params.not_after = end;
        let site = &lab.sites[EXPIRING];
        let authority = &lab.authorities[EXPIRING];
        authority.sign_after("localhost", shorten).write(site.directory(), "tls");
        authority.sign_after(&site.uri(), shorten).write(site.directory(), "peer");
        lab.edit(EXPIRING, |text| {
            text.replace("plain_http = true", &format!("admin = \"127.0.0.1:0\"\n{TLS}")) + ADMIN
        });
        self.start_node(EXPIRING);
    }

    fn damage_certificate(&mut self) {
        fs::write(self.world.lab.sites[EXPIRING].path("tls.pem"), "damaged").unwrap();
    }

    /// A client revokes a token in the region that is left. Before that, the client is blocked in
    /// an entry that follows the snapshot of [`FORGETFUL`].
    fn lose_two_regions(&mut self) {
        let token = self.token(HOME);
        // This node must not confirm the block. A node that differs from most voters stops, and
        // then has no metrics.
        self.lab().kill(EXPIRING);
        self.lab().settle();
        self.lab().sites[FORGETFUL].exequatur(&["node", "debug", "snapshot"]).done();
        let block = ["revoke", "client", CLIENT, "--mode", "block", "--for", "1h"];
        self.lab().sites[HOME].exequatur(&block).done();
        self.catch_up(FORGETFUL);
        self.lab().stop(FORGETFUL);
        self.revoke_until(&token, "revocation_pending_here");
        self.wait_for_late_checkpoint();
    }

    /// The node skips the entries that follow its snapshot.
    fn start_without_the_block(&mut self) {
        self.lab().run_with(FORGETFUL, &[("FAILPOINTS", "ledger-not-replayed=return")]);
        self.start_node(FORGETFUL);
    }

    fn lift_block_that_the_leader_lacks(&mut self) {
        // The lab's own `hand_over` fails a test in which ledgers differ.
        let sites = &self.world.lab.sites;
        let id = sites[FORGETFUL].id().unwrap();
        wait_until("a leader without the block", || {
            let leader = sites[HOME].status().and_then(|status| status.leader);
            let leads = leader.as_deref() == Some(id);
            if !leads {
                // The command may come too early. The loop repeats it.
                let _ =
                    sites[FORGETFUL].exequatur(&["node", "drain", "--leadership-only", "--to", id]);
            }
            leads
        });
        sites[HOME].exequatur(&["revoke", "lift", "--client", CLIENT]).refused(3);
    }
}
