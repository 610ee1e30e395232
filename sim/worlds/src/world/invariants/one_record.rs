//! Every token that was issued has one audit record, written before the token was returned. If the
//! database has lost the record, the log says so.

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-A2",
    holds: "each token has exactly one audit record, written before the token is returned, or lies in a recorded \
            loss",
    source: "`CONTRIBUTING.md`, one request step by step",
};

/// `is_in_loss` is true if the token was issued in the interval of a loss that its region has
/// recorded.
pub(in super::super) fn check(index: TokenIndex, records: u32, is_in_loss: bool) -> Option<String> {
    (records > 1 || (records == 0 && !is_in_loss))
        .then(|| format!("token {index} has {records} records"))
}
