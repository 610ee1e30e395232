//! Starts Raft from the files that `init` created.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use exequatur_consensus::{
    consensus::{
        ConsensusParts, FaultSignal, FederationMap, LogDisk as _, LogParts, LogStore, Network,
        OpenLogError, OpenedLog, RaftId, RaftMember, RunningConsensus, SharedLedger, Snapshots,
        StateMachine, StateMachineParts, start,
    },
    identity::{
        ClusterDirectory, DirectoryFacts, NodeIdentity, Pin, RollbackGuardChange, RollbackGuards,
        make_ticket,
    },
    peer::{
        CertificateSource, CredentialError, CredentialFiles, CredentialWatch, Dialer, Directory,
        Greeter, LocalPeerState, Observations, PeerName, Regions, RegisteredNodes, Silence,
        limits::PeerLimits,
    },
};
use exequatur_core::fixed::Digest;
use exequatur_keystore::{KeyStore, Signer};
use exequatur_ledger::{
    Batch, Bearer, Command, Member, Proposal,
    membership::{
        EpochNotice, Losses, NodeDescription, NodeId, NodeTicket, YieldedError, thumbprint,
    },
};
use exequatur_platform::{clock::Clock, net::certificate::PairFiles, telemetry::metrics::Metrics};
use exequatur_policy::config::CompiledConfig;

use super::{
    local_peer_state::{LocalKey, NodePeerState},
    next_epoch::EpochFollower,
    peer_port::{OpenPort, PortOpener},
    rollback_guard::RollbackGuardCache,
};
use crate::{
    cluster_error::ClusterError,
    configured::{LoadedConfig, resolve},
    consensus_settings::peer_regions,
    identity::{IdentityError, Membership, OpenIdentity, open_identity_with},
    machine::MemberMachine,
    registry::Registry,
};

/// The parts that are opened before any task starts.
pub(super) struct ClusterComponents<M: MemberMachine> {
    pub(super) running: RunningConsensus,
    pub(super) greeter: Arc<Greeter>,
    pub(super) opener: PortOpener<M>,
    /// `None` if the node has no `listen.peer`.
    pub(super) port: Option<OpenPort<M>>,
    pub(super) fault: FaultSignal,
    pub(super) following: EpochFollower,
    pub(super) guards: Arc<RollbackGuardCache>,
    pub(super) registry: Arc<Registry>,
}

/// The node's place in the federation, according to its files.
struct Place {
    own: Bearer,
    pin: Pin,
    genesis: Option<Proposal>,
    pinned: BTreeMap<NodeId, Member>,
}

