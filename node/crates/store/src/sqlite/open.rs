//! Creates and opens the database file.

use std::{
    fs::{self, File, OpenOptions, Permissions, TryLockError},
    io,
    os::unix::fs::{OpenOptionsExt, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::atomic::AtomicI64,
    time::Duration,
};

use exequatur_core::region::RegionId;
use exequatur_platform::private_file::PrivateFileError;
use sqlx::{
    ConnectOptions, Connection, SqliteConnection, SqlitePool,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous},
};

use super::{SqliteStore, append::Statements, classify, copy::remove_abandoned_snapshot};
use crate::{
    Binding, LogId, NoteRow, OpenError, OpenMode,
    anchors::NEWEST,
    live::LiveTokens,
    logs::OwnLog,
    notes,
    open::{check_format, check_region, check_schema, migrator, not_migrated},
    secrets::{self, SealedSecrets},
};

const MIGRATIONS: &[(i64, &str, &str)] =
    &[(1, "region database", include_str!("../../migrations/sqlite/0001_region_database.sql"))];

/// The time that a statement waits for another process, such as a backup or a checkpoint, to
/// release its lock.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);

/// The time that a caller waits for a connection. All writers share one connection. Requests have
/// their own, shorter deadlines.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of reading connections: for pages of `audit verify`, and for requests.
const READERS: u32 = 2;

/// The maximum number of prepared statements of a connection: 5 statements in 7 sizes, and all
/// others.
const STATEMENTS: usize = 100;

/// The file is accessible only to its owner, because it contains personal data.
pub(super) const FILE_MODE: u32 = 0o600;
/// The permission bits that group and others must not have.
const MODE_SHARED: u32 = 0o077;

/// The size in bytes to which the write-ahead log is truncated after a long-running reader made it
/// grow.
const JOURNAL_BYTES: &str = "67108864";

/// The size of the writer's page cache; a negative number is in KiB. Replay entries and stored
/// data are found by random keys, so a transaction touches pages all over their indexes.
const WRITER_CACHE: &str = "-16384";

/// The number of pages in the write-ahead log after which they are copied to the database. A page
/// that many transactions have changed is copied once.
const CHECKPOINT_PAGES: &str = "4000";

