//! A node that outlives a failover of its database saves the lost records again. Without this
//! check, a region that records every failover as a loss would pass.

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-A5",
    holds: "a failover of the database loses a record only if the node that wrote it dies before it can save it \
            again",
    source: "`node/docs/reference/faults.md`, promises",
};

/// `may_be_lost` is true if the database has lost the token's commit, and its node died.
pub(in super::super) fn check(
    index: TokenIndex,
    records: u32,
    may_be_lost: bool,
) -> Option<String> {
    (records == 0 && !may_be_lost)
        .then(|| format!("the record of token {index} is lost, although its node could save it"))
}
