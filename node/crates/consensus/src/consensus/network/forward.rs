//! Forwards proposals and other requests to the leader.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use exequatur_ledger::{Batch, StateDigest, membership::NodeId};
use exequatur_platform::clock::every;
use futures_util::future::join_all;
use tonic::Code;

use super::lane::{CallError, Lanes, Purpose};
use crate::consensus::{
    AgreeRequest, AgreeResponse, GossipAnswer, GossipCall, MembersCheck, ProbeReply,
    ReadIndexError, StandInAnswer, StandInQuestion, VoterAnswer,
    control::ControlError,
    convert::{
        ForwardResponse,
        proto::{CheckVoterRequest, Empty, SubjectMessage, peer_client::PeerClient},
        read_check, read_done, read_forwarded, read_gossip_answer, read_probed, read_stand_in,
        read_voter_answer, wire_gossip, wire_probe, wire_proposals, wire_question, wire_successor,
    },
};

/// The interval at which closed connections are opened again.
const CONNECTED_INTERVAL: Duration = Duration::from_secs(5);

/// The time limit for a question about this region's users. It includes the setup of a connection.
const ANSWERED_WITHIN: Duration = Duration::from_secs(6);
/// The time limit for one step of a search for a person, with its erasure.
const SEARCHED_WITHIN: Duration = Duration::from_secs(40);

/// Sends requests to the leader on another node.
#[derive(Clone, Debug)]
pub struct Forwarder {
    lanes: Arc<Lanes>,
}

/// Reasons why the result of forwarded proposals is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ForwardError {
    /// The call failed or timed out, and the proposals may have been accepted. A sender that
    /// retries must expect that they were already applied.
    #[error("node {node} did not report the result of the proposals: {reason}")]
    Unknown { node: NodeId, reason: String },
    /// The proposals were not accepted, and never will be.
    #[error("node {node} does not accept the proposals: {reason}")]
    Refused { node: NodeId, reason: String },
}

impl Forwarder {
    pub(super) const fn new(lanes: Arc<Lanes>) -> Self {
        Self { lanes }
    }

    /// Sends a batch of this node's proposals to the presumed leader, and waits at most `limit`.
    ///
    /// # Errors
    /// The leader did not report the result of the proposals.
    pub async fn propose(
        &self,
        leader: NodeId,
        batch: &Batch,
        limit: Duration,
    ) -> Result<ForwardResponse, ForwardError> {
        let message = wire_proposals(batch);
        let answer = self
            .lanes
            .lane(leader, Purpose::Forward)
            .call(limit, async |mut client| client.propose(message).await)
            .await
            .and_then(|answer| Ok(read_forwarded(answer, batch.len() as usize)?));
        answer.map_err(|error| {
            let node = leader;
            let reason = error.to_string();
            let refused = matches!(
                &error,
                CallError::Refused(status) if matches!(
                    status.code(),
                    Code::InvalidArgument | Code::PermissionDenied | Code::FailedPrecondition
                )
            );
            if refused {
                ForwardError::Refused { node, reason }
            } else {
                ForwardError::Unknown { node, reason }
            }
        })
    }

    /// Asks the presumed leader for the position of the ledger, reports the position of this node,
    /// and waits at most `limit`.
    ///
    /// # Errors
    /// The leader did not respond.
    pub async fn probe(
        &self,
        leader: NodeId,
        state: Option<&StateDigest>,
        limit: Duration,
    ) -> Result<ProbeReply, ReadIndexError> {
        let message = wire_probe(state);
        let answer = self
            .lanes
            // A probe is small, and useless if it is late.
            .lane(leader, Purpose::Heartbeat)
            .call(limit, async |mut client| client.probe(message).await)
            .await
            .and_then(|answer| Ok(read_probed(&answer)?));
        answer.map_err(|error| ReadIndexError::NoAnswer { leader, reason: error.to_string() })
    }

    /// Asks a voter for the reason why it does not follow this leader or could not lead, and waits at
    /// most `limit`. With `asks_reached`, it also tries which members it reaches. Returns `None` if the
    /// voter does not answer.
    pub(crate) async fn check_voter(
        &self,
        node: NodeId,
        asks_reached: bool,
        limit: Duration,
    ) -> Option<VoterAnswer> {
        let message = CheckVoterRequest { asks_reached };
        let lane = self.lanes.lane(node, Purpose::Forward);
        let answer = lane.call(limit, async |mut client| client.check_voter(message).await).await;
        answer.ok().map(read_voter_answer)
    }

