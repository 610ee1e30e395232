//! An operator who recovers a region needs no knowledge besides what the commands print.

use std::time::Duration;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-L1",
    holds: "after a permanent loss, an operator who takes only the steps that `status`, a refused start and \
            `recover` name has all machines running within 120 s of the last fault, and the region then serves \
            again",
    source: "`node/docs/reference/backup.md`",
};

/// The time from the end of the last fault until an operator must have been told to run `recover`.
pub(in super::super) const ADVISED_WITHIN: Duration = Duration::from_secs(60);
/// The same until the nodes of all machines belong to the ledger.
pub(in super::super) const RUNNING_WITHIN: Duration = Duration::from_secs(120);
