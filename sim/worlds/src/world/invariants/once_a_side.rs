//! The two sides share no database. So each must remember the values that it has accepted, and must not
//! take a value of the other side for an invalid one: a client drops a refresh token after `invalid_grant`.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F8",
    holds: "a client's assertion works at most once in each region, and no failover ends a stored login",
    source: "RFC 7523 section 3",
};
