//! Finds the records of one person: by the [index](super::index) where a sound run covers them, and elsewhere
//! by decrypting every personal part. A search goes through each log once, in the order of the records.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::{PersonDigest, SearchCursor, TILE_WIDTH};

use super::{
    index::{Index, Run, Tag, next_row, read_range, read_records},
    read::{RowColumns, records_of, visit_parts},
};
use crate::{
    INDEX_STEP_RECORDS, LogId, PersonIndex, PersonRecords, RecordId, StoreError, StoredRecord,
    backend::Backend,
};

/// The number of heads that one statement reads.
const HEADS_AT_ONCE: usize = 512;
/// The number of buckets after which no further run is looked up with them.
const BUCKETS_MAX: usize = 640;
/// The number of times that a step looks up runs or decrypts a range.
const ROUNDS: usize = 8;
/// The number of the person's records after which a step ends with their tile.
const FOUND_MAX: usize = 256;

struct Search<'a, B> {
    backend: &'a B,
    person: &'a PersonDigest,
    persons: &'a dyn PersonIndex,
    records: Vec<(LogId, StoredRecord)>,
    unreadable: u64,
}

/// What the index says about the records from some tile on.
enum Lookup {
    /// Before the record `end`, only `hits` and the tiles in `unindexed` can be the person's.
    Covered { hits: Vec<u64>, unindexed: Vec<u64>, end: u64 },
    /// No run covers the records before this one.
    Uncovered(u64),
    /// A bucket of this run is missing or fails authentication.
    Unsound(Run),
}

/// Returns the cursor before a tile.
const fn to_cursor(next: RecordId) -> SearchCursor {
    SearchCursor::Record { log: next.log.0.cast_signed(), seq: next.seq }
}

/// Returns the tile with which a search goes on, or `None` after the last record.
const fn from_cursor(cursor: SearchCursor) -> Option<RecordId> {
    match cursor {
        SearchCursor::Record { log, seq } => {
            Some(RecordId { log: LogId(log.cast_unsigned()), seq: seq - seq % TILE_WIDTH })
        }
        SearchCursor::StoredToken(_) => None,
    }
}

/// Implements [`RetentionStore::find_person`](crate::RetentionStore::find_person).
pub(crate) async fn find_person<B: Backend>(
    backend: &B,
    person: &PersonDigest,
    after: SearchCursor,
    persons: &dyn PersonIndex,
) -> Result<PersonRecords, StoreError> {
    let mut search = Search { backend, person, persons, records: Vec::new(), unreadable: 0 };
    let next = match from_cursor(after) {
        Some(from) => search.step(from).await?.map_or(SearchCursor::StoredToken(None), to_cursor),
        None => after,
    };
    Ok(PersonRecords { records: search.records, unreadable: search.unreadable, next })
}

