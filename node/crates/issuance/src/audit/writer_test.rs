//! Tests of the writer with a real database that fails on request.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex},
    task::Poll,
};

use exequatur_audit::Continuity;
use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_exchange::seal::ReaderKey;
use exequatur_ledger::{Mode, Revoke, Target};
use exequatur_platform::{
    entropy::{EntropyError, NoEntropy, SystemEntropy},
    seams::Seams,
    telemetry::health::Health,
};
use exequatur_policy::config::OnLoss;
use exequatur_store::{AppendItem, Head, Lease, LogId, OutboxKey, Store, StoreError, verify};
use futures_util::future::join_all;

use super::{
    AuditFault, AuditItem, AuditLog, AuditWriter, BATCH_MAX, Federation, LossParts, LossSettings,
    OutboxRow, PersonalKeys, QUEUE_MAX, RECORD_BYTES_MAX, RecordError, ReplayEntry, SavedRecord,
    WriterError,
    faulty::{Fault, FaultyStore},
    open_log,
};

fn item(n: u32) -> AuditItem {
    AuditItem {
        oldest_value: None,
        record: Some(format!(r#"{{"n":{n}}}"#).into_bytes()),
        personal: Some(b"alice".to_vec()),
        append: AppendItem { recorded_at: UnixTime::from_seconds(1), ..AppendItem::default() },
        login: None,
    }
}

pub(super) fn keys() -> PersonalKeys {
    PersonalKeys::only(ReaderKey::new(&[7; 32]))
}

fn once(n: u32, key: u8) -> AuditItem {
    let mut item = item(n);
    let expires_at = UnixTime::from_seconds(99);
    item.append.replays.push(ReplayEntry { key: [key; 32], expires_at });
    item
}

/// Returns the revocation of a client, as it is sent to the federation.
fn revoking(position: u32) -> OutboxRow {
    let owner = RegionNumber::FIRST;
    let at = UnixTime::from_seconds(99);
    let revoke = Revoke { owner, target: Target::Client(7), mode: Mode::Cutoff, expires_at: at };
    let key = OutboxKey { receipt: [0; 16], position };
    OutboxRow::new(key, revoke, at, Lease { holder: 1, until: at })
}

async fn log(store: &Arc<FaultyStore>) -> (AuditLog, AuditWriter) {
    let store = Arc::clone(store) as Arc<dyn Store>;
    open_log(store, Arc::new(SystemEntropy::default()), keys()).await.unwrap()
}

/// Runs a test together with the writer, which must not end before the test.
async fn run_with_writer(writer: AuditWriter, test: impl Future<Output = ()>) {
    tokio::select! {
        () = test => {}
        ended = writer.run() => panic!("the writer ended: {ended:?}"),
    }
}

async fn wait_until_healthy(log: &AuditLog) {
    let mut watched = log.clone();
    while log.fault().is_some() {
        assert!(watched.changed().await);
    }
}

/// Polls a future once, and returns whether it is still pending.
async fn is_pending(future: &mut (impl Future + Unpin)) -> bool {
    poll_fn(|cx| Poll::Ready(Pin::new(&mut *future).poll(cx))).await.is_pending()
}

fn unavailable() -> StoreError {
    StoreError::Unavailable { code: "57P01".to_owned() }
}

#[tokio::test]
async fn concurrent_records_share_few_transactions() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    run_with_writer(writer, async {
        let saved = join_all((0..600).map(|n| log.record(item(n)))).await;
        let seqs: Vec<u64> = saved.into_iter().map(|saved| saved.unwrap().seq).collect();
        assert_eq!(seqs, (0..600).collect::<Vec<u64>>());
        assert_eq!(store.appends(), 600_usize.div_ceil(BATCH_MAX));
        let verified = verify(&*store, None).await.unwrap();
        assert_eq!(verified.head, log.head());
        assert_eq!(log.head().size, 600);
    })
    .await;
}

#[tokio::test]
async fn a_revocation_is_notified_even_if_its_caller_is_gone() {
    let notified = Arc::new(Mutex::new(Vec::new()));
    let on_revoked = |writer: AuditWriter| {
        let notified = Arc::clone(&notified);
        writer.on_revoked(Box::new(move |all: Vec<OutboxRow>| {
            notified.lock().unwrap().extend(all.iter().map(|row| row.key.position));
        }))
    };
    let revoking = |n: u32| once(n, 1).leaving(vec![revoking(n)]);
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    run_with_writer(on_revoked(writer), async {
        {
            let mut gone = Box::pin(log.record(revoking(7)));
            assert!(is_pending(&mut gone).await);
        }
        // Records are saved in order, so this one is saved after the abandoned one.
        log.record(item(1)).await.unwrap();
        assert_eq!(*notified.lock().unwrap(), [7]);
        assert_eq!(log.record(revoking(8)).await, Err(RecordError::Replayed { key: [1; 32] }));
        assert_eq!(*notified.lock().unwrap(), [7], "what was not saved revokes nothing");
    })
    .await;
}

#[tokio::test]
async fn a_revocation_with_an_unknown_outcome_is_notified_only_if_it_was_saved() {
    let notified = Arc::new(Mutex::new(Vec::new()));
    let revoking = |n: u32| item(n).leaving(vec![revoking(n)]);
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    let positions = Arc::clone(&notified);
    let writer = writer.on_revoked(Box::new(|rows| panic!("{} rows apply too early", rows.len())));
    let writer = writer.on_recovered_revocations(Box::new(move |rows: Vec<OutboxRow>| {
        positions.lock().unwrap().extend(rows.iter().map(|row| row.key.position));
    }));
    run_with_writer(writer, async {
        store.expect([Fault::Forgets(unavailable())]);
        assert_eq!(log.record(revoking(7)).await, Err(RecordError::Unavailable));
        wait_until_healthy(&log).await;
        store.expect([Fault::Fails(unavailable())]);
        assert_eq!(log.record(revoking(8)).await, Err(RecordError::Unavailable));
        wait_until_healthy(&log).await;
        assert_eq!(*notified.lock().unwrap(), [7]);
    })
    .await;
}

#[tokio::test]
async fn no_two_records_share_a_salt() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    run_with_writer(writer, async {
        join_all((0..50).map(|_| log.record(item(0)))).await;
        let page = store.audit_page(0, 50).await.unwrap();
        let mut salts: Vec<[u8; 32]> = page
            .iter()
            .flat_map(|r| [r.sealed.salt, r.sealed.personal.as_ref().unwrap().salt])
            .collect();
        salts.sort_unstable();
        salts.dedup();
        assert_eq!(salts.len(), 100);
    })
    .await;
}

