//! Runs the drills in which this region issues no tokens: takes the region out of service, watches
//! for stop conditions, brings the region back, and records the figures for the report.

mod gateways;
mod leader_loss;
mod lost;
mod machines;
mod observations;
mod probe;
mod silence;

use std::{collections::BTreeSet, convert::Infallible, pin::pin, sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, Event};
use exequatur_consensus::consensus::{
    Consensus, StandInQuestion,
    control::{ControlError, RegionChange},
};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_issuance::{
    audit::AuditLog,
    drills::{DrillOutcome, Drills, ReceivedCall, RunningDrill},
};
use exequatur_ledger::{
    DrillKind, RegionState, ReturnDelay,
    drill::{Drill, DrillPlan, LossScene, Obstacle, Scene, Setting, SilenceStage, StandInState},
    membership::NodeId,
};
use exequatur_platform::clock::{Clock, every};
use exequatur_policy::{machine::FigureGap, region_policy::RegionPolicy};
use exequatur_store::Store;
use tokio::time::{sleep, timeout};

pub use self::machines::{CountersAnswer, DrilledMachines, MachineCounters};
use self::{
    machines::RegionTally,
    observations::{DrillObservations, interrupted_features, limited},
    probe::SigningKey,
    silence::SeenSilence,
};
use crate::{FailureFigures, Figures, MachineFigures, Verdict, live::BACK_WITHIN, rounded};

/// The interval at which the node checks that a drill may continue.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time for which the figures wait for the region's return. The region still returns
/// later.
const BACK_MAX: Duration = Duration::from_secs(60);
/// The interval at which the region tries to return.
const BACK_INTERVAL: Duration = Duration::from_millis(250);

/// The time after the return for which requests are still counted, so that the report shows it.
const AFTER_RETURN: Duration = Duration::from_secs(3);

/// What a drill needs to know of the node's endpoints.
pub trait DrilledRegion: Send + Sync {
    /// Returns the region's policy.
    fn policy(&self) -> Arc<RegionPolicy>;

    /// Returns the state of the federation, as this node sees it.
    fn scene(&self) -> Scene;

    /// Returns what the federation is like for a drill of this region.
    fn setting(&self) -> Setting;

    /// Drops this machine's figures of clients.
    fn forget_served(&self);
}

/// Runs the drills of a node.
pub struct DrillRunner {
    /// The endpoints.
    pub region: Arc<dyn DrilledRegion>,
    /// The drills that operators begin and end.
    pub drills: Arc<Drills>,
    /// Takes the region out of service, and asks its stand-in.
    pub consensus: Arc<Consensus>,
    /// Receives the figures.
    pub audit: AuditLog,
    /// The region's database, with the audit log and the outbox.
    pub store: Arc<dyn Store>,
    /// The source of the numbers of requests.
    pub machines: Arc<dyn DrilledMachines>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

/// A drill that this node runs.
struct ActiveDrill {
    running: RunningDrill,
    /// The time of the operator's command.
    began_at: UnixTime,
    /// The time from which the region issues no tokens, on the monotonic clock.
    began: Duration,
    /// The stand-in, if the region has left service.
    stand_in: Option<RegionNumber>,
    /// The time at which the stand-in last served, on the monotonic clock.
    served_at: Duration,
    seen: DrillObservations,
    tally: RegionTally,
    /// The stand-in's machines whose figures were missing from one of its answers.
    silent_there: BTreeSet<NodeId>,
    /// The other regions' reaction to the region's silence, if the drill has one.
    silence: Option<SeenSilence>,
}

impl DrillRunner {
    /// Runs drills until the node stops.
    pub async fn run(self) -> Infallible {
        tokio::join!(self.record_return(), self.run_all()).1
    }

    async fn run_all(&self) -> Infallible {
        let mut changes = self.drills.changes();
        loop {
            let is_ours = |running: &Option<RunningDrill>| {
                running.as_ref().is_some_and(|running| running.plan.drill != Drill::LeaderLoss)
            };
            // The sender lives as long as `self`, so there is no error.
            let begun = changes.wait_for(is_ours).await.ok().and_then(|running| running.clone());
            let Some(running) = begun else { continue };
            let began = running.began;
            let began_at = self.clock.now();
            self.drills.accept_probe_calls(running.plan.stand_in.is_some());
            if self.leave(&running).await {
                let mut drill = self.begin(running, began_at).await;
                // The counting has begun, so it includes what the operator sends next. An operator who
                // no longer waits finds the drill in the status.
                if let Some(operator) = drill.running.operator() {
                    let _ = operator.send(Ok(()));
                }
                let why = tokio::select! {
                    why = self.follow(&mut drill) => why,
                    () = self.stopped(began) => "stopped",
                };
                self.finish(drill, why).await;
            }
            self.drills.accept_probe_calls(false);
        }
    }

