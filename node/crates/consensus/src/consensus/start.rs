//! Creates a node's consensus from its parts.

use std::{
    future::Future,
    io,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::fixed::Digest;
use exequatur_keystore::Signer;
use exequatur_ledger::{
    Batch, Bearer, LedgerId, StateDigest,
    membership::{CertifiedNode, NodeId, NodeTicket, RaftTiming},
};
use exequatur_platform::clock::Clock;
use futures_util::future::BoxFuture;
use openraft::{
    Config, ConfigError, SnapshotPolicy,
    errors::{Fatal, RaftError},
};
use tokio::sync::watch;

use super::{
    AgreeRequest, AgreeResponse, Consensus, ENTRIES_MAX, FederationMap, ForwardResponse, Forwarder,
    GossipAnswer, GossipCall, LeaderContact, MembersCheck, Network, OutdatedProgram, Parts,
    PeerCalls, PeerService, ProbeReply, Raft, RaftId, RaftMember, ReadSnapshot, RequestHandler,
    Snapshots, StandInAnswer, StandInQuestion, TypeConfig, VoterAnswer,
    check::CheckFuture,
    control::{ActionFuture, ControlError},
    convert::from_log_id,
    gossip::GossipFuture,
    handle::{ProbeFuture, RemoteNodes},
    joining::join,
    leader::{Leader, Router},
    log_store::LogStore,
    maintenance::Maintenance,
    members::Members,
    problems::ReportedProblems,
    proposer::Proposer,
    read_index::LeaderReads,
    signing::{ProposalIdentity, ProposalMaker},
    snapshots::restore,
    state_machine::StateMachine,
};
use crate::peer::LocalPeerState;

/// The time limit for one chunk of a snapshot. A slow link needs seconds for it, and a timeout
/// restarts the transfer. The library's default is 200 ms.
const SNAPSHOT_PIECE_MAX: Duration = Duration::from_secs(120);
/// The number of missing entries above which a follower gets a snapshot, even if the log still
/// contains the entries.
const LAG_FOR_SNAPSHOT: u64 = 1_000_000;
/// The maximum number of entries in one write to the log: those of one second at full load.
const ENTRIES_PER_WRITE_MAX: u64 = 4_096;

/// The time limit for an answer to gossip. Another node is asked after it.
const GOSSIP_MAX: Duration = Duration::from_secs(5);

/// The dependencies of consensus.
pub struct ConsensusParts {
    /// This node.
    pub own: Bearer,
    /// The ledger that the node belongs to.
    pub ledger: LedgerId,
    /// The pinned first entry. Only the founder has all of it.
    pub genesis: Option<Batch>,
    /// The first members, if this node has founded the ledger.
    pub founders: Option<Vec<(RaftId, RaftMember)>>,
    /// The number of the node's starts, including this one.
    pub starts: u64,
    /// The region's identity key.
    pub signer: Arc<dyn Signer>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The timeouts of Raft.
    pub timing: RaftTiming,
    /// The names of regions and the addresses of nodes.
    pub map: FederationMap,
    /// The log.
    pub log: LogStore,
    /// The snapshots.
    pub snapshots: Snapshots,
    /// The state machine.
    pub machine: StateMachine,
    /// The network to the other nodes.
    pub network: Network,
    /// The node's knowledge of other nodes.
    pub local_peer_state: Arc<dyn LocalPeerState>,
    /// The ticket with which the node joins, if it is new or has followed into another epoch.
    pub joins_with: Option<NodeTicket>,
    /// The monotonic time at which the region's database was last asked and confirmed that this
    /// node belongs to its region.
    pub place: watch::Receiver<Duration>,
}

/// The running consensus, with the tasks and signals that the node must handle.
pub struct RunningConsensus {
    /// The handle for consensus.
    pub consensus: Arc<Consensus>,
    /// The service for calls of other nodes.
    pub calls: PeerCalls<StateMachine, LeaderService>,
    /// A signal that the ledger requires a newer release than this node's.
    pub older: watch::Receiver<Option<OutdatedProgram>>,
    /// The tasks, with their names. They end only with the node.
    pub tasks: Vec<(&'static str, Task)>,
}

/// A task that the node must run.
pub type Task = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

/// Reasons why consensus cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartRaftError {
    /// The timeouts contradict each other.
    #[error("the Raft timeouts contradict each other")]
    Config(#[from] ConfigError),
    /// Raft stopped immediately.
    #[error("Raft cannot start")]
    Fatal(#[from] Fatal<TypeConfig>),
    /// The founders cannot be written to the log.
    #[error("the federation cannot be initialized: {0}")]
    Initialise(String),
}

/// Serves other nodes' requests that only the leader can serve.
pub struct LeaderService(Arc<Consensus>);

impl RequestHandler for LeaderService {
    async fn take(&self, from: CertifiedNode, batch: Batch) -> ForwardResponse {
        self.0.leader.take_from(from, &batch).await
    }

    async fn probed(&self, from: CertifiedNode, state: Option<StateDigest>) -> ProbeReply {
        self.0.probed(from.node, state.as_ref()).await
    }

    async fn hand_over(&self, from: CertifiedNode, to: Option<NodeId>) -> Result<(), ControlError> {
        tracing::info!(node = %from.node, region = %from.region, ?to, "asked to hand over leadership");
        if !self.0.leads() {
            return Err(ControlError::NotLeader { leader: self.0.leader.current() });
        }
        self.0.hand_over_from_here(to).await
    }

    async fn check_voter(&self, from: CertifiedNode, asks_reached: bool) -> VoterAnswer {
        let problem = self.0.own_problem(from.node);
        // Any node but this node's leader gets a problem, so no other one can make it call all members.
        let tries = asks_reached && problem.is_none();
        let reached = if tries { Some(self.0.reached_members().await) } else { None };
        VoterAnswer { problem, reached }
    }

    async fn check_members(&self) -> Option<MembersCheck> {
        self.0.check_members_here().await
    }

    async fn stand_in(
        &self,
        from: CertifiedNode,
        question: StandInQuestion,
    ) -> Result<StandInAnswer, ControlError> {
        self.0.answer(from.region, question).await
    }

    async fn agree(
        &self,
        from: CertifiedNode,
        request: AgreeRequest,
    ) -> Result<AgreeResponse, ControlError> {
        self.0.answer_statement(from.region, request).await
    }

    async fn subject(&self, from: CertifiedNode, request: Bytes) -> Result<Bytes, ControlError> {
        self.0.answer_subject(from.region, request).await
    }

    fn gossip(&self, from: CertifiedNode, call: GossipCall) -> GossipAnswer {
        let election = self.0.contact.election_after(from.node);
        GossipAnswer { election, ..self.0.map.gossip.answer(from.region, call) }
    }
}

impl RemoteNodes for (Forwarder, Duration) {
    fn hand_over(&self, leader: NodeId, to: Option<NodeId>) -> ActionFuture<'_, ()> {
        Box::pin(async move { self.0.hand_over(leader, to, self.1).await })
    }

    fn probe(
        &self,
        leader: NodeId,
        state: Option<StateDigest>,
        limit: Duration,
    ) -> ProbeFuture<'_> {
        Box::pin(async move { self.0.probe(leader, state.as_ref(), limit).await })
    }

    fn check_voter(
        &self,
        node: NodeId,
        asks_reached: bool,
        limit: Duration,
    ) -> CheckFuture<'_, VoterAnswer> {
        Box::pin(self.0.check_voter(node, asks_reached, limit))
    }

    fn check_members(&self, leader: NodeId, limit: Duration) -> CheckFuture<'_, MembersCheck> {
        Box::pin(self.0.check_members(leader, limit))
    }

    fn ask(&self, node: NodeId, question: StandInQuestion) -> ActionFuture<'_, StandInAnswer> {
        Box::pin(async move { self.0.stand_in(node, question).await })
    }

    fn agree(&self, node: NodeId, request: AgreeRequest) -> ActionFuture<'_, AgreeResponse> {
        Box::pin(self.0.agree(node, request))
    }

    fn subject(&self, node: NodeId, request: Bytes) -> ActionFuture<'_, Bytes> {
        Box::pin(self.0.subject(node, request))
    }

    fn gossip(&self, node: NodeId, call: GossipCall) -> GossipFuture<'_> {
        Box::pin(async move { self.0.gossip(node, &call, GOSSIP_MAX).await })
    }
}

