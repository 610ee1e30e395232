//! The part of every machine in the drills that the ledger has: it shows them to alerts, falls silent
//! with its region, and announces the end of a drill that no node runs any longer.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::consensus::Consensus;
use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_issuance::drills::Drills;
use exequatur_ledger::{
    AnnounceDrill, DRILL_SILENCE_MAX, DrillKind,
    drill::{Attendance, Drill, RunnerAnswer, SilenceStage},
};
use exequatur_platform::{
    clock::{Clock, every, next_tick},
    telemetry::metrics::Metrics,
};
use tokio::time::sleep_until;

use crate::{DrillRunner, DrilledMachines, DrilledRegion};

/// The interval at which the ledger is checked for drills.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of that check while the region falls silent, is silent, or catches up.
const SILENT_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which a machine stays silent without an answer of the node that runs the drill.
const SILENCE_LEASE: Duration = Duration::from_secs(10);
/// The time after a silence for which a machine goes on refusing clients, unless it has caught up. It
/// lacks the revocations of the whole drill, and does not know yet that it was evacuated.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// Follows the announced drills on one machine.
pub struct DrillWatch {
    region: Arc<dyn DrilledRegion>,
    drills: Arc<Drills>,
    consensus: Arc<Consensus>,
    machines: Arc<dyn DrilledMachines>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
}

/// This machine's part in a loss of its region.
#[derive(Default)]
struct Part {
    attended: Option<(AnnounceDrill, Attendance)>,
    stage: SilenceStage,
    is_catching_up: bool,
}

impl DrillWatch {
    /// Creates the watch for the node of this runner.
    #[must_use]
    pub fn beside(runner: &DrillRunner, metrics: Arc<Metrics>) -> Self {
        Self {
            region: Arc::clone(&runner.region),
            drills: Arc::clone(&runner.drills),
            consensus: Arc::clone(&runner.consensus),
            machines: Arc::clone(&runner.machines),
            metrics,
            clock: Arc::clone(&runner.clock),
        }
    }

    /// Follows drills until the node stops.
    pub async fn run(self) -> Infallible {
        tokio::join!(biased; self.take_part(), self.show()).0
    }

    async fn take_part(&self) -> Infallible {
        let mut changes = self.drills.changes();
        let mut part = Part::default();
        loop {
            changes.mark_unchanged();
            let due: Vec<_> =
                self.consensus.ledger().drills_to_end(self.consensus.own().region).collect();
            let loss = due.iter().find(|drill| drill.kind != DrillKind::LeaderLoss);
            let lease = self.attend(loss, &mut part).await;
            self.keep(lease, &mut part);
            // A proposal can take seconds, in which this machine would not renew its lease.
            if lease.is_none() {
                self.announce_ends(&due).await;
            }
            let is_hurried =
                part.is_catching_up || loss.is_some_and(|drill| drill.kind == DrillKind::Silence);
            let interval = if is_hurried { SILENT_INTERVAL } else { LOOK_INTERVAL };
            tokio::select! {
                biased;
                () = sleep_until(next_tick(interval)) => {}
                Ok(()) = changes.changed() => {}
            }
        }
    }

    /// Asks whether the loss of the region still runs. Returns its stage, and for how long that counts.
    async fn attend(
        &self,
        loss: Option<&AnnounceDrill>,
        part: &mut Part,
    ) -> Option<(SilenceStage, Duration)> {
        let drill = *loss.filter(|drill| !drill.is_over)?;
        if part.attended.is_none_or(|(attended, _)| attended != drill) {
            let left = Duration::from_secs(drill.until.since(self.clock.now()));
            let lease =
                if drill.kind == DrillKind::Silence { SILENCE_LEASE } else { DRILL_SILENCE_MAX };
            part.attended = Some((drill, Attendance::new(self.clock.monotonic(), left, lease)));
        }
        let answer = if drill.node == self.consensus.own().node {
            self.drills.stage().map_or(RunnerAnswer::Ended, RunnerAnswer::Runs)
        } else {
            self.machines.ask_runner(drill.node).await
        };
        part.attended.as_mut()?.1.renew(answer, self.clock.monotonic())
    }