/// Opens all parts and starts consensus on the current runtime.
pub(super) async fn assemble<M: MemberMachine>(
    configured: LoadedConfig,
    keys: Arc<dyn KeyStore>,
    machine: Arc<M>,
    metrics: Arc<Metrics>,
) -> Result<ClusterComponents<M>, ClusterError> {
    let clock = &machine.seams().clock;
    let membership = Membership::from_config(&configured)?;
    let identity = open_identity_with(&membership, keys.as_ref())?;
    // A ballot may already count for another survivor's epoch, so the node must not vote in the old
    // one again.
    if let Some(ballot) = identity.directory.ballot()? {
        return Err(YieldedError::by(&ballot).into());
    }
    let place = place(&membership, &identity)?;
    let registry = Arc::new(Registry::new(&configured, &identity, &place.pin, clock));
    let registered = registry.nodes();
    let gossip = registry.gossip();
    let peers = peer_directory(&configured, registered.clone());
    let regions = peers.regions.clone();
    let description = identity.description();
    let OpenIdentity { directory, node, guards, region: signer, .. } = identity;
    let fault = FaultSignal::default();
    let joins_with = join_ticket(&directory, signer.as_ref(), description).await?;
    let Disk { store, snapshots, state, starts, guards } =
        open_disk(machine.as_ref(), &node, directory.path(), guards, &place, &fault)?;
    let local_peer_state: Arc<dyn LocalPeerState> = Arc::new(NodePeerState {
        starts,
        registered: registered.clone(),
        ..place.peer_state(&regions, &state, &store)
    });
    let files = credential_files(&configured, &regions, place.own.node, &signer);
    let opener = PortOpener::new(&machine, peers, files, metrics);
    let connector = Arc::clone(&opener.connector);
    // A node that cannot be reached must not vote.
    let port = match configured.compiled.settings.listen.peer {
        Some(address) => Some(opener.open(address).await?),
        None if is_only_member(&place, &state.shared()) => None,
        None => return Err(ClusterError::NoPeerPort),
    };
    let greeter = Arc::new(Greeter {
        local_peer_state: Arc::clone(&local_peer_state),
        key: Arc::new(LocalKey(node.key)),
        observations: Arc::new(observations(&directory)),
        silence: Silence::default(),
    });
    let dialer = Dialer { connector, greeter: Arc::clone(&greeter), limits: PeerLimits::default() };
    let map = FederationMap { regions: regions.clone(), registered, gossip, ..Default::default() };
    let running = start(ConsensusParts {
        own: place.own,
        ledger: place.pin.ledger,
        founders: place.founders(),
        genesis: place.genesis.as_ref().and_then(Batch::from_proposal),
        starts,
        signer,
        clock: Arc::clone(clock),
        timing: membership.federation().timing(),
        map,
        log: store,
        snapshots,
        machine: state,
        network: Network::new(place.own.node, dialer),
        local_peer_state,
        joins_with,
        place: registry.place(),
    })
    .await?;
    Ok(ClusterComponents {
        running,
        greeter,
        opener,
        port,
        fault,
        following: EpochFollower { directory, pin: place.pin, regions },
        guards,
        registry,
    })
}

/// Returns the ticket of a node that the leader may not know yet: a new machine of the region, or a
/// node that has followed into the next epoch.
async fn join_ticket(
    directory: &ClusterDirectory,
    signer: &dyn Signer,
    description: NodeDescription,
) -> Result<Option<NodeTicket>, ClusterError> {
    if directory.invite()?.is_none() && directory.epoch()?.is_none() {
        return Ok(None);
    }
    let ticket = make_ticket(signer, description).await;
    Ok(Some(ticket.map_err(IdentityError::from)?))
}

/// Returns the observations of other nodes, with those of earlier starts.
fn observations(directory: &ClusterDirectory) -> Observations {
    let losses = directory.losses().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read which nodes have lost data: continuing without");
        Losses::default()
    });
    Observations::remembering(losses)
}

/// The files on this node's disk, opened and loaded.
struct Disk {
    store: LogStore,
    snapshots: Snapshots,
    state: StateMachine,
    starts: u64,
    guards: Arc<RollbackGuardCache>,
}

