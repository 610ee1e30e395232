//! The drill that runs on this node. Its state is in memory only, so a restart ends it. The rules
//! are in [`exequatur_ledger::drill`]. The node simulates the failure, and ends the drill.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_consensus::consensus::control::{ControlError, DrillStatus};
use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::drill::{Drill, DrillPlan, ProbeCall, SilenceStage};
use exequatur_platform::{clock::Clock, sync::lock};
use exequatur_policy::interruption::Interruption;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

/// The time before the leader stops, in which the caller gets its answer and the action is
/// recorded.
const FAREWELL: Duration = Duration::from_secs(1);

/// The maximum number of probe calls that wait to be counted. They come once a second.
const PROBE_CALLS_MAX: usize = 256;

/// The result of taking the region out of service for a drill.
pub type Departure = Result<(), ControlError>;

/// The end of a drill. A later one compares as greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct DrillOutcome {
    /// The time of its end.
    pub ended_at: UnixTime,
    /// The name of the drill.
    pub drill: String,
    /// The verdict of its report.
    pub verdict: String,
    /// The node that ran it, and has its figures.
    pub node: String,
    /// The time of its beginning.
    pub began_at: UnixTime,
}

/// For each stand-in, by its region's name, the end of the last drill that has proved the balancer: a
/// token of the stand-in's failover key came from the region's own address, and a service accepted it.
pub type BalancerProofs = BTreeMap<String, UnixTime>;

/// A probe call that the node has received.
#[derive(Clone, Debug)]
pub struct ReceivedCall {
    /// The time of its arrival on the monotonic clock.
    pub at: Duration,
    /// What the operator's command has reported.
    pub call: ProbeCall,
    /// The region whose key the token names, if the ledger has that key for this region's issuer.
    pub key_owner: Option<RegionNumber>,
}

/// The drills of a node. Only one can run at a time.
pub struct Drills {
    clock: Arc<dyn Clock>,
    current: watch::Sender<Option<RunningDrill>>,
    /// The number of requests that each interruption has refused since the node started, in the order
    /// of [`Interruption::ALL`].
    interrupted: [AtomicU64; Interruption::ALL.len()],
    /// The number of requests that have failed in the region during the drill, for other reasons.
    failed: AtomicU64,
    /// The time until which a silent drill refuses all clients, in milliseconds of the monotonic clock,
    /// or 0. The drill may run on another machine.
    refuses_until_ms: AtomicU64,
    /// The drill that has stopped this node and restarted it.
    survived: OnceLock<DrillPlan>,
    last: Mutex<Option<DrillOutcome>>,
    balancer_proofs: Mutex<BalancerProofs>,
    /// The probe calls that are not counted yet. `None` while no drill is observed.
    probe_calls: Mutex<Option<Vec<ReceivedCall>>>,
    /// The verdict of the last drill of this process, once it is recorded.
    verdict: Mutex<Option<String>>,
}

/// A drill that runs.
#[derive(Clone, Debug)]
pub struct RunningDrill {
    /// The requested drill.
    pub plan: Arc<DrillPlan>,
    /// The operator who began it.
    pub began_by: Arc<str>,
    /// The beginning on the monotonic clock.
    pub began: Duration,
    /// The planned end on the same clock.
    pub until: Duration,
    /// How far the region has fallen silent.
    pub stage: SilenceStage,
    /// The operator who waits until the region has left service.
    operator: Arc<Mutex<Option<oneshot::Sender<Departure>>>>,
}

impl RunningDrill {
    /// Returns the operator who waits until the region has left service. The first call gets it.
    #[must_use]
    pub fn operator(&self) -> Option<oneshot::Sender<Departure>> {
        lock(&self.operator).take()
    }

    /// Returns whether that operator still waits.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        lock(&self.operator).as_ref().is_some_and(|operator| !operator.is_closed())
    }
}

