//! Records when the leader last sent a message. Raft remembers the elected leader until another one
//! is elected. Operators also need to know if that leader still responds, and how long the last
//! election took.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_ledger::membership::NodeId;
use exequatur_platform::{clock::Clock, sync::lock};
use openraft::{
    Raft,
    async_runtime::{Instant as _, WatchReceiver as _},
    storage::RaftStateMachine,
};

use super::TypeConfig;

/// The last message of a leader on another node.
pub struct LeaderContact {
    heard: Mutex<LeaderHistory>,
    silence_max: Duration,
    clock: Arc<dyn Clock>,
}

/// What the node has heard of leaders. Times are on the monotonic clock.
#[derive(Default)]
struct LeaderHistory {
    /// The last leader, and the time of its last message.
    last: Option<(NodeId, Duration)>,
    /// For each earlier leader, the time of its last message, and of the first message of the next
    /// leader.
    replaced: BTreeMap<NodeId, (Duration, Duration)>,
}

/// The election of a new leader, as another node has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Election {
    /// The time from the last message of the old leader until the first one of the new leader.
    pub took: Duration,
    /// The time since the first message of the new leader.
    pub ago: Duration,
}

impl LeaderContact {
    /// Starts without a leader. A leader that is silent for longer than `silence_max` counts as
    /// lost.
    #[must_use]
    pub fn new(silence_max: Duration, clock: Arc<dyn Clock>) -> Self {
        Self { heard: Mutex::default(), silence_max, clock }
    }

    /// Records a valid append of this leader.
    pub(super) fn heard(&self, leader: NodeId) {
        let now = self.clock.monotonic();
        let mut heard = lock(&self.heard);
        if let Some((before, at)) = heard.last.replace((leader, now))
            && before != leader
        {
            heard.replaced.insert(before, (at, now));
        }
    }

    /// Returns the election of the leader after `leader`, or `None` if this node has seen none.
    pub(super) fn election_after(&self, leader: NodeId) -> Option<Election> {
        let (lost, elected) = *lock(&self.heard).replaced.get(&leader)?;
        let ago = self.clock.monotonic().saturating_sub(elected);
        Some(Election { took: elected.saturating_sub(lost), ago })
    }

    /// Returns the leader that sent the last message, unless it has been silent for too long.
    pub(super) fn present(&self) -> Option<NodeId> {
        let last = lock(&self.heard).last;
        let (node, at) = last?;
        (self.clock.monotonic().saturating_sub(at) <= self.silence_max).then_some(node)
    }

    /// Returns true if this node leads and a quorum has responded recently. A leader that was cut
    /// off still considers itself the leader, even if another one has replaced it.
    pub(super) fn leads_here<SM>(&self, raft: &Raft<TypeConfig, SM>) -> bool
    where
        SM: RaftStateMachine<TypeConfig>,
    {
        if !raft.is_leader() {
            return false;
        }
        if raft.voter_ids().count() == 1 {
            // This node alone is a quorum, so no response of another node is needed.
            return true;
        }
        let answered = raft.data_metrics().borrow_watched().last_quorum_acked;
        answered.is_some_and(|at| at.into_inner().elapsed() <= self.silence_max)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::clock::testing::HandClock;

    use super::*;

    #[test]
    fn leader_counts_as_present_until_silence_timeout() {
        let clock = Arc::new(HandClock::default());
        let silence_max = Duration::from_secs(3);
        let contact = LeaderContact::new(silence_max, Arc::<HandClock>::clone(&clock));
        let [first, second] = [1, 2].map(|bits| NodeId::new(bits).unwrap());
        assert_eq!(contact.present(), None);
        contact.heard(first);
        clock.pass(silence_max);
        assert_eq!(contact.present(), Some(first));
        contact.heard(second);
        assert_eq!(contact.present(), Some(second));
        clock.pass(silence_max + Duration::from_nanos(1));
        assert_eq!(contact.present(), None);
    }

    #[test]
    fn election_time_spans_the_gap_between_leaders() {
        let clock = Arc::new(HandClock::default());
        let contact = LeaderContact::new(Duration::ZERO, Arc::<HandClock>::clone(&clock));
        let [first, second] = [1, 2].map(|bits| NodeId::new(bits).unwrap());
        for (leader, seconds) in [(first, 1), (first, 4), (second, 1), (second, 2)] {
            contact.heard(leader);
            clock.pass(Duration::from_secs(seconds));
        }
        let [took, ago] = [4, 3].map(Duration::from_secs);
        assert_eq!(contact.election_after(first), Some(Election { took, ago }));
        assert_eq!(contact.election_after(second), None);
    }
}
