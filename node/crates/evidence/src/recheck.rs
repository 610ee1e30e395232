//! Reads the region's audit logs again in the background, and reports a change.
//!
//! A pass is a [`Survey`] of this node's log, and of its share of the logs that no node writes. It compares
//! them with the ledger's anchors, and so has the verdicts of `audit verify`. The head in the writer's
//! memory would cover two more seconds, but a failover may take those records away for a moment.
//!
//! The state is in an authenticated note: one line of JSON, and then the survey. A writer of the database
//! can put an old note back. That note has the old times too, so the pass is then overdue, and not done.
//! Without a note, the age counts from the machine's first start, which is in a file.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use exequatur_audit::{AuditRecord, Continuity, Event, Loss, LossEvidence};
use exequatur_core::time::UnixTime;
use exequatur_issuance::audit::{AuditFault, AuditLog, RecordError};
use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    clock::Clock,
    error_chain::with_causes,
    failpoint,
    local_file::{LocalFile, WriteMode},
    private_file::PrivateFileError,
    telemetry::{health::HealthCheck, metrics::CheckMeters},
};
use exequatur_store::{
    Anchors, CheckpointKeys, DatabaseLogs, Head, LogId, LogReport, Note, NoteChange, NoteKind,
    RecordId, Step, Store, StoreError, StoredLog, Survey, TrustedHeads, Verdict,
};
use exequatur_verify::jose::base64url;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::sleep};

/// A step is followed by a pause of this multiple of its time, so that a pass takes 2 % of a core at most.
const PAUSE_FACTOR: u32 = 49;
/// The number of tiles of a step, which then takes a few milliseconds.
const STEP_TILES: u64 = 4;
/// The least time from the start of one pass to that of the next.
const INTERVAL: Duration = Duration::from_secs(3_600);
/// The time for which the anchors are watched before a pass. A log that has a writer gets a
/// heartbeat record within this time, so its anchor moves.
const WATCH: Duration = Duration::from_secs(300);
/// The pause before rows with a fault are read again. By then the nodes have handled a failover.
const DOUBT_PAUSE: Duration = Duration::from_secs(120);
/// The pause while the database fails or is busy, and between two updates of the metrics.
const LOOK_PAUSE: Duration = Duration::from_secs(15);
/// The interval at which the position is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// The size of the largest survey that is saved. All nodes keep all notes in memory.
const SAVED_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// The file with the time of the machine's first start, in seconds since 1970 and eight bytes.
const FIRST_START_FILE: LocalFile =
    LocalFile { name: "audit-check-since", length: 8..=8, write_mode: WriteMode::Always };

/// Returns the keys of the region's checkpoints, or `None` if they cannot be read now.
pub type CheckpointKeySource =
    Box<dyn Fn() -> Pin<Box<dyn Future<Output = Option<CheckpointKeys>> + Send>> + Send + Sync>;

/// What the background pass uses of a node.
pub struct RecheckParts {
    /// The id of this node, which names its note. It stays the same when the node begins another log.
    pub node: String,
    /// The database, whose notes are authenticated.
    pub store: Arc<dyn Store>,
    /// This node's log.
    pub log: AuditLog,
    /// The anchors.
    pub heads: Arc<dyn TrustedHeads>,
    /// The keys, which are read once for each pass.
    pub keys: CheckpointKeySource,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The node's directory.
    pub directory: PathBuf,
    /// Reads and writes a file there.
    pub blocking: Arc<dyn BlockingExecutor>,
    /// Shows the findings.
    pub health_check: HealthCheck,
    /// Shows the progress.
    pub meters: CheckMeters,
}

/// Verifies audit logs in the background.
pub struct Recheck {
    parts: RecheckParts,
    /// It is `None` until the note was read. The lock is held during a step.
    state: Mutex<Option<State>>,
}

/// The reason why a change was not recorded.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the causes explain the variants")]
pub enum AcceptError {
    #[error(transparent)]
    Log(#[from] AuditFault),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    /// The start of the last pass that has judged all its logs, or else the machine's first start.
    checked_since: UnixTime,
    /// The start of the latest pass.
    began_at: UnixTime,
    /// The number of anchored records in the logs of that pass.
    records: u64,
    /// How logs were changed, by their numbers.
    findings: BTreeMap<u64, String>,
    #[serde(skip)]
    survey: Option<Survey>,
    /// The monotonic time of the last save.
    #[serde(skip)]
    saved_at: Duration,
}

/// The bytes of the state of a background pass. They are empty once its node is removed.
#[derive(Default)]
pub(crate) struct CheckNote(pub(crate) Vec<u8>);

impl Note for CheckNote {
    const KIND: NoteKind = NoteKind::AuditCheck;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        Ok(Self(bytes.to_vec()))
    }
}

