//! Tests with a real database, and a folder whose files expire by age.

use std::{
    fs,
    ops::Range,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_archive::{CarriedKeys, Findings, KeyRow, Keys, Verifier};
use exequatur_audit::{AuditRecord, Event, LegalHolds, Pruning, Retention};
use exequatur_core::{region::Jurisdiction, time::UnixTime};
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::audit::{AuditLog, faulty::FaultyStore, open_log};
use exequatur_ledger::FinalHead;
use exequatur_platform::{blocking::BlockingPool, seams::Seams, telemetry::health::Health};
use exequatur_policy::config::{ArchiveContent, ArchiveTarget};
use exequatur_store::{
    AuthenticatedStore, Head, NoteFiles, ProvenTile, RecordId, RowKey, StoredProgress,
};
use exequatur_verify::jose::{KeyId, base64_padded};
use futures_util::future::try_join_all;
use proptest::{
    prelude::any,
    prop_assert,
    test_runner::{Config, TestRunner},
};
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;

const LOG: LogId = LogId(1);
const FOLDER: &str = "eu/0000000000000001";
const ORIGIN: &str = "exequatur/0/1/1";
const START: u64 = 20_000 * DAY_SECONDS;

type Files = BTreeMap<String, Vec<u8>>;

struct SetClock(AtomicU64);

impl Clock for SetClock {
    fn now(&self) -> UnixTime {
        UnixTime::from_seconds(self.0.load(Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// Returns the key of the log or of a witness, its id, and its verifier key.
fn key(name: &str) -> (Ed25519KeyPair, Vec<u8>, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&sha256(name.as_bytes())).unwrap();
    let data = [&[if name == ORIGIN { 1 } else { 4 }], pair.public_key().as_ref()].concat();
    let id = sha256(&[name.as_bytes(), b"\n", &data].concat())[..4].to_vec();
    let digits: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    (pair, id, format!("{name}+{digits}+{}", base64_padded(&data)))
}

fn row(region: &str, log: Option<LogId>, name: &str) -> KeyRow {
    KeyRow {
        region: region.to_owned(),
        log: log.map(|log| log.to_string()),
        key: key(name).2,
        anchored: None,
        began_after: None,
    }
}

fn key_list() -> KeyList {
    KeyList {
        keys: vec![row("eu", Some(LOG), ORIGIN), row("us", None, "us")],
        ..KeyList::default()
    }
}

fn note(head: Head, cosigners: &[&str]) -> String {
    let body = format!("{ORIGIN}\n{}\n{}\n", head.size, base64_padded(&head.root));
    let line = |name: &str, time: &[u8], message: &str| {
        let (pair, id, _) = key(name);
        let signature = [&id, time, pair.sign(message.as_bytes()).as_ref()].concat();
        format!("— {name} {}\n", base64_padded(&signature))
    };
    let timed = format!("cosignature/v1\ntime 9\n{body}");
    let cosigned = cosigners.iter().map(|name| line(name, &9_u64.to_be_bytes(), &timed));
    format!("{body}\n{}{}", line(ORIGIN, &[], &body), cosigned.collect::<String>())
}

fn verify_with(files: &Files, list: KeyList) -> Result<Findings, VerifyError> {
    let keys = Keys::from_lists(&[list]).unwrap();
    Verifier { keys: Some(&keys), ..Verifier::default() }.verify_each(files, &mut |_| {})
}

fn verify(files: &Files) -> Findings {
    verify_with(files, key_list()).unwrap()
}

fn proven(findings: &Findings) -> Vec<(u64, u64)> {
    findings.logs[0].proven.iter().map(|range| (range.start, range.end)).collect()
}

fn read_folder(root: &Path, folder: &Path, files: &mut Files) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_folder(root, &path, files);
        } else {
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            files.insert(name, fs::read(&path).unwrap());
        }
    }
}

struct Archived {
    /// The database, as a writer without keys sees it.
    database: Arc<dyn Store>,
    /// The same database, for SQL statements.
    faulty: Arc<FaultyStore>,
    /// The same for a machine that has replaced the writer of the log.
    successor: Arc<dyn Store>,
    audit: AuditLog,
    clock: Arc<SetClock>,
    directory: TempDir,
    /// The content of each file, and the day on which it was written.
    written: BTreeMap<String, (Vec<u8>, u64)>,
    _writer: JoinSet<()>,
}

impl Archived {
    async fn new() -> Self {
        let faulty = FaultyStore::new().await;
        let successor: Arc<dyn Store> = faulty.for_node(LogId(2));
        let database: Arc<dyn Store> = Arc::<FaultyStore>::clone(&faulty);
        let keys = Versions::only(ReaderKey::new(&[2; 32]));
        let (audit, writer) =
            open_log(Arc::clone(&database), Seams::system().entropy, keys).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { writer.run().await.unwrap() });
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("archive")).unwrap();
        let clock = Arc::new(SetClock(AtomicU64::new(START)));
        let written = BTreeMap::new();
        Self { database, faulty, successor, audit, clock, directory, written, _writer: tasks }
    }

    /// Returns a log with a turn of 300 records on each of some days.
    async fn of_days(days: u64) -> Self {
        let mut archived = Self::new().await;
        for day in 0..days {
            archived.set_day(day);
            archived.record(300).await;
            archived.turn().await.unwrap();
        }
        archived
    }

    fn set_day(&self, day: u64) {
        self.clock.0.store(START + day * DAY_SECONDS, Ordering::SeqCst);
    }

    async fn record(&self, count: u64) {
        let record = |_| {
            AuditRecord::new(self.clock.now(), None, Event::KeyDestroyed { kid: KeyId::new("k") })
        };
        let records: Vec<AuditRecord> = (0..count).map(record).collect();
        try_join_all(records.iter().map(|record| self.audit.record_only(record))).await.unwrap();
        self.finalise(note(self.audit.head(), &["us"])).await;
    }

    async fn finalise(&self, note: String) {
        let head = FinalHead { size: self.audit.head().size, anchored_at: self.clock.now(), note };
        self.database.keep_final_head(head, self.clock.now()).await.unwrap();
    }

    /// Returns the archiver of a node that has just started.
    fn archiver(&self, database: &Arc<dyn Store>) -> Archiver {
        let files = NoteFiles::open(self.directory.path(), &(Arc::new(BlockingPool) as _)).unwrap();
        let health_check = Health::new().add_check("rows");
        let store = AuthenticatedStore::new(
            Arc::clone(database),
            RowKey::new(&[1; 32]),
            files,
            health_check,
        );
        let archive = AuditArchive {
            withheld: [].into(),
            name: "local".to_owned(),
            to: ArchiveTarget::Folder("archive".to_owned()),
            jurisdiction: Jurisdiction::new("EU").unwrap(),
            content: ArchiveContent::Records,
            legal_basis: None,
            every: Ttl::from_seconds(300),
        };
        Archiver {
            archives: vec![archive],
            store: Arc::new(store),
            region: RegionId::new("eu").unwrap(),
            directory: self.directory.path().to_owned(),
            secrets: self.directory.path().to_owned(),
            public_files: [].into(),
            proxy: None,
            clock: Arc::<SetClock>::clone(&self.clock),
            heads: Arc::new(BTreeMap::from([(LOG, self.audit.head())])),
            keys: Box::new(|| Box::pin(async { Ok(key_list()) })),
        }
    }

    async fn turn(&mut self) -> Result<(), ArchiveError> {
        let archiver = self.archiver(&self.database);
        self.turn_of(&archiver).await
    }

    async fn turn_of(&mut self, archiver: &Archiver) -> Result<(), ArchiveError> {
        let outcome = archiver.archive(&archiver.archives[0], &mut Finished::default()).await;
        let day = (self.clock.now().seconds() - START) / DAY_SECONDS;
        for (path, file) in self.files() {
            if self.written.get(&path).is_none_or(|(known, _)| *known != file) {
                self.written.insert(path, (file, day));
            }
        }
        outcome
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("archive").join(name)
    }

    fn files(&self) -> Files {
        let mut files = Files::new();
        read_folder(&self.path(""), &self.path(""), &mut files);
        files
    }

    fn files_of_log(&self) -> Files {
        self.files().into_iter().filter(|(path, _)| path.starts_with(FOLDER)).collect()
    }

    fn remove(&mut self, is_gone: impl Fn(&str, u64) -> bool) {
        for (path, (_, day)) in self.written.clone() {
            if is_gone(&path, day) {
                fs::remove_file(self.path(&path)).unwrap();
                self.written.remove(&path);
            }
        }
    }

    fn expire_before(&mut self, day: u64) {
        self.remove(|_, written| written < day);
    }

    async fn position(&self) -> u64 {
        self.archiver(&self.database).archived(LOG).await.unwrap()
    }

    /// Writes the position: with the region's HMAC, as in a row that is put back, or without.
    async fn set_position(&self, next: u64, is_authentic: bool) {
        let archiver = self.archiver(&self.database);
        let key = Progress::records(&*self.database, &archiver.archives[0].to).key(LOG);
        let from = self.database.progress(&key).await.unwrap().map(|row| row.reached);
        let store = if is_authentic { &archiver.store } else { &self.database };
        assert!(store.move_progress(&key, from, StoredProgress::new(next)).await.unwrap());
    }

    async fn replace_by_hashes(&self, records: Range<u64>) {
        let period = Ttl::from_seconds(1);
        let now = self.clock.now().plus(Ttl::from_seconds(86_400));
        let rules = Retention {
            now,
            personal: period,
            requests: period,
            changes: period,
            minimum: None,
            holds: LegalHolds::default(),
            ..Retention::default()
        };
        let rows = self.database.retention();
        rows.pack(now).await.unwrap();
        let first = RecordId { log: LOG, seq: records.start / 256 * 256 };
        let content = self.database.tile(LOG, first.seq / 256).await.unwrap().content;
        let tile = ProvenTile { first, root: content.root().unwrap() };
        let records: RangeSet<u64> = std::iter::once(records).collect();
        rows.delete_records(tile, &records, &rules).await.unwrap();
    }
}

