//! Creates and opens a region's database on a server. The operator creates the database and its
//! role; this module creates the tables under PostgreSQL's advisory lock.

use exequatur_audit::Frontier;
use exequatur_core::region::RegionId;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::{Pool, PostgresStore, classify, route::Route};
use crate::{
    Binding, LogId, LoginFiles, NoteRow, OpenError, OpenMode, StoreError,
    anchors::NEWEST,
    backend::Backend as _,
    live::LiveTokens,
    logs::OwnLog,
    notes,
    open::{check_region, check_schema, migrator, not_migrated},
    secrets::{self, SealedSecrets},
};

const MIGRATIONS: &[(i64, &str, &str)] =
    &[(1, "region database", include_str!("../../migrations/postgres/0001_region_database.sql"))];

/// The SQLSTATE for a database that does not exist.
const NO_DATABASE: &str = "3D000";

/// Selects exactly one log.
const EXACT: &str = "SELECT log FROM audit_log WHERE log = $1";

/// Implements [`store::create`](crate::create) for PostgreSQL.
pub(crate) async fn create(
    url: &str,
    files: &LoginFiles,
    binding: &Binding,
) -> Result<(), OpenError> {
    let route = Route::shared(url, files, OpenMode::Write).await?;
    let location = route.location();
    let mut connection = route.open().await?;
    migrate(&mut connection, &location).await?;
    let made = bind(&mut connection, binding, &location).await;
    connection.close().await.map_err(|e| to_open_error(&location, e))?;
    if made? { Ok(()) } else { Err(OpenError::Exists { location }) }
}

/// Implements [`store::open`](crate::open) for PostgreSQL.
pub(crate) async fn open(
    url: &str,
    files: &LoginFiles,
    binding: &Binding,
    access: OpenMode,
) -> Result<PostgresStore, OpenError> {
    let route = Route::shared(url, files, access).await?;
    let location = route.location();
    let mut connection = route.open().await?;
    let log = check(&mut connection, binding, access, &location).await?;
    let (epoch, started, claims) = match access {
        OpenMode::Read => (-1, 0, 0),
        OpenMode::Write => {
            if connection.status.identity.server().timeline.is_none() {
                tracing::warn!(
                    "the database does not tell its timeline, so the node cannot notice that a \
                     failover has lost the last records of a machine that crashed: allow \
                     `pg_control_system` and `pg_current_wal_lsn`, or replicate synchronously"
                );
            }
            take_over(&mut connection, log).await.map_err(|e| to_open_error(&location, e))?
        }
    };
    connection.close().await.map_err(|e| to_open_error(&location, e))?;
    let own = OwnLog::new(log, epoch, started, claims);
    Ok(PostgresStore { pool: Pool::new(route), own, live: LiveTokens::default() })
}

/// Implements [`store::newest_secrets`](crate::newest_secrets) for PostgreSQL.
pub(crate) async fn newest_secrets(
    url: &str,
    files: &LoginFiles,
    region: &RegionId,
) -> Result<Option<SealedSecrets>, OpenError> {
    let route = Route::shared(url, files, OpenMode::Read).await?;
    let location = route.location();
    let mut connection = route.open().await?;
    let error = |e| to_open_error(&location, e);
    if !has_tables(&mut connection).await.map_err(error)? {
        return Err(OpenError::Missing { location });
    }
    let name = sqlx::query_scalar("SELECT name FROM region").fetch_optional(&mut *connection).await;
    // `init` saves the secrets before the name.
    if let name @ Some(_) = name.map_err(error)? {
        check_region(region, name, &location)?;
    }
    let row =
        sqlx::query_as(secrets::SELECT).fetch_optional(&mut *connection).await.map_err(error)?;
    connection.close().await.map_err(error)?;
    Ok(row.map(SealedSecrets::from_row))
}

/// Implements [`store::add_secrets`](crate::add_secrets) for PostgreSQL.
pub(crate) async fn add_secrets(
    url: &str,
    files: &LoginFiles,
    row: &SealedSecrets,
) -> Result<bool, OpenError> {
    let route = Route::shared(url, files, OpenMode::Write).await?;
    let location = route.location();
    let mut connection = route.open().await?;
    let error = |e| to_open_error(&location, e);
    // Only the start of a node may change tables that exist.
    if !has_tables(&mut connection).await.map_err(error)? {
        migrate(&mut connection, &location).await?;
    }
    let insert = sqlx::query(secrets::INSERT).bind(row.generation.cast_signed()).bind(&row.sealed);
    let added = insert.execute(&mut *connection).await.map_err(error)?;
    connection.close().await.map_err(error)?;
    Ok(added.rows_affected() == 1)
}

