//! The region that each case begins with. Record `n` of both logs is from ten times `n` seconds after the
//! start.
//!
//! | log | records | are |
//! |---|---|---|
//! | [`OWN`] | 0 to 255 | deleted, and only the tile's root remains |
//! | | 256 to 767 | in two tiles; deleted up to 399, and erased up to 549 |
//! | | 768 to 799 | in segments, with a heartbeat and the records of the deletions |
//! | | 800 to 809 | not anchored, but the node's directory has their head |
//! | [`OLD`] | 0 to 255 | in a tile of which only the changes remain |
//! | | 256 to 275 | in segments; the log has ended |
//!
//! The stream and the archive are behind in both logs.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
    ops::Range,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::Arc,
    time::Duration,
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_archive::{KeyList, KeyRow};
use exequatur_audit::{
    AuditRecord, Continuity, Event, Frontier, Heartbeat, LegalHolds, LogEnd, Pruning, RegionLog,
    Retention, Salts, SealedRecord, TILE_WIDTH, seal,
};
use exequatur_core::{
    region::{Jurisdiction, RegionId},
    time::{Ttl, UnixTime},
};
use exequatur_evidence::archives::Archiver;
use exequatur_exchange::seal::ReaderKey;
use exequatur_issuance::audit::PersonalKeys;
use exequatur_ledger::FinalHead;
use exequatur_platform::{clock::Clock, seams::Seams, telemetry::health::Health};
use exequatur_policy::config::{ArchiveContent, ArchiveTarget, AuditArchive};
use exequatur_privacy::PersonalReader;
use exequatur_store::{
    AppendItem, AuthenticatedStore, Binding, Head, IndexRules, IndexStep, LogId, NoteFiles,
    NoteKind, NoteRow, OpenMode, ProvenTile, RecordId, RowKey, Store, StoredEdge, StreamPosition,
    TrustedHeads, open,
};
use exequatur_verify::jose::{base64_padded, sha256};
use rangemap::RangeSet;
use serde_json::{Value, json};

use super::database::{Database, Tables};

/// The log that the node writes, and that of a machine which was removed.
pub(super) const OWN: LogId = LogId(7);
pub(super) const OLD: LogId = LogId(3);
/// For each log: the numbers of its anchored, streamed and archived records.
pub(super) const ANCHORED: [(LogId, u64); 2] = [(OWN, 800), (OLD, 276)];
pub(super) const STREAMED: [(LogId, u64); 2] = [(OWN, 740), (OLD, 260)];
pub(super) const ARCHIVED: [(LogId, u64); 2] = [(OWN, 780), (OLD, 266)];
/// The number of records of [`OWN`], which the node has kept in its directory when it stopped.
pub(super) const KEPT: u64 = 810;

/// The time of a case. Only the node writes records of this second.
pub(super) const NOW: UnixTime = at(10_000);
/// The periods of requests, changes and personal parts.
pub(super) const REQUESTS: Ttl = Ttl::from_seconds(96_000);
pub(super) const CHANGES: Ttl = Ttl::from_seconds(200_000);
pub(super) const PERSONAL: Ttl = Ttl::from_seconds(94_500);

pub(super) const ISSUER: &str = "https://login.example";
pub(super) const KID: &str = "key";
pub(super) const STREAM: &str = "soc";
pub(super) const ARCHIVE: &str = "archive";

/// Files by their paths.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

pub(super) struct Fixture {
    pub(super) tables: Tables,
    /// The tables before the deletions, and before the last five records.
    pub(super) earlier: [Tables; 2],
    /// The node's directory, with the archive.
    pub(super) files: Files,
    /// Every record that the logs have had.
    pub(super) records: BTreeMap<LogId, Vec<SealedRecord>>,
    /// The trees of each log, by size.
    pub(super) trees: BTreeMap<LogId, Vec<Frontier>>,
}

/// The database as a node has opened it.
pub(super) struct Opened {
    /// Without the region's key, as a command reads it.
    pub(super) plain: Arc<dyn Store>,
    pub(super) authenticated: Arc<AuthenticatedStore>,
    /// The same as `authenticated`.
    pub(super) store: Arc<dyn Store>,
    /// Has only the alarm for false rows.
    pub(super) health: Health,
}

