//! Shows whether a process runs as a node, so that a copy of its machine does not take its audit log.
//!
//! The node holds a shared advisory lock whose key is its log and the server's present second. Any user
//! can see that in `pg_locks`, and it writes nothing. A plain lock would not do: behind a proxy, the session
//! of a machine that has crashed can stay for hours, and would keep that machine from starting again.

use std::time::Duration;

use exequatur_core::time::UnixTime;
use sqlx::PgConnection;

use crate::LogId;

/// The interval at which a starting node looks at the sign.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The age in seconds from which a sign is that of a process that has stopped or hangs.
const SILENT_AFTER: i64 = 5;

/// A node's sign of life: a second of the server's clock, modulo 2^32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sign(i32);

fn low_half(number: u64) -> i32 {
    let [.., a, b, c, d] = number.to_be_bytes();
    i32::from_be_bytes([a, b, c, d])
}

/// Replaces the session's sign `shown` by that of `now`, and returns the new one.
pub(super) async fn show(
    session: &mut PgConnection,
    log: LogId,
    shown: Option<Sign>,
    now: UnixTime,
) -> Result<Sign, sqlx::Error> {
    let sign = Sign(low_half(now.seconds()));
    if shown != Some(sign) {
        // The new sign comes first, so that there is no moment without one. The function ignores a null.
        sqlx::query(
            "SELECT pg_try_advisory_lock_shared($1, $2), pg_advisory_unlock_shared($1, $3)",
        )
        .bind(low_half(log.0))
        .bind(sign.0)
        .bind(shown.map(|shown| shown.0))
        .persistent(false)
        .execute(session)
        .await?;
    }
    Ok(sign)
}

/// Returns the newest sign of a log, unless there is none or it is old.
pub(super) async fn newest(
    session: &mut PgConnection,
    log: LogId,
) -> Result<Option<Sign>, sqlx::Error> {
    let newest: Option<i64> = sqlx::query_scalar(
        "SELECT max(objid::bigint) FROM pg_locks WHERE locktype = 'advisory' AND granted \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
         AND classid::bigint = $1 AND objsubid = 2 \
         AND abs(extract(epoch FROM clock_timestamp())::bigint - objid::bigint) < $2",
    )
    .bind(i64::from(low_half(log.0).cast_unsigned()))
    .bind(SILENT_AFTER)
    .persistent(false)
    .fetch_one(session)
    .await?;
    Ok(newest.map(|second| Sign(low_half(second.cast_unsigned()))))
}
