//! Worker threads with one session each, a bounded queue, and a deadline for each call.
//!
//! Calls to a device block, a session belongs to one thread, and a device may never answer. The calls
//! therefore run on the threads of the pool. The deadline of a call limits its time in the device.
//! When a call misses it, its worker is stuck in the library and cannot be stopped. The pool
//! *abandons* the worker and starts another one, so that it does not run out of workers. If the
//! call of an abandoned worker returns later, the worker ends, or rejoins the pool if that is short
//! of workers.
//!
//! The time in the queue depends on the load and says nothing about the device. A call that would
//! wait for longer than the deadline is refused at once. The pool knows nothing about keys, PINs or
//! handles.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    num::NonZeroU8,
    ops::Range,
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use exequatur_platform::{
    clock::{Clock, within_parts},
    sync::lock,
};
use tokio::sync::oneshot;

use super::session::{Input, KeyReference, OpenSession, Request};
use crate::{Outage, SignError};

/// The maximum number of calls that wait for a worker. A node serves as many requests at the same
/// time, so usually the expected waiting time limits the queue.
const QUEUE_CALLS_MAX: u32 = 1_024;
/// The number of recent signatures over which their mean time is taken.
const MEAN_OVER: u32 = 8;
/// The maximum number of calls that a worker takes at once.
const SHARE_MAX: usize = 4;
/// The mean time of a signature below which a worker takes several calls at once. Each wake-up of a
/// caller delays the threads that sign by about 10 µs, a tenth of a signature in software. A slower
/// device gains nothing.
const SHARED_BELOW: Duration = Duration::from_millis(1);
/// The maximum number of workers that may be stuck in the device at once. Each uses a thread and a
/// session. Beyond it, stuck workers are not replaced, and calls time out, which opens the breaker.
const WORKERS_HUNG_MAX: usize = 16;
/// The maximum time that a graceful shutdown waits for pending calls.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// The size and limits of a pool.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolSettings {
    /// The number of workers, and thus of sessions in use at the same time.
    pub(crate) workers: usize,
    /// The number of calls that the device answers with one request, or `None` if it signs one after the
    /// other.
    pub(crate) batch: Option<NonZeroU8>,
    /// The maximum time of a call in the device, and the maximum time that it waits for a worker.
    pub(crate) deadline: Duration,
}

/// A pool of threads that sign. Dropping it stops all workers that are not stuck.
pub(crate) struct SessionPool {
    shared: Arc<PoolCore>,
}

struct PoolCore {
    open: OpenSession,
    clock: Arc<dyn Clock>,
    settings: PoolSettings,
    state: Mutex<State>,
    work: Condvar,
    gone: Condvar,
    deadlines_passed: AtomicU64,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Call>,
    workers: BTreeMap<u64, Worker>,
    workers_started: u64,
    /// The number of idle workers, to avoid unnecessary wake-ups.
    waiting: usize,
    next_number: u64,
    /// Counts the times at which a worker came back from the device.
    returns: u64,
    /// The mean time of recent signatures or batches, or zero before the first one.
    mean: Duration,
    closed: bool,
}

struct Worker {
    /// The worker's calls in the device, or `None` while it waits for work.
    busy: Option<BusyPeriod>,
    abandoned: bool,
}

struct BusyPeriod {
    /// The time at which the worker took the calls.
    since: Duration,
    /// The numbers of the calls. There are none while the worker opens its first session.
    calls: Range<u64>,
}

struct Call {
    number: u64,
    request: Request,
    reply: oneshot::Sender<Answer>,
}

/// Identifies a call whose caller waits.
#[derive(Clone, Copy)]
struct Ticket {
    number: u64,
    /// The value of [`State::returns`] when the call joined the queue.
    returns: u64,
}

type Signature = Result<Vec<u8>, SignError>;

/// The result of a call.
struct Answer {
    signature: Signature,
    /// The results of other calls, which the receiver passes on.
    others: Answers,
}

