//! Writes the audit log with group commit: one transaction saves all records that were queued
//! during the previous one, so that many callers share one sync of the disk.
//!
//! Only the writer holds the tree's right edge. After a failure, it reads the edge again before it
//! writes, because the outcome of the failed transaction may be unknown. While the database fails,
//! callers are refused at once, and an empty transaction tests whether it works again. The writer
//! stops if the disk failed to keep data, because it could confirm lost records. It also stops if
//! another process writes the log, because this node then no longer knows every revocation.

use std::{sync::Arc, time::Duration};

use exequatur_exchange::{
    audit::{Frontier, Salts, seal},
    seal::{ReaderKey, SealError, Versions},
};
use exequatur_platform::{
    clock::{Clock, within},
    entropy::Entropy,
    failpoint,
    telemetry::metrics::AuditMeters,
};
use exequatur_store::{Append, AppendOutcome, Appended, Head, LEAVES_PAGE, Store, StoreError};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use zeroize::Zeroizing;

use super::{
    OutboxRow,
    log::{Answer, AuditItem, AuditLog, Job, RecordError, Saved, State, Trouble, WAIT_MAX},
};

/// The maximum number of records in a transaction. In a larger one, the first caller would wait too
/// long.
pub const BATCH_MAX: usize = 256;

/// The maximum number of waiting records: four full transactions. On a disk that syncs in 100 ms,
/// more could not be saved within the deadline.
pub const QUEUE_MAX: usize = 1_024;

/// The interval at which a failing database is tested.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The length of the salts of a record in bytes.
const SALT_BYTES: usize = 64;

/// Saves the records of all handles. The supervisor runs it; dropping it stops the log.
pub struct AuditWriter {
    store: Arc<dyn Store>,
    entropy: Arc<dyn Entropy>,
    keys: PersonalKeys,
    queue: mpsc::Receiver<Job>,
    state: watch::Sender<State>,
    frontier: Frontier,
    meters: Option<(AuditMeters, Arc<dyn Clock>)>,
    on_revoked: Option<OnRevoked>,
    on_found: Option<OnRevoked>,
    /// The revocations of a transaction whose outcome is unknown, with the leaves of their records.
    uncertain: Vec<([u8; 32], Vec<OutboxRow>)>,
}

/// The keys that encrypt the personal data of records.
pub type PersonalKeys = Versions<ReaderKey>;

/// A callback for revocations that are durable. Each call receives those of one transaction.
pub type OnRevoked = Box<dyn Fn(Vec<OutboxRow>) + Send + Sync>;

/// The error that ends the writer while the node still runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit writer failed: {0}")]
pub struct WriterStopped(StoreError);

