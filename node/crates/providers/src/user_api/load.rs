//! Limits the requests to a user API, and knows whether they may be the cause of its faults.
//!
//! An API under load fails as one that is down does: with status 5xx, with a closed connection, or with
//! silence. It may also go on working through requests that the node has given up. So after a failure,
//! questions go one at a time, and only a failure after a [calm](Load::is_calm) time shows an outage.

use std::{sync::Mutex, time::Duration};

use exequatur_platform::sync::lock;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// The maximum number of simultaneous questions to one API.
const QUESTIONS_MAX: usize = 16;
/// The shortest time without an answer and without parallel questions after which load explains no failure.
const CALM_MIN: Duration = Duration::from_secs(10);
/// The number of requests that an API may still be serving after the node has given them up: one for each
/// question, and one for its control account.
const BACKLOG_MAX: u32 = 32;

/// The node's load on one API.
pub(super) struct Load {
    questions: Semaphore,
    /// The place of the only question that is sent while the API is stalled.
    alone: Semaphore,
    state: Mutex<LoadState>,
}

#[derive(Default)]
struct LoadState {
    in_flight: usize,
    /// True if a question has failed, and no request was answered since.
    is_stalled: bool,
    /// The last time at which the API answered, or had several questions.
    busy_at: Option<Instant>,
    /// The time that the last answer has taken.
    latency: Duration,
}

/// The permission to send the requests of one question.
pub(super) struct Turn<'l> {
    load: &'l Load,
    _places: [Option<SemaphorePermit<'l>>; 2],
}

impl Default for Load {
    fn default() -> Self {
        let questions = Semaphore::new(QUESTIONS_MAX);
        Self { questions, alone: Semaphore::new(1), state: Mutex::default() }
    }
}

impl Load {
    /// Waits until a question may be sent.
    pub(super) async fn turn(&self) -> Turn<'_> {
        // The semaphores are never closed.
        let place = self.questions.acquire().await.ok();
        let alone = if self.is_stalled() { self.alone.acquire().await.ok() } else { None };
        // The question before this one may have got an answer.
        let alone = alone.filter(|_| self.is_stalled());
        let mut state = lock(&self.state);
        state.in_flight += 1;
        note_parallel(&mut state);
        Turn { load: self, _places: [place, alone] }
    }

    /// Notes a response which shows that the API is up, and the time that it has taken.
    pub(super) fn note_answer(&self, latency: Duration) {
        let mut state = lock(&self.state);
        state.is_stalled = false;
        state.latency = latency;
        state.busy_at = Some(Instant::now());
    }

    /// Returns whether a question has failed, and no request was answered since.
    pub(super) fn is_stalled(&self) -> bool {
        lock(&self.state).is_stalled
    }

    /// Returns whether neither an answer nor the node's own load is recent. A slow API needs longer to
    /// clear its queue, in the worst case one request after the other.
    pub(super) fn is_calm(&self) -> bool {
        let state = lock(&self.state);
        let needed = CALM_MIN.max(state.latency.saturating_mul(BACKLOG_MAX));
        state.busy_at.is_none_or(|at| at.elapsed() >= needed)
    }
}

impl Turn<'_> {
    /// Ends a turn whose question has failed without a response that shows the API to be up.
    pub(super) fn stall(self) {
        lock(&self.load.state).is_stalled = true;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.load.state);
        note_parallel(&mut state);
        state.in_flight -= 1;
    }
}

fn note_parallel(state: &mut LoadState) {
    if state.in_flight > 1 {
        state.busy_at = Some(Instant::now());
    }
}
