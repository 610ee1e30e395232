//! The rules for a set of voters. They depend on the number of regions.
//!
//! With three regions or more, the loss of any one region must leave a quorum. With fewer regions
//! no set of voters can achieve that: if two regions had voters, the loss of either one would stop
//! both. So all voters are in one region, which decides. Their number is odd in every case: one
//! machine has one voter, and three machines have three.
//!
//! The leader chooses the voters by these rules. `exequatur status` reports a violation for
//! as long as it lasts.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionNumber;

use super::NodeId;
use crate::{Member, Membership};

/// The number of regions from which on the loss of any one region can leave a quorum. So many
/// regions must then have voters.
pub const VOTER_REGIONS_MIN: usize = 3;

/// The maximum number of voters that the leader chooses. More voters would make every entry slower,
/// and two machines or regions may already be lost.
const CHOSEN_MAX: usize = 5;

/// A machine, as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownMachine {
    /// The machine's node.
    pub node: NodeId,
    /// The machine's region.
    pub region: RegionNumber,
    /// True if the machine is a voter.
    pub votes: bool,
    /// True if the machine responds and has nearly the whole log.
    pub is_ready: bool,
    /// True if the machine is silent or refuses entries, so that another one may get its vote.
    pub is_lost: bool,
}

/// A rule that a set of voters violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum VoterFault {
    /// There are no voters.
    #[error("no node is a voter, so the cluster could not elect a leader")]
    Empty,
    /// The number of voters is even. It tolerates no more failures than one voter fewer.
    #[error("{count} voters are an even number: one more or one fewer survives as much")]
    Even { count: usize },
    #[error(
        "both regions have voters, so the loss of either one would stop the other: with fewer than \
         {VOTER_REGIONS_MIN} regions, all voters must be in one region"
    )]
    Divided,
    #[error("the voters are in {regions} region(s), but at least {VOTER_REGIONS_MIN} are needed")]
    FewRegions { regions: usize },
    #[error(
        "region {region} has {got} of {count} voters, at most {max} are allowed: otherwise its loss would \
         stop the federation"
    )]
    Concentrated { region: RegionNumber, got: usize, count: usize, max: usize },
}

/// Returns every rule that a set of voters violates, given the region of each voter and the number
/// of regions in the federation.
#[must_use]
pub fn faults(voters: impl IntoIterator<Item = RegionNumber>, regions: usize) -> Vec<VoterFault> {
    let mut by_region: BTreeMap<RegionNumber, usize> = BTreeMap::new();
    for region in voters {
        *by_region.entry(region).or_default() += 1;
    }
    let count: usize = by_region.values().sum();
    if count == 0 {
        return vec![VoterFault::Empty];
    }
    let mut faults = Vec::new();
    if count.is_multiple_of(2) {
        faults.push(VoterFault::Even { count });
    }
    if regions.max(by_region.len()) < VOTER_REGIONS_MIN {
        faults.extend((by_region.len() > 1).then_some(VoterFault::Divided));
        return faults;
    }
    if by_region.len() < VOTER_REGIONS_MIN {
        faults.push(VoterFault::FewRegions { regions: by_region.len() });
    }
    // The voters outside any one region must be a majority.
    let max = (count - 1) / 2;
    let over = by_region.into_iter().filter(|(_, got)| *got > max);
    faults.extend(over.map(|(region, got)| VoterFault::Concentrated { region, got, count, max }));
    faults
}

/// Returns whether every set of voters in a membership follows the rules for this number of regions.
/// A set with a voter that is not in the list of nodes does not.
#[must_use]
pub fn follows_rules(membership: &Membership, regions: usize) -> bool {
    let members: BTreeMap<NodeId, Member> = membership.nodes.items().iter().copied().collect();
    let region = |node| members.get(node).map(|member| member.region);
    membership.configurations.items().iter().all(|voters| {
        let of_voters: Option<Vec<RegionNumber>> = voters.items().iter().map(region).collect();
        of_voters.is_some_and(|of_voters| faults(of_voters, regions).is_empty())
    })
}

