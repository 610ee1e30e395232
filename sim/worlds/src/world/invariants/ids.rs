//! Token ids are unique, because audit records are found by them and single use is checked by them.

use std::collections::BTreeSet;

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-S4",
    holds: "no two tokens have the same id, in any region",
    source: "RFC 7519 section 4.1.7",
};

/// `seen` contains the ids of all earlier tokens.
pub(in super::super) fn check(
    index: TokenIndex,
    id: &str,
    seen: &mut BTreeSet<String>,
) -> Option<String> {
    (!seen.insert(id.to_owned())).then(|| format!("the id of token {index} was used before"))
}
