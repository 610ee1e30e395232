//! Anchors this node's audit log in the ledger: a signed head (C2SP tlog-checkpoint) with a
//! consistency proof, which every region checks. No record leaves the region.
//!
//! Requests do not wait for an anchor. If the log does not match its last anchor, the sealer tells
//! the writer, which knows whether it can save the missing records again. The
//! tree's right edge is saved in the database before its head is proposed, so that the next proof
//! can start from it whether or not the proposal succeeded.
//!
//! The leaves come from the database. So the sealer saves and signs a tree only if it is the beginning
//! of the one that the writer has in memory.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_audit::{Continuity, Frontier, Growth, TILE_WIDTH};
use exequatur_cluster::{
    consensus::{Answer, Consensus, ProposeError},
    identity::LedgerSignError,
};
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{LedgerId, LogName, Objection, Outcome, Rejection, TreeHead};
use exequatur_platform::{
    clock::{Clock, next_tick},
    failpoint,
};
use exequatur_store::{
    DatabaseLogs, LEAVES_PAGE, LogId, ProofError, Store, StoreError, StoredEdge, advance,
    prove_edge,
};
use tokio::time::{timeout, timeout_at};

use super::{AuditLog, sign_anchor};
use crate::keyring::Signers;

/// The maximum time that a record waits for its anchor while the federation responds.
const INTERVAL: Duration = Duration::from_secs(2);
/// The number of new records after which an anchor is created immediately.
const RECORDS_MAX: u64 = 1_000;
/// The maximum number of records for one anchor. Their leaves have 2 MiB. If the log grew by more
/// while the federation was unreachable, several anchors follow each other.
const STEP_RECORDS_MAX: u64 = 65_536;

/// The dependencies of a sealer.
pub struct SealerParts {
    /// Raft, through which logs are anchored.
    pub consensus: Arc<Consensus>,
    /// The database, which contains the leaves and the right edges.
    pub store: Arc<dyn Store>,
    /// The log.
    pub log: AuditLog,
    /// The signers. The one for audit keys signs the heads.
    pub signers: Signers,
    /// The clock of the node, whose time is in its proposals.
    pub clock: Arc<dyn Clock>,
}

/// Anchors the audit log of this node in the ledger.
pub struct Sealer {
    parts: SealerParts,
    name: LogName,
    /// The right edges of the proposed heads, by size.
    edges: Vec<Frontier>,
    /// The size of the log at the last failed attempt, or the anchored size after a successful one.
    /// The next attempt depends on the growth since then, so that a failure does not cause an
    /// immediate retry.
    tried: u64,
}

