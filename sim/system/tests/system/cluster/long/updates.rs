//! The machines of a region are updated one after the other behind HAProxy, with the configuration
//! in `node/docs/operate/balancer.md` and the gate in `node/docs/operate/update.md`.
//!
//! The drill `rolling-upgrade` restarts regions of one machine, and `routine` lets calls fail. Here no
//! client of the updated region may be refused.

use std::{
    iter::repeat_n,
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread::park_timeout,
    time::Duration,
};

use exequatur_lab::{
    built,
    cluster::{
        TestLab, UPDATE_PAGE, balancer,
        http::{exchange_of, wall_seconds},
        wait_until,
    },
    harness::{
        postgres::database,
        process::Process,
        proxy::{certify, haproxy, replaced, request},
        site::Site,
    },
    load::{SHORT_PAUSE, Threads, request::encode_form},
};
use serde_json::Value;

use super::super::revocation::World;

/// The number of machines.
const MACHINES: usize = 3;
/// The number of clients.
const CLIENTS: usize = 2;
/// The number of requests that a client sends over one connection.
const REQUESTS: usize = 5;
/// What curl writes after each response: its status, the error of curl, and when to repeat it.
const OUTCOME: &str = "\\n%{http_code} %{exitcode} %header{retry-after}\\n";

#[test]
fn rolling_update_refuses_no_client() {
    let url = database("updates");
    let certificates = tempfile::tempdir().unwrap();
    let authority = certify(certificates.path());
    let mut world = World::single_region(&url);
    configure(&world.lab, 0, certificates.path());
    world.lab.start(0);
    wait_until_updated(&world.lab.sites[0]);
    for _ in 1..MACHINES {
        let machine = world.lab.add_files(&url);
        configure(&world.lab, machine, certificates.path());
        world.lab.copy_keys(0, machine);
        world.lab.sites[machine].init();
        world.lab.start(machine);
    }
    for machine in 0..MACHINES {
        world.lab.status_when(machine, "three voters", |status| status.voters.len() == 3);
        wait_until_updated(&world.lab.sites[machine]);
    }
    let machines: Vec<_> = (0..MACHINES).map(balancer::machine).collect();
    let balancer = haproxy(certificates.path(), &world.lab.sites[0].node, &machines);
    let proxy = balancer.address();
    let subject = world.sign(&world.claims("joan", "eu-central", 60));
    let served = AtomicUsize::new(0);
    let deferred = Mutex::default();
    let clients = Clients::start(Region { proxy, authority, subject, served, deferred });

    for machine in 0..MACHINES {
        clients.are_served();
        world.lab.stop(machine);
        clients.are_served();
        world.lab.start(machine);
        wait_until_updated(&world.lab.sites[machine]);
    }
    clients.are_served();
    clients.stop();
    world.lab.finish();
}

/// Lets a machine serve clients over TLS, and probes at the port on the page.
pub(super) fn configure(lab: &TestLab, machine: usize, certificates: &Path) {
    let operations = lab.sites[machine].public().replace(":8443", ":9090");
    let file = |name: &str| certificates.join(name).display().to_string();
    let certificate = file("tls.pem");
    let key = file("tls.key");
    let tls = format!("tls = {{ certificate = \"{certificate}\", private_key = \"{key}\" }}");
    let replacements = [("127.0.0.1:0", operations), ("plain_http = true", tls)];
    lab.edit(machine, |text| replaced(text, &replacements));
}

/// Runs the command on the page that waits until a machine is updated.
fn wait_until_updated(site: &Site) {
    let command = UPDATE_PAGE.lines().find(|line| line.starts_with("until sudo ")).unwrap();
    let program = built::directory().unwrap().join("exequatur").display().to_string();
    let command = replaced(command, &[("sudo -u exequatur exequatur", program)]);
    let mut shell = Command::new("sh");
    shell.args(["-c", &command]).current_dir(site.directory());
    let ended = Process::start(&mut shell, &site.path("update.log")).ended();
    assert!(ended.success(), "{ended}");
}

/// Clients that exchange and introspect tokens until this value is dropped. A request that is
/// refused or interrupted fails the test.
struct Clients {
    region: Arc<Region>,
    callers: Threads,
    /// Collects the seconds in which the machine runs.
    watcher: Threads<u64>,
}

/// The region as its clients see it.
struct Region {
    proxy: SocketAddr,
    /// The file with the authority of the proxy's certificate.
    authority: String,
    /// A global token.
    subject: String,
    /// The number of tokens that were found to be active.
    served: AtomicUsize,
    /// The bodies of answers with status 503 and `Retry-After`.
    deferred: Mutex<Vec<String>>,
}

impl Clients {
    fn start(region: Region) -> Self {
        let region = Arc::new(region);
        let watcher = Threads::start(SHORT_PAUSE, wall_seconds);
        let mut callers = Threads::default();
        for _ in 0..CLIENTS {
            let region = Arc::clone(&region);
            callers.spawn(SHORT_PAUSE, move || region.take_turn());
        }
        Self { region, callers, watcher }
    }

    /// Waits until the clients were served several times more.
    fn are_served(&self) {
        let count = || self.region.served.load(Ordering::Relaxed);
        let enough = count() + 4 * CLIENTS * REQUESTS;
        wait_until("clients that are served", || {
            self.callers.check();
            count() >= enough
        });
    }

    /// Ends the clients, and fails the test if one of them was refused. Only a pause of the machine
    /// excuses the status 503, because views become stale and leaders change in it.
    fn stop(self) {
        self.callers.stop();
        let mut seconds = self.watcher.stop();
        seconds.push(wall_seconds());
        let has_paused = seconds.windows(2).any(|pair| pair[1] > pair[0] + 1);
        let deferred = self.region.deferred.lock().unwrap();
        assert!(deferred.is_empty() || has_paused, "clients were refused: {deferred:#?}");
    }
}

impl Region {
    /// Exchanges a global token, and asks about the result.
    fn take_turn(&self) {
        let issued = self.ask("/token", &exchange_of(&self.subject));
        if let Some(issued) = issued.last() {
            let token = issued["access_token"].as_str().unwrap();
            let known = self.ask("/introspect", &[("token", token)]);
            assert!(known.iter().all(|answer| answer["active"] == true), "{known:?}");
            self.served.fetch_add(known.len(), Ordering::Relaxed);
        }
    }

    /// Sends a form several times over one connection. If the region asks for a later request, this
    /// waits as long as it says, and returns only the answers before.
    fn ask(&self, path: &str, form: &[(&str, &str)]) -> Vec<Value> {
        let body = encode_form(form);
        let arguments = ["--fail-early", "--write-out", OUTCOME, "--data", &body];
        let mut curl = request(self.proxy, &self.authority, path, &arguments);
        let url = curl.get_args().last().unwrap().to_owned();
        let output = curl.args(repeat_n(url, REQUESTS - 1)).output().unwrap();
        let [said, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let lines: Vec<&str> = said.lines().collect();
        let mut answers = Vec::new();
        for answer in lines.chunks(2) {
            let outcome: Vec<&str> = answer[answer.len() - 1].split(' ').collect();
            match outcome[..] {
                ["200", "0", _] => answers.push(serde_json::from_str(answer[0]).unwrap()),
                ["503", _, seconds] if !seconds.is_empty() => {
                    self.deferred.lock().unwrap().push(answer[0].to_owned());
                    park_timeout(Duration::from_secs(seconds.parse().unwrap()));
                }
                _ => panic!("{path}: {said}{errors}"),
            }
        }
        answers
    }
}