#[tokio::test]
async fn the_expired_log_of_a_replaced_machine_does_not_come_back() {
    let mut archived = Archived::of_days(2).await;
    assert_eq!(proven(&verify(&archived.files())), [(0, 600)]);
    archived.set_day(100);
    archived.expire_before(10);
    let successor = archived.archiver(&archived.successor);
    archived.turn_of(&successor).await.unwrap();
    assert_eq!((archived.files_of_log().len(), archived.position().await), (0, 600));

    // Without a true position, nothing tells these records from some that were never archived.
    for (next, is_authentic) in [(300, true), (9_000, false)] {
        archived.set_position(next, is_authentic).await;
        let error = archived.turn_of(&successor).await.unwrap_err();
        assert!(matches!(error, ArchiveError::Undecided { .. }), "{error}");
        assert!(archived.files_of_log().is_empty() && archived.position().await <= 300);
    }

    let mut elsewhere = successor;
    elsewhere.archives[0].to = ArchiveTarget::Folder("archive/new".to_owned());
    fs::create_dir(archived.path("new")).unwrap();
    assert_eq!(elsewhere.archived(LOG).await.unwrap(), 0);
    archived.turn_of(&elsewhere).await.unwrap();
    assert!(archived.path(&format!("new/{FOLDER}/tile/entries/000")).exists());
}

