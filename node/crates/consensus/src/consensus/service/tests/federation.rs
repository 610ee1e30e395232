//! Three nodes that run consensus, each behind its own proxy.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_ledger::{
    Batch, BatchBuilder, Command, DigestVerdict, Header, Ledger, Proposal, SnapshotMetadata,
    StateDigest, Tick,
    membership::{CertifiedNode, NodeId},
};
use exequatur_platform::clock::SystemClock;
use exequatur_verify::jose::sha256;
use openraft::{
    Config, Raft, ReadPolicy, SnapshotPolicy,
    async_runtime::WatchReceiver as _,
    errors::{ClientWriteError, LinearizableReadError},
};
use tokio::{net::TcpListener, sync::watch};

use super::{
    proxy::Proxy,
    store::{Machine, MemoryLog, snapshots},
};
use crate::{
    consensus::{
        Answer, ENTRIES_MAX, ForwardResponse, Forwarder, LeaderContact, Network, OutdatedProgram,
        Parts, PeerService, ProbeConfirmation, ProbeReply, RaftId, RaftMember, RequestHandler,
        StandInAnswer, StandInQuestion, TypeConfig, control::ControlError, network::Followers,
    },
    peer::{
        limits::PeerLimits,
        testing::{TestNode, TestServer, World, node_id, until},
    },
};

/// The interval of heartbeats in milliseconds where a test waits for elections.
const HEARTBEAT_MS: u64 = 250;

/// The time without a message after which a leader counts as lost, with these heartbeats.
pub(super) const SILENCE_MAX: Duration = silence_max(HEARTBEAT_MS);

pub(super) type TestRaft = Raft<TypeConfig, Machine>;

pub(super) struct Member {
    pub(super) node: TestNode,
    pub(super) raft: TestRaft,
    pub(super) machine: Machine,
    pub(super) serving: TestServer,
    pub(super) older: watch::Receiver<Option<OutdatedProgram>>,
    pub(super) forwarder: Forwarder,
    /// The followers that lag, according to this node.
    pub(super) followers: Arc<Followers>,
    /// The number of free bytes on the node's disk.
    pub(super) free: Arc<AtomicU64>,
    pub(super) proxy: Proxy,
}

pub(super) struct Federation {
    pub(super) world: World,
    pub(super) members: BTreeMap<u64, Member>,
}

/// Writes all forwarded proposals in one entry.
struct Proposer(TestRaft);

impl RequestHandler for Proposer {
    async fn take(&self, _from: CertifiedNode, batch: Batch) -> ForwardResponse {
        match self.0.client_write(batch).await {
            Ok(written) => {
                let index = written.log_id.index;
                let answer = |outcome| Answer::Decided { index, outcome };
                ForwardResponse::Answered(written.data.0.into_iter().map(answer).collect())
            }
            Err(error) => {
                let leader = match error.api_error() {
                    Some(ClientWriteError::ForwardToLeader(forward)) => forward.leader_id,
                    _ => None,
                };
                ForwardResponse::NotLeader { leader: leader.map(|id| id.0) }
            }
        }
    }

    async fn probed(&self, _from: CertifiedNode, _state: Option<StateDigest>) -> ProbeReply {
        match self.0.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((id, _)) => ProbeReply::Confirmed(ProbeConfirmation {
                read_index: id.log_id().index,
                verdict: DigestVerdict::Unknown,
            }),
            Err(error) => match error.api_error() {
                Some(LinearizableReadError::QuorumNotEnough(_)) => ProbeReply::NoQuorum,
                Some(LinearizableReadError::ForwardToLeader(forward)) => {
                    ProbeReply::NotLeader { leader: forward.leader_id.map(|id| id.0) }
                }
                None => ProbeReply::NotLeader { leader: None },
            },
        }
    }

    async fn hand_over(
        &self,
        _from: CertifiedNode,
        _to: Option<NodeId>,
    ) -> Result<(), ControlError> {
        Err(ControlError::NotLeader { leader: None })
    }

    async fn agree(
        &self,
        _: CertifiedNode,
        _: crate::consensus::AgreeRequest,
    ) -> Result<crate::consensus::AgreeResponse, ControlError> {
        Ok(crate::consensus::AgreeResponse::default())
    }

    async fn subject(&self, _: CertifiedNode, request: Bytes) -> Result<Bytes, ControlError> {
        Ok(request)
    }

    async fn stand_in(
        &self,
        _from: CertifiedNode,
        _question: StandInQuestion,
    ) -> Result<StandInAnswer, ControlError> {
        Err(ControlError::NotLeader { leader: None })
    }
}

pub(super) fn tick(node: u64, region: u16, serial: u64) -> Proposal {
    let header = Header {
        region: exequatur_core::region::RegionNumber::new(region).unwrap(),
        node: node_id(node),
        serial,
        level: 1,
        proposed_at: UnixTime::from_seconds(1_800_000_000),
    };
    Proposal { header, command: Command::Tick(Tick {}), signature: None }
}

const fn silence_max(heartbeat_ms: u64) -> Duration {
    Duration::from_millis(16 * heartbeat_ms)
}

