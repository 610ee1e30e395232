//! The registrations of nodes in the region's database. From them, the nodes of a federation know
//! each other's addresses, and a machine learns that it was removed. Each node registers itself,
//! and the regions send each other the registrations that they have.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::{
    consensus::{Consensus, Gossip},
    identity::{LedgerSignError, Pin, sign_for_ledger},
    peer::{NodeEntry, RegisteredNodes},
};
use exequatur_core::{
    fixed::Digest,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_keystore::Signer;
use exequatur_ledger::{
    CLOCK_SECONDS_APART_MAX, LedgerId,
    membership::{NodeId, RegisteredNode, Registration},
};
use exequatur_platform::{
    clock::{Clock, every},
    failpoint,
    sync::lock,
};
use exequatur_policy::{config::CompiledConfig, federation::FederationDocument};
use exequatur_revocation::ViewAge;
use exequatur_store::{OpenError, Store, StoreError, StoredRegistration, local_address};
use tokio::sync::watch;

use crate::{
    configured::{LoadedConfig, address_in_environment, location},
    identity::OpenIdentity,
    identity_history::IdentityHistory,
    known_regions::KnownRegions,
    machine::MemberMachine,
};

/// The interval at which the registrations are read.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of another region's nodes that the database has and the ledger lacks. So a
/// region that lies cannot fill the databases of the others.
const UNKNOWN_NODES_MAX: usize = 16;
/// The maximum length of an address: a DNS name, a colon and a port.
const ADDRESS_BYTES_MAX: usize = 259;
const ADDRESS: &str = "address";

/// The reason why a node cannot register itself.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    /// The node was removed, or the region's ledger was founded again without it.
    #[error(
        "this node no longer belongs to its region, because it was removed or declared lost. To let \
         the machine join as a new node, run \
         `exequatur recover`"
    )]
    Removed,
    /// The region's key did not sign the registration.
    #[error("the region's identity key cannot sign the registration of this node")]
    Sign(#[from] LedgerSignError),
    /// The database does not respond.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RegisterError {
    /// Returns whether the database or the key store is away, so that a later attempt may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Removed => false,
            Self::Sign(error) => error.is_transient(),
            Self::Store(error) => error.is_transient(),
        }
    }
}

/// This node's registration, and the other nodes of the federation.
pub struct Registry {
    /// The registration of this node, without its address and its time.
    own: RegisteredNode,
    /// The digest of the document that the node applies, its regions and its text.
    policy: Mutex<(Digest, Arc<KnownRegions>, Arc<str>)>,
    identities: IdentityHistory,
    /// True if the node accepts connections from others.
    pub(crate) has_peers: watch::Sender<bool>,
    signer: Arc<dyn Signer>,
    clock: Arc<dyn Clock>,
    nodes: RegisteredNodes,
    gossip: Gossip,
    /// The address and the document of this node's last registration.
    registered: Mutex<(String, Vec<u8>)>,
    /// The time at which the registrations were requested that last contained this node.
    confirmed: watch::Sender<Duration>,
    removed: watch::Sender<bool>,
}

impl Registry {
    pub(crate) fn new(
        configured: &LoadedConfig,
        open: &OpenIdentity,
        pin: &Pin,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        let CompiledConfig { settings, federation, .. } = &configured.compiled;
        let own = RegisteredNode {
            ticket: open.node.ticket,
            cluster: pin.ledger.cluster,
            epoch: pin.ledger.epoch,
            genesis: pin.genesis,
            address: String::new(),
            policy: federation.policy().digest,
            registered_at: clock.now(),
        };
        Self {
            own,
            policy: Mutex::new(applied(federation)),
            identities: IdentityHistory::default(),
            has_peers: watch::Sender::new(settings.listen.peer.is_some()),
            signer: Arc::clone(&open.region),
            clock: Arc::clone(clock),
            nodes: RegisteredNodes::default(),
            gossip: Gossip::default(),
            registered: Mutex::default(),
            confirmed: watch::Sender::new(Duration::ZERO),
            removed: watch::Sender::new(false),
        }
    }

    /// Uses the regions of another document, and registers this node again with it.
    pub(crate) fn follow(&self, federation: &FederationDocument) {
        *lock(&self.policy) = applied(federation);
    }

    fn regions(&self) -> Arc<KnownRegions> {
        Arc::clone(&lock(&self.policy).1)
    }