/// The results of calls that a worker took together. Dropping this value sends them.
#[derive(Default)]
struct Answers(Vec<(oneshot::Sender<Answer>, Signature)>);

impl SessionPool {
    /// Starts the workers. Each worker opens its own session. `clock` measures the time of calls in
    /// the device.
    pub(crate) fn start(
        open: OpenSession,
        clock: Arc<dyn Clock>,
        settings: PoolSettings,
    ) -> io::Result<Self> {
        let shared = Arc::new(PoolCore {
            open,
            clock,
            settings,
            state: Mutex::default(),
            work: Condvar::new(),
            gone: Condvar::new(),
            deadlines_passed: AtomicU64::new(0),
        });
        let pool = Self { shared };
        let mut state = lock(&pool.shared.state);
        for _ in 0..settings.workers {
            start_worker(&pool.shared, &mut state)?;
        }
        drop(state);
        Ok(pool)
    }

    /// Lets a worker sign `input` with `key`.
    pub(crate) async fn sign(
        &self,
        key: Arc<KeyReference>,
        input: Input,
    ) -> Result<Vec<u8>, SignError> {
        let (reply, mut answer) = oneshot::channel();
        let ticket = self.shared.enqueue(key, input, reply)?;
        let mut patience = self.shared.settings.deadline;
        // A clock that leaves out the pauses of the machine must be read regularly.
        let passed = || _ = self.shared.clock.monotonic();
        loop {
            match within_parts(patience, &mut answer, passed).await {
                Ok(Ok(Answer { signature, others })) => {
                    // This sends the results of the other calls that the worker took.
                    drop(others);
                    return signature;
                }
                Ok(Err(_closed)) => return Err(SignError::Unavailable(Outage::DeviceFailed)),
                Err(_elapsed) => patience = self.shared.patience(ticket)?,
            }
        }
    }

    /// Returns whether the queue is at least half full. The other half is for calls that do not
    /// depend on the number of requests, such as those for the ledger.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.shared.is_filled(&mut lock(&self.shared.state), 2)
    }

    /// Returns the number of workers that are currently stuck in the device.
    pub(crate) fn workers_hung(&self) -> usize {
        lock(&self.shared.state).workers.values().filter(|w| w.abandoned).count()
    }

    /// Returns the number of calls that missed their deadline.
    pub(crate) fn deadlines_passed(&self) -> u64 {
        self.shared.deadlines_passed.load(Ordering::Relaxed)
    }
}

impl Drop for SessionPool {
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        state.closed = true;
        state.queue.clear();
        self.shared.work.notify_all();
        let at_work = |state: &mut State| state.workers.values().any(|w| !w.abandoned);
        // Workers that do not return in time are stuck, and end with the process.
        drop(self.shared.gone.wait_timeout_while(state, CLOSE_WAIT, at_work));
    }
}

impl Answers {
    /// Answers the first caller, which then answers the others. Its thread wakes them without
    /// interrupting a thread that signs.
    fn send(mut self) {
        if let Some((reply, signature)) = self.0.pop() {
            // If the caller has stopped waiting, the answer comes back, and the others are sent
            // when it is dropped.
            drop(reply.send(Answer { signature, others: self }));
        }
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        for (reply, signature) in self.0.drain(..) {
            drop(reply.send(Answer { signature, others: Self::default() }));
        }
    }
}

impl PoolCore {
    /// Returns whether the queue is filled to the fraction 1/`part`. It is full if it has its
    /// maximum length, or if another call would wait for the deadline.
    fn is_filled(&self, state: &mut State, part: u32) -> bool {
        if !self.is_long(state, part) {
            return false;
        }
        // Callers that gave up no longer wait.
        state.queue.retain(|call| !call.reply.is_closed());
        self.is_long(state, part)
    }

