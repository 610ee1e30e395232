//! The region's database on a PostgreSQL server, which several nodes of the region may share. They
//! share replay entries, revocations and status lists, but each node has its own audit log.
//!
//! Every statement and every lock has a deadline, and idle connections are checked before they
//! are used again. Rows are bound as arrays, so that a batch of any size needs the same few
//! statements.
//!
//! The way to a server, from the bottom: `login` has the URL and the credentials, `endpoint`
//! connects to one address, `session` queries the server's role and timeline, `choice` selects
//! among several, and `route` keeps all connections of the process on that one. `pool` and
//! `advisory_lock` use them.

mod advisory_lock;
mod append;
mod choice;
mod copy;
mod endpoint;
mod fault;
mod founding_lock;
mod login;
mod open;
mod pool;
mod presence;
mod route;
mod session;
mod tls_files;

use exequatur_audit::Frontier;
use sqlx::{AssertSqlSafe, Connection as _, FromRow, Postgres, SqlSafeStr, postgres::PgRow};

use super::{
    AppendItem, AppendResult, OUTBOX_PAGE, OpenMode, OutboxKey, OutboxMoment, OutboxState,
    Restoration, RestoreOutcome, ServerIdentity, StoreError,
    backend::{Backend, Columns, Value, query},
    column::{self, ChangeCursor, ChangedColumns},
    error::{POOL_MODE, without_code},
    live::LiveTokens,
    logs::OwnLog,
    segment::{Change, DELETE_SEGMENTS, INSERT_TILE, PackedTile},
};

use pool::{Pool, PoolSession};

pub use advisory_lock::AdvisoryLock;
pub(super) use advisory_lock::lock_database;
pub(super) use copy::copy;
pub(super) use endpoint::local_address;
pub(super) use founding_lock::enter;
pub use founding_lock::{FoundingLock, RegionNodes};
pub(super) use open::{add_secrets, create, newest_secrets, open, save_note};

/// The classes of SQLSTATEs whose messages contain no data of a row: they describe the connection,
/// the login, the server, or a statement as a whole.
const WITHOUT_DATA: [&str; 11] = ["08", "25", "26", "28", "3D", "42", "53", "55", "57", "58", "XX"];

/// The maximum length of a server's message in an error.
const MESSAGE_CHARS_MAX: usize = 200;

/// A region's database on a PostgreSQL server.
pub(super) struct PostgresStore {
    pool: Pool,
    own: OwnLog,
    live: LiveTokens,
}

impl PostgresStore {
    /// Returns a connection to the primary. Use it inside [`Backend::guard`].
    async fn connection(&self) -> Result<PoolSession<'_>, StoreError> {
        self.pool.acquire().await
    }
}

impl Backend for PostgresStore {
    const SKIP_LOCKED: &'static str = " FOR UPDATE SKIP LOCKED";
    const IS_SHARED: bool = true;
    const STARTED: &'static str = "(extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint";
    const MOMENT: &'static str = "SELECT pg_current_snapshot()::text || '@' || \
         extract(epoch FROM pg_postmaster_start_time())";
    const NEWS: &'static str = "SELECT audit_log.log, first_seq, tip, live_until, live \
         FROM audit_log CROSS JOIN LATERAL (SELECT first_seq, tip, live_until, live \
         FROM audit_segment WHERE audit_segment.log = audit_log.log AND first_seq >= \
         coalesce((convert_from($1, 'UTF8')::jsonb ->> audit_log.log::text)::bigint, 0) \
         AND first_seq < audit_log.size ORDER BY first_seq LIMIT $2) AS news";

    fn live(&self) -> &LiveTokens {
        &self.live
    }

    fn own(&self) -> &OwnLog {
        &self.own
    }

    async fn server(&self) -> Result<ServerIdentity, StoreError> {
        self.guard(async { Ok(self.connection().await?.server()) }).await
    }

    async fn rows<C: Columns>(
        &self,
        _: OpenMode,
        text: impl SqlSafeStr + Send,
        values: Vec<Value>,
    ) -> Result<Vec<C>, StoreError> {
        self.guard(async {
            let mut connection = self.connection().await?;
            let query = query::<Postgres>(text, values);
            let query = query.try_map(|row: PgRow| FromRow::from_row(&row));
            query.fetch_all(&mut *connection).await.map_err(classify)
        })
        .await
    }