fn config(heartbeat_ms: u64) -> Arc<Config> {
    let config = Config {
        cluster_name: "test".to_owned(),
        heartbeat_interval: heartbeat_ms,
        election_timeout_min: 4 * heartbeat_ms,
        election_timeout_max: 8 * heartbeat_ms,
        install_snapshot_timeout: 120_000,
        max_payload_entries: ENTRIES_MAX as u64,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        enable_pre_vote: Some(true),
        ..Config::default()
    };
    Arc::new(config.validate().unwrap())
}

impl Federation {
    /// Starts nodes 1, 2 and 3, each reached through its proxy. Only `founders` form the first
    /// membership.
    pub(super) async fn start(founders: &[u64]) -> Self {
        Self::with_heartbeat(founders, HEARTBEAT_MS).await
    }

    /// Starts three nodes whose leader remains, even if the machine stands still for ten seconds.
    pub(super) async fn with_stable_leader() -> Self {
        Self::with_heartbeat(&[1, 2, 3], 3_000).await
    }

    /// Does the same as [`Self::start`] with another interval of heartbeats.
    pub(super) async fn with_heartbeat(founders: &[u64], heartbeat_ms: u64) -> Self {
        let mut world = World::new();
        let mut listeners = BTreeMap::new();
        for number in 1..=3 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = Proxy::to(listener.local_addr().unwrap()).await;
            world.settle(number, proxy.address);
            listeners.insert(number, (listener, proxy));
        }
        let mut members = BTreeMap::new();
        for (number, (listener, proxy)) in listeners {
            let node = world.node(number).await;
            members.insert(number, start(node, listener, proxy, heartbeat_ms).await);
        }
        let first = founders
            .iter()
            .map(|number| (raft_id(*number), RaftMember(world.members[&node_id(*number)])))
            .collect::<BTreeMap<_, _>>();
        let raft = &members[&founders[0]].raft;
        raft.initialize(first).await.unwrap();
        // Otherwise the first election starts only after its time limit.
        raft.trigger().elect(false).await.unwrap();
        Self { world, members }
    }

    pub(super) fn raft(&self, number: u64) -> &TestRaft {
        &self.members[&number].raft
    }

    /// Waits until a node leads, and returns its number.
    pub(super) async fn leader(&self) -> u64 {
        let mut leader = None;
        until("a leader", || {
            leader = self.members.iter().find(|(_, m)| m.raft.is_leader()).map(|(n, _)| *n);
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    /// Writes an entry, with retries, and returns its index.
    pub(super) async fn write(&self, serial: u64) -> u64 {
        for _ in 0..600 {
            let leader = self.leader().await;
            let batch = Batch::from_proposal(&tick(1, 1, serial)).unwrap();
            if let Ok(written) = self.raft(leader).client_write(batch).await {
                return written.log_id.index;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("not written");
    }

    pub(super) async fn applied(&self, number: u64, index: u64) {
        let metrics = self.raft(number).metrics();
        until(&format!("node {number} has applied {index}"), || {
            metrics.borrow_watched().last_applied.is_some_and(|id| id.index >= index)
        })
        .await;
    }

    pub(super) fn term(&self, number: u64) -> u64 {
        self.raft(number).metrics().borrow_watched().current_term
    }
}

pub(super) fn raft_id(number: u64) -> RaftId {
    RaftId(node_id(number))
}

async fn start(node: TestNode, listener: TcpListener, proxy: Proxy, heartbeat_ms: u64) -> Member {
    let id: NodeId = node.id;
    let network = Network::new(id, node.dialer());
    let forwarder = network.forwarder();
    let followers = network.followers();
    let machine = Machine::default();
    let log = MemoryLog::default();
    let durable = log.clone();
    let set = node.local_peer_state.flushed.set(Box::new(move || durable.last()));
    assert!(set.is_ok());
    let config = config(heartbeat_ms);
    let raft = Raft::new(RaftId(id), config, network, log, machine.clone()).await.unwrap();
    let free = Arc::new(AtomicU64::new(u64::MAX));
    let room = Arc::clone(&free);
    let (older_sender, older) = watch::channel(None);
    let silence_max = silence_max(heartbeat_ms);
    let calls = PeerService::calls(Parts {
        raft: raft.clone(),
        local_peer_state: Arc::clone(&node.greeter.local_peer_state),
        leader: Arc::new(Proposer(raft.clone())),
        contact: Arc::new(LeaderContact::new(silence_max, Arc::new(SystemClock::start()))),
        room: Arc::new(move |bytes| bytes < room.load(Ordering::Relaxed)),
        snapshots: snapshots(),
        read_snapshot: Arc::new(|bytes, offered| {
            let bytes = bytes.read(0, usize::try_from(offered.length).unwrap())?;
            if bytes.starts_with(b"bad") || FixedBytes(sha256(&bytes)) != offered.digest {
                return Err(io::ErrorKind::InvalidData.into());
            }
            Ok((SnapshotMetadata::default(), Ledger::new(offered.digest)))
        }),
        older: older_sender,
    });
    let limits = PeerLimits {
        listener_ping_interval: Duration::from_secs(2),
        membership_look: Duration::from_secs(1),
        ..PeerLimits::default()
    };
    let serving = node.serve_on(listener, limits, calls);
    Member { node, raft, machine, serving, older, forwarder, followers, free, proxy }
}

/// Combines proposals in a batch.
pub(super) fn batch(proposals: &[Proposal]) -> Batch {
    let mut builder = BatchBuilder::default();
    for proposal in proposals {
        assert!(builder.push(proposal));
    }
    builder.finish()
}
