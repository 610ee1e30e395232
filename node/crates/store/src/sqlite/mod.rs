//! The region's database in one SQLite file: a write-ahead log, a disk sync for every commit, one
//! connection for writing and several for reading.
//!
//! Write transactions start with `BEGIN IMMEDIATE`, because a read transaction that starts to write
//! would fail at once instead of waiting. A lock on a separate file prevents a second process from
//! writing.

mod append;
mod chunk;
mod copy;
mod open;
mod truncate;

use std::{
    path::PathBuf,
    sync::atomic::{AtomicI64, Ordering},
};

use exequatur_audit::Frontier;
use sqlx::{
    AssertSqlSafe, Connection, FromRow, SqlSafeStr, Sqlite, SqliteConnection, SqlitePool,
    error::DatabaseError, pool::PoolConnection, sqlite::SqliteRow,
};

use super::{
    AppendItem, AppendResult, OUTBOX_PAGE, OpenMode, OutboxKey, OutboxMoment, OutboxState,
    Restoration, RestoreOutcome, ServerIdentity, StoreError,
    backend::{Backend, Columns, Value, query},
    column::{self, ChangeCursor, ChangedColumns},
    error::without_code,
    live::LiveTokens,
    logs::OwnLog,
    segment::{Change, DELETE_SEGMENTS, INSERT_TILE, PackedTile},
};

pub use copy::{Installation, SqliteImage, SqliteSnapshot};
pub(super) use open::{
    add_secrets, check_free, create, newest_secrets, open, registered, save_note,
};

/// A region's database in an SQLite file.
pub(super) struct SqliteStore {
    path: PathBuf,
    writer: SqlitePool,
    readers: SqlitePool,
    own: OwnLog,
    /// The number of the last change of the outbox.
    changes: AtomicI64,
    live: LiveTokens,
    statements: append::Statements,
    /// Locks the database until the store is dropped; `None` for a reader.
    _lock: Option<open::FileLock>,
}

/// Selects rows of the outbox in the order of their changes.
const CHANGED: &str = "SELECT changed, receipt, position, revocation, mac, state, \
     decided_at, lease_holder FROM outbox WHERE (changed, receipt, position) > ($1, $2, $3) \
     ORDER BY changed, receipt, position LIMIT $4";

impl SqliteStore {
    /// Returns the connection for writing, which sees everything that was saved.
    pub(super) const fn pool(&self) -> &SqlitePool {
        &self.writer
    }

    /// Returns the number for the changes of a transaction, which must have begun. Transactions run
    /// one after the other, so their numbers have the order of their commits.
    fn next_change(&self) -> i64 {
        self.changes.fetch_add(1, Ordering::Relaxed).saturating_add(1)
    }
}

impl Backend for SqliteStore {
    const SKIP_LOCKED: &'static str = "";
    const IS_SHARED: bool = false;
    const STARTED: &'static str = "0";
    const MOMENT: &'static str = "SELECT CAST(coalesce(max(changed), 0) AS TEXT) FROM outbox";
    const NEWS: &'static str = "SELECT audit_log.log, first_seq, tip, live_until, live \
         FROM audit_log CROSS JOIN audit_segment ON audit_segment.rowid IN (SELECT rowid \
         FROM audit_segment news WHERE news.log = audit_log.log AND news.first_seq >= \
         coalesce(CAST($1 AS TEXT) ->> ('$.\"' || audit_log.log || '\"'), 0) \
         AND news.first_seq < audit_log.size ORDER BY news.first_seq LIMIT $2)";

    fn live(&self) -> &LiveTokens {
        &self.live
    }

    fn own(&self) -> &OwnLog {
        &self.own
    }

    fn remove_abandoned_copies(&self) {
        copy::remove_abandoned_snapshot(&self.path);
    }

    async fn truncate_log(&self) -> Result<(), StoreError> {
        truncate::truncate_log(&self.path, &self.writer).await
    }

    async fn server(&self) -> Result<ServerIdentity, StoreError> {
        Ok(ServerIdentity::default())
    }

    async fn rows<C: Columns>(
        &self,
        access: OpenMode,
        text: impl SqlSafeStr + Send,
        values: Vec<Value>,
    ) -> Result<Vec<C>, StoreError> {
        let pool = match access {
            OpenMode::Read => &self.readers,
            OpenMode::Write => &self.writer,
        };
        self.guard(async {
            let query = query::<Sqlite>(text, values);
            let query = query.try_map(|row: SqliteRow| FromRow::from_row(&row));
            query.fetch_all(pool).await.map_err(classify)
        })
        .await
    }

