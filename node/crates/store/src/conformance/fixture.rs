//! A separate database for each test, and items to save in it.

use std::{fmt::Write as _, ops::Range, str::FromStr, sync::Arc};

use exequatur_audit::{Frontier, PersonDigest, PersonalPart, Retention, Salts, seal};
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_ledger::{
    FinalHead, login_key,
    trailer::{SubjectDigest, Trailer},
};
use exequatur_platform::entropy::{SystemEntropy, draw};
use exequatur_verify::jose::base64_padded;
use sqlx::{
    AssertSqlSafe, Connection, PgConnection, SqliteConnection, postgres::PgConnectOptions,
    sqlite::SqliteConnectOptions,
};
use tempfile::TempDir;
use zeroize::Zeroizing;

use crate::{
    AppendItem, AppendOutcome, Binding, ClaimStage, IssuedToken, LiveTokenKey, Location, LogClaim,
    LogId, LoginFiles, NoteRow, NoteStore, OpenError, OpenMode, PersonIndex, ReplayEntry, RowKey,
    RowMac, Store, StoreError, StoredToken, create, open,
};

/// The environment variable with the URL of the server on which tests create databases. The URL has
/// no password.
const POSTGRES_URL: &str = "EXEQUATUR_TEST_POSTGRES_URL";

/// The digest of the person in [`issuing`].
pub(super) const PERSON: FixedBytes<16> = FixedBytes([1; 16]);

/// An HMAC that the database saves as it is.
pub(super) const MAC: RowMac = RowMac([3; 16]);

pub(super) struct Fixture {
    pub(super) location: Location,
    /// Keeps the directory of a database file until the test ends.
    _directory: Option<TempDir>,
    /// The URL of the server and the name of the database to drop.
    server: Option<(String, String)>,
}

