//! Removes the ids that replaced machines leave behind. Feature levels wait for every
//! member, and the ledger has room for few members.
//!
//! Nothing proves that a machine will not return, least of all another one at its address, and a
//! removal is permanent. So only a machine without a vote is removed, only after a day, and only by
//! a machine of its region that has followed a leader for that time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_ledger::{Command, Leave, membership::NodeId};
use exequatur_platform::{clock::every, failpoint};

use super::maintenance::Maintenance;

/// The interval at which the leader is asked.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// The number of consecutive checks at which a machine must be silent: those of a day. Checks are
/// counted instead of time, so that a pause of this machine counts as one check.
const LOOKS_MAX: u32 = 24 * 60;

/// Counts for how long machines are silent.
struct Absences {
    interval: Duration,
    looks_max: u32,
    /// For each silent machine, the number of consecutive checks at which it was silent.
    looks: BTreeMap<NodeId, u32>,
}

impl Absences {
    fn new() -> Self {
        failpoint!("absence-is-short", {
            Self { interval: Duration::from_secs(1), looks_max: 3, looks: BTreeMap::new() }
        });
        Self { interval: LOOK_INTERVAL, looks_max: LOOKS_MAX, looks: BTreeMap::new() }
    }

    /// Records one check, and returns the machines that have been silent for too long.
    fn count(&mut self, silent: BTreeSet<NodeId>) -> Vec<NodeId> {
        let before = |node| self.looks.get(&node).copied().unwrap_or_default();
        self.looks =
            silent.into_iter().map(|node| (node, before(node).saturating_add(1))).collect();
        let absent = self.looks.iter().filter(|(_, looks)| **looks > self.looks_max);
        absent.map(|(node, _)| *node).collect()
    }
}

impl Maintenance {
    /// Removes this region's learners that have long been silent.
    pub(super) async fn remove_absent(&self) {
        let consensus = &self.consensus;
        let mut absences = Absences::new();
        let mut look = every(absences.interval);
        loop {
            look.tick().await;
            for node in absences.count(self.silent_learners().await) {
                match consensus.decide(Command::Leave(Leave { node })).await {
                    Ok(()) => tracing::warn!(%node, "removed a learner that was silent for a day"),
                    Err(error) => tracing::warn!(%node, %error, "a silent learner was not removed"),
                }
            }
        }
    }

    /// Returns the learners of this region that the leader finds silent.
    async fn silent_learners(&self) -> BTreeSet<NodeId> {
        let consensus = &self.consensus;
        let ledger = consensus.ledger();
        let own = consensus.own;
        let voters = consensus.members.voters().unwrap_or_default();
        let others = ledger.members().filter(|(node, row)| {
            row.region == own.region && *node != own.node && !voters.contains(node)
        });
        let learners: BTreeSet<NodeId> = others.map(|(node, _)| node).collect();
        if learners.is_empty() {
            return learners;
        }
        // Without a leader's answer, this machine may be the one that is cut off. The empty set
        // restarts all counts.
        let Some(check) = consensus.check_members().await else { return BTreeSet::new() };
        &learners & &check.nodes(|member| member.is_silent && !member.votes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_answer_resets_the_absence_timer() {
        let [gone, back] = [1, 2].map(|bits| NodeId::new(bits).unwrap());
        let mut absences = Absences::new();
        for _ in 1..LOOKS_MAX {
            assert_eq!(absences.count([gone, back].into()), []);
        }
        assert_eq!(absences.count([gone].into()), []);
        assert_eq!(absences.count([gone, back].into()), [gone]);
        assert_eq!(absences.count(BTreeSet::new()), []);
        assert_eq!(absences.count([gone].into()), []);
    }
}
