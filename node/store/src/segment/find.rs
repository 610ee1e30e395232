//! Finds the records of one person. Segments are decrypted, and tiles only if their tags match.

use std::collections::BTreeSet;

use exequatur_audit::{PersonName, SearchCursor};
use exequatur_verify::jose::sha256;
use sqlx::AssertSqlSafe;

use super::read::{Blob, Parts, RowColumns, Table, decode};
use crate::{
    LogId, OpenMode, PersonIndex, PersonRecords, RecordId, StoreError, StoredRecord,
    backend::{Backend, Value::Number},
};

/// The number of tiles whose tags one statement reads: about 2 MiB.
const TAGS_AT_ONCE: usize = 2_048;
/// The number of segments that one statement reads.
const SEGMENTS_AT_ONCE: usize = 128;
/// The number of tiles that one step decrypts.
const TILES_AT_ONCE: usize = 16;
/// The number of the person's records after which a step ends.
const FOUND_MAX: usize = 256;

/// The column `log`, and the [`RowColumns`].
type SegmentColumns = (i64, i64, i64, i64, Blob, Blob, Blob, Blob);

struct Search<'a> {
    name: &'a PersonName,
    persons: &'a dyn PersonIndex,
    found: PersonRecords,
}

/// Returns the column `tags` of a tile with these records, or `None` if a personal part cannot be read.
pub(super) fn tags(
    persons: &dyn PersonIndex,
    tile: RecordId,
    records: &[StoredRecord],
) -> Option<Vec<u8>> {
    let mut tags = BTreeSet::new();
    for record in records.iter().filter(|record| record.sealed.personal.is_some()) {
        tags.extend(persons.names(&record.sealed)?.iter().map(|name| persons.tag(name, tile)));
    }
    let tags: Vec<u8> = tags.into_iter().flatten().collect();
    Some([tags.as_slice(), &code(persons, tile, &tags)].concat())
}

/// Returns the code that follows the tags of a tile. Without it, a writer of the database could hide
/// records from a search. An older column is no danger, because a tile only loses tags.
fn code(persons: &dyn PersonIndex, tile: RecordId, tags: &[u8]) -> [u8; 4] {
    persons.tag(&PersonName(sha256(&[b"tags ", tags].concat())), tile)
}

/// Returns whether a column `tags` is authentic, and lacks a name.
fn excludes(persons: &dyn PersonIndex, tile: RecordId, column: &[u8], name: &PersonName) -> bool {
    column.split_last_chunk().is_some_and(|(tags, found)| {
        *found == code(persons, tile, tags)
            && !tags.as_chunks().0.contains(&persons.tag(name, tile))
    })
}

/// Implements [`RetentionStore::find_person`](crate::RetentionStore::find_person).
pub(crate) async fn find_person(
    backend: &impl Backend,
    name: &PersonName,
    after: SearchCursor,
    persons: &dyn PersonIndex,
) -> Result<PersonRecords, StoreError> {
    let found = PersonRecords { records: Vec::new(), unreadable: 0, next: after };
    let mut search = Search { name, persons, found };
    match after {
        SearchCursor::Segment(log, first_seq) => search.segments(backend, log, first_seq).await?,
        SearchCursor::Tile(log, first_seq) => search.tiles(backend, log, first_seq).await?,
        SearchCursor::StoredToken(_) => {}
    }
    Ok(search.found)
}

impl Search<'_> {
    async fn segments(
        &mut self,
        backend: &impl Backend,
        log: i64,
        seq: i64,
    ) -> Result<(), StoreError> {
        let text = format!(
            "SELECT log, {} FROM audit_segment WHERE (log, first_seq) > ($1, $2) \
             AND personal IS NOT NULL ORDER BY log, first_seq LIMIT {SEGMENTS_AT_ONCE}",
            Table::Segments.columns(Parts::All)
        );
        let values = vec![Number(log), Number(seq)];
        let rows: Vec<SegmentColumns> =
            backend.rows(OpenMode::Read, AssertSqlSafe(text), values).await?;
        let is_last = rows.len() < SEGMENTS_AT_ONCE;
        for (log, first_seq, count, tip, entries, times, personal, hashes) in rows {
            if self.found.records.len() >= FOUND_MAX {
                return Ok(());
            }
            self.read(log, (first_seq, count, tip, entries, times, personal, hashes));
            self.found.next = SearchCursor::Segment(log, first_seq);
            tokio::task::yield_now().await;
        }
        if is_last {
            self.found.next = SearchCursor::Tile(i64::MIN, -1);
        }
        Ok(())
    }

    async fn tiles(
        &mut self,
        backend: &impl Backend,
        log: i64,
        seq: i64,
    ) -> Result<(), StoreError> {
        let text = format!(
            "SELECT log, first_seq, tags FROM audit_tile WHERE (log, first_seq) > ($1, $2) \
             ORDER BY log, first_seq LIMIT {TAGS_AT_ONCE}"
        );
        let values = vec![Number(log), Number(seq)];
        let rows: Vec<(i64, i64, Blob)> =
            backend.rows(OpenMode::Read, AssertSqlSafe(text), values).await?;
        let (is_last, mut opened) = (rows.len() < TAGS_AT_ONCE, 0);
        let select = format!(
            "SELECT {} FROM audit_tile WHERE log = $1 AND first_seq = $2",
            Table::Tiles.columns(Parts::All)
        );
        for (log, first_seq, tags) in rows {
            if opened >= TILES_AT_ONCE || self.found.records.len() >= FOUND_MAX {
                return Ok(());
            }
            let tile = RecordId { log: LogId(log.cast_unsigned()), seq: first_seq.cast_unsigned() };
            if !tags.is_some_and(|tags| excludes(self.persons, tile, &tags, self.name)) {
                let (text, values) =
                    (AssertSqlSafe(select.clone()), vec![Number(log), Number(first_seq)]);
                let row = backend.rows(OpenMode::Read, text, values).await?;
                row.into_iter().for_each(|row| self.read(log, row));
                opened += 1;
            }
            self.found.next = SearchCursor::Tile(log, first_seq);
        }
        if is_last {
            self.found.next = SearchCursor::StoredToken(None);
        }
        Ok(())
    }

    fn read(&mut self, log: i64, row: RowColumns) {
        let Some(content) = decode(row) else {
            self.found.unreadable += 1;
            return;
        };
        for record in content.records.into_iter().filter(|record| record.sealed.personal.is_some())
        {
            match self.persons.names(&record.sealed) {
                None => self.found.unreadable += 1,
                Some(names) if names.contains(self.name) => {
                    self.found.records.push((LogId(log.cast_unsigned()), record));
                }
                Some(_) => {}
            }
        }
    }
}