/// Returns the voters that the leader chooses: an odd number, at most five.
/// With three regions or more, each of them has one machine that votes. With fewer, the machines of
/// one region vote: of the one that has all votes, or else of the leader's.
///
/// Voters that respond keep their votes, the leader before all others. A lost machine keeps its
/// vote until another one can have it, because fewer voters would survive less. For the same
/// reason, a region shares its votes only when machines of three regions are ready. The number of
/// voters grows only if so many machines are ready.
#[must_use]
pub fn chosen(leader: NodeId, machines: &[KnownMachine]) -> BTreeSet<NodeId> {
    let rank = |machine: &KnownMachine| match machine {
        KnownMachine { node, votes: true, .. } if *node == leader => 0,
        KnownMachine { votes: true, is_lost: false, .. } => 1,
        KnownMachine { votes: false, .. } => 2,
        KnownMachine { votes: true, is_lost: true, .. } => 3,
    };
    let able = machines.iter().filter(|machine| machine.votes || machine.is_ready);
    let mut able: Vec<&KnownMachine> = able.collect();
    able.sort_by_key(|machine| (rank(machine), machine.node));
    let mut regions = BTreeSet::new();
    let mut chosen = able.clone();
    chosen.retain(|machine| regions.insert(machine.region));
    if regions.len() < VOTER_REGIONS_MIN {
        // A leader that has just moved the votes to the other region must not take them back.
        let own = machines.iter().find(|machine| machine.node == leader);
        let deciding = deciding_region(machines).or(own.map(|leader| leader.region));
        chosen = able;
        chosen.retain(|machine| deciding == Some(machine.region));
    }
    let ready = chosen.iter().filter(|machine| machine.is_ready).count();
    let present = machines.iter().filter(|machine| machine.votes).count();
    let most = chosen.len().min(ready.max(present)).min(CHOSEN_MAX);
    chosen.into_iter().take(odd_at_most(most)).map(|machine| machine.node).collect()
}

fn odd_at_most(count: usize) -> usize {
    count.saturating_sub(usize::from(count.is_multiple_of(2)))
}

/// Returns the region that has all votes, if there is one.
#[must_use]
pub fn deciding_region(machines: &[KnownMachine]) -> Option<RegionNumber> {
    let mut regions = machines.iter().filter(|machine| machine.votes).map(|voter| voter.region);
    regions.next().filter(|first| regions.all(|other| other == *first))
}

/// The reason why the votes cannot move to another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveFault {
    /// The federation does not have exactly two regions with machines.
    NotTwoRegions,
    /// No machine of the other region is ready.
    NoneReady,
    /// This machine of the deciding region would miss the change. By [`may_vote`], it would then
    /// follow no leader of the other region.
    Behind(NodeId),
}

/// Returns the voters after an operator has moved all votes to one of two regions.
///
/// # Errors
/// See [`MoveFault`].
pub fn moved(machines: &[KnownMachine], to: RegionNumber) -> Result<BTreeSet<NodeId>, MoveFault> {
    let regions: BTreeSet<RegionNumber> = machines.iter().map(|machine| machine.region).collect();
    if regions.len() != 2 {
        return Err(MoveFault::NotTwoRegions);
    }
    let (there, here): (Vec<&KnownMachine>, Vec<&KnownMachine>) =
        machines.iter().partition(|machine| machine.region == to);
    let ready = there.iter().filter(|machine| machine.is_ready);
    let ready: BTreeSet<NodeId> = ready.map(|machine| machine.node).collect();
    if ready.is_empty() {
        return Err(MoveFault::NoneReady);
    }
    if let Some(behind) = here.iter().find(|machine| !machine.is_ready) {
        return Err(MoveFault::Behind(behind.node));
    }
    let count = odd_at_most(ready.len().min(CHOSEN_MAX));
    Ok(ready.into_iter().take(count).collect())
}

/// Returns the two regions that remain if the last node of a third one leaves. One of them then gets
/// all votes. For any other removal it returns `None`.
#[must_use]
pub fn last_two(
    members: &BTreeMap<NodeId, RegionNumber>,
    leaving: NodeId,
) -> Option<[RegionNumber; 2]> {
    let others = members.iter().filter(|(node, _)| **node != leaving);
    let remaining: BTreeSet<RegionNumber> = others.map(|(_, region)| *region).collect();
    if remaining.contains(members.get(&leaving)?) {
        return None;
    }
    Vec::from_iter(remaining).try_into().ok()
}

/// Returns whether a machine of this region may have become a voter, for a node that may have missed
/// it. With fewer regions than [`VOTER_REGIONS_MIN`], only those in `deciding` have votes.
#[must_use]
pub fn may_vote(
    region: RegionNumber,
    regions: usize,
    deciding: impl IntoIterator<Item = RegionNumber>,
) -> bool {
    regions >= VOTER_REGIONS_MIN || deciding.into_iter().any(|known| known == region)
}