#[tokio::test]
async fn the_newest_head_replaces_a_position_that_is_forged_or_put_back() {
    let mut archived = Archived::of_days(5).await;
    archived.set_day(50);
    archived.expire_before(3);
    let before = archived.files_of_log();
    // All files after the first position are still there.
    for (next, is_authentic) in [(900, true), (9_000, false)] {
        archived.set_position(next, is_authentic).await;
        assert!(archived.position().await <= 900);
        archived.turn().await.unwrap();
        assert!(archived.files_of_log() == before, "{next}");
        assert_eq!(archived.position().await, 1_500);
    }
}

/// Returns an archive in which an attacker has replaced the third turn by its head and its last tile.
async fn with_planted_head() -> Archived {
    let mut archived = Archived::of_days(2).await;
    archived.set_day(2);
    archived.record(600).await;
    archived.turn().await.unwrap();
    archived.remove(|path, day| day == 2 && path.contains("/tile/") && !path.contains("/004.p/"));
    archived.set_day(50);
    archived
}

#[tokio::test]
async fn a_planted_head_with_its_last_tile_skips_no_records() {
    for (next, is_authentic, kept_from) in [(600, true, 2), (9_000, false, 1)] {
        let mut archived = with_planted_head().await;
        archived.expire_before(kept_from);
        archived.set_position(next, is_authentic).await;
        let before = archived.files_of_log();
        let error = archived.turn().await.unwrap_err();
        assert!(matches!(error, ArchiveError::Skipped(_)), "{error}");
        assert!(archived.files_of_log() == before);

        for name in ["0/002", "0/003", "entries/002", "entries/003"] {
            fs::write(archived.path(&format!("{FOLDER}/tile/{name}")), "other").unwrap();
        }
        let error = archived.turn().await.unwrap_err();
        assert!(matches!(error, ArchiveError::Conflict(_)), "{error}");
        assert!(archived.position().await <= 600);
    }
}

