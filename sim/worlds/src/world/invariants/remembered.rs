//! A node that starts again treats as revoked whatever it treated as revoked before, also if it
//! does not know yet that the entry is committed.

use std::sync::Arc;

use exequatur_consensus::consensus::LedgerView;
use exequatur_core::region::RegionNumber;
use exequatur_ledger::revocation::RevocationView;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C7",
    holds: "a start forgets no revocation that the node had applied",
    source: "`node/docs/internals/node.md`, start and stop",
};

/// Compares the last state before a start with the first one after it.
pub(in super::super) fn check(
    name: &str,
    region: RegionNumber,
    before: &LedgerView,
    now: &LedgerView,
) -> Option<String> {
    // If the node has applied later entries since, other revocations may have replaced some.
    if before.ledger.id() != now.ledger.id() || before.applied <= now.applied {
        return None;
    }
    let applied = |of: &LedgerView| {
        RevocationView::combine(region, &of.ledger, Arc::default(), Arc::default())
    };
    let lacking = applied(before).delta_since(&applied(now));
    let overlay = now.overlay.pending().delta();
    // The revocation of a client or a region has no keys.
    let forgotten = lacking.keys.difference(&overlay.keys).count();
    (forgotten > 0 && !overlay.everything).then(|| {
        let last = now.applied.map(|id| id.index);
        format!("{name} has forgotten {forgotten} revocations after entry {last:?}")
    })
}
