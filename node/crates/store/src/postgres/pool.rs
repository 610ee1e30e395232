//! The connections for statements. The pool of sqlx 0.9 cannot serve here: it knows one host,
//! reports a refused connection as a timeout, and waits without a limit for a silent server when a
//! connection returns.

use std::{
    ops::{Deref, DerefMut},
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_platform::{clock::within, sync::lock};
use sqlx::{Connection as _, PgConnection};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{classify, route::Route, session::Session};
use crate::{OpenMode, ServerIdentity, StoreError, backend::contain_panic};

/// The number of connections of a node: one writes records, the others revoke, purge and read.
const CONNECTIONS: u32 = 4;

/// The time limits of a session in milliseconds, so that no statement, lock or forgotten
/// transaction of a node blocks other nodes for longer.
const SESSION: [(&str, &str); 3] = [
    ("statement_timeout", "4000"),
    ("lock_timeout", "3000"),
    ("idle_in_transaction_session_timeout", "10000"),
];

/// The time after which a connection is replaced, so that the server frees its memory.
const LIFETIME: Duration = Duration::from_secs(30 * 60);

/// The time for which a session that has answered needs no check before a commit.
const RECENT: Duration = Duration::from_secs(1);

/// The time limit of an operation with all its statements. Requests have shorter deadlines.
const OPERATION_MAX: Duration = Duration::from_secs(30);

/// The time that operations have to finish after the node has left their server.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// The time limit for a statement that has lost its caller, and for closing all connections. It is
/// longer than the limit of a statement.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// Up to [`CONNECTIONS`] sessions with the primary.
pub(super) struct Pool {
    route: Arc<Route>,
    permits: Arc<Semaphore>,
    idle: Arc<Mutex<Vec<Session>>>,
    /// The task that closes idle sessions when their generation ends, and those that return
    /// sessions.
    tasks: Mutex<JoinSet<()>>,
}

/// A session in use. Dropping it returns it to the pool, except in a panic.
pub(super) struct PoolSession<'p> {
    pool: &'p Pool,
    /// This is `None` only when the value ends.
    held: Option<(Session, OwnedSemaphorePermit)>,
}