    async fn change(
        &self,
        text: impl SqlSafeStr + Send,
        values: Vec<Value>,
    ) -> Result<u64, StoreError> {
        self.guard(async {
            let mut connection = self.connection().await?;
            let done = query::<Postgres>(text, values).execute(&mut *connection).await;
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

    async fn save_again(&self, restoration: Restoration) -> Result<RestoreOutcome, StoreError> {
        self.restore_items(restoration).await
    }

    async fn changed(
        &self,
        since: &OutboxMoment,
        after: Option<ChangeCursor>,
    ) -> Result<Vec<ChangedColumns>, StoreError> {
        // A database that was restored from a dump may contain numbers of transactions that this
        // server has not reached. The second condition excludes them.
        const CHANGED: &str = "SELECT changed, receipt, position, revocation, mac, state, \
             decided_at, lease_holder FROM outbox \
             WHERE (changed, receipt, position) > ($1, $2, $3) \
             AND changed < pg_snapshot_xmax(pg_current_snapshot())::text::bigint \
             AND NOT pg_visible_in_snapshot(changed::text::xid8, \
             convert_from($5, 'UTF8')::pg_snapshot) \
             ORDER BY changed, receipt, position LIMIT $4";
        let snapshot = since.0.split('@').next().unwrap_or_default();
        // The text of a snapshot begins with the oldest transaction that was running, as in
        // `10:20:10,14`. All older ones are visible in it.
        let oldest = snapshot.split(':').next().and_then(|id| id.parse().ok()).unwrap_or_default();
        let (changed, receipt, position) = column::from_change_cursor(after, oldest);
        let values = vec![
            Value::Number(changed),
            Value::Bytes(receipt),
            Value::Number(position),
            Value::Number(OUTBOX_PAGE.into()),
            Value::Bytes(snapshot.into()),
        ];
        self.rows(OpenMode::Read, CHANGED, values).await
    }

    async fn settle(&self, mut settled: Vec<(OutboxKey, OutboxState)>) -> Result<(), StoreError> {
        // Update the rows in the order of their keys, so that two nodes cannot deadlock.
        settled.sort_unstable_by_key(|(key, _)| *key);
        let receipts: Vec<Vec<u8>> = settled.iter().map(|(key, _)| key.receipt.to_vec()).collect();
        let positions: Vec<i64> = settled.iter().map(|(key, _)| i64::from(key.position)).collect();
        let (states, indexes): (Vec<i64>, Vec<Option<i64>>) = settled
            .iter()
            .map(|(_, state)| state.columns())
            .map(|(state, index)| (state, index.map(column::from_seq)))
            .unzip();
        let mut connection = self.connection().await?;
        sqlx::query(
            "UPDATE outbox SET state = done.state, decided_at = done.decided_at, \
             changed = pg_current_xact_id()::text::bigint \
             FROM UNNEST($1::bytea[], $2::bigint[], $3::bigint[], $4::bigint[]) \
             AS done (receipt, position, state, decided_at) \
             WHERE outbox.receipt = done.receipt AND outbox.position = done.position \
             AND outbox.state = 0",
        )
        .bind(receipts)
        .bind(positions)
        .bind(states)
        .bind(indexes)
        .execute(&mut *connection)
        .await
        .map_err(classify)?;
        Ok(())
    }

    async fn reopen(&self, epoch: u32, index: u64) -> Result<u32, StoreError> {
        let mut connection = self.connection().await?;
        let mut tx = connection.begin().await.map_err(classify)?;
        let begun = sqlx::query("UPDATE region SET epoch = $1 WHERE epoch < $1")
            .bind(i64::from(epoch))
            .execute(&mut *tx)
            .await
            .map_err(classify)?;
        if begun.rows_affected() == 1 {
            sqlx::query(
                // The leases have ended long ago, in the order in which the rows were created.
                "UPDATE outbox SET state = 0, decided_at = NULL, \
                 lease_until = created_at - 1000000000000, \
                 changed = pg_current_xact_id()::text::bigint \
                 WHERE state <> 0 AND decided_at > $1",
            )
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
        let mut connection = self.connection().await?;
        let mut tx = connection.begin().await.map_err(classify)?;
        // This waits for a running erasure, and returns the revision after it.
        let delete = query::<Postgres>(DELETE_SEGMENTS, tile.place);
        let delete = delete.try_map(|row: PgRow| FromRow::from_row(&row));
        let mut deleted: Vec<(i64, i64, i64)> =
            delete.fetch_all(&mut *tx).await.map_err(classify)?;
        deleted.sort_unstable();
        let insert = query::<Postgres>(INSERT_TILE, tile.row);
        // A segment that was erased meanwhile must not come back in the tile.
        let is_packed = deleted == tile.segments
            && insert.execute(&mut *tx).await.map_err(classify)?.rows_affected() == 1;
        if is_packed { tx.commit().await } else { tx.rollback().await }.map_err(classify)?;
        Ok(is_packed)
    }

    async fn change_together(&self, changes: Vec<Change>) -> Result<bool, StoreError> {
        let mut connection = self.connection().await?;
        let mut tx = connection.begin().await.map_err(classify)?;
        for Change { text, values, is_required } in changes {
            let done = query::<Postgres>(AssertSqlSafe(text), values).execute(&mut *tx).await;
            if done.map_err(classify)?.rows_affected() == 0 && is_required {
                tx.rollback().await.map_err(classify)?;
                return Ok(false);
            }
        }
        tx.commit().await.map_err(classify)?;
        Ok(true)
    }

    fn guard<T: Send>(
        &self,
        operation: impl Future<Output = Result<T, StoreError>> + Send,
    ) -> impl Future<Output = Result<T, StoreError>> + Send {
        self.pool.guard(Box::pin(operation))
    }

    async fn close_connections(&self) {
        self.pool.close().await;
    }
}

/// Returns the SQLSTATE of an error, and the server's message if it contains no data.
fn server_error_text(error: &sqlx::Error) -> Option<String> {
    let error = error.as_database_error()?;
    Some(describe_server_error(&error.code()?, error.message()))
}

fn describe_server_error(code: &str, message: &str) -> String {
    // Messages of other classes may quote the values of a row, which can be personal data.
    if !code.get(..2).is_some_and(|class| WITHOUT_DATA.contains(&class)) {
        return code.to_owned();
    }
    let message: String =
        message.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect();
    match code {
        // Another client's statement has the same name, or the statement is on another connection.
        "42P05" | "26000" => format!("{code}: {message}; {POOL_MODE}"),
        _ => format!("{code}: {message}"),
    }
}

/// Returns the error for an SQLSTATE code. The first two characters of a code are its class.
#[expect(clippy::needless_pass_by_value, reason = "the shape that map_err wants")]
fn classify(error: sqlx::Error) -> StoreError {
    let Some(code) = server_error_text(&error) else { return without_code(&error) };
    match (code.get(..5).unwrap_or_default(), code.get(..2).unwrap_or_default()) {
        ("53100", _) => StoreError::Full,
        ("XX001" | "XX002", _) => StoreError::damaged("PostgreSQL reports corrupted data"),
        // A lock was not available in time, the server is read-only, or a pooler shares sessions.
        ("55P03" | "25006" | "42P05" | "26000", _) => StoreError::Unavailable { code },
        // Connection, authorization, no such database, transaction rollback, insufficient
        // resources, operator intervention, system error.
        (_, "08" | "28" | "3D" | "40" | "53" | "57" | "58") => StoreError::Unavailable { code },
        _ => StoreError::Refused { code },
    }
}

#[cfg(test)]
mod tests {
    use super::describe_server_error;

    #[test]
    fn the_servers_message_is_shown_unless_it_can_contain_data() {
        for (code, message, shown) in [
            (
                "08P01",
                "unsupported startup parameter: options",
                "08P01: unsupported startup parameter: options",
            ),
            ("53300", "too many\nclients", "53300: too manyclients"),
            ("22P02", "invalid input syntax for type integer: \"anna@example.com\"", "22P02"),
            ("23505", "duplicate key value", "23505"),
            ("P0001", "anna@example.com is not allowed", "P0001"),
            ("", "?", ""),
        ] {
            assert_eq!(describe_server_error(code, message), shown);
        }
        assert_eq!(describe_server_error("57P03", &"x".repeat(9_999)).len(), 207);
        let pooled =
            describe_server_error("42P05", "prepared statement \"sqlx_s_1\" already exists");
        assert!(pooled.ends_with("on one connection to the primary"), "{pooled}");
    }
}
