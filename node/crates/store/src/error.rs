//! Errors of the region's database. Messages contain no row data and no password. Messages of the
//! database server may quote data, so only those of certain error codes are kept.

use std::ops::Range;

use exequatur_core::{database_url::DatabaseUrlError, region::RegionId};
use exequatur_platform::{error_chain::with_causes, private_file::PrivateFileError};

/// The SQLSTATE of a server that cannot write.
pub(super) const READ_ONLY: &str = "25006";
/// The SQLSTATE of a server without a free connection.
pub(super) const TOO_MANY: &str = "53300";
/// The words in the code of every error that shows two statements of one session on different server
/// connections. A pooler in transaction mode causes that, and so does one that sends reads to a standby. The
/// node cannot tell them apart.
pub(super) const POOL_MODE: &str =
    "a connection pooler must keep each session on one connection to the primary";
/// What ends those errors.
pub(super) const POOL_MODE_ADVICE: &str = "set `pool_mode = session` in PgBouncer or \
                                           `load_balance_mode = off` in Pgpool-II, and restart the pooler";
/// The beginning of the code for a primary that another server has replaced.
pub(super) const OLD_TIMELINE: &str = "old timeline";
/// The beginning of the code for a server that is not the one that the node has chosen.
pub(super) const REPLACED: &str = "the server has restarted or was replaced";
/// The code for a panic of the driver.
pub(super) const PANIC: &str = "panic";

/// Reasons why an operation on the database failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No space is left; nothing was saved.
    #[error("the region's database is full: add space, and issuing resumes by itself")]
    Full,
    /// The database does not respond in time, is read-only, or refuses the login. A later attempt
    /// may succeed.
    #[error("{}", explain(code))]
    Unavailable {
        /// SQLSTATE with the server's message, SQLite's extended code, or the cause in words.
        code: String,
    },
    /// Another process now writes this log. This process must not write again.
    #[error(
        "another process took over this audit log: run one node on a database, or several with \
         `listen.peer` in each region file"
    )]
    Fenced,
    /// The given tree is not the stored one. Nothing was saved.
    #[error("the audit log has changed since this process read it: read it again")]
    Behind,
    /// Written data may be lost. The process must stop and restart from the data on the disk.
    #[error("the disk failed to store written data (`{code}`): restart the node")]
    NotDurable {
        /// SQLite's extended code.
        code: String,
    },
    /// The stored data is invalid.
    #[error("the region's database is damaged: {what}")]
    Damaged {
        /// A description of the fault, without data.
        what: &'static str,
    },
    /// Records of an audit log are missing, unreadable, or stored twice.
    #[error("cannot read {} of the audit log: run `exequatur audit verify`", name_records(records))]
    Altered {
        /// The numbers of the records. More may follow.
        records: Range<u64>,
    },
    /// Records of an audit log are missing, and only their hashes remain.
    #[error("{} of the audit log: deleted", name_records(records))]
    Deleted {
        /// The numbers of the records, within one tile. More may follow.
        records: Range<u64>,
    },
    /// The holds are no longer those by which a change was decided. The rest of it was not made.
    #[error("a hold of audit records has begun or ended meanwhile: try again")]
    HoldsChanged,
    /// The database refused a statement.
    #[error(
        "the region's database refused a statement (`{code}`): if another program has changed its tables or \
         their privileges, keep a copy and undo that, or restore a backup"
    )]
    Refused {
        /// SQLSTATE or SQLite's extended code, with the message if that quotes no data.
        code: String,
    },
}

/// Reasons why a node does not hold the lock of its region's database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdvisoryLockError {
    /// Another node has the lock. This node must stop, because it no longer receives all
    /// revocations.
    #[error(
        "another node has taken over `{location}`, so this node has stopped: run one node on a \
         database, or several with `listen.peer` in each region file"
    )]
    Taken {
        /// The server and the database.
        location: String,
    },
    /// The server does not respond. A later attempt may succeed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Reasons why a database could not be copied. Nothing was changed then.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// One of the databases cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A database failed.
    #[error("the region's database was not copied")]
    Failed(#[from] StoreError),
    /// The target contains a region.
    #[error("`{location}` already contains a region: name an empty database")]
    NotEmpty {
        /// The server and the database.
        location: String,
    },
}