    async fn change(
        &self,
        text: impl SqlSafeStr + Send,
        values: Vec<Value>,
    ) -> Result<u64, StoreError> {
        self.guard(async {
            let done = query::<Sqlite>(text, values).execute(&self.writer).await;
            Ok(done.map_err(classify)?.rows_affected())
        })
        .await
    }

    async fn save(
        &self,
        base: &Frontier,
        batch: Vec<AppendItem>,
    ) -> Result<AppendResult, StoreError> {
        self.append_batch(base, batch).await
    }

    /// A file loses no commit while its writer runs. So the items are new ones, such as the first
    /// record of a log.
    async fn save_again(&self, restoration: Restoration) -> Result<RestoreOutcome, StoreError> {
        let appended = self.append_batch(&restoration.base, restoration.items).await?;
        Ok(RestoreOutcome::Saved(appended.frontier))
    }

    async fn changed(
        &self,
        since: &OutboxMoment,
        after: Option<ChangeCursor>,
    ) -> Result<Vec<ChangedColumns>, StoreError> {
        let seen: i64 = since.0.parse().unwrap_or_default();
        let (changed, receipt, position) =
            column::from_change_cursor(after, seen.saturating_add(1));
        let values = vec![
            Value::Number(changed),
            Value::Bytes(receipt),
            Value::Number(position),
            Value::Number(OUTBOX_PAGE.into()),
        ];
        self.rows(OpenMode::Read, CHANGED, values).await
    }

    async fn settle(&self, settled: Vec<(OutboxKey, OutboxState)>) -> Result<(), StoreError> {
        let mut connection = self.writer.acquire().await.map_err(classify)?;
        let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(classify)?;
        let change = self.next_change();
        let pieces = self.statements.settle.pieces(settled.len());
        let mut rows = settled.into_iter();
        for (size, text) in pieces {
            let mut query = sqlx::query(AssertSqlSafe(text));
            for (key, state) in rows.by_ref().take(size) {
                let (state, index) = state.columns();
                query = query
                    .bind(key.receipt.to_vec())
                    .bind(key.position)
                    .bind(state)
                    .bind(index.map(column::from_seq))
                    .bind(change);
            }
            query.execute(&mut *tx).await.map_err(classify)?;
        }
        tx.commit().await.map_err(classify)
    }

    async fn reopen(&self, epoch: u32, index: u64) -> Result<u32, StoreError> {
        let mut connection = self.writer.acquire().await.map_err(classify)?;
        let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(classify)?;
        let begun = sqlx::query("UPDATE region SET epoch = ?1 WHERE epoch < ?1")
            .bind(i64::from(epoch))
            .execute(&mut *tx)
            .await
            .map_err(classify)?;
        // Only the call that raises the epoch reopens rows, so a repeated call does not send
        // decided revocations again.
        if begun.rows_affected() == 1 {
            sqlx::query(
                // The leases have ended long ago, in the order in which the rows were created.
                "UPDATE outbox SET state = 0, decided_at = NULL, \
                 lease_until = created_at - 1000000000000, changed = ?1 \
                 WHERE state <> 0 AND decided_at > ?2",
            )
            .bind(self.next_change())
            .bind(column::from_seq(index))
            .execute(&mut *tx)
            .await
            .map_err(classify)?;
        }
        let latest = sqlx::query_scalar("SELECT epoch FROM region").fetch_one(&mut *tx).await;
        let latest: i64 = latest.map_err(classify)?;
        tx.commit().await.map_err(classify)?;
        Ok(u32::try_from(latest).unwrap_or(u32::MAX))
    }

    async fn replace_segments(&self, tile: PackedTile) -> Result<bool, StoreError> {
        let mut connection = self.writer.acquire().await.map_err(classify)?;
        let result = replace_on(&mut connection, tile).await.map_err(classify);
        close_after_failure(connection, result).await
    }

    async fn change_together(&self, changes: Vec<Change>) -> Result<bool, StoreError> {
        let mut connection = self.writer.acquire().await.map_err(classify)?;
        let result = change_on(&mut connection, changes).await.map_err(classify);
        close_after_failure(connection, result).await
    }

