//! A federation on loopback for tests: CAs, certificates, and nodes with keys and test doubles of
//! their peer state.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_core::{
    fixed::FixedBytes,
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_keystore::{
    KeyStore as _, Purpose, Signer,
    software::{SoftwareConfig, SoftwareKeyStore},
};
use exequatur_ledger::{
    IdentityKey, Member, Signature,
    membership::{
        Build, EpochNotice, Greeting, JoinAnswer, LEVELS, NodeId, PeerStatus, thumbprint,
    },
};
use exequatur_platform::{
    clock::{Clock, SystemClock},
    entropy::SystemEntropy,
    net::{certificate::PairFiles, serve::DrainOutcome},
    telemetry::metrics::{ConnectionMeters, Metrics},
    test_certificates::{Authority, Pair},
};
use exequatur_verify::jose::Algorithm;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::oneshot, task::JoinSet};

use super::{
    CertificateSource, CredentialFiles, CredentialWatch, CurrentCredentials, Dialer, Directory,
    Greeter, InquiryResponder, JoinResponder, KnownRegion, LocalPeerState, NodeEntry, NodeKeyError,
    NodeSigner, Observations, PeerHandler, PeerName, PeerServer, Regions, TlsAcceptor,
    TlsConnector, limits::PeerLimits,
};

pub(crate) const FEDERATION: &str = "example";

pub(crate) fn node_id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// Returns the identity key of a region.
pub(crate) fn signer() -> Arc<dyn Signer> {
    let place = tempfile::tempdir().unwrap();
    let config = SoftwareConfig {
        region: RegionId::new("r1").unwrap(),
        key_file: place.path().join("keys"),
        passphrase_file: place.path().join("passphrase"),
    };
    let entropy = Arc::new(SystemEntropy::default());
    let store = SoftwareKeyStore::initialise(config, entropy).unwrap();
    store.create(Purpose::Identity, Algorithm::Es256, UnixTime::default()).unwrap()
}

/// The knowledge of a test's node, which the test may change at any time.
pub(crate) struct TestPeerState {
    pub(crate) known: Mutex<TestPeerFacts>,
    /// Returns the index of the last durable entry, if the node has a log.
    pub(crate) flushed: OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
}

pub(crate) struct TestPeerFacts {
    pub(crate) own: Greeting,
    pub(crate) level: u16,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) voters: BTreeSet<NodeId>,
    /// The nodes that no rule permits to vote.
    pub(crate) barred: BTreeSet<NodeId>,
    /// The notice of the node's epoch.
    pub(crate) notice: Option<EpochNotice>,
}

impl TestPeerState {
    pub(crate) fn change(&self, change: impl FnOnce(&mut TestPeerFacts)) {
        change(&mut self.known.lock().unwrap());
    }
}

impl LocalPeerState for TestPeerState {
    fn greeting(&self, to: NodeId) -> Greeting {
        let own = self.known.lock().unwrap().own;
        let flushed = self.flushed.get().map_or(own.flushed, |flushed| flushed());
        Greeting { to, flushed, ..own }
    }

    fn level(&self) -> u16 {
        self.known.lock().unwrap().level
    }

    fn peer_status(&self, node: NodeId) -> PeerStatus {
        let known = self.known.lock().unwrap().members.get(&node).copied();
        known.map_or(PeerStatus::Stranger, PeerStatus::from)
    }

    fn notice_for(&self, greeting: &Greeting) -> Option<EpochNotice> {
        let known = self.known.lock().unwrap();
        known.notice.filter(|notice| notice.start.epoch == greeting.epoch + 1)
    }

    fn is_voter(&self, node: NodeId) -> bool {
        self.known.lock().unwrap().voters.contains(&node)
    }

    fn may_vote(&self, node: NodeId) -> bool {
        !self.known.lock().unwrap().barred.contains(&node)
    }
}

/// A node's key in memory.
pub(crate) struct TestKey(pub(crate) Ed25519KeyPair);