/// Reasons why a database could not be created or opened. `location` is the file, or the server and
/// the database.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum OpenError {
    #[error("`{location}` holds no database of a region: run `exequatur init`")]
    Missing { location: String },
    #[error(
        "the region's database `{location}` has no audit log for this node: run `exequatur init` on \
         this node"
    )]
    NoLog { location: String },
    #[error("`{location}` does not exist: create it with `createdb`, then run `exequatur init`")]
    NoDatabase { location: String },
    #[error("`{location}` already contains this node's audit log: run `exequatur init` only once")]
    Exists { location: String },
    #[error(
        "`{location}` is the database of region `{got}`, not of `{expected}`: check `[store]` in \
         the region file"
    )]
    OtherRegion { location: String, expected: RegionId, got: String },
    #[error(
        "`{location}` is in use by another process: stop that process. To run several nodes in a \
         region, use PostgreSQL and configure `listen.peer` on each node"
    )]
    InUse { location: String },
    #[error(
        "another machine runs `exequatur init` with `{location}`: try again when it has finished"
    )]
    Entering { location: String },
    #[error("another node used `{location}` until now: restart this node")]
    Released { location: String },
    #[error(
        "the tables of `{location}` belong to another version of `exequatur`: run a version {found}"
    )]
    OtherSchema { location: String, found: &'static str },
    #[error(
        "the database `{location}` was written by a release before 0.4.0, and this program opens only \
         those of 0.4.0 or later. It is unchanged: run the release that wrote it, or name an empty \
         database. A new region also needs its own key store, `cluster.directory`, `cluster.rollback_guard` and \
         state directory (`--state`)"
    )]
    ObsoleteFormat { location: String },
    #[error("`{location}` has `synchronous_commit = off`, so records can be lost: set it to `on`")]
    NotSynchronous { location: String },
    /// The URL cannot be used. The error does not show it, because it may contain a password.
    #[error("the database URL is invalid: {0}: {hint}", hint = .0.hint())]
    Url(DatabaseUrlError),
    #[error(transparent)]
    File(#[from] PrivateFileError),
    #[error("the user of the database (`store.user_file`)")]
    UserFile(#[source] PrivateFileError),
    #[error("the password of the database (`store.password_file`)")]
    PasswordFile(#[source] PrivateFileError),
    #[error(
        "PostgreSQL refuses the password of `{user}` for `{location}`: check `store.password_file`"
    )]
    PasswordRefused { user: String, location: String },
    #[error(
        "PostgreSQL refuses `{user}` for `{location}` ({said}): check `store.url`, \
         `store.password_file` and the server's `pg_hba.conf`"
    )]
    UserRefused {
        user: String,
        location: String,
        /// SQLSTATE and message of the server.
        said: String,
    },
    #[error(
        "nothing listens at `{address}`: check that PostgreSQL is running, and the URL of the \
         database"
    )]
    NotListening { address: String },
    #[error("`{address}` (`store.url`) cannot be reached: {reason}")]
    Unreachable { address: String, reason: String },
    #[error(
        "`{location}` has no primary that can write ({found}): promote a standby, or name the \
         primary in `store.url`"
    )]
    NoPrimary {
        location: String,
        /// What was found at each address.
        found: String,
    },
    #[error(
        "another process runs as this node on `{location}`, so this machine is a copy of a running one: \
         to make it a further machine, delete its `cluster.directory` and `cluster.rollback_guard`, and \
         run `exequatur init`"
    )]
    RunsElsewhere { location: String },
    #[error(
        "no trusted TLS connection to `{address}`: {reason}; in `store.url`, `sslrootcert` names \
         the CA of the server, and `sslmode` sets what is checked"
    )]
    NoTls { address: String, reason: String },
    #[error("`{location}` cannot be opened (`{code}`): check the database and start again")]
    Unavailable {
        location: String,
        /// The cause, as in [`StoreError::Unavailable`].
        code: String,
    },
    #[error("`{location}` cannot be opened")]
    Store { location: String, source: StoreError },
}

/// The version that opens older tables, in words.
pub(super) const OLDER_TABLES: &str = "as old as the database, or start the node to update it";

impl OpenError {
    /// Returns whether the tables belong to an older version. A node updates them when it starts.
    #[must_use]
    pub fn is_older_schema(&self) -> bool {
        matches!(self, Self::OtherSchema { found, .. } if *found == OLDER_TABLES)
    }

    /// Returns whether the database is away, so that a later attempt may succeed with the same settings
    /// and credentials.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NotListening { .. } | Self::Unreachable { .. } | Self::NoPrimary { .. }
        ) || matches!(self, Self::Unavailable { code, .. } if is_transient_code(code))
            || matches!(self, Self::Store { source, .. } if source.is_transient())
    }

    /// Returns the error for a database that could not be opened because of `source`.
    pub(super) fn from_store_error(location: &str, source: StoreError) -> Self {
        let location = location.to_owned();
        if let StoreError::Unavailable { code } = source {
            Self::Unavailable { location, code }
        } else {
            Self::Store { location, source }
        }
    }
}

impl StoreError {
    /// Returns whether a later attempt may succeed with the same settings and credentials.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Full)
            || matches!(self, Self::Unavailable { code } if is_transient_code(code))
    }

    /// Returns whether the database, or its pooler, works but has no free connection. Load causes that.
    #[must_use]
    pub fn is_overload(&self) -> bool {
        matches!(self, Self::Unavailable { code } if is_overload_code(code))
    }

    pub(super) fn unavailable(code: impl Into<String>) -> Self {
        Self::Unavailable { code: code.into() }
    }

    pub(super) const fn damaged(what: &'static str) -> Self {
        Self::Damaged { what }
    }
}

