//! Erases what a search has found of one person.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::Retention;
use exequatur_evidence::retention::RetentionError;
use exequatur_store::LogId;

use crate::{
    Custodian,
    search::{Findings, FoundRecord},
};

impl Custodian {
    /// Returns the rules for an erasure now, or for a report if `erases` is false.
    ///
    /// # Errors
    /// The database fails. An erasure also fails while clocks differ if `audit.minimum` is set, because a
    /// clock that is ahead would end that period early.
    pub async fn subject_rules(&self, erases: bool) -> Result<Retention, RetentionError> {
        let needs_time = erases && self.settings.minimum.is_some();
        let now = self.past.or_else(|| (!needs_time).then(|| self.clock.now()));
        self.rules(now.ok_or(RetentionError::Clock)?).await
    }

    /// Erases what one step of a search has found, except the personal parts that `rules` retain. If it
    /// has deleted stored entries, or the search has ended, it also truncates the log of SQLite and lets every
    /// machine empty its caches.
    ///
    /// # Errors
    /// The database fails, or the holds have changed. The step can be repeated.
    pub async fn erase_found(
        &self,
        found: &Findings,
        rules: &Retention,
    ) -> Result<(), RetentionError> {
        let erasable: Vec<&FoundRecord> = found
            .records
            .iter()
            .filter(|record| rules.retains(&record.facts()).is_none())
            .collect();
        self.erase_records(&erasable, rules).await?;
        let ids: Vec<[u8; 32]> = found.stored.iter().map(|entry| entry.id).collect();
        self.store.retention().delete_stored(&ids).await?;
        // No cache has personal parts, so the many steps of a busy person do not wait for the caches. The
        // last step does even if it has found nothing, because an earlier attempt may have failed just here.
        if !ids.is_empty() || found.next.is_none() {
            self.remove_traces().await?;
        }
        Ok(())
    }

    pub(crate) async fn erase_records(
        &self,
        records: &[&FoundRecord],
        rules: &Retention,
    ) -> Result<(), RetentionError> {
        let mut by_log: BTreeMap<LogId, BTreeSet<u64>> = BTreeMap::new();
        for record in records {
            by_log.entry(record.log).or_default().insert(record.stored.seq);
        }
        for (log, numbers) in &by_log {
            self.store.retention().erase_parts(*log, numbers, rules, &self.persons).await?;
        }
        Ok(())
    }

    /// Removes the copies of erased rows. Caches come first, because they are still being served.
    pub(crate) async fn remove_traces(&self) -> Result<(), RetentionError> {
        self.announce_erasure().await?;
        Ok(self.store.retention().purge_erased().await?)
    }
}
