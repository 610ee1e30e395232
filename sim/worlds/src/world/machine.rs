//! A simulated machine, as a node sees it. Everything above it is product code.

use std::{
    fs, io,
    net::SocketAddr,
    path::Path,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use exequatur_admin_api::{AdminEndpoint, AdminListenError, AdminListener, SocketError};
use exequatur_consensus::{
    consensus::DiskExecutor,
    peer::{CredentialFiles, Directory},
};
use exequatur_core::region::RegionId;
use exequatur_issuance::key_plan::RegionKeysError;
use exequatur_keystore::{KeyStore, Secrets};
use exequatur_ledger::membership::{CertifiedNode, NodeId};
use exequatur_membership::{
    ClusterError, Connected, InitialiseError, LoadedConfig, MemberMachine, PeerLinks, SecretsError,
};
use exequatur_platform::{clock::Clock, seams::Seams, telemetry::metrics::Metrics};
use exequatur_providers::{DocumentFetcher, Egress, EgressError};
use exequatur_server::node::Machine;
use exequatur_store::{
    AdvisoryLock, Binding, FoundingLock, Location, OpenError, RegionNodes, SharingMode, Store,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::runtime::Runtime;

use super::{
    RESTART,
    disk::{SimulatedDisk, SlowWorker},
    lock,
    network::{PlainAcceptor, PlainConnector, Port, Wire, connect},
    provider::Provider,
    region::Region,
    time::{InlineExecutor, SeededEntropy},
};

/// Minimum and maximum duration of a durable write, in microseconds.
const SYNC_MICROS: (u64, u64) = (200, 3_000);

/// One start of a region's machine.
pub(crate) struct SimulatedHost {
    seams: Seams,
    region: Arc<Region>,
    provider: Arc<Provider>,
    wire: Arc<Wire>,
    draws: Arc<Mutex<SmallRng>>,
}

impl SimulatedHost {
    /// `seed` must be different for each start.
    pub(crate) fn new(
        region: &Arc<Region>,
        provider: &Arc<Provider>,
        wire: &Arc<Wire>,
        seed: u64,
    ) -> Self {
        let clock: Arc<dyn Clock> = Arc::<super::time::ClockOffsets>::clone(&region.clock);
        Self {
            seams: Seams {
                clock,
                entropy: Arc::new(SeededEntropy::new(seed)),
                blocking: Arc::new(InlineExecutor),
            },
            region: Arc::clone(region),
            provider: Arc::clone(provider),
            wire: Arc::clone(wire),
            draws: Arc::new(Mutex::new(SmallRng::seed_from_u64(!seed))),
        }
    }
}

impl MemberMachine for SimulatedHost {
    type Listener = Port;
    type Connector = PlainConnector;
    type Acceptor = PlainAcceptor;
    type Disk = SimulatedDisk;

    fn seams(&self) -> &Seams {
        &self.seams
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<(Port, SocketAddr)> {
        Port::open(address).await
    }

    fn open_keys(&self, _: &LoadedConfig) -> Result<Arc<dyn KeyStore>, RegionKeysError> {
        Ok(Arc::<super::keys::Keys>::clone(&self.region.keys))
    }

    async fn open_secrets(
        &self,
        _: &LoadedConfig,
        _: &dyn KeyStore,
    ) -> Result<Secrets, SecretsError> {
        self.region.keys.stored_secrets().ok_or(SecretsError::Missing)
    }

    async fn enter_database(&self, _: &Location) -> Result<Option<FoundingLock>, OpenError> {
        Ok(None)
    }

    async fn read_object(
        &self,
        _: &Location,
        _: &Binding,
        digest: [u8; 32],
    ) -> Result<Option<Vec<u8>>, InitialiseError> {
        Ok(self.region.database.object(digest))
    }

    async fn region_nodes(
        &self,
        _: &Location,
        _: &RegionId,
        _: Option<&mut FoundingLock>,
    ) -> Result<RegionNodes, OpenError> {
        Ok(self.region.database.region_nodes())
    }

    async fn has_database(&self, _: &Location, _: &RegionId) -> Result<bool, OpenError> {
        Ok(self.region.database.exists())
    }

    async fn create_log(&self, _: &Location, binding: &Binding) -> Result<bool, OpenError> {
        Ok(self.region.database.create(binding.log))
    }

    async fn lock_database(
        &self,
        _: &Location,
        _: SharingMode,
    ) -> Result<Option<AdvisoryLock>, OpenError> {
        Ok(None)
    }

    async fn open_database(
        &self,
        _: &Location,
        binding: &Binding,
    ) -> Result<Arc<dyn Store>, OpenError> {
        // A real node ends, and its supervisor starts it again.
        while !self.region.database.is_writable() {
            tokio::time::sleep(RESTART).await;
        }
        Ok(Arc::new(self.region.database.open(binding.log, &self.region.is_cut_off)))
    }

    async fn peers(
        &self,
        directory: Directory,
        files: CredentialFiles,
        _: Arc<Metrics>,
    ) -> Result<PeerLinks<PlainConnector, PlainAcceptor>, ClusterError> {
        let connector = PlainConnector {
            own: CertifiedNode { region: self.region.number, node: files.own.node },
            directory,
            entropy: Arc::clone(&self.seams.entropy),
            wire: Arc::clone(&self.wire),
        };
        let acceptor = PlainAcceptor { own: connector.own.node, wire: Arc::clone(&self.wire) };
        Ok(PeerLinks { connector, acceptor, credential_refresh: Box::pin(std::future::pending()) })
    }

    async fn connect_for_inquiry(
        &self,
        directory: &Directory,
        node: NodeId,
    ) -> Connected<PlainConnector> {
        connect(None, directory, node, &self.seams.entropy, &self.wire).await
    }

    fn disk(&self, directory: &Path) -> SimulatedDisk {
        self.region.disk_of(directory)
    }

    fn disk_worker(&self, _: &str) -> io::Result<Arc<dyn DiskExecutor>> {
        let draws = Arc::clone(&self.draws);
        let region = Arc::clone(&self.region);
        Ok(SlowWorker::start(move || {
            let mut draws = lock(&draws);
            let micros = draws.random_range(SYNC_MICROS.0..SYNC_MICROS.1);
            Duration::from_micros(micros + 1_000 * region.disk_lag.load(Ordering::Relaxed))
        }))
    }

    fn consensus_runtime(&self) -> io::Result<Option<Runtime>> {
        // The world has one thread.
        Ok(None)
    }
}

impl Machine for SimulatedHost {
    fn host_name(&self) -> Option<String> {
        // The size of a message must not depend on the computer that runs the world.
        Some("simulated".to_owned())
    }

    async fn listen_for_operators(
        &self,
        endpoint: AdminEndpoint,
        metrics: &Arc<Metrics>,
    ) -> Result<AdminListener, AdminListenError> {
        // A real socket creates the state directory. Without that, a node keeps no copy of its revision.
        if let AdminEndpoint::Unix(path) = endpoint
            && let Some(Err(source)) = path.parent().map(fs::create_dir_all)
        {
            return Err(SocketError::Make { path, source }.into());
        }
        let (listener, connector) = AdminListener::in_memory(metrics);
        *lock(&self.region.admin) = Some(connector);
        Ok(listener)
    }

    fn fetcher(&self, _: &Egress<'_>) -> Result<Arc<dyn DocumentFetcher>, EgressError> {
        Ok(Arc::<Provider>::clone(&self.provider))
    }
}