/// Reads the note of a pass and writes it again, for the test that nothing of an earlier release is lost.
#[doc(hidden)]
#[must_use]
pub fn rewrite_note(bytes: &[u8]) -> Option<Vec<u8>> {
    State::from_bytes(bytes).map(|state| state.to_bytes())
}

impl Recheck {
    /// Creates the task. Its health check is met until a change is known.
    #[must_use]
    pub fn new(parts: RecheckParts) -> Self {
        parts.health_check.show(None);
        Self { parts, state: Mutex::default() }
    }

    /// Runs one pass after the other. This method never returns.
    pub async fn run(self: Arc<Self>) -> Infallible {
        loop {
            if let Err(error) = self.run_pass().await {
                // Other health checks report a database that fails, and the pass becomes overdue.
                tracing::debug!(%error, "cannot read the audit logs again: the node tries later");
                self.rest(LOOK_PAUSE).await;
            }
        }
    }

    /// Records the losses for which the node has halted, or else the changes that a pass has found. After a
    /// change of its own log, the node begins a new one. Returns false if there is nothing to record.
    ///
    /// # Errors
    /// The database fails. The call can be repeated.
    pub async fn accept(&self) -> Result<bool, AcceptError> {
        let log = &self.parts.log;
        let own = log.history().log;
        let was_halted = log.accept_losses().await?;
        let mut state = self.state.lock().await;
        let Some(state) = state.as_mut().filter(|state| !state.findings.is_empty()) else {
            return Ok(was_halted);
        };
        // The pass has judged the logs before their records existed.
        state.survey = None;
        if !was_halted {
            let others = state.findings.keys().copied().map(LogId).filter(|other| *other != own);
            for other in others.collect::<Vec<_>>() {
                self.record_change(other).await?;
                state.findings.remove(&other.0);
            }
            if state.findings.contains_key(&own.0) {
                // Only the writer can begin a new log. The report halts it, and accepting the halt
                // records the change.
                log.report_contradiction(log.history());
                log.accept_losses().await?;
            }
        }
        if log.history().log != own {
            state.findings.remove(&own.0);
        }
        let is_done = was_halted || state.findings.is_empty();
        self.save(state).await?;
        if !is_done {
            // The writer has repaired its log meanwhile, and has ignored the report.
            return Err(StoreError::Behind.into());
        }
        Ok(true)
    }

    /// Records that a log of another writer was changed, and notes the record in the log's row.
    async fn record_change(&self, changed: LogId) -> Result<(), AcceptError> {
        let RecheckParts { store, log, heads, clock, .. } = &self.parts;
        let stored = store.audit_logs().await?.into_iter().find(|stored| stored.log == changed);
        let stored = stored.unwrap_or_else(|| StoredLog::empty(changed));
        let evidence = LossEvidence {
            continuity: Continuity::Different,
            has_failed_over: false,
            lacks_rows: false,
            last_recorded_at: stored.last_recorded_at,
        };
        let gap = evidence.gap(clock.now()).ok_or(AuditFault::Encoding)?;
        let anchor = heads.anchored().remove(&changed);
        let loss = Loss {
            gap,
            anchored_records: anchor.map_or(0, |head| head.size),
            anchored_root: anchor.map(|head| base64url(&head.root)).unwrap_or_default(),
            found_records: stored.edge.size(),
            found_root: base64url(&stored.edge.root()),
            intact_records: 0,
            intact_root: String::new(),
        };
        let event = Event::RecordsLost { of_log: changed.to_string(), loss };
        let saved = log.record_only(&AuditRecord::new(clock.now(), None, event)).await?;
        let place = RecordId { log: log.history().log, seq: saved.seq };
        Ok(store.close_log(&stored, Some(place)).await?)
    }

