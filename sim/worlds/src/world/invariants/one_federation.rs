//! Survivors of a lost majority never continue as two federations.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C6",
    holds: "after the permanent loss of a majority, both survivors continue in one new epoch, whatever their \
            operators try first",
    source: "`node/docs/internals/ledger.md`, the next epoch",
};

/// `founded` is the number of federations that were founded, and `taking_part` the number of
/// survivors that belong to the new epoch and have a leader.
pub(in super::super) fn check(founded: usize, taking_part: usize) -> Option<String> {
    match (founded, taking_part) {
        (1, 2) => None,
        (1, _) => Some(format!("only {taking_part} of 2 survivors take part in the new epoch")),
        _ => Some(format!("the survivors founded {founded} federations")),
    }
}