#[tokio::test]
async fn without_any_earlier_head_recent_records_are_not_taken_for_expired() {
    let mut archived = with_planted_head().await;
    archived.set_day(2);
    archived.expire_before(2);
    archived.set_position(9_000, false).await;
    let error = archived.turn().await.unwrap_err();
    assert!(matches!(error, ArchiveError::Skipped(_)), "{error}");
    assert_eq!(archived.position().await, 0);
}

#[tokio::test]
async fn a_tile_that_was_archived_before_a_deletion_counts() {
    let mut archived = Archived::of_days(3).await;
    archived.replace_by_hashes(700..701).await;
    archived.set_day(50);
    archived.expire_before(1);
    archived.set_position(300, true).await;
    let error = archived.turn().await.unwrap_err();
    assert!(matches!(error, ArchiveError::Unexplained { record: 700, .. }), "{error}");

    let now = archived.clock.now();
    let pruning = Pruning {
        of_log: LOG.to_string(),
        records: std::iter::once(700..701).collect(),
        requests_before: now,
        changes_before: now,
    };
    let record = AuditRecord::new(now, None, Event::RecordsPruned(pruning));
    archived.audit.record_only(&record).await.unwrap();
    archived.record(1).await;
    archived.turn().await.unwrap();
    assert_eq!(archived.position().await, 902);
    assert!(archived.files().keys().all(|path| !path.contains("kept")));
}

#[tokio::test]
async fn an_archive_of_the_earlier_layout_verifies_and_is_continued() {
    let mut archived = Archived::of_days(3).await;
    archived.remove(|path, _| !path.starts_with(FOLDER) || path.contains("edges"));
    archived.set_position(0, true).await;
    assert_eq!(proven(&verify(&archived.files())), [(0, 900)]);
    archived.set_day(50);
    archived.expire_before(1);
    archived.record(10).await;
    archived.turn().await.unwrap();
    let found = verify(&archived.files());
    assert_eq!((proven(&found), found.logs[0].expired_before), (vec![(256, 910)], 256));
    assert!(!found.has_gaps());
}

#[tokio::test]
async fn a_head_planted_in_the_archive_permits_no_deletion() {
    let mut archived = Archived::of_days(1).await;
    archived.record(300).await;
    archived.set_day(50);
    archived.expire_before(10);
    let genuine = note(archived.audit.head(), &["us"]);
    for planted in [genuine.replace("\n600\n", "\n601\n"), genuine] {
        let size = planted.lines().nth(1).unwrap();
        let path = archived.path(&format!("{FOLDER}/heads/{size}"));
        fs::write(&path, &planted).unwrap();
        assert!(matches!(archived.turn().await, Err(ArchiveError::Unknown(_))));
        assert_eq!(archived.position().await, 300);
        fs::remove_file(path).unwrap();
    }
}