impl Pool {
    pub(super) fn new(route: Arc<Route>) -> Self {
        let idle: Arc<Mutex<Vec<Session>>> = Arc::default();
        let mut departures = route.departures();
        let sessions = Arc::clone(&idle);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while departures.changed().await.is_ok() {
                lock(&sessions).clear();
            }
        });
        let permits = Arc::new(Semaphore::new(CONNECTIONS as usize));
        Self { route, permits, idle, tasks: Mutex::new(tasks) }
    }

    /// Returns a session that has just been checked, or a new one.
    pub(super) async fn acquire(&self) -> Result<PoolSession<'_>, StoreError> {
        self.take(Duration::ZERO).await
    }

    /// Does the same, but saves the round trip of the check if the session has answered recently.
    /// This suits only a statement that itself fails on a server that is read-only or another one.
    pub(super) async fn acquire_recent(&self) -> Result<PoolSession<'_>, StoreError> {
        self.take(RECENT).await
    }

    async fn take(&self, unchecked_for: Duration) -> Result<PoolSession<'_>, StoreError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| StoreError::unavailable("closed"))?;
        let route = &self.route;
        let session = loop {
            let Some(mut session) = lock(&self.idle).pop() else { break self.connect().await? };
            if !route.is_current(&session) || session.opened.elapsed() > LIFETIME {
                drop(within(LEAVE_MAX, Box::pin(session.close())).await);
            } else if session.answered.elapsed() < unchecked_for
                || route.ask(session.generation, route.check(&mut session)).await.is_ok()
            {
                break session;
            }
        };
        Ok(PoolSession { pool: self, held: Some((session, permit)) })
    }

    /// Implements [`Backend::guard`](crate::backend::Backend::guard).
    pub(super) async fn guard<T>(
        &self,
        operation: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let mut departures = self.route.departures();
        let generation = self.route.generation();
        let left = async {
            // The pool keeps the sender.
            // A server that the node has left may never answer, so the operation gets only a short
            // time to end.
            let _ = departures.changed().await;
            sleep(LEAVE_MAX).await;
            departures.borrow().clone()
        };
        tokio::select! {
            biased;
            done = within(OPERATION_MAX, contain_panic(operation)) => {
                let done = done.unwrap_or_else(|_| Err(StoreError::unavailable("deadline")));
                done.inspect_err(|error| self.route.notice(generation, error))
            }
            cause = left => Err(cause),
        }
    }

    /// Waits for running statements, and closes all connections.
    pub(super) async fn close(&self) {
        let closing = async {
            // Holding all permits shows that no statement runs.
            let _all = self.permits.acquire_many(CONNECTIONS).await;
            let sessions = std::mem::take(&mut *lock(&self.idle));
            self.permits.close();
            for session in sessions {
                // The socket is closed in any case.
                drop(session.close().await);
            }
        };
        if timeout(CLOSE_MAX, Box::pin(closing)).await.is_err() {
            tracing::warn!("PostgreSQL did not answer in time: its connections are closed");
        }
        self.permits.close();
        lock(&self.tasks).abort_all();
        lock(&self.idle).clear();
    }

    async fn connect(&self) -> Result<Session, StoreError> {
        let mut session = self.route.connect().await?;
        let mut settings = SESSION.to_vec();
        // A writer leaves the setting alone: with it, operators stop the writes to a server.
        if self.route.access == OpenMode::Read {
            settings.push(("default_transaction_read_only", "on"));
        }
        let generation = session.generation;
        self.route
            .ask(generation, async { session.apply(&settings).await.map_err(classify) })
            .await?;
        Ok(session)
    }

    /// Makes a session idle once its last statement, or the rollback of its transaction, has ended.
    fn release(&self, mut session: Session, permit: OwnedSemaphorePermit) {
        let mut departures = self.route.departures();
        let (Ok(runtime), true) =
            (Handle::try_current(), session.generation == self.route.generation())
        else {
            return;
        };
        let route = Arc::clone(&self.route);
        let idle = Arc::clone(&self.idle);
        let returning = async move {
            let is_ready = tokio::select! {
                answer = within(CLOSE_MAX, session.ping()) => matches!(answer, Ok(Ok(()))),
                _ = departures.changed() => false,
            };
            if is_ready {
                make_idle(session, &idle, &route);
            }
            drop(permit);
        };
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(returning, &runtime);
    }
}

/// Adds a session that has just answered to the idle ones, unless its generation has ended.
fn make_idle(mut session: Session, idle: &Mutex<Vec<Session>>, route: &Route) {
    let mut idle = lock(idle);
    if session.generation == route.generation() {
        session.answered = Instant::now();
        idle.push(session);
    }
}

impl PoolSession<'_> {
    /// Returns the session to the pool without a round trip. The caller has read the whole answer
    /// to its last statement, and has no open transaction.
    pub(super) fn release_ready(mut self) {
        if let Some((session, _permit)) = self.held.take() {
            make_idle(session, &self.pool.idle, &self.pool.route);
        }
    }

    /// Returns the identity of the session's server.
    pub(super) fn server(&self) -> ServerIdentity {
        self.held.as_ref().map(|(session, _)| session.status.identity.server()).unwrap_or_default()
    }
}

impl Deref for PoolSession<'_> {
    type Target = PgConnection;

    #[expect(clippy::expect_used, reason = "the session is taken only when the value ends")]
    fn deref(&self) -> &PgConnection {
        &self.held.as_ref().expect("a session").0
    }
}

impl DerefMut for PoolSession<'_> {
    #[expect(clippy::expect_used, reason = "the session is taken only when the value ends")]
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.held.as_mut().expect("a session").0
    }
}

impl Drop for PoolSession<'_> {
    fn drop(&mut self) {
        // After a panic, the driver may be in the middle of a message.
        if let Some((session, permit)) = self.held.take().filter(|_| !std::thread::panicking()) {
            self.pool.release(session, permit);
        }
    }
}
