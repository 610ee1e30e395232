//! The purged, snapshot, applied and last positions of a log are in this order.

use exequatur_consensus::consensus::control::ClusterStatus;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C5",
    holds: "no entry is purged before a snapshot covers it, no snapshot contains an entry that was not \
            applied, and no entry is applied that is not in the log",
    source: "Raft (Ongaro 2014) section 5.1",
};

pub(in super::super) fn check(region: &str, status: &ClusterStatus) -> Option<String> {
    let marks =
        [status.purged_index, status.snapshot_index, status.applied_index, status.last_log_index];
    (!marks.is_sorted()).then(|| format!("{region}: purged, snapshot, applied, last: {marks:?}"))
}
