//! Tests with a real database, whose other logs this node's connection writes beforehand.

use std::sync::Mutex;

use exequatur_audit::{Frontier, Gap, LogEnd, Loss, LossCause, ORDER_MARGIN, Salts, seal};
use exequatur_exchange::seal::ReaderKey;
use exequatur_issuance::audit::{PersonalKeys, faulty::FaultyStore, open_log};
use exequatur_ledger::FinalHead;
use exequatur_platform::{
    clock::testing::HandClock, seams::Seams, sync::lock, telemetry::health::Health,
};
use exequatur_store::{
    AppendItem, AuthenticatedStore, ClaimStage, LogClaim, NoteFiles, NoteQuery, NoteRow, RowKey,
    RowMac,
};
use futures_util::future::BoxFuture;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;

const OWN: LogId = LogId(1);
const OTHER: LogId = LogId(2);
const NEXT: LogId = LogId(7);

/// A ledger that marks a head only when it is anchored a second time.
#[derive(Default)]
struct TestLedger {
    logs: Mutex<LedgerLogs>,
    marked: Mutex<BTreeMap<LogId, u64>>,
}

impl RegionLedger for TestLedger {
    fn logs(&self) -> LedgerLogs {
        lock(&self.logs).clone()
    }

    fn history(&self) -> BoxFuture<'_, Result<KeyHistory, KeyHistoryError>> {
        Box::pin(async { Ok(KeyHistory::default()) })
    }

    fn anchor(
        &self,
        log: LogId,
        head: Head,
        proof: Vec<[u8; 32]>,
    ) -> BoxFuture<'_, Result<(), AnchorError>> {
        let before = lock(&self.logs).anchors.insert(log, head);
        assert_eq!(proof.is_empty(), before.is_none_or(|before| before == head));
        if before == Some(head) {
            lock(&self.marked).insert(log, head.size);
        }
        Box::pin(async { Ok(()) })
    }

    fn must_anchor_again(&self, log: LogId) -> bool {
        let anchored = self.logs().anchors.get(&log).map(|head| head.size);
        anchored != lock(&self.marked).get(&log).copied()
    }

    fn final_head(&self, log: LogId) -> Option<FinalHead> {
        let size = lock(&self.marked).get(&log).copied()?;
        Some(FinalHead { size, anchored_at: UnixTime::default(), note: "signed\n".to_owned() })
    }
}

struct Region {
    /// The database as an attacker without the region's key writes it.
    database: Arc<dyn Store>,
    /// The same database, for SQL statements.
    faulty: Arc<FaultyStore>,
    store: Arc<dyn Store>,
    ledger: Arc<TestLedger>,
    clock: Arc<HandClock>,
    tasks: JoinSet<()>,
    _directory: TempDir,
}

impl Region {
    /// Returns a region with the nodes 1 and 2.
    async fn new() -> Self {
        let faulty = FaultyStore::new().await;
        let database: Arc<dyn Store> = Arc::<FaultyStore>::clone(&faulty);
        let directory = tempfile::tempdir().unwrap();
        let files = NoteFiles::open(directory.path(), &Seams::system().blocking).unwrap();
        let health_check = Health::new().add_check("database_rows");
        let store = AuthenticatedStore::new(
            Arc::clone(&database),
            RowKey::new(&[1; 32]),
            files,
            health_check,
        );
        store.authenticate_ends(true);
        let clock = Arc::new(HandClock::default());
        let logs = LedgerLogs {
            known_at: Some(clock.now()),
            node: OWN.0,
            members: [OWN.0, OTHER.0].into(),
            ..LedgerLogs::default()
        };
        let ledger = Arc::new(TestLedger { logs: Mutex::new(logs), ..TestLedger::default() });
        let tasks = JoinSet::new();
        Self {
            database,
            faulty,
            store: Arc::new(store),
            ledger,
            clock,
            tasks,
            _directory: directory,
        }
    }

    /// Appends a record to a log, and lets 100 seconds pass. Returns the head and the record's time.
    async fn write(
        &self,
        log: LogId,
        predecessor: Option<LogId>,
        event: Event,
    ) -> (Head, UnixTime) {
        let at = self.clock.now();
        let base = claim(self.store.as_ref(), log, predecessor).await.unwrap();
        let appended = self.store.append(&base, vec![item(at, event)]).await.unwrap();
        self.clock.pass(Duration::from_secs(100));
        (Head::from(&appended.frontier), at)
    }