    /// Takes the region out of service, if the drill needs that. Returns whether the drill continues,
    /// and notifies the operator if it does not.
    async fn leave(&self, running: &RunningDrill) -> bool {
        let DrillPlan { stand_in: Some(stand_in), .. } = &*running.plan else { return true };
        if !running.is_awaited() {
            // The operator has received an error already, and does not expect the drill.
            self.end(running.began);
            return false;
        }
        self.region.forget_served();
        let mut left = self.consensus.announce_drill(&running.plan).await;
        if left.is_ok() && !running.plan.silent {
            let change = self.change(RegionState::Draining, Some(stand_in.clone()));
            left = self.consensus.set_region(&change).await;
        }
        let left = left.and_then(|()| self.is_alone());
        if left.is_ok() {
            return true;
        }
        self.end(running.began);
        if let Some(operator) = running.operator() {
            let _ = operator.send(left); // The operator may have gone.
        }
        // A command without an answer may still take effect.
        self.return_to_service().await;
        false
    }

    /// Checks again that no other region is in a drill, because two may have begun at once.
    fn is_alone(&self) -> Result<(), ControlError> {
        let consensus = &self.consensus;
        if consensus.ledger().is_other_in_drill(consensus.own().region) {
            return Err(ControlError::Obstacle(Obstacle::OtherDrill));
        }
        Ok(())
    }

    async fn begin(&self, running: RunningDrill, began_at: UnixTime) -> ActiveDrill {
        let stand_in = running.plan.stand_in.as_ref();
        let began = self.clock.monotonic();
        let tally = RegionTally::new(self.consensus.own().node, self.machines.counters().await);
        let silence = running.plan.silent.then(|| {
            self.drills.set_stage(running.began, SilenceStage::Refusing);
            SeenSilence::new(self.region.setting().failover_after, self.region.policy().digest)
        });
        ActiveDrill {
            began_at,
            began,
            stand_in: stand_in.and_then(|name| self.consensus.region_number(name).ok()),
            served_at: began,
            seen: DrillObservations::new(running.plan.length),
            tally,
            silence,
            silent_there: BTreeSet::new(),
            running,
        }
    }

    /// Watches the drill until it must end, and returns the reason.
    async fn follow(&self, drill: &mut ActiveDrill) -> &'static str {
        let mut look = every(LOOK_INTERVAL);
        loop {
            look.tick().await;
            let state = self.observe(drill).await;
            let obstacle = if drill.silence.is_some() {
                self.keep_silence(drill, state).await
            } else {
                self.obstacle(drill, state)
            };
            if let Some(obstacle) = obstacle {
                let failures = FailureFigures::describe(&self.failures(drill));
                tracing::warn!(%obstacle, failures, "the drill was aborted");
                return obstacle.as_str();
            }
            if self.clock.monotonic() >= drill.running.until {
                tracing::info!("the drill is over");
                return "over";
            }
        }
    }

    /// Waits until an operator has stopped the drill that began at this time.
    async fn stopped(&self, began: Duration) {
        let mut changes = self.drills.changes();
        let is_over = |current: &Option<RunningDrill>| {
            current.as_ref().is_none_or(|current| current.began != began)
        };
        // The sender lives as long as `self`, so there is no error.
        let _ = changes.wait_for(is_over).await;
    }

    /// Ends the drill that began at this time, if it still runs.
    fn end(&self, began: Duration) {
        let current = self.drills.current();
        if current.is_some_and(|current| current.began == began) {
            self.drills.end();
        }
    }

    /// Returns the time since the region stopped issuing tokens.
    fn passed(&self, drill: &ActiveDrill) -> Duration {
        self.clock.monotonic().saturating_sub(drill.began)
    }

    fn obstacle(&self, drill: &ActiveDrill, stand_in: StandInState) -> Option<Obstacle> {
        let scene = self.region.scene();
        let Some(region) = drill.stand_in else { return drill.running.plan.drill.obstacle(&scene) };
        let consensus = &self.consensus;
        let in_drill = consensus.ledger().drill(consensus.own().region) == Some(region);
        let unserved = self.clock.monotonic().saturating_sub(drill.served_at);
        let failed_there = drill.seen.stand_in_failures();
        let has_quorum_without = self.region.setting().has_quorum_without;
        LossScene { scene, in_drill, has_quorum_without, stand_in, unserved, failed_there }
            .obstacle()
    }