    /// Asks the presumed leader to check the members, and waits at most `limit`. Returns `None` if it
    /// does not answer, or does not lead.
    pub(crate) async fn check_members(
        &self,
        leader: NodeId,
        limit: Duration,
    ) -> Option<MembersCheck> {
        let lane = self.lanes.lane(leader, Purpose::Forward);
        let answer =
            lane.call(limit, async |mut client| client.check_members(Empty {}).await).await;
        read_check(answer.ok()?).ok()?
    }

    /// Exchanges what the ledger does not contain with another node, and waits at most `limit`.
    /// Returns `None` if the node does not answer.
    pub async fn gossip(
        &self,
        node: NodeId,
        call: &GossipCall,
        limit: Duration,
    ) -> Option<GossipAnswer> {
        let message = wire_gossip(call);
        let lane = self.lanes.lane(node, Purpose::Forward);
        match lane.call(limit, async |mut client| client.gossip(message).await).await {
            Ok(answer) => Some(read_gossip_answer(answer)),
            Err(error) => {
                tracing::debug!(%node, %error, "a node did not answer with its registrations");
                None
            }
        }
    }

    /// Keeps connections open for votes, entries and proposals. Opening one takes four round trips,
    /// which would delay an election. `others` returns the nodes that may lead or follow. Never
    /// returns.
    pub(crate) async fn stay_connected(self, others: impl Fn() -> Vec<NodeId> + Send) {
        let mut look = every(CONNECTED_INTERVAL);
        loop {
            look.tick().await;
            let lanes = others().into_iter().flat_map(|node| {
                let purposes = [Purpose::Heartbeat, Purpose::Append, Purpose::Forward];
                purposes.map(|purpose| self.lanes.lane(node, purpose))
            });
            let closed = lanes.filter(|lane| !lane.is_connected());
            join_all(closed.map(async |lane| {
                let message = wire_probe(None);
                // Unreachable nodes are tried again.
                let ask = async |mut client: PeerClient<_>| client.probe(message).await;
                lane.call(CONNECTED_INTERVAL, ask).await.is_ok()
            }))
            .await;
        }
    }

    /// Asks a node of another region about the users of this one.
    ///
    /// # Errors
    /// The node does not answer, or cannot serve these users at all.
    pub async fn stand_in(
        &self,
        node: NodeId,
        question: StandInQuestion,
    ) -> Result<StandInAnswer, ControlError> {
        let message = wire_question(&question);
        let answer = self
            .lanes
            .lane(node, Purpose::StandIn)
            .call(ANSWERED_WITHIN, async |mut client| client.stand_in(message).await)
            .await
            .and_then(|answer| Ok(read_stand_in(answer)?));
        answer.map_err(|error| {
            let reason = error.refusal().map_or_else(|| error.to_string(), str::to_owned);
            ControlError::Local(reason)
        })
    }

    /// Sends the statement of this region to a node of another one.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn agree(
        &self,
        node: NodeId,
        request: AgreeRequest,
    ) -> Result<AgreeResponse, ControlError> {
        let lane = self.lanes.lane(node, Purpose::Forward);
        let answer =
            lane.call(ANSWERED_WITHIN, async |mut client| client.agree(request).await).await;
        answer.map_err(|error| {
            ControlError::Local(error.refusal().map_or_else(|| error.to_string(), str::to_owned))
        })
    }

    /// Sends a request about a user of this region to a node of another one.
    ///
    /// # Errors
    /// The node does not answer, or refuses.
    pub async fn subject(&self, node: NodeId, json: Bytes) -> Result<Bytes, ControlError> {
        let lane = self.lanes.lane(node, Purpose::Forward);
        let request = SubjectMessage { json };
        let answer =
            lane.call(SEARCHED_WITHIN, async |mut client| client.subject(request).await).await;
        answer.map(|answer| answer.json).map_err(|error| {
            ControlError::Local(error.refusal().map_or_else(|| error.to_string(), str::to_owned))
        })
    }

    /// Asks the presumed leader to transfer leadership, and waits at most `limit`.
    ///
    /// # Errors
    /// See [`ControlError`]. If the leader does not respond, the error is `NoQuorum`.
    pub async fn hand_over(
        &self,
        leader: NodeId,
        to: Option<NodeId>,
        limit: Duration,
    ) -> Result<(), ControlError> {
        let message = wire_successor(to);
        let answer = self
            .lanes
            .lane(leader, Purpose::Forward)
            .call(limit, async |mut client| client.control(message).await)
            .await
            .and_then(|answer| Ok(read_done(answer)?));
        answer.unwrap_or_else(|error| {
            tracing::warn!(%leader, %error, "the leader did not answer the operator's request");
            Err(ControlError::NoQuorum)
        })
    }
}
