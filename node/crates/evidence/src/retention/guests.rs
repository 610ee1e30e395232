//! Erases and deletes the records of other regions' users, where their home region has approved
//! shorter periods than this region has.
//!
//! The columns by which the store finds what is due know one period for all records. So this reads
//! the logs in order instead, which happens only while an approval is missing. It keeps its
//! position in `audit_progress`, as archives do. A row that is lost or put back makes it
//! read records again.

use std::collections::BTreeSet;

use exequatur_audit::{RecordClass, RecordFacts, Retention, TILE_WIDTH};
use exequatur_core::time::Ttl;
use exequatur_policy::agreement::Keeping;
use exequatur_store::{LogId, ProgressCounter, ProgressKey, StoredLog, StoredProgress};

use super::{Pruner, RetentionError, prune::entry_facts};
use crate::archives::Archiver;

/// The number of tiles that are read before the position is saved.
const STEP_TILES: u64 = 256;
/// The age at which a full tile is certainly packed. Only then can its records be deleted.
const PACKED_AFTER: Ttl = Ttl::from_seconds(2 * 86_400);

/// One period for the users of one region.
struct Sweep {
    counter: ProgressCounter,
    /// The scope of its position. It changes with the holds, so that released records are found again.
    scope: String,
    /// The class of the records that it deletes, or `None` if it erases personal parts.
    class: Option<RecordClass>,
    period: Ttl,
    /// The approved periods, for these users only.
    rules: Retention,
}

/// What a sweep has found in some tiles.
struct Step {
    /// The numbers of the records that are due, in order.
    due: Vec<u64>,
    /// The first record of the next step, or `None` if later records are too young.
    next: Option<u64>,
    /// The end of the first tiles in which nothing can become due later.
    settled: u64,
}

impl Sweep {
    /// Returns the sweep, unless the region's own period is no longer than the approved one.
    fn new(
        own: &Retention,
        home: &str,
        approved: &Keeping,
        class: Option<RecordClass>,
    ) -> Option<Self> {
        let [personal, requests, changes] =
            [approved.keep, approved.requests, approved.changes].map(Ttl::from_seconds);
        let (counter, period, own_period) = match class {
            None => (ProgressCounter::GuestParts, personal, own.personal),
            Some(RecordClass::Request) => (ProgressCounter::GuestRequests, requests, own.requests),
            Some(RecordClass::Change) => (ProgressCounter::GuestChanges, changes, own.changes),
            Some(RecordClass::Permanent) => return None,
        };
        let only_of = Some(home.to_owned());
        (period < own_period).then(|| Self {
            counter,
            scope: format!("{home}:{}", own.holds.revision),
            class,
            period,
            rules: Retention { personal, requests, changes, only_of, ..own.clone() },
        })
    }

    fn key(&self, log: LogId) -> ProgressKey {
        ProgressKey { counter: self.counter, scope: self.scope.clone(), log }
    }

    fn concerns(&self, record: &RecordFacts) -> bool {
        self.rules.is_for(record) && self.class.is_none_or(|class| class == record.class)
    }

    fn is_young(&self, record: &RecordFacts) -> bool {
        record.at >= self.rules.now.minus(self.period)
    }

    fn is_due(&self, record: &RecordFacts) -> bool {
        let has_ended = if self.class.is_some() {
            self.rules.deletes(record)
        } else {
            self.rules.erases(record)
        };
        has_ended && self.concerns(record)
    }
}

impl Pruner {
    fn sweeps(&self, rules: &Retention, class: Option<RecordClass>) -> Vec<Sweep> {
        let guests = self.settings.guests.iter();
        guests.filter_map(|(home, approved)| Sweep::new(rules, home, approved, class)).collect()
    }

    /// Erases the personal parts of other regions' users after the approved period.
    pub(super) async fn erase_guests(&self, rules: &Retention) -> Result<(), RetentionError> {
        for sweep in self.sweeps(rules, None) {
            for stored in self.store.audit_logs().await? {
                let log = stored.log;
                let mut next = Some(self.swept(&sweep, log).await?);
                while let Some(from) = next {
                    let step = self.read_step(&sweep, log, from, stored.edge.size()).await?;
                    if !step.due.is_empty() {
                        let due: BTreeSet<u64> = step.due.iter().copied().collect();
                        self.store
                            .retention()
                            .erase_parts(log, &due, rules, self.persons.as_ref())
                            .await?;
                    }
                    self.save_step(&sweep, log, from, &step).await?;
                    next = step.next;
                }
            }
        }
        Ok(())
    }

