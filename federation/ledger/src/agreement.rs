//! Detects nodes whose ledger differs although they applied the same entries (invariant I-C3).
//!
//! Each node folds every outcome into a running digest. If the digests of two nodes are equal at
//! one entry, they were equal at all earlier entries; if they differ, they differ at all later
//! ones. The leader receives digests with every probe and compares them with its own. A node that
//! differs from the majority of voters is wrong, and that can be the leader itself.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::fixed::Digest;

use crate::membership::NodeId;

/// A node's state digest after the last entry that it applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// Index of the last entry that was applied.
    pub index: u64,
    /// The state digest after that entry.
    pub digest: Digest,
}

/// The result of comparing a node's state digest with the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestVerdict {
    /// The leader has not applied the node's last entry, or no longer knows its own digest there.
    Unknown,
    /// The node's digest equals the leader's.
    Same,
    /// The node's digest differs from the leader's, and it is not known which of them most voters
    /// have.
    Differs,
    /// The node's digest differs from that of most voters, so the node must stop.
    Minority {
        /// The index of an entry after which the digests differ.
        index: u64,
    },
}

/// The state digests that a leader has received in one term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    reports: BTreeMap<NodeId, DigestReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DigestReport {
    /// The digests were equal after this entry, and therefore after all earlier ones.
    Same(u64),
    /// The digests differed after this entry, and therefore differ after all later ones.
    Differs(u64),
}

impl Agreement {
    /// Records the state digest that a node reports. `own` is the leader's digest at that entry, if
    /// the leader knows it.
    pub fn note(&mut self, node: NodeId, state: &StateDigest, own: Option<Digest>) {
        // Without a digest to compare, the report says nothing, so the earlier one stays.
        let Some(own) = own else { return };
        let index = state.index;
        let now = match (self.reports.get(&node), own == state.digest) {
            (Some(DigestReport::Same(known)), true) => DigestReport::Same(index.max(*known)),
            // A snapshot has replaced the node's ledger since. This older report arrived late.
            (Some(DigestReport::Same(known)), false) if index <= *known => {
                DigestReport::Same(*known)
            }
            (_, true) => DigestReport::Same(index),
            (Some(DigestReport::Differs(known)), false) => DigestReport::Differs(index.min(*known)),
            (_, false) => DigestReport::Differs(index),
        };
        self.reports.insert(node, now);
    }

    /// Returns the verdict on a node other than the leader.
    #[must_use]
    pub fn verdict(
        &self,
        node: NodeId,
        leader: NodeId,
        voters: &BTreeSet<NodeId>,
    ) -> DigestVerdict {
        let index = match self.reports.get(&node) {
            None => return DigestVerdict::Unknown,
            Some(DigestReport::Same(_)) => return DigestVerdict::Same,
            Some(DigestReport::Differs(index)) => *index,
        };
        // Agreement at an earlier entry does not count: that voter may differ at `index` too.
        let agrees = |voter: &&NodeId| {
            **voter == leader
                || matches!(self.reports.get(voter), Some(DigestReport::Same(known)) if *known >= index)
        };
        if is_voter_majority(voters.iter().filter(agrees).count(), voters) {
            DigestVerdict::Minority { index }
        } else {
            DigestVerdict::Differs
        }
    }

    /// Returns the leader's verdict on itself.
    #[must_use]
    pub fn verdict_of_leader(&self, leader: NodeId, voters: &BTreeSet<NodeId>) -> DigestVerdict {
        let others =
            self.reports.iter().filter(|(node, _)| voters.contains(node) && **node != leader);
        let differing: Vec<u64> = others
            .filter_map(|(_, report)| match report {
                DigestReport::Differs(index) => Some(*index),
                DigestReport::Same(_) => None,
            })
            .collect();
        // Digests that differ once differ ever after, so all these voters differ at the highest
        // index.
        match differing.iter().max() {
            Some(index) if is_voter_majority(differing.len(), voters) => {
                DigestVerdict::Minority { index: *index }
            }
            _ => DigestVerdict::Same,
        }
    }
}