impl NodeSigner for TestKey {
    fn identity(&self) -> IdentityKey {
        IdentityKey::Ed25519(FixedBytes(self.0.public_key().as_ref().try_into().unwrap()))
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, NodeKeyError> {
        Ok(FixedBytes(self.0.sign(message).as_ref().try_into().unwrap()))
    }
}

/// The CAs of three regions, and the directory that all nodes share.
pub(crate) struct World {
    pub(crate) files: TempDir,
    pub(crate) authorities: BTreeMap<RegionId, Authority>,
    pub(crate) directory: Directory,
    nodes: BTreeMap<NodeId, NodeEntry>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    keys: BTreeMap<NodeId, Arc<TestKey>>,
    /// The identity keys of the regions that use them in place of a CA.
    identities: BTreeMap<RegionId, Arc<dyn Signer>>,
}

/// A node of a test federation.
pub(crate) struct TestNode {
    pub(crate) id: NodeId,
    pub(crate) local_peer_state: Arc<TestPeerState>,
    pub(crate) greeter: Arc<Greeter>,
    pub(crate) credentials: CredentialWatch,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) directory: Arc<Directory>,
}

/// The server of a node. Dropping it closes all connections.
pub(crate) struct TestServer {
    pub(crate) address: SocketAddr,
    pub(crate) meters: ConnectionMeters,
    stop: Option<oneshot::Sender<()>>,
    server: JoinSet<DrainOutcome>,
}

impl World {
    /// Creates the regions `r1`, `r2` and `r3`, with one node in each: 1, 2 and 3. Their addresses
    /// are set later.
    pub(crate) fn new() -> Self {
        let mut world = Self {
            files: TempDir::new().unwrap(),
            authorities: BTreeMap::new(),
            directory: Directory { federation: FEDERATION.to_owned(), ..Directory::default() },
            nodes: BTreeMap::new(),
            members: BTreeMap::new(),
            keys: BTreeMap::new(),
            identities: BTreeMap::new(),
        };
        for number in 1..=3_u16 {
            let region = RegionId::new(&format!("r{number}")).unwrap();
            let authority = Authority::new(region.as_str());
            fs::write(world.path(&format!("{region}-ca.pem")), &authority.pem).unwrap();
            world.authorities.insert(region.clone(), authority);
            world.add_member(number.into(), number);
        }
        world.directory.regions = world.regions();
        world
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    pub(crate) fn authority(&self, region: u16) -> &Authority {
        &self.authorities[&RegionId::new(&format!("r{region}")).unwrap()]
    }

    pub(crate) fn uri(region: u16, node: u64) -> String {
        let region = RegionId::new(&format!("r{region}")).unwrap();
        PeerName { region, node: node_id(node) }.uri(FEDERATION)
    }

    /// Makes a node a member of a region, with a key and a certificate.
    pub(crate) fn add_member(&mut self, node: u64, region: u16) {
        let id = node_id(node);
        let key = Arc::new(TestKey(Ed25519KeyPair::generate().unwrap()));
        let member = Member {
            region: RegionNumber::new(region).unwrap(),
            key: thumbprint(&key.identity()).unwrap(),
        };
        self.members.insert(id, member);
        self.keys.insert(id, key);
        let region_id = RegionId::new(&format!("r{region}")).unwrap();
        let entry = NodeEntry { region: region_id, address: "127.0.0.1:1".to_owned() };
        self.nodes.insert(id, entry);
        self.certify(node, &self.authority(region).sign(&Self::uri(region, node)));
    }

    /// Installs a certificate and key for a node.
    pub(crate) fn certify(&self, node: u64, pair: &Pair) {
        pair.write(self.files.path(), &node.to_string());
    }

    /// Lets an identity key certify the nodes of a region in place of the CA.
    pub(crate) fn use_identity(&mut self, region: u16, signer: Arc<dyn Signer>) {
        self.identities.insert(RegionId::new(&format!("r{region}")).unwrap(), signer);
    }

    /// Sets the address of a node.
    pub(crate) fn settle(&mut self, node: u64, address: SocketAddr) {
        self.nodes.get_mut(&node_id(node)).unwrap().address = address.to_string();
    }

    pub(crate) fn credential_files(&self, node: u64) -> CredentialFiles {
        let region = self.nodes[&node_id(node)].region.clone();
        let certificate = match self.identities.get(&region) {
            Some(signer) => CertificateSource::Identity(Arc::clone(signer)),
            None => CertificateSource::Files(PairFiles {
                certificates: self.path(&format!("{node}.pem")),
                key: self.path(&format!("{node}.key")),
            }),
        };
        let own = PeerName { region, node: node_id(node) };
        CredentialFiles {
            federation: FEDERATION.to_owned(),
            own,
            certificate,
            regions: self.regions(),
        }
    }

    fn regions(&self) -> Regions {
        let known = |(name, number): (&RegionId, u16)| {
            let signer = self.identities.get(name);
            let region = KnownRegion {
                number: RegionNumber::new(number).unwrap(),
                identity: signer
                    .map(|signer| IdentityKey::from_public(signer.public_key()).unwrap()),
                ca: signer
                    .is_none()
                    .then(|| fs::read_to_string(self.path(&format!("{name}-ca.pem"))).unwrap()),
                prefer_leader: false,
                is_tiebreaker: false,
            };
            (name.clone(), region)
        };
        self.authorities.keys().zip(1..).map(known).collect::<BTreeMap<_, _>>().into()
    }

    /// Creates a node with the current state of the world. All members are voters.
    pub(crate) async fn node(&self, node: u64) -> TestNode {
        let id = node_id(node);
        let metrics = Arc::new(Metrics::new());
        let files = self.credential_files(node);
        let credentials =
            CredentialWatch::open(files, clock(), Arc::clone(&metrics)).await.unwrap();
        let own = Greeting {
            cluster: FixedBytes([1; 16]),
            epoch: 0,
            genesis: FixedBytes([2; 32]),
            region: self.members[&id].region,
            node: id,
            to: id,
            levels: LEVELS,
            build: Build { major: 0, minor: 1, patch: 0 },
            starts: 1,
            flushed: 0,
        };
        let known = TestPeerFacts {
            own,
            level: 1,
            members: self.members.clone(),
            voters: self.members.keys().copied().collect(),
            barred: BTreeSet::new(),
            notice: None,
        };
        let local_peer_state =
            Arc::new(TestPeerState { known: Mutex::new(known), flushed: OnceLock::new() });
        let greeter = Arc::new(Greeter {
            local_peer_state: Arc::clone(&local_peer_state) as Arc<dyn LocalPeerState>,
            key: Arc::clone(&self.keys[&id]) as Arc<dyn NodeSigner>,
            observations: Arc::new(Observations::default()),
            silence: super::Silence::default(),
        });
        let registered = self.nodes.clone().into();
        let directory = Arc::new(Directory { registered, ..self.directory.clone() });
        TestNode { id, local_peer_state, greeter, credentials, metrics, directory }
    }
}

pub(crate) fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock::start())
}