/// Opens the log, compares it with the rollback guards, counts the start, and loads the state.
fn open_disk<M: MemberMachine>(
    machine: &M,
    node: &NodeIdentity,
    directory: &Path,
    guards: RollbackGuards,
    place: &Place,
    fault: &FaultSignal,
) -> Result<Disk, ClusterError> {
    let data = Arc::new(machine.disk(directory));
    let unstarted = facts(node, &place.pin, None);
    let remembering = Arc::new(RollbackGuardCache::new(guards, unstarted));
    let parts = log_parts(machine, &data, &remembering, fault)?;
    let opened = match LogStore::open(parts.clone()) {
        Err(OpenLogError::Missing { .. }) => {
            // A log is created only once, for a node that has never started. The rollback guard
            // shows if the node has started before.
            remembering.examine(&unstarted)?;
            LogStore::create(data.as_ref(), place.own.node)?;
            LogStore::open(parts)?
        }
        // A full disk or a power failure has interrupted the creation of the log. A node that has
        // never started has promised nothing, so nothing is lost.
        Err(OpenLogError::Damaged { .. }) if remembering.examine(&unstarted).is_ok() => {
            data.remove_log()
                .map_err(|source| OpenLogError::Disk { place: data.place(), source })?;
            LogStore::create(data.as_ref(), place.own.node)?;
            LogStore::open(parts)?
        }
        opened => opened?,
    };
    let OpenedLog { store, facts: found, .. } = opened;
    let present = facts(node, &place.pin, Some(found));
    remembering.examine(&present)?;
    store.pin_genesis(place.pin.genesis).map_err(ClusterError::Log)?;
    let starts = store.begin_start().map_err(ClusterError::Log)?;
    // INVARIANT: write the directory first, then the rollback guard (see `identity::rejoin`).
    remembering
        .change(RollbackGuardChange::Promise, |facts| *facts = DirectoryFacts { starts, ..present })
        .map_err(ClusterError::RollbackGuard)?;
    let (snapshots, state) = open_state(machine, data, &store, place.pin.genesis, fault)?;
    Ok(Disk { store, snapshots, state, starts, guards: remembering })
}

/// Returns the dependencies of a directory's log.
pub(super) fn log_parts<M: MemberMachine>(
    machine: &M,
    data: &Arc<M::Disk>,
    remembering: &Arc<RollbackGuardCache>,
    fault: &FaultSignal,
) -> Result<LogParts, ClusterError> {
    Ok(LogParts {
        disk: Arc::<M::Disk>::clone(data),
        executor: machine.disk_worker("raft-log").map_err(ClusterError::Thread)?,
        reads: machine.disk_worker("raft-reads").map_err(ClusterError::Thread)?,
        guard: Arc::<RollbackGuardCache>::clone(remembering),
        fault: fault.clone(),
    })
}

/// Loads the state from the snapshots of a directory and its log.
pub(super) fn open_state<M: MemberMachine>(
    machine: &M,
    data: Arc<M::Disk>,
    store: &LogStore,
    genesis: Digest,
    fault: &FaultSignal,
) -> Result<(Snapshots, StateMachine), ClusterError> {
    let worker = machine.disk_worker("raft-snapshots").map_err(ClusterError::Thread)?;
    let snapshots = Snapshots::new(data, worker, genesis);
    let state = StateMachine::open(StateMachineParts {
        log: store.reader(),
        space: store.space(),
        snapshots: snapshots.clone(),
        genesis,
        fault: fault.clone(),
    })?;
    Ok((snapshots, state))
}

/// Returns whether the federation has no other node.
fn is_only_member(place: &Place, shared: &SharedLedger) -> bool {
    let own = place.own.node;
    let view = shared.load();
    let mut members =
        view.ledger.members().map(|(node, _)| node).chain(place.pinned.keys().copied());
    members.all(|node| node == own)
}

fn place(membership: &Membership<'_>, identity: &OpenIdentity) -> Result<Place, ClusterError> {
    let pin = identity.pin.ok_or(ClusterError::NotPinned)?;
    let node = identity.node.ticket.description.node;
    let genesis = identity.directory.genesis()?;
    let mut pinned = BTreeMap::new();
    if let Some(Command::Genesis(genesis)) = genesis.as_ref().map(|p| &p.command) {
        for ticket in genesis.founders.items() {
            let described = &ticket.description;
            let key = thumbprint(&described.key).ok_or(ClusterError::NotPinned)?;
            pinned.insert(described.node, Member { region: described.region, key });
        }
    }
    if let Some(EpochNotice { start, .. }) = identity.directory.epoch()? {
        let key = thumbprint(&start.key).ok_or(ClusterError::NotPinned)?;
        pinned.insert(start.founder, Member { region: start.region, key });
    }
    if let Some(invite) = identity.directory.invite()? {
        pinned.extend(invite.invitation.members.items().iter().copied());
    }
    Ok(Place { own: Bearer { region: membership.number, node }, pin, genesis, pinned })
}