#[tokio::test]
async fn personal_data_is_sealed_per_record() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    run_with_writer(writer, async {
        join_all((0..2).map(|n| log.record(item(n)))).await;
        let page = store.audit_page(0, 2).await.unwrap();
        let sealed: Vec<_> = page
            .iter()
            .map(|r| (r.sealed.salt, &r.sealed.personal.as_ref().unwrap().bytes))
            .collect();
        for (salt, bytes) in &sealed {
            assert!(!bytes.windows(5).any(|part| part == b"alice"));
            assert_eq!(keys().open_stored(salt, bytes).unwrap().as_slice(), b"alice");
        }
        assert!(keys().open_stored(&sealed[0].0, sealed[1].1).is_err());
    })
    .await;
}

#[tokio::test]
async fn authorization_without_a_record_is_refused() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    run_with_writer(writer, async {
        let issued = log.record_authorization("token", AuditItem { record: None, ..once(0, 1) });
        assert_eq!(issued.await.unwrap_err(), RecordError::Unavailable);
        assert_eq!(log.head().size, 0);
    })
    .await;
}

#[tokio::test]
async fn replay_refuses_only_its_own_request() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    run_with_writer(writer, async {
        let batch = [once(0, 1), once(1, 1), item(2)];
        let outcomes = join_all(batch.map(|item| log.record(item))).await;
        assert_eq!(
            outcomes,
            [
                Ok(SavedRecord { seq: 0 }),
                Err(RecordError::Replayed { key: [1; 32] }),
                Ok(SavedRecord { seq: 1 })
            ]
        );
        let again = log.record_authorization("token", once(3, 1)).await;
        assert_eq!(again.unwrap_err(), RecordError::Replayed { key: [1; 32] });
        let recorded = log.record_authorization("token", item(4)).await.unwrap();
        assert_eq!((*recorded, recorded.seq()), ("token", 2));
        assert_eq!(recorded.into_inner(), "token");
    })
    .await;
}