    /// Returns whether the node accepts connections from others, which may begin while it runs.
    pub fn has_peers(&self) -> watch::Receiver<bool> {
        self.has_peers.subscribe()
    }

    /// Returns the registrations of this ledger's nodes that have an address.
    pub fn reachable(&self) -> Vec<Registration> {
        let mut known = self.gossip.known();
        known.retain(|known| {
            known.node.ledger() == self.own.ledger() && !known.node.address.is_empty()
        });
        known
    }

    /// Returns the SHA-256 of the ledger's genesis frame.
    pub const fn genesis(&self) -> Digest {
        self.own.genesis
    }

    /// Returns the other nodes with their addresses, which change while the node runs.
    pub(crate) fn nodes(&self) -> RegisteredNodes {
        self.nodes.clone()
    }

    /// Returns what the nodes tell each other.
    pub(crate) fn gossip(&self) -> Gossip {
        self.gossip.clone()
    }

    /// Returns the time at which the registrations were requested that last contained this node.
    pub(crate) fn place(&self) -> watch::Receiver<Duration> {
        self.confirmed.subscribe()
    }

    /// Returns a signal that this node was removed.
    pub(crate) fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Registers this node, and returns its registration. An empty address means that it accepts no
    /// connections.
    pub(crate) async fn register(
        &self,
        store: &dyn Store,
        address: &str,
    ) -> Result<Registration, RegisterError> {
        let (policy, _, text) = lock(&self.policy).clone();
        let node = RegisteredNode { address: address.to_owned(), policy, ..self.own.clone() };
        let id = node.id().bits();
        let (stored, unsigned) = self.regions().read(store, &[]).await?;
        // `read` judges the other rows. This one is replaced before it could.
        if unsigned.iter().any(|row| row.node == id) {
            store.report_row("registration");
        }
        if !self.belongs(&stored, self.successor(&stored)) {
            return Err(RegisterError::Removed);
        }
        let known = stored.iter().find(|stored| stored.node == id);
        let known = known.and_then(|stored| Registration::open(&stored.document).ok());
        let last = known.as_ref().map(|known| known.node.registered_at);
        // An unchanged registration keeps its signature and its time, so the other regions need not
        // store it again.
        if let (Some(known), Some(registered_at)) = (known, last)
            && known.node == (RegisteredNode { registered_at, ..node.clone() })
        {
            *lock(&self.registered) = (node.address, known.seal());
            return Ok(known);
        }
        // A new machine of the region finds the document by the registration.
        store.keep_object(policy.0, text.as_bytes().to_vec()).await?;
        let node = RegisteredNode { registered_at: next_time(self.clock.now(), last), ..node };
        let signature = sign_for_ledger(self.signer.as_ref(), &node.signing_bytes()).await?;
        let registration = Registration { node, signature };
        store.register(StoredRegistration { node: id, document: registration.seal() }).await?;
        *lock(&self.registered) = (address.to_owned(), registration.seal());
        Ok(registration)
    }

    /// Returns whether the region has neither removed this node nor founded its ledger again
    /// without it. The removal may be missing in a restored backup of the database, so the
    /// successor counts too.
    fn belongs(&self, stored: &[StoredRegistration], successor: Option<LedgerId>) -> bool {
        failpoint!("place-not-checked", true);
        let own = stored.iter().find(|stored| stored.node == self.own.id().bits());
        successor.is_none_or(|ledger| ledger.cluster == self.own.cluster)
            && own.is_none_or(|own| !own.document.is_empty())
    }

    /// Returns the latest ledger of the region's other nodes, if it is later than this node's.
    fn successor(&self, stored: &[StoredRegistration]) -> Option<LedgerId> {
        let regions = self.regions();
        let (_, identity) = regions.0.get(&self.own.region())?;
        let known = stored.iter().filter_map(|stored| Registration::open(&stored.document).ok());
        self.own.successor(&known.collect::<Vec<_>>(), identity)
    }

    /// Registers this node with the address at which it now listens, and reads the others.
    pub async fn begin(
        &self,
        store: &dyn Store,
        consensus: &Consensus,
        address: Option<String>,
    ) -> Result<(), RegisterError> {
        if !store.is_shared() {
            self.confirmed.send_replace(Duration::MAX);
        }
        if !self.may_have_other_nodes(store) {
            return Ok(());
        }
        self.register(store, &address.unwrap_or_default()).await?;
        let belongs = self.read(store, consensus, None, &mut Vec::new()).await?;
        if belongs { Ok(()) } else { Err(RegisterError::Removed) }
    }

