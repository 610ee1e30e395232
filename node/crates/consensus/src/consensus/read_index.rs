//! Raft's read index: the position of the ledger according to a leader that a quorum has just
//! confirmed. Leases are not used, because they rely on clocks, and a leader that was suspended
//! would still trust its own lease.
//!
//! A request waits for the leader's next regular heartbeat, and costs no messages of its own.
//! openraft counts only responses to heartbeats and entries that were sent after the request
//! arrived.

use std::{collections::BTreeSet, future::Future, pin::Pin, sync::Mutex, time::Duration};

use exequatur_core::fixed::Digest;
use exequatur_ledger::{
    Agreement, DigestVerdict, StateDigest,
    membership::{NodeId, voters::all_voters},
};
use exequatur_platform::{failpoint, sync::lock};
use openraft::{
    LinearizerOption,
    async_runtime::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use tokio::time::timeout;

use super::{
    Consensus, ProbeConfirmation, ProbeReply, Raft, RaftId, convert::from_vote,
    state_machine::SharedLedger,
};

/// The time for which the only voter waits for the region's database before it answers another
/// node. The database is read several times in it.
const PLACED_MAX: Duration = Duration::from_secs(2);

/// Reasons why the position of the ledger is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ReadIndexError {
    /// No leader is known, or the known node no longer leads.
    #[error("no leader is known")]
    NoLeader,
    #[error("the leader, node {leader}, does not answer: {reason}")]
    NoAnswer { leader: NodeId, reason: String },
    #[error("the leader, node {leader}, cannot reach a quorum")]
    NoQuorum { leader: NodeId },
}

/// The pending result of a request for the read index.
pub type ReadingIndex<'a> =
    Pin<Box<dyn Future<Output = Result<ProbeConfirmation, ReadIndexError>> + Send + 'a>>;

/// Requests the read index from the leader.
pub trait ReadsIndex: Send + Sync {
    /// Requests the read index now, reports the position of this node, and waits at most `limit`.
    fn read_index(&self, limit: Duration) -> ReadingIndex<'_>;
}

/// Serves requests for the read index on the leader.
pub(super) struct LeaderReads {
    raft: Raft,
    ledger: SharedLedger,
    /// The comparison results of one term. A leader's ledger is not replaced while it leads, so the
    /// results remain valid in that time.
    comparisons: Mutex<(u64, Agreement)>,
}

impl LeaderReads {
    pub(super) fn new(raft: Raft, ledger: SharedLedger) -> Self {
        Self { raft, ledger, comparisons: Mutex::default() }
    }

    /// Responds to a probe from a node whose ledger has this state.
    pub(super) async fn probed(
        &self,
        node: NodeId,
        own: NodeId,
        state: Option<&StateDigest>,
    ) -> ProbeReply {
        failpoint!("probe-without-quorum", {
            let read_index = self.ledger.load().applied.map_or(0, |id| id.index);
            ProbeReply::Confirmed(ProbeConfirmation { read_index, verdict: DigestVerdict::Same })
        });
        // A lease of zero makes openraft confirm the leadership with a quorum for every request.
        let at_next_heartbeat = LinearizerOption::new(Some(Duration::ZERO), false);
        let (id, _) = match self.raft.get_read_log_id(at_next_heartbeat).await {
            Ok(read) => read,
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                return ProbeReply::NotLeader { leader: forward.leader_id.map(|RaftId(id)| id) };
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                return ProbeReply::NoQuorum;
            }
            Err(RaftError::Fatal(_)) => return ProbeReply::NotLeader { leader: None },
        };
        let verdict = self.compare(node, own, state);
        if matches!(verdict, DigestVerdict::Differs | DigestVerdict::Minority { .. }) {
            tracing::error!(%node, ?state, ?verdict, "the ledgers of nodes differ (I-C3)");
        }
        ProbeReply::Confirmed(ProbeConfirmation { read_index: id.log_id().index, verdict })
    }

    fn compare(&self, node: NodeId, own: NodeId, state: Option<&StateDigest>) -> DigestVerdict {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let membership = metrics.membership_config;
        let voters: BTreeSet<NodeId> = membership.voter_ids().map(|RaftId(id)| id).collect();
        let mut comparisons = lock(&self.comparisons);
        let term = from_vote(&metrics.vote).term;
        if comparisons.0 != term {
            *comparisons = (term, Agreement::default());
        }
        if node == own {
            return comparisons.1.verdict_of_leader(own, &voters);
        }
        if let Some(state) = state {
            let here: Option<Digest> = self.ledger.digest_at(state.index);
            comparisons.1.note(node, state, here);
        }
        comparisons.1.verdict(node, own, &voters)
    }
}

impl ReadsIndex for Consensus {
    fn read_index(&self, limit: Duration) -> ReadingIndex<'_> {
        Box::pin(async move {
            failpoint!("view-confirms-itself", {
                let read_index = self.view().applied.map_or(0, |id| id.index);
                Ok(ProbeConfirmation { read_index, verdict: DigestVerdict::Same })
            });
            let asked = self.clock.monotonic();
            let leader = self.leader.current().ok_or(ReadIndexError::NoLeader)?;
            let state = self.state_digest();
            let probed = if leader == self.own.node {
                self.reads.probed(leader, leader, state.as_ref()).await
            } else {
                self.elsewhere.probe(leader, state, limit).await?
            };
            match probed {
                ProbeReply::Confirmed(confirmation) => {
                    self.placed(asked).await;
                    Ok(confirmation)
                }
                ProbeReply::NotLeader { .. } => Err(ReadIndexError::NoLeader),
                ProbeReply::NoQuorum => Err(ReadIndexError::NoQuorum { leader }),
            }
        })
    }
}

impl Consensus {
    /// Responds to a probe from another node.
    pub(super) async fn probed(&self, from: NodeId, state: Option<&StateDigest>) -> ProbeReply {
        let asked = self.clock.monotonic();
        let probed = self.reads.probed(from, self.own.node, state).await;
        let is_confirmed = matches!(probed, ProbeReply::Confirmed(_));
        if is_confirmed && timeout(PLACED_MAX, self.placed(asked)).await.is_err() {
            return ProbeReply::NoQuorum;
        }
        probed
    }

    /// Waits until the region's database confirms, later than `asked`, that this node still belongs
    /// to its region. Only a ledger with one voter needs this: that voter confirms its view itself,
    /// so after a pause it would not notice that the region has continued without it.
    async fn placed(&self, asked: Duration) {
        failpoint!("probe-without-place", ());
        let mut place = self.place.clone();
        if all_voters(&self.view().membership).len() > 1 {
            return;
        }
        if place.wait_for(|at| *at > asked).await.is_err() {
            // The node stops.
            std::future::pending::<()>().await;
        }
    }

    /// Returns the position and digest of this node's ledger, or `None` before the first entry.
    fn state_digest(&self) -> Option<StateDigest> {
        let view = self.view();
        let applied = view.applied?;
        Some(StateDigest { index: applied.index, digest: view.ledger.digest() })
    }
}