/// Shows [`NOW`].
pub(super) struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> UnixTime {
        NOW
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

impl Opened {
    /// Returns `None` if the database cannot be opened.
    pub(super) async fn new(database: &Database, log: LogId, directory: &Path) -> Option<Self> {
        let plain = open(&database.location, &binding(log), OpenMode::Write).await.ok()?;
        let files = NoteFiles::open(directory, &Seams::system().blocking).unwrap();
        let health = Health::new();
        let health_check = health.add_check("database_rows");
        let key = RowKey::new(&[1; 32]);
        let authenticated =
            Arc::new(AuthenticatedStore::new(Arc::clone(&plain), key, files, health_check));
        let store: Arc<dyn Store> = Arc::<AuthenticatedStore>::clone(&authenticated);
        Some(Self { plain, authenticated, store, health })
    }
}

impl Fixture {
    pub(super) async fn build(database: &mut Database) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut records = BTreeMap::new();
        let mut trees = BTreeMap::new();
        for (log, size) in [(OWN, KEPT), (OLD, 276)] {
            let sealed: Vec<SealedRecord> = (0..size).map(|seq| record(log, seq)).collect();
            let mut tree = Frontier::empty();
            let mut grown = vec![tree.clone()];
            for record in &sealed {
                tree.push(record.leaf);
                grown.push(tree.clone());
            }
            records.insert(log, sealed);
            trees.insert(log, grown);
        }
        let mut fixture = Self {
            tables: Tables::new(),
            earlier: [Tables::new(), Tables::new()],
            files: Files::new(),
            records,
            trees,
        };

        let old = Opened::new(database, OLD, directory.path()).await.unwrap();
        old.authenticated.authenticate_ends(true);
        fixture.append(&*old.store, &[0..266, 266..276]).await;
        old.store.close().await;
        drop(old);

        let own = Opened::new(database, OWN, directory.path()).await.unwrap();
        own.authenticated.authenticate_ends(true);
        Box::pin(fixture.write_and_archive(&own.store, directory.path())).await;
        fixture.earlier[0] = database.read().await;
        Box::pin(fixture.write_and_delete(&*own.store)).await;
        fixture.earlier[1] = database.read().await;
        fixture.append(&*own.store, &[805..808, 808..KEPT]).await;
        let stored = own.store.log_state().await.unwrap().stored;
        let compared = own.authenticated.compare_end(&stored, None, Continuity::Whole).await;
        assert_eq!(compared, Ok(Continuity::Whole));
        own.authenticated.keep_end(OWN, Head::from(&stored.edge)).await;
        own.store.close().await;
        fixture.tables = database.read().await;
        fixture.files = read_files(directory.path());
        fixture
    }

    pub(super) fn tree(&self, log: LogId, size: u64) -> Option<&Frontier> {
        self.trees.get(&log)?.get(usize::try_from(size).ok()?)
    }

    pub(super) fn record(&self, log: LogId, seq: u64) -> Option<&SealedRecord> {
        self.records.get(&log)?.get(usize::try_from(seq).ok()?)
    }

    pub(super) fn anchors(&self) -> BTreeMap<LogId, Head> {
        ANCHORED.map(|(log, size)| (log, Head::from(self.tree(log, size).unwrap()))).into()
    }

    /// Writes the node's directory.
    pub(super) fn copy_files(&self, directory: &Path) {
        for (name, content) in &self.files {
            let path = directory.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let file = File::options().write(true).create_new(true).mode(0o600).open(path);
            file.unwrap().write_all(content).unwrap();
        }
    }

    async fn write_and_archive(&self, store: &Arc<dyn Store>, directory: &Path) {
        self.append(&**store, &[0..600, 600..780]).await;
        assert_eq!(store.retention().pack(NOW).await, Ok(4));
        for (log, end) in [(OWN, 256), (OWN, 780), (OLD, 276)] {
            index(&**store, log, end).await;
        }
        for (log, size) in [(OWN, 600), (OWN, 780), (OLD, 266)] {
            self.anchor(&**store, log, size).await;
        }
        let beginnings = json!({ (STREAM): { (OWN.to_string()): 700, (OLD.to_string()): 260 } });
        write_note(&**store, NoteKind::Streams.name(), 1, &beginnings).await;
        for name in [NoteKind::Holds.name(), NoteKind::LogList.name()] {
            write_note(&**store, name, 1, &json!({})).await;
        }
        for (log, next) in [(OWN, 700), (OLD, 260)] {
            assert!(store.move_stream(STREAM, None, StreamPosition::new(log, next)).await.unwrap());
        }
        fs::create_dir(directory.join(ARCHIVE)).unwrap();
        let heads = ARCHIVED.map(|(log, size)| (log, Head::from(self.tree(log, size).unwrap())));
        let archiver = archiver(store, Arc::new(BTreeMap::from(heads)), directory);
        Box::pin(archiver.archive_once(&archiver.archives[0])).await.unwrap();
    }

    async fn write_and_delete(&self, store: &dyn Store) {
        self.append(store, &[780..790, 790..800, 800..805]).await;
        for (log, size) in ANCHORED {
            self.anchor(store, log, size).await;
        }
        assert!(store.move_stream(STREAM, Some(700), StreamPosition::new(OWN, 740)).await.unwrap());
        for name in [NoteKind::Holds.name(), NoteKind::LogList.name()] {
            write_note(store, name, 2, &json!({})).await;
        }
        let rules = Retention {
            now: NOW,
            personal: PERSONAL,
            requests: REQUESTS,
            changes: CHANGES,
            minimum: None,
            holds: LegalHolds { revision: 2, ..LegalHolds::default() },
            ..Retention::default()
        };
        for (log, index) in [(OWN, 0), (OWN, 1), (OLD, 0)] {
            let root = store.tile(log, index).await.unwrap().content.root().unwrap();
            let tile = ProvenTile { first: RecordId { log, seq: index * TILE_WIDTH }, root };
            store.retention().delete_records(tile, &due(log), &rules).await.unwrap();
        }
        assert!(store.retention().erase_expired(&rules).await.unwrap() > 0);
    }

    async fn append(&self, store: &dyn Store, batches: &[Range<u64>]) {
        let log = store.log();
        for batch in batches {
            let item = |seq| AppendItem {
                record: self.record(log, seq).cloned(),
                recorded_at: at(seq),
                ..AppendItem::default()
            };
            let base = self.tree(log, batch.start).unwrap();
            store.append(base, batch.clone().map(item).collect()).await.unwrap();
        }
    }

    /// Saves the rows that an anchor leaves.
    async fn anchor(&self, store: &dyn Store, log: LogId, size: u64) {
        let tree = self.tree(log, size).unwrap();
        store.keep_audit_edge(StoredEdge::new(log, tree.clone()), 0).await.unwrap();
        store.keep_final_head_of(log, checkpoint(log, Head::from(tree)), NOW).await.unwrap();
    }
}

