//! The Raft network: maps each call of openraft to a call of `peer.proto`.
//!
//! Every call has a deadline. A node that does not respond is reported as unreachable, so that
//! openraft waits before it retries. A node that refuses entries is not: the reason is recorded for
//! operators. `crate::peer` manages the connections.

mod append;
mod followers;
mod forward;
mod lane;
mod open;
mod snapshot;

use std::{sync::Arc, time::Duration};

use exequatur_ledger::membership::NodeId;
use futures_util::Stream;
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    alias::{SnapshotOf, VoteOf},
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use crate::{
    consensus::{
        RaftId, RaftMember, SnapshotFile, TypeConfig,
        convert::{
            read_append_result, read_ballot_answer, read_transfer_answer, wire_append, wire_ballot,
            wire_transfer,
        },
    },
    peer::{
        Dialer, Observations, Silence,
        transport::{BoxedConnector, PeerConnector},
    },
};
use lane::{CallError, Lane, Lanes, Purpose};

pub(crate) use followers::Followers;
pub use forward::{ForwardError, Forwarder};

/// The first pause before an unreachable node is called again. The pause doubles after each
/// failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The maximum pause, and so the maximum delay until a recovered node is noticed. A node that
/// refuses entries is called again after this time.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Connects to all other nodes.
#[derive(Debug)]
pub struct Network {
    own: NodeId,
    lanes: Arc<Lanes>,
    observations: Arc<Observations>,
    followers: Arc<Followers>,
    silence: Silence,
}

/// Connects to one node for one purpose.
#[derive(Debug)]
pub struct Connection {
    own: NodeId,
    node: NodeId,
    purpose: Purpose,
    lane: Arc<Lane>,
    /// The lane for urgent messages.
    urgent: Arc<Lane>,
    observations: Arc<Observations>,
    followers: Arc<Followers>,
}

impl Network {
    /// Creates the network of the node `own`.
    #[must_use]
    pub fn new(own: NodeId, dialer: Dialer<impl PeerConnector>) -> Self {
        let Dialer { connector, greeter, limits } = dialer;
        let dialer = Dialer { connector: BoxedConnector::new(connector), greeter, limits };
        let observations = Arc::clone(&dialer.greeter.observations);
        let silence = dialer.greeter.silence.clone();
        let lanes = Arc::new(Lanes::new(Arc::new(dialer)));
        Self { own, lanes, observations, followers: Arc::default(), silence }
    }

    /// Returns the silence that the connections with other regions obey.
    pub(crate) fn silence(&self) -> Silence {
        self.silence.clone()
    }

    /// Returns the record of followers that lag.
    pub(crate) fn followers(&self) -> Arc<Followers> {
        Arc::clone(&self.followers)
    }

    /// Returns a forwarder of proposals to the leader over the same network.
    #[must_use]
    pub fn forwarder(&self) -> Forwarder {
        Forwarder::new(Arc::clone(&self.lanes))
    }

    /// Returns this node's observations of other nodes.
    #[must_use]
    pub fn observations(&self) -> Arc<Observations> {
        Arc::clone(&self.observations)
    }

    fn connection(&self, node: NodeId, purpose: Purpose) -> Connection {
        Connection {
            own: self.own,
            node,
            purpose,
            lane: self.lanes.lane(node, purpose),
            urgent: self.lanes.lane(node, Purpose::Heartbeat),
            observations: Arc::clone(&self.observations),
            followers: Arc::clone(&self.followers),
        }
    }
}

