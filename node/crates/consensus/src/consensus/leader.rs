//! Sends a batch of proposals to the leader, which may be this node. The leader checks the
//! proposals with `exequatur_ledger` before it writes to the log.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_core::time::UnixTime;
use exequatur_ledger::{
    AgreeingClocks, Batch, BatchBuilder, Bearer, DatabaseClock, Proposal, Rejection, admit,
    membership::{CertifiedNode, NodeId},
};
use exequatur_platform::{clock::Clock, failpoint, sync::lock};
use openraft::{
    alias::WatchReceiverOf,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
    metrics::RaftServerMetrics,
};

use super::{
    ForwardResponse, Raft, RaftId, TypeConfig,
    admission::{Admission, RetryDelay},
    log_store::DiskSpace,
    network::{ForwardError, Forwarder},
    proposer::{Answer, BatchSubmitter, SubmitError, SubmitFuture},
    state_machine::SharedLedger,
};

/// The retry delay when the disk is full. An operator must free space.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The leader's side of a proposal.
pub(crate) struct Leader {
    raft: Raft,
    ledger: SharedLedger,
    admission: Admission,
    space: DiskSpace,
    clock: Arc<dyn Clock>,
    agreeing: Mutex<AgreeingClocks>,
}

/// Sends the batches of this node to the leader.
pub(crate) struct Router {
    leader: Arc<Leader>,
    elsewhere: Forwarder,
    own: Bearer,
    /// The time limit for a response from another node.
    patience: Duration,
}

impl Leader {
    pub(crate) fn new(
        raft: Raft,
        ledger: SharedLedger,
        space: DiskSpace,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let admission = Admission::new(Arc::clone(&clock));
        Self { raft, ledger, admission, space, clock, agreeing: Mutex::default() }
    }

    /// Returns the leader, according to this node.
    pub(crate) fn current(&self) -> Option<NodeId> {
        self.raft.server_metrics().borrow_watched().current_leader.map(|RaftId(node)| node)
    }

    /// Writes the proposals of a batch to the log, and waits until they are applied. Rejected
    /// proposals are answered immediately and not written to the log.
    pub(crate) async fn take(
        &self,
        batch: &Batch,
        bearer: Bearer,
    ) -> Result<Vec<Answer>, SubmitError> {
        if !self.space.has_room() {
            // Check this before writing anything, because a full disk would stop the node.
            return Err(SubmitError::Later(RetryDelay(FULL_RETRY)));
        }
        if self.ledger.load().ledger.id().is_none() {
            // The leader writes the genesis first. Proposals wait for it and are not rejected.
            return Err(SubmitError::Again);
        }
        let database = self.second_clock();
        if database == DatabaseClock::Unread {
            // The node reads the clock before it serves its first request.
            return Err(SubmitError::Again);
        }
        // The limits are per region, so that one region's flood does not keep out the others'
        // proposals.
        let room = self.admission.enter(bearer.region, batch.len(), batch.sealed().len());
        let _room = room.map_err(SubmitError::Later)?;
        let (mut answers, taken) = self.judge(batch, bearer, database);
        if taken.is_empty() {
            return Ok(answers.into_iter().flatten().collect());
        }
        failpoint!("leader-not-written", {
            let decided = Answer::Decided { index: 0, outcome: exequatur_ledger::Outcome::Applied };
            Ok(vec![decided; batch.len() as usize])
        });
        failpoint!("leader-write");
        let written =
            self.raft.client_write(batch_for_log(taken)).await.map_err(|e| failure(&e))?;
        failpoint!("leader-written");
        let index = written.log_id.index;
        let mut outcomes = written.data.0.into_iter();
        // The entry has only the accepted proposals, in their order, so its outcomes fill the gaps.
        for slot in answers.iter_mut().filter(|slot| slot.is_none()) {
            *slot = outcomes.next().map(|outcome| Answer::Decided { index, outcome });
        }
        Ok(answers.into_iter().flatten().collect())
    }

    /// Does the same as [`Self::take`] for a batch from another node.
    pub(crate) async fn take_from(&self, from: CertifiedNode, batch: &Batch) -> ForwardResponse {
        let bearer = Bearer { region: from.region, node: from.node };
        if let Some(database) = self.disputed_time()
            && let Some(own) = batch.proposals().find(|proposal| proposal.header.node == from.node)
        {
            lock(&self.agreeing).note(from.node, own.header.proposed_at, database);
        }
        match self.take(batch, bearer).await {
            Ok(answers) => ForwardResponse::Answered(answers),
            Err(SubmitError::Later(RetryDelay(retry_after))) => {
                ForwardResponse::Overloaded { retry_after }
            }
            Err(SubmitError::Again | SubmitError::Stopped) => {
                ForwardResponse::NotLeader { leader: self.current() }
            }
        }
    }

