//! A region cannot revoke a token by its user if it has lost the token's record. So it ends the
//! token.

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-A6",
    holds: "a token whose record is lost becomes inactive, and is marked in its status list",
    source: "`node/docs/reference/faults.md`, promises",
};

/// `valid` contains the tokens without a record that are active or unmarked after the recovery.
pub(in super::super) fn check(valid: &[TokenIndex]) -> Option<String> {
    (!valid.is_empty()).then(|| format!("tokens {valid:?} have no record, and stay valid"))
}
