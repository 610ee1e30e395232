//! The ledger position that a new token contains as its time of issue.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use exequatur_consensus::consensus::Consensus;
use exequatur_ledger::{LedgerId, LedgerPosition, LogId};
use exequatur_platform::failpoint;

/// The source of `position` in new tokens: the position up to which this node has applied the
/// ledger.
#[derive(Clone, Default)]
pub struct IssuedAt {
    consensus: Option<Arc<Consensus>>,
    /// True if all positions are zero.
    is_constant: Arc<AtomicBool>,
}

impl IssuedAt {
    /// Creates the source for a node.
    #[must_use]
    pub fn new(consensus: Arc<Consensus>) -> Self {
        Self { consensus: Some(consensus), is_constant: Arc::default() }
    }

    /// Makes all positions zero, so that the tokens of a test issuer repeat. Every revocation of a
    /// user or client then also covers later tokens, so only single tokens may be revoked.
    pub fn make_constant(&self) {
        self.is_constant.store(true, Ordering::Relaxed);
    }

    /// Returns the current position, or zeros before the ledger exists.
    /// Read it before the revocations that decide a request. A revocation that arrives in between
    /// then has a later position than the token, and so applies to it.
    #[must_use]
    pub fn now(&self) -> LedgerPosition {
        failpoint!("born-later", LedgerPosition { epoch: u32::MAX, index: u64::MAX });
        if self.is_constant.load(Ordering::Relaxed) {
            return LedgerPosition::default();
        }
        let Some(consensus) = &self.consensus else { return LedgerPosition::default() };
        let view = consensus.view();
        position(view.ledger.id(), view.applied)
    }
}

fn position(ledger: Option<LedgerId>, applied: Option<LogId>) -> LedgerPosition {
    match (ledger, applied) {
        (Some(ledger), Some(applied)) => {
            LedgerPosition { epoch: ledger.epoch, index: applied.index }
        }
        // Every later revocation has a higher position.
        _ => LedgerPosition::default(),
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;
    use exequatur_ledger::membership::NodeId;

    use super::*;

    #[test]
    fn issue_position_is_the_last_applied_entry() {
        let ledger = LedgerId { cluster: FixedBytes([1; 16]), epoch: 3 };
        let applied = LogId { term: 9, leader: NodeId::new(1).unwrap(), index: 41 };
        assert_eq!(position(Some(ledger), Some(applied)), LedgerPosition { epoch: 3, index: 41 });
        // Entries before the genesis entry, and none.
        assert_eq!(position(None, Some(applied)), LedgerPosition::default());
        assert_eq!(position(Some(ledger), None), LedgerPosition::default());
        assert_eq!(IssuedAt::default().now(), LedgerPosition::default());
    }
}
