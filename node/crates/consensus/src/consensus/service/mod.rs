//! The service for other nodes: Raft calls, and proposals if this node is the leader.
//!
//! Every call is checked before consensus sees it. The certified node must be a current member and
//! speak for itself, only voters may campaign and lead, and this node must know everything in the
//! message. An entry of a newer release stops the node, because skipping it would make this node's
//! ledger differ from the others.

mod append;
mod deadline;
mod gate;
mod snapshot;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use exequatur_ledger::{
    Batch, StateDigest,
    membership::{CertifiedNode, NodeId},
};
use exequatur_platform::failpoint;
use openraft::{
    Raft,
    alias::VoteOf,
    errors::Fatal,
    raft::{AppendEntriesRequest, AppendError},
    storage::RaftStateMachine,
};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

use super::{
    GossipAnswer, GossipCall, LeaderContact, MembersCheck, ProbeReply, SnapshotFile, Snapshots,
    StandInAnswer, StandInQuestion, TypeConfig, VoterAnswer,
    control::ControlError,
    convert::{
        ForwardResponse, WireError,
        proto::{self, peer_server::PeerServer},
        read_append, read_ballot, read_gossip, read_probe, read_proposals, read_question,
        read_successor, read_transfer, wire_append_result, wire_ballot_answer, wire_check,
        wire_done, wire_forwarded, wire_gossip_answer, wire_probed, wire_stand_in,
        wire_transfer_answer, wire_voter_answer,
    },
};
use crate::peer::{LocalPeerState, limits::MESSAGE_BYTES_MAX};
use gate::Gate;
use snapshot::IncomingSnapshot;

pub use deadline::Deadline;
pub use snapshot::{OfferedSnapshot, ReadSnapshot};

/// The maximum time until the response to a call begins, including the time to receive the request.
/// A proposal waits for a commit, which a failover may delay. All other calls are much faster.
const CALL: Duration = Duration::from_secs(30);

/// The refusal of a node with a full disk.
const NO_ROOM: &str = "its disk has no space for log entries";

/// Serves other nodes' requests that are not part of Raft. Most are for the leader.
pub trait RequestHandler: Send + Sync + 'static {
    /// Returns the results of the proposals, which all belong to the region of `from`.
    fn take(
        &self,
        from: CertifiedNode,
        batch: Batch,
    ) -> impl Future<Output = ForwardResponse> + Send;

    /// Lets a quorum confirm that this node leads, and returns the read index.
    fn probed(
        &self,
        from: CertifiedNode,
        state: Option<StateDigest>,
    ) -> impl Future<Output = ProbeReply> + Send;

    /// Transfers leadership, as an operator of another node has requested.
    fn hand_over(
        &self,
        from: CertifiedNode,
        to: Option<NodeId>,
    ) -> impl Future<Output = Result<(), ControlError>> + Send;

    /// Returns the reason why this node does not follow the leader `from`, or could not lead. With
    /// `asks_reached`, it also tries which members it reaches.
    fn check_voter(
        &self,
        _from: CertifiedNode,
        _asks_reached: bool,
    ) -> impl Future<Output = VoterAnswer> + Send {
        std::future::ready(VoterAnswer::default())
    }

    /// Checks the members now. Returns `None` unless this node leads.
    fn check_members(&self) -> impl Future<Output = Option<MembersCheck>> + Send {
        std::future::ready(None)
    }

    /// Answers a question of another region about its users. Any node can do this.
    fn stand_in(
        &self,
        from: CertifiedNode,
        question: StandInQuestion,
    ) -> impl Future<Output = Result<StandInAnswer, ControlError>> + Send;

    /// Takes the statement of another region. Any node can do this.
    fn agree(
        &self,
        from: CertifiedNode,
        request: proto::AgreeRequest,
    ) -> impl Future<Output = Result<proto::AgreeResponse, ControlError>> + Send;

    /// Answers a request of another region about one of its users. Any node can do this.
    fn subject(
        &self,
        from: CertifiedNode,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, ControlError>> + Send;

    /// Takes what another node tells outside of the ledger, and returns what this node knows. Every
    /// node can do this.
    fn gossip(&self, _from: CertifiedNode, _call: GossipCall) -> GossipAnswer {
        GossipAnswer::default()
    }
}