    /// Returns whether there can be other nodes.
    fn may_have_other_nodes(&self, store: &dyn Store) -> bool {
        *self.has_peers.borrow() || store.is_shared()
    }

    /// Reads the registrations until the node stops.
    pub async fn watch(
        self: Arc<Self>,
        store: Arc<dyn Store>,
        consensus: Arc<Consensus>,
        age: Arc<ViewAge>,
    ) {
        if !store.is_shared() {
            // The sender is part of `self`.
            let _ = self.has_peers().wait_for(|has_peers| *has_peers).await;
        }
        let mut look = every(LOOK_INTERVAL);
        let mut seen = Vec::new();
        loop {
            look.tick().await;
            match self.read(store.as_ref(), &consensus, Some(age.as_ref()), &mut seen).await {
                Ok(true) => {}
                Ok(false) => {
                    self.removed.send_replace(true);
                }
                // The lock on the database reports that the server does not respond.
                Err(error) => {
                    tracing::debug!(%error, "cannot read the registrations of the nodes");
                }
            }
        }
    }

    /// Reads the registrations, and uses what has changed since `seen`. Returns whether this node
    /// still belongs to the region, and records that in `age`.
    async fn read(
        &self,
        store: &dyn Store,
        consensus: &Consensus,
        age: Option<&ViewAge>,
        seen: &mut Vec<StoredRegistration>,
    ) -> Result<bool, RegisterError> {
        // The times are taken before the read, because the rows may be as old as that.
        let asked = self.clock.monotonic();
        let moment = age.map(ViewAge::now);
        let (mut stored, unsigned) = self.regions().read(store, seen).await?;
        let successor = self.successor(&stored);
        if !self.belongs(&stored, successor) {
            return Ok(false);
        }
        let (address, document) = lock(&self.registered).clone();
        let policy = lock(&self.policy).0;
        let is_outdated = Registration::open(&document)
            .is_ok_and(|registration| registration.node.policy != policy);
        // The database may have been restored from a backup, or a failover has lost the last change.
        if is_outdated || !stored.iter().any(|stored| stored.document == document) {
            self.register(store, &address).await?;
        }
        // This node does not receive the revocations of a later epoch before it follows.
        if successor.is_none() {
            if let Some((age, moment)) = age.zip(moment) {
                age.placed(moment);
            }
            // A database that only this node can use confirms nothing.
            if store.is_shared() {
                self.confirmed.send_replace(asked);
            }
        }
        let view = consensus.view();
        let left = |node| NodeId::new(node).is_some_and(|node| view.ledger.is_tombstone(node));
        self.identities.keep(store, &self.regions()).await;
        self.identities.report_forged(store, &unsigned, |node| left(node.bits())).await;
        for known in stored.iter().chain(&unsigned).filter(|stored| !stored.document.is_empty()) {
            if left(known.node) {
                let document = Vec::new();
                store.register(StoredRegistration { node: known.node, document }).await?;
            }
        }
        let region_of = |node| view.ledger.member(node).map(|row| row.region);
        for received in self.gossip.received() {
            if self.is_new_registration(&received, &stored, region_of) {
                let node = received.node.id().bits();
                let document = received.seal();
                let news = StoredRegistration { node, document };
                // The node may have begun to apply another document since the call above.
                self.identities.keep(store, &self.regions()).await;
                store.register(news.clone()).await?;
                stored.retain(|known| known.node != node);
                stored.push(news);
            }
        }
        // Another document may have another region, whose rows were not checked before.
        if *seen != stored || is_outdated {
            let documents = stored.iter().map(|stored| stored.document.as_slice());
            self.update(self.regions().verified(documents));
            *seen = stored;
        }
        Ok(true)
    }

    /// Returns whether another region has sent a registration that the database lacks.
    fn is_new_registration(
        &self,
        received: &Registration,
        stored: &[StoredRegistration],
        region_of: impl Fn(NodeId) -> Option<RegionNumber>,
    ) -> bool {
        is_plausible(&received.node, &self.own, self.clock.now())
            && is_accepted(&received.node, stored, region_of)
            && self.regions().verify(received)
    }

