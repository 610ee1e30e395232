//! The trial of a candidate for the next revision: it decides requests without effect, and perhaps
//! with effect for a share of the subjects. Requests do not wait for the comparison.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_core::refusal::Refusal;
use exequatur_exchange::{
    authorization::Authorization,
    comparison::{Comparison, DifferenceTally, differences},
};
use exequatur_platform::sync::lock;
use exequatur_policy::{
    region_policy::RegionPolicy,
    rollout::{ComparedDecisions, RolloutSubject, RulesVersion, StopLimits, SubjectWindow},
};
use tokio::sync::{Mutex as AsyncMutex, mpsc};

/// The maximum number of requests that wait for their comparison. Further ones are not compared.
const QUEUE_MAX: usize = 256;

/// Decides a request by the revision in force and by the candidate, unless another revision has
/// followed.
type Job = Box<dyn FnOnce() -> Option<ComparedRequest> + Send>;

/// A candidate, and its differences from the revision in force.
#[derive(Clone)]
pub struct Trial {
    /// The policy of the candidate.
    pub candidate: Arc<RegionPolicy>,
    /// The version by which audit records name its rules.
    pub version: RulesVersion,
    /// The number of buckets of subjects that it applies to: 0 for a shadow.
    pub share: u16,
    limits: StopLimits,
    queue: Arc<(mpsc::Sender<Job>, AsyncMutex<mpsc::Receiver<Job>>)>,
    measurement: Arc<Mutex<(DifferenceTally, SubjectWindow)>>,
}

/// Both decisions about a request, each with its duration.
pub struct ComparedRequest {
    /// The id of the request in the audit log.
    pub request_id: String,
    /// The id of its client.
    pub client: String,
    /// The user or client that it is about.
    pub subject: RolloutSubject,
    /// The decision of the revision in force.
    pub in_force: (Result<Authorization, Refusal>, Duration),
    /// The decision of the candidate.
    pub candidate: (Result<Authorization, Refusal>, Duration),
}

impl Trial {
    /// Begins a trial. `earlier` is one of the same candidate with another share: its differences
    /// still count, but the limits start again.
    pub fn new(
        candidate: Arc<RegionPolicy>,
        share: u16,
        limits: StopLimits,
        earlier: Option<&Self>,
    ) -> Self {
        let tally = earlier.map(|earlier| lock(&earlier.measurement).0.clone()).unwrap_or_default();
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        Self {
            version: RulesVersion::from_policy(&candidate),
            candidate,
            share,
            limits,
            queue: Arc::new((sender, AsyncMutex::new(receiver))),
            measurement: Arc::new(Mutex::new((tally, SubjectWindow::default()))),
        }
    }

    /// Returns the same trial with its candidate compiled again. Both count together.
    pub fn with_candidate(&self, candidate: Arc<RegionPolicy>) -> Self {
        Self { candidate, ..self.clone() }
    }

    /// Queues a comparison, which `prepare` returns, unless too many wait.
    pub fn compare_later(&self, prepare: impl FnOnce() -> Job) {
        // The place is reserved first, so that a full queue costs the request nothing.
        if let Ok(place) = self.queue.0.try_reserve() {
            place.send(prepare());
        }
    }

    /// Runs the queued comparisons. Never returns.
    pub async fn run(self: Arc<Self>) -> Infallible {
        let mut jobs = self.queue.1.lock().await;
        while let Some(job) = jobs.recv().await {
            job().inspect(|request| self.count(request));
            // A comparison never awaits, so a long queue would keep the thread from serving
            // requests.
            tokio::task::yield_now().await;
        }
        std::future::pending().await
    }

    fn count(&self, request: &ComparedRequest) {
        let (in_force, old) = &request.in_force;
        let (candidate, new) = &request.candidate;
        let [before, after] =
            [in_force, candidate].map(|outcome| outcome.as_ref().map(|decision| &decision.token));
        let found = differences(&request.client, before, after);
        let (tally, window) = &mut *lock(&self.measurement);
        tally.add(&request.request_id, found);
        // A request that the revision in force refuses too says nothing against the candidate.
        if before.is_ok() {
            let subject = request.subject;
            let refusal = after.err();
            window.add(&self.limits, &ComparedDecisions { subject, refusal, old: *old, new: *new });
        }
    }

    /// Returns the differences so far.
    pub fn comparison(&self) -> Comparison {
        lock(&self.measurement).0.comparison()
    }

    /// Returns the reason to withdraw the candidate from its share, if it exceeds a limit.
    pub fn exceeded_limit(&self) -> Option<String> {
        (self.share > 0).then(|| lock(&self.measurement).1.exceeds(&self.limits)).flatten()
    }
}
