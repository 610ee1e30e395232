//! Creates and opens the region's database. Creation is explicit. A database stores the name of its
//! region and rejects any other, and only one process at a time writes to a log.
//!
//! The functions return boxed futures. An `async fn` is compiled again in each crate that awaits
//! it, together with both database drivers.

use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use exequatur_core::region::RegionId;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use sqlx::{
    AssertSqlSafe, SqlSafeStr,
    migrate::{MigrateError, Migration, MigrationType, Migrator},
};

use super::{
    AdvisoryLock, CopyError, FoundingLock, NoteRow, OpenError, SealedSecrets, Store,
    error::OLDER_TABLES, postgres, sqlite,
};

/// The location of the region's database. `Debug` does not show the URL.
#[derive(Clone)]
pub enum Location {
    /// An SQLite file.
    Sqlite {
        /// The database file. The files `.lock`, `-wal` and `-shm` are in the same directory.
        path: PathBuf,
    },
    /// A database on a PostgreSQL server.
    Postgres {
        /// `postgres://user@host:port,host:port/database?sslmode=verify-full`, without a password.
        url: String,
        /// The files with the user and the password.
        files: LoginFiles,
    },
}

/// The files with the credentials for PostgreSQL. They are read together for each new connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginFiles {
    /// The file with the user's name, if the URL has none.
    pub user: Option<PathBuf>,
    /// The file with the password, if the server requires one.
    pub password: Option<PathBuf>,
}

/// The region of a database and the selected log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The region that owns the database.
    pub region: RegionId,
    /// The log.
    pub log: LogId,
    /// True to select the newest log that continues this one.
    pub continued: bool,
}

impl Binding {
    /// Selects a node's log: the original one, or the newest log that continues it.
    #[must_use]
    pub const fn for_node(region: RegionId, log: LogId) -> Self {
        Self { region, log, continued: true }
    }

    /// Selects exactly this log, for reading.
    #[must_use]
    pub const fn exactly(region: RegionId, log: LogId) -> Self {
        Self { region, log, continued: false }
    }
}

/// The number of an audit log. Each node of a region has its own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(pub u64);

impl fmt::Display for LogId {
    /// Formats the number as sixteen hexadecimal digits, like a node id. The first log of a node
    /// has the number of the node's id.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The intended access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens the log for writing: takes it over from its previous writer and migrates the tables.
    Write,
    /// Opens the log for reading, which is possible while a node is running.
    Read,
}

/// The nodes that may use a region's database at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharingMode {
    /// Only this node, because it does not receive the revocations of others.
    Alone,
    /// All nodes of the region that belong to the federation.
    Members,
}

/// Takes the lock on a region's database, and waits while another node has it. Call this before
/// anything is read from the database. Returns `None` for SQLite, where [`open`] locks the file.
///
/// # Errors
/// Returns [`OpenError::Released`] after waiting for another node, because data that the caller has
/// read before may be out of date. Returns other errors if the database does not exist or does not
/// respond.
pub fn lock_database(
    location: &Location,
    sharing: SharingMode,
) -> BoxFuture<'_, Result<Option<AdvisoryLock>, OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { .. } => Ok(None),
            Location::Postgres { url, files } => {
                postgres::lock_database(url, files, sharing).await.map(Some)
            }
        }
    })
}

/// Checks that no other process has the database open, if only one can. A database that does not
/// exist is free. Several nodes can use a PostgreSQL server.
///
/// # Errors
/// Another process uses the SQLite file, or its lock cannot be read.
pub fn check_free(location: &Location) -> Result<(), OpenError> {
    match location {
        Location::Sqlite { path } => sqlite::check_free(path),
        Location::Postgres { .. } => Ok(()),
    }
}

