//! Decides when a leader that has a quorum gives the leadership to another voter.
//!
//! Raft keeps a leader as long as a majority follows it. But a region that cannot reach the leader
//! confirms no view and proposes nothing, even if it reaches all other regions. A voter that reaches
//! more regions is therefore a better leader. Among voters that reach the same ones, [`Rank`] decides.
//!
//! No move loses a region, and each gains a region or a rank. So the moves end as soon as the network
//! stays as it is, and a region that is simply down causes none. [`Patience`] slows them while it changes.

use std::{cmp::Reverse, collections::BTreeSet};

use exequatur_core::region::RegionNumber;

use super::{NodeId, voters::is_quorum};
use crate::Membership;

/// The number of checks after a transfer of leadership in which the same node makes no other. A
/// successor that loses its election would otherwise cause an election every few seconds.
const REST_LOOKS: u32 = 30;

/// How much a region wants to lead, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// A tiebreaker is the smallest machine of the federation, and all regions must trust a leader.
    Tiebreaker,
    /// Any other region.
    Ordinary,
    /// The region has `prefer_leader`.
    Preferred,
}

/// Another voter that follows the leader, and could lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The voter.
    pub node: NodeId,
    /// The rank of its region.
    pub rank: Rank,
    /// The members that have just answered it, and itself.
    pub reached: BTreeSet<NodeId>,
}

/// The reason for a move of the leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveReason {
    /// The successor reaches a region that the leader does not.
    BrokenLink,
    /// The leader is a tiebreaker.
    Tiebreaker,
    /// The successor's region has `prefer_leader`.
    Preference,
}

/// A move of the leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The successor.
    pub to: NodeId,
    /// The reason.
    pub reason: MoveReason,
}

impl MoveReason {
    /// Returns the number of consecutive checks that must find the same move. A region behind a
    /// broken link is losing its view. The other moves can wait, so a flapping link causes few of
    /// them.
    const fn looks_min(self) -> u32 {
        match self {
            Self::BrokenLink => 3,
            Self::Tiebreaker => 6,
            Self::Preference => 30,
        }
    }
}

/// Returns the move to a better leader, if there is one. `rank` is that of the leader, and `reached` has
/// the members that answer it, and itself.
#[must_use]
pub fn better_leader(
    membership: &Membership,
    rank: Rank,
    reached: &BTreeSet<NodeId>,
    candidates: &[Candidate],
) -> Option<Move> {
    let regions = |nodes: &BTreeSet<NodeId>| -> BTreeSet<RegionNumber> {
        let members = membership.nodes.items().iter().filter(|(node, _)| nodes.contains(node));
        members.map(|(_, member)| member.region).collect()
    };
    let own = regions(reached);
    let judged = candidates.iter().filter_map(|candidate| {
        let reached = &candidate.reached;
        let theirs = regions(reached);
        let reason = match rank {
            _ if !theirs.is_superset(&own) || !is_quorum(membership, reached) => return None,
            _ if theirs.len() > own.len() => MoveReason::BrokenLink,
            _ if candidate.rank <= rank => return None,
            Rank::Tiebreaker => MoveReason::Tiebreaker,
            Rank::Ordinary | Rank::Preferred => MoveReason::Preference,
        };
        // The node id breaks ties, so that consecutive checks find the same successor.
        let merit = (theirs.len(), candidate.rank, Reverse(candidate.node));
        Some((merit, Move { to: candidate.node, reason }))
    });
    judged.max_by_key(|(merit, _)| *merit).map(|(_, found)| found)
}

/// Delays a move until several consecutive checks have found it. It counts checks instead of time,
/// so that a pause of the machine counts as one check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Patience {
    /// The move of the last check, and the number of consecutive checks that have found it.
    found: Option<(Move, u32)>,
    /// The number of checks until this node may make its next move.
    rest: u32,
}

impl Patience {
    /// Counts a check, and returns its move if that is due now.
    pub fn count(&mut self, found: Option<Move>) -> Option<Move> {
        let before = self.found.filter(|(known, _)| Some(*known) == found);
        let looks = before.map_or(1, |(_, looks)| looks.saturating_add(1));
        self.found = found.map(|found| (found, looks));
        self.rest = self.rest.saturating_sub(1);
        let due = found.filter(|found| looks >= found.reason.looks_min() && self.rest == 0)?;
        *self = Self { found: None, rest: REST_LOOKS };
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::{FixedBytes, List};
    use proptest::prelude::*;

    use super::{
        MoveReason::{BrokenLink, Preference},
        Rank::{Ordinary, Preferred, Tiebreaker},
        *,
    };
    use crate::Member;

    fn node(number: u16) -> NodeId {
        NodeId::new(number.into()).unwrap()
    }

    /// Regions with one voter each, which are numbered from 1, and the links between them that are cut.
    struct Network<'a> {
        ranks: &'a [Rank],
        cuts: &'a [(u16, u16)],
    }