impl Place {
    /// Returns what the node knows about itself and its peers at the start.
    fn peer_state(&self, regions: &Regions, state: &StateMachine, log: &LogStore) -> NodePeerState {
        NodePeerState {
            own: self.own,
            ledger: self.pin.ledger,
            genesis: self.pin.genesis,
            starts: 0,
            pinned: self.pinned.clone(),
            regions: regions.clone(),
            registered: RegisteredNodes::default(),
            shared: state.shared(),
            log: log.reader(),
        }
    }

    /// Returns the first members of Raft, but only on the node that has founded the ledger.
    fn founders(&self) -> Option<Vec<(RaftId, RaftMember)>> {
        let members = self.pinned.iter().map(|(node, m)| (RaftId(*node), RaftMember(*m)));
        // Only the founder has the genesis in its directory. All other nodes get the members from
        // the leader.
        self.genesis.is_some().then(|| members.collect())
    }
}

/// Returns the facts about the directory that are compared with the rollback guard.
pub(super) fn facts(
    node: &NodeIdentity,
    pin: &Pin,
    found: Option<DirectoryFacts>,
) -> DirectoryFacts {
    let own = node.ticket.description.node;
    let genesis = Some(pin.genesis);
    let Some(found) = found else {
        return DirectoryFacts { node: own, starts: 0, genesis, vote: None, last: None };
    };
    // A log without a pinned genesis is new and belongs to the federation that the node has pinned.
    DirectoryFacts { genesis: found.genesis.or(genesis), ..found }
}

/// Returns the sources of the credentials for connections with other nodes, or `None` if the node
/// has no such connections. Files win over the identity keys of the regions.
pub(super) fn credential_files(
    configured: &LoadedConfig,
    regions: &Regions,
    node: NodeId,
    signer: &Arc<dyn Signer>,
) -> CredentialFiles {
    let certificate = installed_certificate(configured)
        .unwrap_or_else(|| CertificateSource::Identity(Arc::clone(signer)));
    credential_files_with(configured, regions, node, certificate)
}

/// Checks the certificate in `cluster.tls` as the start of this node does, if there is one.
///
/// # Errors
/// The files cannot be used, or other nodes would refuse the certificate.
pub async fn check_peer_certificate(
    configured: &LoadedConfig,
    node: NodeId,
    clock: Arc<dyn Clock>,
) -> Result<(), CredentialError> {
    let has_peers = configured.compiled.settings.listen.peer.is_some();
    let Some(certificate) = installed_certificate(configured).filter(|_| has_peers) else {
        return Ok(());
    };
    let regions = Regions::from(peer_regions(&configured.compiled.federation));
    let files = credential_files_with(configured, &regions, node, certificate);
    CredentialWatch::open(files, clock, Arc::new(Metrics::new())).await.map(drop)
}

fn installed_certificate(configured: &LoadedConfig) -> Option<CertificateSource> {
    let tls = configured.compiled.settings.cluster.tls.as_ref()?;
    Some(CertificateSource::Files(PairFiles {
        certificates: resolve(&configured.directory, &tls.certificate),
        key: resolve(&configured.directory, &tls.private_key),
    }))
}

pub(crate) fn credential_files_with(
    configured: &LoadedConfig,
    regions: &Regions,
    node: NodeId,
    certificate: CertificateSource,
) -> CredentialFiles {
    let CompiledConfig { federation, policy, .. } = &configured.compiled;
    let own = PeerName { region: policy.region.clone(), node };
    CredentialFiles {
        federation: federation.name.clone(),
        own,
        certificate,
        regions: regions.clone(),
    }
}

pub(crate) fn peer_directory(configured: &LoadedConfig, registered: RegisteredNodes) -> Directory {
    let federation = &configured.compiled.federation;
    let regions = Regions::from(peer_regions(federation));
    Directory { federation: federation.name.clone(), regions, registered }
}