/// Returns the time limit for the response to a heartbeat: nearly the whole interval between two
/// heartbeats. openraft sends the node no other heartbeat until the call has ended, so a timeout must
/// come before the next is due. The general limit is shorter, and would leave a distant node little time to
/// respond.
fn heartbeat_limit(option: &RPCOption) -> Duration {
    option.hard_ttl().saturating_mul(15) / 16
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, _: &RaftMember) -> Connection {
        self.connection(target.0, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: RaftId, _: &RaftMember) -> Connection {
        self.connection(target.0, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: RaftId, _: &RaftMember) -> Connection {
        self.connection(target.0, Purpose::Snapshot)
    }
}

impl Connection {
    /// Converts an error of a call to openraft's type.
    fn error<E>(&self, action: RPCTypes, error: &CallError) -> E
    where
        E: From<Timeout<TypeConfig>>
            + From<Unreachable<TypeConfig>>
            + From<NetworkError<TypeConfig>>,
    {
        let reason = error.refusal().map_or_else(|| error.to_string(), str::to_owned);
        let is_transport = matches!(error, CallError::TimedOut(_) | CallError::Refused(_));
        if is_transport && error.refusal().is_none() {
            self.observations.outages.unanswered(self.node, &reason);
        }
        self.observations.failed(self.node, reason);
        match error {
            CallError::TimedOut(timeout) => E::from(Timeout {
                action,
                id: RaftId(self.own),
                target: RaftId(self.node),
                timeout: *timeout,
            }),
            CallError::Refused(_) | CallError::Answer(_) | CallError::Read(_) => {
                let text = format!("node {}: {error}", self.node);
                if error.refusal().is_some() {
                    E::from(NetworkError::from_string(text))
                } else {
                    E::from(Unreachable::from_string(text))
                }
            }
        }
    }

    /// Does the same as [`Self::error`] for a call that sends entries or a snapshot. If the node
    /// refuses them, records the reason and waits, because openraft calls such a node again at
    /// once.
    async fn error_of_follower<E>(&self, action: RPCTypes, error: &CallError) -> E
    where
        E: From<Timeout<TypeConfig>>
            + From<Unreachable<TypeConfig>>
            + From<NetworkError<TypeConfig>>,
    {
        if let Some(reason) = error.refusal() {
            self.followers.refused(self.node, reason);
            tokio::time::sleep(PAUSE_MAX).await;
        }
        self.error(action, error)
    }

    /// Records that a node has acknowledged entries, but only as far as they are committed. The
    /// node must never lose these.
    fn acknowledged(&self, result: &AppendResult<TypeConfig>, committed: Option<u64>) {
        if let (Ok(Some(last)), Some(committed)) = (result, committed) {
            self.observations.held(self.node, last.index.min(committed));
            if last.index >= committed {
                self.followers.caught_up(self.node);
            }
        }
        self.observations.outages.answered(self.node);
        // A node that accepts heartbeats may still refuse entries.
        if self.purpose != Purpose::Heartbeat {
            self.observations.accepted(self.node);
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let failed = |error: CallError| -> RPCError<TypeConfig> {
            self.error(RPCTypes::AppendEntries, &error)
        };
        let message = wire_append(&request)
            .map_err(|error| Unreachable::from_string(format!("entry without record: {error}")))?;
        let answer = self
            .lane
            .call(heartbeat_limit(&option), async |mut client| client.append(message).await)
            .await
            .map_err(failed)?;
        let result = read_append_result(answer).map_err(|error| failed(error.into()))?;
        self.acknowledged(&result, request.leader_commit.map(|id| id.index));
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        match self.purpose {
            Purpose::Append => Box::pin(append::stream(self, input)),
            Purpose::Heartbeat | Purpose::Snapshot | Purpose::Forward | Purpose::StandIn => {
                stream_append_sequential(self, input, option)
            }
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = wire_ballot(&request);
        let failed =
            |error: CallError| -> RPCError<TypeConfig> { self.error(RPCTypes::Vote, &error) };
        let answer = self
            .urgent
            .call(option.hard_ttl(), async |mut client| client.vote(message).await)
            .await
            .map_err(failed)?;
        self.observations.accepted(self.node);
        read_ballot_answer(&answer).map_err(|error| failed(error.into()))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = wire_ballot(&request);
        let failed =
            |error: CallError| -> RPCError<TypeConfig> { self.error(RPCTypes::Vote, &error) };
        let answer = self
            .urgent
            .call(option.hard_ttl(), async |mut client| client.pre_vote(message).await)
            .await
            .map_err(failed)?;
        self.observations.accepted(self.node);
        read_ballot_answer(&answer).map_err(|error| failed(error.into()))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let connection = &*self;
        let sending = async {
            match snapshot::send(connection, vote, snapshot, option.soft_ttl()).await {
                Ok(sent) => Ok(sent),
                Err(error) => {
                    Err(connection.error_of_follower(RPCTypes::InstallSnapshot, &error).await)
                }
            }
        };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent.inspect(|_| self.observations.accepted(self.node)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = wire_transfer(&request);
        let failed = |error: CallError| -> RPCError<TypeConfig> {
            self.error(RPCTypes::TransferLeader, &error)
        };
        let answer = self
            .urgent
            .call(option.hard_ttl(), async |mut client| client.transfer_leader(message).await)
            .await
            .map_err(failed)?;
        read_transfer_answer(answer, &request).map_err(|error| failed(error.into()))
    }

    fn backoff(&self) -> Option<Backoff> {
        let double = |pause: &Duration| Some(pause.saturating_mul(2).min(PAUSE_MAX));
        Some(Backoff::new(std::iter::successors(Some(PAUSE_MIN), double)))
    }
}