/// Takes the lock that one machine has while it begins to use the region's database, and waits up
/// to half a minute for it. Returns `None` for SQLite, which other machines cannot use.
///
/// # Errors
/// Another machine has the lock, or the database does not exist or does not respond.
pub fn enter(location: &Location) -> BoxFuture<'_, Result<Option<FoundingLock>, OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { .. } => Ok(None),
            Location::Postgres { url, files } => postgres::enter(url, files).await.map(Some),
        }
    })
}

/// Returns the registrations in a region's database, without the ones of removed nodes. There are
/// none if the database does not exist. The node may be running.
///
/// # Errors
/// The database belongs to another region, or does not respond.
pub fn registered<'a>(
    location: &'a Location,
    region: &'a RegionId,
) -> BoxFuture<'a, Result<Vec<Vec<u8>>, OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { path } => sqlite::registered(path).await,
            Location::Postgres { url, files } => {
                let mut entrance = postgres::enter(url, files).await?;
                let occupants = entrance.region_nodes(region).await;
                entrance.release().await;
                Ok(occupants?.unwrap_or_default().registrations)
            }
        }
    })
}

/// Returns the newest generation of the region's secrets, if the database has any.
///
/// # Errors
/// Returns [`OpenError::Missing`] if the database has no tables. Returns other errors if it belongs to
/// another region, or does not respond.
pub fn newest_secrets<'a>(
    location: &'a Location,
    region: &'a RegionId,
) -> BoxFuture<'a, Result<Option<SealedSecrets>, OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { path } => sqlite::newest_secrets(path, region).await,
            Location::Postgres { url, files } => postgres::newest_secrets(url, files, region).await,
        }
    })
}

/// Saves a generation of secrets, and creates the tables if there are none. Returns false and changes
/// nothing if the generation exists.
///
/// # Errors
/// The database cannot be written.
pub fn add_secrets<'a>(
    location: &'a Location,
    secrets: &'a SealedSecrets,
) -> LocalBoxFuture<'a, Result<bool, OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { path } => sqlite::add_secrets(path, secrets).await,
            Location::Postgres { url, files } => postgres::add_secrets(url, files, secrets).await,
        }
    })
}

/// Does the same as [`NoteStore::replace_note`](crate::NoteStore::replace_note) without opening a log, so
/// nodes may be running. The note must [have its HMAC](crate::RowKey::seal_note), and a revision
/// above 0.
///
/// # Errors
/// The database cannot be written.
pub fn save_note<'a>(
    location: &'a Location,
    note: &'a NoteRow,
    before: u64,
) -> LocalBoxFuture<'a, Result<bool, OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { path } => sqlite::save_note(path, note, before).await,
            Location::Postgres { url, files } => {
                postgres::save_note(url, files, note, before).await
            }
        }
    })
}

/// Copies a region's database from an SQLite file to an empty PostgreSQL database, and returns the
/// number of rows. The node must be stopped. `binding` is that of its log.
///
/// # Errors
/// See [`CopyError`]. Nothing was changed then.
pub fn copy<'a>(
    path: &'a Path,
    binding: &'a Binding,
    url: &'a str,
    files: &'a LoginFiles,
) -> LocalBoxFuture<'a, Result<u64, CopyError>> {
    Box::pin(async move {
        let source = sqlite::open(path, binding, OpenMode::Write).await?;
        let copied = postgres::copy(source.pool(), url, files).await;
        source.close().await;
        copied
    })
}

/// Returns the address from which this machine reaches the server of the region's database. There is
/// none if both are the same machine.
pub async fn local_address(location: &Location) -> Option<IpAddr> {
    match location {
        Location::Sqlite { .. } => None,
        Location::Postgres { url, .. } => postgres::local_address(url).await,
    }
}

/// Creates the database, or this node's log in the region's database. The binding must be one from
/// [`Binding::for_node`].
///
/// # Errors
/// The log exists, the database belongs to another region, or it cannot be created.
pub fn create<'a>(
    location: &'a Location,
    binding: &'a Binding,
) -> LocalBoxFuture<'a, Result<(), OpenError>> {
    Box::pin(async move {
        match location {
            Location::Sqlite { path } => sqlite::create(path, binding).await,
            Location::Postgres { url, files } => postgres::create(url, files, binding).await,
        }
    })
}

