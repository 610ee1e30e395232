//! A node's handle on consensus: it proposes commands, reads the committed state and manages
//! members.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    future::Future,
    io,
    pin::Pin,
    sync::{Arc, OnceLock, Weak, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::{
    fixed::Digest,
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_keystore::Signer;
use exequatur_ledger::{
    Bearer, Command, FailoverKeyState, KeyState, KeyThumbprint, Leave, Ledger, LogId, Outcome,
    Proposal, RegionState, Rejection, Revoke, RevokeKey, RevokeRegion, SetRegionState, StateDigest,
    membership::{NodeId, RaftTiming},
};
use exequatur_platform::clock::{Clock, within};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    AgreeRequest, AgreeResponder, AgreeResponse, FederationMap, GossipCall, LeaderContact,
    LogStore, MembersCheck, ProbeReply, Raft, RaftId, ReadIndexError, Snapshots, StandInAnswer,
    StandInQuestion, StandInResponder, SubjectResponder, VoterAnswer,
    check::CheckFuture,
    control::{ActionFuture, ControlError},
    gossip::GossipFuture,
    leader::Leader,
    members::Members,
    network::Followers,
    problems::ReportedProblems,
    proposer::{Answer, ProposeError, Proposer},
    read_index::LeaderReads,
    signing::ProposalMaker,
    state_machine::{LedgerView, SharedLedger},
};
use crate::peer::{Observations, Silence};

/// The interval at which a transfer of leadership is checked.
pub(super) const LEADER_LOOK: Duration = Duration::from_millis(20);
/// The maximum time until the ledger has a new key of this region.
const KEY_PUBLISHED_MAX: Duration = Duration::from_secs(5);

/// Consensus on this node.
pub struct Consensus {
    pub(super) raft: Raft,
    pub(super) shared: SharedLedger,
    pub(super) leader: Arc<Leader>,
    pub(super) members: Members,
    pub(super) proposer: Proposer,
    pub(super) maker: ProposalMaker,
    pub(super) elsewhere: Arc<dyn RemoteNodes>,
    pub(super) reads: LeaderReads,
    pub(super) signer: Arc<dyn Signer>,
    pub(super) contact: Arc<LeaderContact>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) own: Bearer,
    pub(super) epoch: u32,
    pub(super) map: FederationMap,
    pub(super) timing: RaftTiming,
    pub(super) log: LogStore,
    pub(super) snapshots: Snapshots,
    pub(super) followers: Arc<Followers>,
    pub(super) wants_snapshot: watch::Receiver<bool>,
    pub(super) draining: watch::Sender<bool>,
    /// See [`Self::awaits_vote`].
    pub(super) awaits_vote: AtomicBool,
    pub(super) observations: Arc<Observations>,
    pub(super) silence: Silence,
    pub(super) reported: ReportedProblems,
    /// Answers the questions of other regions.
    pub(super) stands_in: OnceLock<Weak<dyn StandInResponder>>,
    pub(super) agrees: OnceLock<Weak<dyn AgreeResponder>>,
    pub(super) reports: OnceLock<crate::peer::InquiryResponder>,
    pub(super) subjects: OnceLock<Weak<dyn SubjectResponder>>,
    /// See [`ConsensusParts::place`](super::ConsensusParts::place).
    pub(super) place: watch::Receiver<Duration>,
}

/// Sends requests to another node. Most are for the leader. The futures are boxed, so that the
/// crates which await them do not compile the gRPC client again.
pub(super) trait RemoteNodes: Send + Sync {
    /// Asks the leader to transfer leadership.
    fn hand_over(&self, leader: NodeId, to: Option<NodeId>) -> ActionFuture<'_, ()>;

    /// Requests the read index from the leader.
    fn probe(&self, leader: NodeId, state: Option<StateDigest>, limit: Duration)
    -> ProbeFuture<'_>;

    /// Asks a voter for its problem, and with `asks_reached` for the members that it reaches.
    fn check_voter(
        &self,
        node: NodeId,
        asks_reached: bool,
        limit: Duration,
    ) -> CheckFuture<'_, VoterAnswer>;

