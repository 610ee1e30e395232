//! A region whose admin API runs inside the test, on a thread of its own.

use std::{
    path::PathBuf,
    sync::{Arc, mpsc::Sender},
    thread::JoinHandle,
};

use exequatur_admin_api::{AdminEndpoint, AdminListener, AdminService, Recorder, ServiceParts};
use exequatur_consensus::consensus::control::{
    AuditLogStatus, ClusterStatus, NodeState, NodeStatus, RegionStatus, ViewState, ViewStatus,
};
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_exchange::seal::ReaderKey;
use exequatur_issuance::audit::{CountedRefusals, PersonalKeys, open_log};
use exequatur_lab::harness::cli::{Answer, exequatur, region::Region};
use exequatur_ledger::membership::{Build, LevelRange, NodeId};
use exequatur_membership::log_binding;
use exequatur_platform::{
    clock::{Clock as _, SystemClock},
    entropy::SystemEntropy,
    net::certificate::PairFiles,
    telemetry::metrics::Metrics,
};
use exequatur_policy::operator::{Role, Roles};
use exequatur_store::{Binding, Location, OpenMode, open};
use exequatur_testkit::certificate::Authority;
use serde_json::Value;
use tokio::sync::oneshot;

use super::memory::{self, MemoryCluster, node};

const OPERATOR: &str = "spiffe://test/operator/alice";
const VIEWER: &str = "spiffe://test/operator/audit";

/// A running service; it ends with this value.
pub(super) struct Service {
    pub(super) region: Region,
    pub(super) cluster: Arc<MemoryCluster>,
    /// `localhost:port`, or empty for a socket.
    pub(super) address: String,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Service {
    /// On the socket in the region's state directory.
    pub(super) fn local() -> Self {
        Self::start(|region| AdminEndpoint::Unix(region.path("state/admin.sock")))
    }

    /// On TCP; `alice` and `audit` are certificates in the directory.
    pub(super) fn remote() -> Self {
        Self::start(|region| {
            let authority = Authority::new("operators");
            region.file("ca.pem", &authority.pem);
            for (name, of) in [("server", "localhost"), ("alice", OPERATOR), ("audit", VIEWER)] {
                authority.sign(of).write(&region.path(""), name);
            }
            AdminEndpoint::Tcp {
                address: "127.0.0.1:0".parse().unwrap(),
                certificate: PairFiles {
                    certificates: region.path("server.pem"),
                    key: region.path("server.key"),
                },
                client_ca: region.path("ca.pem"),
            }
        })
    }

    fn start(endpoint: impl FnOnce(&Region) -> AdminEndpoint) -> Self {
        let region = Region::new();
        let made = region.run(&["init", "--output", "json"]).json();
        let id = NodeId::from_hex(made["node"]["id"].as_str().unwrap()).unwrap();
        let binding = log_binding(&RegionId::new("eu-central").unwrap(), id);
        let endpoint = endpoint(&region);
        let (stop, stopped) = oneshot::channel();
        let (sender, receiver) = std::sync::mpsc::channel();
        let database = region.path("region.db");
        let thread = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(serve(endpoint, database, binding, sender, stopped));
        });
        let (address, cluster) = receiver.recv().unwrap();
        Self { region, cluster, address, stop: Some(stop), thread: Some(thread) }
    }

    pub(super) fn run(&self, arguments: &[&str]) -> Answer {
        self.region.run(&command(arguments))
    }

    /// Runs a command at the TCP address with the certificate of `who`.
    pub(super) fn run_as(&self, who: &str, arguments: &[&str]) -> Answer {
        let file = |name: String| self.region.path(&name).display().to_string();
        let certificate = file(format!("{who}.pem"));
        let key = file(format!("{who}.key"));
        let ca = file("ca.pem".to_owned());
        let connection = ["--address", &self.address, "--tls-certificate", &certificate];
        let connection = [&connection[..], &["--tls-key", &key, "--ca", &ca]].concat();
        exequatur([command(arguments), connection].concat())
    }

    /// The public parts of the region's audit records.
    pub(super) fn records(&self) -> Vec<Value> {
        let shown = self.region.run(&["audit", "show", "--last", "99", "--output", "json"]).json();
        let records = shown["records"].as_array().unwrap();
        records.iter().map(|shown| shown["record"].clone()).collect()
    }
}