/// Starts consensus. All its tasks end with the current runtime.
///
/// The future is boxed, because an `async fn` is compiled in the crate that awaits it, and Raft with it.
pub fn start(
    parts: ConsensusParts,
) -> BoxFuture<'static, Result<RunningConsensus, StartRaftError>> {
    Box::pin(assemble(parts))
}

async fn assemble(parts: ConsensusParts) -> Result<RunningConsensus, StartRaftError> {
    let config =
        Arc::new(config(parts.ledger, &parts.timing, parts.log.space().has_room()).validate()?);
    let shared = parts.machine.shared();
    let wants_snapshot = parts.machine.wants_snapshot();
    let elsewhere = parts.network.forwarder();
    let observations = parts.network.observations();
    let followers = parts.network.followers();
    let silence = parts.network.silence();
    let own = RaftId(parts.own.node);
    let log = parts.log.clone();
    let network = parts.network;
    let raft = match Raft::new(own, config, network, log, parts.machine).await {
        Ok(raft) => raft,
        Err(RaftError::APIError(config)) => return Err(config.into()),
        Err(RaftError::Fatal(fatal)) => return Err(fatal.into()),
    };
    if let Some(founders) = parts.founders {
        begin(&raft, founders).await?;
    }
    elect_only_voter(&raft, own).await?;
    let clock = Arc::clone(&parts.clock);
    let leader = Arc::new(Leader::new(raft.clone(), shared.clone(), parts.log.space(), clock));
    let patience = parts.timing.failover_max;
    let router = Router::new(Arc::clone(&leader), elsewhere.clone(), parts.own, patience);
    let (proposer, proposing) = Proposer::new(Arc::new(router), patience.saturating_mul(2));
    let made = ProposalIdentity {
        own: parts.own,
        ledger: parts.ledger,
        starts: parts.starts,
        signer: Arc::clone(&parts.signer),
    };
    let consensus = Arc::new(Consensus {
        members: Members::new(raft.clone(), shared.clone()),
        maker: ProposalMaker::new(made, Arc::clone(&parts.clock)),
        elsewhere: Arc::new((elsewhere.clone(), patience.saturating_mul(4))),
        reads: LeaderReads::new(raft.clone(), shared.clone()),
        raft,
        shared,
        leader,
        proposer,
        signer: parts.signer,
        contact: Arc::new(LeaderContact::new(parts.timing.silence_max(), Arc::clone(&parts.clock))),
        clock: parts.clock,
        own: parts.own,
        epoch: parts.ledger.epoch,
        awaits_vote: AtomicBool::new(true),
        map: parts.map,
        timing: parts.timing,
        log: parts.log,
        snapshots: parts.snapshots,
        followers,
        wants_snapshot,
        draining: watch::Sender::new(false),
        observations,
        silence,
        reported: ReportedProblems::default(),
        stands_in: OnceLock::new(),
        agrees: OnceLock::new(),
        reports: OnceLock::new(),
        subjects: OnceLock::new(),
        place: parts.place,
    });
    let maintenance = Maintenance { consensus: Arc::clone(&consensus), genesis: parts.genesis };
    let (older_sender, older) = watch::channel(None);
    let calls = peer_calls(&consensus, parts.local_peer_state, older_sender);
    let mut tasks: Vec<(&'static str, Task)> = vec![
        connections(elsewhere.clone(), Arc::clone(&consensus)),
        ("proposer", Box::pin(proposing)),
        ("maintenance", Box::pin(maintenance.run())),
    ];
    tasks.extend(parts.joins_with.map(|ticket| rejoin_task(elsewhere, &consensus, ticket)));
    Ok(RunningConsensus { consensus, calls, older, tasks })
}

