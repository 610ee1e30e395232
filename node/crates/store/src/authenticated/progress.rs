//! Authenticates the progress of archives and deletions. A forged number could let a node delete records
//! that no archive has, or keep those that are due, so the counter returns to 0.

use futures_util::future::BoxFuture;

use super::AuthenticatedStore;
use crate::{ProgressKey, ProgressStore, StoreError, StoredProgress};

impl ProgressStore for AuthenticatedStore {
    fn progress<'a>(
        &'a self,
        key: &'a ProgressKey,
    ) -> BoxFuture<'a, Result<Option<StoredProgress>, StoreError>> {
        Box::pin(async move {
            let Some(found) = self.database.progress(key).await? else { return Ok(None) };
            if self.macs.progress(key, found.reached).matches(&found.mac) {
                return Ok(Some(found));
            }
            self.alarm.raise("audit_progress");
            let first = StoredProgress::new(0);
            // If the row has changed again, the next move fails, and the caller reads it again.
            self.move_progress(key, Some(found.reached), first).await?;
            Ok(Some(first))
        })
    }

    fn move_progress<'a>(
        &'a self,
        key: &'a ProgressKey,
        from: Option<u64>,
        to: StoredProgress,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        let to = StoredProgress { mac: self.macs.progress(key, to.reached), ..to };
        self.database.move_progress(key, from, to)
    }
}
