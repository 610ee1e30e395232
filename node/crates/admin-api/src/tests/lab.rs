//! A running admin API with its audit log, and CAs that it trusts or does not trust.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use exequatur_exchange::seal::ReaderKey;
use exequatur_issuance::audit::{
    AuditLog, CountedRefusals, PersonalKeys, faulty::FaultyStore, open_log,
};
use exequatur_platform::{
    clock::SystemClock,
    entropy::SystemEntropy,
    net::{certificate::PairFiles, serve::DrainOutcome},
    telemetry::metrics::Metrics,
    test_certificates::{Authority, Pair},
};
use exequatur_policy::operator::{Role, Roles};
use exequatur_store::Store;
use rcgen::{CertificateParams, date_time_ymd};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{sync::oneshot, task::JoinSet};

use super::{
    super::{
        AdminClient, AdminEndpoint, AdminListener, AdminService, CallError, Cause, ConnectError,
        OperatorCredentials, OperatorEndpoint, OperatorRequestId, Recorder, ServiceParts,
    },
    requests::{self, Handlers},
};

pub(super) const OPERATOR: &str = "spiffe://test/operator/alice";
pub(super) const VIEWER: &str = "spiffe://test/operator/audit";
pub(super) const NODE: &str = "spiffe://test/region/eu-central/node/0000000000000001";

pub(super) struct Lab {
    pub(super) handlers: Arc<Handlers>,
    pub(super) roles: Arc<ArcSwap<Roles>>,
    pub(super) store: Arc<FaultyStore>,
    pub(super) audit: AuditLog,
    pub(super) counted: Arc<CountedRefusals>,
    pub(super) directory: TempDir,
    pub(super) authority: Authority,
    /// The address as `localhost:port`, or an empty text for a Unix socket.
    address: String,
    stop: Option<oneshot::Sender<()>>,
    server: JoinSet<DrainOutcome>,
    _tasks: JoinSet<()>,
}

impl Lab {
    /// Starts a service on a Unix socket.
    pub(super) async fn local() -> Self {
        Self::start(|directory, _| AdminEndpoint::Unix(directory.join("admin.sock"))).await
    }

    /// Starts a service on TCP, with roles for [`OPERATOR`] and [`VIEWER`].
    pub(super) async fn remote() -> Self {
        Self::start(|directory, authority| {
            authority.sign("localhost").write(directory, "server");
            std::fs::write(directory.join("clients.pem"), &authority.pem).unwrap();
            AdminEndpoint::Tcp {
                address: "127.0.0.1:0".parse().unwrap(),
                certificate: PairFiles {
                    certificates: directory.join("server.pem"),
                    key: directory.join("server.key"),
                },
                client_ca: directory.join("clients.pem"),
            }
        })
        .await
    }

    async fn start(endpoint: impl FnOnce(&Path, &Authority) -> AdminEndpoint) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::new("operators");
        std::fs::write(directory.path().join("ca.pem"), &authority.pem).unwrap();
        let endpoint = endpoint(directory.path(), &authority);
        let store = FaultyStore::new().await;
        let as_store = || Arc::clone(&store) as Arc<dyn Store>;
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let (audit, writer) =
            open_log(as_store(), Arc::new(SystemEntropy::default()), keys).await.unwrap();
        let handlers = Arc::new(Handlers::new(as_store()));
        let counted = Arc::new(CountedRefusals::default());
        let clock = Arc::new(SystemClock::start());
        let roles = [(OPERATOR.to_owned(), Role::Admin), (VIEWER.to_owned(), Role::Viewer)];
        let roles = Arc::new(ArcSwap::from_pointee(Roles::new(roles)));
        let in_force = Arc::clone(&roles);
        let entropy = Arc::new(SystemEntropy::default());
        let parts = ServiceParts {
            recorder: Recorder::new(audit.clone(), Arc::clone(&clock) as _, entropy, None),
            counted: Arc::clone(&counted),
            clock: Arc::clone(&clock) as _,
            roles: Arc::new(move || Ok(in_force.load_full())),
        };
        let (service, worker) = AdminService::new(requests::api(), &handlers, parts);
        let metrics = Arc::new(Metrics::new());
        let entropy = SystemEntropy::default();
        let listener = AdminListener::bind(endpoint, clock, &entropy, &metrics).await.unwrap();
        let address = listener.address().map(|address| format!("localhost:{}", address.port()));
        let mut tasks = JoinSet::new();
        tasks.spawn(worker.run());
        tasks.spawn(async { writer.run().await.unwrap() });
        let (stop, stopped) = oneshot::channel();
        let mut server = JoinSet::new();
        server.spawn(listener.serve(service, async { drop(stopped.await) }));
        Self {
            handlers,
            roles,
            store,
            audit,
            counted,
            directory,
            authority,
            address: address.unwrap_or_default(),
            stop: Some(stop),
            server,
            _tasks: tasks,
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) async fn on_socket(&self) -> AdminClient {
        AdminClient::connect(&OperatorEndpoint::Unix(self.path("admin.sock")), Some("ops-1"))
            .await
            .unwrap()
    }

    /// Connects with a certificate of the operators' CA for this SAN URI.
    pub(super) async fn connect_as(&self, uri: &str) -> AdminClient {
        self.with(&self.authority.sign(uri)).await.unwrap()
    }

    /// Connects with this certificate. With TLS 1.3, the client learns only later if the service
    /// refuses it.
    pub(super) async fn with(&self, pair: &Pair) -> Result<AdminClient, ConnectError> {
        let credentials = OperatorCredentials {
            certificate: self.path("client.pem"),
            private_key: self.path("client.key"),
            ca: self.path("ca.pem"),
        };
        pair.write(self.directory.path(), "client");
        AdminClient::connect(
            &OperatorEndpoint::Tcp { address: self.address.clone(), credentials },
            Some("ops-1"),
        )
        .await
    }

    pub(super) fn stop(&mut self) {
        self.stop.take().unwrap().send(()).unwrap();
    }

    pub(super) async fn ended(&mut self) -> DrainOutcome {
        self.server.join_next().await.unwrap().unwrap()
    }

    /// Returns all durable audit records.
    pub(super) async fn records(&self) -> Vec<Value> {
        let page = self.store.audit_page(0, 512).await.unwrap();
        page.iter().map(|stored| serde_json::from_slice(&stored.sealed.record).unwrap()).collect()
    }
}

/// Changes a certificate so that it expired some years ago.
pub(super) fn expired(leaf: &mut CertificateParams) {
    leaf.not_before = date_time_ymd(2020, 1, 1);
    leaf.not_after = date_time_ymd(2021, 1, 1);
}

pub(super) fn id() -> OperatorRequestId {
    OperatorRequestId::draw(&SystemEntropy::default()).unwrap()
}

/// Returns the cause for which the node has refused a request, or `None` if it has not.
pub(super) fn cause<T>(outcome: Result<T, CallError>) -> Option<Cause> {
    outcome.err().map(|error| error.cause().unwrap_or_else(|| panic!("{error}")))
}

pub(super) async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        tokio::task::yield_now().await;
    }
}