    /// Returns the requests that count toward the stop condition, in the region and at its stand-in.
    fn failures(&self, drill: &ActiveDrill) -> Vec<FailureFigures> {
        let mut failures =
            FailureFigures::list(&self.region.policy().region, &drill.tally.failures());
        if let Some(stand_in) = &drill.running.plan.stand_in {
            failures.extend(FailureFigures::list(stand_in, &drill.seen.named_stand_in_failures()));
        }
        failures
    }

    /// Adds what has happened since the last call. Returns the state of the stand-in.
    async fn observe(&self, drill: &mut ActiveDrill) -> StandInState {
        let at = self.count(drill).await;
        drill.seen.note_refused(&drill.tally.refused_clients(at), at);
        let state = self.ask(drill).await;
        drill.seen.count(drill.tally.counts(), at);
        for ReceivedCall { at, call, key_owner } in self.drills.take_probe_calls() {
            let key =
                SigningKey::from_owner(key_owner, self.consensus.own().region, drill.stand_in);
            drill.seen.probe.add(at.saturating_sub(drill.began), &call, key);
        }
        state
    }

    /// Adds the counters of the region's machines. Returns the time of the question.
    async fn count(&self, drill: &mut ActiveDrill) -> Duration {
        let at = self.passed(drill);
        drill.tally.add(self.machines.counters().await, at);
        // The failures of this drill must not end the next one.
        if self.drills.current().is_some_and(|current| current.began == drill.running.began) {
            self.drills.set_failed(drill.tally.failures().total());
        }
        at
    }

    /// Continues to observe after the return, until the probe has reached the service again.
    async fn observe_return(&self, drill: &mut ActiveDrill, took: Duration) {
        let shown = self.passed(drill) + AFTER_RETURN;
        let is_wanted = |drill: &ActiveDrill| {
            let now = self.passed(drill);
            let awaits_probe = drill.seen.probe.awaits_return(took);
            now < shown || awaits_probe && now < took + BACK_WITHIN
        };
        // The operator of the next drill must not wait.
        while is_wanted(drill) && self.drills.current().is_none() {
            sleep(LOOK_INTERVAL).await;
            self.observe(drill).await;
        }
    }

    /// Asks the stand-in about this region's clients.
    async fn ask(&self, drill: &mut ActiveDrill) -> StandInState {
        let Some(stand_in) = drill.stand_in else { return StandInState::Silent };
        let question = StandInQuestion::default();
        let Ok((answer, silent)) = self.consensus.ask_each(stand_in, question).await else {
            return StandInState::Silent;
        };
        drill.silent_there.extend(silent);
        let state = StandInState::from_answer(answer.refusal.as_deref(), !answer.faults.is_empty());
        let at = self.passed(drill);
        // Until the evacuation, the stand-in of a silent region only has to answer.
        let awaits_evacuation = drill.silence.as_mut().is_some_and(|seen| seen.note(&answer, at));
        if awaits_evacuation {
            drill.seen.delay_switch(at);
        }
        if state == StandInState::Serving || awaits_evacuation {
            drill.served_at = self.clock.monotonic();
        }
        drill.seen.note(&answer, at);
        state
    }

