//! The drill in which a region falls silent: when it must end, and how long each machine keeps silent.
//!
//! A silent region gets no entries of the ledger, so nothing from outside can end the silence. Each
//! machine therefore keeps it only on a short lease, which the node that runs the drill renews. If that
//! node stops, hangs or is cut off, every machine speaks again by itself.

use std::time::Duration;

use exequatur_core::time::Ttl;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FAILED_MAX, Obstacle, StandInState, region_loss::UNSERVED_MAX};

/// The time for which a silent drill waits for an operator's evacuation, if none is automatic. Real
/// users get no tokens meanwhile.
pub const OPERATOR_EVACUATES_WITHIN: Ttl = Ttl::from_seconds(300);

/// The time after `failover.after` for which a silent drill waits for the automatic evacuation.
const EVACUATION_PATIENCE: Duration = Duration::from_secs(30);

/// The time for which a revocation may wait in the region. One that was acknowledged just before the
/// drill needs a second.
const REVOCATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// How far a region has fallen silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SilenceStage {
    /// Not at all. Other drills stay here.
    #[default]
    Speaking,
    /// Its machines refuse clients, and still send the revocations that they have acknowledged.
    Refusing,
    /// Its machines also exchange nothing with other regions.
    Silent,
}

/// What a machine learns from the node that runs its region's drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunnerAnswer {
    /// The drill runs there.
    Runs(SilenceStage),
    /// The node runs no such drill: it has ended, or the node was restarted.
    Ended,
    /// The node does not answer.
    Missing,
}

/// A machine's lease on an announced drill. All times are on the machine's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attendance {
    stage: SilenceStage,
    lease: Duration,
    /// The time of the last answer that the drill runs.
    confirmed_at: Duration,
    /// The planned end. No answer moves it.
    ends_at: Duration,
}

impl Attendance {
    /// Begins at `now` with a drill that has this much time `left`. Each answer counts for `lease`.
    #[must_use]
    pub fn new(now: Duration, left: Duration, lease: Duration) -> Self {
        Self { stage: SilenceStage::Speaking, lease, confirmed_at: now, ends_at: now + left }
    }

    /// Takes an answer. Returns the stage that the machine keeps, and for how long at most, or `None` if
    /// the drill is over.
    pub fn renew(
        &mut self,
        answer: RunnerAnswer,
        now: Duration,
    ) -> Option<(SilenceStage, Duration)> {
        match answer {
            RunnerAnswer::Runs(stage) => {
                self.stage = stage;
                self.confirmed_at = now;
            }
            RunnerAnswer::Ended => self.ends_at = now,
            RunnerAnswer::Missing => {}
        }
        let left = self.ends_at.min(self.confirmed_at + self.lease).saturating_sub(now);
        if left.is_zero() {
            // The other regions have heard the machine by now, so a second silence would prove nothing.
            self.ends_at = now;
            return None;
        }
        Some((self.stage, left))
    }
}

/// What the node that runs a silent drill sees. Its own ledger stands still, so it judges the
/// federation by the stand-in's answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SilentScene {
    /// The number of requests that have failed for other reasons: in the region, or in a row at the
    /// stand-in.
    pub failed: u64,
    /// The state of the stand-in.
    pub stand_in: StandInState,
    /// False if the stand-in's view of revocations is too old, as when no quorum remains.
    pub is_fresh: bool,
    /// The time since the stand-in last answered before the evacuation, or served after it.
    pub unserved: Duration,
    /// The time since the beginning, or `None` once the region is evacuated.
    pub awaits_evacuation: Option<Duration>,
    /// The time after which the evacuation is automatic, if it is.
    pub failover_after: Option<Ttl>,
    /// The time for which revocations may have been waiting in the region.
    pub revocation_waits: Duration,
    /// False if that is unknown, because the region's database does not answer.
    pub has_database: bool,
    /// True if the region's configuration differs from that at the beginning.
    pub is_changed: bool,
}