    /// Applies the lease: the machine refuses clients, and in the silent stage also stops talking
    /// to other regions. Both effects expire unless the lease is renewed.
    fn keep(&self, lease: Option<(SilenceStage, Duration)>, part: &mut Part) {
        let (stage, left) = lease.unwrap_or_default();
        let before = std::mem::replace(&mut part.stage, stage);
        if stage != before {
            tracing::info!(?stage, "the silent drill goes to another stage on this machine");
        }
        self.consensus.keep_silent(if stage == SilenceStage::Silent {
            left
        } else {
            Duration::ZERO
        });
        if stage != SilenceStage::Speaking {
            self.drills.refuse_clients_for(left + CATCH_UP_MAX);
        } else if before != SilenceStage::Speaking {
            self.drills.refuse_clients_for(CATCH_UP_MAX);
        } else if part.is_catching_up && self.has_caught_up() {
            self.drills.refuse_clients_for(Duration::ZERO);
        }
        part.is_catching_up = stage == SilenceStage::Speaking && self.drills.refuses_clients();
    }

    fn has_caught_up(&self) -> bool {
        let ledger = self.consensus.ledger();
        let mut due = ledger.drills_to_end(self.consensus.own().region);
        !due.any(|drill| drill.kind == DrillKind::Silence) && self.region.scene().fresh
    }

    async fn announce_ends(&self, due: &[AnnounceDrill]) {
        for drill in due {
            // Only the node that was stopped can tell that it is back.
            let is_back =
                drill.node == self.consensus.own().node && drill.until <= self.clock.now();
            let is_removed = self.consensus.ledger().member(drill.node).is_none();
            if (drill.kind != DrillKind::LeaderLoss || is_back || is_removed)
                && let Err(error) = self.consensus.announce_end(*drill).await
            {
                tracing::debug!(%error, "cannot announce the end of the drill: the node tries again");
            }
        }
    }

    /// Keeps the metric of all regions' drills up to date.
    async fn show(&self) -> Infallible {
        let mut look = every(LOOK_INTERVAL);
        // If the ledger has forgotten a drill's end before this node saw it, the latest possible one counts.
        let mut latest_ends = BTreeMap::<RegionNumber, UnixTime>::new();
        loop {
            look.tick().await;
            let ledger = self.consensus.ledger();
            let now = self.clock.now();
            let mut ends = Vec::new();
            for (region, _) in ledger.regions() {
                let announced: Vec<_> = ledger.announced_drills(region).collect();
                ends.extend(announced.iter().map(|drill| (region, drill.kind, drill.until)));
                let loss = announced.iter().find(|drill| drill.kind != DrillKind::LeaderLoss);
                if let Some(loss) = loss {
                    // The ledger forgets the announcement after an hour, and the drill stays overdue.
                    latest_ends.insert(region, loss.until);
                } else if ledger.drill(region).is_some() {
                    let latest = now.plus(Drill::RegionLoss.length_max());
                    ends.push((
                        region,
                        DrillKind::RegionLoss,
                        *latest_ends.entry(region).or_insert(latest),
                    ));
                } else {
                    latest_ends.remove(&region);
                }
            }
            let own = self.consensus.own().region;
            let shown = ends.into_iter().map(|(region, kind, until)| {
                let other = (region != own).then(|| self.consensus.region_name(region));
                (label(kind), other, signed(until.since(now)) - signed(now.since(until)))
            });
            let evacuation =
                self.drills.status().filter(|status| status.drill == Drill::Evacuation);
            let evacuation =
                evacuation.map(|status| (status.drill.as_str(), None, signed(status.left)));
            self.metrics.drills.show(shown.chain(evacuation));
        }
    }
}

/// Returns the name of a drill in the metric.
const fn label(kind: DrillKind) -> &'static str {
    match kind {
        DrillKind::LeaderLoss => Drill::LeaderLoss.as_str(),
        DrillKind::RegionLoss => Drill::RegionLoss.as_str(),
        DrillKind::Silence => "silent_region_loss",
    }
}

fn signed(seconds: u64) -> i64 {
    i64::try_from(seconds).unwrap_or(i64::MAX)
}
