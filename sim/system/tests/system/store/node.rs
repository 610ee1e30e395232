//! The parts of a node that use the audit tables, connected as at its start, with a map in place of the
//! ledger. They take turns, and do not wait for their timers.
//!
//! These parts prove what they read. So the assertions here hold in every case, noticed or not.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_archive::{Findings, Keys, Verifier};
use exequatur_audit::{Continuity, EventKind, ExportedEvent, Pruning, PublicRecord};
use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_drill::drill_records;
use exequatur_evidence::{
    anchors::{GrowthError, GrowthProver},
    checkpoints::restore_last_checkpoint,
    retention::Pruner,
    streams::{StreamCopier, StreamParts, audit_streams},
};
use exequatur_issuance::{
    audit::{AuditItem, AuditLog, AuditWriter, Federation, LossParts, LossSettings, open_log},
    statement::IncidentReport,
};
use exequatur_ledger::Target;
use exequatur_platform::{
    clock::Clock,
    entropy::EntropyError,
    seams::Seams,
    sync::lock,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_policy::config::{Audit, AuditStream, OnLoss, StreamFormat, StreamTarget};
use exequatur_store::{
    AppendItem, Head, LogId, NoteQuery, OutboxRow, RecordedDeletions, TrustedHeads,
};
use exequatur_verify::jose::KeyId;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{
    fixture::{
        ARCHIVE, ARCHIVED, CHANGES, KID, NOW, OLD, OWN, Opened, PERSONAL, REQUESTS, STREAM,
        STREAMED, StoppedClock, archiver, at, checkpoint, is_change, is_due, key_list,
        personal_keys, persons, read_files, region, token,
    },
    truth::Truth,
};

const EVENTS: &str = "events.jsonl";

pub(super) struct Node {
    pub(super) opened: Opened,
    heads: Arc<Heads>,
    directory: PathBuf,
    /// It begins to run with the first turn, so that it does not race with the attacker's edits.
    writer: Option<AuditWriter>,
    tasks: JoinSet<()>,
    prover: GrowthProver,
    stream: StreamCopier,
    /// The records that the stream has sent.
    sent: BTreeSet<(LogId, u64)>,
    has_refused: bool,
}

/// The anchors.
#[derive(Clone)]
struct Ledger(Arc<Mutex<BTreeMap<LogId, Head>>>);

impl Federation for Ledger {
    fn anchors(&self) -> BTreeMap<LogId, (Head, UnixTime)> {
        lock(&self.0).iter().map(|(log, head)| (*log, (*head, NOW))).collect()
    }

    fn cut_off(&self, _: Vec<(Target, UnixTime)>) -> Result<Vec<OutboxRow>, EntropyError> {
        Ok(Vec::new())
    }
}

struct Heads {
    ledger: Ledger,
    log: AuditLog,
}

impl TrustedHeads for Heads {
    fn anchored(&self) -> BTreeMap<LogId, Head> {
        lock(&self.ledger.0).clone()
    }

    fn newest(&self, log: LogId) -> Option<Head> {
        self.log.authentic_head(log).or_else(|| self.anchored().remove(&log))
    }
}

/// A minute passes between any two looks, so a stream turns to abandoned logs in each turn.
#[derive(Default)]
struct HurriedClock(AtomicU64);

impl Clock for HurriedClock {
    fn now(&self) -> UnixTime {
        NOW
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.fetch_add(60, Ordering::Relaxed))
    }
}

impl Node {
    /// Returns `None` if the node refuses to start.
    pub(super) async fn start(
        truth: &Truth<'_>,
        directory: &Path,
        on_loss: OnLoss,
    ) -> Option<Self> {
        let opened = Opened::new(&*truth.database, OWN, directory).await?;
        let ledger = Ledger(Arc::new(Mutex::new(truth.fixture.anchors())));
        let Some((log, writer, prover)) = Box::pin(begin(&opened, &ledger, on_loss)).await else {
            opened.store.close().await;
            return None;
        };
        let heads = Arc::new(Heads { ledger, log: log.clone() });
        let parts = StreamParts {
            store: Arc::clone(&opened.store),
            log,
            heads: Arc::<Heads>::clone(&heads),
            region: region(),
            clock: Arc::new(HurriedClock::default()),
            blocking: Seams::system().blocking,
            metrics: Arc::new(Metrics::new()),
        };
        let (mut streams, _) = audit_streams(&[stream_settings()], directory, &parts);
        Some(Self {
            opened,
            heads,
            directory: directory.to_owned(),
            writer: Some(writer),
            tasks: JoinSet::new(),
            prover,
            stream: streams.remove(0),
            sent: BTreeSet::new(),
            has_refused: false,
        })
    }