    fn is_long(&self, state: &State, part: u32) -> bool {
        let PoolSettings { workers, batch, deadline } = self.settings;
        let at_once = workers.saturating_mul(batch.map_or(1, |batch| batch.get().into()));
        let [queued, at_once] =
            [state.queue.len(), at_once].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        let wait = state.mean.saturating_mul(queued) / at_once.max(1);
        queued >= QUEUE_CALLS_MAX / part || wait >= deadline / part
    }

    fn enqueue(
        &self,
        key: Arc<KeyReference>,
        input: Input,
        reply: oneshot::Sender<Answer>,
    ) -> Result<Ticket, SignError> {
        let mut state = lock(&self.state);
        if self.is_filled(&mut state, 1) {
            return Err(SignError::Unavailable(Outage::Overloaded));
        }
        let ticket = Ticket { number: state.next_number, returns: state.returns };
        state.next_number = ticket.number.saturating_add(1);
        state.queue.push_back(Call {
            number: ticket.number,
            request: Request { key, input },
            reply,
        });
        let someone_waits = state.waiting > 0;
        drop(state);
        if someone_waits {
            self.work.notify_one();
        }
        Ok(ticket)
    }

    /// Returns how much longer a caller waits whose call was not answered within the deadline.
    /// Returns an error if its time in the queue or in the device is over.
    fn patience(self: &Arc<Self>, ticket: Ticket) -> Result<Duration, SignError> {
        let deadline = self.settings.deadline;
        let now = self.clock.monotonic();
        let state = lock(&self.state);
        let outage = if state.queue.front().is_some_and(|next| next.number <= ticket.number) {
            // The call is still in the queue. If the device has answered other calls in the
            // meantime, it works, but is too slow for the load.
            let is_answering = state.returns != ticket.returns;
            if is_answering { Outage::Overloaded } else { Outage::DeadlinePassed }
        } else {
            let mut busy = state.workers.values().filter_map(|worker| worker.busy.as_ref());
            let since = busy.find(|busy| busy.calls.contains(&ticket.number)).map(|b| b.since);
            // Without a worker that has the call, the answer has already been sent.
            let left =
                since.map_or(deadline, |since| deadline.saturating_sub(now.saturating_sub(since)));
            if !left.is_zero() {
                return Ok(left);
            }
            Outage::DeadlinePassed
        };
        drop(state);
        if outage == Outage::DeadlinePassed {
            self.deadlines_passed.fetch_add(1, Ordering::Relaxed);
        }
        replace_stuck_workers(self);
        Err(SignError::Unavailable(outage))
    }

    /// Returns the next calls for worker `id`, or `None` if the worker must stop.
    fn next_calls(&self, id: u64) -> Option<Vec<Call>> {
        let mut state = lock(&self.state);
        if !state.returns_to_work(id, self.settings, self.clock.monotonic()) {
            return None;
        }
        loop {
            if state.closed {
                return None;
            }
            let calls = state.take(self.settings);
            if let (Some(first), Some(last)) = (calls.first(), calls.last()) {
                let numbers = first.number..last.number.saturating_add(1);
                let busy = BusyPeriod { since: self.clock.monotonic(), calls: numbers };
                if let Some(worker) = state.workers.get_mut(&id) {
                    worker.busy = Some(busy);
                }
                return Some(calls);
            }
            state.waiting = state.waiting.saturating_add(1);
            state = self.work.wait(state).unwrap_or_else(PoisonError::into_inner);
            state.waiting = state.waiting.saturating_sub(1);
        }
    }
}

impl State {
    /// Removes the calls from the queue that a worker signs next. The result is empty if the queue
    /// is.
    fn take(&mut self, PoolSettings { workers, batch, .. }: PoolSettings) -> Vec<Call> {
        let is_quick = !self.mean.is_zero() && self.mean < SHARED_BELOW;
        let share = self.queue.len().checked_div(workers).filter(|_| is_quick).unwrap_or_default();
        let share = batch.map_or(share.clamp(1, SHARE_MAX), |batch| batch.get().into());
        let mut taken = Vec::with_capacity(share.min(self.queue.len()));
        while taken.len() < share
            && let Some(call) = self.queue.pop_front()
        {
            // A caller that gave up has dropped its receiver and no longer needs the signature.
            if !call.reply.is_closed() {
                taken.push(call);
            }
        }
        taken
    }

