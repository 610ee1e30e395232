//! An election needs the voters and their disks, and nothing else.

use std::time::Duration;

use super::{Invariant, revoked_everywhere::STALENESS_MAX};

pub(crate) static IS: Invariant = Invariant {
    id: "I-C9",
    holds: "while a majority of the voters is connected, no more than 10 s pass without a leader, also if no \
            HSM answers",
    source: "`node/docs/internals/ledger.md`, voters",
};

/// `led` is the last time at which a leader was in contact with a majority.
pub(in super::super) fn check(led: Duration, now: Duration) -> Option<String> {
    (led + STALENESS_MAX < now).then(|| format!("there has been no leader since {led:?}"))
}