fn is_voter_majority(count: usize, voters: &BTreeSet<NodeId>) -> bool {
    count.saturating_mul(2) > voters.len()
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;

    const LEADER: u64 = 1;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn voters(numbers: std::ops::RangeInclusive<u64>) -> BTreeSet<NodeId> {
        numbers.map(node).collect()
    }

    /// Records reports, each with a node, an index, and whether the digest equals the leader's.
    fn agreement_of(reports: &[(u64, u64, bool)]) -> Agreement {
        let mut agreement = Agreement::default();
        for (number, index, same) in reports {
            let own = FixedBytes([7; 32]);
            let digest = if *same { own } else { FixedBytes([8; 32]) };
            agreement.note(node(*number), &StateDigest { index: *index, digest }, Some(own));
        }
        agreement
    }

    fn verdicts(agreement: &Agreement, voters: &BTreeSet<NodeId>) -> Vec<DigestVerdict> {
        let leader = node(LEADER);
        let others = voters.iter().filter(|voter| **voter != leader);
        std::iter::once(agreement.verdict_of_leader(leader, voters))
            .chain(others.map(|voter| agreement.verdict(*voter, leader, voters)))
            .collect()
    }

    #[test]
    fn divergent_node_is_the_minority_once_two_agree() {
        let voters = voters(1..=3);
        let alone = agreement_of(&[(3, 10, false)]);
        assert_eq!(
            verdicts(&alone, &voters),
            [DigestVerdict::Same, DigestVerdict::Unknown, DigestVerdict::Differs]
        );
        let behind = agreement_of(&[(3, 10, false), (2, 9, true)]);
        assert_eq!(
            verdicts(&behind, &voters),
            [DigestVerdict::Same, DigestVerdict::Same, DigestVerdict::Differs]
        );
        let known = agreement_of(&[(3, 10, false), (3, 20, false), (2, 10, true)]);
        let minority = DigestVerdict::Minority { index: 10 };
        assert_eq!(verdicts(&known, &voters), [DigestVerdict::Same, DigestVerdict::Same, minority]);
    }

    #[test]
    fn a_leader_that_differs_from_both_others_is_the_minority() {
        let agreement = agreement_of(&[(2, 10, false), (3, 12, false)]);
        let expected =
            [DigestVerdict::Minority { index: 12 }, DigestVerdict::Differs, DigestVerdict::Differs];
        assert_eq!(verdicts(&agreement, &voters(1..=3)), expected);
    }

    #[test]
    fn no_node_stops_without_a_majority_on_either_side() {
        let agreement = agreement_of(&[(2, 10, true), (3, 10, false), (4, 10, false)]);
        let verdicts = verdicts(&agreement, &voters(1..=4));
        let expected = [
            DigestVerdict::Same,
            DigestVerdict::Same,
            DigestVerdict::Differs,
            DigestVerdict::Differs,
        ];
        assert_eq!(verdicts, expected);
    }

    #[test]
    fn learner_gets_a_verdict_but_no_vote() {
        let voters = voters(1..=3);
        let learner = agreement_of(&[(9, 10, false), (8, 10, true)]);
        assert_eq!(learner.verdict(node(9), node(LEADER), &voters), DigestVerdict::Differs);
        let learner = agreement_of(&[(9, 10, false), (2, 10, true)]);
        let verdict = learner.verdict(node(9), node(LEADER), &voters);
        assert_eq!(verdict, DigestVerdict::Minority { index: 10 });
        let learners = agreement_of(&[(7, 1, false), (8, 1, false), (9, 1, false)]);
        assert_eq!(learners.verdict_of_leader(node(LEADER), &voters), DigestVerdict::Same);
    }

    #[test]
    fn snapshot_install_clears_a_divergence() {
        let agreement = agreement_of(&[(2, 10, true), (3, 10, false), (3, 30, true)]);
        assert_eq!(verdicts(&agreement, &voters(1..=3)), [DigestVerdict::Same; 3]);
        let late = agreement_of(&[(2, 10, true), (3, 10, false), (3, 30, true), (3, 11, false)]);
        assert_eq!(late, agreement);
    }

    #[test]
    fn incomparable_digests_change_nothing() {
        let mut agreement = agreement_of(&[(2, 10, true)]);
        let before = agreement.clone();
        let unknown = StateDigest { index: 11, digest: FixedBytes([9; 32]) };
        agreement.note(node(2), &unknown, None);
        agreement.note(node(3), &unknown, None);
        assert_eq!(agreement, before);
    }
}
