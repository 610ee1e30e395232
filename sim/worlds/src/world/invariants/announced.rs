//! The ledger knows which rules each node can apply, so that no node meets an entry that it cannot
//! apply.

use exequatur_consensus::{consensus::Consensus, identity::build};
use exequatur_ledger::membership::LEVELS;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C10",
    holds: "the ledger has the feature levels and the version of each running node",
    source: "`node/docs/internals/ledger.md`, feature levels",
};

pub(in super::super) fn check(region: &str, consensus: &Consensus) -> Option<String> {
    let node = consensus.own().node;
    let missing = consensus.ledger().renewed_description(node, LEVELS, build());
    missing.map(|_| format!("the ledger has another version of the node of {region}"))
}
