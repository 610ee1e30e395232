//! A node states the time up to which it knows all revocations. It has then applied every entry
//! that a leader had committed before that time.

use std::{collections::BTreeMap, time::Duration};

use exequatur_consensus::consensus::control::{ClusterStatus, NodeState};

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-R6",
    holds: "a node has applied every entry that a leader had committed before the time in its \
            `Exequatur-As-Of`",
    source: "`node/docs/reference/revocation.md`, how fresh a view is",
};

/// The committed entries of each epoch, with the time at which a leader first had each.
#[derive(Debug, Default)]
pub(in super::super) struct CommitTimes(BTreeMap<u32, Vec<(Duration, u64)>>);

impl CommitTimes {
    /// Records the last committed entry of a leader. Followers may have an entry before a leader
    /// with a slow disk, which has not acknowledged it then.
    pub(in super::super) fn note(&mut self, status: &ClusterStatus, at: Duration) {
        let index = status.committed_index.filter(|_| status.state == NodeState::Leader);
        let Some(index) = index else { return };
        let seen = self.0.entry(status.epoch).or_default();
        if seen.last().is_none_or(|(_, last)| *last < index) {
            seen.push((at, index));
        }
    }

    /// Returns the last entry that was committed before a time.
    fn last_before(&self, epoch: u32, time: Duration) -> Option<u64> {
        let mut latest_first = self.0.get(&epoch)?.iter().rev();
        latest_first.find(|(at, _)| *at < time).map(|(_, index)| *index)
    }
}

/// `until` is the time that the node states, since the world began.
pub(in super::super) fn check(
    status: &ClusterStatus,
    until: Duration,
    committed: &CommitTimes,
) -> Option<String> {
    let missing = committed.last_before(status.epoch, until)?;
    let applied = status.applied_index.unwrap_or_default();
    (applied < missing).then(|| {
        let region = &status.region;
        format!("{region} knows all revocations until {until:?}, but not entry {missing}")
    })
}