/// Returns the service that other nodes call.
fn peer_calls(
    consensus: &Arc<Consensus>,
    local_peer_state: Arc<dyn LocalPeerState>,
    older: watch::Sender<Option<OutdatedProgram>>,
) -> PeerCalls<StateMachine, LeaderService> {
    let space = consensus.log.space();
    PeerService::calls(Parts {
        raft: consensus.raft.clone(),
        local_peer_state,
        leader: Arc::new(LeaderService(Arc::clone(consensus))),
        contact: Arc::clone(&consensus.contact),
        room: Arc::new(move |bytes| space.has_room_for(bytes)),
        snapshots: consensus.snapshots.clone(),
        read_snapshot: snapshot_reader(consensus.genesis()),
        older,
    })
}

/// Keeps connections to all other voters open, so that this node can lead or follow immediately.
/// Without a leader, it also asks all other nodes, because one of them may belong to a later epoch.
fn connections(forwarder: Forwarder, consensus: Arc<Consensus>) -> (&'static str, Task) {
    let voters = move || {
        let mut others = consensus.members.voters().unwrap_or_default();
        if consensus.present_leader().is_none() {
            others.extend(consensus.map.nodes());
        }
        others.into_iter().filter(|node| *node != consensus.own.node).collect()
    };
    ("connections", Box::pin(forwarder.stay_connected(voters)))
}

