//! A node deletes only what has ended by its own clock and by replicated time, since either may be
//! wrong.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-T1",
    holds: "no region deletes a row of its database before its end, whatever time a leader claims",
    source: "`node/docs/internals/ledger.md`, time",
};

/// `early` is the number of rows that were deleted before their end.
pub(in super::super) fn check(region: &str, early: usize) -> Option<String> {
    (early > 0).then(|| format!("{region} has deleted {early} rows before their end"))
}