/// A lock on `<database>.lock`, which the operating system releases whenever the process ends. The
/// database file itself is not locked, because closing it would release SQLite's own locks.
pub(crate) struct FileLock(#[expect(dead_code, reason = "held, never read")] File);

/// Selects exactly one log.
const EXACT: &str = "SELECT log FROM audit_log WHERE log = $1";

/// Implements [`store::check_free`](crate::check_free) for SQLite.
pub(crate) fn check_free(path: &Path) -> Result<(), OpenError> {
    // No lock file is created beside a database that may yet be refused.
    let may_exist = |extension| with_added_extension(path, extension).try_exists().unwrap_or(true);
    if may_exist("") && may_exist(".lock") { FileLock::take(path).map(drop) } else { Ok(()) }
}

/// Implements [`store::create`](crate::create) for SQLite.
pub(crate) async fn create(path: &Path, binding: &Binding) -> Result<(), OpenError> {
    refuse_obsolete(path).await?;
    let location = path.display().to_string();
    let _lock = FileLock::take(path)?;
    open_private(path)?;
    let mut connection =
        writer_options(path).connect().await.map_err(|e| to_open_error(&location, e))?;
    migrate(&mut connection, &location).await?;
    let made = bind(&mut connection, binding, &location).await;
    connection.close().await.map_err(|e| to_open_error(&location, e))?;
    if made? { Ok(()) } else { Err(OpenError::Exists { location }) }
}

/// Implements [`store::open`](crate::open) for SQLite.
pub(crate) async fn open(
    path: &Path,
    binding: &Binding,
    access: OpenMode,
) -> Result<SqliteStore, OpenError> {
    refuse_obsolete(path).await?;
    let location = path.display().to_string();
    if !exists(path)? {
        return Err(missing_file_error(path));
    }
    let lock = match access {
        OpenMode::Write => {
            let lock = FileLock::take(path)?;
            for extension in ["", "-wal", "-shm"] {
                protect(&with_added_extension(path, extension));
            }
            remove_abandoned_snapshot(path);
            Some(lock)
        }
        OpenMode::Read => None,
    };
    let readers = pool(READERS).connect_lazy_with(options(path).read_only(true));
    let writer = pool(1).connect_lazy_with(match access {
        OpenMode::Read => options(path).read_only(true),
        OpenMode::Write => writer_options(path),
    });
    let log = check(&writer, binding, access, &location).await?;
    let epoch = match access {
        OpenMode::Read => -1,
        OpenMode::Write => {
            take_over(&writer, log).await.map_err(|e| to_open_error(&location, e))?
        }
    };
    let changes = last_change(&writer).await.map_err(|e| to_open_error(&location, e))?;
    Ok(SqliteStore {
        path: path.to_owned(),
        writer,
        readers,
        own: OwnLog::new(log, epoch, 0, 0),
        changes: AtomicI64::new(changes),
        live: LiveTokens::default(),
        statements: Statements::new(),
        _lock: lock,
    })
}

/// Implements [`store::registered`](crate::registered) for SQLite.
pub(crate) async fn registered(path: &Path) -> Result<Vec<Vec<u8>>, OpenError> {
    refuse_obsolete(path).await?;
    let location = path.display().to_string();
    let error = |e| to_open_error(&location, e);
    if !exists(path)? {
        return Ok(Vec::new());
    }
    let mut connection = options(path).read_only(true).connect().await.map_err(error)?;
    // An interrupted `init` leaves a file without tables.
    let mut documents = Vec::new();
    if has_tables(&mut connection, &location).await? {
        let text = "SELECT document FROM registration WHERE length(document) > 0 ORDER BY node";
        let found = sqlx::query_scalar(text).fetch_all(&mut connection).await;
        documents = found.map_err(error)?;
    }
    connection.close().await.map_err(error)?;
    Ok(documents)
}

/// Implements [`store::newest_secrets`](crate::newest_secrets) for SQLite.
pub(crate) async fn newest_secrets(
    path: &Path,
    region: &RegionId,
) -> Result<Option<SealedSecrets>, OpenError> {
    refuse_obsolete(path).await?;
    let location = path.display().to_string();
    let error = |e| to_open_error(&location, e);
    if !exists(path)? {
        return Err(missing_file_error(path));
    }
    let mut connection = options(path).read_only(true).connect().await.map_err(error)?;
    if !has_tables(&mut connection, &location).await? {
        return Err(OpenError::Missing { location });
    }
    let name = sqlx::query_scalar("SELECT name FROM region").fetch_optional(&mut connection).await;
    // `init` saves the secrets before the name.
    if let name @ Some(_) = name.map_err(error)? {
        check_region(region, name, &location)?;
    }
    let row =
        sqlx::query_as(secrets::SELECT).fetch_optional(&mut connection).await.map_err(error)?;
    connection.close().await.map_err(error)?;
    Ok(row.map(SealedSecrets::from_row))
}

/// Implements [`store::add_secrets`](crate::add_secrets) for SQLite. A running node keeps its
/// [`FileLock`], which guards only the log.
pub(crate) async fn add_secrets(path: &Path, row: &SealedSecrets) -> Result<bool, OpenError> {
    refuse_obsolete(path).await?;
    let location = path.display().to_string();
    let error = |e| to_open_error(&location, e);
    if !exists(path)? {
        open_private(path)?;
    }
    let mut connection = writer_options(path).connect().await.map_err(error)?;
    // Only the start of a node may change tables that exist.
    if !has_tables(&mut connection, &location).await? {
        migrate(&mut connection, &location).await?;
    }
    let insert = sqlx::query(secrets::INSERT).bind(row.generation.cast_signed()).bind(&row.sealed);
    let added = insert.execute(&mut connection).await.map_err(error)?;
    connection.close().await.map_err(error)?;
    Ok(added.rows_affected() == 1)
}

/// Implements [`store::save_note`](crate::save_note) for SQLite.
pub(crate) async fn save_note(path: &Path, note: &NoteRow, before: u64) -> Result<bool, OpenError> {
    refuse_obsolete(path).await?;
    let location = path.display().to_string();
    let error = |e| to_open_error(&location, e);
    let mut connection = writer_options(path).connect().await.map_err(error)?;
    let text = if before == 0 { notes::BEGIN } else { notes::REPLACE };
    let mut query =
        sqlx::query(text).bind(&note.name).bind(note.revision.cast_signed()).bind(&note.value);
    if before != 0 {
        query = query.bind(before.cast_signed());
    }
    let saved = query.execute(&mut connection).await.map_err(error)?;
    connection.close().await.map_err(error)?;
    Ok(saved.rows_affected() == 1)
}

/// Refuses a database from before release 0.4.0. Call this before a lock or a connection, because both
/// create files, and a writer changes the journal mode.
///
/// A file that is missing, damaged or out of reach passes. The caller then meets the same fault, and knows
/// what it means: `init` creates the file, and a recovery replaces it.
pub(super) async fn refuse_obsolete(path: &Path) -> Result<(), OpenError> {
    // Even a reader creates `-wal` and `-shm`, unless it takes the file as immutable. But then it would
    // not see the tables in a write-ahead log.
    let is_whole = matches!(with_added_extension(path, "-wal").try_exists(), Ok(false));
    let Ok(mut connection) = options(path).read_only(true).immutable(is_whole).connect().await
    else {
        return Ok(());
    };
    let location = path.display().to_string();
    let columns = log_columns(&mut connection).await;
    connection.close().await.map_err(|e| to_open_error(&location, e))?;
    columns.map_or(Ok(()), |columns| check_format(&columns, &location))
}

async fn log_columns(connection: &mut SqliteConnection) -> Result<Vec<String>, sqlx::Error> {
    sqlx::query_scalar("SELECT name FROM pragma_table_info('audit_log')")
        .fetch_all(connection)
        .await
}

pub(super) fn exists(path: &Path) -> Result<bool, PrivateFileError> {
    path.try_exists().map_err(|error| PrivateFileError::from_io(path, "read", error))
}

/// Returns whether the database has the tables of a region. It refuses obsolete ones, which
/// [`refuse_obsolete`] may have failed to read.
pub(super) async fn has_tables(
    connection: &mut SqliteConnection,
    location: &str,
) -> Result<bool, OpenError> {
    let error = |e| to_open_error(location, e);
    check_format(&log_columns(connection).await.map_err(error)?, location)?;
    let text = "SELECT count(*) > 0 FROM sqlite_schema WHERE name = 'region'";
    sqlx::query_scalar(text).fetch_one(connection).await.map_err(error)
}

impl FileLock {
    pub(super) fn take(path: &Path) -> Result<Self, OpenError> {
        let lock_path = with_added_extension(path, ".lock");
        let file = open_private(&lock_path)?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => {
                Err(OpenError::InUse { location: path.display().to_string() })
            }
            Err(TryLockError::Error(error)) => {
                Err(PrivateFileError::from_io(&lock_path, "locked", error).into())
            }
        }
    }
}

