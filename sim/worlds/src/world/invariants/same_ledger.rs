//! Nodes that applied the same entries have equal ledgers.

use std::collections::BTreeMap;

use exequatur_consensus::consensus::LedgerView;
use exequatur_core::fixed::Digest;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C3",
    holds: "ledgers that end at the same entry are equal",
    source: "Raft (Ongaro 2014) figure 3.2, state machine safety",
};

/// `known` contains the digest of the ledger after each entry that was seen, by epoch and index.
/// `pinned` is the epoch of the node, which its ledger does not have before the genesis.
pub(in super::super) fn check(
    region: &str,
    pinned: u32,
    view: &LedgerView,
    known: &mut BTreeMap<(u32, u64), Digest>,
) -> Option<String> {
    let index = view.applied?.index;
    let digest = view.ledger.digest();
    let epoch = view.ledger.id().map_or(pinned, |id| id.epoch);
    let other = *known.entry((epoch, index)).or_insert(digest) != digest;
    other.then(|| format!("{region} has a different ledger after entry {index}"))
}