    impl Network<'_> {
        fn numbers(&self) -> impl Iterator<Item = u16> + use<> {
            1..=u16::try_from(self.ranks.len()).unwrap()
        }

        fn membership(&self) -> Membership {
            let member = |number| {
                let region = RegionNumber::new(number).unwrap();
                (node(number), Member { region, key: FixedBytes([0; 32]) })
            };
            let voters = List::new(self.numbers().map(node).collect()).unwrap();
            Membership {
                configurations: List::new(vec![voters]).unwrap(),
                nodes: List::new(self.numbers().map(member).collect()).unwrap(),
            }
        }

        fn reached(&self, from: u16) -> BTreeSet<NodeId> {
            let is_cut = |to| self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from));
            self.numbers().filter(|to| *to == from || !is_cut(*to)).map(node).collect()
        }

        fn next(&self, leader: u16) -> Option<(u16, MoveReason)> {
            let rank = |number: u16| self.ranks[usize::from(number) - 1];
            let reached = self.reached(leader);
            let followers =
                self.numbers().filter(|other| *other != leader && reached.contains(&node(*other)));
            let candidate = |other| Candidate {
                node: node(other),
                rank: rank(other),
                reached: self.reached(other),
            };
            let candidates: Vec<Candidate> = followers.map(candidate).collect();
            let found = better_leader(&self.membership(), rank(leader), &reached, &candidates)?;
            Some((u16::try_from(found.to.bits()).unwrap(), found.reason))
        }
    }

    #[test]
    fn the_region_that_reaches_both_ends_of_a_broken_link_leads_and_keeps_leading() {
        for ranks in
            [[Ordinary; 3], [Preferred, Ordinary, Ordinary], [Ordinary, Ordinary, Tiebreaker]]
        {
            let network = Network { ranks: &ranks, cuts: &[(1, 2)] };
            let moves = [1, 2, 3].map(|leader| network.next(leader));
            assert_eq!(moves, [Some((3, BrokenLink)), Some((3, BrokenLink)), None], "{ranks:?}");
        }
    }

    #[test]
    fn a_region_that_is_down_causes_no_move_and_prevents_none() {
        let cuts = &[(1, 2), (1, 3)];
        assert_eq!(Network { ranks: &[Ordinary; 3], cuts }.next(2), None);
        let network = Network { ranks: &[Ordinary, Ordinary, Tiebreaker], cuts };
        assert_eq!(
            [2, 3].map(|leader| network.next(leader)),
            [None, Some((2, MoveReason::Tiebreaker))]
        );
    }

    #[test]
    fn rank_decides_among_voters_that_reach_the_same_regions() {
        let network = Network { ranks: &[Ordinary, Preferred, Tiebreaker], cuts: &[] };
        let moves = [1, 2, 3].map(|leader| network.next(leader));
        assert_eq!(moves, [Some((2, Preference)), None, Some((2, MoveReason::Tiebreaker))]);
    }

    #[test]
    fn a_successor_must_reach_a_quorum_of_the_voters() {
        // Three machines of the first region vote. The second region has a learner.
        let network = Network { ranks: &[Ordinary; 4], cuts: &[] };
        let mut nodes = network.membership().nodes.items().to_vec();
        nodes[..3].iter_mut().for_each(|(_, member)| member.region = RegionNumber::FIRST);
        let voters = List::new([1, 2, 3].map(node).to_vec()).unwrap();
        let membership = Membership {
            configurations: List::new(vec![voters]).unwrap(),
            nodes: List::new(nodes).unwrap(),
        };
        let found = |reached: &[u16]| {
            let reached = reached.iter().copied().map(node).collect();
            let second = [Candidate { node: node(2), rank: Ordinary, reached }];
            better_leader(&membership, Ordinary, &[1, 2, 3].map(node).into(), &second).is_some()
        };
        assert!(found(&[1, 2, 4]) && !found(&[2, 4]));
    }

    #[test]
    fn a_move_needs_looks_in_a_row_and_is_followed_by_a_rest() {
        let found = Some(Move { to: node(3), reason: BrokenLink });
        let mut patience = Patience::default();
        for look in [found, found, None, found, found] {
            assert_eq!(patience.count(look), None);
        }
        assert_eq!(patience.count(found), found);
        assert!((1..REST_LOOKS).all(|_| patience.count(found).is_none()));
        assert_eq!(patience.count(found), found);
    }

    proptest! {
        #[test]
        fn the_leadership_never_returns_while_the_network_stays(
            ranks in prop::collection::vec(prop::sample::select(vec![Tiebreaker, Ordinary, Preferred]), 5),
            cuts in prop::collection::vec((1_u16..=5, 1_u16..=5), 0..6),
        ) {
            let network = Network { ranks: &ranks, cuts: &cuts };
            let mut leader = 1;
            let mut led = BTreeSet::from([leader]);
            while let Some((next, _)) = network.next(leader) {
                prop_assert!(network.reached(next).is_superset(&network.reached(leader)));
                prop_assert!(led.insert(next));
                leader = next;
            }
        }
    }
}