    /// Deletes the records of other regions' users after the approved periods, and returns their number.
    pub(super) async fn prune_guests(
        &self,
        stored: &StoredLog,
        rules: &Retention,
        archives: &Archiver,
    ) -> Result<u64, RetentionError> {
        let log = stored.log;
        let mut sweeps = self.sweeps(rules, Some(RecordClass::Request));
        sweeps.extend(self.sweeps(rules, Some(RecordClass::Change)));
        if sweeps.is_empty() {
            return Ok(0);
        }
        let Some((head, end)) = self.deletable(log, archives).await? else { return Ok(0) };
        let mut deleted = 0;
        for sweep in sweeps {
            let mut next = Some(self.swept(&sweep, log).await?);
            while let Some(from) = next {
                let step = self.read_step(&sweep, log, from, end - end % TILE_WIDTH).await?;
                let mut firsts: Vec<u64> =
                    step.due.iter().map(|seq| seq - seq % TILE_WIDTH).collect();
                firsts.dedup();
                if !firsts.is_empty() {
                    // The step has read unproven rows, so it only chooses tiles. Their proven
                    // content decides which records are deleted.
                    let (tiles, records) = self.select(log, &firsts, &head, &sweep.rules).await?;
                    self.announce(log, &records, &sweep.rules).await?;
                    let rows = self.store.retention();
                    for tile in tiles {
                        rows.delete_records(tile, &records, rules).await?;
                    }
                    deleted += records.iter().map(|range| range.end - range.start).sum::<u64>();
                }
                self.save_step(&sweep, log, from, &step).await?;
                next = step.next;
            }
        }
        Ok(deleted)
    }

    /// Returns the number of the first record that a sweep has to read.
    async fn swept(&self, sweep: &Sweep, log: LogId) -> Result<u64, RetentionError> {
        let position = self.store.progress(&sweep.key(log)).await?;
        Ok(position.map_or(0, |position| position.reached))
    }

    /// Moves the position over the settled tiles of a step, unless an earlier step has left some open.
    async fn save_step(
        &self,
        sweep: &Sweep,
        log: LogId,
        from: u64,
        step: &Step,
    ) -> Result<(), RetentionError> {
        let saved = self.store.progress(&sweep.key(log)).await?.map(|row| row.reached);
        if saved.unwrap_or(0) == from && step.settled > from {
            // If this returns false, another node has moved the position.
            self.store
                .move_progress(&sweep.key(log), saved, StoredProgress::new(step.settled))
                .await?;
        }
        Ok(())
    }

    /// Reads some tiles of the records `from..end`. `from` is the first record of a tile.
    async fn read_step(
        &self,
        sweep: &Sweep,
        log: LogId,
        from: u64,
        end: u64,
    ) -> Result<Step, RetentionError> {
        let mut step = Step { due: Vec::new(), next: None, settled: from };
        let packed_before = sweep.rules.now.minus(PACKED_AFTER);
        let mut first = from;
        while first < end {
            if first - from == STEP_TILES * TILE_WIDTH {
                step.next = Some(first);
                break;
            }
            let content = self.store.tile(log, first / TILE_WIDTH).await?.content;
            let entries = (first..).zip(content.entries().unwrap_or_default());
            let records: Vec<(u64, RecordFacts)> =
                entries.filter_map(|(seq, entry)| Some((seq, entry_facts(entry)?))).collect();
            // One record from a wrong clock must not end the sweep.
            if !records.is_empty() && records.iter().all(|(_, record)| sweep.is_young(record)) {
                break;
            }
            let is_unpacked = sweep.class.is_some()
                && records.last().is_some_and(|(_, record)| record.at >= packed_before);
            let due = records.iter().filter(|(_, record)| !is_unpacked && sweep.is_due(record));
            step.due.extend(due.map(|(seq, _)| *seq));
            let is_open = is_unpacked
                || first + TILE_WIDTH > end
                || records
                    .iter()
                    .any(|(_, record)| sweep.concerns(record) && sweep.is_young(record));
            // The position passes only tiles without a gap before them, so an open tile is read
            // again.
            if step.settled == first && !is_open {
                step.settled += TILE_WIDTH;
            }
            first += TILE_WIDTH;
        }
        Ok(step)
    }
}
