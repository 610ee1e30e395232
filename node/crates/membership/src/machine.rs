//! What a member of a federation needs of its machine: connections, disks, threads, the key store and
//! the database.

use std::{io, net::SocketAddr, path::Path, sync::Arc};

use exequatur_consensus::{
    consensus::{DiskExecutor, LogDisk, SnapshotDisk, Task},
    peer::{
        CredentialFiles, Directory,
        transport::{PeerAcceptor, PeerConnectError, PeerConnector, SecuredConnection},
    },
};
use exequatur_core::region::RegionId;
use exequatur_issuance::key_plan::RegionKeysError;
use exequatur_keystore::{KeyStore, Secrets};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::{net::listener::Listener, seams::Seams, telemetry::metrics::Metrics};
use exequatur_store::{
    AdvisoryLock, Binding, FoundingLock, Location, OpenError, RegionNodes, SharingMode, Store,
};
use tokio::runtime::Runtime;

use crate::{
    cluster_error::ClusterError, configured::LoadedConfig, founding::InitialiseError,
    secrets::SecretsError,
};

/// The machine that consensus runs on. A simulator provides its own.
pub trait MemberMachine: Send + Sync + 'static {
    /// Accepts connections.
    type Listener: Listener + 'static;
    /// Creates connections to other nodes.
    type Connector: PeerConnector;
    /// Secures connections from other nodes.
    type Acceptor: PeerAcceptor<<Self::Listener as Listener>::Io>;
    /// The disk with the log and its snapshots.
    type Disk: LogDisk + SnapshotDisk + 'static;

    /// Returns the clock, the source of randomness and the executor of blocking work.
    fn seams(&self) -> &Seams;

    /// Listens on an address, and returns the bound address.
    fn listen(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<(Self::Listener, SocketAddr)>> + Send;

    /// Opens the key store that the settings name.
    fn open_keys(&self, configured: &LoadedConfig) -> Result<Arc<dyn KeyStore>, RegionKeysError>;

    /// Returns the region's secrets for the start of a node.
    fn open_secrets(
        &self,
        configured: &LoadedConfig,
        keys: &dyn KeyStore,
    ) -> impl Future<Output = Result<Secrets, SecretsError>>;

    /// Takes the lock that one machine has while it begins to use the region's database, if the
    /// database has one.
    fn enter_database(
        &self,
        location: &Location,
    ) -> impl Future<Output = Result<Option<FoundingLock>, OpenError>>;

    /// Returns the nodes in the region's database. Only with the lock `entrance` does the result
    /// show whether one of them uses the database now.
    fn region_nodes(
        &self,
        location: &Location,
        region: &RegionId,
        entrance: Option<&mut FoundingLock>,
    ) -> impl Future<Output = Result<RegionNodes, OpenError>>;

    /// Returns an object in the region's database, without using it as a node. `binding` names any log in it.
    fn read_object(
        &self,
        location: &Location,
        binding: &Binding,
        digest: [u8; 32],
    ) -> impl Future<Output = Result<Option<Vec<u8>>, InitialiseError>>;

    /// Returns true if the region's database exists, with any logs and of any version.
    ///
    /// # Errors
    /// Another process uses the SQLite file, or the database cannot be used.
    fn has_database(
        &self,
        location: &Location,
        region: &RegionId,
    ) -> impl Future<Output = Result<bool, OpenError>>;

    /// Creates a node's log in the region's database, and the database if it does not exist.
    /// Returns false if the log exists.
    fn create_log(
        &self,
        location: &Location,
        binding: &Binding,
    ) -> impl Future<Output = Result<bool, OpenError>>;

    /// Takes the lock on the region's database, if it has one. Waits while another node has it.
    ///
    /// # Errors
    /// The database does not exist or does not answer, or the node had to wait and must be
    /// restarted.
    fn lock_database(
        &self,
        location: &Location,
        sharing: SharingMode,
    ) -> impl Future<Output = Result<Option<AdvisoryLock>, OpenError>>;

    /// Opens the region's database for writing by this node.
    fn open_database(
        &self,
        location: &Location,
        binding: &Binding,
    ) -> impl Future<Output = Result<Arc<dyn Store>, OpenError>>;

    /// Returns the connector for other nodes, which also secures the connections.
    fn peers(
        &self,
        directory: Directory,
        files: CredentialFiles,
        metrics: Arc<Metrics>,
    ) -> impl Future<Output = Result<PeerLinks<Self::Connector, Self::Acceptor>, ClusterError>> + Send;

    /// Connects to a node for an inquiry, and verifies that node. This machine needs no node of its own.
    fn connect_for_inquiry(
        &self,
        directory: &Directory,
        node: NodeId,
    ) -> impl Future<Output = Connected<Self::Connector>> + Send;

    /// Returns the disk with this directory.
    fn disk(&self, directory: &Path) -> Self::Disk;

    /// Returns a worker that runs the jobs of a disk one after the other.
    fn disk_worker(&self, name: &str) -> io::Result<Arc<dyn DiskExecutor>>;

    /// Returns the runtime for Raft, or `None` to use the runtime of the rest of the node.
    fn consensus_runtime(&self) -> io::Result<Option<Runtime>>;
}

/// The result of an attempt to connect to a node.
pub type Connected<C> = Result<SecuredConnection<<C as PeerConnector>::Io>, PeerConnectError>;

/// Both ends of the connections between nodes.
pub struct PeerLinks<C, A> {
    /// Creates the connections.
    pub connector: C,
    /// Secures incoming connections.
    pub acceptor: A,
    /// A task that keeps the credentials current while the node runs.
    pub credential_refresh: Task,
}
