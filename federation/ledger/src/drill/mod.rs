//! Drills on a running federation with real clients: the conditions to start a drill, and the
//! conditions that end it. This module contains only the rules; the node simulates the failure.

pub(crate) mod ending;
mod failures;
mod region_loss;
mod silence;

use std::fmt;

use exequatur_core::{region::RegionId, time::Ttl};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{DrillKind, LOST_AFTER};

pub use failures::FailedRequests;
pub use region_loss::{LossScene, StandInState};
pub use silence::{Attendance, OPERATOR_EVACUATES_WITHIN, RunnerAnswer, SilenceStage, SilentScene};

/// The number of failed requests that ends a drill. Requests that the drill itself makes fail do
/// not count.
const FAILED_MAX: u64 = 10;

/// The time that a region needs to fall silent, and the others to evacuate it once it counts as lost.
const SWITCH_SECONDS: u32 = 5;

/// The time that a node needs to start, and to answer other regions again.
const RESTART_SECONDS: u32 = 10;

/// The kind of failure that is simulated.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Drill {
    /// The leader stops at once, as in a power failure, and then restarts.
    LeaderLoss,
    /// The region stops issuing tokens, and still introspects and revokes them.
    Evacuation,
    /// The region leaves service, and another one serves its users.
    RegionLoss,
}

/// A drill that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrillPlan {
    /// The kind of failure.
    pub drill: Drill,
    /// The duration.
    pub length: Ttl,
    /// The region that serves the users meanwhile. Only [`Drill::RegionLoss`] has one.
    pub stand_in: Option<RegionId>,
    /// True if the region does not leave service by itself, but falls silent, so that the other regions
    /// must notice the loss and evacuate it. Only for [`Drill::RegionLoss`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silent: bool,
}

/// What a federation is like, as far as that decides whether a drill may begin in one of its regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// True if the voters of the other regions are a quorum.
    pub has_quorum_without: bool,
    /// True if the region serves the users of another one now.
    pub stands_in: bool,
    /// The number of the region's machines.
    pub machines: usize,
    /// The time after which the others evacuate the region by themselves, if they do.
    pub failover_after: Option<Ttl>,
}

impl DrillPlan {
    /// Returns the name under which other regions know the drill, or `None` if they see nothing of it.
    #[must_use]
    pub const fn announced_as(&self) -> Option<DrillKind> {
        match self.drill {
            Drill::LeaderLoss => Some(DrillKind::LeaderLoss),
            Drill::Evacuation => None,
            Drill::RegionLoss if self.silent => Some(DrillKind::Silence),
            Drill::RegionLoss => Some(DrillKind::RegionLoss),
        }
    }

    /// Returns the reason why the drill would prove nothing in this setting, or would do more than it
    /// says. [`Drill::obstacle`] judges the federation's health.
    #[must_use]
    pub fn obstacle(&self, setting: &Setting) -> Option<Obstacle> {
        let seconds = self.length.seconds();
        let needed = setting.failover_after.unwrap_or(LOST_AFTER).seconds() + SWITCH_SECONDS;
        match self.drill {
            Drill::LeaderLoss => {
                let after = setting.failover_after.filter(|_| setting.machines == 1)?.seconds();
                (seconds + RESTART_SECONDS > after).then_some(Obstacle::WouldEvacuate { after })
            }
            Drill::Evacuation | Drill::RegionLoss if setting.stands_in => Some(Obstacle::StandsIn),
            Drill::RegionLoss if !setting.has_quorum_without => Some(Obstacle::NoQuorumWithout),
            Drill::RegionLoss if self.silent && seconds <= needed => {
                Some(Obstacle::TooShort { needed })
            }
            Drill::Evacuation | Drill::RegionLoss => None,
        }
    }
}

/// The result of one call to the operator's service, which the command that began a drill has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProbeCall {
    /// The address of the service, without its query.
    pub url: String,
    /// The client whose token was sent.
    pub client: String,
    /// `kid` in the header of the token, or `None` if the client got no token.
    pub kid: Option<String>,
    /// The reason why the call failed, or `None` if the service has answered with a status 2xx.
    pub fault: Option<String>,
}

/// The state of the federation that a node sees before and during a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scene {
    /// True if this node is the leader.
    pub leads: bool,
    /// True if a leader is known.
    pub led: bool,
    /// The number of voters that responded recently, including this node. Only a leader receives
    /// responses from all voters.
    pub heard: usize,
    /// The total number of voters.
    pub voters: usize,
    /// True if the node's revocation view is fresh.
    pub fresh: bool,
    /// True if the node's region is in service.
    pub serves: bool,
    /// The number of other regions in service.
    pub others: usize,
    /// The number of requests that failed since the drill began, except those that the drill makes
    /// fail.
    pub failed: u64,
}

