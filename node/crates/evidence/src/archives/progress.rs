//! Keeps in the database how far an archive has each log, because lifecycle rules empty the archive.
//!
//! A forged row counts as 0, and an older row that was put back is too small. So neither lets a node delete
//! a record.

use exequatur_policy::config::ArchiveTarget;
use exequatur_store::{LogId, ProgressCounter, ProgressKey, Store, StoreError, StoredProgress};
use exequatur_verify::jose::{base64url, sha256};

/// A number for each log, which only grows.
pub(super) struct Progress<'a> {
    store: &'a dyn Store,
    counter: ProgressCounter,
    scope: String,
}

impl<'a> Progress<'a> {
    /// The size of the newest head that a place has got.
    pub(super) fn records(store: &'a dyn Store, to: &ArchiveTarget) -> Self {
        Self::new(store, ProgressCounter::ArchivedRecords, to)
    }

    /// The day since 1970 on which the files for standard clients were last renewed.
    pub(super) fn renewals(store: &'a dyn Store, to: &ArchiveTarget) -> Self {
        Self::new(store, ProgressCounter::RenewalDay, to)
    }

    /// The size of the newest head up to which records of other regions' users may have been withheld.
    pub(super) fn withheld(store: &'a dyn Store, to: &ArchiveTarget) -> Self {
        Self::new(store, ProgressCounter::WithheldRecords, to)
    }

    /// The size up to which the place has got those records afterwards.
    pub(super) fn supplied(store: &'a dyn Store, to: &ArchiveTarget) -> Self {
        Self::new(store, ProgressCounter::SuppliedRecords, to)
    }

    /// Creates a counter. Its scope depends only on the archive's location, so an
    /// archive that is renamed keeps its progress.
    fn new(store: &'a dyn Store, counter: ProgressCounter, to: &ArchiveTarget) -> Self {
        let place = match to {
            ArchiveTarget::Folder(path) => format!("file\n{path}"),
            ArchiveTarget::Bucket(bucket) => {
                let endpoint = bucket.endpoint.trim_end_matches('/');
                format!("s3\n{endpoint}\n{}\n{}", bucket.name, bucket.prefix)
            }
        };
        Self { store, counter, scope: base64url(&sha256(place.as_bytes())) }
    }

    pub(super) fn key(&self, log: LogId) -> ProgressKey {
        ProgressKey { counter: self.counter, scope: self.scope.clone(), log }
    }

    /// Returns the number, or 0 if there is no authentic one.
    pub(super) async fn read(&self, log: LogId) -> Result<u64, StoreError> {
        Ok(self.store.progress(&self.key(log)).await?.map_or(0, |row| row.reached))
    }

    /// Raises the number, unless another node has done so.
    pub(super) async fn raise(&self, log: LogId, to: u64) -> Result<(), StoreError> {
        let key = self.key(log);
        loop {
            let from = self.store.progress(&key).await?.map(|row| row.reached);
            if from >= Some(to)
                || self.store.move_progress(&key, from, StoredProgress::new(to)).await?
            {
                return Ok(());
            }
        }
    }
}