    async fn close_connections(&self) {
        self.readers.close().await;
        self.writer.close().await;
    }
}

async fn change_on(connection: &mut SqliteConnection, changes: Vec<Change>) -> sqlx::Result<bool> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await?;
    for Change { text, values, is_required } in changes {
        let done = query::<Sqlite>(AssertSqlSafe(text), values).execute(&mut *tx).await?;
        if done.rows_affected() == 0 && is_required {
            tx.rollback().await?;
            return Ok(false);
        }
    }
    tx.commit().await?;
    Ok(true)
}

async fn replace_on(connection: &mut SqliteConnection, tile: PackedTile) -> sqlx::Result<bool> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await?;
    let delete = query::<Sqlite>(DELETE_SEGMENTS, tile.place);
    let delete = delete.try_map(|row: SqliteRow| FromRow::from_row(&row));
    let mut deleted: Vec<(i64, i64, i64)> = delete.fetch_all(&mut *tx).await?;
    deleted.sort_unstable();
    let insert = query::<Sqlite>(INSERT_TILE, tile.row);
    // Other revisions mean that a segment was rewritten since it was read. The tile would then
    // bring back erased personal parts.
    let is_packed =
        deleted == tile.segments && insert.execute(&mut *tx).await?.rows_affected() == 1;
    if is_packed { tx.commit().await } else { tx.rollback().await }?;
    Ok(is_packed)
}

/// Passes on the result of a transaction. On a full disk, SQLite rolls back by itself, but the driver
/// still counts an open transaction. Only a new connection is certain to be in a clean state.
async fn close_after_failure<T>(
    connection: PoolConnection<Sqlite>,
    result: Result<T, StoreError>,
) -> Result<T, StoreError> {
    if !matches!(result, Ok(_) | Err(StoreError::Behind | StoreError::Fenced)) {
        drop(connection.close().await);
    }
    result
}

