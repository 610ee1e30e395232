//! The degradations of a federation, for which `exequatur status` exits with code 4.

use exequatur_consensus::consensus::control::{
    ClusterStatus, NodeState, Stage, ViewState, VoterCheck,
};
use exequatur_core::time::UnixTime;
use exequatur_policy::{machine::Absence, stand_in::StandInFault};
use serde::Serialize;

use super::{Lockout, Outlook};
use crate::model::{Overview, RegionOverview};

/// The maximum age in seconds of the newest time in the ledger. An idle region proposes the time
/// every 10 s, and clocks may differ by 60 s. The remaining 50 s are for elections.
const BEHIND_SECONDS_MAX: u64 = 120;

/// A degradation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Degradation {
    /// A region or its stand-in refuses many users whose tokens are genuine.
    UsersRefused,
    /// The node knows no leader.
    NoLeader,
    /// The ledger keeps its quorum through fewer losses than it could at the federation's size.
    ReducedSurvival,
    /// One of two regions does not report its time, so replicated time stands still.
    SilentRegion,
    /// The leader did not check the voters.
    Unchecked,
    /// A change of the voters is due or in progress.
    VotersChange,
    /// A voter does not answer the leader, is behind, is drained, or has a full disk.
    VoterProblem,
    /// The node's data is old.
    Stale,
    /// The node's revocation data is too old.
    StaleView,
    /// The node's region could not serve all users of a region that it stands in for, by a fault of its
    /// own.
    StandIn,
    /// A region is out of service, and the stand-in that should serve its users does not serve all.
    StandInFails,
    /// A region in service does not answer this node.
    RegionLost,
    /// A node of a region in service fails a health check of `/readyz`, or would refuse every exchange.
    NodeFails,
    /// A machine of a region in service does not answer, and no other one has replaced it.
    MachineSilent,
}

impl Degradation {
    /// Returns every degradation.
    #[must_use]
    pub fn find_all(status: &ClusterStatus, overview: &Overview, now: UnixTime) -> Vec<Self> {
        let mut found =
            Vec::from_iter(Lockout::find_all(overview).next().map(|_| Self::UsersRefused));
        found.extend(Self::find_in_ledger(status, now));
        found.extend(Self::find_in_stand_ins(&status.region, overview));
        found.extend(Self::find_in_overview(overview));
        found
    }

    fn find_in_ledger(status: &ClusterStatus, now: UnixTime) -> Vec<Self> {
        let leaderless = status.leader.is_none() || status.state == NodeState::Shutdown;
        let stale = now.since(status.replicated_time) > BEHIND_SECONDS_MAX;
        let stale_view = status.view.is_some_and(|view| view.state != ViewState::Fresh);
        // Of two regions in service, the slower one sets the time, even on an up-to-date node.
        let of_two = matches!(status.stage(), Some(Stage::TwoRegions(_)))
            && status.regions.iter().all(|region| region.serves);
        let cause =
            if of_two && !leaderless && !stale_view { Self::SilentRegion } else { Self::Stale };
        let check = (!leaderless).then_some(status.voter_check);
        let has_problem = status.nodes.iter().any(|node| node.voter && node.problem.is_some());
        let found = [
            leaderless.then_some(Self::NoLeader),
            status.stage().is_none().then_some(Self::ReducedSurvival),
            (check == Some(VoterCheck::NotDone)).then_some(Self::Unchecked),
            (check == Some(VoterCheck::Changing)).then_some(Self::VotersChange),
            has_problem.then_some(Self::VoterProblem),
            stale.then_some(cause),
            stale_view.then_some(Self::StaleView),
        ];
        found.into_iter().flatten().collect()
    }

    /// Returns the degradations of stand-ins, for a node of the region `own`.
    ///
    /// The exit code is the gate of a rolling update. So a stand-in that is merely not ready closes it
    /// only in its own region, and only for a fault that this region can repair. Two regions without a
    /// tiebreaker, for example, are as sound as their size permits.
    fn find_in_stand_ins(own: &str, overview: &Overview) -> impl Iterator<Item = Self> {
        let is_unready = |home: &RegionOverview| {
            let faults = overview.stand_in_faults(own, &home.region);
            let is_own = |fault: &StandInFault| {
                // A copy is missing while its approval waits, which degrades nothing.
                !fault.prevents_switch() && *fault != StandInFault::NoCopy
            };
            home.serves
                && home.stand_ins.iter().any(|stand_in| stand_in == own)
                && !faults.contains(&StandInFault::OutOfService)
                && faults.iter().any(is_own)
        };
        let fails = |home: &RegionOverview| matches!(Outlook::of(home, overview), Outlook::NotServed { faults } if !faults.is_empty());
        let found = [
            overview.regions.iter().any(is_unready).then_some(Self::StandIn),
            overview.regions.iter().any(fails).then_some(Self::StandInFails),
        ];
        found.into_iter().flatten()
    }

