//! An audit log cannot be changed afterwards: every region's ledger contains its anchors.

use exequatur_consensus::consensus::Consensus;
use exequatur_ledger::LogName;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-A3",
    holds: "each audit log matches its anchors in every region's ledger, unless its loss is recorded",
    source: "RFC 6962 section 2.1.2",
};

/// `roots` contains the root of the log at each size, from 0 on.
pub(in super::super) fn check(
    region: &str,
    log: LogName,
    roots: &[[u8; 32]],
    consensus: &Consensus,
) -> Option<String> {
    let ledger = consensus.ledger();
    let head = ledger.log(log)?.anchor.head;
    let size = usize::try_from(head.size).unwrap_or(usize::MAX);
    (roots.get(size) != Some(head.root.bytes()))
        .then(|| format!("{region}'s audit log does not match its anchor"))
}
