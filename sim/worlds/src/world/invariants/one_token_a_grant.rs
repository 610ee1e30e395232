//! A border grant can be used once, also by clients that did not receive the response.

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-S6",
    holds: "a border grant yields at most one token, unless a failover has lost its use",
    source: "RFC 7523 section 3",
};

/// `tokens` contains the tokens that were issued for one grant. `is_excused` is true if a failover
/// allows a second one.
pub(in super::super) fn check(tokens: &[TokenIndex], is_excused: bool) -> Option<String> {
    (tokens.len() > 1 && !is_excused)
        .then(|| format!("tokens {tokens:?} were issued for one grant"))
}
