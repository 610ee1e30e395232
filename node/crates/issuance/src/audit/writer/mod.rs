//! Writes the audit log with group commit: one transaction saves all records that were queued
//! during the previous one, so that many callers share one sync of the disk.
//!
//! Only the writer holds the tree's right edge. After a failure, it [repairs](repair) the log before
//! it writes, because the outcome of the failed transaction may be unknown, and the database may have
//! lost earlier ones. While the database fails, callers are refused at once, and an empty transaction
//! tests whether it works again. The writer stops if the disk failed to keep data, because it could
//! confirm lost records. It also stops if another process writes the log, because this node then no
//! longer knows every revocation.

mod ends;
mod last_loss;
mod loss;
mod loss_alarm;
mod repair;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use exequatur_audit::{Halt, Salts, seal};
use exequatur_core::time::UnixTime;
use exequatur_exchange::seal::{ReaderKey, SealError, Versions};
use exequatur_platform::{
    clock::{Clock, every, within},
    entropy::Entropy,
    failpoint,
    telemetry::metrics::AuditMeters,
};
use exequatur_store::{
    AppendItem, AppendOutcome, AppendResult, AuditLogState, Head, LogId, ServerIdentity, Store,
    StoreError, StoredLog,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};
use zeroize::Zeroizing;

use self::{
    ends::EndState,
    last_loss::LastLoss,
    loss::HaltedLog,
    loss_alarm::LossAlarm,
    repair::{CHECK_INTERVAL, timed},
};
pub use self::{
    last_loss::LastLossNote,
    loss::{Federation, LossParts, LossSettings},
    loss_alarm::{LossesNote, RecordedLoss, logs_with_losses},
};
use super::{
    OutboxRow,
    kept::{KEPT_BYTES_MAX, KeptBatches, KeptItem},
    log::{
        Answer, AuditFault, AuditItem, AuditLog, Command, Job, LogHistory, RecordError,
        SavedRecord, State,
    },
    other_logs::OtherLogs,
};

/// The maximum number of records in a transaction. In a larger one, the first caller would wait too
/// long.
pub const BATCH_MAX: usize = 256;

/// The maximum number of waiting records: four full transactions. On a disk that syncs in 100 ms,
/// more could not be saved within the deadline.
pub const QUEUE_MAX: usize = 1_024;

/// The interval at which a failing database is tested.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The time limit for closing the log when the node stops.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// The length of the salts of a record in bytes.
const SALT_BYTES: usize = 64;

/// Saves the records of all handles. The supervisor runs it; dropping it stops the log.
pub struct AuditWriter {
    store: Arc<dyn Store>,
    entropy: Arc<dyn Entropy>,
    keys: PersonalKeys,
    queue: mpsc::Receiver<Job>,
    commands: mpsc::Receiver<Command>,
    state: watch::Sender<State>,
    meters: Option<(AuditMeters, Arc<dyn Clock>)>,
    on_revoked: Option<RevocationCallback>,
    on_found: Option<RevocationCallback>,
    losses: Option<Arc<LossParts>>,
    end: Option<EndState>,

    log: LogId,
    predecessor: Option<LogId>,
    kept: KeptBatches,
    /// The items of a transaction whose outcome is unknown.
    doubtful: Vec<KeptItem>,
    /// The last server that had all kept batches.
    server: ServerIdentity,
    claimed_at: Instant,
    /// True if a batch was saved since the last check.
    has_appended: bool,

    /// True from the first sign that the database is another one until the log is repaired.
    is_repairing: bool,
    repairs: u64,
    /// The time of the oldest personal data that the running repair may have saved again.
    saving_again: Option<UnixTime>,
    /// The single-use values that the running repair has found to be used twice.
    reused: BTreeSet<[u8; 32]>,
    /// Revocations that apply when the running repair has ended.
    unannounced: Vec<OutboxRow>,

