//! Access to a region's database for a machine that has no log in it yet: a lock that one machine
//! has at a time, and the nodes that the region already has. The lock prevents that two machines
//! create the region's keys or found its ledger at the same time.

use std::time::Duration;

use exequatur_core::region::RegionId;
use futures_util::future::BoxFuture;

use super::{
    advisory_lock::{LOCK_CLASS as NODES, unlock},
    open::to_open_error,
    route::Route,
    session::Session,
};
use crate::{LoginFiles, OpenError, OpenMode};

/// The first half of the lock's key: "exer". The second half is the object id of the schema,
/// because the region has no tables yet.
const LOCK_CLASS: i32 = 0x6578_6572;

/// The number of attempts to take the lock, one per second. `init` needs a few seconds, and more
/// with a slow HSM.
const TRIES: u32 = 30;
const TRY_EVERY: Duration = Duration::from_secs(1);

/// The lock, with the session that has it.
pub struct FoundingLock {
    location: String,
    session: Session,
}

/// The nodes of a region, according to its database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionNodes {
    /// The registrations of the nodes.
    pub registrations: Vec<Vec<u8>>,
    /// True if a node uses the database now.
    pub in_use: bool,
}

/// Implements [`store::enter`](crate::enter) for PostgreSQL.
pub(crate) async fn enter(url: &str, files: &LoginFiles) -> Result<FoundingLock, OpenError> {
    let route = Route::shared(url, files, OpenMode::Write).await?;
    let location = route.location();
    let mut session = route.open().await?;
    for _ in 0..TRIES {
        let locked: bool = sqlx::query_scalar(
            "SELECT pg_try_advisory_lock($1, coalesce((SELECT oid::int FROM pg_namespace \
             WHERE nspname = current_schema()), 0))",
        )
        .bind(LOCK_CLASS)
        .fetch_one(&mut *session)
        .await
        .map_err(|error| to_open_error(&location, error))?;
        if locked {
            return Ok(FoundingLock { location, session });
        }
        tokio::time::sleep(TRY_EVERY).await;
    }
    Err(OpenError::Entering { location })
}

impl FoundingLock {
    /// Returns the nodes that the region has, or `None` if the database has no tables of a region.
    ///
    /// # Errors
    /// The database belongs to another region, or does not respond.
    pub fn region_nodes<'a>(
        &'a mut self,
        region: &'a RegionId,
    ) -> BoxFuture<'a, Result<Option<RegionNodes>, OpenError>> {
        Box::pin(async move {
            let location = self.location.as_str();
            let session = &mut *self.session;
            let error = |error| to_open_error(location, error);
            let (has_region, has_nodes): (bool, bool) = sqlx::query_as(
                "SELECT to_regclass('region') IS NOT NULL, to_regclass('registration') IS NOT NULL",
            )
            .fetch_one(&mut *session)
            .await
            .map_err(error)?;
            if !has_region {
                return Ok(None);
            }
            let name: Option<String> = sqlx::query_scalar("SELECT name FROM region")
                .fetch_optional(&mut *session)
                .await
                .map_err(error)?;
            if let Some(got) = name.filter(|name| name != region.as_str()) {
                return Err(OpenError::OtherRegion {
                    location: location.to_owned(),
                    expected: region.clone(),
                    got,
                });
            }
            let mut registrations: Vec<Vec<u8>> = Vec::new();
            if has_nodes {
                registrations = sqlx::query_scalar(
                    "SELECT document FROM registration WHERE length(document) > 0 ORDER BY node",
                )
                .fetch_all(&mut *session)
                .await
                .map_err(error)?;
            }
            let in_use: bool = sqlx::query_scalar(
                "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND granted \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND classid::bigint = $1 AND objid = to_regclass('region')::oid AND objsubid = 2)",
            )
            .bind(i64::from(NODES))
            .fetch_one(&mut *session)
            .await
            .map_err(error)?;
            Ok(Some(RegionNodes { registrations, in_use }))
        })
    }

    /// Releases the lock.
    pub async fn release(self) {
        unlock(self.session).await;
    }
}