/// Returns the voters of all sets.
#[must_use]
pub fn all_voters(membership: &Membership) -> BTreeSet<NodeId> {
    let sets = membership.configurations.items().iter();
    sets.flat_map(|voters| voters.items().iter().copied()).collect()
}

/// Returns whether the reachable nodes are a majority of every set of voters.
#[must_use]
pub fn is_quorum(membership: &Membership, reached: &BTreeSet<NodeId>) -> bool {
    // During a change of voters, Raft's joint consensus needs a majority of the old and of the new
    // set.
    let sets = membership.configurations.items();
    !sets.is_empty() && sets.iter().all(|voters| is_majority(voters.items(), reached))
}

/// Returns whether the ledger has a quorum after the loss of a region. Only the voters that `runs`
/// accepts count: with `|_| true`, the answer is what the set of voters can survive at best.
///
/// Without such a quorum no stand-in can take over from the region, because an evacuation is an entry
/// of the ledger. That is always so for the region that decides among two.
#[must_use]
pub fn has_quorum_without(
    membership: &Membership,
    lost: RegionNumber,
    runs: impl Fn(NodeId) -> bool,
) -> bool {
    let others = membership.nodes.items().iter().filter(|(_, member)| member.region != lost);
    is_quorum(membership, &others.map(|(node, _)| *node).filter(|node| runs(*node)).collect())
}

