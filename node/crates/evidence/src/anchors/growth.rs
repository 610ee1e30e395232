//! Decides which tree of this node's log is anchored next, and proves that it continues the last anchor.
//!
//! The leaves come from the database, which is not trusted. So a tree is saved and returned only if
//! it is a prefix of the tree that the writer has in memory. Its right edge is saved before its
//! tree head is proposed, so that the next proof can start from it whether or not the proposal
//! succeeds.

use std::sync::Arc;

use exequatur_audit::{Continuity, Frontier, Growth, TILE_WIDTH};
use exequatur_issuance::audit::AuditLog;
use exequatur_platform::failpoint;
use exequatur_store::{
    DatabaseLogs, Head, LEAVES_PAGE, LogId, ProofError, Store, StoreError, StoredEdge, advance,
    prove_edge,
};

/// The maximum number of records for one anchor. Their leaves have 2 MiB. If the log grew by more
/// while the federation was unreachable, several anchors follow each other.
const STEP_RECORDS_MAX: u64 = 65_536;

/// The part of a [`Sealer`](super::Sealer) that reads the database. It needs only the anchor of the ledger.
pub struct GrowthProver {
    store: Arc<dyn Store>,
    log: AuditLog,
    /// The log of `edges`.
    of: LogId,
    /// The right edges of the proposed heads, by size.
    edges: Vec<Frontier>,
    /// The maximum number of records for one anchor.
    step: u64,
}

/// The reason why no tree may be anchored.
#[derive(Debug, thiserror::Error)]
pub enum GrowthError {
    /// The rows do not lead from the anchor to the writer's head. The writer must
    /// [learn of it](AuditLog::report_contradiction).
    #[error("the audit log contradicts its anchor")]
    Contradiction,
    /// The database fails.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl GrowthProver {
    /// Creates a prover, and compares the store's log, including its newest records, with its anchor.
    ///
    /// # Errors
    /// The database fails.
    pub async fn open(
        store: Arc<dyn Store>,
        log: AuditLog,
        anchor: Option<Head>,
    ) -> Result<(Self, Continuity), StoreError> {
        let of = store.log();
        let edges = store.audit_edges(of).await?.into_iter().map(|kept| kept.edge).collect();
        let prover = Self { store, log, of, edges, step: STEP_RECORDS_MAX };
        let continuity = match prover.examine(anchor).await {
            Ok(continuity) => continuity,
            Err(GrowthError::Contradiction) => Continuity::Different,
            Err(GrowthError::Store(error)) => return Err(error),
        };
        Ok((prover, continuity))
    }

    /// Returns the next tree of the writer's log, which is that of `anchor` if the log has not grown.
    /// Returns `None` if the writer has halted, or has left the log.
    ///
    /// # Errors
    /// See [`GrowthError`].
    pub async fn next(
        &mut self,
        log: LogId,
        anchor: Option<Head>,
    ) -> Result<Option<Growth>, GrowthError> {
        // The writer has begun a new log after a loss. The edges of the old one prove nothing about
        // it.
        if log != self.of {
            self.of = log;
            self.edges.clear();
        }
        let before = self.anchored_edge(anchor).await?;
        // The writer may have halted since the anchor became due. Its head is then that of the database.
        let Some(head) = self.log.authentic_head(log) else { return Ok(None) };
        // A log only grows, so it cannot be shorter than its anchor.
        let grown = head.size.checked_sub(before.size()).ok_or(GrowthError::Contradiction)?;
        if grown == 0 {
            return Ok(Some(Growth { edge: before, proof: Vec::new() }));
        }
        let growth = before.grow(&self.leaves(before.size(), grown.min(self.step)).await?);
        let edge = &growth.edge;
        // This reads nothing unless the log has grown by more than one step.
        match prove_edge(&DatabaseLogs(self.store.as_ref()), log, edge, &head).await {
            Ok(()) => {}
            Err(ProofError::Mismatch { .. }) => return Err(GrowthError::Contradiction),
            Err(ProofError::Store(error)) => return Err(error.into()),
        }
        failpoint!("audit-edge");
        self.store.keep_audit_edge(StoredEdge::new(log, edge.clone()), before.size()).await?;
        failpoint!("audit-anchor");
        // The edge of the present anchor stays, because the proposal of the new one may fail.
        self.edges.retain(|kept| kept.size() >= before.size() && kept.size() != edge.size());
        self.edges.push(edge.clone());
        Ok(Some(growth))
    }

    /// Compares the log in the database with its anchor, and checks that the leaves after the
    /// anchor lead to the stored right edge.
    async fn examine(&self, anchor: Option<Head>) -> Result<Continuity, GrowthError> {
        let tail = self.store.audit_tail().await?;
        let anchored = anchor.map_or(0, |head| head.size);
        if tail.size() < anchored {
            return Ok(Continuity::Shorter(anchored - tail.size()));
        }
        let mut edge = self.anchored_edge(anchor).await?;
        self.extend(&mut edge, tail.size()).await?;
        Ok(if edge == tail { Continuity::Whole } else { Continuity::Different })
    }