    /// The log when the node started, and that time.
    at_start: Option<(StoredLog, UnixTime)>,
    halt: Option<HaltedLog>,
    /// The gap of another node's log for which this node has halted.
    suspension: Option<Halt>,
    loss_alarm: Option<LossAlarm>,
    last_loss: LastLoss,
    others: OtherLogs,
    looked_at: Instant,
}

/// The keys that encrypt the personal data of records.
pub type PersonalKeys = Versions<ReaderKey>;

/// A callback for revocations that are durable. Each call receives those of one transaction.
pub type RevocationCallback = Box<dyn Fn(Vec<OutboxRow>) + Send + Sync>;

/// The error that ends the writer while the node still runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit writer failed: {0}")]
pub struct WriterError(StoreError);

/// Reads the log's right edge, and returns a handle and a writer that continue the log.
pub async fn open_log(
    store: Arc<dyn Store>,
    entropy: Arc<dyn Entropy>,
    keys: PersonalKeys,
) -> Result<(AuditLog, AuditWriter), StoreError> {
    let AuditLogState { server, stored, .. } = store.log_state().await?;
    let (sender, queue) = mpsc::channel(QUEUE_MAX);
    let (commanding, commands) = mpsc::channel(1);
    let head = Head::from(&stored.edge);
    let history = LogHistory { log: stored.log, repairs: 0 };
    let (state, watched) = watch::channel(State {
        head,
        history,
        halt: None,
        trouble: None,
        saved_again: Arc::default(),
    });
    let writer = AuditWriter {
        kept: KeptBatches::new(stored.edge, AuditWriter::kept_bytes_max(store.as_ref())),
        store,
        entropy,
        keys,
        queue,
        commands,
        state,
        meters: None,
        on_revoked: None,
        on_found: None,
        losses: None,
        end: None,
        log: stored.log,
        predecessor: stored.predecessor,
        doubtful: Vec::new(),
        server,
        claimed_at: Instant::now(),
        has_appended: false,
        is_repairing: false,
        repairs: 0,
        saving_again: None,
        reused: BTreeSet::new(),
        unannounced: Vec::new(),
        at_start: None,
        halt: None,
        suspension: None,
        loss_alarm: None,
        last_loss: LastLoss::default(),
        others: OtherLogs::default(),
        looked_at: Instant::now(),
    };
    Ok((AuditLog::new(sender, commanding, watched), writer))
}

impl AuditWriter {
    /// Adds metrics to the writer.
    #[must_use]
    pub fn metered(self, meters: AuditMeters, clock: Arc<dyn Clock>) -> Self {
        Self { meters: Some((meters, clock)), ..self }
    }

    /// Adds a callback for revocations. The writer calls it as soon as a revocation is durable,
    /// because the caller may no longer be waiting.
    #[must_use]
    pub fn on_revoked(self, on_revoked: RevocationCallback) -> Self {
        Self { on_revoked: Some(on_revoked), ..self }
    }

    /// Adds a callback for saved revocations that no request sends: those whose outcome was unknown,
    /// and those of the writer itself. They must not apply earlier: if they were not saved, their
    /// tokens would become active again.
    #[must_use]
    pub fn on_recovered_revocations(self, on_found: RevocationCallback) -> Self {
        Self { on_found: Some(on_found), ..self }
    }

