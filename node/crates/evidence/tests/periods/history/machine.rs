//! A machine with the real writer, heartbeats and pruning. The test takes the steps of their tasks.
//!
//! The sealer and the keeper of heads need Raft, so this file has their short forms.

use std::{path::PathBuf, sync::Arc, time::Duration};

use exequatur_audit::{Continuity, EventKind, Growth, Heartbeat};
use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_evidence::{
    archives::Archiver,
    heartbeat::{HeartbeatWriter, RegionLedger as _},
    retention::Pruner,
};
use exequatur_exchange::seal::ReaderKey;
use exequatur_issuance::audit::{
    AuditItem, AuditLog, LossParts, LossSettings, PersonalKeys, open_log,
};
use exequatur_ledger::FinalHead;
use exequatur_platform::{seams::Seams, telemetry::health::Health};
use exequatur_policy::config::{Audit, OnLoss};
use exequatur_store::{
    AppendItem, AuthenticatedStore, DatabaseLogs, Head, LEAVES_PAGE, NoteFiles, ProofError, RowKey,
    Store, StoreError, StoredEdge, TrustedHeads as _, advance, prove_records,
};
use futures_util::future::{FutureExt as _, pending};
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::{
    database::Database,
    ledger::{MachineLedger, REGION},
    no_names::NoNames,
};

const DAY: Ttl = Ttl::from_seconds(86_400);

pub(crate) struct Machine {
    pub(crate) ledger: MachineLedger,
    pub(crate) process: Option<Process>,
    pub(crate) is_removed: bool,
    pub(crate) has_run_since_backup: bool,
    /// True if the database lacks a start, and no log has recorded that. A node sees it by its status lists.
    pub(crate) lacks_start: bool,
    directory: TempDir,
}

/// A running node.
pub(crate) struct Process {
    ledger: MachineLedger,
    heartbeats: HeartbeatWriter,
    last: Heartbeat,
    beaten_at: UnixTime,
    /// The checkpoint that was saved last.
    saved: Option<FinalHead>,
    writer: JoinSet<()>,
}

