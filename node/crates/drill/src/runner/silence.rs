//! Leads a region into the silence of a drill, and observes how the other regions react.

use std::time::Duration;

use exequatur_consensus::consensus::StandInAnswer;
use exequatur_core::time::Ttl;
use exequatur_ledger::drill::{Obstacle, SilenceStage, SilentScene, StandInState};

use super::{ActiveDrill, DrillRunner, seconds};
use crate::SilenceFigures;

/// The time for which the silence waits until every machine refuses clients. If one does not, the report
/// says so.
const MACHINES_MAX: Duration = Duration::from_secs(5);

/// What the node has seen of a silent drill. All times are since the beginning of the drill.
#[derive(Debug)]
pub(super) struct SeenSilence {
    failover_after: Option<Ttl>,
    /// The digest of the region's configuration at the beginning.
    configuration: [u8; 32],
    /// The age of the stand-in's view of revocations at its last answer.
    view_age: Duration,
    /// The time since which revocations may have been waiting.
    pending_since: Option<Duration>,
    noticed: Option<Duration>,
    evacuated: Option<Duration>,
    served: Option<Duration>,
}

impl SeenSilence {
    pub(super) const fn new(failover_after: Option<Ttl>, configuration: [u8; 32]) -> Self {
        Self {
            failover_after,
            configuration,
            view_age: Duration::ZERO,
            pending_since: None,
            noticed: None,
            evacuated: None,
            served: None,
        }
    }

    /// Adds an answer of the stand-in. Returns true if the region was not evacuated before this one.
    pub(super) fn note(&mut self, answer: &StandInAnswer, at: Duration) -> bool {
        let awaited = self.evacuated.is_none();
        self.view_age = Duration::from_millis(answer.view_age_ms.unwrap_or_default());
        // Another region may have noticed the loss first, and the evacuation may follow at once.
        self.noticed = self.noticed.or((answer.is_lost || answer.is_out).then_some(at));
        self.evacuated = self.evacuated.or(answer.is_out.then_some(at));
        self.served = self.served.or(answer.refusal.is_none().then_some(at));
        awaited
    }

    pub(super) fn figures(&self) -> SilenceFigures {
        SilenceFigures {
            failover_after_s: self.failover_after.map(Ttl::seconds),
            noticed_s: self.noticed.map(seconds),
            evacuated_s: self.evacuated.map(seconds),
            served_s: self.served.map(seconds),
        }
    }
}

impl DrillRunner {
    /// Lets the region fall silent once it has nothing left to send. Returns the reason why the drill
    /// must end.
    pub(super) async fn keep_silence(
        &self,
        drill: &mut ActiveDrill,
        stand_in: StandInState,
    ) -> Option<Obstacle> {
        let pending = self.has_pending_revocation().await;
        // Without the database, an operator's revocation waits in the memory of any machine.
        let is_pending = pending != Some(false);
        let at = self.passed(drill);
        let seen = drill.silence.as_mut()?;
        seen.pending_since = is_pending.then(|| seen.pending_since.unwrap_or(at));
        if !is_pending && (drill.tally.are_all_out() || at >= MACHINES_MAX) {
            self.drills.set_stage(drill.running.began, SilenceStage::Silent);
        }
        let policy = self.region.policy();
        let view_age_max = Duration::from_secs(policy.freshness.max_staleness.seconds().into());
        let scene = SilentScene {
            failed: drill.tally.failures().total().max(drill.seen.stand_in_failures()),
            stand_in,
            is_fresh: seen.view_age <= view_age_max,
            unserved: self.clock.monotonic().saturating_sub(drill.served_at),
            awaits_evacuation: seen.evacuated.is_none().then_some(at),
            failover_after: seen.failover_after,
            revocation_waits: at.saturating_sub(seen.pending_since.unwrap_or(at)),
            has_database: pending.is_some(),
            is_changed: policy.digest != seen.configuration,
        };
        scene.obstacle()
    }
}