    /// Waits until a pass is due, unless one is under way, and runs it to its end.
    async fn run_pass(&self) -> Result<(), StoreError> {
        let RecheckParts { log, heads, clock, .. } = &self.parts;
        if let Some(began_at) = self.load().await? {
            let since = Duration::from_secs(clock.now().since(began_at));
            self.rest(INTERVAL.saturating_sub(WATCH).saturating_sub(since)).await;
            let before = heads.anchored();
            self.rest(WATCH).await;
            self.begin(&before).await?;
        }
        loop {
            // Requests come first: the pass pauses while many records wait for the database.
            while log.is_busy() {
                self.rest(LOOK_PAUSE).await;
            }
            let started = clock.monotonic();
            let step = self.step().await;
            // The time includes the wait for the database, so that its work is limited too.
            self.rest(pause_after(clock.monotonic().saturating_sub(started))).await;
            match step? {
                Step::Advanced => {}
                Step::Doubted => self.rest(DOUBT_PAUSE).await,
                Step::Ended => return Ok(()),
            }
        }
    }

    /// Reads the note, once. Returns the start of the latest pass, or `None` if that is under way.
    async fn load(&self) -> Result<Option<UnixTime>, StoreError> {
        let mut slot = self.state.lock().await;
        if slot.is_none() {
            let note = CheckNote::of_node(&*self.parts.store, &self.parts.node).get().await?;
            let saved = note.and_then(|note| State::from_bytes(&note.value.0));
            let checked_since = self.first_start().await;
            *slot = Some(saved.unwrap_or_else(|| State { checked_since, ..State::default() }));
        }
        let state = slot.get_or_insert_default();
        self.show(state);
        Ok(state.survey.is_none().then_some(state.began_at))
    }

    /// Returns the time of the machine's first start. If the age counted from this start, a writer of the
    /// database could delete the note and restart the node, and no pass would ever be overdue.
    async fn first_start(&self) -> UnixTime {
        let now = self.parts.clock.now();
        let directory = self.parts.directory.clone();
        let job = move || read_or_save(&directory, now).map_err(|error| with_causes(&error));
        let found = blocking::run(Arc::clone(&self.parts.blocking), job).await;
        found.unwrap_or_else(|error| Err(error.to_string())).unwrap_or_else(|error| {
            // A full disk must not stop the pass.
            tracing::warn!(error, "cannot note since when this machine checks the audit logs");
            now
        })
    }

    /// Begins a pass. `before` has the anchors of some minutes ago.
    async fn begin(&self, before: &BTreeMap<LogId, Head>) -> Result<(), StoreError> {
        let RecheckParts { store, log, heads, clock, .. } = &self.parts;
        let found = store.found_logs().await?.into_iter().map(|found| found.log);
        let anchored = heads.anchored();
        let logs = select_logs(log.history().log, found, before, &anchored);
        let mut slot = self.state.lock().await;
        let state = slot.get_or_insert_default();
        state.records = logs.iter().filter_map(|log| anchored.get(log)).map(|head| head.size).sum();
        state.began_at = clock.now();
        state.survey = Some(Survey::new(&logs));
        self.save(state).await
    }

    async fn step(&self) -> Result<Step, StoreError> {
        let RecheckParts { store, heads, keys, clock, meters, .. } = &self.parts;
        let mut slot = self.state.lock().await;
        let state = slot.get_or_insert_default();
        let Some(survey) = &mut state.survey else { return Ok(Step::Ended) };
        if !survey.has_keys() {
            // Damaged keys must not stop the check of the records.
            survey.set_keys(keys().await);
        }
        let logs = DatabaseLogs(store.as_ref());
        // INVARIANT: read the anchors before the rows. A log that grows has later anchors.
        let anchors: Anchors =
            heads.anchored().into_iter().map(|(log, head)| (log, vec![head])).collect();
        let mut step = survey.step(&logs, &anchors, STEP_TILES).await?;
        meters.steps.inc();
        if step == Step::Ended && survey.widen(&logs).await? {
            step = Step::Advanced;
        }
        let known = state.findings.clone();
        if step == Step::Ended {
            let mut reports = survey.conclude(&logs, &anchors).await?;
            for report in &mut reports {
                // A log without an anchor may just be new. If no HMAC covers it either, a writer of
                // the database has made it up.
                if report.verdict == Verdict::Unlisted && !self.is_of_a_node(report.log).await? {
                    let how = "it has no anchor, and no node of the region has begun it".to_owned();
                    report.verdict = Verdict::Changed { how, is_recorded: false };
                }
            }
            state.conclude(reports);
        } else {
            // Changes are reported at once, because the end of a pass may be far away.
            state.findings.extend(survey.changes().into_iter().map(|(log, how)| (log.0, how)));
        }
        for (log, how) in state.findings.iter().filter(|(log, _)| !known.contains_key(log)) {
            tracing::error!(log = %LogId(*log), how = how.as_str(),
                "an audit log was changed: run `exequatur audit verify`");
        }
        let is_due = clock.monotonic() >= state.saved_at + SAVE_INTERVAL;
        if is_due || step == Step::Ended || state.findings != known {
            self.save(state).await?;
        }
        Ok(step)
    }

