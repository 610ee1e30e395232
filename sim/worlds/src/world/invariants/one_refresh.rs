//! A refresh token is spent once its successor was used. A failover can make the database forget
//! that, but the region finds out later.

use super::{super::tokens::TokenIndex, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-S7",
    holds: "a spent refresh token yields no token, unless a failover has lost its use; if it then works twice, \
            its login ends",
    source: "RFC 9700 section 4.14.2",
};

/// `first` and `second` were issued for one refresh token, and its successor was used in between.
/// `is_excused` is true if a failover allows that.
pub(in super::super) fn check(
    first: TokenIndex,
    second: TokenIndex,
    is_excused: bool,
) -> Option<String> {
    (!is_excused).then(|| format!("tokens {first} and {second} were issued for one refresh token"))
}

/// `valid` contains the tokens of logins that had to end, and did not.
pub(in super::super) fn check_rest(valid: &[TokenIndex]) -> Option<String> {
    (!valid.is_empty())
        .then(|| format!("tokens {valid:?} stay valid, although a refresh token has worked twice"))
}