/// The reason why a drill may not start or continue.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize, JsonSchema,
)]
#[expect(missing_docs, reason = "the messages explain the variants")]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "DrillObstacle")]
pub enum Obstacle {
    #[error("this node is not the leader: start the drill at the leader")]
    NotLeader,
    #[error("no leader is known")]
    NoLeader,
    #[error("{heard} of {voters} voters respond: without this node there would be no majority")]
    NoMargin { heard: usize, voters: usize },
    #[error("this node's revocation data is out of date")]
    NotFresh,
    #[error("this region is already out of service")]
    OutOfService,
    #[error("no other region is in service, so clients would have none to use")]
    NoOtherRegion,
    #[error("{failed} requests failed for reasons other than the drill")]
    Failures { failed: u64 },
    /// The stand-in does not do what the drill needs.
    #[error("{0}")]
    StandIn(StandInState),
    #[error("another region is in a drill")]
    OtherDrill,
    #[error("an operator has changed the state of the region")]
    Replaced,
    #[error(
        "the ledger has no quorum without this region, so no stand-in could take over after a real \
         loss: add a third region or a tiebreaker (`exequatur region invite --help`)"
    )]
    NoQuorumWithout,
    #[error("this region stands in for another one, whose users would get no tokens")]
    StandsIn,
    #[error(
        "the other regions need {needed} s to notice the loss and evacuate this region: choose a \
         longer `--for`"
    )]
    TooShort { needed: u32 },
    #[error(
        "this is the region's only machine, and the other regions evacuate a region that is silent for \
         {after} s: the drill must be {RESTART_SECONDS} s shorter than that, or run in another region"
    )]
    WouldEvacuate { after: u32 },
    #[error("the other regions have not evacuated this region in time")]
    NotEvacuated,
    #[error(
        "a revocation of this region waits, and cannot reach the other regions during the silence"
    )]
    RevocationWaits,
    #[error("the region's database does not answer, so a revocation could wait unseen")]
    NoDatabase,
    #[error(
        "the region's configuration has changed, and cannot reach the stand-in during the silence"
    )]
    Changed,
}

impl Obstacle {
    /// Returns the name for records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotLeader => "not_leader",
            Self::NoLeader => "no_leader",
            Self::NoMargin { .. } => "no_margin",
            Self::NotFresh => "not_fresh",
            Self::OutOfService => "out_of_service",
            Self::NoOtherRegion => "no_other_region",
            Self::Failures { .. } => "failures",
            Self::StandIn(state) => state.as_str(),
            Self::OtherDrill => "other_drill",
            Self::Replaced => "replaced",
            Self::NoQuorumWithout => "no_quorum_without",
            Self::StandsIn => "stands_in",
            Self::TooShort { .. } => "too_short",
            Self::WouldEvacuate { .. } => "would_evacuate",
            Self::NotEvacuated => "not_evacuated",
            Self::RevocationWaits => "revocation_waits",
            Self::NoDatabase => "no_database",
            Self::Changed => "changed",
        }
    }
}

impl Drill {
    /// All drills.
    pub const ALL: [Self; 3] = [Self::LeaderLoss, Self::Evacuation, Self::RegionLoss];

    /// Returns the name for commands and records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::LeaderLoss => "leader_loss",
            Self::Evacuation => "evacuation",
            Self::RegionLoss => "region_loss",
        }
    }

    /// Returns the maximum duration of the drill.
    #[must_use]
    pub const fn length_max(self) -> Ttl {
        match self {
            Self::LeaderLoss => Ttl::from_seconds(60),
            Self::Evacuation => Ttl::from_seconds(3_600),
            // Every node of the region ends the drill after `crate::DRILL_MAX`.
            Self::RegionLoss => Ttl::from_seconds(1_500),
        }
    }

    /// Returns the reason why the drill may not start or must end. Once a region has left service
    /// for a drill, [`LossScene`] decides.
    #[must_use]
    pub const fn obstacle(self, scene: &Scene) -> Option<Obstacle> {
        let Scene { heard, voters, failed, .. } = *scene;
        if !scene.led {
            return Some(Obstacle::NoLeader);
        }
        if failed >= FAILED_MAX {
            return Some(Obstacle::Failures { failed });
        }
        match self {
            Self::LeaderLoss if !scene.leads => Some(Obstacle::NotLeader),
            // The leader is among those heard, and the others must still be a majority without it.
            Self::LeaderLoss if heard <= voters / 2 + 1 => {
                Some(Obstacle::NoMargin { heard, voters })
            }
            Self::LeaderLoss => None,
            Self::Evacuation | Self::RegionLoss if !scene.fresh => Some(Obstacle::NotFresh),
            Self::Evacuation | Self::RegionLoss if !scene.serves => Some(Obstacle::OutOfService),
            Self::Evacuation | Self::RegionLoss if scene.others == 0 => {
                Some(Obstacle::NoOtherRegion)
            }
            Self::Evacuation | Self::RegionLoss => None,
        }
    }
}