    /// Returns whether any HMAC of the region covers a log. The store leaves out what is not authentic.
    async fn is_of_a_node(&self, log: LogId) -> Result<bool, StoreError> {
        let store = &self.parts.store;
        let row = store.audit_logs().await?.into_iter().find(|stored| stored.log == log);
        Ok(row.is_some_and(|row| row.is_authentic || row.predecessor.is_some())
            || !store.audit_edges(log).await?.is_empty())
    }

    /// Shows the state, and saves it.
    async fn save(&self, state: &mut State) -> Result<(), StoreError> {
        let RecheckParts { node, store, clock, .. } = &self.parts;
        self.show(state);
        state.saved_at = clock.monotonic();
        CheckNote::of_node(&**store, node)
            .update(|found| {
                let mut note = found.unwrap_or_default();
                note.value = CheckNote(state.to_bytes());
                NoteChange::Save(note.advance_to(clock.now()), ())
            })
            .await
    }

    /// Sleeps, and keeps the age in the metrics up to date.
    async fn rest(&self, time: Duration) {
        let mut left = hurried(time);
        while !left.is_zero() {
            let part = left.min(LOOK_PAUSE);
            sleep(part).await;
            left -= part;
            if let Some(state) = self.state.lock().await.as_ref() {
                self.show(state);
            }
        }
    }

    fn show(&self, state: &State) {
        let RecheckParts { clock, health_check, meters, .. } = &self.parts;
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let position = state.survey.as_ref().and_then(Survey::position);
        meters.age_seconds.set(number(clock.now().since(state.checked_since)));
        meters.records.set(number(state.records));
        meters.position.set(position.map_or(0, |position| number(position.seq)));
        meters.changed_logs.set(number(state.findings.len() as u64));
        health_check.show(state.findings.first_key_value().map(|(log, how)| {
            let more = match state.findings.len() - 1 {
                0 => String::new(),
                others => format!(" (and {others} more)"),
            };
            format!(
                "the audit log {} was changed{more}: {how}. Keep a copy of the database, and run \
                 `exequatur audit verify`. If you cannot put the true rows back, run `exequatur audit \
                 new-origin` on this machine",
                LogId(*log)
            )
        }));
    }
}

impl State {
    /// Ends the pass. A log without a verdict keeps its finding, and the pass does not count.
    fn conclude(&mut self, reports: Vec<LogReport>) {
        let mut known = std::mem::take(&mut self.findings);
        let mut is_complete = true;
        for LogReport { log, verdict, .. } in reports {
            match verdict {
                Verdict::Changed { how, is_recorded: false } => {
                    self.findings.insert(log.0, how);
                }
                Verdict::Undecided { why } => {
                    tracing::info!(%log, why, "the background pass cannot judge an audit log yet");
                    self.findings.extend(known.remove_entry(&log.0));
                    is_complete = false;
                }
                Verdict::Changed { is_recorded: true, .. }
                | Verdict::Unchanged
                | Verdict::Unanchored
                | Verdict::Unlisted
                | Verdict::Lost => {}
            }
        }
        if is_complete {
            self.checked_since = self.began_at;
        }
        self.survey = None;
    }

    fn to_bytes(&self) -> Vec<u8> {
        // Without either part, the next start begins a new pass.
        let mut bytes = serde_json::to_vec(self).unwrap_or_default();
        let survey = self.survey.as_ref().and_then(Survey::to_bytes);
        bytes.push(b'\n');
        bytes.extend(survey.filter(|survey| survey.len() <= SAVED_BYTES_MAX).unwrap_or_default());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        let state: Self = serde_json::from_slice(parts.next()?).ok()?;
        Some(Self { survey: parts.next().and_then(Survey::from_bytes), ..state })
    }
}