#[tokio::test]
async fn full_database_fails_fast_and_recovers() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    // The first fault is for the record, and the others are for two probes.
    store.expect(vec![Fault::Fails(StoreError::Full); 3]);
    run_with_writer(writer, async {
        assert_eq!(log.record(item(0)).await, Err(RecordError::Full));
        assert_eq!(log.fault(), Some(AuditFault::Store(StoreError::Full)));
        assert!(log.fault().unwrap().to_string().contains("full"));
        let tried = store.appends();
        assert_eq!(log.record(item(1)).await, Err(RecordError::Full));
        assert_eq!(store.appends(), tried);
        wait_until_healthy(&log).await;
        assert_eq!(log.record(item(2)).await, Ok(SavedRecord { seq: 0 }));
        assert_eq!(verify(&*store, None).await.unwrap().head.size, 1);
    })
    .await;
}

#[tokio::test]
async fn log_continues_after_a_lost_save_response() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    store.expect([Fault::Forgets(unavailable())]);
    run_with_writer(writer, async {
        assert_eq!(log.record(item(0)).await, Err(RecordError::Unavailable));
        wait_until_healthy(&log).await;
        assert_eq!(log.head().size, 1);
        assert_eq!(log.record(item(1)).await, Ok(SavedRecord { seq: 1 }));
        assert_eq!(verify(&*store, None).await.unwrap().head, log.head());
    })
    .await;
}

#[tokio::test]
async fn a_database_that_hangs_is_unavailable_within_the_deadline() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    store.expect([Fault::Hangs]);
    run_with_writer(writer, async {
        assert_eq!(log.record(item(0)).await, Err(RecordError::Unavailable));
        let mut watched = log.clone();
        while log.fault().is_none() {
            assert!(watched.changed().await);
        }
        assert_eq!(log.fault(), Some(AuditFault::Deadline));
        wait_until_healthy(&log).await;
        assert_eq!(log.record(item(1)).await, Ok(SavedRecord { seq: 0 }));
    })
    .await;
}

#[tokio::test]
async fn a_writer_whose_log_was_taken_over_ends() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    store.expect([Fault::Fails(StoreError::Fenced)]);
    let (recorded, ended) = tokio::join!(log.record(item(0)), writer.run());
    assert_eq!(recorded, Err(RecordError::Fenced));
    assert!(ended.unwrap_err().to_string().contains("another process took over this audit log"));
    assert_eq!(log.record(item(1)).await, Err(RecordError::Fenced));
    assert_eq!(store.appends(), 1);
    assert_eq!(log.fault(), Some(AuditFault::Store(StoreError::Fenced)));
}

#[tokio::test]
async fn a_disk_that_lost_data_ends_the_writer() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    let lost = StoreError::NotDurable { code: "1034".to_owned() };
    store.expect([Fault::Fails(lost.clone())]);
    let (recorded, ended) = tokio::join!(log.record(item(0)), writer.run());
    assert_eq!(recorded, Err(RecordError::Unavailable));
    assert!(matches!(ended, Err(WriterError { .. })), "{ended:?}");
    assert_eq!(log.record(item(1)).await, Err(RecordError::Unavailable));
    assert_eq!(log.fault(), Some(AuditFault::Store(lost)));
}

#[tokio::test]
async fn without_randomness_nothing_is_recorded() {
    let store = FaultyStore::new().await;
    let (log, writer) =
        open_log(Arc::clone(&store) as Arc<dyn Store>, Arc::new(NoEntropy), keys()).await.unwrap();
    run_with_writer(writer, async {
        assert_eq!(log.record(item(0)).await, Err(RecordError::Unavailable));
        assert_eq!(store.audit_tail().await.unwrap().size(), 0);
    })
    .await;
}

