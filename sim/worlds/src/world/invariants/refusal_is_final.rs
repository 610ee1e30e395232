//! Revocations are permanent: no restart, snapshot or clock makes a token active again.

use std::time::Duration;

use super::{Invariant, TokenObservation};

pub(crate) static IS: Invariant = Invariant {
    id: "I-R2",
    holds: "a region that has refused a token never accepts it again",
    source: "RFC 7009 section 2.2",
};

pub(super) fn check(said: &TokenObservation<'_>) -> Option<String> {
    let since = said.token.refused.get(said.machine).copied().flatten();
    said.accepted_after(since, Duration::ZERO, "refused there")
}
