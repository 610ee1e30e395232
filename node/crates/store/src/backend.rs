//! A database, with everything in which the two databases differ, and what their statements share.

use std::{panic::AssertUnwindSafe, sync::Arc};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_platform::failpoint;
use futures_util::future::{Future, FutureExt as _};
use sqlx::{
    AssertSqlSafe, Encode, FromRow, SqlSafeStr, Type, postgres::PgRow, query::Query,
    sqlite::SqliteRow,
};

use super::{
    AppendItem, AppendResult, LogId, MAINTENANCE_ROWS, OpenMode, OutboxKey, OutboxMoment,
    OutboxState, Restoration, RestoreOutcome, ServerIdentity, StoreError,
    column::{self, ChangeCursor, ChangedColumns},
    error::PANIC,
    live::LiveTokens,
    logs::OwnLog,
    segment::{Change, PackedTile},
};
use Value::{Bytes, Number, Optional, OptionalBytes};

/// The value of a placeholder in a statement.
#[derive(Clone)]
pub(super) enum Value {
    Number(i64),
    Optional(Option<i64>),
    Bytes(Vec<u8>),
    OptionalBytes(Option<Vec<u8>>),
}

/// Columns that both databases can return.
pub(super) trait Columns:
    for<'r> FromRow<'r, SqliteRow> + for<'r> FromRow<'r, PgRow> + Send + Unpin
{
}

impl<T> Columns for T where
    T: for<'r> FromRow<'r, SqliteRow> + for<'r> FromRow<'r, PgRow> + Send + Unpin
{
}

/// A database of a region.
pub(super) trait Backend: Send + Sync + 'static {
    /// The end of a query for rows that are about to be changed. With it, nodes that share the
    /// database never wait for each other's rows.
    const SKIP_LOCKED: &'static str;
    /// True if nodes can share the database.
    const IS_SHARED: bool;
    /// The expression for [`ServerIdentity::started`].
    const STARTED: &'static str;
    /// The query for the present moment of the outbox, as text.
    const MOMENT: &'static str;
    /// Selects `log`, `first_seq`, `tip`, `live_until` and `live` of at most `$2` segments of each
    /// log. `$1` is a JSON object with the least `first_seq` by log, which is 0 for other logs. A row
    /// beyond the end of its log is left out: a reader that had passed it would miss the next ones.
    const NEWS: &'static str;

    /// Returns the tokens that this process has read.
    fn live(&self) -> &LiveTokens;

    /// Returns this node's log.
    fn own(&self) -> &OwnLog;

    /// Returns the number of this node's log.
    fn own_log(&self) -> LogId {
        self.own().id()
    }

    /// Removes the copies of the database that killed processes have left, because no erasure reaches them.
    fn remove_abandoned_copies(&self) {}

    /// Implements [`RetentionStore::purge_erased`](crate::RetentionStore::purge_erased).
    fn truncate_log(&self) -> impl Future<Output = Result<(), StoreError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Returns the identity of the server.
    fn server(&self) -> impl Future<Output = Result<ServerIdentity, StoreError>> + Send;

    /// Runs a statement that changes rows or only reads them, and returns its rows.
    fn rows<C: Columns>(
        &self,
        access: OpenMode,
        text: impl SqlSafeStr + Send,
        values: Vec<Value>,
    ) -> impl Future<Output = Result<Vec<C>, StoreError>> + Send;

    /// Runs a statement, and returns the number of changed rows.
    fn change(
        &self,
        text: impl SqlSafeStr + Send,
        values: Vec<Value>,
    ) -> impl Future<Output = Result<u64, StoreError>> + Send;

    /// Implements [`Store::append`].
    fn save(
        &self,
        base: &Frontier,
        batch: Vec<AppendItem>,
    ) -> impl Future<Output = Result<AppendResult, StoreError>> + Send;

    /// Implements [`AuditLogStore::restore`](super::AuditLogStore::restore).
    fn save_again(
        &self,
        restoration: Restoration,
    ) -> impl Future<Output = Result<RestoreOutcome, StoreError>> + Send;

    /// Returns rows of the outbox that changed after a moment, in the order of their changes: at
    /// most [`OUTBOX_PAGE`], and only those behind `after`.
    fn changed(
        &self,
        since: &OutboxMoment,
        after: Option<ChangeCursor>,
    ) -> impl Future<Output = Result<Vec<ChangedColumns>, StoreError>> + Send;

    /// Implements [`Store::settle_outbox`].
    fn settle(
        &self,
        settled: Vec<(OutboxKey, OutboxState)>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Implements [`Store::reopen_outbox`].
    fn reopen(
        &self,
        epoch: u32,
        index: u64,
    ) -> impl Future<Output = Result<u32, StoreError>> + Send;

    /// Replaces segments by their tile in one transaction. Returns false and changes nothing if they
    /// are no longer those that were read, or if the tile exists.
    fn replace_segments(
        &self,
        tile: PackedTile,
    ) -> impl Future<Output = Result<bool, StoreError>> + Send;

    /// Runs statements in one transaction. Returns false and changes nothing if a required one finds no row.
    fn change_together(
        &self,
        changes: Vec<Change>,
    ) -> impl Future<Output = Result<bool, StoreError>> + Send;

    /// Runs an operation that uses the driver, so that it neither panics nor waits for a server
    /// that is gone. [`rows`](Self::rows) and [`change`](Self::change) do this by themselves.
    fn guard<T: Send>(
        &self,
        operation: impl Future<Output = Result<T, StoreError>> + Send,
    ) -> impl Future<Output = Result<T, StoreError>> + Send {
        contain_panic(operation)
    }

    /// Implements [`Store::close`].
    fn close_connections(&self) -> impl Future<Output = ()> + Send;
}