/// Returns true if the disk has space for more log entries, and for a file with this number of
/// bytes.
pub type RoomCheck = dyn Fn(u64) -> bool + Send + Sync;

/// The ledger has entries that this release does not know. The node must stop and be upgraded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the ledger uses a newer release than this node ({what}, sent by leader {leader}): upgrade \
     this node"
)]
pub struct OutdatedProgram {
    /// The sender.
    pub leader: NodeId,
    /// The unknown content.
    pub what: String,
}

/// The parts of the service.
pub struct Parts<SM, P>
where
    SM: RaftStateMachine<TypeConfig>,
{
    /// This node's consensus.
    pub raft: Raft<TypeConfig, SM>,
    /// This node's knowledge of other nodes.
    pub local_peer_state: Arc<dyn LocalPeerState>,
    /// Handles proposals if this node leads.
    pub leader: Arc<P>,
    /// Records each append of a leader.
    pub contact: Arc<LeaderContact>,
    /// Checks for free space before entries or a snapshot are accepted, because a full disk would
    /// stop the node.
    pub room: Arc<RoomCheck>,
    /// Stores a snapshot while another node sends it.
    pub snapshots: Snapshots,
    /// Reads a snapshot before it is installed.
    pub read_snapshot: Arc<ReadSnapshot>,
    /// Reports that this node must stop because it is older than the ledger.
    pub older: watch::Sender<Option<OutdatedProgram>>,
}

/// The service for other nodes.
pub struct PeerService<SM, P>
where
    SM: RaftStateMachine<TypeConfig>,
{
    raft: Raft<TypeConfig, SM>,
    gate: Gate,
    leader: Arc<P>,
    room: Arc<RoomCheck>,
    incoming: Arc<IncomingSnapshot>,
    older: watch::Sender<Option<OutdatedProgram>>,
}

/// The service for connections between nodes. Pass it to [`crate::peer::PeerServer`].
pub type PeerCalls<SM, P> = Deadline<PeerServer<PeerService<SM, P>>>;

impl<SM, P> PeerService<SM, P>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    P: RequestHandler,
{
    /// Creates the service with its limits. Compression and reflection are disabled.
    pub fn calls(parts: Parts<SM, P>) -> PeerCalls<SM, P> {
        let own = parts.raft.clone();
        let contact = Arc::clone(&parts.contact);
        let leads_here = Arc::new(move || contact.leads_here(&own));
        let room = Arc::clone(&parts.room);
        let incoming = Arc::new(IncomingSnapshot::new(parts.snapshots, parts.read_snapshot, room));
        let service = Self {
            raft: parts.raft,
            gate: Gate::new(parts.local_peer_state, parts.contact, leads_here),
            leader: parts.leader,
            room: parts.room,
            incoming,
            older: parts.older,
        };
        let server = PeerServer::new(service)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Deadline::new(server, CALL)
    }

    fn vote_of_this_node(&self) -> VoteOf<TypeConfig> {
        use openraft::async_runtime::WatchReceiver as _;
        self.raft.server_metrics().borrow_watched().vote
    }
}

/// Stops the node if a leader sent content of a newer release.
fn refuse_from_leader(
    older: &watch::Sender<Option<OutdatedProgram>>,
    leader: NodeId,
    error: &WireError,
) -> Status {
    if matches!(error, WireError::Later { .. }) {
        let found = OutdatedProgram { leader, what: error.to_string() };
        tracing::error!(%found, "this node cannot continue");
        older.send_replace(Some(found));
    }
    refuse(error)
}

/// Heartbeats are always accepted, but entries only while the disk has space for them.
fn refuse_without_room(
    append: &AppendEntriesRequest<TypeConfig>,
    room: &Arc<RoomCheck>,
) -> Result<(), Status> {
    if append.entries.is_empty() || room(0) {
        return Ok(());
    }
    Err(Status::resource_exhausted(NO_ROOM))
}