/// Returns the error for one of SQLite's result codes. The low byte of an extended code is the
/// primary code.
#[expect(clippy::needless_pass_by_value, reason = "the shape that map_err wants")]
fn classify(error: sqlx::Error) -> StoreError {
    const FSYNC: u32 = 1_034;
    const DIR_FSYNC: u32 = 1_290;
    let Some(code) = error.as_database_error().and_then(DatabaseError::code) else {
        return without_code(&error);
    };
    let code = code.into_owned();
    let extended: u32 = code.parse().unwrap_or_default();
    match (extended, extended & 0xff) {
        (FSYNC | DIR_FSYNC, _) => StoreError::NotDurable { code },
        (_, 13) => StoreError::Full,
        (_, 11) => StoreError::damaged("SQLite reports a malformed file"),
        (_, 26) => StoreError::damaged("the file is not an SQLite database"),
        // Busy, locked, out of memory, read-only, interrupted, I/O error, cannot open.
        (_, 5..=10 | 14) => StoreError::Unavailable { code },
        // This code stands for every fault of a statement. Its messages name tables and columns, and no values.
        (_, 1) => {
            let reason = error.as_database_error().map_or("", DatabaseError::message);
            StoreError::Refused { code: format!("{code}: {reason}") }
        }
        _ => StoreError::Refused { code },
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};
    use exequatur_core::{region::RegionId, time::UnixTime};

    use super::*;
    use crate::{
        AppendOutcome, Binding, Store,
        segment::{DUE, DUE_TILES, Parts, select_due, select_page},
    };

    /// Creates a new database and returns it with its directory.
    pub(super) async fn new_database() -> (tempfile::TempDir, SqliteStore) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("region.db");
        let region = RegionId::new("eu-central").unwrap();
        let binding = Binding::for_node(region, crate::LogId(1));
        create(&path, &binding).await.unwrap();
        let store = open(&path, &binding, OpenMode::Write).await.unwrap();
        (directory, store)
    }

    #[tokio::test]
    async fn a_missing_table_is_named() {
        let pool = SqlitePool::connect("sqlite::memory:").await.unwrap();
        let error = sqlx::query("SELECT 1 FROM audit_segment").execute(&pool).await;
        let said = classify(error.unwrap_err()).to_string();
        assert!(said.contains("no such table: audit_segment") && said.contains("backup"), "{said}");
    }

    fn large(n: u8) -> AppendItem {
        let salts = Salts { record: [n; 32], personal: [n; 32] };
        AppendItem {
            record: Some(seal(vec![n; 20_000], None, &salts)),
            recorded_at: UnixTime::from_seconds(1),
            ..AppendItem::default()
        }
    }

    #[tokio::test]
    async fn a_full_database_saves_nothing_and_recovers_when_there_is_space() {
        let (_directory, store) = new_database().await;
        let limit = |pages: &'static str| sqlx::query(pages).execute(&store.writer);
        limit("PRAGMA max_page_count = 52").await.unwrap();

        let mut saved = 0;
        let base = loop {
            let base = store.audit_tail().await.unwrap();
            match store.append(&base, vec![large(1)]).await {
                Ok(_) => saved += 1,
                Err(error) => {
                    assert_eq!(error, StoreError::Full);
                    break base;
                }
            }
        };
        assert!(saved > 0);
        // The limit applies to one connection, and a failed append closes its connection.
        assert_eq!(store.audit_tail().await.unwrap(), base);
        assert_eq!(store.audit_page(saved, 10).await.unwrap(), []);
        limit("PRAGMA max_page_count = 52").await.unwrap();
        assert_eq!(store.append(&base, vec![large(2)]).await.unwrap_err(), StoreError::Full);

        // An empty append must fail too while the database is full.
        limit("PRAGMA max_page_count = 52").await.unwrap();
        assert_eq!(store.append(&base, Vec::new()).await.unwrap_err(), StoreError::Full);

        store.append(&base, Vec::new()).await.unwrap();
        let appended = store.append(&base, vec![large(3)]).await.unwrap();
        assert_eq!(appended.outcomes, [AppendOutcome::Saved { seq: saved }]);
    }

    #[tokio::test]
    async fn saves_are_synced_and_erased_data_overwritten() {
        let (_directory, store) = new_database().await;
        let pragma = async |query: &'static str| {
            sqlx::query_scalar::<_, i64>(query).fetch_one(&store.writer).await.unwrap()
        };
        assert_eq!(pragma("PRAGMA synchronous").await, 2);
        assert_eq!(pragma("PRAGMA secure_delete").await, 1);
        let mode: String =
            sqlx::query_scalar("PRAGMA journal_mode").fetch_one(&store.writer).await.unwrap();
        assert_eq!(mode, "wal");
    }

    /// `VACUUM INTO` writes a backup without a write-ahead log.
    #[tokio::test]
    async fn a_backup_in_another_journal_mode_can_be_read() {
        let (directory, store) = new_database().await;
        let copy = directory.path().join("copy.db");
        let make = AssertSqlSafe(format!("VACUUM INTO '{}'", copy.display()));
        sqlx::query(make).execute(&store.writer).await.unwrap();
        let binding = Binding::for_node(RegionId::new("eu-central").unwrap(), crate::LogId(1));
        open(&copy, &binding, OpenMode::Read).await.unwrap();
    }

    /// The cost of a batch must depend on its size only, not on the size of the database.
    #[tokio::test]
    async fn batch_statements_use_no_table_scan() {
        let (_directory, store) = new_database().await;
        let tables: Vec<String> =
            sqlx::query_scalar("SELECT name FROM sqlite_schema WHERE type = 'table'")
                .fetch_all(&store.writer)
                .await
                .unwrap();
        assert!(tables.iter().any(|table| table == "outbox"));
        let [(_, segments), (_, tiles)] = select_due();
        let built = [select_page(Parts::All), segments, tiles];
        let fixed =
            [CHANGED, SqliteStore::MOMENT, SqliteStore::NEWS, DUE, DUE_TILES, DELETE_SEGMENTS];
        for text in store.statements.texts().chain(fixed).chain(built.iter().map(String::as_str)) {
            let explained = AssertSqlSafe(format!("EXPLAIN QUERY PLAN {text}"));
            let steps: Vec<(i64, i64, i64, String)> =
                sqlx::query_as(explained).fetch_all(&store.writer).await.unwrap();
            for (.., step) in steps {
                let scanned = step.strip_prefix("SCAN ").and_then(|rest| rest.split(' ').next());
                let scanned = scanned.filter(|name| tables.iter().any(|table| table == name));
                // This table has a row for each node.
                let scanned = scanned.filter(|name| *name != "audit_log");
                assert_eq!(scanned, None, "{step}: {text}");
            }
        }
    }
}
