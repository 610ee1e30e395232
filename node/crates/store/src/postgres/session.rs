//! A connection, with the role and the timeline that its server has reported.
//!
//! Each session sets a mark. A session that finds another one's mark, or loses its own, runs behind
//! a pooler in transaction mode. The queries here are not prepared, so they work there too.

use std::ops::{Deref, DerefMut};

use exequatur_platform::failpoint;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, FromRow, PgConnection, postgres::PgRow};
use tokio::{task::JoinSet, time::Instant};

use super::{
    choice::{Identity, Status, Timeline},
    endpoint::{Endpoint, Wire},
    fault::Fault,
    login::Credentials,
};

/// Returns the mark that the session had, its new mark, and the state of the server.
const GREET: &str = "SELECT coalesce(current_setting('exequatur.session', true), ''), \
     set_config('exequatur.session', pg_backend_pid() || ' ' || clock_timestamp(), false), \
     pg_is_in_recovery(), current_setting('transaction_read_only')::bool, \
     (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint";

/// Returns the system and its timeline. The control file of a primary lags behind a promotion, but
/// the name of its current WAL file does not.
const TIMELINE: &str = "SELECT system_identifier, CASE WHEN pg_is_in_recovery() \
     THEN greatest((pg_control_checkpoint()).timeline_id, \
     (pg_control_recovery()).min_recovery_end_timeline) \
     ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END \
     FROM pg_control_system()";

const CHECK: &str = "SELECT coalesce(current_setting('exequatur.session', true), ''), \
     current_setting('transaction_read_only')::bool";

/// The classes of SQLSTATEs with which a hosted server refuses a function: not supported, not
/// permitted or not defined, and not possible in its configuration.
const WITHHELD: [&str; 3] = ["0A", "42", "55"];

/// A connection to a server. Dropping it closes its socket.
pub(super) struct Session {
    connection: PgConnection,
    bridge: JoinSet<()>,
    mark: String,
    /// The user that has logged in.
    pub(super) user: String,
    pub(super) opened: Instant,
    /// The time at which the session last became idle.
    pub(super) answered: Instant,
    /// The state of the server when the session began.
    pub(super) status: Status,
    /// The generation of the [`Route`](super::route::Route) to which the session belongs.
    pub(super) generation: u64,
}

impl Session {
    /// Logs in, and asks the server for its state.
    pub(super) async fn open(
        endpoint: &Endpoint,
        credentials: &Credentials,
    ) -> Result<Self, Fault> {
        let Wire { mut connection, user, bridge } = endpoint.connect(credentials).await?;
        let (earlier_mark, mark, is_standby, is_read_only, started): (String, _, _, _, _) =
            row(&mut connection, GREET).await?;
        if !earlier_mark.is_empty() {
            return Err(Fault::SharedSession);
        }
        let timeline = match row::<(i64, i32)>(&mut connection, TIMELINE).await {
            Ok((system, number)) => Timeline { system, number: number.cast_unsigned() },
            Err(error) if is_withheld(&error) => Timeline::default(),
            Err(error) => return Err(error.into()),
        };
        let status = Status { identity: Identity { timeline, started }, is_standby, is_read_only };
        let opened = Instant::now();
        Ok(Self { connection, bridge, mark, user, opened, answered: opened, status, generation: 0 })
    }

    /// Checks that the session still works and is not shared. Returns true if it is read-only.
    pub(super) async fn check(&mut self) -> Result<bool, Fault> {
        failpoint!("database-session");
        let (mark, is_read_only): (String, bool) = row(&mut self.connection, CHECK).await?;
        if mark == self.mark { Ok(is_read_only) } else { Err(Fault::SharedSession) }
    }

    /// Applies settings. PgBouncer refuses them as parameters of a new connection.
    pub(super) async fn apply(&mut self, settings: &[(&str, &str)]) -> Result<(), sqlx::Error> {
        let text: String =
            settings.iter().map(|(name, value)| format!("SET {name} = {value};")).collect();
        self.connection.execute(AssertSqlSafe(text)).await.map(drop)
    }

    /// Closes the session cleanly.
    pub(super) async fn close(mut self) -> Result<(), sqlx::Error> {
        self.connection.close().await?;
        self.bridge.join_next().await;
        Ok(())
    }

    /// Ends a session with a server that must not be used. PgBouncer would keep its connection to
    /// that server for the next client, unless a transaction is open.
    pub(super) async fn reject(mut self) -> Result<(), sqlx::Error> {
        self.connection.execute("BEGIN").await?;
        self.close().await
    }
}

impl Deref for Session {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.connection
    }
}

impl DerefMut for Session {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.connection
    }
}

/// Returns the only row of a query, without preparing it.
async fn row<R: for<'r> FromRow<'r, PgRow>>(
    connection: &mut PgConnection,
    text: &'static str,
) -> Result<R, sqlx::Error> {
    R::from_row(connection.fetch_all(text).await?.first().ok_or(sqlx::Error::RowNotFound)?)
}

fn is_withheld(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| WITHHELD.iter().any(|class| code.starts_with(class)))
}
