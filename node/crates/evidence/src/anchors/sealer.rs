//! Anchors this node's audit log in the ledger: a signed tree head (C2SP tlog-checkpoint) with a
//! consistency proof, which every region checks. No record leaves the region.
//!
//! Requests do not wait for an anchor. If the log does not match its last anchor, the sealer tells
//! the writer, which knows whether it can save the missing records again. A [`GrowthProver`] decides
//! which tree may be signed.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_audit::{Continuity, Growth};
use exequatur_consensus::consensus::Consensus;
use exequatur_core::fixed::FixedBytes;
use exequatur_issuance::{audit::AuditLog, keyring::Signers};
use exequatur_ledger::{LedgerId, LogName, TreeHead};
use exequatur_platform::{
    clock::{Clock, next_tick},
    failpoint,
};
use exequatur_store::{Head, LogId, Store, StoreError};
use tokio::time::{timeout, timeout_at};

use super::{AnchorError, GrowthError, GrowthProver, require_anchored, sign_anchor};

/// The maximum time that a record waits for its anchor while the federation responds.
const INTERVAL: Duration = Duration::from_secs(2);
/// The number of new records after which an anchor is created immediately.
const RECORDS_MAX: u64 = 1_000;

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
    prover: GrowthProver,
    /// The size of the log at the last failed attempt, or the anchored size after a successful one.
    /// The next attempt depends on the growth since then, so that a failure does not cause an
    /// immediate retry.
    tried: u64,
}

/// The reason why an attempt created no anchor.
#[derive(Debug, thiserror::Error)]
enum SealError {
    #[error(transparent)]
    Anchor(#[from] AnchorError),
    #[error(transparent)]
    Growth(#[from] GrowthError),
}

impl Sealer {
    /// Creates a sealer, and compares the log with its anchor in the ledger.
    pub async fn open(parts: SealerParts) -> Result<(Self, Continuity), StoreError> {
        let name = LogName { region: parts.consensus.own().region, log: parts.store.log().0 };
        let anchor = anchor_of(&parts.consensus, name);
        let (prover, continuity) =
            GrowthProver::open(Arc::clone(&parts.store), parts.log.clone(), anchor).await?;
        Ok((Self { parts, name, prover, tried: 0 }, continuity))
    }

    /// Anchors the log periodically. This method never returns.
    pub async fn run(mut self) -> Infallible {
        let mut logged = false;
        loop {
            self.wait().await;
            let history = self.parts.log.history();
            self.name.log = history.log.0;
            self.tried = self.parts.log.head().size;
            // A halted log may have records that no node has written, which the audit key must not
            // sign. While the writer changes to a new log, the store and the history name different
            // ones.
            if self.parts.log.halted().is_some() || self.parts.store.log() != history.log {
                continue;
            }
            match self.seal().await {
                Ok(()) => logged = false,
                Err(SealError::Growth(GrowthError::Contradiction)) => {
                    self.parts.log.report_contradiction(history);
                }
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
        // A timeout is the usual end of the wait.
        let _ = timeout_at(next_tick(INTERVAL), grown).await;
    }

    /// Anchors the records since the last anchor.
    async fn seal(&mut self) -> Result<(), SealError> {
        let Some(ledger) = self.parts.consensus.ledger().id() else { return Ok(()) };
        let anchor = self.anchor();
        let Some(growth) = self.prover.next(LogId(self.name.log), anchor).await? else {
            return Ok(());
        };
        let has_grown = growth.edge.size() > anchor.map_or(0, |head| head.size);
        if has_grown || self.must_anchor_again() {
            self.propose(ledger, growth).await?;
        }
        Ok(())
    }

    async fn propose(
        &mut self,
        ledger: LedgerId,
        Growth { edge, proof }: Growth,
    ) -> Result<(), AnchorError> {
        let head = TreeHead { size: edge.size(), root: FixedBytes(edge.root()) };
        let command = sign_anchor(&self.parts.signers, ledger, self.name, head, proof).await?;
        require_anchored(&self.parts.consensus.propose(command.ok_or(AnchorError::NoKey)?).await?)?;
        failpoint!("audit-anchored");
        self.tried = edge.size();
        // The next proof starts at the anchor that this node has applied, so that must be the new one.
        self.reach(edge.size()).await;
        Ok(())
    }

    /// Waits until this node has applied an anchor of at least this size.
    async fn reach(&self, size: u64) {
        let mut published = self.parts.consensus.published();
        let there = published.wait_for(|_| self.anchor().is_some_and(|head| head.size >= size));
        // After a timeout, the next proof may be refused, and is then made again.
        let _ = timeout(INTERVAL, there).await;
    }

    /// Returns the newest anchored head that this node has applied.
    fn anchor(&self) -> Option<Head> {
        anchor_of(&self.parts.consensus, self.name)
    }

    /// Returns whether the log's last anchor is a tree head that witnesses do not cosign. Anchoring
    /// it again lets them cosign it.
    fn must_anchor_again(&self) -> bool {
        let now = self.parts.clock.now();
        self.parts.consensus.ledger().log(self.name).is_some_and(|row| row.must_anchor_again(now))
    }
}

fn anchor_of(consensus: &Consensus, name: LogName) -> Option<Head> {
    let head = consensus.ledger().log(name).map(|row| row.anchor.head)?;
    Some(Head::from(head))
}