    /// Returns the degradations of the regions in service, and of the node that was asked.
    fn find_in_overview(overview: &Overview) -> impl Iterator<Item = Self> {
        let serving = || overview.regions.iter().filter(|region| region.serves);
        let heard = || {
            serving()
                .filter(|region| region.silent_seconds.is_none())
                .flat_map(|region| region.nodes.values())
        };
        let fails = overview.faults.iter().any(|fault| !fault.is_met)
            || heard()
                .flatten()
                .any(|node| !node.failed.is_empty() || node.unintended_refusal().is_some());
        // A replaced machine does not count, because this exit code is the gate of a replacement.
        let lacks_machine = |region: &RegionOverview| {
            let mut absences = region.absences.iter();
            absences.any(|(node, absence)| {
                *absence == Absence::Missing && !region.is_stopped_by_drill(node)
            })
        };
        let found = [
            serving().any(|region| region.silent_seconds.is_some()).then_some(Self::RegionLost),
            fails.then_some(Self::NodeFails),
            serving().any(lacks_machine).then_some(Self::MachineSilent),
        ];
        found.into_iter().flatten()
    }

    /// Describes the degradation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::UsersRefused => "many users with genuine tokens are refused",
            Self::RegionLost => "a region in service is silent, so its users may get no tokens",
            Self::NodeFails => "a node cannot serve all requests",
            Self::MachineSilent => {
                "a machine does not answer: start its node, replace it, or run `exequatur node remove`"
            }
            Self::NoLeader => "no leader: revocations and other proposals wait",
            Self::ReducedSurvival => "the loss of one region or machine can stop the federation",
            Self::SilentRegion => {
                "one of the two regions has reported no time for over 2 minutes, so new keys wait and \
                 nothing is purged: start its node or correct its clock, or, if it is lost, run \
                 `exequatur region evacuate REGION`"
            }
            Self::Unchecked => {
                "the leader has not answered, so the voters were not checked: try again"
            }
            Self::VotersChange => {
                "the leader is changing the voters: stop no machine until it is done"
            }
            Self::VoterProblem => {
                "a voter does not follow, or could not lead: stop no other machine until it is repaired \
                 or replaced"
            }
            Self::Stale => {
                "the newest time in the ledger is over 2 minutes old: the node receives nothing new, or \
                 a clock is wrong"
            }
            Self::StaleView => {
                "the node's revocation data is too old: it neither issues nor accepts border grants"
            }
            Self::StandInFails => {
                "a region is out of service, and its stand-in does not serve all of its users"
            }
            Self::StandIn => {
                "this region could not serve every user of a region that it stands in for"
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use exequatur_consensus::consensus::control::{NodeStatus, RegionStatus, ViewStatus};
    use exequatur_core::fixed::FixedBytes;
    use exequatur_ledger::membership::NodeId;

    use super::*;

    pub(in crate::status) fn healthy_status() -> ClusterStatus {
        let node = NodeId::new(1).unwrap();
        ClusterStatus {
            cluster: String::new(),
            epoch: 1,
            node,
            region: String::new(),
            state: NodeState::Leader,
            term: 1,
            leader: Some(node),
            level: 1,
            last_log_index: None,
            committed_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            replicated_time: UnixTime::from_seconds(1_000),
            state_digest: FixedBytes([0; 32]),
            policy: FixedBytes([0; 32]),
            policy_version: 1,
            keys: Vec::new(),
            regions: regions(3),
            tables: Vec::new(),
            drill: None,
            failover_keys: Vec::new(),
            audit_logs: Vec::new(),
            nodes: (1..=3).map(|n| in_region(&n.to_string(), voter(n, Some(0)))).collect(),
            survives_any_region: true,
            voter_check: VoterCheck::Done,
            view: None,
            warnings: Vec::new(),
        }
    }

    fn regions(count: u8) -> Vec<RegionStatus> {
        let region =
            |number: u8| RegionStatus { region: number.to_string(), serves: true, stand_in: None };
        (1..=count).map(region).collect()
    }

    fn in_region(region: &str, node: NodeStatus) -> NodeStatus {
        NodeStatus { region: region.to_owned(), ..node }
    }

    pub(in crate::status) fn voter(number: u64, last_seen_ms: Option<u64>) -> NodeStatus {
        NodeStatus {
            node: NodeId::new(number).unwrap(),
            region: String::new(),
            voter: true,
            address: None,
            matched_index: None,
            last_seen_ms,
            build: None,
            levels: None,
            problem: None,
        }
    }

    #[test]
    fn each_condition_has_its_cause() {
        let of = |change: fn(&mut ClusterStatus), now| {
            let mut status = healthy_status();
            change(&mut status);
            Degradation::find_in_ledger(&status, UnixTime::from_seconds(now))
        };
        assert_eq!(of(|_| {}, 1_120), []);
        assert_eq!(of(|_| {}, 0), [], "a clock that is slow here says nothing");
        assert_eq!(of(|_| {}, 1_121), [Degradation::Stale]);
        assert_eq!(of(|s| s.leader = None, 1_000), [Degradation::NoLeader]);
        assert_eq!(of(|s| s.state = NodeState::Shutdown, 1_000), [Degradation::NoLeader]);
        let reduced = of(|s| s.survives_any_region = false, 1_000);
        assert_eq!(reduced, [Degradation::ReducedSurvival]);
        let sick = |s: &mut ClusterStatus| s.nodes[2].problem = Some(String::new());
        assert_eq!(of(sick, 1_000), [Degradation::VoterProblem]);
        assert_eq!(of(|s| s.voter_check = VoterCheck::NotDone, 1_000), [Degradation::Unchecked]);
        assert_eq!(
            of(|s| s.voter_check = VoterCheck::Changing, 1_000),
            [Degradation::VotersChange]
        );
        for (state, expected) in [
            (ViewState::Fresh, &[][..]),
            (ViewState::Local, &[Degradation::StaleView]),
            (ViewState::Stale, &[Degradation::StaleView]),
        ] {
            let view = ViewStatus { age_ms: Some(1), state, local_seconds_left: None };
            let status = ClusterStatus { view: Some(view), ..healthy_status() };
            assert_eq!(
                Degradation::find_in_ledger(&status, UnixTime::from_seconds(1_000)),
                expected
            );
        }
        let all = of(|s| (s.leader, s.survives_any_region) = (None, false), 9_999);
        assert_eq!(all, [Degradation::NoLeader, Degradation::ReducedSurvival, Degradation::Stale]);
    }

    #[test]
    fn a_silent_machine_degrades_its_region_even_without_a_vote() {
        let of = |serves, absence| {
            let absences = [("4".to_owned(), absence)].into();
            let region = RegionOverview { serves, absences, ..RegionOverview::default() };
            let overview = Overview { regions: vec![region], ..Overview::default() };
            Degradation::find_all(&healthy_status(), &overview, UnixTime::from_seconds(1_000))
        };
        assert_eq!(of(true, Absence::Missing), [Degradation::MachineSilent]);
        assert_eq!(of(true, Absence::Replaced), []);
        assert_eq!(of(false, Absence::Missing), [], "operators have dealt with the region");
    }

    #[test]
    fn stalled_time_is_blamed_on_the_silent_region() {
        let of = |change: fn(&mut ClusterStatus)| {
            let second = NodeStatus { voter: false, ..in_region("2", voter(2, None)) };
            let nodes = vec![in_region("1", voter(1, None)), second];
            let mut status = ClusterStatus { regions: regions(2), nodes, ..healthy_status() };
            change(&mut status);
            Degradation::find_in_ledger(&status, UnixTime::from_seconds(1_121))
        };
        assert_eq!(of(|_| {}), [Degradation::SilentRegion]);
        assert_eq!(of(|s| s.regions[1].serves = false), [Degradation::Stale]);
        assert_eq!(of(|s| s.leader = None), [Degradation::NoLeader, Degradation::Stale]);
    }

    #[test]
    fn degraded_status_depends_on_federation_size() {
        // Each node has its region and says whether it votes.
        let stage = |count, nodes: &[(&str, bool)], expected: Option<Stage<'_>>| {
            let node = |(number, (region, voter)): (u64, &(&str, bool))| NodeStatus {
                voter: *voter,
                ..in_region(region, self::voter(number, Some(0)))
            };
            let nodes = (1..).zip(nodes).map(node).collect();
            let status = ClusterStatus {
                regions: regions(count),
                nodes,
                survives_any_region: false,
                ..healthy_status()
            };
            assert_eq!(status.stage(), expected, "{:?}", status.nodes);
            let degraded = Degradation::find_in_ledger(&status, UnixTime::from_seconds(1_000));
            assert_eq!(degraded.contains(&Degradation::ReducedSurvival), expected.is_none());
        };
        let one = NodeId::new(1).unwrap();
        stage(1, &[("a", true)], Some(Stage::OneMachine));
        stage(1, &[("a", true), ("a", false)], Some(Stage::OneVoter(one)));
        stage(1, &[("a", true), ("a", true)], Some(Stage::TwoVoters));
        stage(1, &[("a", true), ("a", true), ("a", true)], Some(Stage::OneRegion));
        stage(2, &[("a", true), ("b", false)], Some(Stage::TwoRegions("a")));
        stage(2, &[("a", true)], Some(Stage::OneMachine));
        stage(3, &[("a", true), ("b", false)], Some(Stage::TwoRegions("a")));
        stage(2, &[("a", true), ("b", true)], None);
        stage(2, &[("a", true), ("a", true), ("b", true)], None);
        stage(3, &[("a", true), ("b", false), ("c", false)], None);
    }

    #[test]
    fn five_voters_tolerate_one_silent_and_one_lost() {
        let survives = |voters: u64, silent: u64, voter_check| {
            let region = |number: u64| NodeStatus {
                problem: (number <= silent).then(String::new),
                ..in_region(&number.to_string(), voter(number, None))
            };
            let nodes = (1..=voters).map(region).collect();
            let status = ClusterStatus { nodes, voter_check, ..healthy_status() };
            assert_eq!(status.survives_machine(), status.survives_region());
            status.survives_region()
        };
        assert!(!survives(3, 1, VoterCheck::Done) && survives(5, 1, VoterCheck::Done));
        assert!(!survives(3, 0, VoterCheck::NotDone) && !survives(3, 0, VoterCheck::Changing));
    }
}