    /// Returns the right edge of the anchored tree, or of an empty tree before the first anchor.
    async fn anchored_edge(&self, anchor: Option<Head>) -> Result<Frontier, GrowthError> {
        let Some(anchor) = anchor else { return Ok(Frontier::empty()) };
        let kept = self.edges.iter().rfind(|edge| edge.size() <= anchor.size);
        let mut edge = kept.cloned().unwrap_or_default();
        self.extend(&mut edge, anchor.size).await?;
        // The saved edges and the leaves come from the database. Only the anchored root
        // authenticates them.
        if edge.root() == anchor.root { Ok(edge) } else { Err(GrowthError::Contradiction) }
    }

    /// Adds the leaves up to a size, page by page.
    async fn extend(&self, edge: &mut Frontier, size: u64) -> Result<(), GrowthError> {
        while edge.size() < size {
            let missing = (size - edge.size()).min(LEAVES_PAGE.into());
            match self.leaves(edge.size(), missing).await {
                Ok(leaves) => leaves.into_iter().for_each(|leaf| edge.push(leaf)),
                // Retention has deleted these leaves. The hashes that remain of their tiles bridge
                // the gap.
                Err(GrowthError::Store(StoreError::Deleted { records })) => {
                    let store = self.store.as_ref();
                    let end = records.end.next_multiple_of(TILE_WIDTH);
                    match advance(&DatabaseLogs(store), store.log(), edge, end.min(size)).await {
                        Err(StoreError::Altered { .. } | StoreError::Deleted { .. }) => {
                            return Err(GrowthError::Contradiction);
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
    async fn leaves(&self, from: u64, count: u64) -> Result<Vec<[u8; 32]>, GrowthError> {
        let mut leaves: Vec<[u8; 32]> = Vec::new();
        loop {
            let there = leaves.len() as u64;
            let limit = u32::try_from(count - there).unwrap_or(LEAVES_PAGE);
            if limit == 0 {
                return Ok(leaves);
            }
            let page = match self.store.audit_leaves(from + there, limit).await {
                Err(StoreError::Altered { .. }) => Vec::new(),
                page => page?,
            };
            // The caller knows that these records exist, so a missing or altered row is a
            // contradiction and no outage.
            if page.is_empty() {
                return Err(GrowthError::Contradiction);
            }
            leaves.extend(page);
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};
    use exequatur_exchange::seal::ReaderKey;
    use exequatur_issuance::audit::{PersonalKeys, faulty::FaultyStore, open_log};
    use exequatur_platform::entropy::SystemEntropy;
    use exequatur_store::AppendItem;

    use super::*;

    /// Returns a database with 700 records, whose rows agree with its tree also if one is `changed`.
    async fn database(changed: Option<u64>) -> Arc<dyn Store> {
        let store: Arc<dyn Store> = FaultyStore::new().await;
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        let item = |seq| {
            let json = if changed == Some(seq) { b"[]" } else { b"{}" };
            AppendItem { record: Some(seal(json.to_vec(), None, &salts)), ..AppendItem::default() }
        };
        store.append(&Frontier::empty(), (0..700).map(item).collect()).await.unwrap();
        store
    }

    /// Returns a prover that reads `store`, and whose writer has the true tree.
    async fn prover_of(store: Arc<dyn Store>) -> GrowthProver {
        let entropy = Arc::new(SystemEntropy::default());
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let (log, _) = open_log(database(None).await, entropy, keys).await.unwrap();
        let (prover, _) = GrowthProver::open(store, log, None).await.unwrap();
        GrowthProver { step: 300, ..prover }
    }

    #[tokio::test]
    async fn a_long_tail_is_anchored_in_steps() {
        let mut prover = prover_of(database(None).await).await;
        let mut anchor = None;
        for size in [300, 600, 700] {
            let growth = prover.next(LogId(1), anchor).await.unwrap().unwrap();
            assert_eq!(growth.edge.size(), size);
            anchor = Some(Head::from(&growth.edge));
        }
        assert_eq!(anchor, Some(prover.log.head()));
    }

    #[tokio::test]
    async fn no_step_with_a_changed_leaf_is_saved_or_anchored() {
        let mut genuine = prover_of(database(None).await).await;
        let first = Head::from(&genuine.next(LogId(1), None).await.unwrap().unwrap().edge);
        for (changed, anchor) in [(10, None), (299, None), (400, Some(first))] {
            let store = database(Some(changed)).await;
            let next = prover_of(Arc::clone(&store)).await.next(LogId(1), anchor).await;
            assert!(matches!(next, Err(GrowthError::Contradiction)), "{changed}");
            assert!(store.audit_edges(LogId(1)).await.unwrap().is_empty());
        }
    }
}
