//! Reads the timeline of a server. A promotion begins a new one (PostgreSQL manual, section
//! "Timelines").

use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::AssertSqlSafe;

use super::PostgresStore;
use crate::{OpenMode, ServerIdentity, StoreError, backend::Backend as _};

/// The system identifier and the timeline as one number; null on a standby. The name of a WAL file
/// begins with its timeline. `pg_control_checkpoint` has the old one until the next checkpoint.
const TIMELINE: &str = "CASE WHEN NOT pg_is_in_recovery() THEN \
     (SELECT system_identifier FROM pg_control_system()) \
     # ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint END";

/// Asks for the timeline until the server refuses to tell.
#[derive(Default)]
pub(super) struct TimelineQuery {
    is_refused: AtomicBool,
}

impl TimelineQuery {
    pub(super) async fn read(&self, store: &PostgresStore) -> Result<ServerIdentity, StoreError> {
        if !self.is_refused.load(Ordering::Relaxed) {
            match select(store, TIMELINE).await {
                Ok(ServerIdentity { timeline: None, .. }) => {
                    return Err(StoreError::unavailable("the server is a standby"));
                }
                // The role lacks a privilege, or the server has storage of its own kind.
                Err(StoreError::Refused { code }) if is_permanent(&code) => {
                    tracing::warn!(
                        code,
                        "the database does not tell its timeline, so the node cannot notice that \
                         a failover has lost the last records of a machine that crashed: allow \
                         `pg_control_system` and `pg_current_wal_lsn`, or replicate synchronously"
                    );
                    self.is_refused.store(true, Ordering::Relaxed);
                }
                read => return read,
            }
        }
        select(store, "NULL::bigint").await
    }
}

/// Returns true for the SQLSTATEs of a function that is forbidden, missing, or not supported.
fn is_permanent(code: &str) -> bool {
    ["42501", "42883", "0A000", "55000"].iter().any(|state| code.starts_with(state))
}

async fn select(store: &PostgresStore, timeline: &str) -> Result<ServerIdentity, StoreError> {
    let text = AssertSqlSafe(format!("SELECT {}, {timeline}", PostgresStore::STARTED));
    let row = store.rows(OpenMode::Write, text, Vec::new()).await?.pop();
    let (started, timeline) = row.ok_or(StoreError::damaged("a row is missing"))?;
    Ok(ServerIdentity { started, timeline })
}