/// Turns a panic of the driver into an error with an unknown outcome.
pub(super) fn contain_panic<T, E: From<StoreError>>(
    operation: impl Future<Output = Result<T, E>>,
) -> impl Future<Output = Result<T, E>> {
    let caught = AssertUnwindSafe(operation).catch_unwind();
    caught.map(|caught| caught.unwrap_or_else(|_| Err(StoreError::unavailable(PANIC).into())))
}

/// Creates a query with these values.
pub(super) fn query<DB: sqlx::Database>(
    text: impl SqlSafeStr,
    values: Vec<Value>,
) -> Query<'static, DB, DB::Arguments>
where
    for<'t> i64: Encode<'t, DB> + Type<DB>,
    for<'t> Option<i64>: Encode<'t, DB> + Type<DB>,
    for<'t> Vec<u8>: Encode<'t, DB> + Type<DB>,
    for<'t> Option<Vec<u8>>: Encode<'t, DB> + Type<DB>,
{
    failpoint!("database-statement");
    values.into_iter().fold(sqlx::query(text), |query, value| match value {
        Number(number) => query.bind(number),
        Optional(number) => query.bind(number),
        Bytes(bytes) => query.bind(bytes),
        OptionalBytes(bytes) => query.bind(bytes),
    })
}

/// Returns the converted rows of a query.
pub(super) async fn page<C: Columns, T>(
    backend: &impl Backend,
    text: &'static str,
    values: Vec<Value>,
    convert: fn(C) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    backend.rows(OpenMode::Read, text, values).await?.into_iter().map(convert).collect()
}

/// Repeats a statement that changes at most `$1` rows until it has changed all, and returns their
/// number.
pub(super) async fn change_all(
    backend: &impl Backend,
    text: Arc<str>,
    mut values: Vec<Value>,
) -> Result<u64, StoreError> {
    values.insert(0, Number(MAINTENANCE_ROWS.into()));
    let mut changed = 0;
    loop {
        let done = backend.change(AssertSqlSafe(Arc::clone(&text)), values.clone()).await?;
        changed += done;
        if done < u64::from(MAINTENANCE_ROWS) {
            return Ok(changed);
        }
    }
}

/// Deletes the rows of a table that expired before `now`, and returns their number. `key` names the
/// columns of the primary key.
pub(super) async fn delete_expired<B: Backend>(
    backend: &B,
    table: &str,
    key: &str,
    now: UnixTime,
) -> Result<u64, StoreError> {
    let text = format!(
        "DELETE FROM {table} WHERE ({key}) IN \
         (SELECT {key} FROM {table} WHERE expires_at < $2 LIMIT $1{})",
        B::SKIP_LOCKED
    );
    change_all(backend, text.into(), vec![time(now)]).await
}

pub(super) fn log(id: LogId) -> Value {
    Number(id.0.cast_signed())
}

pub(super) fn seq(seq: u64) -> Value {
    Number(column::from_seq(seq))
}

pub(super) fn time(time: UnixTime) -> Value {
    Number(column::from_time(time))
}
