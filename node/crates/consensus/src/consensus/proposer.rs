//! Group commit: proposals that wait at the same time are combined in one entry.
//!
//! The proposer knows neither the leader nor the log. It passes batches to a [`BatchSubmitter`] and
//! returns to each caller the answers to its own proposals. A batch with an unknown result is
//! submitted again until its deadline. This is safe: signed commands are idempotent by serial
//! number, and all others by content.

use std::{
    collections::VecDeque,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_ledger::{Batch, BatchBuilder, Outcome, Proposal, Rejection};
use exequatur_platform::{failpoint, sync::lock};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::admission::RetryDelay;
use crate::identity::LedgerSignError;

/// The maximum number of waiting calls. Further calls fail with an error that asks for a retry.
const CALLS_WAITING_MAX: usize = 4_096;
/// The maximum number of proposals in one call: twice as many as fit into a region's share at the
/// leader.
pub const PROPOSALS_PER_CALL_MAX: usize = 8_192;
/// The maximum number of proposals that are taken from the queue before they are combined in
/// entries. It limits memory, and still allows full entries.
const PROPOSALS_PENDING_MAX: usize = 2 * PROPOSALS_PER_CALL_MAX;
/// The maximum number of entries in flight from this node: enough to keep the disk busy, and few
/// enough to fill the next entry with waiting proposals.
const ENTRIES_IN_FLIGHT_MAX: usize = 8;
/// The minimum time between two entries while one is in flight. Each entry costs every region a
/// message and a durable write, so proposals that arrive at nearly the same time share one. It is
/// much shorter than a round trip between regions.
const ENTRY_EVERY: Duration = Duration::from_millis(5);
/// The number of proposals that are sent immediately instead of waiting for more. They fill a good
/// part of an entry.
const PROPOSALS_ENOUGH: usize = 256;
/// The number of proposals in an entry from which a node counts as busy. It then collects the
/// proposals of the next entry for as long as calls keep arriving.
const PROPOSALS_BUSY: usize = 16;
/// The time without a call after which a busy node sends the collected proposals.
const COLLECT_PAUSE: Duration = Duration::from_millis(2);
/// The maximum time for which a busy node collects proposals.
const COLLECT_MAX: Duration = Duration::from_millis(16);
/// The pause before a batch is submitted again, which is a fraction of an election.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The leader's answer to one proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The proposal is committed and applied.
    Decided {
        /// The index of the entry.
        index: u64,
        /// The outcome.
        outcome: Outcome,
    },
    /// The proposal was rejected and is not in the log.
    Rejected(Rejection),
}

/// The reasons why a batch has no answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubmitError {
    /// There is no leader, it cannot be reached, or it has lost leadership. The batch may still be
    /// committed.
    Again,
    /// The leader has no capacity for the batch now.
    Later(RetryDelay),
    /// Consensus has stopped on this node.
    Stopped,
}

/// The pending answers to a batch.
pub(crate) type SubmitFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Vec<Answer>, SubmitError>> + Send + 'a>>;

/// Sends a batch to the leader, which may be this node.
pub(crate) trait BatchSubmitter: Send + Sync {
    /// Returns one answer for each proposal, in order.
    fn submit<'a>(&'a self, batch: &'a Batch) -> SubmitFuture<'a>;
}

/// Reasons why proposals have no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Too many proposals are waiting, on this node or at the leader. Or the leader's disk is full,
    /// and no other voter can lead.
    #[error(
        "the leader's disk is full, or too many proposals are waiting: retry in {} ms",
        .0.as_millis()
    )]
    Overloaded(Duration),
    /// No leader answered in time. The proposal may still take effect.
    #[error("no quorum of the federation answered in time; the proposal may still take effect")]
    NoQuorum,
    /// A proposal is larger than an entry, or a call contains too many proposals.
    #[error("the proposal is too large")]
    TooLarge,
    /// The region's identity key cannot sign the proposal.
    #[error(transparent)]
    Signing(#[from] LedgerSignError),
    /// Consensus has stopped on this node.
    #[error("consensus has stopped on this node")]
    Stopped,
}

