//! Deletes the records whose period has ended.
//!
//! The record `records_pruned` is what distinguishes a deletion from an attack. So a node names only
//! records that it has proven against the anchor of their log, and deletes them only when that record is
//! anchored too. Otherwise a writer of the database could backdate a record to have it deleted. The columns
//! of a row only say which tiles are read: the time that decides is the one in the proven record.

use std::{collections::BTreeSet, time::Duration};

use exequatur_audit::{
    Entry, Event, Frontier, ORDER_MARGIN, Pruning, RecordFacts, Retention, TILE_HEIGHT, TILE_WIDTH,
    TileContent,
};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_store::{
    DatabaseLogs, Head, LogId, ProofError, ProvenTile, RecordId, StoreError, StoredLog, advance,
    provable_head, prove_edge,
};
use rangemap::RangeSet;
use tokio::time::sleep;

use super::{Pruner, RetentionError};
use crate::{archives::Archiver, streams::stream_position};

/// The time without a record after which any node prunes the log of another one.
const ABANDONED_AFTER: Ttl = Ttl::from_seconds(300);
/// The number of ranges in one record: about 5 KiB.
const RANGES_MAX: usize = 128;
/// The interval at which a node looks for a final checkpoint.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The number of looks after which it gives up. A checkpoint takes at most 20 s.
const LOOKS_MAX: u32 = 240;

impl Pruner {
    /// Deletes what is due in this node's log, and in those that no node writes. Returns the number of
    /// records.
    ///
    /// # Errors
    /// The first fault. A log that fails holds back no other.
    pub async fn prune(&self, archives: &Archiver) -> Result<u64, RetentionError> {
        let rules = self.rules().await?;
        let mut deleted = 0;
        let mut fault = None;
        for stored in self.store.audit_logs().await? {
            let is_abandoned = stored.last_recorded_at < rules.now.minus(ABANDONED_AFTER);
            if stored.log == self.store.log() || is_abandoned {
                let own = self.prune_log(&stored, &rules, archives).await;
                let of_guests = Box::pin(self.prune_guests(&stored, &rules, archives)).await;
                for outcome in [own, of_guests] {
                    match outcome {
                        Ok(records) => deleted += records,
                        Err(error) => fault = fault.or(Some(error)),
                    }
                }
            }
        }
        fault.map_or(Ok(deleted), Err)
    }

    async fn prune_log(
        &self,
        stored: &StoredLog,
        rules: &Retention,
        archives: &Archiver,
    ) -> Result<u64, RetentionError> {
        let rows = self.store.retention();
        let log = stored.log;
        if rows.due_tiles(log, stored.edge.size(), rules).await?.is_empty() {
            return Ok(0);
        }
        let Some((head, end)) = self.deletable(log, archives).await? else { return Ok(0) };
        let mut deleted = 0;
        // A tile stays due if it keeps a record for the sake of its predecessor.
        let mut visited = BTreeSet::new();
        loop {
            let mut due = rows.due_tiles(log, end, rules).await?;
            due.retain(|first| visited.insert(*first));
            if due.is_empty() {
                return Ok(deleted);
            }
            // The first numbers come from the database too, so they are checked before they are
            // used.
            if due.iter().any(|first| !first.is_multiple_of(TILE_WIDTH)) {
                return Err(RetentionError::Mismatch(log));
            }
            let (tiles, records) = self.select(log, &due, &head, rules).await?;
            self.announce(log, &records, rules).await?;
            for tile in tiles {
                rows.delete_records(tile, &records, rules).await?;
            }
            deleted += records.iter().map(|range| range.end - range.start).sum::<u64>();
        }
    }

    /// Returns the head that proves a log's records, and the number of the first one that must stay for a
    /// checkpoint, an archive or a stream.
    pub(super) async fn deletable(
        &self,
        log: LogId,
        archives: &Archiver,
    ) -> Result<Option<(Head, u64)>, RetentionError> {
        let store = self.store.as_ref();
        let Some(head) = self.anchor(log).await? else { return Ok(None) };
        let mut end = head.size.min(archives.archived(log).await?);
        if log != store.log() {
            // A log that has lost its end gets no further checkpoint, and a deletion that reaches beyond
            // the last one excuses nothing in a bundle. In the own log, the deletion waits for a later one.
            end = end.min(store.final_head(log, None).await?.map_or(0, |saved| saved.size));
        }
        for stream in &self.settings.streams {
            // A stream that is younger than a log's last writer never copies that log.
            let position = stream_position(store, &stream.name, log).await?;
            end = position.map_or(end, |position| end.min(position.next));
        }
        Ok(Some((head, end)))
    }