/// Returns this node's log, and its share of those whose anchors have not moved. The database has no say
/// in which logs have a writer: it could make each node leave a log to another one.
fn select_logs(
    own: LogId,
    found: impl Iterator<Item = LogId>,
    before: &BTreeMap<LogId, Head>,
    anchored: &BTreeMap<LogId, Head>,
) -> Vec<LogId> {
    let mut all: Vec<LogId> = found.chain(anchored.keys().copied()).chain([own]).collect();
    all.sort_unstable();
    all.dedup();
    let (written, others): (Vec<LogId>, Vec<LogId>) =
        all.into_iter().partition(|log| *log == own || before.get(log) != anchored.get(log));
    // Each node computes the same partition from the ledger alone, so the nodes need not agree on
    // their shares.
    let turn = written.iter().filter(|log| **log < own).count() as u64;
    let share = others.into_iter().filter(|log| log.0 % written.len() as u64 == turn);
    std::iter::once(own).chain(share).collect()
}

/// Returns the time in [`FIRST_START_FILE`], which gets `now` if it is missing.
fn read_or_save(directory: &Path, now: UnixTime) -> Result<UnixTime, PrivateFileError> {
    let Some(bytes) = FIRST_START_FILE.read(directory)? else {
        FIRST_START_FILE.write(directory, &now.seconds().to_be_bytes())?;
        return Ok(now);
    };
    Ok(UnixTime::from_seconds(bytes.first_chunk().copied().map_or(0, u64::from_be_bytes)))
}

fn pause_after(step: Duration) -> Duration {
    // The clock of a simulation stands still during a step.
    step.saturating_mul(PAUSE_FACTOR).max(Duration::from_millis(10))
}

