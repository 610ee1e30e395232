//! Repeats turns. A turn is what one client does once: a request, or a few that belong together. The
//! caller says what a turn does and judges its result. This module decides when turns begin and end.
//!
//! No panic of a turn is lost. A client that has died sends no request, so none of its requests
//! would fail, and the run would pass.

use std::{
    cell::Cell,
    ops::ControlFlow,
    panic::resume_unwind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use futures_util::future::try_join_all;
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until},
};

/// The usual pause between two turns of a test's client. It leaves the cores to the nodes.
pub const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// The time at which the next turn of a [`closed_loop`] begins. The first turn begins at once.
#[derive(Clone, Copy, Debug)]
pub enum Pacing {
    /// As soon as the previous turn has ended. The loop reads no clock and sets no timer.
    Continuous,
    /// This long after the previous turn has ended.
    Pause(Duration),
    /// This long after the previous turn has begun, or at its end if that is later. The loop does not
    /// catch up after a slow turn. The duration must not be zero.
    AtMostEvery(Duration),
}

/// Takes one turn after the other, until a turn breaks or the future is dropped. Returns the value of
/// the break.
///
/// A slow server gets fewer requests. So a closed loop measures capacity, but a stall delays only one
/// request.
///
/// In one of the [`Tasks`], `turn` must own what it uses (`async move`), and those types must have no
/// lifetime argument, not even `'static`. Otherwise the compiler cannot prove that the loop is `Send`.
pub async fn closed_loop<T>(pacing: Pacing, mut turn: impl AsyncFnMut() -> ControlFlow<T>) -> T {
    // Each pacing has its own loop, so that a benchmark does nothing between two requests.
    match pacing {
        Pacing::Continuous => loop {
            if let ControlFlow::Break(result) = turn().await {
                return result;
            }
        },
        Pacing::Pause(pause) => loop {
            if let ControlFlow::Break(result) = turn().await {
                return result;
            }
            sleep(pause).await;
        },
        Pacing::AtMostEvery(period) => {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                if let ControlFlow::Break(result) = turn().await {
                    return result;
                }
            }
        }
    }
}

/// Begins turns at the end of each `period`, whether or not earlier turns have ended, so that a stall
/// counts for its full duration. Dropping the future ends the loop, and cancels the turns in progress.
///
/// `turns` gets the number of the period, from 0, and the time at which its turns are due. A loop that
/// is late catches up, so that time can be in the past.
///
/// # Panics
///
/// Resumes the panic of a turn at the end of the period.
pub async fn open_loop<I>(period: Duration, mut turns: impl FnMut(usize, Instant) -> I)
where
    I: IntoIterator<Item: Future<Output = ()> + Send + 'static>,
{
    let mut in_progress = Tasks::default();
    let mut due = Instant::now();
    for number in 0..=usize::MAX {
        due += period;
        sleep_until(due).await;
        in_progress.discard_ended();
        for turn in turns(number, due) {
            in_progress.spawn(turn);
        }
    }
}

/// Runs `work` beside a continuous [`closed_loop`] for each of `turns`. Returns the result of `work`
/// when the last turns have ended too, so that every request counts.
///
/// # Errors
///
/// The first error of `work` or of a turn cancels all the rest.
pub async fn during<T, E>(
    work: impl Future<Output = Result<T, E>>,
    turns: impl IntoIterator<Item = impl AsyncFnMut() -> Result<(), E>>,
) -> Result<T, E> {
    let is_over = &Cell::new(false);
    let loops = turns.into_iter().map(|mut turn| {
        closed_loop(Pacing::Continuous, async move || match turn().await {
            Ok(()) if !is_over.get() => ControlFlow::Continue(()),
            last => ControlFlow::Break(last),
        })
    });
    let work = async {
        let result = work.await;
        is_over.set(true);
        result
    };
    let (_, result) = tokio::try_join!(try_join_all(loops), work)?;
    Ok(result)
}

/// Asynchronous workers. Each has a task of its own, so it stays on time while its owner blocks.
///
/// Dropping the value does what [`stop`](Self::stop) does.
pub struct Tasks<T: 'static = ()>(JoinSet<T>);

