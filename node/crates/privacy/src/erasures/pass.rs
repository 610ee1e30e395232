//! One pass over the database for some erasures.

use std::collections::BTreeMap;

use exequatur_audit::{PersonDigest, Retention, TILE_WIDTH};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_evidence::retention::{RetentionError, entry_facts};
use exequatur_issuance::stored_tokens::StoredContent;
use exequatur_store::{StoreError, StoredToken};

use super::{
    notes::{MarkWriter, PassError},
    plan::{Job, LogEnds, Outcome},
};
use crate::Custodian;

/// The age that records which were saved again are taken to have, if their tile cannot be read.
const SAVED_AGAIN_WITHIN: Ttl = Ttl::from_seconds(86_400);

impl Custodian {
    /// Carries out `jobs`, and returns their outcomes in the same order. It also deletes the stored entries
    /// of the `waiting` jobs: those are handed out on request, and one reading finds them for any number of
    /// persons.
    pub(crate) async fn pass(
        &self,
        jobs: &[Job],
        waiting: &[Job],
        rules: &Retention,
        mut writer: Option<&mut MarkWriter>,
    ) -> Result<Vec<Outcome>, PassError> {
        let mut by_person: BTreeMap<PersonDigest, Vec<&Job>> = BTreeMap::new();
        for job in jobs.iter().chain(waiting) {
            by_person.entry(job.person).or_default().push(job);
        }
        let is_readable = self.delete_entries(&by_person, writer.as_deref_mut()).await?;
        // Also if nothing was found: a cache may have what another pass has deleted, and a reader of the
        // notes must not learn whether the person was here.
        self.announce_erasure().await?;
        let mut outcomes = Vec::new();
        for job in jobs {
            let mut outcome = self.erase_parts_of(job, rules, writer.as_deref_mut()).await?;
            outcome.is_held_back |= !is_readable;
            outcomes.push(outcome);
        }
        self.store.retention().purge_erased().await?;
        Ok(outcomes)
    }

    /// Returns where the logs end `now`, and the time of the oldest record that was saved again since they
    /// ended at `before`. A writer saves such records first, so one tile of each log shows them.
    pub(crate) async fn find_late_records(
        &self,
        before: &LogEnds,
        now: UnixTime,
    ) -> Result<(LogEnds, Option<UnixTime>), PassError> {
        let mut ends = LogEnds { at: now, sizes: BTreeMap::new() };
        let mut oldest = None;
        for stored in self.store.audit_logs().await? {
            let name = stored.log.to_string();
            let from = before.sizes.get(&name).copied().unwrap_or(0);
            ends.sizes.insert(name, stored.edge.size());
            if stored.edge.size() <= from || *before == LogEnds::default() {
                continue;
            }
            let content = match self.store.tile(stored.log, from / TILE_WIDTH).await {
                Ok(tile) => tile.content,
                // Only a pass moves the ends, so an error here would stop all erasures for good.
                Err(StoreError::Altered { .. }) => {
                    oldest = oldest.into_iter().chain([before.at.minus(SAVED_AGAIN_WITHIN)]).min();
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let entries = (from - from % TILE_WIDTH..).zip(content.entries().unwrap_or_default());
            let times = entries
                .filter(|(seq, _)| *seq >= from)
                .filter_map(|(_, entry)| Some(entry_facts(entry)?.at));
            oldest = times.filter(|at| before.is_late(*at)).chain(oldest).min();
        }
        Ok((ends, oldest))
    }

    /// Returns false if an entry cannot be read, which may be that of any person.
    async fn delete_entries(
        &self,
        jobs: &BTreeMap<PersonDigest, Vec<&Job>>,
        mut writer: Option<&mut MarkWriter>,
    ) -> Result<bool, PassError> {
        let mut is_readable = true;
        let mut after = None;
        loop {
            let rows = self.store.retention().stored_after(after).await?;
            let Some(last) = rows.last() else { return Ok(is_readable) };
            after = Some(last.id);
            let mut ids = Vec::new();
            for row in &rows {
                match self.is_covered(row, jobs) {
                    Some(true) => ids.push(row.id),
                    Some(false) => {}
                    None => is_readable = false,
                }
            }
            self.store.retention().delete_stored(&ids).await?;
            if let Some(writer) = &mut writer {
                writer.renew().await?;
            }
        }
    }

    fn is_covered(
        &self,
        row: &StoredToken,
        jobs: &BTreeMap<PersonDigest, Vec<&Job>>,
    ) -> Option<bool> {
        let content = self.persons.keys.open_stored(&row.id, &row.sealed).ok()?;
        let StoredContent { stamp, names, .. } = StoredContent::read(&content)?;
        let of_names = names.iter().filter_map(|name| jobs.get(&self.persons.digest(name)));
        Some(of_names.flatten().any(|job| job.covers_entry(stamp)))
    }

    async fn erase_parts_of(
        &self,
        job: &Job,
        rules: &Retention,
        mut writer: Option<&mut MarkWriter>,
    ) -> Result<Outcome, PassError> {
        let mut outcome = Outcome::default();
        let mut after = None;
        loop {
            let found = self.search_records(&job.person, after).await?;
            outcome.is_held_back |= found.unreadable > 0;
            let mut erasable = Vec::new();
            for record in &found.records {
                let facts = record.facts();
                if job.covers_record(facts.at, &record.personal, |name| self.persons.digest(name)) {
                    match rules.retains(&facts) {
                        Some(reason) => outcome.retain(&reason),
                        None => erasable.push(record),
                    }
                }
            }
            match self.erase_records(&erasable, rules).await {
                Ok(()) => {}
                // A damaged row keeps this erasure open, and must not stop those of other persons.
                Err(RetentionError::Store(StoreError::Altered { .. })) => {
                    outcome.is_held_back = true;
                }
                Err(error) => return Err(error.into()),
            }
            if let Some(writer) = &mut writer {
                writer.renew().await?;
            }
            after = found.next;
            if after.is_none() {
                return Ok(outcome);
            }
        }
    }
}
