//! Tests of audit streams with a real database and real files.

use std::{fs, path::PathBuf};

use exequatur_audit::{AuditRecord, Event, EventKind, Pruning};
use exequatur_exchange::seal::ReaderKey;
use exequatur_issuance::audit::{
    AuditItem, AuditWriter, PersonalKeys,
    faulty::{FaultyStore, WriterHead},
    open_log,
};
use exequatur_platform::{
    blocking::BlockingPool, clock::testing::HandClock, entropy::SystemEntropy,
};
use exequatur_policy::config::StreamTarget;
use exequatur_store::{ClaimStage, LogClaim, RowMac, StoredEdge};
use futures_util::future::join_all;
use serde_json::Value;
use tempfile::TempDir;

use super::*;

/// A log with a stream into a file.
struct Lab {
    directory: TempDir,
    database: Arc<FaultyStore>,
    clock: Arc<HandClock>,
    parts: StreamParts,
    settings: AuditStream,
}

impl Lab {
    async fn new(store: &Arc<FaultyStore>) -> (Self, AuditWriter) {
        let database = Arc::clone(store);
        let store = Arc::clone(store) as Arc<dyn Store>;
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let entropy = Arc::new(SystemEntropy::default());
        let (log, writer) = open_log(Arc::clone(&store), entropy, keys).await.unwrap();
        let clock = Arc::new(HandClock::default());
        let parts = StreamParts {
            store,
            heads: Arc::new(WriterHead(log.clone())),
            log,
            region: RegionId::new("eu-central").unwrap(),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            blocking: Arc::new(BlockingPool),
            metrics: Arc::new(Metrics::new()),
        };
        let settings = AuditStream {
            name: "soc".to_owned(),
            to: StreamTarget::File("events.jsonl".to_owned()),
            format: StreamFormat::Json,
            events: None,
            jurisdiction: None,
            withheld: [].into(),
        };
        (Self { directory: tempfile::tempdir().unwrap(), database, clock, parts, settings }, writer)
    }

    fn stream(&self) -> (StreamCopier, StreamReport) {
        let streams = std::slice::from_ref(&self.settings);
        let (mut copiers, report) = audit_streams(streams, self.directory.path(), &self.parts);
        (copiers.remove(0), report)
    }