/// Returns `record 3`, or `records 3 to 5` with the last number included.
pub(super) fn name_records(records: &Range<u64>) -> String {
    match records.end.saturating_sub(1) {
        last if last > records.start => format!("records {} to {last}", records.start),
        _ => format!("record {}", records.start),
    }
}

/// Returns true if the code of an error says that the user or the password was refused: by
/// PostgreSQL (class 28), or by PgBouncer, which uses 08P01 for all its errors.
pub(super) fn is_login_refused(code: &str) -> bool {
    code.starts_with("28") || code.starts_with("08P01") && code.contains("authentication failed")
}

/// Returns true for the code of PostgreSQL or Pgpool-II without a free connection, or for PgBouncer's words.
fn is_overload_code(code: &str) -> bool {
    code.starts_with(TOO_MANY) || code.starts_with("08P01") && code.contains("no more connections")
}

/// Returns false if the code of [`StoreError::Unavailable`] points to settings or credentials.
fn is_transient_code(code: &str) -> bool {
    // SQLite's codes are shorter than a SQLSTATE. A file becomes usable by itself only if it is busy
    // or locked.
    if let Ok(extended) = code.parse::<u32>()
        && code.len() < 5
    {
        return matches!(extended & 0xff, 5 | 6);
    }
    // PgBouncer has one SQLSTATE for all its errors, so its words must decide.
    let wrong = [POOL_MODE, "unsupported startup parameter", "no such database", "no such user"];
    !(is_login_refused(code)
        || code.starts_with("TLS")
        || code.starts_with("3D")
        || wrong.iter().any(|words| code.contains(words)))
}

/// The code of a purge that a reader of SQLite has prevented.
pub(super) const LOG_IN_USE: &str = "a reader needs the write-ahead log";

/// Returns the message of [`StoreError::Unavailable`]: the cause that the code stands for, and the
/// next step.
fn explain(code: &str) -> String {
    let (cause, step) = if code.starts_with(READ_ONLY) {
        ("is read-only", "issuing resumes when `store.url` leads to a primary that can write")
    } else if code.starts_with(OLD_TIMELINE) {
        ("has failed over", "issuing resumes when `store.url` leads to the new primary")
    } else if code.starts_with(REPLACED) {
        ("has changed", "the node connects again by itself")
    } else if code.starts_with("TLS") {
        ("has no trusted connection", "check its certificate, and `sslrootcert` in `store.url`")
    } else if is_login_refused(code) {
        ("refuses the login", "issuing resumes when the files of `[store]` have valid credentials")
    } else if code.contains(POOL_MODE) {
        ("shares or splits its sessions", POOL_MODE_ADVICE)
    } else if is_overload_code(code) {
        ("has no free connection", "end other sessions, or raise its limit of connections")
    } else if code == LOG_IN_USE {
        (
            "still has erased data in its files",
            "try again when the reader, such as a backup, has ended",
        )
    } else if code == PANIC {
        ("has a fault in its driver", "the node continues; please report the panic in its log")
    } else {
        ("does not answer", "check the database; issuing resumes when it answers")
    };
    format!("the region's database {cause} (`{code}`): {step}")
}

/// Maps errors without a database code, for both databases.
#[expect(clippy::wildcard_enum_match_arm, reason = "sqlx::Error may grow; the rest is one answer")]
pub(super) fn without_code(error: &sqlx::Error) -> StoreError {
    match error {
        sqlx::Error::Io(error) => StoreError::unavailable(with_causes(error)),
        sqlx::Error::Tls(error) => {
            StoreError::unavailable(format!("TLS: {}", with_causes(&**error)))
        }
        sqlx::Error::PoolTimedOut => StoreError::unavailable("pool"),
        sqlx::Error::PoolClosed => StoreError::unavailable("closed"),
        sqlx::Error::WorkerCrashed => StoreError::unavailable("worker"),
        sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_) => {
            StoreError::damaged("a column does not have the type that its migration defines")
        }
        sqlx::Error::RowNotFound => StoreError::damaged("a row is missing"),
        _ => StoreError::unavailable("driver"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_settings_and_credentials_are_not_transient() {
        for (code, is_transient) in [
            ("57P03: the database system is starting up", true),
            ("53300: too many clients", true),
            ("40001", true),
            ("Connection reset by peer", true),
            ("5", true),
            ("14", false),
            ("28P01: password authentication failed", false),
            ("3D000: no database", false),
            ("08P01: unsupported startup parameter: options", false),
            ("TLS: invalid peer certificate", false),
            (POOL_MODE, false),
        ] {
            let error = StoreError::unavailable(code);
            assert_eq!(error.is_transient(), is_transient, "{code}");
            assert_eq!(OpenError::from_store_error("db", error).is_transient(), is_transient);
        }
    }
}