/// Creates a file that only its owner can access, or opens the existing file.
fn open_private(path: &Path) -> Result<File, PrivateFileError> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(FILE_MODE)
        .open(path)
        .map_err(|error| PrivateFileError::from_io(path, "written", error))
}

/// Returns the path with an additional extension.
pub(super) fn with_added_extension(path: &Path, extension: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(extension);
    name.into()
}

/// Removes the permissions of other users from an existing file. `cp` and some tools for backups
/// restore a database with them. The file is not opened, because closing it would release SQLite's
/// locks.
fn protect(path: &Path) {
    let Ok(found) = fs::metadata(path) else { return };
    if found.permissions().mode() & MODE_SHARED == 0 {
        return;
    }
    let file = path.display();
    match fs::set_permissions(path, Permissions::from_mode(FILE_MODE)) {
        Ok(()) => {
            tracing::warn!(%file, "other users could read the database: its mode is now 0600");
        }
        Err(error) => {
            let file = exequatur_core::shell::path(path);
            tracing::warn!(%error, "other users can read the database: run `chmod 600 {file}`");
        }
    }
}

/// Returns the error for a file that does not exist. If its directory does not exist either, `init`
/// would fail, too.
fn missing_file_error(path: &Path) -> OpenError {
    let error = PrivateFileError::from_io(path, "read", io::ErrorKind::NotFound.into());
    if matches!(error, PrivateFileError::NoDirectory { .. }) {
        error.into()
    } else {
        OpenError::Missing { location: path.display().to_string() }
    }
}