/// Accepts proposals. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Call>,
}

struct Call {
    proposals: Vec<Proposal>,
    reply: oneshot::Sender<Result<Vec<Answer>, ProposeError>>,
}

impl Proposer {
    /// Returns a proposer and the task that drives it, which ends when the last clone is dropped.
    pub(crate) fn new(
        submit: Arc<dyn BatchSubmitter>,
        patience: Duration,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, calls) = mpsc::channel(CALLS_WAITING_MAX);
        (Self { queue }, run(calls, submit, patience))
    }

    /// Proposes commands, and returns one answer for each.
    pub(crate) async fn propose(
        &self,
        proposals: Vec<Proposal>,
    ) -> Result<Vec<Answer>, ProposeError> {
        if proposals.is_empty() {
            return Ok(Vec::new());
        }
        if proposals.len() > PROPOSALS_PER_CALL_MAX {
            return Err(ProposeError::TooLarge);
        }
        let (reply, answers) = oneshot::channel();
        self.queue.try_send(Call { proposals, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded(RETRY_PAUSE),
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped,
        })?;
        answers.await.map_err(|_| ProposeError::Stopped)?
    }
}

/// A call whose proposals are in flight, possibly in several entries.
struct OpenCall {
    state: Mutex<OpenState>,
    deadline: Instant,
}

struct OpenState {
    answers: Vec<Option<Answer>>,
    missing: usize,
    reply: Option<oneshot::Sender<Result<Vec<Answer>, ProposeError>>>,
}

/// A proposal with its call and its position in that call.
struct PendingProposal {
    proposal: Proposal,
    slot: ReplySlot,
}

struct ReplySlot {
    call: Arc<OpenCall>,
    position: usize,
}

async fn run(mut calls: mpsc::Receiver<Call>, submit: Arc<dyn BatchSubmitter>, patience: Duration) {
    let mut pending: VecDeque<PendingProposal> = VecDeque::new();
    let mut in_progress = JoinSet::new();
    let mut closed = false;
    let mut is_busy = false;
    let mut next = Instant::now();
    loop {
        let room = pending.len() < PROPOSALS_PENDING_MAX;
        let waiting = !pending.is_empty() && in_progress.len() < ENTRIES_IN_FLIGHT_MAX;
        tokio::select! {
            biased;
            Some(_) = in_progress.join_next() => {}
            call = calls.recv(), if room && !closed => match call {
                Some(call) => open(call, &mut pending, patience),
                None => closed = true,
            },
            () = sleep_until(next), if waiting => {}
            else => {}
        }
        take_waiting(&mut calls, &mut pending, patience);
        if is_busy && !pending.is_empty() {
            collect(&mut calls, &mut pending, patience).await;
            is_busy = false;
            next = Instant::now();
        }
        while in_progress.len() < ENTRIES_IN_FLIGHT_MAX
            && !pending.is_empty()
            && (in_progress.is_empty()
                || pending.len() >= PROPOSALS_ENOUGH
                || Instant::now() >= next)
        {
            next = Instant::now() + ENTRY_EVERY;
            let (batch, slots) = fill(&mut pending);
            is_busy |= slots.len() >= PROPOSALS_BUSY;
            if !batch.is_empty() {
                in_progress.spawn(deliver(Arc::clone(&submit), batch, slots));
            }
        }
        if closed && pending.is_empty() && in_progress.is_empty() {
            return;
        }
    }
}

/// Takes the calls that wait in the queue.
fn take_waiting(
    calls: &mut mpsc::Receiver<Call>,
    pending: &mut VecDeque<PendingProposal>,
    patience: Duration,
) {
    while pending.len() < PROPOSALS_PENDING_MAX {
        let Ok(call) = calls.try_recv() else { break };
        open(call, pending, patience);
    }
}