    async fn record(&self, names: &[&str]) {
        let recorded = join_all(names.iter().map(|name| {
            let record = format!(r#"{{"at":1782000000,"event":"{name}"}}"#).into_bytes();
            let item = AuditItem { record: Some(record), ..AuditItem::default() };
            self.parts.log.record(item)
        }));
        assert!(recorded.await.iter().all(Result::is_ok));
    }

    async fn fill(&self, count: usize) {
        for names in vec!["refused"; count].chunks(256) {
            self.record(names).await;
        }
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("events.jsonl")
    }

    /// Returns the numbers of the copied records. Other events only say that the stream is alive.
    fn copied(&self) -> Vec<u64> {
        let text = fs::read_to_string(self.file()).unwrap_or_default();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let events = lines.filter(|event| event["event"] != "stream_alive");
        let number = |event: Value| event["uid"].as_str()?.split(':').nth(1)?.parse().ok();
        events.map(|event| number(event).unwrap()).collect()
    }
}

/// Runs a test together with the writer of the log.
async fn with_lab(test: impl AsyncFnOnce(Lab)) {
    let store = FaultyStore::new().await;
    let (lab, writer) = Lab::new(&store).await;
    tokio::select! {
        () = test(lab) => {}
        ended = writer.run() => panic!("the writer ended: {ended:?}"),
    }
}

#[tokio::test]
async fn a_stream_begins_with_the_next_record_and_continues_after_a_restart() {
    with_lab(async |lab| {
        lab.record(&["key_made"; 3]).await;
        let (mut copier, _) = lab.stream();
        lab.record(&["key_made"; 2]).await;
        copier.copy().await.unwrap();
        assert_eq!(lab.copied(), [3, 4]);
        lab.record(&["key_made"]).await;
        copier.copy().await.unwrap();
        drop(copier);
        lab.record(&["key_made"]).await;
        lab.stream().0.copy().await.unwrap();
        assert_eq!(lab.copied(), [3, 4, 5, 6]);
    })
    .await;
}

#[tokio::test]
async fn records_wait_in_the_log_while_the_destination_fails() {
    with_lab(async |lab| {
        let (mut copier, mut report) = lab.stream();
        fs::create_dir(lab.file()).unwrap();
        lab.record(&["refused"; 600]).await;
        let error = copier.copy().await.unwrap_err();
        copier.progress.note(Some(&error));
        let failed = report.poll().concat();
        assert!(failed.contains("`soc` cannot write to its destination"), "{failed}");
        lab.clock.pass(Duration::from_secs(300));
        let late = report.poll().concat();
        assert!(late.contains("`soc` is more than 5 min behind: cannot write"), "{late}");
        let metrics = lab.parts.metrics.text().unwrap();
        for line in [
            r#"exequatur_audit_stream_lag_records{stream="soc"} 600"#,
            r#"exequatur_audit_stream_lag_seconds{stream="soc"} 300.0"#,
        ] {
            assert!(metrics.contains(line), "{line} is missing in\n{metrics}");
        }
        fs::remove_dir(lab.file()).unwrap();
        copier.copy().await.unwrap();
        copier.progress.note(None);
        assert_eq!(lab.copied(), Vec::from_iter(0..600));
        assert_eq!(report.poll(), [""; 0]);
    })
    .await;
}

#[tokio::test]
async fn only_a_failed_write_is_reported_before_the_stream_is_late() {
    with_lab(async |lab| {
        let (copier, mut report) = lab.stream();
        copier.progress.note(Some(&StreamError::Store(StoreError::Altered { records: 0..1 })));
        assert_eq!(report.poll(), [""; 0]);
        copier.progress.note(Some(&StreamError::Write(io::ErrorKind::ReadOnlyFilesystem.into())));
        let failed = report.poll().concat();
        assert!(failed.contains("`ReadWritePaths=`"), "{failed}");
    })
    .await;
}

#[tokio::test]
async fn a_changed_record_is_not_sent_and_follows_when_it_is_put_back() {
    with_lab(async |lab| {
        let (mut copier, mut report) = lab.stream();
        let log = lab.parts.store.log();
        lab.fill(600).await;
        let forged = br#"{"at":1782000000,"event":"key_destroyed"}"#.to_vec();
        let genuine = lab.database.forge(log, 3, forged).await;
        for _ in ["first attempt", "second attempt"] {
            let error = copier.copy().await.unwrap_err();
            copier.progress.note(Some(&error));
            assert_eq!(lab.copied(), Vec::from_iter(256..600), "later tiles are copied once");
        }
        let fault = report.poll().concat();
        assert!(fault.contains(&format!("`soc` has not copied record 0 of log {log}")), "{fault}");
        assert!(fault.contains("one of the records 0 to 255"), "{fault}");
        let position = lab.parts.store.stream_position("soc", log).await.unwrap().unwrap();
        assert_eq!(position.next, 0, "a restart does not skip the records");

        lab.database.forge(log, 3, genuine).await;
        copier.copy().await.unwrap();
        assert_eq!(lab.copied(), Vec::from_iter((256..600).chain(0..256)));
        assert!(!fs::read_to_string(lab.file()).unwrap().contains("key_destroyed"));
        let position = lab.parts.store.stream_position("soc", log).await.unwrap().unwrap();
        assert_eq!(position.next, 600);
    })
    .await;
}

#[tokio::test]
async fn a_record_is_left_out_only_if_a_node_has_deleted_it() {
    with_lab(async |lab| {
        let (mut copier, _) = lab.stream();
        let log = lab.parts.store.log();
        lab.fill(300).await;
        lab.database.hide(log, 5..7).await;
        let error = copier.copy().await.unwrap_err();
        assert!(
            matches!(&error, StreamError::Unproven { records, .. } if *records == (5..7)),
            "{error}"
        );
        assert_eq!(lab.copied(), Vec::from_iter((0..5).chain(7..300)));

        let at = UnixTime::from_seconds(1_782_000_001);
        let pruning = Pruning {
            of_log: log.to_string(),
            records: std::iter::once(5..7).collect(),
            requests_before: at,
            changes_before: at,
        };
        let record = AuditRecord::new(at, None, Event::RecordsPruned(pruning));
        lab.parts.log.record_only(&record).await.unwrap();
        copier.copy().await.unwrap();
        assert_eq!(copier.position.unwrap().next, 301);
    })
    .await;
}

#[tokio::test]
async fn an_invalid_deletion_excuses_no_record() {
    const AT: u64 = 1_782_000_000;
    // A cut-off in the future, one long before the predecessor, and records that the log does not have.
    for (end, cutoff) in [(7, AT + 1), (7, AT - 100), (9_000, AT)] {
        with_lab(async |lab| {
            let (mut copier, _) = lab.stream();
            let log = lab.parts.store.log();
            lab.fill(300).await;
            lab.database.hide(log, 5..7).await;
            let cutoff = UnixTime::from_seconds(cutoff);
            let pruning = Pruning {
                of_log: log.to_string(),
                records: std::iter::once(5..end).collect(),
                requests_before: cutoff,
                changes_before: cutoff,
            };
            let record =
                AuditRecord::new(UnixTime::from_seconds(AT), None, Event::RecordsPruned(pruning));
            lab.parts.log.record_only(&record).await.unwrap();
            // The second pass begins at the lacking records, so its page lacks their predecessor.
            for _ in 0..2 {
                let error = copier.copy().await.unwrap_err();
                assert!(
                    matches!(&error, StreamError::Unproven { records, .. } if *records == (5..7)),
                    "{error}"
                );
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_deleted_position_makes_the_stream_skip_nothing() {
    with_lab(async |lab| {
        lab.record(&["key_made"; 2]).await;
        lab.stream().0.copy().await.unwrap();
        lab.record(&["key_made"; 2]).await;
        lab.database.execute("DELETE FROM audit_stream").await;
        lab.stream().0.copy().await.unwrap();
        assert_eq!(lab.copied(), [2, 3]);
    })
    .await;
}

#[tokio::test]
async fn an_ended_log_is_copied_up_to_its_proven_head_whatever_its_columns_say() {
    with_lab(async |mut lab| {
        let store = Arc::clone(&lab.parts.store);
        let ended = store.log();
        lab.stream().0.copy().await.unwrap();
        lab.record(&["key_made"; 2]).await;
        let edge = store.audit_tail().await.unwrap();
        store.keep_audit_edge(StoredEdge::new(ended, edge), 0).await.unwrap();
        lab.record(&["key_made"]).await;
        let anchor = lab.parts.log.head();
        lab.record(&["key_made"]).await;
        let server = store.log_state().await.unwrap().server;
        let stage = ClaimStage::Confirmed;
        let claim =
            LogClaim { log: LogId(2), predecessor: None, mac: RowMac::default(), server, stage };
        store.claim_log(claim).await.unwrap();
        lab.database.execute("UPDATE audit_segment SET newest = 9999999999").await;
        lab.database.execute("DELETE FROM audit_stream").await;
        lab.parts.store = lab.database.for_node(LogId(2));

        let late = UnixTime::from_seconds(1_782_000_001);
        let beyond_a_loss = Head { size: 9, ..anchor };
        for (anchor, before, copied) in [
            (anchor, UnixTime::from_seconds(1_782_000_000), 0),
            (beyond_a_loss, late, 2),
            (anchor, late, 3),
        ] {
            lab.parts.heads = Arc::new(BTreeMap::from([(ended, anchor)]));
            lab.stream().0.copy_abandoned(LogId(2), before).await.unwrap();
            assert_eq!(lab.copied(), Vec::from_iter(0..copied));
        }
    })
    .await;
}

#[tokio::test]
async fn a_stream_without_a_filter_gets_heartbeats() {
    with_lab(async |lab| {
        let (mut copier, _) = lab.stream();
        lab.record(&["heartbeat"]).await;
        copier.copy().await.unwrap();
        assert_eq!(lab.copied(), [0]);
    })
    .await;
}

#[tokio::test]
async fn a_stream_copies_the_selected_events() {
    with_lab(async |mut lab| {
        lab.settings.events = Some([EventKind::KeyMade].into());
        let (mut copier, _) = lab.stream();
        lab.record(&["refused", "key_made", "refused", "key_made"]).await;
        copier.copy().await.unwrap();
        assert_eq!(lab.copied(), [1, 3]);
    })
    .await;
}

#[tokio::test]
async fn a_receiver_can_notice_that_a_stream_has_stopped() {
    with_lab(async |lab| {
        let (mut copier, _) = lab.stream();
        let alive = || {
            let text = fs::read_to_string(lab.file()).unwrap();
            text.matches("stream_alive").count()
        };
        for (seconds, expected) in [(0, 1), (59, 1), (1, 2)] {
            lab.clock.pass(Duration::from_secs(seconds));
            copier.copy().await.unwrap();
            assert_eq!(alive(), expected, "after {seconds} s");
        }
    })
    .await;
}

#[tokio::test]
async fn a_position_that_another_process_has_moved_is_read_again() {
    with_lab(async |lab| {
        let (mut copier, _) = lab.stream();
        copier.copy().await.unwrap();
        lab.record(&["key_made"]).await;
        lab.stream().0.copy().await.unwrap();
        let moved = copier.copy().await.unwrap_err();
        assert!(matches!(moved, StreamError::Moved), "{moved:?}");
        lab.record(&["key_made"]).await;
        copier.copy().await.unwrap();
        assert_eq!(lab.copied(), [0, 0, 1], "a record is copied twice rather than never");
    })
    .await;
}

#[tokio::test]
async fn a_stream_gets_no_record_of_users_whose_region_has_not_approved_it() {
    with_lab(async |mut lab| {
        lab.settings.withheld.insert("ap".to_owned());
        let (mut copier, _) = lab.stream();
        for member in [r#""home":"ap""#, r#""home":"us""#, r#""border":{"from":"ap"}"#, r#""a":1"#]
        {
            let record = format!(r#"{{"at":1782000000,"event":"token_authorized",{member}}}"#);
            let item = AuditItem { record: Some(record.into_bytes()), ..AuditItem::default() };
            assert!(lab.parts.log.record(item).await.is_ok());
        }
        assert!(copier.copy_once().await);
        assert_eq!(lab.copied(), [1, 3]);
    })
    .await;
}