impl<T> Default for Tasks<T> {
    fn default() -> Self {
        Self(JoinSet::new())
    }
}

impl<T> Tasks<T> {
    /// Starts a worker, which is usually a [`closed_loop`] or an [`open_loop`].
    pub fn spawn(&mut self, worker: impl Future<Output = T> + Send + 'static)
    where
        T: Send,
    {
        self.0.spawn(worker);
    }

    /// Waits for a worker to end, and returns its result, or `None` if no worker is left.
    ///
    /// # Panics
    ///
    /// Resumes the panic of that worker.
    pub async fn join_next(&mut self) -> Option<T> {
        loop {
            if let Some(result) = result_of(self.0.join_next().await?) {
                return Some(result);
            }
        }
    }

    /// Forgets the workers that have ended, and their results.
    ///
    /// # Panics
    ///
    /// Resumes the panic of such a worker.
    pub fn discard_ended(&mut self) {
        while let Some(ended) = self.0.try_join_next() {
            result_of(ended);
        }
    }

    /// Cancels all workers in the middle of their turns.
    ///
    /// # Panics
    ///
    /// Resumes the panic of a worker that has ended before.
    pub fn stop(&mut self) {
        self.0.abort_all();
        self.discard_ended();
    }
}

impl<T> Drop for Tasks<T> {
    fn drop(&mut self) {
        // A second panic would abort the process, and leave its nodes running. The `JoinSet` cancels
        // its tasks in any case.
        if !thread::panicking() {
            self.stop();
        }
    }
}

/// Returns the result of a task, or `None` if it was cancelled. Resumes its panic.
fn result_of<T>(ended: Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(result) => Some(result),
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_cancelled)) => None,
    }
}

/// Workers whose turns block, as those of tests do. Each runs a closed loop in a thread of its own.
///
/// Dropping the value does what [`stop`](Self::stop) does. A test that is failing does not wait for the
/// turns in progress, because they may be waiting for a paused node.
pub struct Threads<T = ()> {
    is_over: Arc<AtomicBool>,
    workers: Vec<JoinHandle<Vec<T>>>,
}

impl<T> Default for Threads<T> {
    fn default() -> Self {
        Self { is_over: Arc::default(), workers: Vec::new() }
    }
}

impl<T: Send + 'static> Threads<T> {
    /// Starts a first worker, as [`spawn`](Self::spawn) does.
    #[must_use = "the worker stops when the value is dropped"]
    pub fn start(pause: Duration, turn: impl FnMut() -> T + Send + 'static) -> Self {
        let mut threads = Self::default();
        threads.spawn(pause, turn);
        threads
    }

    /// Starts a worker that repeats `turn`, and waits for `pause` after each.
    pub fn spawn(&mut self, pause: Duration, mut turn: impl FnMut() -> T + Send + 'static) {
        let is_over = Arc::clone(&self.is_over);
        self.workers.push(thread::spawn(move || {
            let mut results = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                results.push(turn());
                if !pause.is_zero() {
                    thread::park_timeout(pause);
                }
            }
            results
        }));
    }
}

impl<T> Threads<T> {
    /// Lets a wait for the workers' progress fail at once, and not at its deadline.
    ///
    /// # Panics
    ///
    /// Panics if a turn has panicked.
    #[track_caller]
    pub fn check(&self) {
        let has_failed = self.workers.iter().any(JoinHandle::is_finished);
        assert!(!has_failed, "a client of the load has failed: see its panic above");
    }

    /// Waits for the turns in progress, and begins no more. Returns the results of all turns: those of
    /// the first worker in their order, then those of the second, and so on.
    ///
    /// # Panics
    ///
    /// Resumes the panic of a turn.
    pub fn stop(mut self) -> Vec<T> {
        self.is_over.store(true, Ordering::Relaxed);
        self.join()
    }

    fn join(&mut self) -> Vec<T> {
        let ended = self.workers.drain(..).map(JoinHandle::join);
        ended.flat_map(|results| results.unwrap_or_else(|panic| resume_unwind(panic))).collect()
    }
}

impl<T> Drop for Threads<T> {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if !thread::panicking() {
            self.join();
        }
    }
}

#[cfg(test)]
mod tests;
