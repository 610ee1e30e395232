//! Tests of audit streams with a real database and real files.

use std::{fs, path::PathBuf};

use exequatur_audit::EventKind;
use exequatur_exchange::seal::ReaderKey;
use exequatur_platform::{
    blocking::BlockingPool, clock::testing::HandClock, entropy::SystemEntropy,
};
use exequatur_policy::config::StreamTarget;
use futures_util::future::join_all;
use serde_json::Value;
use tempfile::TempDir;

use super::{
    super::{AuditItem, AuditWriter, PersonalKeys, faulty::FaultyStore, open_log},
    *,
};

/// A log with a stream into a file.
struct Lab {
    directory: TempDir,
    clock: Arc<HandClock>,
    parts: StreamParts,
    settings: AuditStream,
}

impl Lab {
    async fn new(store: &Arc<FaultyStore>) -> (Self, AuditWriter) {
        let store = Arc::clone(store) as Arc<dyn Store>;
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let entropy = Arc::new(SystemEntropy::default());
        let (log, writer) = open_log(Arc::clone(&store), entropy, keys).await.unwrap();
        let clock = Arc::new(HandClock::default());
        let parts = StreamParts {
            store,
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
        };
        (Self { directory: tempfile::tempdir().unwrap(), clock, parts, settings }, writer)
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
async fn records_that_cannot_be_read_do_not_hold_back_the_later_ones() {
    let store = FaultyStore::new().await;
    let (lab, writer) = Lab::new(&store).await;
    let (mut copier, _) = lab.stream();
    store.alter(2..4);
    let test = async {
        lab.record(&["key_made"; 6]).await;
        for _ in ["before", "across", "behind"] {
            copier.copy().await.unwrap();
        }
    };
    tokio::select! {
        () = test => assert_eq!(lab.copied(), [0, 1, 4, 5]),
        ended = writer.run() => panic!("the writer ended: {ended:?}"),
    }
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
