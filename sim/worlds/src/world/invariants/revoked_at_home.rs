//! An acknowledged revocation takes effect in the home region immediately, whatever fails
//! afterwards.

use std::time::Duration;

use super::{
    super::{
        history::{Operation, is_linearizable},
        tokens::TokenIndex,
    },
    Invariant, TokenObservation,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-R1",
    holds: "after a revocation is acknowledged, the home region refuses the token, also after crashes; its \
            answers about the token are linearizable",
    source: "RFC 7009 section 2.2",
};

pub(super) fn check(said: &TokenObservation<'_>) -> Option<String> {
    let since = said.token.dead_at_home.filter(|_| said.machine == said.token.home);
    said.accepted_after(since, Duration::ZERO, "revoked there")
}

/// Checks that the answers of a token's home region are linearizable.
pub(in super::super) fn check_history(index: TokenIndex, history: &[Operation]) -> Option<String> {
    let what = match is_linearizable(history) {
        Some(true) => return None,
        Some(false) => "is not linearizable",
        None => "took too long to judge",
    };
    Some(format!("the history of token {index} {what}"))
}