impl Fixture {
    pub(super) fn sqlite() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("region.db");
        Self { location: Location::Sqlite { path }, _directory: Some(directory), server: None }
    }

    #[expect(clippy::disallowed_methods, reason = "`make test` sets the server's URL")]
    pub(super) async fn postgres() -> Self {
        let Ok(server) = std::env::var(POSTGRES_URL) else {
            panic!(
                "{POSTGRES_URL} is not set: run `make test`, which starts a PostgreSQL server, or \
                 set it to the URL of a server on which databases may be made"
            );
        };
        let id = u64::from_be_bytes(draw(&SystemEntropy::default()).unwrap());
        let name = format!("exequatur_test_{id:016x}");
        let mut admin = PgConnection::connect(&server).await.unwrap();
        let statement = format!("CREATE DATABASE {name}");
        sqlx::query(AssertSqlSafe(statement)).execute(&mut admin).await.unwrap();
        let url = with_database(&server, &name);
        Self {
            location: Location::Postgres { url, files: LoginFiles::default() },
            _directory: None,
            server: Some((server, name)),
        }
    }

    /// Runs a test and drops its database.
    pub(super) async fn run(self, test: impl AsyncFnOnce(&Self)) {
        test(&self).await;
        if let Some((server, name)) = self.server {
            let mut admin = PgConnection::connect(&server).await.unwrap();
            let statement = format!("DROP DATABASE {name} WITH (FORCE)");
            sqlx::query(AssertSqlSafe(statement)).execute(&mut admin).await.unwrap();
        }
    }

    pub(super) async fn create(&self) -> Result<(), OpenError> {
        create(&self.location, &binding("eu-central", 1)).await
    }

    pub(super) async fn open(&self) -> Result<Arc<dyn Store>, OpenError> {
        open(&self.location, &binding("eu-central", 1), OpenMode::Write).await.map(with_key)
    }

    pub(super) async fn created(&self) -> Arc<dyn Store> {
        self.create().await.unwrap();
        self.open().await.unwrap()
    }

    /// Opens the database for reading, as another process that has read nothing yet.
    pub(super) async fn reader(&self) -> Arc<dyn Store> {
        open(&self.location, &binding("eu-central", 1), OpenMode::Read).await.map(with_key).unwrap()
    }

    /// Replaces a column of the segment that begins with a record.
    pub(super) async fn set_column(&self, first_seq: u64, column: &str, value: &[u8]) {
        let mut literal = if self.server.is_some() { "'\\x" } else { "x'" }.to_owned();
        value.iter().for_each(|byte| write!(literal, "{byte:02x}").unwrap());
        let update =
            format!("UPDATE audit_segment SET {column} = {literal}' WHERE first_seq = {first_seq}");
        assert_eq!(self.execute(&update).await, 1);
    }

    /// Executes a statement without using the store.
    pub(super) async fn execute(&self, statement: &str) -> u64 {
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
    pub(super) async fn texts(&self, query: &str) -> Vec<String> {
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

pub(super) fn live_token_key() -> LiveTokenKey {
    RowKey::new(&[1; 32]).live_token_key().unwrap()
}

/// Lets a store save and read issued tokens.
pub(super) fn with_key(store: Arc<dyn Store>) -> Arc<dyn Store> {
    store.set_live_token_key(live_token_key());
    store
}

pub(super) fn binding(region: &str, log: u64) -> Binding {
    Binding::for_node(RegionId::new(region).unwrap(), LogId(log))
}

pub(super) const fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

/// Returns a record with a personal part, recorded at second 1,000 plus `n`.
pub(super) fn item(n: u32) -> AppendItem {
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
pub(super) struct Persons;

pub(super) const fn person(n: u8) -> PersonDigest {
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
pub(super) fn final_head(log: LogId, tree: &Frontier) -> FinalHead {
    let note = format!("test/1/{}\n{}\n{}\n", log.0, tree.size(), base64_padded(&tree.root()));
    FinalHead { size: tree.size(), anchored_at: at(0), note }
}

/// Erases the personal parts from before a second, and returns their number.
pub(super) async fn erase_before(store: &dyn Store, second: u64) -> u64 {
    let rules = Retention { now: at(second), ..Retention::default() };
    store.retention().erase_expired(&rules).await.unwrap()
}

/// Returns the outcome of an item with a replay entry that exists already.
pub(super) const fn replayed(key: u8) -> AppendOutcome {
    AppendOutcome::Replayed { key: [key; 32] }
}

/// Returns the record of [`item`] with replay entries that expire at second 500.
pub(super) fn once(n: u32, keys: &[u8]) -> AppendItem {
    let replay = |key: &u8| ReplayEntry { key: [*key; 32], expires_at: at(500) };
    AppendItem { replays: keys.iter().map(replay).collect(), ..item(n) }
}

/// Returns the record of [`item`] with stored token data of 40 bytes that expires at second 500.
pub(super) fn storing(n: u8) -> AppendItem {
    let token = StoredToken { id: [n; 32], expires_at: at(500), sealed: vec![n; 40] };
    AppendItem { stored_tokens: vec![token], ..item(n.into()) }
}

/// Returns the record of [`item`] with a token of [`PERSON`] that has the index `n`. A hundred tokens
/// expire in each second from 500 on.
pub(super) fn issuing(n: u32) -> AppendItem {
    let subject = Some(SubjectDigest::from_fixed(PERSON));
    let trailer = Trailer { subject, ..Trailer::default() }.to_bytes();
    let list_id = u64::MAX - u64::from(n % 3);
    let expires_at = at(500 + u64::from(n / 100));
    let issued =
        IssuedToken { list_id, index: n, expires_at, trailer, kid: None, abroad: false, mac: MAC };
    AppendItem { issued: Some(issued), ..item(n) }
}

/// Returns the indexes of the first page of the tokens of [`PERSON`], in ascending order.
pub(super) async fn indexes_found(store: &dyn Store) -> Vec<u32> {
    let found = store.issued_with(vec![login_key(&PERSON)], None, at(0)).await.unwrap();
    let mut indexes: Vec<u32> = found.iter().map(|token| token.index).collect();
    indexes.sort_unstable();
    indexes
}

/// Returns the data of [`storing`] at a second, looked up together with data that does not exist.
pub(super) async fn stored(store: &dyn Store, n: u8, second: u64) -> Option<Vec<u8>> {
    let found =
        store.stored_tokens(vec![[0; 32], [n; 32], [u8::MAX; 32]], at(second)).await.unwrap();
    assert!(found.keys().all(|id| *id == [n; 32]));
    found.get(&[n; 32]).cloned()
}

/// Appends a batch to the stored log.
pub(super) async fn append(store: &dyn Store, batch: Vec<AppendItem>) -> Vec<AppendOutcome> {
    let base = store.audit_tail().await.unwrap();
    store.append(&base, batch).await.unwrap().outcomes
}

/// Appends the items of [`issuing`], in batches that end at multiples of 50.
pub(super) async fn fill(store: &dyn Store, numbers: Range<u32>) {
    for batch in numbers.collect::<Vec<_>>().chunk_by(|_, next| !next.is_multiple_of(50)) {
        append(store, batch.iter().copied().map(issuing).collect()).await;
    }
}

/// Claims the store's log, as a writer does after a failure.
pub(super) async fn claim(store: &dyn Store) -> Frontier {
    let log = store.log();
    let server = store.log_state().await.unwrap().server;
    let claim = LogClaim { log, predecessor: None, mac: MAC, server, stage: ClaimStage::Repairing };
    store.claim_log(claim).await.unwrap()
}

/// Makes the store write a new log that continues its present one.
pub(super) async fn continue_log(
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

pub(super) async fn empty_tail(store: &dyn Store) -> bool {
    store.audit_tail().await.unwrap() == Frontier::empty()
}

fn with_database(server: &str, name: &str) -> String {
    let (base, query) = server.split_once('?').unwrap_or((server, ""));
    let (scheme, rest) = base.split_once("://").unwrap();
    let authority = rest.split('/').next().unwrap();
    format!("{scheme}://{authority}/{name}?{query}")
}

/// Saves a note in place of the revision before it. Returns false if the database has another one.
pub(super) async fn write_note(store: &dyn NoteStore, note: NoteRow) -> bool {
    let before = note.revision - 1;
    store.replace_note(note, before).await.unwrap()
}
