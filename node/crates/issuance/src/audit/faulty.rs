//! A SQLite store for tests that counts transactions and fails on request.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use exequatur_audit::{Frontier, LegalHolds, LogTile, Retention, TILE_WIDTH};
use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{FinalHead, Target};
use exequatur_platform::{entropy::EntropyError, seams::Seams, telemetry::health::Health};
use exequatur_policy::config::OnLoss;
use exequatur_store::{
    AppendItem, AppendResult, AuditLogState, AuditLogStore, Binding, FoundLog, Head, IssuedToken,
    LeaseRequest, Location, LogClaim, LogId, LogSpan, NoteQuery, NoteRow, NoteStore, OpenMode,
    OutboxChanges, OutboxKey, OutboxMoment, OutboxQuery, OutboxState, ProgressKey, ProgressStore,
    ProvenTile, PurgeCounts, RecordId, Restoration, RestoreOutcome, RetentionStore, RowKey,
    SealedSecrets, StatusList, Store, StoreError, StoredEdge, StoredLog, StoredProgress,
    StoredRecord, StoredRegistration, StoredRow, StreamPosition, StreamStore, TokenData,
    TrustedHeads, create, open, testing::SqliteWriter,
};
use futures_util::future::BoxFuture;
use tempfile::TempDir;

use super::{AuditLog, Federation, LossParts, LossSettings, OutboxRow};

/// A ledger that has no quorum.
struct NoAnchors;

impl Federation for NoAnchors {
    fn anchors(&self) -> BTreeMap<LogId, (Head, UnixTime)> {
        BTreeMap::new()
    }

    fn cut_off(&self, _: Vec<(Target, UnixTime)>) -> Result<Vec<OutboxRow>, EntropyError> {
        Ok(Vec::new())
    }
}

/// Returns the parts of a writer that knows no anchor, and halts for a loss.
#[must_use]
pub fn halting_parts() -> LossParts {
    LossParts {
        federation: Box::new(NoAnchors),
        clock: Seams::system().clock,
        settings: Box::new(|| LossSettings {
            on_loss: OnLoss::Halt,
            keep: Ttl::from_seconds(3_600),
            refreshing_clients: Vec::new(),
        }),
        health_check: Health::new().add_check("audit_loss"),
        recovered_at: None,
    }
}

/// The heads of a node whose records are anchored as soon as they are saved.
pub struct WriterHead(pub AuditLog);

impl TrustedHeads for WriterHead {
    fn anchored(&self) -> BTreeMap<LogId, Head> {
        [(self.0.history().log, self.0.head())].into()
    }
}

/// A store that wraps a SQLite database in a temporary directory.
pub struct FaultyStore {
    real: Arc<dyn Store>,
    log: LogId,
    faults: Mutex<VecDeque<Fault>>,
    notes_fault: Mutex<Option<StoreError>>,
    appends: AtomicUsize,
    is_shared: AtomicBool,
    directory: Arc<TempDir>,
}

/// The outcome of one append.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The append fails and saves nothing.
    Fails(StoreError),
    /// The append saves its data, but reports an error.
    Forgets(StoreError),
    /// The append never returns.
    Hangs,
    /// The append saves its data once it is notified.
    Waits(Arc<tokio::sync::Notify>),
}

impl FaultyStore {
    /// Creates an empty store.
    pub async fn new() -> Arc<Self> {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::Sqlite { path: directory.path().join("region.db") };
        let region = RegionId::new("eu-central").unwrap();
        let log = LogId(1);
        let binding = Binding::for_node(region, log);
        create(&location, &binding).await.unwrap();
        let real = open(&location, &binding, OpenMode::Write).await.unwrap();
        real.set_live_token_key(RowKey::new(&[1; 32]).live_token_key().unwrap());
        Arc::new(Self {
            real,
            log,
            faults: Mutex::default(),
            notes_fault: Mutex::default(),
            appends: AtomicUsize::new(0),
            is_shared: AtomicBool::new(false),
            directory: Arc::new(directory),
        })
    }

    /// Returns the store as another node of the region uses it, which has the same notes.
    #[must_use]
    pub fn for_node(&self, log: LogId) -> Arc<Self> {
        Arc::new(Self {
            real: Arc::clone(&self.real),
            log,
            faults: Mutex::default(),
            notes_fault: Mutex::default(),
            appends: AtomicUsize::new(0),
            is_shared: AtomicBool::new(true),
            directory: Arc::clone(&self.directory),
        })
    }

    /// Sets the faults of the next appends, in order. Later appends succeed.
    pub fn expect(&self, faults: impl IntoIterator<Item = Fault>) {
        self.faults.lock().unwrap().extend(faults);
    }

