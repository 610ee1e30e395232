//! Keeps the data of revocation current: provides the next status list, follows the issued tokens, and
//! deletes what has expired.

use std::{path::PathBuf, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_ledger::{LOGOUTS_PER_REGION_MAX, revocation::RevocationStatus};
use exequatur_platform::{clock::every, error_chain::with_causes, failpoint, seams::Seams};
use exequatur_store::Store;

use crate::{SharedView, StatusIndexes, own_lists::draw_list};

/// The interval at which new tokens are read.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which expired rows are deleted.
pub const PURGE_INTERVAL: Duration = Duration::from_secs(60);

/// The periodic work on status lists, on the view and on expired rows.
pub struct Upkeep {
    /// The node's view of revocations.
    pub revocations: Arc<SharedView>,
    /// The status lists in which new tokens get an index.
    pub indexes: Arc<StatusIndexes>,
    /// The region's database.
    pub store: Arc<dyn Store>,
    /// The clock, random numbers for new lists, and the threads that write files.
    pub seams: Seams,
    /// The node's own directory.
    pub directory: PathBuf,
}

impl Upkeep {
    /// Reads new tokens into memory, so that a revocation has few left to read.
    pub async fn follow_tokens(&self) {
        let mut look = every(FOLLOW_INTERVAL);
        loop {
            look.tick().await;
            // A revocation reads them itself, and reports a failure.
            let _ = self.store.follow_issued().await;
        }
    }

    /// Deletes expired rows and packs audit records. Under load this takes seconds, so nothing else
    /// waits for it.
    pub async fn purge_store(&self) {
        let mut purge = every(PURGE_INTERVAL);
        loop {
            purge.tick().await;
            let Some(before) = self.deletable_before() else { continue };
            if let Err(error) = self.store.purge(before).await {
                tracing::warn!(%error, "cannot delete expired rows from the database");
            } else if let Err(error) = self.store.retention().pack(before).await {
                tracing::warn!(%error, "cannot pack audit records");
            }
        }
    }

    /// Retires revoked status lists, and creates the next list if one is needed.
    pub async fn provide_list(&self) {
        let view = self.revocations.current();
        let now = self.seams.clock.now();
        self.indexes.retire(|list| view.list(list, now) != RevocationStatus::Free);
        if !self.indexes.wants_next(now) {
            return;
        }
        failpoint!("list-draw");
        match draw_list(self.store.as_ref(), self.directory.clone(), &self.seams).await {
            Ok(list) => self.indexes.provide(list),
            Err(error) => {
                tracing::warn!(
                    error = with_causes(&error),
                    "cannot save the next status list: the node tries again"
                );
            }
        }
    }

    /// Drops expired revocations from the view, and records which status lists are still in use.
    pub async fn purge(&self) {
        if let Some(before) = self.deletable_before() {
            self.revocations.purge(before);
        }
        for list in self.indexes.in_use() {
            let now = self.seams.clock.now();
            if let Err(error) = self.store.use_status_list(list.bits(), now).await {
                tracing::warn!(%error,
                    "cannot record in the database that a status list is in use");
            }
        }
    }

    /// Returns the used share of the space for logouts, of the region with the most logouts.
    #[must_use]
    pub fn logouts_used(&self) -> f64 {
        let view = self.revocations.ledger().load();
        let ledger = &view.ledger;
        let of = |region| ledger.revocations(region).map_or(0, |owner| owner.ended_logins);
        let most = ledger.regions().map(|(region, _)| of(region)).max().unwrap_or_default();
        let [most, limit] = [most, LOGOUTS_PER_REGION_MAX]
            .map(|logouts| f64::from(u32::try_from(logouts).unwrap_or(u32::MAX)));
        most / limit
    }

    /// Returns the time before which expired data may be deleted; `None` while the regions' clocks
    /// differ.
    fn deletable_before(&self) -> Option<UnixTime> {
        self.revocations.deletable_before(self.seams.clock.now())
    }
}

#[cfg(test)]
mod tests;