    /// Gives node 2 one anchored record, and returns its time.
    async fn anchor_other(&self) -> UnixTime {
        let (head, at) = self.write(OTHER, None, event()).await;
        lock(&self.ledger.logs).anchors.insert(OTHER, head);
        at
    }

    fn remove_other(&self) {
        let mut logs = lock(&self.ledger.logs);
        logs.members.remove(&OTHER.0);
        logs.removed.insert(OTHER.0);
    }

    /// Starts node 1.
    async fn start(&mut self) -> HeartbeatWriter {
        claim(self.store.as_ref(), OWN, None).await.unwrap();
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let opened = open_log(Arc::clone(&self.store), Seams::system().entropy, keys).await;
        let (log, writer) = opened.unwrap();
        self.tasks.spawn(async move { Box::pin(writer.run()).await.unwrap() });
        HeartbeatWriter {
            region: RegionId::new("eu-central").unwrap(),
            ledger: Arc::<TestLedger>::clone(&self.ledger),
            store: Arc::clone(&self.store),
            log,
            clock: Arc::<HandClock>::clone(&self.clock),
            interval: Box::new(|| Duration::from_millis(10)),
            guarantees: Box::new(Vec::new),
            recovered_at: None,
        }
    }

    async fn last_heartbeat(&self) -> Heartbeat {
        let records = self.store.audit_page_of(OWN, 0, 512).await.unwrap();
        Heartbeat::read(&records.last().unwrap().sealed.record).unwrap()
    }

    /// Lets a node end what has stopped, and returns the logs of its next heartbeat.
    async fn ends(&self, node: &HeartbeatWriter) -> Vec<(String, Option<LogEnd>)> {
        let mut rounds = 0;
        while !Box::pin(node.end_stopped_logs()).await.unwrap() {
            rounds += 1;
            assert!(rounds < 5, "a log does not end");
        }
        node.beat(&mut nothing_known()).await;
        self.last_heartbeat().await.logs.into_iter().map(|row| (row.log, row.ended)).collect()
    }

    async fn checkpoint(&self, log: LogId) -> Option<u64> {
        self.store.final_head(log, None).await.unwrap().map(|head| head.size)
    }

    /// Returns the end of a log whose records after one of this time may be lost until now.
    fn lost(&self, records: u64, proven_at: UnixTime) -> LogEnd {
        let until = self.clock.now().plus(ORDER_MARGIN);
        LogEnd { records, until, lost_from: Some(proven_at.minus(ORDER_MARGIN)) }
    }
}

fn nothing_known() -> Heartbeat {
    Heartbeat::default()
}

fn event() -> Event {
    Event::Heartbeat(nothing_known())
}

fn item(at: UnixTime, event: Event) -> AppendItem {
    let json = AuditRecord::new(at, None, event).to_json().unwrap();
    let record = seal(json, None, &Salts { record: [1; 32], personal: [2; 32] });
    AppendItem { record: Some(record), recorded_at: at, ..AppendItem::default() }
}

async fn claim(
    store: &dyn Store,
    log: LogId,
    predecessor: Option<LogId>,
) -> Result<Frontier, StoreError> {
    let server = store.log_state().await?.server;
    let stage = ClaimStage::Confirmed;
    store.claim_log(LogClaim { log, predecessor, mac: RowMac::default(), server, stage }).await
}

fn open(log: LogId) -> (String, Option<LogEnd>) {
    (log.to_string(), None)
}

fn ended(log: LogId, end: LogEnd) -> (String, Option<LogEnd>) {
    (log.to_string(), Some(end))
}

#[test]
fn a_lasting_fault_is_tried_again_only_with_each_survey() {
    for (failures, seconds) in [(0, 2), (30, 2), (31, 4), (34, 32), (35, 60), (u32::MAX, 60)] {
        assert_eq!(retry_pause(failures).as_secs(), seconds, "{failures}");
    }
}

