//! Some services fetch keys only for an unknown `kid`. They trust a failover key until the home region
//! signs with a key that was not published together with it.

use std::time::Duration;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F6",
    holds: "within 20 minutes after a window, or after the rotation for the window before it, the home region \
            signs with a key that was made after it, despite restarts, drills and `recover`",
    source: "`node/docs/reference/keys.md`, a key's life",
};

/// The time for one rotation.
pub(in super::super) const ROTATED_WITHIN: Duration = Duration::from_secs(20 * 60);