fn hurried(pause: Duration) -> Duration {
    failpoint!("audit-check-soon", pause.min(Duration::from_millis(200)));
    pause
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};
    use exequatur_exchange::seal::ReaderKey;
    use exequatur_issuance::audit::{
        AuditWriter, PersonalKeys,
        faulty::{FaultyStore, halting_parts},
        open_log,
    };
    use exequatur_ledger::FinalHead;
    use exequatur_platform::{
        clock::SystemClock,
        entropy::SystemEntropy,
        sync::lock,
        telemetry::{health::Health, metrics::Metrics},
    };
    use exequatur_store::{AppendItem, ClaimStage, LogClaim, RowMac, StoredEdge};
    use exequatur_verify::jose::base64_padded;

    use super::*;

    #[derive(Default)]
    struct Ledger(std::sync::Mutex<BTreeMap<LogId, Head>>);

    impl TrustedHeads for Ledger {
        fn anchored(&self) -> BTreeMap<LogId, Head> {
            lock(&self.0).clone()
        }
    }

    struct Region {
        database: Arc<FaultyStore>,
        store: Arc<dyn Store>,
        log: AuditLog,
        ledger: Arc<Ledger>,
        directory: tempfile::TempDir,
    }

    impl Region {
        /// Returns a region whose log has more anchored records than two steps read.
        async fn new() -> (Self, AuditWriter) {
            let database = FaultyStore::new().await;
            let store: Arc<dyn Store> = Arc::<FaultyStore>::clone(&database);
            let salts = Salts { record: [1; 32], personal: [2; 32] };
            let record = Some(seal(b"{}".to_vec(), None, &salts));
            let items = vec![AppendItem { record, ..AppendItem::default() }; 2_100];
            store.append(&store.audit_tail().await.unwrap(), items).await.unwrap();
            let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
            let entropy = Arc::new(SystemEntropy::default());
            let (log, writer) = open_log(Arc::clone(&store), entropy, keys).await.unwrap();
            let directory = tempfile::tempdir().unwrap();
            let region = Self { database, store, log, ledger: Arc::default(), directory };
            region.anchor(region.store.log(), region.log.head());
            (region, writer)
        }

        fn anchor(&self, log: LogId, head: Head) {
            lock(&self.ledger.0).insert(log, head);
        }

        async fn start(&self) -> (Recheck, Health) {
            let health = Health::new();
            let task = Recheck::new(RecheckParts {
                node: "1".to_owned(),
                store: Arc::clone(&self.store),
                log: self.log.clone(),
                heads: Arc::<Ledger>::clone(&self.ledger),
                keys: Box::new(|| Box::pin(async { Some(CheckpointKeys::default()) })),
                clock: Arc::new(SystemClock::start()),
                directory: self.directory.path().to_owned(),
                blocking: Arc::new(blocking::BlockingPool),
                health_check: health.add_check("audit_check"),
                meters: Metrics::new().audit_check,
            });
            task.load().await.unwrap();
            (task, health)
        }

        async fn pass(&self, task: &Recheck) {
            task.begin(&self.ledger.anchored()).await.unwrap();
            while task.step().await.unwrap() != Step::Ended {}
        }
    }

    #[tokio::test]
    async fn a_finding_outlasts_a_restart_and_ends_with_a_clean_pass() {
        let (region, _writer) = Region::new().await;
        let head = region.log.head();
        region.anchor(region.store.log(), Head { root: [9; 32], ..head });
        region.pass(&region.start().await.0).await;

        let (task, health) = region.start().await;
        let fault = health.faults().pop().unwrap();
        assert!(fault.is_met && fault.reason.contains("first 2100 records"), "{fault:?}");
        assert_eq!(task.parts.meters.changed_logs.get(), 1);
        region.anchor(region.store.log(), head);
        region.pass(&task).await;
        assert!(health.faults().is_empty());
        assert!(region.start().await.1.faults().is_empty());
    }

    #[tokio::test]
    async fn a_checkpoint_without_its_signature_is_a_change_and_one_of_an_unknown_key_is_none() {
        let (region, _writer) = Region::new().await;
        let (task, health) = region.start().await;
        let Head { size, root } = region.log.head();
        let origin = format!("exequatur/00/1/{}", region.store.log().0);
        let root = base64_padded(&root);
        for (signer, is_reported) in [("other", true), (origin.as_str(), false)] {
            let note = format!("{origin}\n{size}\n{root}\n\n\u{2014} {signer} AAAAAAAA\n");
            let head = FinalHead { size, anchored_at: UnixTime::default(), note };
            region.store.keep_final_head(head, UnixTime::default()).await.unwrap();
            region.pass(&task).await;
            let faults = health.faults();
            assert_eq!(faults.len(), usize::from(is_reported), "{faults:?}");
            assert!(faults.iter().all(|fault| fault.reason.contains("2100 has a wrong signature")));
        }
    }

    #[tokio::test]
    async fn a_pass_continues_after_a_restart_and_counts_from_its_start() {
        let (region, _writer) = Region::new().await;
        let (task, _) = region.start().await;
        task.begin(&region.ledger.anchored()).await.unwrap();
        assert_eq!(task.step().await, Ok(Step::Advanced));
        let mut slot = task.state.lock().await;
        let state = slot.as_mut().unwrap();
        // As if a writer of the database had put back the note of a pass of long ago.
        state.began_at = UnixTime::from_seconds(1);
        task.save(state).await.unwrap();

        let (task, _) = region.start().await;
        assert_eq!(task.parts.meters.position.get(), 1_024);
        assert_eq!(task.step().await, Ok(Step::Advanced));
        assert_eq!(task.step().await, Ok(Step::Ended));
        assert!(task.parts.meters.age_seconds.get() > 86_400);
    }

    #[tokio::test]
    async fn a_recorded_change_of_an_old_log_is_no_longer_reported() {
        let (region, writer) = Region::new().await;
        let test = async {
            region.anchor(LogId(7), Head { size: 5, root: [9; 32] });
            let (task, health) = region.start().await;
            region.pass(&task).await;
            assert!(health.faults()[0].reason.contains("0000000000000007"));
            assert!(task.accept().await.unwrap());
            assert!(health.faults().is_empty() && !task.accept().await.unwrap());
            assert_eq!(region.log.history().log, region.store.log());
            region.pass(&task).await;
            assert!(
                health.faults().is_empty(),
                "the log is undecided until the record is anchored"
            );
            let tail = region.store.audit_tail().await.unwrap();
            region.anchor(region.store.log(), Head::from(&tail));
            region.pass(&task).await;
            assert!(health.faults().is_empty());
        };
        tokio::select! {
            () = test => {}
            ended = writer.run() => panic!("the writer ended: {ended:?}"),
        }
    }

    #[tokio::test]
    async fn rows_that_are_put_back_leave_nothing_to_record() {
        let (region, writer) = Region::new().await;
        let test = async {
            let log = region.store.log();
            let (task, health) = region.start().await;
            let genuine = region.database.forge(log, 1_500, b"[]".to_vec()).await;
            region.pass(&task).await;
            assert_eq!(health.faults().len(), 1);
            region.database.forge(log, 1_500, genuine).await;
            region.pass(&task).await;
            assert!(health.faults().is_empty() && !task.accept().await.unwrap());
            assert_eq!(region.log.head().size, 2_100);
        };
        tokio::select! {
            () = Box::pin(test) => {}
            ended = Box::pin(writer.run()) => panic!("the writer ended: {ended:?}"),
        }
    }

    #[tokio::test]
    async fn an_accepted_change_of_the_own_log_begins_a_new_one_and_excuses_no_later_cut() {
        let (region, mut writer) = Region::new().await;
        Box::pin(writer.begin(halting_parts(), Continuity::Whole, false)).await.unwrap();
        let test = async {
            let old = region.store.log();
            let (task, health) = region.start().await;
            region.database.forge(old, 1_500, b"[]".to_vec()).await;
            region.pass(&task).await;
            assert!(task.accept().await.unwrap());
            let next = region.log.history().log;
            assert!(next != old && region.log.halted().is_none());
            region.anchor(next, region.log.head());
            region.pass(&task).await;
            assert!(health.faults().is_empty(), "{:?}", health.faults());

            let cut = "UPDATE audit_log SET size = 0, frontier = zeroblob(8) WHERE log = 1";
            region.database.execute(cut).await;
            region.pass(&task).await;
            assert!(health.faults()[0].reason.contains("has changed again"));
        };
        tokio::select! {
            () = Box::pin(test) => {}
            ended = Box::pin(writer.run()) => panic!("the writer ended: {ended:?}"),
        }
    }

    #[tokio::test]
    async fn without_a_note_the_age_counts_from_the_first_start() {
        let (region, _writer) = Region::new().await;
        read_or_save(region.directory.path(), UnixTime::from_seconds(1)).unwrap();
        let (task, _) = region.start().await;
        assert!(task.parts.meters.age_seconds.get() > 86_400);
    }

    #[tokio::test]
    async fn a_planted_log_is_a_change() {
        let (region, _writer) = Region::new().await;
        let store = &region.store;
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        let item = |json: &str| AppendItem {
            record: Some(seal(json.into(), None, &salts)),
            ..AppendItem::default()
        };
        let heartbeat = r#"{"at":0,"event":"heartbeat","known_at":0,"logs":[{"log":"another"}]}"#;
        let tail = store.audit_tail().await.unwrap();
        let tail = store.append(&tail, vec![item(heartbeat)]).await.unwrap().frontier;
        region.anchor(store.log(), Head::from(&tail));
        let planted = LogId(9);
        let claim = LogClaim {
            log: planted,
            predecessor: None,
            mac: RowMac::default(),
            server: store.log_state().await.unwrap().server,
            stage: ClaimStage::Confirmed,
        };
        let empty = store.claim_log(claim).await.unwrap();
        store.append(&empty, vec![item("{}")]).await.unwrap();

        let (task, health) = region.start().await;
        region.pass(&task).await;
        assert!(health.faults()[0].reason.contains("no node of the region has begun it"));
        // This store takes every edge for an authentic one.
        store.keep_audit_edge(StoredEdge::new(planted, empty), 0).await.unwrap();
        region.pass(&task).await;
        assert!(health.faults().is_empty());
    }

    #[test]
    fn each_log_without_a_writer_is_read_by_one_node() {
        let heads = |size| -> BTreeMap<LogId, Head> {
            let head = |log| Head { size: if log <= 3 { size } else { 1 }, root: [0; 32] };
            (1..20).map(|log| (LogId(log), head(log))).collect()
        };
        let select = |own| select_logs(LogId(own), [LogId(20)].into_iter(), &heads(1), &heads(2));
        let mut read: Vec<LogId> = (1..=3).flat_map(select).collect();
        read.sort_unstable();
        assert_eq!(read, (1..=20).map(LogId).collect::<Vec<_>>());
    }
}
