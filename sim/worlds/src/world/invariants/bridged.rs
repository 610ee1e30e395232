//! Raft keeps a leader that a majority follows. Without a move of the leadership, one broken link would cost
//! the region at its other end first its view, and then its users.

use std::time::Duration;

use super::{Invariant, revoked_everywhere::STALENESS_MAX};

pub(crate) static IS: Invariant = Invariant {
    id: "I-C14",
    holds: "within 60 s after one link of the leader breaks, the region that reaches both ends leads without a \
            command; from then on, every region has a fresh view and acknowledges logouts",
    source: "`node/docs/internals/ledger.md`, the leader",
};

/// The time for the move. The leader must find the region silent, and then look three times. Each look can
/// wait for that region's answer.
pub(in super::super) const MOVED_WITHIN: Duration = Duration::from_secs(60);

/// Returns whether a view that is complete up to `known_until` is fresh, and was confirmed after the link
/// broke.
pub(in super::super) fn is_fresh(
    known_until: Option<Duration>,
    broke_at: Duration,
    now: Duration,
) -> bool {
    known_until.is_some_and(|until| broke_at < until && now <= until + STALENESS_MAX)
}
