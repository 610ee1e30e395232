//! The lock that prevents nodes outside of one cluster from sharing a region's database.
//!
//! A node without `listen.peer` knows only its own revocations, so it must be the only user of the
//! database. Nodes of a cluster exchange revocations and may share it. The lock is an advisory
//! lock in a dedicated session: PostgreSQL releases it when the session ends for any reason. It
//! does not work behind a connection pooler in transaction mode, because the node has no session of
//! its own there.
//!
//! The confirmations of the lock are also how an idle node notices that its server is read-only or
//! silent.

use std::{sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_platform::clock::within;
use futures_util::future::BoxFuture;
use sqlx::PgConnection;
use tokio::task::JoinSet;

use super::{
    classify,
    open::to_open_error,
    presence::{self, Sign},
    route::{ANSWER_MAX, Route},
    session::Session,
};
use crate::{
    AdvisoryLockError, LogId, LoginFiles, OpenError, OpenMode, SharingMode, StoreError,
    column::to_time,
};

/// The first half of the lock's key: "exeq". The second half is the object id of the table
/// `region`, because regions may have separate schemas in one database.
pub(super) const LOCK_CLASS: i32 = 0x6578_6571;

/// The interval at which a waiting node tries to take the lock.
const TRY_EVERY: Duration = Duration::from_secs(1);

/// The number of attempts after which the log repeats that the node is waiting.
const TRIES_PER_WARNING: u32 = 60;

/// The server ends the session of an unresponsive node after about ten seconds. The default is two
/// hours, during which no other node could start.
const KEEPALIVE: [(&str, &str); 4] = [
    ("tcp_keepalives_idle", "5"),
    ("tcp_keepalives_interval", "2"),
    ("tcp_keepalives_count", "3"),
    ("tcp_user_timeout", "10000"),
];

/// The lock on a region's database, with the session that holds it.
pub struct AdvisoryLock {
    route: Arc<Route>,
    location: String,
    sharing: SharingMode,
    /// The session, or `None` after the connection was lost.
    session: Option<Session>,
    /// The process id of the server for the last session that had the lock.
    backend: i32,
    /// The sign of life that the session shows.
    sign: Option<Sign>,
    /// Looks for a newer primary as long as the node runs.
    _watch: JoinSet<()>,
}

/// Implements [`store::lock_database`](crate::lock_database) for PostgreSQL.
pub(crate) async fn lock_database(
    url: &str,
    files: &LoginFiles,
    sharing: SharingMode,
) -> Result<AdvisoryLock, OpenError> {
    let route = Route::shared(url, files, OpenMode::Write).await?;
    let location = route.location();
    let mut session = route.open().await?;
    session.apply(&KEEPALIVE).await.map_err(|error| to_open_error(&location, error))?;
    let mut watch = JoinSet::new();
    watch.spawn(Arc::clone(&route).watch());
    let mut tries = 0_u32;
    loop {
        let tried = route.ask(session.generation, async {
            route.check(&mut session).await?;
            try_lock(&mut session, sharing).await.map_err(classify)
        });
        let (locked, backend) =
            tried.await.map_err(|error| OpenError::from_store_error(&location, error))?;
        match locked {
            None => return Err(OpenError::Missing { location }),
            Some(true) if tries == 0 => {
                let session = Some(session);
                return Ok(AdvisoryLock {
                    route,
                    location,
                    sharing,
                    session,
                    backend,
                    sign: None,
                    _watch: watch,
                });
            }
            // A node that had to wait must start again: what it has read before may be out of date.
            Some(true) => {
                unlock(session).await;
                return Err(OpenError::Released { location });
            }
            Some(false) if tries.is_multiple_of(TRIES_PER_WARNING) => tracing::warn!(
                database = location,
                "another node uses the database: this node waits until that node has stopped, \
                 and then replaces it. To run several nodes at the same time, configure \
                 `listen.peer` on each"
            ),
            Some(false) => {}
        }
        tries = tries.saturating_add(1);
        tokio::time::sleep(TRY_EVERY).await;
    }
}

impl AdvisoryLock {
    /// Checks that no other process runs as the node with this log. Call it before anything is done in
    /// that node's name. It takes up to five seconds if such a process has just vanished.
    ///
    /// # Errors
    /// [`OpenError::RunsElsewhere`], or the server does not respond.
    pub fn require_sole_process(&mut self, log: LogId) -> BoxFuture<'_, Result<(), OpenError>> {
        Box::pin(async move {
            let Self { route, location, session, .. } = self;
            let failed = |error| OpenError::from_store_error(location, error);
            let session =
                session.as_mut().ok_or_else(|| failed(StoreError::unavailable("lock")))?;
            let mut first = None;
            loop {
                let generation = session.generation;
                let looking = async { presence::newest(session, log).await.map_err(classify) };
                let Some(sign) = route.ask(generation, looking).await.map_err(failed)? else {
                    return Ok(());
                };
                if *first.get_or_insert(sign) != sign {
                    return Err(OpenError::RunsElsewhere { location: location.clone() });
                }
                tokio::time::sleep(presence::LOOK_EVERY).await;
            }
        })
    }

    /// Confirms that the node has the lock and is still the writer of its log, and returns the
    /// server's time. After an error, the next call takes the lock again in a new session.
    ///
    /// # Errors
    /// Another node has taken the database or the log, or the server does not respond.
    pub fn confirm(
        &mut self,
        log: LogId,
        writer_epoch: i64,
    ) -> BoxFuture<'_, Result<UnixTime, AdvisoryLockError>> {
        Box::pin(async move {
            let session = match &mut self.session {
                Some(session) => session,
                None => {
                    let session = self.reacquire().await?;
                    self.sign = None;
                    self.session.insert(session)
                }
            };
            // If the caller drops this future, the session remains, and keeps the lock until the
            // node has finished writing.
            let row = sqlx::query_as(
                "SELECT coalesce((SELECT writer_epoch FROM audit_log WHERE log = $1), 0), \
                 extract(epoch FROM clock_timestamp())::bigint",
            )
            .bind(log.0.cast_signed())
            // A pooler in transaction mode could run another session's statement of the same name.
            .persistent(false);
            let asked = self.route.ask(session.generation, async {
                self.route.check(session).await?;
                let (epoch, time): (i64, i64) =
                    row.fetch_one(&mut **session).await.map_err(classify)?;
                let time = to_time(time)?;
                // A node that is alone has the whole database, so a copy waits for that lock.
                if self.sharing == SharingMode::Members {
                    let shown = presence::show(session, log, self.sign, time).await;
                    self.sign = Some(shown.map_err(classify)?);
                }
                Ok((epoch, time))
            });
            match asked.await {
                // A smaller epoch is what a failover has left. The writer claims its log again.
                Ok((epoch, time)) if epoch <= writer_epoch => Ok(time),
                // A later process has become the writer of this log.
                Ok(_) => Err(self.taken()),
                Err(error) => {
                    self.session = None;
                    Err(error.into())
                }
            }
        })
    }

    /// Releases the lock.
    pub async fn release(self) {
        if let Some(session) = self.session {
            unlock(session).await;
        }
    }

    async fn reacquire(&mut self) -> Result<Session, AdvisoryLockError> {
        let mut session = self.route.connect().await?;
        let generation = session.generation;
        let tried = self.route.ask(generation, async {
            session.apply(&KEEPALIVE).await.map_err(classify)?;
            try_lock(&mut session, self.sharing).await.map_err(classify)
        });
        let (locked, backend) = tried.await?;
        if locked == Some(true) {
            self.backend = backend;
            return Ok(session);
        }
        // The lost session keeps the lock until the server notices that it has ended.
        let holders = sqlx::query_scalar(
            "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND granted \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND classid::bigint = $1 AND objid = to_regclass('region')::oid AND objsubid = 2 \
             AND pid <> $2)",
        )
        .bind(i64::from(LOCK_CLASS))
        .bind(self.backend)
        .fetch_one(&mut *session);
        let by_another: bool =
            self.route.ask(generation, async { holders.await.map_err(classify) }).await?;
        if by_another { Err(self.taken()) } else { Err(StoreError::unavailable("lock").into()) }
    }

    fn taken(&self) -> AdvisoryLockError {
        AdvisoryLockError::Taken { location: self.location.clone() }
    }
}

/// Tries to take the lock. Returns true if the session now has it (`None` if the region's tables do
/// not exist), and the session's process id.
async fn try_lock(
    session: &mut PgConnection,
    sharing: SharingMode,
) -> Result<(Option<bool>, i32), sqlx::Error> {
    let statement = match sharing {
        SharingMode::Alone => {
            "SELECT pg_try_advisory_lock($1, to_regclass('region')::oid::int), pg_backend_pid()"
        }
        SharingMode::Members => {
            "SELECT pg_try_advisory_lock_shared($1, to_regclass('region')::oid::int), pg_backend_pid()"
        }
    };
    sqlx::query_as(statement).bind(LOCK_CLASS).fetch_one(session).await
}

/// Releases the lock immediately. Closing the connection alone would release it a moment later.
pub(super) async fn unlock(mut session: Session) {
    let unlocking = async {
        sqlx::query("SELECT pg_advisory_unlock_all()").execute(&mut *session).await?;
        session.close().await
    };
    if !matches!(within(ANSWER_MAX, unlocking).await, Ok(Ok(()))) {
        tracing::debug!("failed to release the database lock, which ends with its connection");
    }
}