    /// Asks the leader to check the members.
    fn check_members(&self, leader: NodeId, limit: Duration) -> CheckFuture<'_, MembersCheck>;

    /// Asks a node of another region about the users of this one.
    fn ask(&self, node: NodeId, question: StandInQuestion) -> ActionFuture<'_, StandInAnswer>;

    fn agree(&self, node: NodeId, request: AgreeRequest) -> ActionFuture<'_, AgreeResponse>;
    /// Sends a request about a user of this region to a node of another one.
    fn subject(&self, node: NodeId, request: Bytes) -> ActionFuture<'_, Bytes>;

    /// Exchanges what the ledger does not contain.
    fn gossip(&self, node: NodeId, call: GossipCall) -> GossipFuture<'_>;
}

/// The pending response to a probe.
pub(super) type ProbeFuture<'a> =
    Pin<Box<dyn Future<Output = Result<ProbeReply, ReadIndexError>> + Send + 'a>>;

impl Consensus {
    /// Returns the committed state that this node has applied.
    #[must_use]
    pub fn ledger(&self) -> Ledger {
        self.shared.load().ledger.clone()
    }

    /// Returns the same state as [`Self::ledger`], with its position and the revocations that are
    /// not committed yet.
    #[must_use]
    pub fn view(&self) -> Arc<LedgerView> {
        self.shared.load()
    }

    /// Returns a receiver for the position of the published state. It changes after the new state
    /// becomes readable.
    #[must_use]
    pub fn published(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.applied()
    }

    /// Returns a handle for the published state, for code that reads it on each request.
    #[must_use]
    pub fn shared(&self) -> SharedLedger {
        self.shared.clone()
    }

    /// Returns this node and its region.
    #[must_use]
    pub const fn own(&self) -> Bearer {
        self.own
    }