    /// Lets the next read of the notes fail.
    pub fn fail_notes_once(&self, error: StoreError) {
        *self.notes_fault.lock().unwrap() = Some(error);
    }

    /// Runs an SQL statement, as a writer of the database does.
    pub async fn execute(&self, statement: &str) {
        self.connect().await.execute(statement).await;
    }

    /// Replaces the public part of a record, as a writer of the database does, and returns the one that
    /// it had. The record's tile must have no deleted records.
    pub async fn forge(&self, log: LogId, seq: u64, json: Vec<u8>) -> Vec<u8> {
        self.connect().await.forge(log, seq, json).await
    }

    /// Replaces records of a full tile by their hashes, as a writer of the database does.
    pub async fn hide(&self, log: LogId, records: Range<u64>) {
        let index = records.start / TILE_WIDTH;
        let seq = index * TILE_WIDTH;
        let rows = self.real.retention();
        rows.pack(UnixTime::from_seconds(u32::MAX.into())).await.unwrap();
        let root = self.real.tile(log, index).await.unwrap().content.root().unwrap();
        let tile = ProvenTile { first: RecordId { log, seq }, root };
        let records = std::iter::once(records).collect();
        rows.delete_records(tile, &records, &Retention::default()).await.unwrap();
    }

    async fn connect(&self) -> SqliteWriter {
        SqliteWriter::open(&self.directory.path().join("region.db")).await
    }

    /// Makes the store report that other nodes use it too.
    pub fn share(&self) {
        self.is_shared.store(true, Ordering::SeqCst);
    }

    /// Returns the number of transactions that saved data or tried to.
    #[must_use]
    pub fn appends(&self) -> usize {
        self.appends.load(Ordering::SeqCst)
    }
}

impl AuditLogStore for FaultyStore {
    fn audit_logs(&self) -> BoxFuture<'_, Result<Vec<StoredLog>, StoreError>> {
        self.real.audit_logs()
    }

    fn log_state(&self) -> BoxFuture<'_, Result<AuditLogState, StoreError>> {
        self.real.log_state()
    }

    fn claim_log(&self, claim: LogClaim) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        self.real.claim_log(claim)
    }

    fn restore(
        &self,
        restoration: Restoration,
    ) -> BoxFuture<'_, Result<RestoreOutcome, StoreError>> {
        self.real.restore(restoration)
    }

    fn close_log<'a>(
        &'a self,
        stored: &'a StoredLog,
        loss: Option<RecordId>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.real.close_log(stored, loss)
    }

    fn set_end_key(&self, key: Option<Arc<RowKey>>) {
        self.real.set_end_key(key);
    }

    fn fence_log(&self, of: LogId) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.fence_log(of)
    }
}

impl ProgressStore for FaultyStore {
    fn progress<'a>(
        &'a self,
        key: &'a ProgressKey,
    ) -> BoxFuture<'a, Result<Option<StoredProgress>, StoreError>> {
        self.real.progress(key)
    }

    fn move_progress<'a>(
        &'a self,
        key: &'a ProgressKey,
        from: Option<u64>,
        to: StoredProgress,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.real.move_progress(key, from, to)
    }
}

impl StreamStore for FaultyStore {
    fn span<'a>(
        &'a self,
        log: LogId,
        tiles: Range<u64>,
        holds: &'a LegalHolds,
    ) -> BoxFuture<'a, Result<LogSpan, StoreError>> {
        self.real.span(log, tiles, holds)
    }

    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
        self.real.found_logs()
    }

    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        self.real.tile(log, index)
    }

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        self.real.records_between(log, period)
    }

    fn stream_position<'a>(
        &'a self,
        stream: &'a str,
        log: LogId,
    ) -> BoxFuture<'a, Result<Option<StreamPosition>, StoreError>> {
        self.real.stream_position(stream, log)
    }

    fn move_stream<'a>(
        &'a self,
        stream: &'a str,
        from: Option<u64>,
        to: StreamPosition,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.real.move_stream(stream, from, to)
    }
}

impl NoteStore for FaultyStore {
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>> {
        self.real.sealed_secrets()
    }

    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.real.outbox_epoch()
    }

    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>> {
        self.real.object(digest)
    }

    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.keep_object(digest, sealed)
    }

    fn notes(&self, which: NoteQuery) -> BoxFuture<'_, Result<Vec<NoteRow>, StoreError>> {
        let fault = self.notes_fault.lock().unwrap().take();
        if let Some(error) = fault {
            return Box::pin(std::future::ready(Err(error)));
        }
        self.real.notes(which)
    }

    fn replace_note(&self, note: NoteRow, before: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        self.real.replace_note(note, before)
    }
}