/// Implements [`store::save_note`](crate::save_note) for PostgreSQL.
pub(crate) async fn save_note(
    url: &str,
    files: &LoginFiles,
    note: &NoteRow,
    before: u64,
) -> Result<bool, OpenError> {
    let route = Route::shared(url, files, OpenMode::Write).await?;
    let location = route.location();
    let mut connection = route.open().await?;
    let error = |e| to_open_error(&location, e);
    let text = if before == 0 { notes::BEGIN } else { notes::REPLACE };
    let mut query =
        sqlx::query(text).bind(&note.name).bind(note.revision.cast_signed()).bind(&note.value);
    if before != 0 {
        query = query.bind(before.cast_signed());
    }
    let saved = query.execute(&mut *connection).await.map_err(error)?;
    connection.close().await.map_err(error)?;
    Ok(saved.rows_affected() == 1)
}

async fn has_tables(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    sqlx::query_scalar("SELECT to_regclass('region') IS NOT NULL").fetch_one(connection).await
}

pub(super) async fn migrate(
    connection: &mut PgConnection,
    location: &str,
) -> Result<(), OpenError> {
    let done = migrator(MIGRATIONS).run(connection).await;
    done.map_err(|error| not_migrated(error, location, to_open_error))
}

/// Writes the region and the log to the database. Returns false if the log existed already.
async fn bind(
    connection: &mut PgConnection,
    binding: &Binding,
    location: &str,
) -> Result<bool, OpenError> {
    let error = |e| to_open_error(location, e);
    let mut tx = connection.begin().await.map_err(error)?;
    sqlx::query("INSERT INTO region (id, name) VALUES (1, $1) ON CONFLICT DO NOTHING")
        .bind(binding.region.as_str())
        .execute(&mut *tx)
        .await
        .map_err(error)?;
    let region = sqlx::query_scalar("SELECT name FROM region")
        .fetch_optional(&mut *tx)
        .await
        .map_err(error)?;
    check_region(&binding.region, region, location)?;
    let made = sqlx::query(
        "INSERT INTO audit_log (log, writer_epoch, size, frontier) VALUES ($1, 0, 0, $2) \
         ON CONFLICT DO NOTHING",
    )
    .bind(binding.log.0.cast_signed())
    .bind(Frontier::empty().to_bytes())
    .execute(&mut *tx)
    .await
    .map_err(error)?;
    tx.commit().await.map_err(error)?;
    Ok(made.rows_affected() == 1)
}

async fn check(
    connection: &mut PgConnection,
    binding: &Binding,
    access: OpenMode,
    location: &str,
) -> Result<LogId, OpenError> {
    let error = |e| to_open_error(location, e);
    if !has_tables(connection).await.map_err(error)? {
        return Err(OpenError::Missing { location: location.to_owned() });
    }
    let region = sqlx::query_scalar("SELECT name FROM region")
        .fetch_optional(&mut *connection)
        .await
        .map_err(error)?;
    check_region(&binding.region, region, location)?;
    if access == OpenMode::Write {
        migrate(connection, location).await?;
        check_synchronous(connection, location).await?;
    } else {
        let applied = sqlx::query_scalar("SELECT max(version) FROM _sqlx_migrations")
            .fetch_one(&mut *connection)
            .await
            .map_err(error)?;
        check_schema(MIGRATIONS, applied, location)?;
    }
    let log: Option<i64> = sqlx::query_scalar(if binding.continued { NEWEST } else { EXACT })
        .bind(binding.log.0.cast_signed())
        .fetch_optional(&mut *connection)
        .await
        .map_err(error)?;
    log.map(|log| LogId(log.cast_unsigned()))
        .ok_or_else(|| OpenError::NoLog { location: location.to_owned() })
}

/// Checks the setting `synchronous_commit`. With `off`, the server confirms data that it has not
/// written yet. The setting is not changed here, because the operator may have chosen a stricter
/// one than `on`.
async fn check_synchronous(connection: &mut PgConnection, location: &str) -> Result<(), OpenError> {
    let setting: String = sqlx::query_scalar("SHOW synchronous_commit")
        .fetch_one(connection)
        .await
        .map_err(|e| to_open_error(location, e))?;
    if setting == "off" {
        return Err(OpenError::NotSynchronous { location: location.to_owned() });
    }
    Ok(())
}

/// Makes this process the writer. Returns its epoch, the start of the server, and the claims so far.
///
/// The epoch is the time in microseconds. A counter would repeat a number after a failover has lost
/// its last step, and two processes could then write one log.
async fn take_over(
    connection: &mut PgConnection,
    log: LogId,
) -> Result<(i64, i64, i64), sqlx::Error> {
    sqlx::query_as(AssertSqlSafe(format!(
        "UPDATE audit_log SET writer_epoch = \
         greatest(writer_epoch + 1, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint) \
         WHERE log = $1 RETURNING writer_epoch, {}, claims",
        PostgresStore::STARTED
    )))
    .bind(log.0.cast_signed())
    .fetch_one(connection)
    .await
}

pub(super) fn to_open_error(location: &str, error: sqlx::Error) -> OpenError {
    open_error(location, classify(error))
}

pub(super) fn open_error(location: &str, source: StoreError) -> OpenError {
    if matches!(&source, StoreError::Unavailable { code } if code.starts_with(NO_DATABASE)) {
        return OpenError::NoDatabase { location: location.to_owned() };
    }
    OpenError::from_store_error(location, source)
}