/// Lets a node that has followed into another epoch join again.
fn rejoin_task(
    forwarder: Forwarder,
    consensus: &Arc<Consensus>,
    ticket: NodeTicket,
) -> (&'static str, Task) {
    ("joining", Box::pin(join(forwarder, Arc::clone(consensus), ticket)))
}

/// Writes the founders to the log, unless this was done before. Exactly one node does this. If it
/// stops before it has finished, it tries again at its next start.
async fn begin(raft: &Raft, founders: Vec<(RaftId, RaftMember)>) -> Result<(), StartRaftError> {
    if raft.is_initialized().await? {
        return Ok(());
    }
    let founders: std::collections::BTreeMap<_, _> = founders.into_iter().collect();
    raft.initialize(founders).await.map_err(|error| StartRaftError::Initialise(error.to_string()))
}

/// Elects this node at once if it is the only voter, because no other node has to answer.
async fn elect_only_voter(raft: &Raft, own: RaftId) -> Result<(), StartRaftError> {
    let voters = raft.with_raft_state(|state| {
        state.membership_state.effective().voter_ids().collect::<Vec<_>>()
    });
    if voters.await? == [own] {
        raft.trigger().elect(false).await?;
    }
    Ok(())
}

/// Returns the reader for snapshots from other nodes.
fn snapshot_reader(genesis: Digest) -> Arc<ReadSnapshot> {
    Arc::new(move |bytes, offered| {
        let (head, ledger) = restore(bytes, genesis)?;
        let last = offered.meta.last_log_id.as_ref().map(from_log_id);
        // Raft installs the snapshot under the position in the offer, so the content must be what
        // the offer describes.
        if head.last == last && ledger.digest() == offered.digest {
            return Ok((head, ledger));
        }
        let cause = format!("the offer ends at {last:?}, but the snapshot at {:?}", head.last);
        Err(io::Error::new(io::ErrorKind::InvalidData, cause))
    })
}

/// Returns openraft's configuration. A test shows the effect of each setting.
fn config(ledger: LedgerId, timing: &RaftTiming, has_room: bool) -> Config {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: ledger.cluster.to_string(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        install_snapshot_timeout: ms(SNAPSHOT_PIECE_MAX),
        max_payload_entries: ENTRIES_MAX as u64,
        max_append_entries: Some(ENTRIES_PER_WRITE_MAX),
        // Snapshots and purges are requested explicitly, never automatically. A snapshot is due
        // after a number of log bytes, which the state machine counts. The log is purged up to the
        // second newest snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        // Half of the maximum, because openraft adds to this value.
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        replication_lag_threshold: LAG_FOR_SNAPSHOT,
        // A node with a full disk must not lead. Maintenance follows the disk after the start.
        enable_elect: has_room,
        // A node that was cut off must not replace a leader that the other nodes can reach.
        enable_pre_vote: Some(true),
        // A restarted leader must be elected again, because its state may be outdated.
        enable_leader_restore: Some(false),
        // Followers write an entry at the same time as the leader, not after it.
        broadcast_submitted_on_append: Some(true),
        // A follower that has lost entries must rejoin as a new node, and must not continue with an
        // empty log.
        allow_log_reversion: Some(false),
        ..Config::default()
    }
}