impl<B: Backend> Search<'_, B> {
    /// Returns the tile with which the next step begins, or `None` after the last one.
    async fn step(&mut self, mut from: RecordId) -> Result<Option<RecordId>, StoreError> {
        for _ in 0..ROUNDS {
            let Some(next) = next_row(self.backend, from).await? else { return Ok(None) };
            if self.is_full() {
                return Ok(Some(next));
            }
            from = RecordId { log: next.log, seq: self.round(next).await? };
        }
        Ok(Some(from))
    }

    /// Searches some tiles, and returns the first record after them.
    async fn round(&mut self, from: RecordId) -> Result<u64, StoreError> {
        let index = Index::new(self.backend, from.log, self.persons)?;
        let tag = Tag::of(self.person);
        let mut lookup = look_up(&index, from.seq, tag).await?;
        if let Lookup::Unsound(suspect) = lookup {
            // A merge may have replaced the buckets after the head was read.
            lookup = look_up(&index, from.seq, tag).await?;
            if let Lookup::Unsound(run) = &lookup
                && run.id == suspect.id
            {
                // The search is complete without this, also in a database that it cannot change.
                let _ = index.discard(run).await;
            }
        }
        let until = match lookup {
            Lookup::Covered { hits, unindexed, end } => {
                return self.read_covered(from.log, &hits, &unindexed, end).await;
            }
            Lookup::Uncovered(until) => until,
            Lookup::Unsound(run) => run.records.end,
        };
        self.decrypt(from.log, from.seq..until.min(from.seq + INDEX_STEP_RECORDS)).await
    }

    /// Reads what a [`Lookup::Covered`] names, or the first tiles of it. Returns the first record after that.
    async fn read_covered(
        &mut self,
        of: LogId,
        mut hits: &[u64],
        unindexed: &[u64],
        mut end: u64,
    ) -> Result<u64, StoreError> {
        if let Some(last) = hits.get(FOUND_MAX.saturating_sub(self.records.len())) {
            // A cursor names a tile, so a step can end only at the end of one.
            end = (last + 1).next_multiple_of(TILE_WIDTH);
        }
        for (tile, decrypted) in unindexed.iter().zip(0_u64..) {
            if *tile >= end {
                break;
            }
            let (before, later) = hits.split_at(hits.partition_point(|hit| hit < tile));
            self.read_hits(of, before).await?;
            if self.is_full() || decrypted * TILE_WIDTH >= INDEX_STEP_RECORDS {
                return Ok(*tile);
            }
            self.decrypt(of, *tile..*tile + TILE_WIDTH).await?;
            hits = later;
        }
        let (before, _) = hits.split_at(hits.partition_point(|hit| *hit < end));
        self.read_hits(of, before).await?;
        Ok(end)
    }

    /// Reads these records, which are sorted, and decrypts no others.
    async fn read_hits(&mut self, of: LogId, mut hits: &[u64]) -> Result<(), StoreError> {
        while !hits.is_empty() {
            let (rows, wanted) = read_records(self.backend, of, &mut hits).await?;
            // A record that the index names and no row has is counted, so that the result does not
            // look complete.
            for hit in wanted {
                self.unreadable += u64::from(!rows.iter().any(|row| records_of(row).contains(hit)));
            }
            for row in &rows {
                self.read_row(of, row, Some(wanted));
            }
        }
        Ok(())
    }

    /// Decrypts all parts of whole tiles, or of the first ones. Returns the first record after those.
    async fn decrypt(&mut self, of: LogId, records: Range<u64>) -> Result<u64, StoreError> {
        let mut tile = records.start;
        for row in read_range(self.backend, of, &records).await? {
            let first = records_of(&row).start;
            if first >= tile + TILE_WIDTH {
                tile = first - first % TILE_WIDTH;
                if self.is_full() {
                    return Ok(tile);
                }
                tokio::task::yield_now().await;
            }
            self.read_row(of, &row, None);
        }
        Ok(records.end)
    }

    fn read_row(&mut self, of: LogId, row: &RowColumns, wanted: Option<&[u64]>) {
        let visited = visit_parts(row, |part| {
            if wanted.is_some_and(|wanted| !wanted.contains(&part.seq)) {
                return;
            }
            // Two names may share a tag, so a hit of the index counts only if the decrypted part
            // has the whole digest.
            match self.persons.names(part.salt, &part.personal) {
                None => self.unreadable += 1,
                Some(names) if names.contains(self.person) => {
                    self.records.extend(part.into_record().map(|record| (of, record)));
                }
                Some(_) => {}
            }
        });
        self.unreadable += u64::from(visited.is_none());
    }

    const fn is_full(&self) -> bool {
        self.records.len() >= FOUND_MAX
    }
}

/// Looks a tag up in the runs that follow each other without a gap, from the one with the record `from` on.
async fn look_up<B: Backend>(
    index: &Index<'_, B>,
    from: u64,
    tag: Tag,
) -> Result<Lookup, StoreError> {
    let heads = index.heads(from, HEADS_AT_ONCE).await?;
    let mut runs = Vec::new();
    let mut wanted = Vec::new();
    let mut reach = from;
    for (_, head) in heads {
        let Some(run) = head else { continue };
        if runs.is_empty() && run.records.start > from {
            return Ok(Lookup::Uncovered(run.records.start));
        }
        if run.records.start > reach || wanted.len() >= BUCKETS_MAX {
            break;
        }
        wanted.extend(run.buckets_of(tag));
        reach = run.records.end;
        runs.push(run);
    }
    if runs.is_empty() {
        return Ok(Lookup::Uncovered(u64::MAX));
    }
    let mut read = index.buckets(&wanted).await?;
    let mut hits = Vec::new();
    let mut unindexed = Vec::new();
    let mut end = from;
    for run in runs {
        let Some(found) = hits_in(index, &run, tag, &mut read) else {
            if end == from {
                return Ok(Lookup::Unsound(run));
            }
            break;
        };
        hits.extend(found.into_iter().filter(|hit| *hit >= end));
        unindexed.extend(run.unindexed.iter().copied().filter(|tile| *tile >= end));
        end = run.records.end;
    }
    // Two names of one record may have the same tag.
    hits.dedup();
    Ok(Lookup::Covered { hits, unindexed, end })
}

/// Returns the records of a run that have a tag, in order, or `None` if a bucket is missing or
/// fails authentication.
fn hits_in<B: Backend>(
    index: &Index<'_, B>,
    run: &Run,
    tag: Tag,
    read: &mut BTreeMap<u64, Vec<u8>>,
) -> Option<Vec<u64>> {
    let mut hits = Vec::new();
    for bucket in run.buckets_of(tag) {
        let entries = index.open(run, bucket, read)?.into_iter().filter(|entry| entry.tag() == tag);
        hits.extend(entries.map(|entry| run.records.start + entry.offset()));
    }
    Some(hits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_goes_on_at_the_beginning_of_a_tile() {
        let next = RecordId { log: LogId(u64::MAX), seq: 512 };
        assert_eq!(from_cursor(to_cursor(next)), Some(next));
        assert_eq!(from_cursor(to_cursor(RecordId { seq: 700, ..next })), Some(next));
    }
}