    pub(super) async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.opened.store.close().await;
    }

    pub(super) fn anchors(&self) -> BTreeMap<LogId, Head> {
        self.heads.anchored()
    }

    /// Returns whether the writer has halted, refused a record or recorded a loss of its log, or the alarm for
    /// false rows has fired.
    pub(super) fn has_noticed(&self) -> bool {
        let log = &self.heads.log;
        self.has_refused
            || !log.authorizes()
            || log.history().log != OWN
            || !self.opened.health.faults().is_empty()
    }

    /// Records a token, and gives each part one turn. The incident report is about the log `reported`.
    /// Returns what the readers have not delivered.
    pub(super) async fn work(&mut self, truth: &mut Truth<'_>, reported: LogId) -> Vec<String> {
        if let Some(writer) = self.writer.take() {
            // The handle shows a writer that has ended.
            self.tasks.spawn(async move { drop(writer.run().await) });
        }
        let item = AuditItem {
            record: Some(token(NOW, "web")),
            append: AppendItem { recorded_at: NOW, ..AppendItem::default() },
            ..AuditItem::default()
        };
        self.has_refused |= self.heads.log.record(item).await.is_err();
        Box::pin(self.seal(truth)).await;
        Box::pin(self.prune(truth)).await;
        let last = self.anchors()[&OLD];
        let store = self.opened.store.as_ref();
        // If this fails, the readers of checkpoints show it.
        let _ = Box::pin(restore_last_checkpoint(store, OLD, last, checkpoint(OLD, last))).await;
        let outcomes = [
            Box::pin(self.copy_stream(truth)).await,
            Box::pin(self.archive(truth)).await,
            Box::pin(self.report_incident(truth, reported)).await,
            Box::pin(self.find_drills()).await,
        ];
        // The turn of `watch_notes`. If it fails, so do the parts that need a note.
        let _ = self.opened.store.notes(NoteQuery::Small).await;
        outcomes.into_iter().filter_map(Result::err).collect()
    }

    /// Does one round of the sealer, and saves the checkpoint. Returns false if there is none.
    async fn seal(&mut self, truth: &mut Truth<'_>) -> bool {
        let audit = self.heads.log.clone();
        let history = audit.history();
        let log = history.log;
        if audit.halted().is_some() || self.opened.store.log() != log {
            return false;
        }
        let anchor = self.anchors().remove(&log);
        let head = match self.prover.next(log, anchor).await {
            Ok(Some(growth)) => Head::from(&growth.edge),
            Ok(None) | Err(GrowthError::Store(_)) => return false,
            Err(GrowthError::Contradiction) => {
                audit.report_contradiction(history);
                // The writer takes commands in order, and none while the database fails.
                let mut watched = audit.clone();
                tokio::select! {
                    _ = audit.acknowledge_losses() => {}
                    () = async { while watched.fault().is_none() && watched.changed().await {} } => {}
                }
                return false;
            }
        };
        truth.learn().await;
        assert_eq!(Some(head), truth.head(log, head.size), "a forged record is anchored");
        assert!(anchor.is_none_or(|anchor| anchor.size <= head.size), "the anchor goes back");
        lock(&self.heads.ledger.0).insert(log, head);
        self.opened.store.keep_final_head(checkpoint(log, head), NOW).await.is_ok()
    }

    /// Deletes what is due. That is nothing, unless the attacker has brought deleted records back.
    async fn prune(&mut self, truth: &mut Truth<'_>) {
        let archives =
            archiver(&self.opened.store, Arc::<Heads>::clone(&self.heads), &self.directory);
        let pruner = Pruner {
            store: Arc::clone(&self.opened.store),
            audit: self.heads.log.clone(),
            heads: Arc::<Heads>::clone(&self.heads),
            clock: Arc::new(StoppedClock),
            persons: Arc::new(persons()),
            settings: Audit {
                guests: [].into(),
                keep: PERSONAL,
                requests: REQUESTS,
                changes: CHANGES,
                minimum: None,
                heartbeat: None,
                on_loss: OnLoss::Halt,
                streams: vec![stream_settings()],
                archives: archives.archives.clone(),
            },
            past: Some(NOW),
        };
        let mut audit = self.heads.log.clone();
        let mut sealed = audit.head();
        // A deletion waits until its record is anchored.
        let sealing = async {
            loop {
                while audit.head() == sealed && audit.changed().await {}
                if audit.head() == sealed {
                    return;
                }
                sealed = audit.head();
                if !self.seal(truth).await {
                    return;
                }
            }
        };
        tokio::select! {
            _ = Box::pin(pruner.prune(&archives)) => {}
            () = Box::pin(sealing) => {}
        }
        truth.learn().await;
        for pruning in truth.written.values().filter_map(|record| Pruning::read(&record.record)) {
            let log = parse_log(&pruning.of_log);
            let early = pruning.records.into_iter().flatten().find(|seq| !is_due(log, *seq));
            assert_eq!(early, None, "the node deletes a record of log {log} that is not due");
        }
    }

    async fn copy_stream(&mut self, truth: &mut Truth<'_>) -> Result<(), String> {
        self.stream.copy_once().await;
        truth.learn().await;
        let path = self.directory.join(EVENTS);
        let lines = fs::read_to_string(&path).unwrap_or_default();
        // The stream begins a new file, as after a rotation. It may have written none.
        let _ = fs::remove_file(&path);
        for line in lines.lines() {
            let event: Value = serde_json::from_str(line).unwrap();
            if event["event"] == "stream_alive" {
                continue;
            }
            let uid: Vec<&str> = event["uid"].as_str().unwrap().split(':').collect();
            let log = parse_log(uid[0]);
            let seq: u64 = uid[1].parse().unwrap();
            let expected = truth.record(log, seq).map(|record| {
                let json = record.record.clone();
                let record = PublicRecord { log: log.0, seq, leaf: record.leaf, json };
                ExportedEvent::from_record(&region(), &record).unwrap().to_json()
            });
            assert_eq!(Some(line), expected.as_deref(), "the stream sends a false event");
            self.sent.insert((log, seq));
        }
        let anchors = self.anchors();
        for (log, first) in STREAMED {
            let mut wanted = first..anchors[&log].size;
            if let Some(seq) = wanted.find(|seq| !self.sent.contains(&(log, *seq))) {
                return Err(format!("the stream has not sent record {seq} of log {log}"));
            }
        }
        Ok(())
    }

    async fn archive(&self, truth: &Truth<'_>) -> Result<(), String> {
        let archiver =
            archiver(&self.opened.store, Arc::<Heads>::clone(&self.heads), &self.directory);
        let outcome = Box::pin(archiver.archive_once(&archiver.archives[0])).await;
        let mut files = read_files(&self.directory.join(ARCHIVE));
        // It would take long to verify the records of the fixture in each case.
        files.retain(|path, content| {
            !path.contains("/entries/")
                || truth.fixture.files.get(&format!("{ARCHIVE}/{path}")) != Some(&*content)
        });
        let keys = Keys::from_lists(&[key_list()]).unwrap();
        let mut archived = BTreeSet::new();
        let verifier = Verifier { keys: Some(&keys), ..Verifier::default() };
        let findings = verifier.verify(&files, &mut |record| {
            let log = parse_log(&record.log.log);
            let expected = truth.record(log, record.seq).map(|sealed| sealed.record.as_slice());
            assert_eq!(Some(record.json), expected, "the archive has a false record");
            archived.insert((log, record.seq));
        });
        let findings = findings.unwrap();
        outcome.and(outcome_of_archive(&findings, &archived, &self.anchors()))
    }

    async fn report_incident(&self, truth: &Truth<'_>, log: LogId) -> Result<(), String> {
        let store = self.opened.store.as_ref();
        let kid = KeyId::new(KID);
        let report = IncidentReport::prove(store, &*self.heads, log, kid, String::new(), NOW).await;
        let report = report.map_err(|error| format!("there is no incident report: {error}"))?;
        let root = truth.head(log, report.records).map(|head| FixedBytes(head.root).to_string());
        assert_eq!(Some(&report.root), root.as_ref(), "the incident report is of a false tree");
        let is_token =
            |seq: &u64| EventKind::TokenAuthorized.may_be(&truth.record(log, *seq).unwrap().record);
        let tokens = (0..report.records).filter(is_token).count() as u64;
        let due = (0..report.records).filter(|seq| is_due(log, *seq)).count() as u64;
        assert_eq!(report.incident.tokens() + report.deleted_records, tokens);
        assert!(report.deleted_records <= due, "the incident report omits a hidden token");
        if report.records < self.anchors()[&log].size {
            return Err(format!("the incident report ends after {} records", report.records));
        }
        Ok(())
    }

    async fn find_drills(&self) -> Result<(), String> {
        const FIRST: u64 = 500;
        let store = self.opened.store.as_ref();
        let audit = &self.heads.log;
        let log = audit.history().log;
        let mut deletions = RecordedDeletions::default();
        let found =
            drill_records(store, audit, &*self.heads, &mut deletions, None, at(FIRST)).await;
        let found = found.map_err(|error| format!("drills cannot be found: {error}"))?;
        let times: Vec<u64> =
            found.records.iter().map(|record| record["at"].as_u64().unwrap()).collect();
        let starts = (FIRST..800).rev().filter(|seq| log == OWN && is_change(log, *seq));
        let expected: Vec<u64> = starts.map(|seq| at(seq).seconds()).collect();
        assert_eq!(times, expected, "the report of a drill gets false records");
        Ok(())
    }
}