#[tokio::test]
async fn a_head_that_is_missing_too_early_is_reported() {
    let mut archived = Archived::of_days(1).await;
    archived.remove(|_, _| true);
    archived.record(1).await;
    assert!(matches!(archived.turn().await, Err(ArchiveError::Missing(_))));
    assert!(archived.files_of_log().is_empty());
}

#[tokio::test]
async fn only_a_proven_head_and_its_verified_signatures_are_archived() {
    let mut archived = Archived::new().await;
    archived.record(10).await;
    let head = archived.audit.head();
    let genuine = note(head, &["us"]);
    let unsigned: String =
        genuine.split_inclusive('\n').filter(|line| !line.starts_with("— exeq")).collect();
    archived.finalise(unsigned).await;
    assert!(matches!(archived.turn().await, Err(ArchiveError::Unsigned(_))));

    // The rows and the note agree, but the ledger has anchored another tree.
    archived.finalise(note(head, &["us", "stranger", "us"])).await;
    let mut forked = archived.archiver(&archived.database);
    forked.heads = Arc::new(BTreeMap::from([(LOG, Head { root: [7; 32], ..head })]));
    assert!(matches!(archived.turn_of(&forked).await, Err(ArchiveError::Proof(_))));
    assert!(archived.files_of_log().is_empty());

    archived.turn().await.unwrap();
    assert_eq!(archived.files()[&format!("{FOLDER}/heads/10")], genuine.into_bytes());
}

#[tokio::test]
async fn a_malformed_checkpoint_holds_back_only_its_own_log() {
    let mut archived = Archived::new().await;
    archived.record(10).await;
    for plant in [
        "INSERT INTO audit_log (log, writer_epoch, size, frontier) \
         SELECT 5, 0, size, frontier FROM audit_log",
        "INSERT INTO final_head (log, size, anchored_at, expires_at, note) \
         VALUES (5, 10, 0, 0, X'ff')",
    ] {
        archived.faulty.execute(plant).await;
    }
    let error = archived.turn().await.unwrap_err();
    assert!(matches!(error, ArchiveError::Unsigned(LogId(5))), "{error}");
    assert_eq!(proven(&verify(&archived.files())), [(0, 10)]);
}

#[tokio::test]
async fn a_hash_stands_for_a_record_only_after_a_recorded_deletion() {
    let mut archived = Archived::new().await;
    archived.record(100).await;
    archived.turn().await.unwrap();
    archived.record(200).await;
    // The archive has this record only in a partial tile, which the full one supersedes.
    archived.replace_by_hashes(5..6).await;
    let error = archived.turn().await.unwrap_err();
    assert!(matches!(error, ArchiveError::Unexplained { record: 5, .. }), "{error}");
    assert!(archived.files().keys().all(|path| !path.contains("kept")));

    archived.set_day(1);
    let now = archived.clock.now();
    let pruning = Pruning {
        of_log: LOG.to_string(),
        records: std::iter::once(5..6).collect(),
        requests_before: now,
        changes_before: now,
    };
    let record = AuditRecord::new(now, None, Event::RecordsPruned(pruning));
    archived.audit.record_only(&record).await.unwrap();
    archived.record(1).await;
    archived.turn().await.unwrap();
    assert_eq!(proven(&verify(&archived.files())), [(0, 5), (6, 302)]);
}

#[tokio::test]
async fn the_newest_head_with_enough_cosignatures_counts_and_later_ones_are_added() {
    let mut archived = Archived::of_days(1).await;
    archived.record(10).await;
    archived.finalise(note(archived.audit.head(), &[])).await;
    archived.turn().await.unwrap();
    let log = verify(&archived.files()).logs.remove(0);
    assert_eq!((log.size, log.unwitnessed_size), (300, Some(310)));
    archived.finalise(note(archived.audit.head(), &["us"])).await;
    archived.turn().await.unwrap();
    let log = verify(&archived.files()).logs.remove(0);
    assert_eq!((log.size, log.unwitnessed_size), (310, None));
}