#[tokio::test]
async fn full_queue_reports_overload() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    // The writer is not running yet, so all records stay in the queue.
    let mut waiting: Vec<_> =
        (0..).take(QUEUE_MAX).map(|n| Box::pin(log.record(item(n)))).collect();
    for one in &mut waiting {
        assert!(is_pending(one).await);
    }
    assert_eq!(log.record(item(0)).await, Err(RecordError::Overloaded));
    run_with_writer(writer, async {
        assert!(join_all(waiting).await.iter().all(Result::is_ok));
    })
    .await;
}

#[tokio::test]
async fn a_record_that_is_too_long_is_refused() {
    let store = FaultyStore::new().await;
    let (log, _writer) = log(&store).await;
    let mut long = item(0);
    long.record = Some(vec![b' '; RECORD_BYTES_MAX - 4]);
    let refused = log.record(long).await;
    assert_eq!(refused, Err(RecordError::TooLarge { got: RECORD_BYTES_MAX + 1 }));
}

#[tokio::test]
async fn a_writer_that_is_dropped_leaves_whole_records_only() {
    let store = FaultyStore::new().await;
    for steps in 0..12 {
        let (log, writer) = log(&store).await;
        let before = log.head().size;
        let mut running = Box::pin(writer.run());
        let mut waiting = Box::pin(join_all((0..20).map(|n| log.record(item(n)))));
        assert!(is_pending(&mut waiting).await);
        for _ in 0..steps {
            assert!(is_pending(&mut running).await);
            tokio::task::yield_now().await;
        }
        drop(running);
        assert_eq!(log.fault(), Some(AuditFault::Stopped));
        let size = verify(&*store, None).await.unwrap().head.size;
        assert!(size == before || size == before + 20, "{before} {size}");
    }
}

#[tokio::test]
async fn writer_drains_and_ends_when_handles_drop() {
    let store = FaultyStore::new().await;
    let (log, writer) = log(&store).await;
    {
        let mut sent = Box::pin(log.record(item(0)));
        assert!(is_pending(&mut sent).await);
    }
    drop(log);
    assert_eq!(writer.run().await, Ok(()));
    assert_eq!(verify(&*store, None).await.unwrap().head.size, 1);
}

/// A ledger that has the anchor of a log which the database lacks.
struct LostAnchor {
    anchored_at: UnixTime,
    cut_off: Arc<Mutex<Vec<Target>>>,
}

impl Federation for LostAnchor {
    fn anchors(&self) -> BTreeMap<LogId, (Head, UnixTime)> {
        [(LogId(9), (Head { size: 4, root: [1; 32] }, self.anchored_at))].into()
    }

    fn cut_off(&self, targets: Vec<(Target, UnixTime)>) -> Result<Vec<OutboxRow>, EntropyError> {
        self.cut_off.lock().unwrap().extend(targets.into_iter().map(|(target, _)| target));
        Ok(Vec::new())
    }
}

#[tokio::test]
async fn only_a_loss_from_before_a_recovery_neither_halts_nor_cuts_off_clients() {
    for (anchored_at, on_loss, records, targets) in [
        (100, OnLoss::Halt, 1, vec![]),
        (100, OnLoss::Continue, 1, vec![]),
        (101, OnLoss::Halt, 0, vec![]),
        (101, OnLoss::Continue, 1, vec![Target::Client(7)]),
    ] {
        let store = FaultyStore::new().await;
        let (log, mut writer) = log(&store).await;
        let cut_off = Arc::new(Mutex::new(Vec::new()));
        let parts = LossParts {
            federation: Box::new(LostAnchor {
                anchored_at: UnixTime::from_seconds(anchored_at),
                cut_off: Arc::clone(&cut_off),
            }),
            clock: Seams::system().clock,
            settings: Box::new(move || LossSettings {
                on_loss,
                keep: Ttl::from_seconds(3_600),
                refreshing_clients: vec![7],
            }),
            health_check: Health::new().add_check("audit_loss"),
            recovered_at: Some(UnixTime::from_seconds(100)),
        };
        writer.begin(parts, Continuity::Whole, false).await.unwrap();
        run_with_writer(writer, async {
            log.record_recovered_losses(BTreeMap::new()).await.unwrap();
        })
        .await;
        assert_eq!(log.head().size, records, "{anchored_at} {on_loss:?}");
        assert_eq!(log.halted().is_some(), records == 0);
        assert_eq!(*cut_off.lock().unwrap(), targets);
    }
}