/// Adds a run to the index of persons.
async fn index(store: &dyn Store, log: LogId, end: u64) {
    let rules = IndexRules { now: NOW, keep: PERSONAL, review: None };
    let step =
        store.retention().index_step(RecordId { log, seq: 0 }, end, &rules, &persons()).await;
    assert!(matches!(step, Ok(IndexStep::Next(_))), "{step:?}");
}

/// Returns the time of a record.
pub(super) const fn at(seq: u64) -> UnixTime {
    UnixTime::from_seconds(1_800_000_000 + 10 * seq)
}

pub(super) fn region() -> RegionId {
    RegionId::new("eu").unwrap()
}

pub(super) fn binding(log: LogId) -> Binding {
    Binding::for_node(region(), log)
}

pub(super) fn personal_keys() -> PersonalKeys {
    PersonalKeys::only(ReaderKey::new(&[2; 32]))
}

pub(super) fn persons() -> PersonalReader {
    PersonalReader::new(personal_keys())
}

/// Returns whether a record is a `node_started`, which the periods keep.
pub(super) fn is_change(log: LogId, seq: u64) -> bool {
    if log == OLD { seq % 16 == 5 } else { (400..800).contains(&seq) && seq % 64 == 5 }
}

/// Returns whether the region has deleted a record on time. All of these are tokens.
pub(super) fn is_due(log: LogId, seq: u64) -> bool {
    (log == OWN && seq < 400) || (log == OLD && seq < TILE_WIDTH && !is_change(log, seq))
}

fn due(log: LogId) -> RangeSet<u64> {
    (0..400).filter(|seq| is_due(log, *seq)).map(|seq| seq..seq + 1).collect()
}