    /// Returns the epoch of the federation that the node belongs to.
    #[must_use]
    pub const fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Returns true if this node is the leader, as far as it knows.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leader.current() == Some(self.own.node)
    }

    /// Returns the leader if it is reachable. A leader on another node must have sent a message
    /// within two election timeouts. If this node leads, a quorum must have responded within that
    /// time.
    #[must_use]
    pub fn present_leader(&self) -> Option<NodeId> {
        let leader = self.leader.current()?;
        if leader != self.own.node {
            return self.contact.present().filter(|heard| *heard == leader);
        }
        self.contact.leads_here(&self.raft).then_some(leader)
    }

    /// Returns the longest time without a leader after the loss of one.
    #[must_use]
    pub const fn failover_max(&self) -> Duration {
        self.timing.failover_max
    }

    /// Returns the latest time that this region has reported to the ledger, or `None` before the
    /// genesis.
    pub(super) fn reported_at(&self) -> Option<UnixTime> {
        self.ledger().region(self.own.region).map(|row| row.latest)
    }

    /// Proposes a command in the name of this region, and waits until the leader has applied it.
    ///
    /// # Errors
    /// See [`ProposeError`]. A refusal by the ledger is not an error, but an answer.
    pub async fn propose(&self, command: Command) -> Result<Answer, ProposeError> {
        self.refuse_while_draining()?;
        let proposal = self.maker.make(command, self.level()).await?;
        let answers = self.proposer.propose(vec![proposal]).await?;
        answers.first().copied().ok_or(ProposeError::NoQuorum)
    }

    /// Proposes many revocations, and returns one answer for each, in the same order. Simultaneous
    /// proposals share log entries. The region's identity key signs lifts: if it cannot, nothing is
    /// proposed.
    pub async fn revoke_many(
        &self,
        revocations: impl IntoIterator<Item = Revoke>,
    ) -> Result<Vec<Answer>, ProposeError> {
        self.refuse_while_draining()?;
        let commands: Vec<Command> = revocations.into_iter().map(Command::Revoke).collect();
        let level = self.level();
        let mut proposals = Vec::with_capacity(commands.len());
        for command in commands {
            proposals.push(self.maker.make(command, level).await?);
        }
        self.proposer.propose(proposals).await
    }

    /// Returns the proposals that this node would make for these revocations, except for lifts.
    #[must_use]
    pub fn draft(&self, revocations: impl IntoIterator<Item = Revoke>) -> Vec<Proposal> {
        self.maker.unsigned(revocations.into_iter().map(Command::Revoke), self.level())
    }

    fn refuse_while_draining(&self) -> Result<(), ProposeError> {
        if self.is_draining() { Err(ProposeError::Stopped) } else { Ok(()) }
    }

    /// Removes a node permanently. The removal of another region's node needs the requests of two
    /// other regions. If it leaves two regions, `deciding` must name the one that gets all votes.
    pub async fn remove(
        &self,
        node: NodeId,
        deciding: Option<&RegionId>,
    ) -> Result<(), ControlError> {
        // Without a leader, this node may lack members, and no change of the voters ends.
        let explained =
            |error| if self.present_leader().is_some() { error } else { ControlError::NoQuorum };
        if self.ledger().member(node).is_none() {
            return Err(explained(ControlError::Unknown(node)));
        }
        if self.members.voters().map_err(explained)?.iter().eq([&node]) {
            return Err(ControlError::VoterRules(format!(
                "node {node} is the only voter: start machines of its region until three of them \
                 vote, and remove it then"
            )));
        }
        // The deciding region must lead before the removal, because the leader gives all votes to
        // its own region once two regions remain.
        self.prepare_last_two(node, deciding).await.map_err(explained)?;
        self.decide(Command::Leave(Leave { node })).await?;
        // A repeated request of the same region still waits for another region.
        if self.ledger().member(node).is_some() { Err(ControlError::Pending) } else { Ok(()) }
    }

    /// Revokes everything that a region has issued. For another region, this takes effect once two
    /// other regions have requested it.
    pub async fn revoke_region(&self, region: RegionNumber) -> Result<(), ControlError> {
        self.decide(Command::RevokeRegion(RevokeRegion { region })).await?;
        // A repeated request of the same region still waits for another region.
        let ended = self.ledger().region(region).is_some_and(|row| row.revoked);
        if ended || region == self.own.region { Ok(()) } else { Err(ControlError::Pending) }
    }

    /// Lets no region serve the users of one that is out of service, and closes the window of its failover
    /// keys. For another region, this takes effect once two other regions have requested it.
    pub async fn end_stand_in(&self, region: RegionNumber) -> Result<(), ControlError> {
        exequatur_platform::failpoint!("stand-in-not-ended", Ok(()));
        let has_stand_in =
            || self.ledger().region(region).is_some_and(|row| row.stand_in.is_some());
        if has_stand_in() {
            let change = SetRegionState { region, state: RegionState::Evacuated, stand_in: None };
            self.decide(Command::SetRegionState(change)).await?;
        }
        // A repeated request of the same region still waits for another region.
        if has_stand_in() {
            return Err(ControlError::Pending);
        }
        // The ledger has closed the windows of a region that is out of service. A region that has
        // just returned closes them itself.
        let listed: Vec<RevokeKey> = {
            let ledger = self.ledger();
            let keys = ledger.failover_keys_of(region).filter(|_| region == self.own.region);
            let listed = keys.filter(|key| key.is_listed(self.clock.now()));
            listed.map(|key| RevokeKey { region: key.stand_in, kid: key.kid }).collect()
        };
        for key in listed {
            self.decide(Command::RevokeKey(key)).await?;
        }
        Ok(())
    }

    /// Revokes a key, and with it everything that it signed. For a key of another region, this
    /// takes effect once two other regions have requested it. A failover key belongs to the stand-in,
    /// but the region that it signs for may revoke it alone too.
    pub async fn revoke_key(
        &self,
        region: RegionNumber,
        kid: KeyThumbprint,
    ) -> Result<(), ControlError> {
        // `None` stands for a key that the ledger lacks.
        let is_revoked = || {
            let ledger = self.ledger();
            let own = ledger.key(region, kid).map(|row| matches!(row.state, KeyState::Revoked(_)));
            own.or_else(|| {
                let state = ledger.failover_key(region, kid)?.state;
                Some(matches!(state, FailoverKeyState::Revoked(_)))
            })
        };
        if region == self.own.region {
            // The region signs with a new key a moment before the ledger has it.
            let mut applied = self.shared.applied();
            let has_key = async { applied.wait_for(|_| is_revoked().is_some()).await.is_ok() };
            let _ = within(KEY_PUBLISHED_MAX, has_key).await;
        }
        self.decide(Command::RevokeKey(RevokeKey { region, kid })).await?;
        let ended = is_revoked() == Some(true);
        if ended || region == self.own.region { Ok(()) } else { Err(ControlError::Pending) }
    }

    /// Transfers leadership to this voter, or to the one with the most recent log.
    pub async fn hand_over(&self, to: Option<NodeId>) -> Result<(), ControlError> {
        match self.leader.current() {
            Some(node) if node == self.own.node => self.hand_over_from_here(to).await,
            Some(node) => self.elsewhere.hand_over(node, to).await,
            None => Err(ControlError::NotLeader { leader: None }),
        }
    }

    /// Prepares this node to stop: it makes no more proposals and gives up leadership. The only voter
    /// continues to lead, because no other node can.
    ///
    /// # Errors
    /// No other voter takes over leadership.
    pub async fn drain(&self) -> Result<(), ControlError> {
        self.draining.send_replace(true);
        let is_only_voter =
            || self.members.voters().is_ok_and(|voters| voters.iter().eq([&self.own.node]));
        if !self.leads() || is_only_voter() {
            return Ok(());
        }
        self.hand_over_from_here(None).await
    }

    /// Returns true if the node was drained.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Returns a receiver for whether the node was drained. Only a restart ends the drain.
    #[must_use]
    pub fn draining(&self) -> watch::Receiver<bool> {
        self.draining.subscribe()
    }

    pub(super) async fn hand_over_from_here(&self, to: Option<NodeId>) -> Result<(), ControlError> {
        let voters = self.members.voters()?;
        let successor = match to {
            Some(node) if node == self.own.node => return Ok(()),
            Some(node) if voters.contains(&node) => self.able_successor([node].into()).await?,
            Some(node) if self.ledger().member(node).is_some() => {
                return Err(ControlError::VoterRules(format!(
                    "node {node} has no vote, so it cannot lead: choose one of the voters that \
                     `exequatur status` lists"
                )));
            }
            Some(node) => return Err(ControlError::Unknown(node)),
            None if voters.iter().eq([&self.own.node]) => {
                let text = "this node is the only voter, so no other node can lead: see `exequatur status`";
                return Err(ControlError::VoterRules(text.to_owned()));
            }
            None => self.able_successor(voters).await?,
        };
        let fatal = |error: openraft::errors::Fatal<super::TypeConfig>| {
            ControlError::Local(error.to_string())
        };
        self.raft.trigger().transfer_leader(RaftId(successor)).await.map_err(fatal)?;
        let deadline = Instant::now() + self.timing.failover_max;
        while Instant::now() < deadline {
            match self.leader.current() {
                Some(node) if node != self.own.node => return Ok(()),
                _ => sleep(LEADER_LOOK).await,
            }
        }
        Err(ControlError::NoQuorum)
    }

    /// Returns the other voter with the most recent log. Among equals, the rank of the region decides.
    pub(super) fn successor(&self, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        let metrics = self.raft.data_metrics().borrow_watched().clone();
        let matched = |node: &NodeId| {
            let id = metrics.replication.as_ref()?.get(&RaftId(*node))?.as_ref()?;
            Some(id.index)
        };
        let others = voters.iter().copied().filter(|node| *node != self.own.node);
        others.max_by_key(|node| (matched(node), self.rank(*node)))
    }

    /// Creates a snapshot if one is due, and purges the log entries that the second newest snapshot
    /// contains.
    pub(super) async fn compact(&self) {
        if *self.wants_snapshot.borrow() || self.snapshots.is_newest_suspect() {
            // A fault in consensus appears in its state, and the snapshot is requested again.
            let _ = self.raft.trigger().snapshot().await;
        }
        let purged = self.raft.data_metrics().borrow_watched().purged;
        let purgeable = *self.snapshots.purgeable().borrow();
        if let Some(upto) = purgeable
            && purged.is_none_or(|purged| purged.index < upto.index)
        {
            let _ = self.raft.trigger().purge_log(upto.index).await;
        }
    }

    /// Creates a snapshot immediately.
    ///
    /// # Errors
    /// Consensus has stopped.
    pub async fn snapshot(&self) -> Result<(), ControlError> {
        let asked = self.raft.trigger().snapshot().await;
        asked.map_err(|error| ControlError::Local(error.to_string()))
    }

    /// Keeps the rollback guards up to date with the position of the log, and reports those that
    /// fall behind. `lacks_vote` returns the rollback guard that lacks the last vote, and the
    /// reason. Never returns.
    pub async fn keep_rollback_guard(&self, lacks_vote: impl Fn() -> Option<String>) -> Infallible {
        let updated = |updated: &io::Result<()>| {
            let problem = match updated {
                Ok(()) => lacks_vote()
                    .map(|cause| format!("a rollback guard lacks the last vote: {cause}")),
                Err(error) => Some(format!("a rollback guard falls behind the Raft log: {error}")),
            };
            self.report("guard", problem);
        };
        self.log.keep_rollback_guard(updated).await
    }

    /// Stops consensus and closes the log. Acknowledged entries are already durable.
    pub async fn stop(&self) {
        self.draining.send_replace(true);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        if let Err(error) = self.log.close().await {
            tracing::warn!(%error, "the log was not closed cleanly");
        }
    }

    /// Returns the reason why consensus has stopped, or `None` if it is running.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        metrics.running_state.err().map(|fatal| fatal.to_string())
    }

    /// Proposes a command, and waits until this node has applied it.
    ///
    /// # Errors
    /// [`ControlError::Pending`] if the command waits for a second region, or the reason why it has
    /// no effect. After [`ControlError::NoQuorum`] it may still take effect.
    pub async fn decide(&self, command: Command) -> Result<(), ControlError> {
        match self.propose(command).await {
            Ok(Answer::Decided {
                outcome: outcome @ (Outcome::Applied | Outcome::Duplicate | Outcome::Pending),
                index,
            }) => {
                // The answer says only that the leader has applied the command. Callers read this
                // node's ledger next, which may be behind.
                let mut applied = self.published();
                let here = async {
                    let has = applied.wait_for(|last| last.is_some_and(|last| last.index >= index));
                    has.await.is_ok()
                };
                match within(self.timing.failover_max, here).await {
                    Ok(true) if outcome == Outcome::Pending => Err(ControlError::Pending),
                    Ok(true) => Ok(()),
                    Ok(false) | Err(_) => Err(ControlError::NoQuorum),
                }
            }
            Ok(
                Answer::Decided { outcome: Outcome::Refused(objection), .. }
                | Answer::Rejected(Rejection::Objection(objection)),
            ) => Err(ControlError::Refused(objection)),
            Ok(Answer::Rejected(rejection)) => Err(ControlError::Local(rejection.to_string())),
            Err(ProposeError::NoQuorum) => Err(ControlError::NoQuorum),
            Err(ProposeError::Overloaded(_)) => Err(ControlError::Overloaded),
            Err(error) => Err(ControlError::Local(error.to_string())),
        }
    }

    /// Returns the SHA-256 of the genesis that this node has pinned.
    #[must_use]
    pub fn genesis(&self) -> Digest {
        self.ledger().genesis()
    }
}