impl Store for FaultyStore {
    fn append<'a>(
        &'a self,
        base: &'a Frontier,
        batch: Vec<AppendItem>,
    ) -> BoxFuture<'a, Result<AppendResult, StoreError>> {
        Box::pin(async move {
            self.appends.fetch_add(1, Ordering::SeqCst);
            let fault = self.faults.lock().unwrap().pop_front();
            match fault {
                None => self.real.append(base, batch).await,
                Some(Fault::Fails(error)) => Err(error),
                Some(Fault::Forgets(error)) => {
                    self.real.append(base, batch).await.unwrap();
                    Err(error)
                }
                Some(Fault::Hangs) => std::future::pending().await,
                Some(Fault::Waits(gate)) => {
                    gate.notified().await;
                    self.real.append(base, batch).await
                }
            }
        })
    }

    fn audit_tail(&self) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        self.real.audit_tail()
    }

    fn audit_page_of(
        &self,
        of: LogId,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<StoredRecord>, StoreError>> {
        self.real.audit_page_of(of, from, limit)
    }

    fn log(&self) -> LogId {
        self.log
    }

    fn audit_leaves(
        &self,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<[u8; 32]>, StoreError>> {
        self.real.audit_leaves(from, limit)
    }

    fn audit_edges(&self, of: LogId) -> BoxFuture<'_, Result<Vec<StoredEdge>, StoreError>> {
        self.real.audit_edges(of)
    }

    fn keep_audit_edge(
        &self,
        kept: StoredEdge,
        anchored: u64,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.keep_audit_edge(kept, anchored)
    }

    fn keep_final_head_of(
        &self,
        of: LogId,
        head: FinalHead,
        expires_at: UnixTime,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.keep_final_head_of(of, head, expires_at)
    }

    fn final_head(
        &self,
        of: LogId,
        record: Option<u64>,
    ) -> BoxFuture<'_, Result<Option<FinalHead>, StoreError>> {
        self.real.final_head(of, record)
    }

    fn retention(&self) -> &dyn RetentionStore {
        self.real.retention()
    }

    fn issued(
        &self,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<Vec<IssuedToken>, StoreError>> {
        self.real.issued(after, now)
    }

    fn issued_with(
        &self,
        keys: Vec<u64>,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<Vec<IssuedToken>, StoreError>> {
        self.real.issued_with(keys, after, now)
    }

    fn stored_tokens(
        &self,
        ids: Vec<[u8; 32]>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<TokenData, StoreError>> {
        self.real.stored_tokens(ids, now)
    }

    fn set_live_token_key(&self, key: exequatur_store::LiveTokenKey) {
        self.real.set_live_token_key(key);
    }

    fn is_shared(&self) -> bool {
        self.is_shared.load(Ordering::SeqCst)
    }

    fn registrations(&self) -> BoxFuture<'_, Result<Vec<StoredRegistration>, StoreError>> {
        self.real.registrations()
    }

    fn register(&self, registration: StoredRegistration) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.register(registration)
    }

    fn outbox(&self, which: OutboxQuery) -> BoxFuture<'_, Result<Vec<StoredRow>, StoreError>> {
        self.real.outbox(which)
    }

    fn outbox_changes(
        &self,
        since: Option<OutboxMoment>,
    ) -> BoxFuture<'_, Result<OutboxChanges, StoreError>> {
        self.real.outbox_changes(since)
    }

    fn lease_outbox(
        &self,
        request: LeaseRequest,
    ) -> BoxFuture<'_, Result<Vec<StoredRow>, StoreError>> {
        self.real.lease_outbox(request)
    }

    fn settle_outbox(
        &self,
        settled: Vec<(OutboxKey, OutboxState)>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.settle_outbox(settled)
    }

    fn reopen_outbox(&self, epoch: u32, index: u64) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.real.reopen_outbox(epoch, index)
    }

    fn purge(&self, now: UnixTime) -> BoxFuture<'_, Result<PurgeCounts, StoreError>> {
        self.real.purge(now)
    }

    fn draw_status_list(&self, list: StatusList) -> BoxFuture<'_, Result<bool, StoreError>> {
        self.real.draw_status_list(list)
    }

    fn use_status_list(
        &self,
        list_id: u64,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.real.use_status_list(list_id, now)
    }

    fn status_lists(&self, since: UnixTime) -> BoxFuture<'_, Result<Vec<StatusList>, StoreError>> {
        self.real.status_lists(since)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.real.close()
    }
}