#[tokio::test]
async fn an_idle_node_writes_heartbeats_that_name_a_node_without_an_anchor() {
    let mut region = Region::new().await;
    let node = region.start().await;
    let mut log = node.log.clone();
    let written = async {
        while log.head().size < 2 {
            assert!(log.changed().await);
        }
    };
    tokio::select! {
        never = Box::pin(node.run()) => match never {},
        () = written => {}
    }
    let Heartbeat { known_at, logs, .. } = region.last_heartbeat().await;
    assert_eq!(known_at, region.clock.now());
    let logs: Vec<_> = logs.into_iter().map(|row| (row.log, row.ended)).collect();
    assert_eq!(logs, [open(OWN), open(OTHER)]);
}

#[tokio::test]
async fn the_check_note_of_a_removed_node_is_emptied() {
    let mut region = Region::new().await;
    region.anchor_other().await;
    let node = region.start().await;
    let names = [OWN, OTHER].map(|log| NoteKind::AuditCheck.name_for(log));
    for name in &names {
        let note = NoteRow { name: name.clone(), revision: 1, value: vec![7; 9] };
        assert!(region.store.replace_note(note, 0).await.unwrap());
    }
    region.remove_other();
    region.ends(&node).await;
    let notes = region.store.notes(NoteQuery::All).await.unwrap();
    let sizes =
        names.map(|name| notes.iter().find(|note| note.name == name).map(|note| note.value.len()));
    assert_eq!(sizes, [Some(9), Some(0)]);
}

#[tokio::test]
async fn a_node_that_is_cut_off_keeps_the_time_at_which_it_knew_the_ledger() {
    let mut region = Region::new().await;
    let node = region.start().await;
    let confirmed = region.clock.now();
    let mut last = nothing_known();
    for (known_at, expected) in
        [(None, UnixTime::default()), (Some(confirmed), confirmed), (None, confirmed)]
    {
        region.clock.pass(Duration::from_secs(240));
        lock(&region.ledger.logs).known_at = known_at;
        node.beat(&mut last).await;
        assert_eq!(region.last_heartbeat().await.known_at, expected);
    }
}

#[tokio::test]
async fn the_tail_of_a_removed_machine_is_anchored_and_gets_a_checkpoint() {
    let mut region = Region::new().await;
    region.anchor_other().await;
    let (head, at) = region.write(OTHER, None, event()).await;
    let node = region.start().await;
    assert_eq!(region.ends(&node).await, [open(OWN), open(OTHER)], "it is only stopped");

    region.remove_other();
    let end = LogEnd { records: 2, until: at.plus(ORDER_MARGIN), lost_from: None };
    assert_eq!(region.ends(&node).await, [open(OWN), ended(OTHER, end)]);
    assert_eq!(region.ledger.logs().anchors[&OTHER], head);
    assert_eq!(region.checkpoint(OTHER).await, Some(2));
    // The database has an earlier note, which lacks a cosignature.
    let earlier = FinalHead { size: 2, anchored_at: UnixTime::default(), note: String::new() };
    region.store.keep_final_head_of(OTHER, earlier, at).await.unwrap();
    region.ends(&node).await;
    assert_eq!(region.store.final_head(OTHER, None).await, Ok(region.ledger.final_head(OTHER)));
    let fenced = claim(region.database.as_ref(), OTHER, None).await;
    assert_eq!(fenced, Err(StoreError::Behind));
}

#[tokio::test]
async fn the_last_checkpoint_of_a_log_is_saved_again_after_the_database_has_lost_it() {
    let mut region = Region::new().await;
    region.anchor_other().await;
    region.remove_other();
    let node = region.start().await;
    region.ends(&node).await;
    region.faulty.execute("DELETE FROM final_head").await;
    region.ends(&node).await;
    assert_eq!(region.checkpoint(OTHER).await, Some(1));
}