pub(super) fn token(at: UnixTime, client: &str) -> Vec<u8> {
    let at = at.seconds();
    format!(r#"{{"at":{at},"event":"token_authorized","client":"{client}","kid":"{KID}"}}"#).into()
}

/// Returns the personal part of a record that has one.
pub(super) fn personal_part(seq: u64) -> Value {
    let subject = format!("user-{}", seq % 3);
    json!({ "issuer": ISSUER, "subject": subject, "regional_subject": seq.to_string() })
}

fn record(log: LogId, seq: u64) -> SealedRecord {
    let encode = |event| AuditRecord::new(at(seq), None, event).to_json().unwrap();
    let pruning = |of: LogId| {
        encode(Event::RecordsPruned(Pruning {
            of_log: of.to_string(),
            records: due(of).into_iter().collect(),
            requests_before: NOW.minus(REQUESTS),
            changes_before: NOW.minus(CHANGES),
        }))
    };
    let json = match seq {
        770 => {
            let end = LogEnd { records: 276, until: at(280), lost_from: None };
            let logs = [(OLD, Some(end)), (OWN, None)];
            let logs = logs.map(|(log, ended)| RegionLog { log: log.to_string(), ended }).into();
            encode(Event::Heartbeat(Heartbeat { known_at: at(seq), logs, guarantees: Vec::new() }))
        }
        790 => pruning(OWN),
        791 => pruning(OLD),
        _ if is_change(log, seq) => {
            format!(r#"{{"at":{},"event":"node_started"}}"#, at(seq).seconds()).into()
        }
        _ => token(at(seq), "web"),
    };
    let salt = |purpose: &str| sha256(format!("{purpose} {log} {seq}").as_bytes());
    let salts = Salts { record: salt("record"), personal: salt("personal") };
    let personal = seq.is_multiple_of(4).then(|| {
        let part = personal_part(seq).to_string();
        let nonce = *salts.personal.first_chunk().unwrap();
        personal_keys().seal_stored(&salts.record, nonce, part.as_bytes()).unwrap()
    });
    seal(json, personal, &salts)
}

async fn write_note(store: &dyn Store, name: &[u8], revision: u64, value: &Value) {
    let note = NoteRow { name: name.to_vec(), revision, value: value.to_string().into() };
    assert!(store.replace_note(note, revision - 1).await.unwrap());
}

fn origin(log: LogId) -> String {
    format!("exequatur/0/1/{}", log.0)
}

/// Returns the key of a log, its id, and its public key with the algorithm (C2SP signed-note).
fn log_key(log: LogId) -> (Ed25519KeyPair, Vec<u8>, Vec<u8>) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[3; 32]).unwrap();
    let mut public = vec![1];
    public.extend_from_slice(pair.public_key().as_ref());
    let id = sha256(&[origin(log).as_bytes(), b"\n", &public].concat())[..4].to_vec();
    (pair, id, public)
}

pub(super) fn key_list() -> KeyList {
    let row = |log: LogId| {
        let (_, id, public) = log_key(log);
        KeyRow {
            region: region().to_string(),
            log: Some(log.to_string()),
            key: format!("{}+{}+{}", origin(log), hex::encode(id), base64_padded(&public)),
            anchored: None,
            began_after: None,
        }
    };
    KeyList { keys: vec![row(OLD), row(OWN)], ..KeyList::default() }
}

pub(super) fn checkpoint_body(log: LogId, head: Head) -> String {
    format!("{}\n{}\n{}\n", origin(log), head.size, base64_padded(&head.root))
}

pub(super) fn checkpoint(log: LogId, head: Head) -> FinalHead {
    let body = checkpoint_body(log, head);
    let (pair, mut signature, _) = log_key(log);
    signature.extend_from_slice(pair.sign(body.as_bytes()).as_ref());
    let note = format!("{body}\n\u{2014} {} {}\n", origin(log), base64_padded(&signature));
    FinalHead { size: head.size, anchored_at: NOW, note }
}

pub(super) fn archiver(
    store: &Arc<dyn Store>,
    heads: Arc<dyn TrustedHeads>,
    directory: &Path,
) -> Archiver {
    let archive = AuditArchive {
        withheld: [].into(),
        name: ARCHIVE.to_owned(),
        to: ArchiveTarget::Folder(ARCHIVE.to_owned()),
        jurisdiction: Jurisdiction::new("EU").unwrap(),
        content: ArchiveContent::Records,
        legal_basis: None,
        every: Ttl::from_seconds(300),
    };
    Archiver {
        archives: vec![archive],
        store: Arc::clone(store),
        region: region(),
        directory: directory.to_owned(),
        secrets: directory.to_owned(),
        public_files: [].into(),
        proxy: None,
        clock: Arc::new(StoppedClock),
        heads,
        keys: Box::new(|| Box::pin(async { Ok(key_list()) })),
    }
}

/// Returns the files below a folder, by their relative paths.
pub(super) fn read_files(root: &Path) -> Files {
    let mut files = Files::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
                files.insert(name, fs::read(&path).unwrap());
            }
        }
    }
    files
}