/// Returns the words of `status` with the ledger, or of the command with this verb.
fn command<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    match arguments {
        ["status", ..] => [arguments, &["--verbose"]].concat(),
        ["evacuate" | "return", ..] => [&["region"], arguments].concat(),
        ["entry" | "snapshot", ..] => [&["node", "debug"], arguments].concat(),
        _ => [&["node"], arguments].concat(),
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(self.stop.take());
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(std::thread::panicking() || matches!(ended, Some(Ok(()))));
    }
}

async fn serve(
    endpoint: AdminEndpoint,
    database: PathBuf,
    binding: Binding,
    sender: Sender<(String, Arc<MemoryCluster>)>,
    stopped: oneshot::Receiver<()>,
) {
    let entropy = Arc::new(SystemEntropy::default());
    let clock = Arc::new(SystemClock::start());
    let store =
        open(&Location::Sqlite { path: database }, &binding, OpenMode::Write).await.unwrap();
    let cluster = Arc::new(MemoryCluster::new(status()));
    let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
    let (audit, writer) = open_log(Arc::clone(&store), entropy.clone(), keys).await.unwrap();
    let roles = [(OPERATOR.to_owned(), Role::Admin), (VIEWER.to_owned(), Role::Viewer)];
    let roles = Arc::new(Roles::new(roles));
    let parts = ServiceParts {
        recorder: Recorder::new(audit, clock.clone(), entropy.clone(), None),
        counted: Arc::new(CountedRefusals::default()),
        clock: clock.clone(),
        roles: Arc::new(move || Ok(Arc::clone(&roles))),
    };
    let (service, worker) = AdminService::new(memory::api(), &cluster, parts);
    let metrics = Arc::new(Metrics::new());
    let listener = AdminListener::bind(endpoint, clock, entropy.as_ref(), &metrics).await.unwrap();
    let address = listener.address().map(|address| format!("localhost:{}", address.port()));
    sender.send((address.unwrap_or_default(), cluster)).unwrap();
    // An error means that the test is over, which is the same.
    let serving = listener.serve(service, async { drop(stopped.await) });
    let (_, (), written) = tokio::join!(serving, worker.run(), writer.run());
    written.unwrap();
    store.close().await;
}

fn member(bits: u64, region: &str, matched_index: Option<u64>) -> NodeStatus {
    NodeStatus {
        node: node(bits),
        region: region.to_owned(),
        voter: true,
        address: Some(format!("{region}.example:8445")),
        matched_index,
        last_seen_ms: Some(140),
        build: Some(Build { major: 0, minor: 1, patch: 0 }),
        levels: Some(LevelRange { lowest: 1, highest: 2 }),
        problem: None,
    }
}

fn status() -> ClusterStatus {
    let unknown = NodeStatus {
        voter: false,
        address: None,
        last_seen_ms: None,
        build: None,
        levels: None,
        problem: Some("its disk is full".to_owned()),
        ..member(4, "ap-south", None)
    };
    ClusterStatus {
        state: NodeState::Leader,
        leader: Some(node(1)),
        purged_index: None,
        replicated_time: SystemClock::start().now(),
        keys: Vec::new(),
        regions: ["eu-central", "us-east", "ap-south"]
            .map(|region| RegionStatus { region: region.to_owned(), serves: true, stand_in: None })
            .to_vec(),
        drill: None,
        failover_keys: Vec::new(),
        audit_logs: vec![AuditLogStatus {
            region: "eu-central".to_owned(),
            log: 1,
            anchored: 1_200,
            root: FixedBytes([5; 32]),
            anchored_at: UnixTime::from_seconds(1_800_000_000),
            witnessed: 1_190,
        }],
        nodes: vec![
            member(3, "us-west", Some(80)),
            member(1, "eu-central", None),
            member(2, "us-east", Some(120)),
            unknown,
        ],
        view: Some(ViewStatus {
            age_ms: Some(1_250),
            state: ViewState::Fresh,
            local_seconds_left: None,
        }),
        warnings: vec!["the clock of us-east is 31 s slow".to_owned()],
        ..memory::status()
    }
}