/// Starts the writer in the order of a node's start. Returns `None` if a step fails.
async fn begin(
    opened: &Opened,
    ledger: &Ledger,
    on_loss: OnLoss,
) -> Option<(AuditLog, AuditWriter, GrowthProver)> {
    let Opened { authenticated, store, .. } = opened;
    authenticated.begin_start();
    authenticated.check_log(OWN).await.ok()?;
    let entropy = Seams::system().entropy;
    let (log, writer) = open_log(Arc::clone(store), entropy, personal_keys()).await.ok()?;
    let anchor = lock(&ledger.0).get(&store.log()).copied();
    let (prover, continuity) =
        GrowthProver::open(Arc::clone(store), log.clone(), anchor).await.ok()?;
    let mut writer = writer.authenticating(Arc::clone(authenticated));
    let parts = LossParts {
        federation: Box::new(ledger.clone()),
        clock: Arc::new(StoppedClock),
        settings: Box::new(move || LossSettings {
            on_loss,
            keep: PERSONAL,
            refreshing_clients: Vec::new(),
        }),
        health_check: Health::new().add_check("audit_loss"),
        recovered_at: None,
    };
    let is_new = log.head().size == 0;
    let continuity = Box::pin(writer.begin(parts, continuity, false)).await.ok()?;
    authenticated.end_start(is_new || continuity != Continuity::Whole).await;
    Some((log, writer, prover))
}

/// Asserts that the archive lacks no new record under its heads. Fails if a head is before its anchor.
fn outcome_of_archive(
    findings: &Findings,
    archived: &BTreeSet<(LogId, u64)>,
    anchors: &BTreeMap<LogId, Head>,
) -> Result<(), String> {
    let mut outcome = Ok(());
    for (log, first) in ARCHIVED {
        let size =
            findings.logs.iter().find(|found| parse_log(&found.path.log) == log).unwrap().size;
        let hidden = (first..size).find(|seq| !archived.contains(&(log, *seq)));
        assert_eq!(hidden, None, "the archive has a head of log {log} without one of its records");
        if size < anchors[&log].size {
            outcome = Err(format!("the archive has only {size} records of log {log}"));
        }
    }
    outcome
}

fn stream_settings() -> AuditStream {
    AuditStream {
        name: STREAM.to_owned(),
        to: StreamTarget::File(EVENTS.to_owned()),
        format: StreamFormat::Json,
        events: None,
        jurisdiction: None,
        withheld: [].into(),
    }
}

fn parse_log(digits: &str) -> LogId {
    LogId(u64::from_str_radix(digits, 16).unwrap())
}