    /// Uses the present addresses.
    fn update(&self, registrations: Vec<Registration>) {
        let nodes = registrations.iter().map(|known| &known.node);
        let others = nodes.filter(|node| node.cluster == self.own.cluster);
        let others = others.filter(|node| node.id() != self.own.id());
        let reachable = others.filter(|node| !node.address.is_empty());
        let entry = |node: &RegisteredNode| {
            let region = self.regions().name(node.region())?.clone();
            Some((node.id(), NodeEntry { region, address: node.address.clone() }))
        };
        self.nodes.replace(reachable.filter_map(entry).collect());
        self.gossip.know(registrations);
    }
}

fn applied(document: &FederationDocument) -> (Digest, Arc<KnownRegions>, Arc<str>) {
    (document.policy().digest, Arc::new(KnownRegions::new(document)), document.canonical().into())
}

/// Returns the time of a node's next registration. It is later than the last one, even if the clock
/// was set back, because the other regions use the latest one.
fn next_time(now: UnixTime, last: Option<UnixTime>) -> UnixTime {
    last.map_or(now, |last| now.max(last.plus(Ttl::from_seconds(1))))
}

/// Returns whether a registration can come from another region. The nodes of this region register
/// themselves in the database. One of another ledger is refused, because a machine that begins
/// later would join that ledger, and one of the future, because no later one could replace it.
fn is_plausible(received: &RegisteredNode, own: &RegisteredNode, now: UnixTime) -> bool {
    received.region() != own.region()
        && (received.ledger(), received.genesis) == (own.ledger(), own.genesis)
        && received.registered_at.since(now) <= CLOCK_SECONDS_APART_MAX
}

/// Returns whether a registration may be added to those in the database, or replace an earlier one.
/// A region registers only its own nodes: if the id belongs to a node of another region, nothing is
/// replaced. `region_of` returns the region that the ledger has for a node.
fn is_accepted(
    received: &RegisteredNode,
    stored: &[StoredRegistration],
    region_of: impl Fn(NodeId) -> Option<RegionNumber>,
) -> bool {
    let id = received.id();
    let region = received.region();
    let member = region_of(id);
    if received.address.len() > ADDRESS_BYTES_MAX || member.is_some_and(|of| of != region) {
        return false;
    }
    let open = |stored: &StoredRegistration| Registration::open(&stored.document).ok();
    if let Some(known) = stored.iter().find(|stored| stored.node == id.bits()) {
        // That of a removed node is empty, and never replaced.
        return open(known).is_some_and(|Registration { node: known, .. }| {
            let is_later = known.registered_at < received.registered_at;
            // The ledger has confirmed the sender's region for this id, so the row of another
            // region is false.
            if known.region() == region { is_later } else { member.is_some() }
        });
    }
    let unknown = stored.iter().filter_map(open).map(|known| known.node);
    let unknown = unknown.filter(|node| node.region() == region && region_of(node.id()).is_none());
    member.is_some() || unknown.count() < UNKNOWN_NODES_MAX
}

/// Returns the address at which other nodes reach this one, or `None` if it has no peer port or
/// does not know its address.
pub async fn own_address(
    configured: &LoadedConfig,
    consensus: &Consensus,
    peer: Option<SocketAddr>,
) -> Option<String> {
    let own = reachable_at(configured, peer?).await;
    let problem = own.is_none().then(|| {
        "the database is on this machine, so this node does not know at which address others reach \
         it: set `cluster.address` if there are others"
            .to_owned()
    });
    consensus.report(ADDRESS, problem);
    own
}

/// Returns the address at which other nodes reach the peer port of this machine, if it is known.
pub(crate) async fn reachable_at(configured: &LoadedConfig, peer: SocketAddr) -> Option<String> {
    let settings = &configured.compiled.settings;
    if let Some(address) =
        address_in_environment().ok()?.or_else(|| settings.cluster.address.clone())
    {
        return Some(address);
    }
    if !peer.ip().is_unspecified() {
        return Some(peer.to_string());
    }
    let place = location(settings, &configured.directory);
    local_address(&place).await.map(|ip| SocketAddr::new(ip, peer.port()).to_string())
}

/// Returns the registrations in the region's database that the identity keys of their regions have
/// signed. The region's identity key must be in the settings. The node may be running.
pub async fn registrations(
    configured: &LoadedConfig,
    machine: &impl MemberMachine,
) -> Result<Vec<Registration>, OpenError> {
    let CompiledConfig { policy, settings, federation, .. } = &configured.compiled;
    let place = location(settings, &configured.directory);
    let documents = machine.region_nodes(&place, &policy.region, None).await?.registrations;
    Ok(KnownRegions::new(federation).verified(documents.iter().map(Vec::as_slice)))
}