#[tokio::test]
async fn the_forged_tail_of_a_removed_machine_counts_as_a_loss() {
    let mut region = Region::new().await;
    let at = region.anchor_other().await;
    region.database.set_end_key(None);
    let base = region.database.audit_tail().await.unwrap();
    region.database.append(&base, vec![item(at, event())]).await.unwrap();
    region.remove_other();
    let node = region.start().await;
    let expected = [open(OWN), ended(OTHER, region.lost(1, at))];
    assert_eq!(region.ends(&node).await, expected);
    assert_eq!(region.ledger.logs().anchors[&OTHER].size, 1);
    assert_eq!(region.checkpoint(OTHER).await, Some(1));

    // The end is decided once, even if the note is deleted.
    region.clock.pass(Duration::from_secs(100));
    let revision = LogListNote::of_region(&*node.store).get().await.unwrap().unwrap().revision;
    let deleted = NoteRow { name: NoteKind::LogList.name().into(), revision: 0, value: Vec::new() };
    assert!(region.database.replace_note(deleted, revision).await.unwrap());
    assert_eq!(region.ends(&node).await, expected);
}

#[tokio::test]
async fn a_tail_that_does_not_continue_the_anchor_is_not_anchored() {
    let mut region = Region::new().await;
    region.write(OTHER, None, event()).await;
    region.write(OTHER, None, event()).await;
    let anchor = Head { size: 1, root: [9; 32] };
    lock(&region.ledger.logs).anchors.insert(OTHER, anchor);
    region.remove_other();
    let node = region.start().await;
    let end = region.lost(1, UnixTime::default());
    assert_eq!(region.ends(&node).await, [open(OWN), ended(OTHER, end)]);
    assert_eq!(region.ledger.logs().anchors[&OTHER], anchor);
    assert_eq!(region.checkpoint(OTHER).await, None);
}

#[tokio::test]
async fn a_loss_without_a_checkpoint_begins_at_the_authentic_end() {
    let mut region = Region::new().await;
    region.write(OTHER, None, event()).await;
    let (_, at) = region.write(OTHER, None, event()).await;
    lock(&region.ledger.logs).anchors.insert(OTHER, Head { size: 5, root: [9; 32] });
    region.remove_other();
    let node = region.start().await;
    assert_eq!(region.ends(&node).await, [open(OWN), ended(OTHER, region.lost(5, at))]);
}

#[tokio::test]
async fn a_recorded_loss_counts_although_the_row_does_not_show_it() {
    let mut region = Region::new().await;
    let at = region.anchor_other().await;
    let value = [OTHER.0.to_be_bytes().as_slice(), &[0; 9]].concat();
    let losses = NoteRow { name: b"losses".to_vec(), revision: 1, value };
    assert!(region.store.replace_note(losses, 0).await.unwrap());
    region.remove_other();
    let node = region.start().await;
    assert_eq!(region.ends(&node).await, [open(OWN), ended(OTHER, region.lost(1, at))]);
}

#[tokio::test]
async fn a_removed_machine_without_a_row_may_have_lost_everything() {
    let mut region = Region::new().await;
    region.remove_other();
    let node = region.start().await;
    let end = region.lost(0, UnixTime::default());
    assert_eq!(region.ends(&node).await, [open(OWN), ended(OTHER, end)]);
}

#[tokio::test]
async fn a_continued_log_ends_with_the_loss_that_its_successor_records() {
    let mut region = Region::new().await;
    region.anchor_other().await;
    let (_, at) = region.write(OTHER, None, event()).await;
    let lost_until = region.clock.now();
    let loss = Loss {
        gap: Gap { cause: LossCause::Failover, lost_records: 0, lost_from: at, lost_until },
        anchored_records: 1,
        anchored_root: String::new(),
        found_records: 2,
        found_root: String::new(),
        intact_records: 0,
        intact_root: String::new(),
    };
    let first = Event::LogContinued { predecessor: OTHER.to_string(), loss };
    region.write(NEXT, Some(OTHER), first).await;
    let node = region.start().await;
    let end = LogEnd { until: lost_until.plus(ORDER_MARGIN), ..region.lost(2, at) };
    assert_eq!(region.ends(&node).await, [open(OWN), ended(OTHER, end), open(NEXT)]);
    assert_eq!(region.checkpoint(OTHER).await, Some(2));
}

#[tokio::test]
async fn junk_rows_neither_add_a_log_nor_end_one() {
    let mut region = Region::new().await;
    region.anchor_other().await;
    claim(region.database.as_ref(), LogId(8), None).await.unwrap();
    claim(region.database.as_ref(), NEXT, Some(OTHER)).await.unwrap();
    let node = region.start().await;
    assert_eq!(region.ends(&node).await, [open(OWN), open(OTHER)]);
}
