//! Services that verify offline read only status lists. A mark in a list is permanent, and every
//! revoked token is marked eventually.

use std::time::Duration;

use super::{
    super::tokens::{Token, TokenIndex},
    Invariant,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-R4",
    holds: "a token that is marked in its region's status list stays marked, and every revoked token is \
            marked eventually",
    source: "Token Status List, draft -21, section 7.1",
};

/// `marked` is the token's status in a list that was requested at `asked`.
pub(in super::super) fn check(
    index: TokenIndex,
    token: &Token,
    marked: bool,
    asked: Duration,
) -> Option<String> {
    let since = token.listed.filter(|since| !marked && *since < asked)?;
    Some(format!(
        "token {index} was marked in its status list at {since:?}, but is valid in the list of {asked:?}"
    ))
}

/// `unmarked` contains the revoked tokens that no status list has marked.
pub(in super::super) fn check_rest(region: usize, unmarked: &[TokenIndex]) -> Option<String> {
    (!unmarked.is_empty()).then(|| {
        format!(
            "tokens {unmarked:?} are revoked, but valid in the status lists of region {}",
            region + 1
        )
    })
}