/// Returns the region and the address of each registered node. Commands need them while this node is
/// stopped.
#[must_use]
pub fn addresses(
    federation: &FederationDocument,
    registrations: &[Registration],
) -> BTreeMap<NodeId, NodeEntry> {
    let entry = |Registration { node, .. }: &Registration| {
        let (region, _) = federation.region(node.region())?;
        Some((node.id(), NodeEntry { region: region.clone(), address: node.address.clone() }))
    };
    registrations.iter().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use exequatur_consensus::identity::build;
    use exequatur_core::fixed::FixedBytes;
    use exequatur_core::region::RegionId;
    use exequatur_ledger::{
        IdentityKey,
        membership::{LEVELS, NodeDescription, NodeTicket},
    };
    use exequatur_platform::{blocking::BlockingPool, telemetry::health::Health};
    use exequatur_store::{
        AuthenticatedStore, Binding, Location, LogId, NoteFiles, OpenMode, RowKey, create, open,
    };

    use super::*;

    fn node(id: u64, address: &str) -> RegisteredNode {
        RegisteredNode {
            ticket: NodeTicket {
                description: NodeDescription {
                    federation: FixedBytes([0; 32]),
                    region: RegionNumber::new(1).unwrap(),
                    node: NodeId::new(id).unwrap(),
                    key: IdentityKey::Ed25519(FixedBytes([0; 32])),
                    levels: LEVELS,
                    build: build(),
                },
                signature: FixedBytes([0; 64]),
            },
            cluster: FixedBytes([0; 16]),
            epoch: 0,
            genesis: FixedBytes([0; 32]),
            address: address.to_owned(),
            policy: FixedBytes([0; 32]),
            registered_at: UnixTime::from_seconds(7),
        }
    }

    fn number(region: u16) -> RegionNumber {
        RegionNumber::new(region).unwrap()
    }

    /// A node that another region has registered at this time.
    fn registered(id: u64, region: u16, seconds: u64) -> RegisteredNode {
        let mut node = node(id, "192.0.2.1:8445");
        node.ticket.description.region = number(region);
        RegisteredNode { registered_at: UnixTime::from_seconds(seconds), ..node }
    }

    fn stored(node: RegisteredNode) -> StoredRegistration {
        let id = node.id();
        let registration = Registration { node, signature: FixedBytes([0; 64]) };
        StoredRegistration { node: id.bits(), document: registration.seal() }
    }

    #[test]
    fn unsigned_or_misfiled_registration_is_forged() {
        let name = RegionId::new("eu-central").unwrap();
        let identity = IdentityKey::Ed25519(FixedBytes([7; 32]));
        let regions = KnownRegions([(number(1), (name, identity))].into());
        let of_unknown_region = stored(registered(1, 2, 7));
        assert!(regions.is_authentic(&of_unknown_region));
        assert!(regions.is_authentic(&StoredRegistration { node: 1, document: Vec::new() }));
        for forged in [
            stored(registered(1, 1, 7)),
            StoredRegistration { node: 2, ..of_unknown_region },
            StoredRegistration { node: 1, document: vec![0] },
        ] {
            assert!(!regions.is_authentic(&forged), "{forged:?}");
        }
    }

    /// Returns region 1 with the identity key of a seed, and a registration that this key has signed.
    fn region_with_key(seed: u8) -> (KnownRegions, StoredRegistration) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let identity =
            IdentityKey::Ed25519(FixedBytes(pair.public_key().as_ref().try_into().unwrap()));
        let regions =
            KnownRegions([(number(1), (RegionId::new("eu-central").unwrap(), identity))].into());
        let node = registered(seed.into(), 1, 7);
        let signature = FixedBytes(pair.sign(&node.signing_bytes()).as_ref().try_into().unwrap());
        let document = Registration { node, signature }.seal();
        (regions, StoredRegistration { node: seed.into(), document })
    }

    #[tokio::test]
    async fn a_registration_under_a_replaced_identity_key_is_unused_and_raises_no_alarm() {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::Sqlite { path: directory.path().join("region.db") };
        let binding = Binding::for_node(RegionId::new("us-east").unwrap(), LogId(9));
        create(&location, &binding).await.unwrap();
        let database = open(&location, &binding, OpenMode::Write).await.unwrap();
        let files = NoteFiles::open(directory.path(), &(Arc::new(BlockingPool) as _)).unwrap();
        let health = Health::new();
        let health_check = health.add_check("rows");
        let store = AuthenticatedStore::new(database, RowKey::new(&[1; 32]), files, health_check);
        let [(before, old), (after, new), (_, foreign)] = [1, 2, 3].map(region_with_key);
        for (regions, row) in [(&before, &old), (&after, &new)] {
            IdentityHistory::default().keep(&store, regions).await;
            store.register(row.clone()).await.unwrap();
        }

        // One machine has the next document, and another one does not have it yet.
        for (regions, used, unused) in [(&after, &new, &old), (&before, &old, &new)] {
            let (stored, unsigned) = regions.read(&store, &[]).await.unwrap();
            assert_eq!(stored, std::slice::from_ref(used));
            assert_eq!(unsigned, std::slice::from_ref(unused));
            IdentityHistory::default().report_forged(&store, &unsigned, |_| false).await;
            assert!(health.faults().is_empty());
        }

        // No node has applied the third key. Only the ledger can excuse its row.
        let foreign = [foreign];
        IdentityHistory::default().report_forged(&store, &foreign, |_| true).await;
        assert!(health.faults().is_empty());
        IdentityHistory::default().report_forged(&store, &foreign, |_| false).await;
        assert!(health.faults()[0].reason.contains("`registration`"));
    }

    #[test]
    fn a_registration_of_another_ledger_or_of_the_future_is_refused() {
        let own = registered(1, 1, 0);
        let right = registered(2, 2, 67);
        let is_right = |node: &RegisteredNode| is_plausible(node, &own, UnixTime::from_seconds(7));
        assert!(is_right(&right));
        for wrong in [
            registered(2, 1, 7),
            registered(2, 2, 68),
            RegisteredNode { epoch: 9, ..right.clone() },
            RegisteredNode { genesis: FixedBytes([9; 32]), ..right },
        ] {
            assert!(!is_right(&wrong), "{wrong:?}");
        }
    }

    #[test]
    fn only_a_newer_registration_of_a_live_node_replaces() {
        let received = registered(1, 2, 7);
        let accepted = |stored: &[StoredRegistration]| is_accepted(&received, stored, |_| None);
        assert!(accepted(&[]));
        assert!(accepted(&[stored(registered(1, 2, 6))]));
        assert!(!accepted(&[stored(registered(1, 2, 7))]));
        assert!(!accepted(&[StoredRegistration { node: 1, document: Vec::new() }]));
    }

    #[test]
    fn registration_time_increases_despite_clock_rollback() {
        let at = UnixTime::from_seconds;
        assert_eq!(next_time(at(5), None), at(5));
        assert_eq!(next_time(at(5), Some(at(3))), at(5));
        assert_eq!(next_time(at(5), Some(at(9))), at(10));
    }

    #[test]
    fn a_region_registers_no_node_of_another_region() {
        let own = stored(registered(1, 2, 6));
        let foreign = stored(registered(1, 3, 9));
        let received = |region| registered(1, region, 8);
        // The ledger does not have the node yet.
        assert!(!is_accepted(&received(3), std::slice::from_ref(&own), |_| None));
        // The ledger has it in region 2.
        let member = |_| Some(number(2));
        assert!(!is_accepted(&received(3), &[], member));
        assert!(is_accepted(&received(2), &[own], member));
        assert!(is_accepted(&received(2), &[foreign], member), "it takes its place back");
    }

    #[test]
    fn a_region_cannot_fill_the_database_of_another_one() {
        let known: Vec<StoredRegistration> =
            (1..=16).map(|id| stored(registered(id, 2, 7))).collect();
        let next = registered(17, 2, 7);
        assert!(is_accepted(&next, &known[1..], |_| None));
        assert!(!is_accepted(&next, &known, |_| None));
        assert!(is_accepted(&next, &known, |_| Some(number(2))), "a member");
        assert!(is_accepted(&registered(17, 3, 7), &known, |_| None), "another region");
        let address = format!("{}:8445", "a".repeat(300));
        assert!(!is_accepted(&RegisteredNode { address, ..next }, &[], |_| None));
    }
}