    /// Returns the voters that show this node's clock to be wrong, and not that of the database.
    pub(crate) fn voters_with_database(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let majority = |database| lock(&self.agreeing).majority(voters, database);
        self.disputed_time().map(majority).unwrap_or_default()
    }

    /// Returns the time of the database while this node's clock disagrees with it.
    fn disputed_time(&self) -> Option<UnixTime> {
        if self.ledger.agrees_with_database() {
            return None;
        }
        self.ledger.database_clock().at(self.clock.moment().boottime)
    }

    /// Returns the clock of the database, unless several regions keep replicated time correct.
    fn second_clock(&self) -> DatabaseClock {
        if self.ledger.load().ledger.has_one_clock() {
            self.ledger.database_clock()
        } else {
            DatabaseClock::Absent
        }
    }

    /// Returns the answers to rejected proposals, and a batch with the others.
    fn judge(
        &self,
        batch: &Batch,
        bearer: Bearer,
        database: DatabaseClock,
    ) -> (Vec<Option<Answer>>, Batch) {
        let now = self.clock.now();
        let uptime = self.clock.moment().boottime;
        let view = self.ledger.load();
        let mut checks = view.ledger.checks();
        let mut rejected = |proposal: &Proposal| {
            let judged = admit(proposal, bearer, now)
                .and_then(|()| database.admit(proposal.header.proposed_at, uptime))
                .and_then(|()| checks.check(proposal).map_err(Rejection::Objection));
            judged.err().map(Answer::Rejected)
        };
        let answers: Vec<_> = batch.proposals().map(|proposal| rejected(&proposal)).collect();
        if answers.iter().all(Option::is_none) {
            return (answers, batch.clone());
        }
        let mut taken = BatchBuilder::default();
        for (proposal, answer) in batch.proposals().zip(&answers) {
            if answer.is_none() {
                taken.push(&proposal);
            }
        }
        (answers, taken.finish())
    }
}

/// Returns the batch that the leader writes to the log. Every node trusts it to state the times of
/// proposals without a signature, so a test can let it claim others.
fn batch_for_log(batch: Batch) -> Batch {
    failpoint!("leader-lies", {
        let mut lies = BatchBuilder::default();
        for mut proposal in batch.proposals() {
            if proposal.signature.is_none() {
                let ahead = exequatur_core::time::Ttl::from_seconds(3_000);
                proposal.header.proposed_at = proposal.header.proposed_at.plus(ahead);
            }
            lies.push(&proposal);
        }
        lies.finish()
    });
    batch
}

/// Returns the error for the sender of the batch after a failed write.
const fn failure(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> SubmitError {
    match error {
        RaftError::Fatal(_) => SubmitError::Stopped,
        // This node is not or no longer the leader. The next leader may still commit the entry.
        RaftError::APIError(_) => SubmitError::Again,
    }
}

/// Waits until this node no longer considers `leader` the leader.
pub(super) async fn wait_for_leader_change(
    mut seen: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    leader: NodeId,
) {
    while seen.borrow_watched().current_leader == Some(RaftId(leader)) {
        if seen.changed().await.is_err() {
            // The node stops and reports this to the callers.
            return std::future::pending().await;
        }
    }
}

impl Router {
    pub(crate) const fn new(
        leader: Arc<Leader>,
        elsewhere: Forwarder,
        own: Bearer,
        patience: Duration,
    ) -> Self {
        Self { leader, elsewhere, own, patience }
    }
}

impl BatchSubmitter for Router {
    fn submit<'a>(&'a self, batch: &'a Batch) -> SubmitFuture<'a> {
        match self.leader.current() {
            None => Box::pin(async { Err(SubmitError::Again) }),
            Some(node) if node == self.own.node => Box::pin(self.leader.take(batch, self.own)),
            Some(node) => Box::pin(async move {
                let answer = tokio::select! {
                    biased;
                    answer = self.elsewhere.propose(node, batch, self.patience) => answer,
                    // A leader that lost power does not respond, and a new one is elected long
                    // before the time limit.
                    () = wait_for_leader_change(self.leader.raft.server_metrics(), node) => return Err(SubmitError::Again),
                };
                match answer {
                    Ok(ForwardResponse::Answered(answers)) => Ok(answers),
                    Ok(ForwardResponse::Overloaded { retry_after }) => {
                        Err(SubmitError::Later(RetryDelay(retry_after)))
                    }
                    Ok(ForwardResponse::NotLeader { .. }) => Err(SubmitError::Again),
                    Err(error @ (ForwardError::Unknown { .. } | ForwardError::Refused { .. })) => {
                        tracing::debug!(%error, "a batch has no answer yet");
                        Err(SubmitError::Again)
                    }
                }
            }),
        }
    }
}
