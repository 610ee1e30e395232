//! Tokens that were not revoked stay active. Without this check, a region that refuses everything
//! would pass.

use super::{Invariant, TokenObservation};

pub(crate) static IS: Invariant = Invariant {
    id: "I-R8",
    holds: "no token becomes inactive without a revocation or a recorded loss",
    source: "RFC 7662 section 2.2",
};

pub(in super::super) fn check(said: &TokenObservation<'_>) -> Option<String> {
    let wrongly = !said.active && !said.token.asked && !said.sentenced;
    wrongly.then(|| {
        format!("machine {} refuses token {}, which was not revoked", said.machine + 1, said.index)
    })
}