#[tokio::test]
async fn a_turn_writes_four_files_and_a_bucket_gets_one_checkpoint_a_day() {
    let archived = Archived::of_days(1).await;
    let archiver = archived.archiver(&archived.database);
    let archive = &archiver.archives[0];
    let to = archiver.open(archive).unwrap();
    for (day, records, checkpoint) in [(0, 1, "300"), (1, 0, "301"), (1, 1, "301")] {
        archived.set_day(day);
        archived.record(records).await;
        let before = archived.files().len() as u64;
        let head = archived.audit.head();
        let heads = BTreeMap::from([(LOG, head)]);
        let copy = LogCopy {
            gaps: 0..0,
            store: &*archiver.store,
            prover: &Prover::new(&*archiver.store, &heads, "eu", &key_list()),
            archive,
            to: &to,
            keeps_versions: true,
            log: LOG,
            path: LogPath { region: "eu".to_owned(), log: LOG.to_string() },
            now: archived.clock.now(),
        };
        copy.run(&note(head, &["us"]), head.size).await.unwrap();
        assert_eq!(archived.files().len() as u64 - before, 4 * records);
        let kept = fs::read_to_string(archived.path(&format!("{FOLDER}/checkpoint"))).unwrap();
        assert_eq!(kept.lines().nth(1), Some(checkpoint));
    }
}

#[tokio::test]
async fn each_log_is_judged_alone_and_one_that_has_expired_is_no_fault() {
    let mut archived = Archived::of_days(2).await;
    let other = LogId(0);
    let mut list = key_list();
    list.keys.push(row("eu", Some(other), ORIGIN));
    let mut files = archived.files();
    assert!(verify_with(&files, list.clone()).unwrap().has_gaps(), "nothing has expired yet");

    for (path, file) in archived.files_of_log() {
        let file = if path.ends_with("entries/001") { Vec::new() } else { file };
        files.insert(path.replace(FOLDER, &format!("eu/{other}")), file);
    }
    let found = verify_with(&files, list.clone()).unwrap();
    assert_eq!((found.logs.len(), proven(&found)), (1, vec![(0, 600)]));
    assert_eq!(found.refused[0].path.log, other.to_string());
    assert!(found.refused[0].reason.contains("entries/001") && found.has_gaps());

    archived.expire_before(1);
    let found = verify_with(&archived.files(), list).unwrap();
    assert!(found.expired_logs.len() == 1 && !found.has_gaps());
}

#[tokio::test]
async fn the_keys_outlive_expiry_and_are_compared_with_those_of_a_witness() {
    let mut archived = Archived::of_days(2).await;
    archived.expire_before(1);
    let carried = CarriedKeys::read(&archived.files()).unwrap();
    assert!(carried.names().len() == 2 && carried.differences(&[key_list()]).is_empty());
    let mut witness = key_list();
    witness.keys[1] = row("ap", None, "ap");
    let differences = carried.differences(&[witness]);
    assert!(
        differences[0].starts_with("only the archive has it") && differences[0].contains("us+")
    );
    assert!(differences[1].starts_with("only your keys") && differences.len() == 2);
}

#[tokio::test]
async fn whatever_has_expired_the_rest_verifies_and_a_later_hole_is_a_gap() {
    // The tile of level 1 stays the same during the last days, and so expires before their records.
    let mut archived = Archived::of_days(8).await;
    let mut sizes: Vec<u64> = (1..=8).map(|day| day * 300).collect();
    for day in 8..12 {
        archived.set_day(day);
        archived.record(5).await;
        archived.turn().await.unwrap();
        sizes.push(archived.audit.head().size);
    }
    let size = archived.audit.head().size;
    let cases = (1..11_u64, any::<u64>(), any::<bool>());
    let outcome =
        TestRunner::new(Config::with_cases(48)).run(&cases, |(first, seed, is_ragged)| {
            // Of the oldest day that is left, the store may have deleted any files.
            let remains = |path: &str, day: u64| {
                let is_spared = !is_ragged || sha256(format!("{seed}{path}").as_bytes())[0] < 128;
                day > first || day == first && is_spared
            };
            let kept = archived.written.iter().filter(|(path, (_, day))| remains(path, *day));
            let mut files: Files =
                kept.map(|(path, (file, _))| (path.clone(), file.clone())).collect();
            let found = verify(&files);
            let whole_from =
                sizes[usize::try_from(first - u64::from(!is_ragged)).unwrap()] / 256 * 256;
            let (start, end) = proven(&found).pop().unwrap();
            prop_assert!(start <= whole_from && end == size && !found.has_gaps(), "{:?}", found);
            prop_assert!(found.logs[0].expired_before == start, "{:?}", found);
            if first <= 2 {
                files.remove(&format!("{FOLDER}/tile/entries/008"));
                prop_assert!(verify(&files).has_gaps());
                files.remove(&format!("{FOLDER}/tile/0/008"));
                prop_assert!(verify_with(&files, key_list()).is_err());
            }
            Ok(())
        });
    outcome.unwrap();
}