fn refuse(error: &WireError) -> Status {
    match error {
        WireError::Later { .. } => Status::failed_precondition(error.to_string()),
        WireError::Frame { .. } | WireError::Field { .. } => {
            Status::invalid_argument(error.to_string())
        }
    }
}

fn stopped_status(error: &(impl std::error::Error + ?Sized)) -> Status {
    Status::unavailable(format!("Raft has stopped on this node: {error}"))
}

#[tonic::async_trait]
impl<SM, P> proto::peer_server::Peer for PeerService<SM, P>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    P: RequestHandler,
{
    type AppendStreamStream = append::Answers;
    type InstallSnapshotStream = snapshot::Progresses;

    async fn append(
        &self,
        request: Request<proto::AppendRequest>,
    ) -> Result<Response<proto::AppendResponse>, Status> {
        let leader = self.gate.leader(&request)?;
        // Heartbeats arrive regularly while there is a leader, so no timer is needed.
        self.incoming.forget_stale();
        let append = read_append(request.get_ref())
            .map_err(|error| refuse_from_leader(&self.older, leader.node, &error))?;
        self.gate.leads(leader, &append.vote)?;
        refuse_without_room(&append, &self.room)?;
        let answer =
            self.raft.append_entries(append).await.map_err(|error| stopped_status(&error))?;
        // A leader that was replaced is no contact with a leader.
        if !matches!(answer, Err(AppendError::HigherVote(_))) {
            self.gate.follows(leader);
        }
        Ok(Response::new(wire_append_result(&answer)))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<append::Answers>, Status> {
        let leader = self.gate.leader(&request)?;
        let appends = append::Appends {
            gate: self.gate.clone(),
            leader,
            older: self.older.clone(),
            room: Arc::clone(&self.room),
            stream: request.into_inner(),
        };
        Ok(Response::new(append::answers(&self.raft, appends)))
    }

    async fn pre_vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteResponse>, Status> {
        let candidate = self.gate.voter(&request)?;
        let ballot = read_ballot(request.get_ref()).map_err(|error| refuse(&error))?;
        self.gate.campaigns(candidate, &ballot.vote)?;
        let answer = self.raft.pre_vote(ballot).await.map_err(|error| stopped_status(&error))?;
        Ok(Response::new(wire_ballot_answer(&answer)))
    }

    async fn vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteResponse>, Status> {
        let candidate = self.gate.voter(&request)?;
        let ballot = read_ballot(request.get_ref()).map_err(|error| refuse(&error))?;
        self.gate.campaigns(candidate, &ballot.vote)?;
        let answer = self.raft.vote(ballot).await.map_err(|error| stopped_status(&error))?;
        Ok(Response::new(wire_ballot_answer(&answer)))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        let leader = self.gate.leader(&request)?;
        let transfer = read_transfer(request.get_ref()).map_err(|error| refuse(&error))?;
        self.gate.leads(leader, transfer.from_leader())?;
        self.gate.may_lead(transfer.to_node_id().0)?;
        // A leader with a full disk could not write its first entry.
        if transfer.to_node_id() == self.raft.node_id() && !(self.room)(0) {
            return Err(Status::resource_exhausted(NO_ROOM));
        }
        let answer = self.raft.handle_transfer_leader(transfer).await;
        let answer = answer.map_err(|error: Fatal<TypeConfig>| stopped_status(&error))?;
        Ok(Response::new(wire_transfer_answer(&answer)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotPiece>>,
    ) -> Result<Response<snapshot::Progresses>, Status> {
        let leader = self.gate.leader(&request)?;
        let mut pieces = request.into_inner();
        let offer = snapshot::offer(&mut pieces).await?;
        let offer = offer.map_err(|error| refuse_from_leader(&self.older, leader.node, &error))?;
        self.gate.leads(leader, &offer.vote)?;
        let own = self.vote_of_this_node();
        if own > offer.vote {
            // Respond before the snapshot is transferred, because this node has seen a later
            // leader.
            return Ok(Response::new(snapshot::stale_leader_response(&own)));
        }
        let transfer = self.incoming.begin(offer, pieces)?;
        let gate = self.gate.clone();
        Ok(Response::new(transfer.run(self.raft.clone(), move || gate.recheck_leader(leader))))
    }

    async fn propose(
        &self,
        request: Request<proto::ProposeRequest>,
    ) -> Result<Response<proto::ProposeResponse>, Status> {
        let from = self.gate.member(&request)?;
        let batch = read_proposals(request.get_ref()).map_err(|error| refuse(&error))?;
        // A node speaks only for its own region. Unsigned proposals have no other proof of their
        // origin.
        if let Some(foreign) = batch.proposals().find(|p| p.header.region != from.region) {
            return Err(Status::permission_denied(format!(
                "node {} of region {} forwarded a proposal of region {}",
                from.node, from.region, foreign.header.region
            )));
        }
        failpoint!("forward-take");
        let forwarded = self.leader.take(from, batch).await;
        failpoint!("forward-answer");
        Ok(Response::new(wire_forwarded(&forwarded)))
    }

    async fn control(
        &self,
        request: Request<proto::ControlRequest>,
    ) -> Result<Response<proto::ControlResponse>, Status> {
        let from = self.gate.member(&request)?;
        let to = read_successor(*request.get_ref()).map_err(|error| refuse(&error))?;
        let done = self.leader.hand_over(from, to).await;
        Ok(Response::new(wire_done(&done)))
    }

    async fn check_voter(
        &self,
        request: Request<proto::CheckVoterRequest>,
    ) -> Result<Response<proto::CheckVoterResponse>, Status> {
        let from = self.gate.member(&request)?;
        let answer = self.leader.check_voter(from, request.get_ref().asks_reached).await;
        Ok(Response::new(wire_voter_answer(answer)))
    }

    async fn check_members(
        &self,
        request: Request<proto::Empty>,
    ) -> Result<Response<proto::CheckMembersResponse>, Status> {
        self.gate.member(&request)?;
        Ok(Response::new(wire_check(self.leader.check_members().await)))
    }

    async fn stand_in(
        &self,
        request: Request<proto::StandInRequest>,
    ) -> Result<Response<proto::StandInResponse>, Status> {
        let from = self.gate.member(&request)?;
        let question = read_question(request.get_ref()).map_err(|error| refuse(&error))?;
        let answer = self.leader.stand_in(from, question).await;
        let answer = answer.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(wire_stand_in(answer)))
    }

    async fn agree(
        &self,
        request: Request<proto::AgreeRequest>,
    ) -> Result<Response<proto::AgreeResponse>, Status> {
        let from = self.gate.member(&request)?;
        let answer = self.leader.agree(from, request.into_inner()).await;
        answer.map(Response::new).map_err(|error| Status::failed_precondition(error.to_string()))
    }

    async fn subject(
        &self,
        request: Request<proto::SubjectMessage>,
    ) -> Result<Response<proto::SubjectMessage>, Status> {
        let from = self.gate.member(&request)?;
        let answer = self.leader.subject(from, request.into_inner().json).await;
        let json = answer.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(proto::SubjectMessage { json }))
    }

    async fn probe(
        &self,
        request: Request<proto::ProbeRequest>,
    ) -> Result<Response<proto::ProbeResponse>, Status> {
        let from = self.gate.member(&request)?;
        let state = read_probe(request.get_ref()).map_err(|error| refuse(&error))?;
        let probed = self.leader.probed(from, state).await;
        failpoint!("probe-answer");
        Ok(Response::new(wire_probed(&probed)))
    }

    async fn gossip(
        &self,
        request: Request<proto::GossipRequest>,
    ) -> Result<Response<proto::GossipResponse>, Status> {
        let from = self.gate.member(&request)?;
        let call = read_gossip(request.get_ref()).map_err(|error| refuse(&error))?;
        Ok(Response::new(wire_gossip_answer(self.leader.gossip(from, call))))
    }
}