/// The reason why an attempt created no anchor.
#[derive(Debug, thiserror::Error)]
enum SealError {
    #[error("the audit log contradicts its anchor")]
    Contradiction,
    #[error("there is no audit key: create one with `exequatur keys rotate audit`")]
    NoKey,
    #[error("the ledger rejected the anchor: {0}")]
    Refused(Objection),
    #[error("the leader rejected the anchor: {0}")]
    Rejected(Rejection),
    #[error(transparent)]
    Proposal(#[from] ProposeError),
    #[error(transparent)]
    Sign(#[from] LedgerSignError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Sealer {
    /// Creates a sealer, and compares the log with its anchor in the ledger.
    pub async fn open(parts: SealerParts) -> Result<(Self, Continuity), StoreError> {
        let name = LogName { region: parts.consensus.own().region, log: parts.store.log().0 };
        let edges = parts.store.audit_edges(LogId(name.log)).await?;
        let edges = edges.into_iter().map(|kept| kept.edge).collect();
        let sealer = Self { parts, name, edges, tried: 0 };
        let continuity = match sealer.examine().await {
            Ok(continuity) => continuity,
            Err(SealError::Store(error)) => return Err(error),
            Err(_) => Continuity::Different,
        };
        Ok((sealer, continuity))
    }

    /// Anchors the log periodically. This method never returns.
    pub async fn run(mut self) -> Infallible {
        let mut logged = false;
        loop {
            self.wait().await;
            let history = self.parts.log.history();
            if history.log.0 != self.name.log {
                (self.name.log, self.edges) = (history.log.0, Vec::new());
            }
            self.tried = self.parts.log.head().size;
            if self.parts.log.halted().is_some() || self.parts.store.log() != history.log {
                continue;
            }
            match self.seal().await {
                Ok(()) => logged = false,
                Err(SealError::Contradiction) => self.parts.log.report_contradiction(history),
                // A series of failures is logged only once. Other parts of the node report a
                // missing quorum.
                Err(error) if !logged => {
                    tracing::warn!(%error,
                        "cannot anchor the audit log in the ledger: the node tries again");
                    logged = true;
                }
                Err(_) => {}
            }
        }
    }

    /// Waits until an anchor is due.
    async fn wait(&self) {
        let mut log = self.parts.log.clone();
        let grown = async {
            while log.head().size < self.tried.saturating_add(RECORDS_MAX) {
                if !log.changed().await {
                    // The writer has ended, so the log no longer grows.
                    std::future::pending::<()>().await;
                }
            }
        };
        let _early = timeout_at(next_tick(INTERVAL), grown).await;
    }

    /// Compares the log, including its newest records, with the anchored one.
    async fn examine(&self) -> Result<Continuity, SealError> {
        let tail = self.parts.store.audit_tail().await?;
        let anchored = self.anchor().map_or(0, |head| head.size);
        if tail.size() < anchored {
            return Ok(Continuity::Shorter(anchored - tail.size()));
        }
        let mut edge = self.anchored_edge().await?;
        self.extend(&mut edge, tail.size()).await?;
        Ok(if edge == tail { Continuity::Whole } else { Continuity::Different })
    }

    /// Anchors the records since the last anchor.
    async fn seal(&mut self) -> Result<(), SealError> {
        let before = self.anchored_edge().await?;
        // The writer may have halted since the anchor became due. Its head is then that of the database.
        let log = LogId(self.name.log);
        let Some(head) = self.parts.log.authentic_head(log) else { return Ok(()) };
        let grown = head.size.checked_sub(before.size()).ok_or(SealError::Contradiction)?;
        let grown = grown.min(STEP_RECORDS_MAX);
        let Some(ledger) = self.parts.consensus.ledger().id() else { return Ok(()) };
        if grown == 0 {
            if self.must_anchor_again() {
                self.propose(ledger, Growth { edge: before, proof: Vec::new() }).await?;
            }
            return Ok(());
        }
        let growth = before.grow(&self.leaves(before.size(), grown).await?);
        let edge = &growth.edge;
        // This reads nothing unless the log has grown by more than one step.
        match prove_edge(&DatabaseLogs(self.parts.store.as_ref()), log, edge, &head).await {
            Ok(()) => {}
            Err(ProofError::Mismatch { .. }) => return Err(SealError::Contradiction),
            Err(ProofError::Store(error)) => return Err(error.into()),
        }
        failpoint!("audit-edge");
        let kept = StoredEdge::new(log, edge.clone());
        self.parts.store.keep_audit_edge(kept, before.size()).await?;
        failpoint!("audit-anchor");
        self.edges.retain(|kept| kept.size() >= before.size() && kept.size() != edge.size());
        self.edges.push(edge.clone());
        self.propose(ledger, growth).await
    }

    async fn propose(
        &mut self,
        ledger: LedgerId,
        Growth { edge, proof }: Growth,
    ) -> Result<(), SealError> {
        let head = TreeHead { size: edge.size(), root: FixedBytes(edge.root()) };
        let command = sign_anchor(&self.parts.signers, ledger, self.name, head, proof).await?;
        let command = command.ok_or(SealError::NoKey)?;
        match self.parts.consensus.propose(command).await? {
            // The ledger refuses a head that does not continue the last anchor. Then this node has
            // not yet applied an anchor. If the anchor is its own, the next proof starts there. If
            // the anchor belongs to another log with this number, the log is halted.
            Answer::Decided { outcome: Outcome::Refused(objection), .. } => {
                Err(SealError::Refused(objection))
            }
            Answer::Decided { .. } => {
                failpoint!("audit-anchored");
                self.tried = edge.size();
                self.reach(edge.size()).await;
                Ok(())
            }
            // The leader makes the same check before it writes, so that case usually ends here, with
            // "the proof does not verify": after a restart, or after a proposal without an answer.
            Answer::Rejected(rejection) => Err(SealError::Rejected(rejection)),
        }
    }

    /// Waits until this node has applied an anchor of at least this size.
    async fn reach(&self, size: u64) {
        let mut published = self.parts.consensus.published();
        let there = published.wait_for(|_| self.anchor().is_some_and(|head| head.size >= size));
        let _ = timeout(INTERVAL, there).await;
    }

    /// Returns the newest anchored head that this node has applied.
    fn anchor(&self) -> Option<TreeHead> {
        self.parts.consensus.ledger().log(self.name).map(|row| row.anchor.head)
    }

    /// Returns whether the log rests on a head that witnesses do not cosign. Anchoring it again lets
    /// them.
    fn must_anchor_again(&self) -> bool {
        let now = self.parts.clock.now();
        self.parts.consensus.ledger().log(self.name).is_some_and(|row| row.must_anchor_again(now))
    }

    /// Returns the right edge of the anchored tree, or of an empty tree before the first anchor.
    async fn anchored_edge(&self) -> Result<Frontier, SealError> {
        let Some(anchor) = self.anchor() else { return Ok(Frontier::empty()) };
        let kept = self.edges.iter().rfind(|edge| edge.size() <= anchor.size);
        let mut edge = kept.cloned().unwrap_or_default();
        self.extend(&mut edge, anchor.size).await?;
        if FixedBytes(edge.root()) == anchor.root {
            Ok(edge)
        } else {
            Err(SealError::Contradiction)
        }
    }

    /// Adds the leaves up to a size, page by page.
    async fn extend(&self, edge: &mut Frontier, size: u64) -> Result<(), SealError> {
        while edge.size() < size {
            let missing = (size - edge.size()).min(LEAVES_PAGE.into());
            match self.leaves(edge.size(), missing).await {
                Ok(leaves) => leaves.into_iter().for_each(|leaf| edge.push(leaf)),
                Err(SealError::Store(StoreError::Deleted { records })) => {
                    let (store, end) =
                        (self.parts.store.as_ref(), records.end.next_multiple_of(TILE_WIDTH));
                    match advance(&DatabaseLogs(store), store.log(), edge, end.min(size)).await {
                        Err(StoreError::Altered { .. } | StoreError::Deleted { .. }) => {
                            return Err(SealError::Contradiction);
                        }
                        advanced => advanced?,
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns `count` leaves, starting with the record `from`.
    async fn leaves(&self, from: u64, count: u64) -> Result<Vec<[u8; 32]>, SealError> {
        let mut leaves: Vec<[u8; 32]> = Vec::new();
        loop {
            let there = leaves.len() as u64;
            let limit = u32::try_from(count - there).unwrap_or(LEAVES_PAGE);
            if limit == 0 {
                return Ok(leaves);
            }
            let page = match self.parts.store.audit_leaves(from + there, limit).await {
                Err(StoreError::Altered { .. }) => Vec::new(),
                page => page?,
            };
            if page.is_empty() {
                return Err(SealError::Contradiction);
            }
            leaves.extend(page);
        }
    }
}
