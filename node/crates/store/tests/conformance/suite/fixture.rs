//! A separate database for each test, and items to save in it.

use std::{fmt::Write as _, ops::Range, str::FromStr, sync::Arc};

use exequatur_audit::{Frontier, PersonDigest, PersonalPart, Retention, Salts, seal};
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_ledger::{
    FinalHead, login_key,
    trailer::{SubjectDigest, Trailer},
};
use exequatur_platform::failpoints::fail::FailScenario;
use exequatur_store::{
    AppendItem, AppendOutcome, Binding, ClaimStage, IssuedToken, LiveTokenKey, Location, LogClaim,
    LogId, NoteRow, NoteStore, OpenError, OpenMode, PersonIndex, ReplayEntry, RowKey, RowMac,
    Store, StoreError, StoredToken, create, open,
};
use exequatur_verify::jose::base64_padded;
use sqlx::{
    AssertSqlSafe, Connection, PgConnection, SqliteConnection, postgres::PgConnectOptions,
    sqlite::SqliteConnectOptions,
};
use tempfile::TempDir;
use tokio::sync::RwLock;
use zeroize::Zeroizing;

/// Failpoints belong to the process, and `cargo test` runs tests as its threads. So a test that sets
/// one holds this lock alone, and the others share it.
static FAILPOINTS: RwLock<()> = RwLock::const_new(());

/// The digest of the person in [`issuing`].
pub(crate) const PERSON: FixedBytes<16> = FixedBytes([1; 16]);

/// An HMAC that the database saves as it is.
pub(crate) const MAC: RowMac = RowMac([3; 16]);

pub(crate) struct Fixture {
    pub(crate) location: Location,
    /// Keeps the directory of a database file until the test ends.
    pub(crate) _directory: Option<TempDir>,
    /// The URL of the server and the name of the database to drop.
    pub(crate) server: Option<(String, String)>,
}

impl Fixture {
    pub(crate) fn sqlite() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("region.db");
        Self { location: Location::Sqlite { path }, _directory: Some(directory), server: None }
    }

    /// Runs a test beside others, and drops its database.
    pub(crate) async fn run(self, test: impl AsyncFnOnce(&Self)) {
        let _shared = FAILPOINTS.read().await;
        test(&self).await;
        self.remove().await;
    }

    /// Runs a test that sets failpoints, and drops its database. The failpoints end with the test, also
    /// if it fails.
    pub(crate) async fn run_alone(self, test: impl AsyncFnOnce(&Self)) {
        let _alone = FAILPOINTS.write().await;
        let _scenario = FailScenario::setup();
        test(&self).await;
        self.remove().await;
    }

    async fn remove(self) {
        if let Some((server, name)) = self.server {
            let mut admin = PgConnection::connect(&server).await.unwrap();
            let statement = format!("DROP DATABASE {name} WITH (FORCE)");
            sqlx::query(AssertSqlSafe(statement)).execute(&mut admin).await.unwrap();
        }
    }

    pub(crate) async fn create(&self) -> Result<(), OpenError> {
        create(&self.location, &binding("eu-central", 1)).await
    }

    pub(crate) async fn open(&self) -> Result<Arc<dyn Store>, OpenError> {
        open(&self.location, &binding("eu-central", 1), OpenMode::Write).await.map(with_key)
    }

    pub(crate) async fn created(&self) -> Arc<dyn Store> {
        self.create().await.unwrap();
        self.open().await.unwrap()
    }

    /// Opens the database for reading, as another process that has read nothing yet.
    pub(crate) async fn reader(&self) -> Arc<dyn Store> {
        open(&self.location, &binding("eu-central", 1), OpenMode::Read).await.map(with_key).unwrap()
    }

    /// Replaces a column of the segment that begins with a record.
    pub(crate) async fn set_column(&self, first_seq: u64, column: &str, value: &[u8]) {
        let mut literal = if self.server.is_some() { "'\\x" } else { "x'" }.to_owned();
        value.iter().for_each(|byte| write!(literal, "{byte:02x}").unwrap());
        let update =
            format!("UPDATE audit_segment SET {column} = {literal}' WHERE first_seq = {first_seq}");
        assert_eq!(self.execute(&update).await, 1);
    }

    /// Executes a statement without using the store.
    pub(crate) async fn execute(&self, statement: &str) -> u64 {
        let statement = AssertSqlSafe(statement.to_owned());
        match &self.location {
            Location::Sqlite { path } => {
                let options = SqliteConnectOptions::new().filename(path);
                let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
                sqlx::query(statement).execute(&mut connection).await.unwrap().rows_affected()
            }
            Location::Postgres { url, .. } => {
                let mut connection = PgConnection::connect(url).await.unwrap();
                sqlx::query(statement).execute(&mut connection).await.unwrap().rows_affected()
            }
        }
    }

    /// Reads rows of text without using the store.
    pub(crate) async fn texts(&self, query: &str) -> Vec<String> {
        let query = AssertSqlSafe(query.to_owned());
        match &self.location {
            Location::Sqlite { path } => {
                let options = SqliteConnectOptions::new().filename(path);
                let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
                sqlx::query_scalar(query).fetch_all(&mut connection).await.unwrap()
            }
            Location::Postgres { url, .. } => {
                let options = PgConnectOptions::from_str(url).unwrap();
                let mut connection = PgConnection::connect_with(&options).await.unwrap();
                sqlx::query_scalar(query).fetch_all(&mut connection).await.unwrap()
            }
        }
    }
}

