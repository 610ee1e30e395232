//! Deletes the records whose period has ended.
//!
//! The record `records_pruned` is what distinguishes a deletion from an attack. So a node names only
//! records that it has compared with a tree of its region, and deletes them only when a final checkpoint
//! covers that record. Otherwise a writer of the database could backdate a record to have it deleted.

use std::time::Duration;

use exequatur_archiver::Archiver;
use exequatur_audit::{Event, Frontier, Pruning, RecordFacts, Retention, TILE_HEIGHT, TILE_WIDTH};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_store::{DatabaseLogs, LogId, RecordId, StoreError, advance};
use rangemap::RangeSet;
use tokio::time::sleep;

use crate::{Custodian, RetentionError};

/// The time without a record after which any node prunes the log of another one.
const ABANDONED_AFTER: Ttl = Ttl::from_seconds(300);
/// The number of ranges in one record: about 5 KiB.
const RANGES_MAX: usize = 128;
/// The interval at which a node looks for a final checkpoint.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The number of looks after which it gives up. A checkpoint takes at most 20 s.
const LOOKS_MAX: u32 = 240;

impl Custodian {
    /// Deletes what is due in this node's log, and in those that no node writes. Returns the number of
    /// records.
    ///
    /// # Errors
    /// The first fault. A log that fails holds back no other.
    pub async fn prune(&self, archives: &Archiver) -> Result<u64, RetentionError> {
        let rules = self.rules(self.past.ok_or(RetentionError::Clock)?).await?;
        let (mut deleted, mut fault) = (0, None);
        for stored in self.store.audit_logs().await? {
            let is_abandoned = stored.last_recorded_at < rules.now.minus(ABANDONED_AFTER);
            if stored.log == self.store.log() || is_abandoned {
                match self.prune_log(stored.log, &rules, archives).await {
                    Ok(records) => deleted += records,
                    Err(error) => fault = fault.or(Some(error)),
                }
            }
        }
        fault.map_or(Ok(deleted), Err)
    }

    async fn prune_log(
        &self,
        log: LogId,
        rules: &Retention,
        archives: &Archiver,
    ) -> Result<u64, RetentionError> {
        let (rows, mut deleted) = (self.store.retention(), 0);
        let mut end = self.store.final_head(log, None).await?.map_or(0, |head| head.size);
        if rows.due_tiles(log, end, rules).await?.is_empty() {
            return Ok(0);
        }
        end = end.min(archives.archived(log).await?);
        for stream in &self.settings.streams {
            // A stream that is younger than a log's last writer never copies that log.
            let position = self.store.stream_position(&stream.name, log).await?;
            end = position.map_or(end, |position| end.min(position.next));
        }
        loop {
            let tiles = rows.due_tiles(log, end, rules).await?;
            if tiles.is_empty() {
                return Ok(deleted);
            }
            let records = self.select(log, &tiles, rules).await?;
            self.announce(log, &records, rules).await?;
            for seq in tiles {
                rows.delete_records(RecordId { log, seq }, &records, rules, &self.persons).await?;
            }
            deleted += records.iter().map(|range| range.end - range.start).sum::<u64>();
        }
    }

    /// Returns the records of these tiles that are due, after it has verified the tiles.
    async fn select(
        &self,
        log: LogId,
        tiles: &[u64],
        rules: &Retention,
    ) -> Result<RangeSet<u64>, RetentionError> {
        let (store, mut due, mut tree) = (self.store.as_ref(), RangeSet::new(), Frontier::empty());
        for &first in tiles {
            advance(&DatabaseLogs(store), log, &mut tree, first).await?;
            let content = store.tile(log, first / TILE_WIDTH).await?.content;
            tree.push_subtree(content.root().ok_or(RetentionError::Mismatch(log))?, TILE_HEIGHT);
            for (seq, entry) in (first..).zip(content.entries().unwrap_or_default()) {
                let facts =
                    entry.record().map(|it| RecordFacts::read(&it.record, UnixTime::default()));
                if facts.is_some_and(|facts| rules.deletes(&facts)) {
                    due.insert(seq..seq + 1);
                }
            }
        }
        let trusted =
            store.audit_edges(log).await?.pop().ok_or(RetentionError::Mismatch(log))?.edge;
        match advance(&DatabaseLogs(store), log, &mut tree, trusted.size()).await {
            Ok(()) if tree == trusted => Ok(due),
            Ok(()) | Err(StoreError::Deleted { .. }) => Err(RetentionError::Mismatch(log)),
            Err(error) => Err(error.into()),
        }
    }

    /// Records that records are deleted, and waits for a final checkpoint.
    async fn announce(
        &self,
        log: LogId,
        records: &RangeSet<u64>,
        rules: &Retention,
    ) -> Result<(), RetentionError> {
        if records.is_empty() {
            return Ok(());
        }
        let history = self.audit.history();
        for ranges in records.iter().cloned().collect::<Vec<_>>().chunks(RANGES_MAX) {
            self.record(Event::RecordsPruned(Pruning {
                of_log: log.to_string(),
                records: ranges.to_vec(),
                requests_before: rules.now.minus(rules.requests),
                changes_before: rules.now.minus(rules.changes),
            }))
            .await?;
        }
        let last = self.audit.head().size.saturating_sub(1);
        for _ in 0..LOOKS_MAX {
            let is_final = self.store.final_head(history.log, Some(last)).await?.is_some();
            // After a repair of the log, that number may be another record's.
            if self.audit.history() != history {
                break;
            }
            if is_final {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(RetentionError::NotFinal)
    }
}
