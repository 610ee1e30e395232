//! A region that may lack revocations of other regions refuses to answer, and does not report
//! `active`.

use std::time::Duration;

use super::{Invariant, TokenObservation};

pub(crate) static IS: Invariant = Invariant {
    id: "I-R3",
    holds: "11 s after the federation acknowledged a token's revocation, every region refuses it, including \
            a region that issued it for a border grant",
    source: "`revocation.max_staleness`",
};

/// Maximum age of a view that decides about tokens of another region: `revocation.max_staleness`.
pub(in super::super) const STALENESS_MAX: Duration = Duration::from_secs(10);
/// Maximum time from the check of a view's age to the response at the client.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// Time from the acknowledgement until every region must refuse the token.
pub(in super::super) const BOUND: Duration = STALENESS_MAX.saturating_add(ANSWERED_WITHIN);

pub(super) fn check(said: &TokenObservation<'_>) -> Option<String> {
    said.accepted_after(said.token.dead_everywhere, BOUND, "revoked everywhere")
}