    /// Ends the drill, brings the region back, and records the figures.
    async fn finish(&self, mut drill: ActiveDrill, why: &'static str) {
        let ended = self.clock.monotonic();
        let took = self.passed(&drill);
        self.end(drill.running.began);
        // What fails from now on has not ended the drill.
        let failures = self.failures(&drill);
        // An operator who has replaced the drill decides about the return.
        let returns = drill.stand_in.is_some() && why != Obstacle::Replaced.as_str();
        let mut back = pin!(self.return_to_service());
        let returning = async {
            let returned =
                if returns { timeout(BACK_MAX, back.as_mut()).await.ok() } else { Some(false) };
            (returned, self.clock.monotonic().saturating_sub(ended))
        };
        let last_look = async {
            // The stand-in may have taken over since the last question. A later evacuation is no success.
            if drill.silence.is_some() {
                self.ask(&mut drill).await;
            }
            self.count(&mut drill).await;
        };
        // A machine that is silent must not delay the return.
        let ((), (returned, back_after)) = tokio::join!(biased; last_look, returning);
        let silence = drill.silence.take().map(|seen| seen.figures());
        let counts = drill.tally.counts();
        let machines = self.machine_figures(&drill);
        let interrupted = if drill.stand_in.is_some() {
            interrupted_features(&self.region.policy(), drill.tally.interrupted())
        } else {
            Vec::new()
        };
        self.observe(&mut drill).await;
        if returned == Some(true) {
            self.observe_return(&mut drill, took).await;
        }
        let observed = self.passed(&drill);
        let policy = &self.region.policy();
        let plan = &drill.running.plan;
        let figures = Figures {
            began_by: drill.running.began_by.to_string(),
            began_at: drill.began_at,
            seconds: seconds(took),
            why: why.to_owned(),
            back_after_s: (returned == Some(true)).then(|| seconds(back_after)),
            interrupted,
            failures,
            silence,
            machines,
            ..drill.seen.figures(plan, policy, counts, took, observed)
        };
        let late_return = async {
            if returned.is_none() {
                back.await;
            }
        };
        let recorded = async {
            self.record(plan.drill, why, figures).await;
            self.drills.accept_probe_calls(false);
        };
        tokio::join!(recorded, late_return);
    }

    /// Returns the figures of the region's machines, and the stand-in's machines that were silent.
    fn machine_figures(&self, drill: &ActiveDrill) -> Vec<MachineFigures> {
        let mut machines = drill.tally.figures(|node| self.machines.label(node));
        machines.extend(drill.silent_there.iter().map(|node| MachineFigures {
            machine: self.machines.label(*node),
            is_of_stand_in: true,
            gap: Some(FigureGap::Silent),
            ..MachineFigures::default()
        }));
        limited(machines)
    }

    /// Adds the lost revocations to the figures, and writes them to the audit log.
    async fn record(&self, drill: Drill, why: &'static str, mut figures: Figures) {
        figures.revocations_lost = self.lost_since(figures.began_at).await;
        let verdict = figures.report("", None).verdict;
        // The loss of a region passes only with a call that proves the balancer.
        let proved_for = figures.stand_in.clone().filter(|_| verdict == Verdict::Pass);
        let verdict = verdict.word();
        self.drills.note_outcomes([DrillOutcome {
            ended_at: self.clock.now(),
            drill: figures.drill.clone(),
            verdict: verdict.to_owned(),
            node: self.consensus.own().node.to_string(),
            began_at: figures.began_at,
        }]);
        let figures = serde_json::to_value(figures).unwrap_or_default();
        let event = Event::DrillEnded { drill: drill.as_str(), why, figures };
        let record = AuditRecord::new(self.clock.now(), None, event);
        if self.audit.record_only(&record).await.is_err() {
            tracing::error!("cannot record the end of the drill in the audit log");
        } else {
            self.drills.note_balancer_proofs(proved_for.map(|region| (region, self.clock.now())));
            self.drills.set_verdict(verdict);
        }
    }

    /// Brings the region back into service, however long this takes. Returns false if an operator
    /// keeps it out. Only the answer of the ledger counts, because an earlier command may still
    /// take effect.
    async fn return_to_service(&self) -> bool {
        let consensus = &self.consensus;
        let own = consensus.own().region;
        let change = self.change(RegionState::Active, None);
        loop {
            let hold =
                if self.audit.authorizes() { ReturnDelay::None } else { ReturnDelay::NoAuditLog };
            let ledger = consensus.ledger();
            // After a silence, only the entry with its end shows that this ledger has caught up.
            let awaits_end =
                ledger.drills_to_end(own).any(|drill| drill.kind == DrillKind::Silence);
            let may_return = if awaits_end {
                Some(false)
            } else {
                ledger.may_return(own, hold, self.clock.now())
            };
            drop(ledger);
            let Some(may_return) = may_return else { return false };
            if may_return {
                match consensus.set_region(&change).await {
                    Ok(()) => return true,
                    Err(error) => tracing::debug!(%error, "the region cannot return yet"),
                }
            }
            sleep(BACK_INTERVAL).await;
        }
    }

    /// Returns a change of this region's state.
    fn change(&self, state: RegionState, stand_in: Option<RegionId>) -> RegionChange {
        RegionChange { region: self.region.policy().region.clone(), state, stand_in }
    }
}

fn seconds(time: Duration) -> f64 {
    rounded(time.as_secs_f64())
}