/// Takes calls until they pause, or are enough. It does not wait on the queue, because each call
/// would then wake this thread.
async fn collect(
    calls: &mut mpsc::Receiver<Call>,
    pending: &mut VecDeque<PendingProposal>,
    patience: Duration,
) {
    let until = Instant::now() + COLLECT_MAX;
    let mut before = 0;
    while (before + 1..PROPOSALS_ENOUGH).contains(&pending.len()) && Instant::now() < until {
        before = pending.len();
        sleep(COLLECT_PAUSE).await;
        take_waiting(calls, pending, patience);
    }
}

fn open(call: Call, pending: &mut VecDeque<PendingProposal>, patience: Duration) {
    let count = call.proposals.len();
    let state = OpenState { answers: vec![None; count], missing: count, reply: Some(call.reply) };
    let open = Arc::new(OpenCall { state: Mutex::new(state), deadline: Instant::now() + patience });
    for (position, proposal) in call.proposals.into_iter().enumerate() {
        pending.push_back(PendingProposal {
            proposal,
            slot: ReplySlot { call: Arc::clone(&open), position },
        });
    }
}

/// Combines waiting proposals until an entry is full.
fn fill(pending: &mut VecDeque<PendingProposal>) -> (Batch, Vec<ReplySlot>) {
    let mut builder = BatchBuilder::default();
    let mut slots = Vec::new();
    while let Some(next) = pending.pop_front() {
        if builder.push(&next.proposal) {
            slots.push(next.slot);
        } else if builder.is_empty() {
            // A proposal that fits into no batch would otherwise block the queue.
            next.slot.call.fail(ProposeError::TooLarge);
        } else {
            pending.push_front(next);
            break;
        }
    }
    (builder.finish(), slots)
}

/// Submits a batch until it is answered, or until the deadlines of all its callers have passed.
async fn deliver(submit: Arc<dyn BatchSubmitter>, batch: Batch, slots: Vec<ReplySlot>) {
    failpoint!("propose");
    let latest = slots.iter().map(|slot| slot.call.deadline).max();
    let Some(deadline) = latest else { return };
    let failure = loop {
        match timeout_at(deadline, submit.submit(&batch)).await {
            Ok(Ok(answers)) if answers.len() == slots.len() => {
                for (slot, answer) in slots.iter().zip(answers) {
                    slot.call.answer(slot.position, answer);
                }
                return;
            }
            Ok(Err(SubmitError::Stopped)) => break ProposeError::Stopped,
            Ok(Err(SubmitError::Later(RetryDelay(wait)))) => {
                if Instant::now() + wait >= deadline {
                    break ProposeError::Overloaded(wait);
                }
                sleep(wait).await;
            }
            // A leader that returns a wrong number of answers has sent an invalid response.
            Ok(Ok(_) | Err(SubmitError::Again)) => {
                if Instant::now() + RETRY_PAUSE >= deadline {
                    break ProposeError::NoQuorum;
                }
                sleep(RETRY_PAUSE).await;
            }
            Err(_) => break ProposeError::NoQuorum,
        }
    };
    for slot in &slots {
        slot.call.fail(failure);
    }
}

impl OpenCall {
    fn answer(&self, position: usize, answer: Answer) {
        let mut state = lock(&self.state);
        if let Some(slot @ None) = state.answers.get_mut(position) {
            *slot = Some(answer);
            state.missing -= 1;
        }
        if state.missing == 0
            && let Some(reply) = state.reply.take()
        {
            let answers = std::mem::take(&mut state.answers).into_iter().flatten().collect();
            // The caller may have stopped waiting.
            let _ = reply.send(Ok(answers));
        }
    }

    fn fail(&self, error: ProposeError) {
        let mut state = lock(&self.state);
        if let Some(reply) = state.reply.take() {
            // The caller may have stopped waiting.
            let _ = reply.send(Err(error));
        }
    }
}

#[cfg(test)]
#[path = "proposer_test.rs"]
mod tests;