impl Drills {
    /// Creates the state without a drill.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            current: watch::Sender::new(None),
            interrupted: Interruption::ALL.map(|_| AtomicU64::new(0)),
            failed: AtomicU64::new(0),
            refuses_until_ms: AtomicU64::new(0),
            survived: OnceLock::new(),
            last: Mutex::default(),
            balancer_proofs: Mutex::default(),
            probe_calls: Mutex::default(),
            verdict: Mutex::default(),
        }
    }

    /// Notes drills that have ended on a machine of the region.
    pub fn note_outcomes(&self, outcomes: impl IntoIterator<Item = DrillOutcome>) {
        let mut last = lock(&self.last);
        // Outcomes compare by their end first, so the latest one remains in whatever order machines
        // report.
        *last = outcomes.into_iter().chain(last.take()).max();
    }

    /// Returns the last drill that has ended in the region.
    #[must_use]
    pub fn last_outcome(&self) -> Option<DrillOutcome> {
        lock(&self.last).clone()
    }

    /// Notes drills that have proved the balancer, on any machine of the region and in any order.
    pub fn note_balancer_proofs(&self, proofs: impl IntoIterator<Item = (String, UnixTime)>) {
        let mut known = lock(&self.balancer_proofs);
        for (stand_in, at) in proofs {
            let last = known.entry(stand_in).or_insert(at);
            *last = at.max(*last);
        }
    }

    /// Returns when drills have last proved the balancer. A later drill that fails removes no entry.
    #[must_use]
    pub fn balancer_proofs(&self) -> BalancerProofs {
        lock(&self.balancer_proofs).clone()
    }

    /// Records that a drill has stopped this node, and restarted it after `length`.
    pub fn survive(&self, length: Duration) {
        let length = Ttl::from_seconds(u32::try_from(length.as_secs()).unwrap_or(u32::MAX));
        let plan = DrillPlan { drill: Drill::LeaderLoss, length, stand_in: None, silent: false };
        // A process is restarted once.
        let _ = self.survived.set(plan);
    }

    /// Returns the drill that has stopped this node and restarted it, if there was one.
    #[must_use]
    pub fn survived(&self) -> Option<&DrillPlan> {
        self.survived.get()
    }

    /// Begins a drill, unless another one is running. If the region must leave service, the node
    /// takes it out, and then sends the result. Drop the receiver only to cancel this.
    pub fn begin(&self, plan: DrillPlan, began_by: &str) -> Option<oneshot::Receiver<Departure>> {
        let began = self.clock.monotonic();
        let until = began + Duration::from_secs(plan.length.seconds().into());
        let stage = SilenceStage::Speaking;
        let plan = Arc::new(plan);
        let began_by = Arc::from(began_by);
        let (operator, departure) = oneshot::channel();
        let operator = Arc::new(Mutex::new(Some(operator)));
        let begun = self.current.send_if_modified(|current| {
            let free = current.is_none();
            if free {
                *current = Some(RunningDrill { plan, began_by, began, until, stage, operator });
                self.failed.store(0, Ordering::Relaxed);
                *lock(&self.verdict) = None;
            }
            free
        });
        begun.then_some(departure)
    }

    /// Begins or ceases to accept probe calls.
    pub fn accept_probe_calls(&self, accepts: bool) {
        *lock(&self.probe_calls) = accepts.then(Vec::new);
    }

    /// Adds a probe call that has just ended. Returns whether further ones are wanted.
    pub fn add_probe_call(&self, call: ProbeCall, key_owner: Option<RegionNumber>) -> bool {
        let received = ReceivedCall { at: self.clock.monotonic(), call, key_owner };
        let mut calls = lock(&self.probe_calls);
        let calls = calls.as_mut().filter(|calls| calls.len() < PROBE_CALLS_MAX);
        calls.map(|calls| calls.push(received)).is_some()
    }

    /// Removes and returns the probe calls so far.
    pub fn take_probe_calls(&self) -> Vec<ReceivedCall> {
        lock(&self.probe_calls).as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Sets the verdict of the drill that has ended on this node.
    pub fn set_verdict(&self, verdict: &str) {
        *lock(&self.verdict) = Some(verdict.to_owned());
    }

    /// Returns the verdict of the last drill of this process, or `None` until it is recorded.
    #[must_use]
    pub fn verdict(&self) -> Option<String> {
        lock(&self.verdict).clone()
    }

    /// Lets the drill that began at this time go to another stage, if it still runs.
    pub fn set_stage(&self, began: Duration, stage: SilenceStage) {
        self.current.send_if_modified(|current| {
            // The time of the beginning identifies the drill, so a late task of an ended drill
            // cannot change the next one.
            let running = current.as_mut().filter(|running| running.began == began);
            running.is_some_and(|running| std::mem::replace(&mut running.stage, stage) != stage)
        });
    }

    /// Returns the stage of the loss of the region, if this node runs that drill.
    #[must_use]
    pub fn stage(&self) -> Option<SilenceStage> {
        let current = self.current.borrow();
        let running = current.as_ref().filter(|running| running.plan.drill == Drill::RegionLoss);
        running.map(|running| running.stage)
    }

    /// Lets this node refuse all clients for this time from now. Zero ends that. The refusal has a
    /// deadline, so that it ends even if the machine that runs the drill fails.
    pub fn refuse_clients_for(&self, time: Duration) {
        let until = if time.is_zero() { time } else { self.clock.monotonic() + time };
        let until = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        self.refuses_until_ms.store(until, Ordering::Relaxed);
    }

    /// Returns true if a silent drill refuses all clients. Every request asks this.
    #[must_use]
    pub fn refuses_clients(&self) -> bool {
        let until = self.refuses_until_ms.load(Ordering::Relaxed);
        until != 0 && self.clock.monotonic() < Duration::from_millis(until)
    }

    /// Ends the current drill, if there is one.
    pub fn end(&self) -> Option<Drill> {
        self.current.send_replace(None).map(|running| running.plan.drill)
    }

    /// Returns the current drill.
    #[must_use]
    pub fn current(&self) -> Option<RunningDrill> {
        self.current.borrow().clone()
    }

    /// Sets the number of requests that have failed in the region during the drill, for other reasons.
    pub fn set_failed(&self, failed: u64) {
        self.failed.store(failed, Ordering::Relaxed);
    }

    /// Returns the status of the current drill, with the failures of the whole region.
    #[must_use]
    pub fn status(&self) -> Option<DrillStatus> {
        let RunningDrill { plan, until, .. } = self.current()?;
        let left = until.saturating_sub(self.clock.monotonic()).as_secs();
        let failed = self.failed.load(Ordering::Relaxed);
        Some(DrillStatus { drill: plan.drill, left, failed })
    }

    /// Returns a signal that changes when a drill begins or ends.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Option<RunningDrill>> {
        self.current.subscribe()
    }

    fn runs(&self, drill: Drill) -> bool {
        self.current.borrow().as_ref().is_some_and(|running| running.plan.drill == drill)
    }

    /// Returns true if a drill prevents the region from issuing tokens.
    #[must_use]
    pub fn is_evacuated(&self) -> bool {
        self.runs(Drill::Evacuation)
    }

    /// Returns true if this node keeps its region out of service for a drill.
    #[must_use]
    pub fn is_region_lost(&self) -> bool {
        self.runs(Drill::RegionLoss)
    }

    /// Counts a request that was refused because the region is out of service, and that its
    /// stand-in cannot serve either.
    pub fn interrupt(&self, interruption: Interruption) {
        let counts = Interruption::ALL.iter().zip(&self.interrupted);
        for (_, count) in counts.filter(|(of, _)| **of == interruption) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of these requests since the node started.
    pub fn interrupted(&self) -> impl Iterator<Item = (Interruption, u64)> {
        let counts = self.interrupted.iter().map(|count| count.load(Ordering::Relaxed));
        Interruption::ALL.into_iter().zip(counts)
    }

    /// Waits until this node must simulate its failure. Returns how long the failure lasts.
    pub async fn gone(&self) -> Duration {
        let mut changes = self.current.subscribe();
        loop {
            // The sender lives as long as `self`, so there is no error.
            let _ = changes.wait_for(Option::is_some).await;
            tokio::time::sleep(FAREWELL).await;
            // The operator may have ended the drill already.
            let Some(RunningDrill { plan, .. }) = self.current() else { continue };
            if plan.drill == Drill::LeaderLoss {
                return Duration::from_secs(plan.length.seconds().into());
            }
        }
    }
}