/// Opens a database that [`create`] has created.
///
/// # Errors
/// The database does not exist, belongs to another region or version, is in use, or does not
/// respond.
pub fn open<'a>(
    location: &'a Location,
    binding: &'a Binding,
    access: OpenMode,
) -> LocalBoxFuture<'a, Result<Arc<dyn Store>, OpenError>> {
    Box::pin(async move {
        Ok::<Arc<dyn Store>, _>(match location {
            Location::Sqlite { path } => Arc::new(sqlite::open(path, binding, access).await?),
            Location::Postgres { url, files } => {
                Arc::new(postgres::open(url, files, binding, access).await?)
            }
        })
    })
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sqlite { path } => f.debug_struct("Sqlite").field("path", path).finish(),
            Self::Postgres { .. } => f.write_str("Postgres(..)"),
        }
    }
}

/// Returns the embedded migrations of one database.
pub(super) fn migrator(files: &[(i64, &'static str, &'static str)]) -> Migrator {
    let migrations = files.iter().map(|&(version, description, sql)| {
        let sql = AssertSqlSafe(sql).into_sql_str();
        Migration::new(version, description.into(), MigrationType::Simple, sql, false)
    });
    Migrator::with_migrations(migrations.collect())
}

/// Checks from the last applied migration that the tables match this build.
pub(super) fn check_schema(
    files: &[(i64, &'static str, &'static str)],
    applied: Option<i64>,
    location: &str,
) -> Result<(), OpenError> {
    let newest = files.last().map(|file| file.0);
    let found = match applied.cmp(&newest) {
        std::cmp::Ordering::Equal => return Ok(()),
        std::cmp::Ordering::Less => OLDER_TABLES,
        std::cmp::Ordering::Greater => "as new as the database",
    };
    Err(OpenError::OtherSchema { location: location.to_owned(), found })
}

/// Refuses a database from before release 0.4.0, given the names of the columns of `audit_log`. No migration
/// leads from there, and its number does not tell: those releases had another first migration.
pub(super) fn check_format(log_columns: &[String], location: &str) -> Result<(), OpenError> {
    if log_columns.is_empty() || log_columns.iter().any(|name| name == "end_mac") {
        return Ok(());
    }
    Err(OpenError::ObsoleteFormat { location: location.to_owned() })
}

/// Returns the error of a migration. `failed` converts errors of the database.
#[expect(clippy::wildcard_enum_match_arm, reason = "MigrateError may grow; the rest is one answer")]
pub(super) fn not_migrated(
    error: MigrateError,
    location: &str,
    failed: fn(&str, sqlx::Error) -> OpenError,
) -> OpenError {
    match error {
        MigrateError::Execute(error) | MigrateError::ExecuteMigration(error, _) => {
            failed(location, error)
        }
        // An unknown version of the program has created the database.
        MigrateError::VersionMissing(_)
        | MigrateError::VersionMismatch(_)
        | MigrateError::VersionTooNew(..)
        | MigrateError::Dirty(_) => OpenError::OtherSchema {
            location: location.to_owned(),
            found: "as new as the database",
        },
        _ => failed(location, sqlx::Error::WorkerCrashed),
    }
}

/// Checks that the database belongs to the configured region.
pub(super) fn check_region(
    region: &RegionId,
    remembered: Option<String>,
    location: &str,
) -> Result<(), OpenError> {
    match remembered {
        None => Err(OpenError::Missing { location: location.to_owned() }),
        Some(got) if got == region.as_str() => Ok(()),
        Some(got) => Err(OpenError::OtherRegion {
            location: location.to_owned(),
            expected: region.clone(),
            got,
        }),
    }
}
