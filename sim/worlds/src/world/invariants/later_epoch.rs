//! A token contains the position of the ledger at which it was issued, and a revocation covers the
//! tokens before its own position. The indexes of a new ledger begin at zero, so its revocations
//! cover the tokens of the earlier ledger only if it has a later epoch.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C13",
    holds: "a ledger that is founded again has a later epoch than the earlier one",
    source: "`node/docs/reference/single-machine.md`, files",
};

pub(in super::super) fn check(earlier: u32, next: u32) -> Option<String> {
    (next <= earlier).then(|| format!("a ledger of epoch {next} follows one of epoch {earlier}"))
}