    /// Saves records until all handles are dropped.
    ///
    /// # Errors
    /// The process must end: another process writes the log, or the disk lost data that it should
    /// have kept. In that case, another sync could succeed although data is lost.
    pub async fn run(mut self) -> Result<(), WriterError> {
        let mut jobs = Vec::with_capacity(BATCH_MAX);
        let mut checks = every(CHECK_INTERVAL);
        loop {
            let done = tokio::select! {
                _ = checks.tick(), if self.losses.is_some() => self.check().await,
                Some(command) = self.commands.recv() => self.handle_command(command).await,
                received = self.queue.recv_many(&mut jobs, BATCH_MAX) => {
                    if received == 0 {
                        self.close().await;
                        return Ok(());
                    }
                    self.gather(&mut jobs).await;
                    self.save(&mut jobs).await
                }
            };
            if let Err(trouble) = done {
                self.state.send_modify(|state| state.trouble = Some(trouble));
                // Nothing is anchored while the database fails, and another one may take its place.
                self.keep_end().await;
                if !self.recover().await? {
                    self.keep_final_end().await;
                    if self.server.timeline.is_some() {
                        warn_of_open_log();
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Returns the limit of the kept batches. A database that is not shared is a file of this
    /// machine, which has no failover.
    fn kept_bytes_max(store: &dyn Store) -> usize {
        failpoint!("batches-not-kept", 0);
        if store.is_shared() { KEPT_BYTES_MAX } else { 0 }
    }

    async fn handle_command(&mut self, command: Command) -> Result<(), AuditFault> {
        match command {
            Command::Contradiction(history) => {
                self.compare().await?;
                // If the writer has repaired the log since the report, the contradiction came from
                // a failover and is gone.
                let is_current = history == LogHistory { log: self.log, repairs: self.repairs };
                if is_current { self.handle_contradiction().await } else { Ok(()) }
            }
            // The operator no longer waits for the answer, and the halt must not end unnoticed.
            Command::AcceptLosses(answer) if answer.is_closed() => Ok(()),
            Command::AcceptLosses(answer) => {
                let accepted = self.accept_losses().await;
                drop(answer.send(accepted.clone()));
                accepted.map(drop)
            }
            Command::RecordRecoveredLosses(sizes, answer) => {
                let recorded = self.record_recovered_losses(sizes).await;
                drop(answer.send(recorded.clone()));
                recorded
            }
            // Likewise, the report of losses must not end without an operator who sees them.
            Command::AcknowledgeLosses(answer) if answer.is_closed() => Ok(()),
            Command::AcknowledgeLosses(answer) => {
                drop(answer.send(self.acknowledge_losses().await));
                Ok(())
            }
        }
    }

    /// Keeps the log's head, and notes that the log has no writer, so that a later failover is known to have
    /// lost nothing.
    async fn close(&self) {
        self.keep_final_end().await;
        if self.server.timeline.is_none() || !self.vouches() {
            return;
        }
        let closing = async {
            let AuditLogState { server, stored, .. } = self.store.log_state().await?;
            // Only a log that has every acknowledged record may be marked as complete.
            if server != self.server || stored.edge != *self.kept.edge() {
                return Err(StoreError::Behind);
            }
            self.store.close_log(&stored, None).await
        };
        if !matches!(within(CLOSE_MAX, closing).await, Ok(Ok(()))) {
            warn_of_open_log();
        }
    }

    /// Lets other tasks run, as long as they add records to the queue. On a fast disk, a
    /// transaction would otherwise contain one or two records, and each would cost a sync. If no
    /// other task is ready, this method returns immediately.
    async fn gather(&mut self, jobs: &mut Vec<Job>) {
        loop {
            let before = jobs.len();
            tokio::task::yield_now().await;
            while jobs.len() < BATCH_MAX {
                match self.queue.try_recv() {
                    Ok(job) => jobs.push(job),
                    Err(_) => break,
                }
            }
            if jobs.len() == before {
                return;
            }
        }
    }

    /// Saves all jobs in one transaction and sends each caller the outcome. The list is then empty.
    async fn save(&mut self, jobs: &mut Vec<Job>) -> Result<(), AuditFault> {
        self.refuse_lost_values(jobs).await?;
        if jobs.is_empty() {
            return Ok(());
        }
        let (items, answers): (Vec<AuditItem>, Vec<Answer>) =
            jobs.drain(..).map(|job| (job.item, job.answer)).unzip();
        let started = self.meters.as_ref().map(|(_, clock)| clock.monotonic());
        match self.save_items(items).await {
            Ok(outcomes) => {
                self.measure(started, &outcomes);
                for (answer, outcome) in answers.into_iter().zip(outcomes) {
                    reply(
                        answer,
                        match outcome {
                            AppendOutcome::Saved { seq } => Ok(Some(SavedRecord { seq })),
                            AppendOutcome::Unrecorded => Ok(None),
                            AppendOutcome::Replayed { key } => Err(RecordError::Replayed { key }),
                        },
                    );
                }
                Ok(())
            }
            Err(trouble) => {
                for answer in answers {
                    reply(answer, Err(RecordError::from(&trouble)));
                }
                Err(trouble)
            }
        }
    }

    /// Answers and removes the jobs with a single-use value from before a loss, or all jobs if the
    /// database cannot tell.
    async fn refuse_lost_values(&mut self, jobs: &mut Vec<Job>) -> Result<(), AuditFault> {
        if let Err(trouble) = self.refresh_last_loss(jobs.iter().map(|job| &job.item)).await {
            jobs.drain(..).for_each(|job| reply(job.answer, Err(RecordError::from(&trouble))));
            return Err(trouble);
        }
        let is_lost =
            |job: &mut Job| job.item.oldest_value.is_some_and(|(at, _)| self.predates_loss(at));
        for job in jobs.extract_if(.., is_lost) {
            let (_, key) = job.item.oldest_value.unwrap_or_default();
            reply(job.answer, Err(RecordError::Replayed { key }));
        }
        Ok(())
    }

    async fn save_items(
        &mut self,
        items: Vec<AuditItem>,
    ) -> Result<Vec<AppendOutcome>, AuditFault> {
        let oldest_value = items.iter().filter_map(|item| item.oldest_value).min();
        let mut items = self.seal(items)?;
        let mut appended = self.append(&items).await;
        if matches!(appended, Err(AuditFault::Store(StoreError::Behind))) {
            // The server is another one, or has another end of the log.
            self.repair().await?;
            if oldest_value.is_some_and(|(at, _)| self.predates_loss(at)) {
                // The repair has recorded a loss. Callers try again, and then learn which value it is.
                return Err(StoreError::Behind.into());
            }
            appended = self.append(&items).await;
        }
        let AppendResult { frontier, outcomes } = match appended {
            Ok(appended) => appended,
            Err(trouble) => {
                // The transaction may have committed although it reported an error. The repair
                // finds out.
                self.doubtful = items;
                return Err(trouble);
            }
        };
        let mut results = outcomes.iter();
        // A replayed item was not saved, so a repair must not save it either.
        items.retain(|_| !matches!(results.next(), Some(AppendOutcome::Replayed { .. })));
        let recorded = items.iter().filter(|item| item.leaf().is_some());
        // The revocations enter the view before any caller gets its answer.
        notify(self.on_revoked.as_ref(), recorded.flat_map(|item| item.append.outbox.clone()));
        self.kept.acknowledge(items, frontier);
        self.has_appended = true;
        self.publish();
        if let Some(end) = &mut self.end {
            end.acknowledge();
        }
        Ok(outcomes)
    }

    fn measure(&self, started: Option<Duration>, outcomes: &[AppendOutcome]) {
        let (Some((meters, clock)), Some(started)) = (&self.meters, started) else { return };
        let saved = |outcome: &&AppendOutcome| matches!(outcome, AppendOutcome::Saved { .. });
        let records = u32::try_from(outcomes.iter().filter(saved).count()).unwrap_or(u32::MAX);
        meters.records.inc_by(records.into());
        meters.batch_records.observe(records.into());
        meters.fsync_seconds.observe(clock.monotonic().saturating_sub(started).as_secs_f64());
    }

    async fn append(&self, items: &[KeptItem]) -> Result<AppendResult, AuditFault> {
        failpoint!("audit-append");
        let batch = items.iter().map(|item| item.append.clone()).collect();
        let appended = timed(self.store.append(self.kept.edge(), batch)).await?;
        failpoint!("audit-appended");
        Ok(appended)
    }

    fn seal(&self, items: Vec<AuditItem>) -> Result<Vec<KeptItem>, AuditFault> {
        // Random salts keep a leaf hash from revealing a record that could be guessed.
        let mut random = vec![0; items.len() * SALT_BYTES];
        self.entropy.fill(&mut random)?;
        let (drawn, _) = random.as_chunks::<32>();
        let (pairs, _) = drawn.as_chunks::<2>();
        let sealed = items.into_iter().zip(pairs).map(|(item, [record, personal])| {
            let salts = Salts { record: *record, personal: *personal };
            let personal = self.personal(item.personal, &salts)?;
            let record = item.record.map(|record| seal(record, personal, &salts));
            Ok(KeptItem { append: AppendItem { record, ..item.append }, login: item.login })
        });
        let sealed: Vec<KeptItem> = sealed.collect::<Result<_, SealError>>()?;
        failpoint!("audit-written-twice", Ok([&sealed[..]; 2].concat()));
        Ok(sealed)
    }

    /// Encrypts the personal data of a record. Each record has its own key, so a part of a salt is
    /// sufficient as nonce.
    fn personal(
        &self,
        personal: Option<Vec<u8>>,
        salts: &Salts,
    ) -> Result<Option<Vec<u8>>, SealError> {
        let nonce = salts.personal.first_chunk().ok_or(SealError::Failed)?;
        let personal = personal.map(Zeroizing::new);
        personal.map(|part| self.keys.seal_stored(&salts.record, *nonce, &part)).transpose()
    }

    /// Waits until records can be saved again. Returns false when all handles are dropped.
    async fn recover(&mut self) -> Result<bool, WriterError> {
        loop {
            let trouble = self.state.borrow().trouble.clone();
            match trouble {
                None => return Ok(true),
                // A retry cannot help. After a failed sync, the next one may succeed although data
                // is lost, and a fenced node has been replaced.
                Some(AuditFault::Store(
                    error @ (StoreError::NotDurable { .. } | StoreError::Fenced),
                )) => return Err(WriterError(error)),
                Some(_) => {}
            }
            if !self.refuse_for(PROBE_INTERVAL).await {
                return Ok(false);
            }
            let trouble = self.probe().await.err();
            self.state.send_modify(|state| state.trouble = trouble);
        }
    }

    /// Repairs the log and saves an empty batch, which proves that saving works.
    async fn probe(&mut self) -> Result<(), AuditFault> {
        self.repair().await?;
        timed(self.store.append(self.kept.edge(), Vec::new())).await.map(drop)
    }

    /// Refuses all records for this time. Returns `false` when all handles are dropped.
    async fn refuse_for(&mut self, time: Duration) -> bool {
        let refusing = async { while self.refuse_one().await {} };
        timeout(time, refusing).await.is_err()
    }

    async fn refuse_one(&mut self) -> bool {
        let Some(job) = self.queue.recv().await else { return false };
        let error = self.state.borrow().trouble.as_ref().map(RecordError::from);
        reply(job.answer, Err(error.unwrap_or(RecordError::Unavailable)));
        true
    }
}

fn warn_of_open_log() {
    tracing::warn!(
        "cannot close the audit log in the database: if another server takes its place, the region's other \
         machines record a possible loss, unless this node starts with them"
    );
}

/// Calls a callback, unless there are no revocations.
fn notify(callback: Option<&RevocationCallback>, revoked: impl Iterator<Item = OutboxRow>) {
    let all: Vec<OutboxRow> = revoked.collect();
    if let Some(callback) = callback.filter(|_| !all.is_empty()) {
        callback(all);
    }
}

/// Sends the outcome to the caller, who may have stopped waiting.
fn reply(answer: Answer, outcome: Result<Option<SavedRecord>, RecordError>) {
    drop(answer.send(outcome));
}