pub(crate) fn live_token_key() -> LiveTokenKey {
    RowKey::new(&[1; 32]).live_token_key().unwrap()
}

/// Lets a store save and read issued tokens.
pub(crate) fn with_key(store: Arc<dyn Store>) -> Arc<dyn Store> {
    store.set_live_token_key(live_token_key());
    store
}

pub(crate) fn binding(region: &str, log: u64) -> Binding {
    Binding::for_node(RegionId::new(region).unwrap(), LogId(log))
}

pub(crate) const fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

/// Returns a record with a personal part, recorded at second 1,000 plus `n`.
pub(crate) fn item(n: u32) -> AppendItem {
    let mut salts = Salts { record: [7; 32], personal: [9; 32] };
    salts.record[..4].copy_from_slice(&n.to_be_bytes());
    let record = format!(r#"{{"n":{n}}}"#).into_bytes();
    AppendItem {
        record: Some(seal(record, Some(format!("person {n}").into_bytes()), &salts)),
        recorded_at: at(1_000 + u64::from(n)),
        ..AppendItem::default()
    }
}

/// Reads the personal parts of [`item`]. The records whose numbers end with the same two digits are of
/// one person.
pub(crate) struct Persons;

pub(crate) const fn person(n: u8) -> PersonDigest {
    PersonDigest([n; 16])
}

impl PersonIndex for Persons {
    fn names(&self, _: &[u8; 32], part: &PersonalPart) -> Option<Vec<PersonDigest>> {
        let number: u32 =
            str::from_utf8(&part.bytes).ok()?.strip_prefix("person ")?.parse().ok()?;
        Some(vec![person((number % 100).try_into().ok()?)])
    }

    fn index_key(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new([5; 32])
    }
}

/// Returns the checkpoint of a tree, without signatures.
pub(crate) fn final_head(log: LogId, tree: &Frontier) -> FinalHead {
    let note = format!("test/1/{}\n{}\n{}\n", log.0, tree.size(), base64_padded(&tree.root()));
    FinalHead { size: tree.size(), anchored_at: at(0), note }
}

/// Erases the personal parts from before a second, and returns their number.
pub(crate) async fn erase_before(store: &dyn Store, second: u64) -> u64 {
    let rules = Retention { now: at(second), ..Retention::default() };
    store.retention().erase_expired(&rules).await.unwrap()
}

/// Returns the outcome of an item with a replay entry that exists already.
pub(crate) const fn replayed(key: u8) -> AppendOutcome {
    AppendOutcome::Replayed { key: [key; 32] }
}

/// Returns the record of [`item`] with replay entries that expire at second 500.
pub(crate) fn once(n: u32, keys: &[u8]) -> AppendItem {
    let replay = |key: &u8| ReplayEntry { key: [*key; 32], expires_at: at(500) };
    AppendItem { replays: keys.iter().map(replay).collect(), ..item(n) }
}

/// Returns the record of [`item`] with stored token data of 40 bytes that expires at second 500.
pub(crate) fn storing(n: u8) -> AppendItem {
    let token = StoredToken { id: [n; 32], expires_at: at(500), sealed: vec![n; 40] };
    AppendItem { stored_tokens: vec![token], ..item(n.into()) }
}

/// Returns the record of [`item`] with a token of [`PERSON`] that has the index `n`. A hundred tokens
/// expire in each second from 500 on.
pub(crate) fn issuing(n: u32) -> AppendItem {
    let subject = Some(SubjectDigest::from_fixed(PERSON));
    let trailer = Trailer { subject, ..Trailer::default() }.to_bytes();
    let list_id = u64::MAX - u64::from(n % 3);
    let expires_at = at(500 + u64::from(n / 100));
    let issued =
        IssuedToken { list_id, index: n, expires_at, trailer, kid: None, abroad: false, mac: MAC };
    AppendItem { issued: Some(issued), ..item(n) }
}

/// Returns the indexes of the first page of the tokens of [`PERSON`], in ascending order.
pub(crate) async fn indexes_found(store: &dyn Store) -> Vec<u32> {
    let found = store.issued_with(vec![login_key(&PERSON)], None, at(0)).await.unwrap();
    let mut indexes: Vec<u32> = found.iter().map(|token| token.index).collect();
    indexes.sort_unstable();
    indexes
}

/// Returns the data of [`storing`] at a second, looked up together with data that does not exist.
pub(crate) async fn stored(store: &dyn Store, n: u8, second: u64) -> Option<Vec<u8>> {
    let found =
        store.stored_tokens(vec![[0; 32], [n; 32], [u8::MAX; 32]], at(second)).await.unwrap();
    assert!(found.keys().all(|id| *id == [n; 32]));
    found.get(&[n; 32]).cloned()
}

/// Appends a batch to the stored log.
pub(crate) async fn append(store: &dyn Store, batch: Vec<AppendItem>) -> Vec<AppendOutcome> {
    let base = store.audit_tail().await.unwrap();
    store.append(&base, batch).await.unwrap().outcomes
}

/// Appends the items of [`issuing`], in batches that end at multiples of 50.
pub(crate) async fn fill(store: &dyn Store, numbers: Range<u32>) {
    for batch in numbers.collect::<Vec<_>>().chunk_by(|_, next| !next.is_multiple_of(50)) {
        append(store, batch.iter().copied().map(issuing).collect()).await;
    }
}

/// Claims the store's log, as a writer does after a failure.
pub(crate) async fn claim(store: &dyn Store) -> Frontier {
    let log = store.log();
    let server = store.log_state().await.unwrap().server;
    let claim = LogClaim { log, predecessor: None, mac: MAC, server, stage: ClaimStage::Repairing };
    store.claim_log(claim).await.unwrap()
}

/// Makes the store write a new log that continues its present one.
pub(crate) async fn continue_log(
    store: &dyn Store,
    next: u64,
    mac: RowMac,
) -> Result<Frontier, StoreError> {
    let server = store.log_state().await?.server;
    let predecessor = Some(store.log());
    store
        .claim_log(LogClaim {
            log: LogId(next),
            predecessor,
            mac,
            server,
            stage: ClaimStage::Confirmed,
        })
        .await
}

pub(crate) async fn empty_tail(store: &dyn Store) -> bool {
    store.audit_tail().await.unwrap() == Frontier::empty()
}

/// Saves a note in place of the revision before it. Returns false if the database has another one.
pub(crate) async fn write_note(store: &dyn NoteStore, note: NoteRow) -> bool {
    let before = note.revision - 1;
    store.replace_note(note, before).await.unwrap()
}