    /// Records that worker `id` is back from the device. Returns whether it is still needed:
    /// always, unless it was abandoned and replaced.
    fn returns_to_work(&mut self, id: u64, settings: PoolSettings, now: Duration) -> bool {
        let short = self.active_workers() < settings.workers;
        let Some(worker) = self.workers.get_mut(&id) else { return false };
        worker.abandoned = worker.abandoned && !short;
        let is_needed = !worker.abandoned;
        if let Some(BusyPeriod { since, calls }) = worker.busy.take()
            && !calls.is_empty()
        {
            self.returns = self.returns.saturating_add(1);
            let signed =
                if settings.batch.is_some() { 1 } else { calls.end.saturating_sub(calls.start) };
            let signed = u32::try_from(signed).unwrap_or(u32::MAX).max(1);
            // A call that was stuck for minutes does not make every later one look slow.
            let took = now.saturating_sub(since).min(settings.deadline) / signed;
            self.mean = if self.mean.is_zero() {
                took
            } else {
                self.mean.saturating_mul(MEAN_OVER - 1).saturating_add(took) / MEAN_OVER
            };
        }
        is_needed
    }

    fn active_workers(&self) -> usize {
        self.workers.values().filter(|w| !w.abandoned).count()
    }
}

fn start_worker(shared: &Arc<PoolCore>, state: &mut State) -> io::Result<()> {
    let id = state.workers_started;
    let of_worker = Arc::clone(shared);
    // The caller holds the lock on the state, so the entry exists when the worker first looks for
    // it.
    thread::Builder::new().name(format!("signer-{id}")).spawn(move || {
        work(&of_worker, id);
        lock(&of_worker.state).workers.remove(&id);
        of_worker.gone.notify_all();
    })?;
    state.workers_started = id.saturating_add(1);
    // Opening the session is also a call to the device, which can hang.
    let busy = Some(BusyPeriod { since: shared.clock.monotonic(), calls: 0..0 });
    state.workers.insert(id, Worker { busy, abandoned: false });
    Ok(())
}

/// Abandons the workers that are stuck and starts new ones.
fn replace_stuck_workers(shared: &Arc<PoolCore>) {
    let settings = shared.settings;
    let now = shared.clock.monotonic();
    let mut state = lock(&shared.state);
    for worker in state.workers.values_mut() {
        let since = worker.busy.as_ref().map(|busy| busy.since);
        let stuck = since.is_some_and(|since| now.saturating_sub(since) >= settings.deadline);
        worker.abandoned = worker.abandoned || stuck;
    }
    let threads_max = settings.workers.saturating_add(WORKERS_HUNG_MAX);
    while state.active_workers() < settings.workers && state.workers.len() < threads_max {
        if let Err(error) = start_worker(shared, &mut state) {
            tracing::error!(%error, "no thread can be started to replace one stuck in the key store");
            return;
        }
        tracing::error!(
            hung = state.workers.len().saturating_sub(settings.workers),
            "a call to the key store did not return: its thread was abandoned and replaced"
        );
    }
}

/// The main loop of a worker. It handles calls until the pool closes or the worker is replaced.
fn work(shared: &PoolCore, id: u64) {
    let mut session = (shared.open)();
    while let Some(calls) = shared.next_calls(id) {
        let (requests, replies): (Vec<_>, Vec<_>) =
            calls.into_iter().map(|call| (call.request, call.reply)).unzip();
        let answers = Answers(replies.into_iter().zip(session.sign(&requests)).collect());
        // A whole batch must not wait for one caller, so each of its callers is answered directly.
        if shared.settings.batch.is_some() { drop(answers) } else { answers.send() }
    }
}

#[cfg(test)]
#[path = "session_pool_test.rs"]
mod session_pool_test;