fn is_majority(voters: &[NodeId], reached: &BTreeSet<NodeId>) -> bool {
    let there = voters.iter().filter(|node| reached.contains(node)).count();
    there > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::{FixedBytes, List};
    use proptest::prelude::*;

    use super::*;

    /// Returns the region of each voter, given its number.
    fn voters(regions: &[u16]) -> Vec<RegionNumber> {
        regions.iter().map(|r| RegionNumber::new(*r).unwrap()).collect()
    }

    /// Returns a membership with one set of voters for each list of regions. The ids of the voters
    /// are consecutive.
    fn membership(sets: &[&[u16]]) -> Membership {
        let mut nodes = Vec::new();
        let mut configurations = Vec::new();
        for set in sets {
            let mut ids = Vec::new();
            for region in voters(set) {
                let id = NodeId::new(nodes.len() as u64 + 1).unwrap();
                nodes.push((id, Member { region, key: FixedBytes([0; 32]) }));
                ids.push(id);
            }
            configurations.push(List::new(ids).unwrap());
        }
        Membership {
            configurations: List::new(configurations).unwrap(),
            nodes: List::new(nodes).unwrap(),
        }
    }

    #[test]
    fn balanced_voter_sets_are_accepted() {
        for set in [&[1, 2, 3][..], &[1, 1, 2, 2, 3], &[1, 2, 3, 4, 5], &[9, 9, 9, 4, 4, 4, 7]] {
            assert_eq!(faults(voters(set), 3), [], "{set:?}");
        }
    }

    #[test]
    fn under_three_regions_one_region_holds_all_votes() {
        for regions in [1, 2] {
            for set in [&[1][..], &[2], &[1, 1, 1], &[1; 5]] {
                assert_eq!(faults(voters(set), regions), [], "{set:?} of {regions}");
            }
            assert_eq!(faults(voters(&[1, 1]), regions), [VoterFault::Even { count: 2 }]);
            assert_eq!(faults([], regions), [VoterFault::Empty]);
        }
        let divided = [VoterFault::Even { count: 2 }, VoterFault::Divided];
        assert_eq!(faults(voters(&[1, 2]), 2), divided);
        assert_eq!(faults(voters(&[1, 1, 2]), 2), [VoterFault::Divided]);
    }

    #[test]
    fn with_two_regions_only_one_may_vote() {
        let [one, two] = [1, 2].map(|r| RegionNumber::new(r).unwrap());
        for (region, regions, expected) in [(one, 2, true), (two, 2, false), (two, 3, true)] {
            assert_eq!(may_vote(region, regions, [one]), expected, "{region} of {regions}");
        }
    }

    #[test]
    fn every_broken_rule_is_reported_at_once() {
        assert_eq!(faults([], 3), [VoterFault::Empty]);
        let [one, two] = [1, 2].map(|r| RegionNumber::new(r).unwrap());
        let heavy = |region, got, count, max| VoterFault::Concentrated { region, got, count, max };
        assert_eq!(
            faults(voters(&[1]), 3),
            [VoterFault::FewRegions { regions: 1 }, heavy(one, 1, 1, 0)]
        );
        assert_eq!(
            faults(voters(&[1, 1, 2, 2]), 3),
            [
                VoterFault::Even { count: 4 },
                VoterFault::FewRegions { regions: 2 },
                heavy(one, 2, 4, 1),
                heavy(two, 2, 4, 1),
            ]
        );
        assert_eq!(faults(voters(&[1, 2, 2, 2, 3]), 3), [heavy(two, 3, 5, 2)]);
    }

    /// Returns machines, which are numbered from 1. Each word is a region, and each letter a machine:
    /// `v` votes, `x` votes and is lost, `r` is ready, `l` still learns.
    fn machines_of(federation: &str) -> Vec<KnownMachine> {
        let machine = |region: u16, id: u64, kind: char| KnownMachine {
            node: NodeId::new(id).unwrap(),
            region: RegionNumber::new(region).unwrap(),
            votes: "vx".contains(kind),
            is_ready: "vr".contains(kind),
            is_lost: kind == 'x',
        };
        let mut all = Vec::new();
        for (region, machines) in (1..).zip(federation.split(' ')) {
            for kind in machines.chars() {
                all.push(machine(region, all.len() as u64 + 1, kind));
            }
        }
        all
    }

    /// Returns the numbers of the chosen voters. The first machine leads.
    fn chosen_of(federation: &str) -> Vec<u64> {
        let chosen = chosen(NodeId::new(1).unwrap(), &machines_of(federation));
        chosen.into_iter().map(NodeId::bits).collect()
    }

    #[test]
    fn votes_move_to_ready_machines_while_none_would_miss_it() {
        let behind = Err(MoveFault::Behind(NodeId::new(2).unwrap()));
        for (federation, voters) in [
            ("v r", Ok(vec![2])),
            ("v lrr", Ok(vec![3])),
            ("vvv rrrr", Ok(vec![4, 5, 6])),
            ("v rrrrrrr", Ok(vec![2, 3, 4, 5, 6])),
            ("v l", Err(MoveFault::NoneReady)),
            ("vxv r", behind.clone()),
            ("vl r", behind),
            ("v", Err(MoveFault::NotTwoRegions)),
            ("v v v", Err(MoveFault::NotTwoRegions)),
        ] {
            let moved = moved(&machines_of(federation), RegionNumber::new(2).unwrap());
            let moved = moved.map(|nodes| nodes.into_iter().map(NodeId::bits).collect::<Vec<_>>());
            assert_eq!(moved, voters, "{federation}");
        }
    }

    #[test]
    fn only_the_last_node_of_the_third_region_leaves_two() {
        let leaves_two = |federation: &str, leaving| {
            let members = machines_of(federation).into_iter();
            let members = members.map(|machine| (machine.node, machine.region)).collect();
            let two = last_two(&members, NodeId::new(leaving).unwrap());
            two.map(|regions| regions.map(RegionNumber::number))
        };
        assert_eq!(leaves_two("vr v v", 3), Some([1, 3]));
        for (federation, leaving) in
            [("vr v v", 1), ("v v v r", 4), ("vr r", 1), ("v r", 2), ("v r", 9)]
        {
            assert_eq!(leaves_two(federation, leaving), None, "{leaving} of {federation}");
        }
    }

    #[test]
    fn the_leader_gives_votes_to_an_odd_number_of_machines() {
        for (federation, voters) in [
            ("v", &[1][..]),
            ("vr", &[1]),
            ("vrl", &[1]),
            ("vrr", &[1, 2, 3]),
            ("vvvr", &[1, 2, 3]),
            ("vvvrr", &[1, 2, 3, 4, 5]),
            ("vvvvvrr", &[1, 2, 3, 4, 5]),
            // A lost machine keeps its vote until another one is ready.
            ("vvx", &[1, 2, 3]),
            ("vxvl", &[1, 2, 3]),
            ("vxvr", &[1, 3, 4]),
            // Of four machines, one has returned under another id.
            ("vxvrr", &[1, 3, 4]),
            ("vvvvx", &[1, 2, 3, 4, 5]),
            // A machine was removed, or an operator has moved the vote.
            ("vv", &[1]),
            ("vvvv", &[1, 2, 3]),
            ("rv", &[2]),
            ("", &[]),
            // Of two regions, one decides.
            ("v r", &[1]),
            ("vrr rrr", &[1, 2, 3]),
            ("vvv x", &[1, 2, 3]),
            // The leader has moved the votes, and has yet to hand over.
            ("r v", &[2]),
            ("rrr vvv", &[4, 5, 6]),
            // The third region has caught up.
            ("v r l", &[1]),
            ("v r r", &[1, 2, 3]),
            ("vvv r l", &[1, 2, 3]),
            ("vvv rr r", &[1, 4, 6]),
            // One machine of each region votes, and another one of its region replaces it.
            ("vr vr vr", &[1, 3, 5]),
            ("v xr v", &[1, 3, 4]),
            ("v x v", &[1, 2, 3]),
            ("v v v r", &[1, 2, 3]),
            ("v x v r", &[1, 3, 4]),
            ("v v v r r", &[1, 2, 3, 4, 5]),
            ("v v v v v r r", &[1, 2, 3, 4, 5]),
            // The third region has left.
            ("vr v", &[1]),
        ] {
            assert_eq!(chosen_of(federation), voters, "{federation}");
        }
    }

    proptest! {
        #[test]
        fn chosen_voters_keep_the_rules(machines in "[vr][vxrl]{0,2}( [vxrl]{1,2}){0,6}") {
            let region = |id: &u64| {
                let mut seen = 0;
                let regions = machines.split(' ').map(|region| region.len() as u64);
                let at = regions.take_while(|size| { seen += size; seen < *id }).count();
                RegionNumber::new(u16::try_from(at + 1).unwrap()).unwrap()
            };
            let voters = chosen_of(&machines);
            let of_voters: Vec<RegionNumber> = voters.iter().map(region).collect();
            let regions: BTreeSet<RegionNumber> = of_voters.iter().copied().collect();
            prop_assert_eq!(faults(of_voters, regions.len()), []);
        }
    }

    #[test]
    fn a_quorum_is_a_majority_of_every_set() {
        let node = |id| NodeId::new(id).unwrap();
        let joint = membership(&[&[1, 2, 3], &[1, 2, 3, 4, 5]]);
        let reached = |ids: &[u64]| is_quorum(&joint, &ids.iter().copied().map(node).collect());
        assert!(reached(&[1, 2, 4, 5, 6]));
        assert!(!is_quorum(&membership(&[]), &BTreeSet::from([node(1)])), "no voters");
        for few in [&[1, 4, 5, 6][..], &[1, 2, 4, 5], &[1, 2, 3], &[]] {
            assert!(!reached(few), "{few:?}");
        }
    }

    #[test]
    fn a_quorum_remains_only_without_a_region_that_has_a_minority() {
        let without = |sets: &[&[u16]], lost, stopped: u64| {
            let lost = RegionNumber::new(lost).unwrap();
            has_quorum_without(&membership(sets), lost, |node| node.bits() != stopped)
        };
        assert!(!without(&[&[1, 1, 1]], 1, 0), "of two regions, the one that decides");
        assert!(without(&[&[1, 1, 1]], 2, 0));
        assert!((1..=3).all(|lost| without(&[&[1, 2, 3]], lost, 0)));
        assert!(!without(&[&[1, 2, 3]], 1, 3), "the third region is away");
        assert!(without(&[&[1, 2, 3]], 1, 1));
        assert!(!without(&[&[1], &[1, 2, 3]], 1, 0), "the third region is only getting its vote");
        assert!(!without(&[], 1, 0));
    }

    #[test]
    fn both_sets_of_a_joint_membership_must_keep_the_rules() {
        let right = [1, 2, 3];
        assert!(follows_rules(&membership(&[&right, &[1, 2, 3, 4, 5]]), 5));
        for sets in [[&right[..], &[1, 2, 3, 4]], [&[1, 2, 3, 4], &right], [&right, &[]]] {
            assert!(!follows_rules(&membership(&sets), 4), "{sets:?}");
        }
    }

    #[test]
    fn a_voter_that_is_not_among_the_nodes_breaks_the_rules() {
        let mut strange = membership(&[&[1, 2, 3]]);
        strange.nodes = List::new(strange.nodes.items()[1..].to_vec()).unwrap();
        assert!(!follows_rules(&strange, 3));
    }

    proptest! {
        #[test]
        fn voter_rules_guarantee_quorum_after_region_loss(
            set in prop::collection::vec(1_u16..7, 0..16)
        ) {
            let all = voters(&set);
            let quorum = all.len() / 2 + 1;
            let survives = |lost| all.iter().filter(|region| **region != lost).count() >= quorum;
            let any_loss = !all.is_empty() && all.iter().all(|region| survives(*region));
            if faults(all.iter().copied(), VOTER_REGIONS_MIN).is_empty() {
                prop_assert!(any_loss);
            } else if all.len() % 2 == 1 {
                // For an odd number of voters, the rules refuse no set that survives the loss of
                // any region.
                prop_assert!(!any_loss);
            }
        }
    }
}