impl SilentScene {
    /// Returns the reason why the drill must end.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        let whole = |time: Ttl| Duration::from_secs(time.seconds().into());
        let patience = self.failover_after.map_or_else(
            || whole(OPERATOR_EVACUATES_WITHIN),
            |after| whole(after) + EVACUATION_PATIENCE,
        );
        let is_late = self.awaits_evacuation.is_some_and(|waited| waited >= patience);
        let waits =
            if self.has_database { Obstacle::RevocationWaits } else { Obstacle::NoDatabase };
        let found = [
            (self.failed >= FAILED_MAX, Obstacle::Failures { failed: self.failed }),
            (self.revocation_waits >= REVOCATION_WAIT_MAX, waits),
            (self.is_changed, Obstacle::Changed),
            (!self.is_fresh, Obstacle::StandIn(StandInState::Stale)),
            (self.unserved >= UNSERVED_MAX, Obstacle::StandIn(self.stand_in)),
            (is_late, Obstacle::NotEvacuated),
        ];
        found.into_iter().find_map(|(holds, obstacle)| holds.then_some(obstacle))
    }
}

#[cfg(test)]
mod tests {
    use super::{RunnerAnswer::*, SilenceStage::*, *};

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_machine_speaks_again_unless_the_drill_is_confirmed_and_within_its_time() {
        type Step = (u64, RunnerAnswer, Option<(SilenceStage, u64)>);
        let cases: [(&str, &[Step]); 4] = [
            ("it is stopped", &[(1, Runs(Refusing), Some((Refusing, 10))), (2, Ended, None)]),
            (
                "its node is lost, and comes back",
                &[
                    (1, Runs(Silent), Some((Silent, 10))),
                    (10, Missing, Some((Silent, 1))),
                    (11, Missing, None),
                    (12, Runs(Silent), None),
                ],
            ),
            (
                "its node does not end it",
                &[(57, Runs(Silent), Some((Silent, 3))), (60, Runs(Silent), None)],
            ),
            ("its node never answers", &[(1, Missing, Some((Speaking, 9))), (10, Missing, None)]),
        ];
        for (case, steps) in cases {
            let mut attendance = Attendance::new(at(0), at(60), at(10));
            for (second, answer, expected) in steps {
                let expected = expected.map(|(stage, left)| (stage, at(left)));
                assert_eq!(attendance.renew(*answer, at(*second)), expected, "{case}: {second} s");
            }
        }
    }

    #[test]
    fn each_stop_condition_ends_a_silent_drill() {
        let calm = SilentScene {
            failed: 9,
            stand_in: StandInState::Silent,
            is_fresh: true,
            unserved: at(9),
            awaits_evacuation: Some(at(44)),
            failover_after: Some(Ttl::from_seconds(15)),
            revocation_waits: at(4),
            has_database: true,
            is_changed: false,
        };
        let manual = SilentScene { failover_after: None, ..calm };
        let stand_in = |state| Some(Obstacle::StandIn(state));
        for (scene, expected) in [
            (calm, None),
            (SilentScene { failed: 10, ..calm }, Some(Obstacle::Failures { failed: 10 })),
            (SilentScene { revocation_waits: at(5), ..calm }, Some(Obstacle::RevocationWaits)),
            (
                SilentScene { revocation_waits: at(5), has_database: false, ..calm },
                Some(Obstacle::NoDatabase),
            ),
            (SilentScene { is_changed: true, ..calm }, Some(Obstacle::Changed)),
            (SilentScene { is_fresh: false, ..calm }, stand_in(StandInState::Stale)),
            (SilentScene { unserved: at(10), ..calm }, stand_in(StandInState::Silent)),
            (SilentScene { awaits_evacuation: Some(at(45)), ..calm }, Some(Obstacle::NotEvacuated)),
            (SilentScene { awaits_evacuation: Some(at(299)), ..manual }, None),
            (
                SilentScene { awaits_evacuation: Some(at(300)), ..manual },
                Some(Obstacle::NotEvacuated),
            ),
        ] {
            assert_eq!(scene.obstacle(), expected, "{scene:?}");
        }
    }
}
