//! The loss of a region in a drill: what its stand-in must do meanwhile, and what it cannot do.

use std::{fmt, time::Duration};

use exequatur_core::refusal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FAILED_MAX, Obstacle, Scene};

/// The time without service from the stand-in that ends a drill. At the beginning, the stand-in
/// learns of the drill within a second.
pub(super) const UNSERVED_MAX: Duration = Duration::from_secs(10);

/// The state of the stand-in, as the region in the drill sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StandInState {
    /// It would serve the region's users.
    Ready,
    /// It serves them.
    Serving,
    /// Its copy of the region's files is out of date.
    Outdated,
    /// Its revocation data is out of date.
    Stale,
    /// It would not serve all of them, for another reason.
    Unready,
    /// It does not answer, or has no files of the region.
    Silent,
}

impl StandInState {
    /// Returns the state of a stand-in that answers. `refusal` is the error id that the region's
    /// users get there, or `None` while they are served. `has_faults` is true if some clients would
    /// get no token.
    #[must_use]
    pub fn from_answer(refusal: Option<&str>, has_faults: bool) -> Self {
        let is = |id: refusal::RefusalId| refusal == Some(id.as_str());
        match refusal {
            None => Self::Serving,
            Some(_) if is(refusal::STAND_IN_NOT_ASKED) && !has_faults => Self::Ready,
            Some(_) if is(refusal::STAND_IN_OUTDATED) => Self::Outdated,
            Some(_) if is(refusal::VIEW_STALE) => Self::Stale,
            Some(_) => Self::Unready,
        }
    }

    /// Returns the reason why no drill may begin with this stand-in.
    #[must_use]
    pub const fn obstacle(self) -> Option<Obstacle> {
        match self {
            Self::Ready => None,
            Self::Serving | Self::Outdated | Self::Stale | Self::Unready | Self::Silent => {
                Some(Obstacle::StandIn(self))
            }
        }
    }

    /// Returns the name for records.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "stand_in_ready",
            Self::Serving => "stand_in_serving",
            Self::Outdated => "stand_in_outdated",
            Self::Stale => "stand_in_stale",
            Self::Unready => "stand_in_unready",
            Self::Silent => "stand_in_silent",
        }
    }
}

impl fmt::Display for StandInState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "the stand-in does not serve this region's users",
            Self::Serving => {
                "the stand-in serves this region's users, as it still does for 10 s after a return"
            }
            Self::Outdated => {
                "the stand-in's copy of this region's files is out of date: see `exequatur status`"
            }
            Self::Stale => "the stand-in's revocation data is out of date",
            Self::Unready => {
                "the stand-in would not serve every client: run `exequatur status` there"
            }
            Self::Silent => "the stand-in does not answer, or has no `[[stand_in]]` for it",
        })
    }
}

/// What the node sees while its region is out of service for a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossScene {
    /// The state of the federation.
    pub scene: Scene,
    /// True if the ledger still has the region in this drill.
    pub in_drill: bool,
    /// True if the voters of the other regions are still a quorum.
    pub has_quorum_without: bool,
    /// The state of the stand-in.
    pub stand_in: StandInState,
    /// The time since the stand-in last served the region's users, or since the drill began.
    pub unserved: Duration,
    /// The number of requests that have failed in a row at the stand-in, although it serves. It may
    /// have lost its database, for example.
    pub failed_there: u64,
}

impl LossScene {
    /// Returns the reason why the drill must end.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        let Scene { led, fresh, .. } = self.scene;
        let failed = self.scene.failed.max(self.failed_there);
        let is_unserved = self.stand_in != StandInState::Serving && self.unserved >= UNSERVED_MAX;
        if !self.in_drill {
            Some(Obstacle::Replaced)
        } else if !led {
            Some(Obstacle::NoLeader)
        } else if !self.has_quorum_without {
            Some(Obstacle::NoQuorumWithout)
        } else if failed >= FAILED_MAX {
            Some(Obstacle::Failures { failed })
        } else if !fresh {
            Some(Obstacle::NotFresh)
        } else {
            is_unserved.then_some(Obstacle::StandIn(self.stand_in))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::tests::CALM;

    #[test]
    fn a_drill_begins_only_with_a_stand_in_that_is_ready() {
        for (refusal, has_faults, expected) in [
            (Some("stand_in_not_asked"), false, StandInState::Ready),
            (Some("stand_in_not_asked"), true, StandInState::Unready),
            (Some("stand_in_outdated"), false, StandInState::Outdated),
            (Some("view_stale"), false, StandInState::Stale),
            (Some("clock_apart"), false, StandInState::Unready),
            (None, false, StandInState::Serving),
        ] {
            let state = StandInState::from_answer(refusal, has_faults);
            assert_eq!(state, expected, "{refusal:?}");
            assert_eq!(state.obstacle().is_none(), state == StandInState::Ready, "{refusal:?}");
        }
    }

    #[test]
    fn each_stop_condition_ends_the_drill() {
        let calm = LossScene {
            scene: Scene { serves: false, ..CALM },
            in_drill: true,
            has_quorum_without: true,
            stand_in: StandInState::Serving,
            unserved: Duration::ZERO,
            failed_there: 0,
        };
        let with = |scene: Scene| LossScene { scene, ..calm };
        let stale = StandInState::Stale;
        let silent = StandInState::Silent;
        let ready = StandInState::Ready;
        let just = UNSERVED_MAX.saturating_sub(Duration::from_millis(1));
        let cases = [
            (calm, None),
            (LossScene { in_drill: false, ..calm }, Some(Obstacle::Replaced)),
            (with(Scene { led: false, ..calm.scene }), Some(Obstacle::NoLeader)),
            (with(Scene { fresh: false, ..calm.scene }), Some(Obstacle::NotFresh)),
            (with(Scene { failed: 10, ..calm.scene }), Some(Obstacle::Failures { failed: 10 })),
            (LossScene { has_quorum_without: false, ..calm }, Some(Obstacle::NoQuorumWithout)),
            (LossScene { failed_there: 9, ..calm }, None),
            (LossScene { failed_there: 10, ..calm }, Some(Obstacle::Failures { failed: 10 })),
            (LossScene { stand_in: ready, unserved: just, ..calm }, None),
            (LossScene { stand_in: stale, unserved: just, ..calm }, None),
            (
                LossScene { stand_in: stale, unserved: UNSERVED_MAX, ..calm },
                Some(Obstacle::StandIn(stale)),
            ),
            (
                LossScene { stand_in: silent, unserved: UNSERVED_MAX, ..calm },
                Some(Obstacle::StandIn(silent)),
            ),
        ];
        for (scene, expected) in cases {
            assert_eq!(scene.obstacle(), expected, "{scene:?}");
        }
    }
}