impl Machine {
    pub(crate) fn new(ledger: MachineLedger) -> Self {
        Self {
            ledger,
            process: None,
            is_removed: false,
            has_run_since_backup: false,
            lacks_start: false,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Starts the node, unless it runs. The registration of a removed node refuses its start.
    pub(crate) async fn start(&mut self, database: &Database, seams: &Seams, on_loss: OnLoss) {
        if self.process.is_some() || self.is_removed {
            return;
        }
        let rows = database.writer(self.ledger.first_log()).await;
        let files = NoteFiles::open(self.directory.path(), &seams.blocking).unwrap();
        let health = Health::new();
        let health_check = health.add_check("database_rows");
        let authenticated =
            Arc::new(AuthenticatedStore::new(rows, RowKey::new(&[1; 32]), files, health_check));
        let store: Arc<dyn Store> = Arc::<AuthenticatedStore>::clone(&authenticated);
        let opened = open_log(Arc::clone(&store), Arc::clone(&seams.entropy), personal_keys());
        let (log, writer) = opened.await.unwrap();
        let mut writer = Box::new(writer.authenticating(authenticated));
        let losses = LossParts {
            federation: Box::new(self.ledger.clone()),
            clock: Arc::clone(&seams.clock),
            settings: Box::new(move || LossSettings {
                on_loss,
                keep: DAY,
                refreshing_clients: Vec::new(),
            }),
            health_check: health.add_check("audit_loss"),
            recovered_at: None,
        };
        let anchor = self.ledger.anchored().remove(&store.log());
        let continuity = Box::pin(compare(store.as_ref(), log.head(), anchor)).await;
        Box::pin(writer.begin(losses, continuity, self.lacks_start)).await.unwrap();
        let mut tasks = JoinSet::new();
        // The writer ends with an error when it is fenced.
        tasks.spawn(Box::pin((*writer).run().map(drop)));
        let process = Process {
            ledger: self.ledger.clone(),
            heartbeats: HeartbeatWriter {
                region: RegionId::new(REGION).unwrap(),
                ledger: Arc::new(self.ledger.clone()),
                store,
                log,
                clock: Arc::clone(&seams.clock),
                // Only the task's own loop reads this.
                interval: Box::new(|| Duration::MAX),
                guarantees: Box::new(Vec::new),
                recovered_at: None,
            },
            last: Heartbeat::default(),
            beaten_at: seams.clock.now(),
            saved: None,
            writer: tasks,
        };
        Box::pin(process.record(EventKind::NodeStarted)).await;
        self.process = Some(process);
        self.has_run_since_backup = true;
    }

    /// Ends the node. Only one that stops in order closes its log.
    pub(crate) async fn stop(&mut self, is_orderly: bool) {
        let Some(Process { heartbeats, mut writer, .. }) = self.process.take() else { return };
        let store = Arc::clone(&heartbeats.store);
        self.lacks_start = heartbeats.log.authentic_head(store.log()).is_none();
        if is_orderly {
            drop(heartbeats);
            writer.join_next().await.unwrap().unwrap();
        } else {
            writer.shutdown().await;
        }
        store.close().await;
    }
}

impl Process {
    pub(crate) const fn log(&self) -> &AuditLog {
        &self.heartbeats.log
    }

    fn store(&self) -> &dyn Store {
        self.heartbeats.store.as_ref()
    }

    /// Waits until the writer has overcome a fault of the database. Returns false if it has ended.
    pub(crate) async fn works(&self) -> bool {
        let mut log = self.log().clone();
        while log.fault().is_some() {
            if !log.changed().await {
                return false;
            }
        }
        true
    }

    pub(crate) async fn is_fenced(&self) -> bool {
        matches!(self.store().log_state().await, Err(StoreError::Fenced))
    }

    /// Saves the record of a token. Returns true if the client gets the token.
    pub(crate) async fn authorize(&self, id: u64, at: UnixTime) -> bool {
        let item = item(at, EventKind::TokenAuthorized, &format!(r#","token_id":"{id}""#));
        self.log().record_authorization((), item).await.is_ok()
    }

    /// Writes an event that a halted node records too. The writer so notices a restored database.
    pub(crate) async fn record(&self, event: EventKind) {
        let item = item(self.heartbeats.clock.now(), event, "");
        while self.works().await && self.log().record(item.clone()).await.is_err() {}
        // The task of the heartbeats looks at the logs as soon as the node has halted.
        if self.log().halted().is_some() {
            self.end_logs().await;
        }
    }

    /// Takes one step towards the ends of stopped logs. Returns true if none remains.
    pub(crate) async fn end_logs(&self) -> bool {
        matches!(Box::pin(self.heartbeats.end_stopped_logs()).await, Ok(true))
    }

    /// Tries once to write a heartbeat.
    pub(crate) async fn beat(&mut self) {
        Box::pin(self.heartbeats.beat(&mut self.last)).await;
    }

    pub(crate) async fn beat_if_due(&mut self, interval: Ttl) {
        let now = self.heartbeats.clock.now();
        if now < self.beaten_at.plus(interval) {
            return;
        }
        self.beaten_at = now;
        // A test machine that pauses can make the writer miss its deadline.
        let before = self.log().head();
        while self.works().await && self.log().halted().is_none() && self.log().head() == before {
            self.beat().await;
        }
    }

    /// Anchors the records since the last anchor. Returns true if the ledger has all of them.
    pub(crate) async fn seal(&self) -> bool {
        if self.log().halted().is_some() || self.ledger.is_cut() {
            return false;
        }
        let store = self.store();
        let log = store.log();
        let size = self.log().head().size;
        let anchored = self.ledger.anchored().get(&log).map_or(0, |head| head.size);
        if size == anchored {
            return true;
        }
        let mut edges = store.audit_edges(log).await.unwrap().into_iter().map(|kept| kept.edge);
        let mut before = edges.rfind(|edge| edge.size() <= anchored).unwrap_or_default();
        advance(&DatabaseLogs(store), log, &mut before, anchored).await.unwrap();
        let mut leaves = Vec::new();
        while anchored + (leaves.len() as u64) < size {
            let page =
                store.audit_leaves(anchored + leaves.len() as u64, LEAVES_PAGE).await.unwrap();
            assert!(!page.is_empty(), "log {log} lacks records that its writer has acknowledged");
            leaves.extend(page);
        }
        let Growth { edge, proof } = before.grow(&leaves);
        let head = Head::from(&edge);
        store.keep_audit_edge(StoredEdge::new(log, edge), anchored).await.unwrap();
        self.ledger.anchor(log, head, proof).await.unwrap();
        true
    }

    /// Saves the marked head with the cosignatures that it has, even none.
    pub(crate) async fn keep_head(&mut self) {
        let log = self.store().log();
        let head = self.log().authentic_head(log).and_then(|_| self.ledger.marked_head(log));
        if let Some(head) = head.filter(|head| self.saved.as_ref() != Some(head)) {
            let no_end = UnixTime::from_seconds(u64::MAX);
            self.store().keep_final_head(head.clone(), no_end).await.unwrap();
            self.saved = Some(head);
        }
    }

    pub(crate) fn forget_saved_head(&mut self) {
        self.saved = None;
    }

    /// Returns the parts that delete requests after `keep`, and changes after twice that time.
    pub(crate) fn pruner(&self, keep: u32) -> (Pruner, Archiver) {
        let HeartbeatWriter { region, store, log, clock, .. } = &self.heartbeats;
        let pruner = Pruner {
            store: Arc::clone(store),
            audit: log.clone(),
            heads: Arc::new(self.ledger.clone()),
            clock: Arc::clone(clock),
            persons: Arc::new(NoNames),
            settings: Audit {
                guests: [].into(),
                keep: Ttl::from_seconds(keep),
                requests: Ttl::from_seconds(keep),
                changes: Ttl::from_seconds(2 * keep),
                minimum: None,
                heartbeat: None,
                on_loss: OnLoss::Continue,
                streams: Vec::new(),
                archives: Vec::new(),
            },
            past: Some(clock.now()),
        };
        let archiver = Archiver {
            archives: Vec::new(),
            store: Arc::clone(store),
            region: region.clone(),
            directory: PathBuf::new(),
            secrets: PathBuf::new(),
            public_files: [].into(),
            proxy: None,
            clock: Arc::clone(clock),
            heads: Arc::new(self.ledger.clone()),
            keys: Box::new(|| pending().boxed()),
        };
        (pruner, archiver)
    }
}

/// Compares a log with its anchor.
async fn compare(store: &dyn Store, head: Head, anchor: Option<Head>) -> Continuity {
    let Some(anchor) = anchor else { return Continuity::Whole };
    if head.size < anchor.size {
        return Continuity::Shorter(anchor.size - head.size);
    }
    let last = anchor.size - 1..anchor.size;
    match prove_records(&DatabaseLogs(store), store.log(), last, &anchor).await {
        Ok(_) => Continuity::Whole,
        Err(ProofError::Mismatch { .. }) => Continuity::Different,
        Err(ProofError::Store(error)) => panic!("{error}"),
    }
}

/// Returns a record with only the members that the rule and the test read.
fn item(at: UnixTime, event: EventKind, members: &str) -> AuditItem {
    let json = format!(r#"{{"at":{},"event":"{}"{members}}}"#, at.seconds(), event.as_str());
    let append = AppendItem { recorded_at: at, ..AppendItem::default() };
    AuditItem { record: Some(json.into_bytes()), append, ..AuditItem::default() }
}

fn personal_keys() -> PersonalKeys {
    PersonalKeys::only(ReaderKey::new(&[7; 32]))
}