#[tokio::test]
async fn an_archive_says_which_records_it_has_got_so_that_their_removal_is_a_gap() {
    let mut archived = Archived::of_days(1).await;
    for content in [ArchiveContent::Hashes, ArchiveContent::Records] {
        archived.record(300).await;
        let mut archiver = archived.archiver(&archived.database);
        archiver.archives[0].content = content;
        archived.turn_of(&archiver).await.unwrap();
        let log = verify(&archived.files()).logs.remove(0);
        assert!(log.lacking_promised().is_empty(), "{log:?}");
    }
    assert_eq!(verify(&archived.files()).logs[0].promised, [0..256, 600..900]);

    let archived = Archived::of_days(2).await;
    assert!(!verify(&archived.files()).has_gaps());
    for removed in ["/entries/000", "/entries/002.p/", "/entries/"] {
        let mut files = archived.files();
        files.retain(|path, _| !path.contains(removed));
        assert!(verify(&files).has_gaps(), "{removed}");
        // Without its notes, an archive promises no records.
        files.retain(|path, _| !path.contains("/content/"));
        assert!(!verify(&files).has_gaps(), "{removed}");
    }
}

#[tokio::test]
async fn a_turn_that_hangs_is_reported_while_it_runs() {
    let archived = Archived::new().await;
    let mut archiver = archived.archiver(&archived.database);
    archiver.archives[0].every = Ttl::from_seconds(1);
    archiver.keys = Box::new(|| {
        // Not earlier: paused time would run ahead of the database's thread, and end its statements.
        tokio::time::pause();
        Box::pin(std::future::pending::<Result<KeyList, String>>())
    });
    let health = Health::new();
    let mut running = Box::pin(archiver.run(health.add_check("archives")));
    let is_reported = || health.faults().iter().any(|fault| fault.reason.contains("not ended"));
    for _ in 0..1_000 {
        if is_reported() {
            break;
        }
        tokio::time::timeout(Duration::from_millis(100), &mut running).await.unwrap_err();
    }
    assert!(is_reported());
}

#[tokio::test]
async fn records_of_another_regions_users_arrive_only_after_its_approval() {
    let mut archived = Archived::new().await;
    let of_guest = Event::OperatorRevoked {
        operator: "lead".to_owned(),
        kind: "subject",
        name: None,
        home: Some(RegionId::new("ap").unwrap()),
        mode: "block",
        receipt: String::new(),
        reason: None,
    };
    let of_guest = AuditRecord::new(archived.clock.now(), None, of_guest);
    for own in [10, 580] {
        archived.record(own).await;
        archived.audit.record_only(&of_guest).await.unwrap();
    }
    archived.record(8).await;
    let mut unapproved = archived.archiver(&archived.database);
    unapproved.archives[0].withheld.insert("ap".to_owned());
    archived.turn_of(&unapproved).await.unwrap();
    assert_eq!(proven(&verify(&archived.files())), [(0, 10), (11, 512)]);
    assert_eq!(archived.position().await, 600, "no deletion waits for the approval");

    archived.record(200).await;
    let mut unapproved = archived.archiver(&archived.database);
    unapproved.archives[0].withheld.insert("ap".to_owned());
    archived.turn_of(&unapproved).await.unwrap();
    assert_eq!(proven(&verify(&archived.files())), [(0, 10), (11, 591), (592, 800)]);

    archived.turn().await.unwrap();
    assert_eq!(proven(&verify(&archived.files())), [(0, 800)]);
}