impl TestNode {
    pub(crate) fn current(&self) -> Arc<CurrentCredentials> {
        self.credentials.current()
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        TlsConnector::new(Arc::clone(&self.directory), self.current(), clock())
    }

    pub(crate) fn dialer(&self) -> Dialer<TlsConnector> {
        Dialer {
            connector: self.connector(),
            greeter: Arc::clone(&self.greeter),
            limits: PeerLimits::default(),
        }
    }

    pub(crate) async fn serve<S: PeerHandler>(&self, limits: PeerLimits, service: S) -> TestServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.serve_on(listener, limits, service)
    }

    pub(crate) fn serve_on<S: PeerHandler>(
        &self,
        listener: TcpListener,
        limits: PeerLimits,
        service: S,
    ) -> TestServer {
        let address = listener.local_addr().unwrap();
        let meters = self.metrics.connections("peer");
        let acceptor = TlsAcceptor::new(self.current(), clock()).unwrap();
        let greeter = Arc::clone(&self.greeter);
        let server = PeerServer {
            acceptor,
            greeter,
            service,
            applicants: refusing(),
            inquirers: echoing(),
            limits,
            meters: meters.clone(),
        };
        let (stop, stopped) = oneshot::channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(server.serve(listener, async {
            let _ = stopped.await; // A dropped sender stops the server too.
        }));
        TestServer { address, meters, stop: Some(stop), server: tasks }
    }
}

impl TestServer {
    pub(crate) async fn stop(&mut self) -> DrainOutcome {
        self.stop.take().unwrap().send(()).unwrap();
        self.server.join_next().await.unwrap().unwrap()
    }
}

/// Waits until a condition is true. The test fails after 60 s.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..6_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not within 60 s: {what}");
}

/// Returns a responder that refuses every request to join.
pub(crate) fn refusing() -> JoinResponder {
    Arc::new(|_| Box::pin(async { JoinAnswer::Refused("no".to_owned()) }))
}

/// Returns a responder that answers an inquiry with the id of its connection, and then the request.
pub(crate) fn echoing() -> InquiryResponder {
    Arc::new(|request, channel| {
        Box::pin(async move { [channel.0.as_slice(), request.as_slice()].concat() })
    })
}
