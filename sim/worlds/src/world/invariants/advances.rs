//! The terms, commits and applied entries of a process never decrease.

use exequatur_consensus::consensus::control::ClusterStatus;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C4",
    holds: "terms, commits and applied entries of a process only advance",
    source: "Raft (Ongaro 2014) figure 3.1",
};

/// The progress of a process.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct RaftProgress {
    term: u64,
    committed: Option<u64>,
    applied: Option<u64>,
}

impl RaftProgress {
    pub(in super::super) const fn from_status(status: &ClusterStatus) -> Self {
        Self { term: status.term, committed: status.committed_index, applied: status.applied_index }
    }
}

pub(in super::super) fn check(
    region: &str,
    before: RaftProgress,
    now: RaftProgress,
) -> Option<String> {
    let back =
        now.term < before.term || now.committed < before.committed || now.applied < before.applied;
    back.then(|| format!("{region}: {before:?}, then {now:?}"))
}