/// Returns the options of a connection that writes. A backup may be in another journal mode, which a
/// connection that only reads cannot change.
fn writer_options(path: &Path) -> SqliteConnectOptions {
    options(path)
        .journal_mode(SqliteJournalMode::Wal)
        .pragma("cache_size", WRITER_CACHE)
        .pragma("wal_autocheckpoint", CHECKPOINT_PAGES)
}

pub(super) fn options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .synchronous(SqliteSynchronous::Full)
        .busy_timeout(BUSY_TIMEOUT)
        .statement_cache_capacity(STATEMENTS)
        .pragma("journal_size_limit", JOURNAL_BYTES)
        // Overwrite erased data instead of only unlinking it.
        .pragma("secure_delete", "ON")
        // Do not write temporary data to other files.
        .pragma("temp_store", "MEMORY")
        .disable_statement_logging()
}

fn pool(connections: u32) -> SqlitePoolOptions {
    SqlitePoolOptions::new()
        .max_connections(connections)
        .acquire_timeout(ACQUIRE_TIMEOUT)
        // A file connection does not break, so testing or reopening it would only cost time.
        .test_before_acquire(false)
        .idle_timeout(None)
        .max_lifetime(None)
}

async fn migrate(connection: &mut SqliteConnection, location: &str) -> Result<(), OpenError> {
    let done = migrator(MIGRATIONS).run(connection).await;
    done.map_err(|error| not_migrated(error, location, to_open_error))
}

/// Writes the region and the log to the database. Returns false if the log existed already.
async fn bind(
    connection: &mut SqliteConnection,
    binding: &Binding,
    location: &str,
) -> Result<bool, OpenError> {
    let error = |e| to_open_error(location, e);
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(error)?;
    sqlx::query("INSERT INTO region (id, name) VALUES (1, ?1) ON CONFLICT DO NOTHING")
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
        "INSERT INTO audit_log (log, writer_epoch, size, frontier) VALUES (?1, 0, 0, ?2) \
         ON CONFLICT DO NOTHING",
    )
    .bind(binding.log.0.cast_signed())
    .bind(exequatur_audit::Frontier::empty().to_bytes())
    .execute(&mut *tx)
    .await
    .map_err(error)?;
    tx.commit().await.map_err(error)?;
    Ok(made.rows_affected() == 1)
}

async fn check(
    writer: &SqlitePool,
    binding: &Binding,
    access: OpenMode,
    location: &str,
) -> Result<LogId, OpenError> {
    let error = |e| to_open_error(location, e);
    let mut connection = writer.acquire().await.map_err(error)?;
    if !has_tables(&mut connection, location).await? {
        return Err(OpenError::Missing { location: location.to_owned() });
    }
    let region = sqlx::query_scalar("SELECT name FROM region")
        .fetch_optional(&mut *connection)
        .await
        .map_err(error)?;
    check_region(&binding.region, region, location)?;
    if access == OpenMode::Write {
        migrate(&mut connection, location).await?;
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

/// Raises the writer epoch of a log, and returns it. It is a fencing token: each append compares
/// it, so an earlier writer's appends fail from now on.
async fn take_over(writer: &SqlitePool, log: LogId) -> Result<i64, sqlx::Error> {
    sqlx::query_scalar(
        "UPDATE audit_log SET writer_epoch = writer_epoch + 1 WHERE log = ?1 \
         RETURNING writer_epoch",
    )
    .bind(log.0.cast_signed())
    .fetch_one(writer)
    .await
}

/// Returns the number of the last change of the outbox.
async fn last_change(writer: &SqlitePool) -> Result<i64, sqlx::Error> {
    sqlx::query_scalar("SELECT coalesce(max(changed), 0) FROM outbox").fetch_one(writer).await
}

pub(super) fn to_open_error(location: &str, error: sqlx::Error) -> OpenError {
    OpenError::from_store_error(location, classify(error))
}