    /// Returns the head up to which a log may be pruned.
    async fn anchor(&self, log: LogId) -> Result<Option<Head>, StoreError> {
        let anchor = self.heads.anchored().remove(&log);
        if log == self.store.log() {
            return Ok(anchor);
        }
        // The periods also apply to a log that has lost its end, or is older than the ledger.
        provable_head(self.store.as_ref(), log, anchor).await
    }

    /// Proves tiles, by their first records in ascending order. Returns them with their records that are due.
    pub(super) async fn select(
        &self,
        log: LogId,
        firsts: &[u64],
        head: &Head,
        rules: &Retention,
    ) -> Result<(Vec<ProvenTile>, RangeSet<u64>), RetentionError> {
        // All tiles go into one tree, so they share one proof and need not stay in memory.
        let mut tree = Frontier::empty();
        let mut tiles = Vec::new();
        let mut due = RangeSet::new();
        let mut predecessor_at = None;
        for &first in firsts {
            // `may_delete` needs the time of the record before this tile, so that tile is proven
            // too.
            if tree.size() < first {
                let (_, before) = self.add_tile(log, first - TILE_WIDTH, &mut tree).await?;
                let last = before.entries().and_then(|entries| entries.last());
                predecessor_at = last.and_then(entry_facts).map(|facts| facts.at);
            }
            let (tile, content) = self.add_tile(log, first, &mut tree).await?;
            tiles.push(tile);
            let Some(entries) = content.entries() else {
                predecessor_at = None;
                continue;
            };
            for (seq, entry) in (first..).zip(entries) {
                let facts = entry_facts(entry);
                if facts.as_ref().is_some_and(|facts| may_delete(facts, predecessor_at, rules)) {
                    due.insert(seq..seq + 1);
                }
                predecessor_at = facts.map(|facts| facts.at);
            }
        }
        match prove_edge(&DatabaseLogs(self.store.as_ref()), log, &tree, head).await {
            Ok(()) => Ok((tiles, due)),
            Err(ProofError::Mismatch { .. }) => Err(RetentionError::Mismatch(log)),
            Err(ProofError::Store(error)) => Err(error.into()),
        }
    }

    /// Reads a full tile, and extends a tree to its end. The tile is proven once the tree is.
    async fn add_tile(
        &self,
        log: LogId,
        first: u64,
        tree: &mut Frontier,
    ) -> Result<(ProvenTile, TileContent), RetentionError> {
        advance(&DatabaseLogs(self.store.as_ref()), log, tree, first).await?;
        let content = self.store.tile(log, first / TILE_WIDTH).await?.content;
        let root = content.root().ok_or(RetentionError::Mismatch(log))?;
        tree.push_subtree(root, TILE_HEIGHT);
        Ok((ProvenTile { first: RecordId { log, seq: first }, root }, content))
    }

    /// Records that records are deleted, and waits until that is anchored and in a saved checkpoint.
    pub(super) async fn announce(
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
            // A writer of the database can forge the row of a checkpoint, so it is the anchor that
            // counts. But a bundle can show the record only with a checkpoint.
            let anchor = self.heads.anchored().remove(&history.log);
            let is_final = anchor.is_some_and(|head| head.size > last)
                && self.store.final_head(history.log, Some(last)).await?.is_some();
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

/// Returns what the rules need to know of a record, or `None` if the record was deleted.
#[must_use]
pub fn entry_facts(entry: &Entry) -> Option<RecordFacts> {
    entry.record().map(|sealed| RecordFacts::from_sealed(sealed, UnixTime::default()))
}

/// Returns whether a record is due, and verifiers will accept its deletion. `predecessor_at` is the time of
/// the record before it, unless that was deleted.
///
/// Verifiers cannot see the time of a deleted record, so they judge a deletion by the record before it. If
/// a clock was wrong, that one may be much younger. The record then stays as long as its predecessor does.
fn may_delete(record: &RecordFacts, predecessor_at: Option<UnixTime>, rules: &Retention) -> bool {
    let cutoff = rules.now.minus(rules.requests).max(rules.now.minus(rules.changes));
    rules.deletes(record) && predecessor_at.is_none_or(|at| at < cutoff.plus(ORDER_MARGIN))
}