impl fmt::Display for Drill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const CALM: Scene = Scene {
        leads: true,
        led: true,
        heard: 3,
        voters: 3,
        fresh: true,
        serves: true,
        others: 2,
        failed: 0,
    };

    #[test]
    fn healthy_federation_permits_every_drill() {
        for drill in Drill::ALL {
            assert_eq!(drill.obstacle(&CALM), None);
        }
    }

    #[test]
    fn a_drill_is_refused_where_it_would_mislead_or_do_more_than_it_says() {
        let three = Setting {
            has_quorum_without: true,
            stands_in: false,
            machines: 1,
            failover_after: Some(Ttl::from_seconds(15)),
        };
        let manual = Setting { failover_after: None, ..three };
        let two = Setting { has_quorum_without: false, ..three };
        let standing_in = Setting { stands_in: true, ..three };
        for (drill, silent, seconds, setting, expected) in [
            (Drill::RegionLoss, false, 1, three, None),
            (Drill::RegionLoss, false, 60, two, Some(Obstacle::NoQuorumWithout)),
            (Drill::RegionLoss, true, 60, two, Some(Obstacle::NoQuorumWithout)),
            (Drill::RegionLoss, true, 21, three, None),
            (Drill::RegionLoss, true, 20, three, Some(Obstacle::TooShort { needed: 20 })),
            (Drill::RegionLoss, true, 21, manual, Some(Obstacle::TooShort { needed: 25 })),
            (Drill::RegionLoss, true, 60, standing_in, Some(Obstacle::StandsIn)),
            (Drill::Evacuation, false, 60, standing_in, Some(Obstacle::StandsIn)),
            (Drill::Evacuation, false, 60, two, None),
            (Drill::LeaderLoss, false, 5, three, None),
            (Drill::LeaderLoss, false, 6, three, Some(Obstacle::WouldEvacuate { after: 15 })),
            (Drill::LeaderLoss, false, 60, Setting { machines: 3, ..three }, None),
            (Drill::LeaderLoss, false, 60, manual, None),
        ] {
            let plan =
                DrillPlan { drill, length: Ttl::from_seconds(seconds), stand_in: None, silent };
            assert_eq!(plan.obstacle(&setting), expected, "{plan:?} in {setting:?}");
        }
    }

    #[test]
    fn the_node_that_runs_a_drill_ends_it_before_the_others_do() {
        assert!(Drill::RegionLoss.length_max() < crate::DRILL_MAX);
    }

    #[test]
    fn leader_loss_drill_needs_a_remaining_majority() {
        for (heard, voters, may) in [(3, 3, true), (2, 3, false), (4, 5, true), (3, 5, false)] {
            let scene = Scene { heard, voters, ..CALM };
            let expected = (!may).then_some(Obstacle::NoMargin { heard, voters });
            assert_eq!(Drill::LeaderLoss.obstacle(&scene), expected, "{heard} of {voters}");
            assert_eq!(Drill::Evacuation.obstacle(&scene), None, "it takes no voter away");
        }
        let scene = Scene { leads: false, ..CALM };
        assert_eq!(Drill::LeaderLoss.obstacle(&scene), Some(Obstacle::NotLeader));
    }

    #[test]
    fn region_loss_drill_needs_healthy_other_regions() {
        let obstacles = [
            (Scene { led: false, ..CALM }, Obstacle::NoLeader),
            (Scene { fresh: false, ..CALM }, Obstacle::NotFresh),
            (Scene { serves: false, ..CALM }, Obstacle::OutOfService),
            (Scene { others: 0, ..CALM }, Obstacle::NoOtherRegion),
            (Scene { failed: FAILED_MAX, ..CALM }, Obstacle::Failures { failed: FAILED_MAX }),
        ];
        for (scene, obstacle) in obstacles {
            assert_eq!(Drill::Evacuation.obstacle(&scene), Some(obstacle));
            assert_eq!(Drill::RegionLoss.obstacle(&scene), Some(obstacle));
        }
        assert_eq!(Drill::Evacuation.obstacle(&Scene { failed: FAILED_MAX - 1, ..CALM }), None);
    }
}