/// Reads the log's right edge, and returns a handle and a writer that continue the log.
pub async fn open_log(
    store: Arc<dyn Store>,
    entropy: Arc<dyn Entropy>,
    keys: PersonalKeys,
) -> Result<(AuditLog, AuditWriter), StoreError> {
    let frontier = store.audit_tail().await?;
    let (sender, queue) = mpsc::channel(QUEUE_MAX);
    let (state, watched) = watch::channel(State { head: Head::from(&frontier), trouble: None });
    let writer = AuditWriter {
        store,
        entropy,
        keys,
        queue,
        state,
        frontier,
        meters: None,
        on_revoked: None,
        on_found: None,
        uncertain: Vec::new(),
    };
    Ok((AuditLog::new(sender, watched), writer))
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
    pub fn on_revoked(self, on_revoked: OnRevoked) -> Self {
        Self { on_revoked: Some(on_revoked), ..self }
    }

    /// Adds a callback for revocations whose outcome was unknown, and that were saved. They must not
    /// apply earlier: if they were not saved, their tokens would become active again.
    #[must_use]
    pub fn on_found(self, on_found: OnRevoked) -> Self {
        Self { on_found: Some(on_found), ..self }
    }

    /// Saves records until all handles are dropped.
    ///
    /// # Errors
    /// The process must end: another process writes the log, or the disk lost data that it should
    /// have kept. In that case, another sync could succeed although data is lost.
    pub async fn run(mut self) -> Result<(), WriterStopped> {
        let mut jobs = Vec::with_capacity(BATCH_MAX);
        loop {
            if self.queue.recv_many(&mut jobs, BATCH_MAX).await == 0 {
                return Ok(());
            }
            self.gather(&mut jobs).await;
            if let Err(trouble) = self.save(&mut jobs).await {
                self.state.send_modify(|state| state.trouble = Some(trouble));
                self.recover().await?;
            }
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
    async fn save(&mut self, jobs: &mut Vec<Job>) -> Result<(), Trouble> {
        let (items, answers): (Vec<AuditItem>, Vec<Answer>) =
            jobs.drain(..).map(|job| (job.item, job.answer)).unzip();
        let started = self.meters.as_ref().map(|(_, clock)| clock.monotonic());
        let revoked: Vec<Vec<OutboxRow>> =
            items.iter().map(|item| item.append.outbox.clone()).collect();
        let batch = self.seal(items);
        let leaf = |item: &Append| item.record.as_ref().map(|record| record.leaf);
        let leaves: Vec<_> = batch.iter().flatten().map(leaf).collect();
        let appended = match batch {
            Ok(batch) => self.append(batch).await,
            Err(trouble) => Err(trouble),
        };
        match appended {
            Ok(appended) => {
                self.measure(started, &appended.outcomes);
                let saved = revoked.into_iter().zip(&appended.outcomes);
                let saved = saved.filter(|(_, o)| matches!(o, AppendOutcome::Saved { .. }));
                notify(self.on_revoked.as_ref(), saved.flat_map(|(rows, _)| rows));
                self.advance(appended.frontier);
                for (answer, outcome) in answers.into_iter().zip(appended.outcomes) {
                    reply(
                        answer,
                        match outcome {
                            AppendOutcome::Saved { seq } => Ok(Some(Saved { seq })),
                            AppendOutcome::Unrecorded => Ok(None),
                            AppendOutcome::Replayed { key } => Err(RecordError::Replayed { key }),
                        },
                    );
                }
                Ok(())
            }
            Err(trouble) => {
                if !saved_nothing(&trouble) {
                    let some = leaves.into_iter().zip(revoked).filter(|(_, r)| !r.is_empty());
                    self.uncertain.extend(some.filter_map(|(leaf, r)| Some((leaf?, r))));
                }
                for answer in answers {
                    reply(answer, Err(RecordError::from(&trouble)));
                }
                Err(trouble)
            }
        }
    }

    fn measure(&self, started: Option<Duration>, outcomes: &[AppendOutcome]) {
        let (Some((meters, clock)), Some(started)) = (&self.meters, started) else { return };
        let saved = |outcome: &&AppendOutcome| matches!(outcome, AppendOutcome::Saved { .. });
        let records = u32::try_from(outcomes.iter().filter(saved).count()).unwrap_or(u32::MAX);
        meters.records.inc_by(records.into());
        meters.batch_records.observe(records.into());
        meters.fsync_seconds.observe(clock.monotonic().saturating_sub(started).as_secs_f64());
    }

    async fn append(&self, batch: Vec<Append>) -> Result<Appended, Trouble> {
        failpoint!("audit-append");
        let saving = self.store.append(&self.frontier, batch);
        let appended = within(WAIT_MAX, saving).await.map_err(|_| Trouble::Deadline)??;
        failpoint!("audit-appended");
        Ok(appended)
    }

    fn seal(&self, items: Vec<AuditItem>) -> Result<Vec<Append>, Trouble> {
        let mut random = vec![0; items.len() * SALT_BYTES];
        self.entropy.fill(&mut random)?;
        let (drawn, _) = random.as_chunks::<32>();
        let (pairs, _) = drawn.as_chunks::<2>();
        let sealed = items.into_iter().zip(pairs).map(|(item, [record, personal])| {
            let salts = Salts { record: *record, personal: *personal };
            let personal = self.personal(item.personal, &salts)?;
            let record = item.record.map(|record| seal(record, personal, &salts));
            Ok(Append { record, ..item.append })
        });
        let sealed: Vec<Append> = sealed.collect::<Result<_, SealError>>()?;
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

    /// Waits until records can be saved again, or all handles are dropped.
    async fn recover(&mut self) -> Result<(), WriterStopped> {
        loop {
            let trouble = self.state.borrow().trouble.clone();
            match trouble {
                None => return Ok(()),
                Some(Trouble::Store(
                    error @ (StoreError::NotDurable { .. } | StoreError::Fenced),
                )) => return Err(WriterStopped(error)),
                Some(_) => {}
            }
            if !self.refuse_for(PROBE_INTERVAL).await {
                return Ok(());
            }
            let trouble = self.probe().await.err();
            self.state.send_modify(|state| state.trouble = trouble);
        }
    }

    /// Reads the right edge and saves an empty batch, which proves that saving works. Then the
    /// outcome of earlier transactions is certain, because those of one log exclude each other.
    async fn probe(&mut self) -> Result<(), Trouble> {
        let (store, before) = (Arc::clone(&self.store), self.frontier.size());
        let is_certain = self.uncertain.is_empty();
        let probing = async {
            let frontier = store.audit_tail().await?;
            let appended = store.append(&frontier, Vec::new()).await?;
            let saved = match is_certain {
                true => Vec::new(),
                false => store.audit_leaves(before, LEAVES_PAGE).await?,
            };
            Ok::<_, StoreError>((appended, saved))
        };
        let (appended, saved) =
            within(WAIT_MAX, probing).await.map_err(|_| Trouble::Deadline)??;
        let uncertain = std::mem::take(&mut self.uncertain).into_iter();
        let found = uncertain.filter(|(leaf, _)| saved.contains(leaf));
        notify(self.on_found.as_ref(), found.flat_map(|(_, rows)| rows));
        self.advance(appended.frontier);
        Ok(())
    }

    fn advance(&mut self, frontier: Frontier) {
        self.frontier = frontier;
        let head = Head::from(&self.frontier);
        self.state.send_modify(|state| state.head = head);
    }

    /// Refuses all records for a while. Returns `false` when all handles are dropped.
    async fn refuse_for(&mut self, while_: Duration) -> bool {
        let refusing = async { while self.refuse_one().await {} };
        timeout(while_, refusing).await.is_err()
    }

    async fn refuse_one(&mut self) -> bool {
        let Some(job) = self.queue.recv().await else { return false };
        let error = self.state.borrow().trouble.as_ref().map(RecordError::from);
        reply(job.answer, Err(error.unwrap_or(RecordError::Unavailable)));
        true
    }
}

/// Calls a callback, unless there are no revocations.
fn notify(callback: Option<&OnRevoked>, revoked: impl Iterator<Item = OutboxRow>) {
    let all: Vec<OutboxRow> = revoked.collect();
    if let Some(callback) = callback.filter(|_| !all.is_empty()) {
        callback(all);
    }
}

/// Returns true if a failed transaction certainly saved nothing.
const fn saved_nothing(trouble: &Trouble) -> bool {
    match trouble {
        Trouble::Store(StoreError::Full | StoreError::Fenced | StoreError::Behind)
        | Trouble::Entropy(_)
        | Trouble::Seal(_) => true,
        Trouble::Store(
            StoreError::Unavailable { .. }
            | StoreError::NotDurable { .. }
            | StoreError::Damaged { .. }
            | StoreError::Refused { .. },
        )
        | Trouble::Deadline
        | Trouble::Stopped => false,
    }
}

/// Sends the outcome to the caller, who may have stopped waiting.
fn reply(answer: Answer, outcome: Result<Option<Saved>, RecordError>) {
    drop(answer.send(outcome));
}
