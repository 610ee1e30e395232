//! Erases personal parts and deletes records, by rewriting their rows.
//!
//! A row is replaced only if neither it nor the holds have changed since they were read. Its columns
//! `…_since` leave out held records, so such a row is not read again until the holds change.

use std::collections::BTreeSet;

use exequatur_audit::{RecordClass, RecordFacts, Retention, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_platform::failpoint;
use rangemap::RangeSet;
use sqlx::AssertSqlSafe;

use super::{
    format::{self, Hashes},
    index::{Change, remove_entries},
    personal_columns,
    read::{Blob, Parts, RowContent, Table, decode},
    too_long,
};
use crate::{
    LogId, NoteKind, OpenMode, PersonIndex, ProvenTile, RecordId, StoreError, StoredRecord,
    backend::{
        Backend,
        Value::{self, Bytes, Number, Optional, OptionalBytes},
        log, seq, time,
    },
    column,
};

/// Selects tiles of the log `$1` that end by record `$2`, and may have requests from before `$3` or
/// changes from before `$4`.
pub(crate) const DUE_TILES: &str = "SELECT first_seq FROM (SELECT first_seq FROM audit_tile \
     WHERE log = $1 AND requests_since < $3 AND first_seq + 256 <= $2 \
     ORDER BY requests_since LIMIT 2048) AS requests UNION \
     SELECT first_seq FROM (SELECT first_seq FROM audit_tile \
     WHERE log = $1 AND changes_since < $4 AND first_seq + 256 <= $2 \
     ORDER BY changes_since LIMIT 2048) AS changes ORDER BY first_seq";

/// The revision of the note `$1`.
const HOLDS: &str = "coalesce((SELECT revision FROM region_note WHERE name = $1), 0)";

/// The columns `log`, `revision` and `newest`, and the [`RowColumns`](super::read::RowColumns).
type Columns = (i64, i64, i64, i64, i64, i64, Blob, Blob, Blob, Blob);

/// Changes rows by the rules of one moment.
pub(crate) struct Rewriter<'a, B> {
    pub(crate) backend: &'a B,
    pub(crate) rules: &'a Retention,
}

/// A row as it was read.
struct Place {
    table: Table,
    log: LogId,
    first_seq: i64,
    tip: i64,
    revision: i64,
    newest: i64,
}

/// Returns the query for some rows with a personal part from before `$1`, or that were held by other holds
/// than those of the revision `$2`.
pub(crate) fn select_due() -> [(Table, String); 2] {
    // INVARIANT: segments come first. Records that are packed meanwhile are then found in their tile.
    [Table::Segments, Table::Tiles].map(|table| {
        (table, select(table, "personal_since < $1 OR held < $2 OR held > $2 LIMIT 32"))
    })
}

fn select(table: Table, condition: &str) -> String {
    let name = table.name();
    let columns = table.columns(Parts::All);
    format!("SELECT log, revision, newest, {columns} FROM {name} WHERE {condition}")
}

fn facts(record: &StoredRecord) -> RecordFacts {
    RecordFacts::read(&record.sealed.record, record.recorded_at)
}

/// Returns the time of the latest event in a column `entries`, or 0 if it is unreadable.
fn latest_event(entries: Blob) -> i64 {
    let records = entries.and_then(|column| format::read_entries(&column)).unwrap_or_default();
    let times =
        records.iter().map(|sealed| RecordFacts::read(&sealed.record, UnixTime::default()).at);
    times.max().map_or(0, column::from_time)
}

/// Erases the personal parts of the selected records, and returns their number.
fn erase(content: &mut RowContent, selects: impl Fn(&StoredRecord) -> bool) -> u64 {
    let selected = content
        .records
        .iter_mut()
        .filter(|record| record.sealed.personal.is_some() && selects(record));
    selected.filter_map(|record| record.sealed.personal.take()).count() as u64
}

impl<B: Backend> Rewriter<'_, B> {
    /// Implements [`RetentionStore::erase_expired`](crate::RetentionStore::erase_expired).
    pub(crate) async fn erase_expired(&self) -> Result<u64, StoreError> {
        self.backend.remove_abandoned_copies();
        let before = self.rules.now.minus(self.rules.personal);
        let mut total = 0;
        for (table, text) in select_due() {
            loop {
                let values = vec![time(before), seq(self.rules.holds.revision)];
                let rows = self.read(table, text.clone(), values).await?;
                if rows.is_empty() {
                    break;
                }
                // A row that has changed since it was read is still due, and is read again.
                for (place, content) in rows {
                    let Some(mut content) = content else {
                        self.erase_unreadable(&place, before).await?;
                        continue;
                    };
                    let erased = erase(&mut content, |record| self.rules.erases(&facts(record)));
                    total +=
                        erased * u64::from(self.write(&place, &content, false, Vec::new()).await?);
                }
            }
        }
        Ok(total)
    }

    /// Implements [`RetentionStore::erase_parts`](crate::RetentionStore::erase_parts).
    pub(crate) async fn erase_parts(
        &self,
        of: LogId,
        records: &BTreeSet<u64>,
        persons: &dyn PersonIndex,
    ) -> Result<(), StoreError> {
        const HAS_RECORD: &str = "log = $1 AND first_seq >= $2 AND first_seq <= $3 \
             AND first_seq + records > $3";
        self.backend.remove_abandoned_copies();
        for table in [Table::Segments, Table::Tiles] {
            let mut next = records.first();
            while let Some(&record) = next {
                let values = vec![log(of), seq(record - record % TILE_WIDTH), seq(record)];
                let mut end = record + 1;
                for (place, content) in self.read(table, select(table, HAS_RECORD), values).await? {
                    let mut content =
                        content.ok_or(StoreError::Altered { records: record..end })?;
                    let mut erased = content.records.clone();
                    erased.retain(|found| {
                        found.sealed.personal.is_some() && records.contains(&found.seq)
                    });
                    let in_index = remove_entries(self.backend, of, &erased, persons).await?;
                    let is_erased = erase(&mut content, |found| records.contains(&found.seq)) == 0
                        || self.write(&place, &content, false, in_index).await?;
                    let last = content.records.last().map_or(record, |last| last.seq.max(record));
                    // After a conflict with another writer, the same row is read again.
                    end = if is_erased { last + 1 } else { record };
                }
                next = records.range(end..).next();
            }
        }
        Ok(())
    }

    /// Implements [`RetentionStore::delete_records`](crate::RetentionStore::delete_records).
    pub(crate) async fn delete_records(
        &self,
        tile: ProvenTile,
        records: &RangeSet<u64>,
    ) -> Result<(), StoreError> {
        let RecordId { log: of, seq: first_seq } = tile.first;
        let altered = || StoreError::Altered { records: first_seq..first_seq + TILE_WIDTH };
        let place = vec![log(of), seq(first_seq)];
        let heads =
            "SELECT size FROM final_head WHERE log = $1 AND size > $2 AND size < $2 + 256 LIMIT 1";
        let heads: Vec<(i64,)> = self.backend.rows(OpenMode::Read, heads, place.clone()).await?;
        loop {
            let text = select(Table::Tiles, "log = $1 AND first_seq = $2");
            let row = self.read(Table::Tiles, text, place.clone()).await?.pop();
            let Some((place, Some(mut content))) = row else { return Err(altered()) };
            // The row may have changed since it was proven. Deleting its records then would destroy
            // the evidence of that change.
            if content.clone().into_tile().root() != Some(tile.root) {
                return Err(altered());
            }
            // A tile that has only its root is written too, which corrects false columns `…_since`.
            if let Hashes::Leaves(leaves) = &mut content.hashes {
                let deleted =
                    content.records.extract_if(.., |record| records.contains(&record.seq));
                leaves.extend(
                    deleted.map(|record| (format::position(record.seq), record.sealed.leaf)),
                );
            }
            // Only leaves prove that the log continues a head which ends within the tile.
            if content.records.is_empty() && heads.is_empty() {
                content.hashes = Hashes::Root(tile.root);
            }
            if self.write(&place, &content, true, Vec::new()).await? {
                return Ok(());
            }
        }
    }

    async fn read(
        &self,
        table: Table,
        text: String,
        values: Vec<Value>,
    ) -> Result<Vec<(Place, Option<RowContent>)>, StoreError> {
        let rows: Vec<Columns> =
            self.backend.rows(OpenMode::Read, AssertSqlSafe(text), values).await?;
        let read = |(
            log,
            revision,
            newest,
            first_seq,
            count,
            tip,
            entries,
            times,
            personal,
            hashes,
        ): Columns| {
            let content = decode((first_seq, count, tip, entries.clone(), times, personal, hashes));
            // The column `newest` decides when an unreadable row is erased, so it must not be older than
            // the records that can still be read.
            let newest = if content.is_some() { newest } else { newest.max(latest_event(entries)) };
            let place =
                Place { table, log: LogId(log.cast_unsigned()), first_seq, tip, revision, newest };
            (place, content)
        };
        Ok(rows.into_iter().map(read).collect())
    }

    /// Erases the column `personal` as a whole, when the newest record is due and nothing is held.
    async fn erase_unreadable(&self, place: &Place, before: UnixTime) -> Result<bool, StoreError> {
        let holds = &self.rules.holds;
        let held = (!holds.by_name.is_empty()).then(|| column::from_seq(holds.revision));
        let since = Some(place.newest)
            .filter(|newest| held.is_none() && *newest >= column::from_time(before));
        let mut columns = vec![("personal_since", Optional(since)), ("held", Optional(held))];
        columns.extend(held.or(since).is_none().then_some(("personal", OptionalBytes(None))));
        self.update(place, columns, Vec::new()).await
    }

    /// Replaces a row together with the changes `in_index`. Returns false if the row or the index has changed
    /// since it was read.
    async fn write(
        &self,
        place: &Place,
        RowContent { records, hashes }: &RowContent,
        has_deleted: bool,
        in_index: Vec<Change>,
    ) -> Result<bool, StoreError> {
        let holds = &self.rules.holds;
        let all = records.iter().map(|record| (record.sealed.personal.is_some(), facts(record)));
        let (free, held): (Vec<_>, Vec<_>) =
            all.partition(|(_, facts)| holds.covering(facts).is_none());
        let since = |selects: &dyn Fn(bool, RecordClass) -> bool| {
            let selected =
                free.iter().filter(|(is_personal, facts)| selects(*is_personal, facts.class));
            Optional(selected.map(|(_, facts)| column::from_time(facts.at)).min())
        };
        let times: Vec<_> = records.iter().map(|record| record.recorded_at).collect();
        let parts: Vec<_> = records.iter().map(|record| record.sealed.personal.as_ref()).collect();
        let mut columns = vec![
            ("held", Optional((!held.is_empty()).then(|| column::from_seq(holds.revision)))),
            ("personal_since", since(&|is_personal, _| is_personal)),
            (
                "personal",
                OptionalBytes(personal_columns(&times, &parts)?.map(|(_, column)| column)),
            ),
        ];
        if place.table == Table::Tiles {
            columns.extend([
                ("requests_since", since(&|_, class| class == RecordClass::Request)),
                ("changes_since", since(&|_, class| class == RecordClass::Change)),
            ]);
        }
        if has_deleted {
            let sealed: Vec<_> = records.iter().map(|record| &record.sealed).collect();
            columns.extend([
                ("entries", Bytes(format::write_entries(&sealed).ok_or_else(too_long)?)),
                ("times", Bytes(format::write_times(&times))),
                ("hashes", Bytes(format::write_hashes(hashes))),
            ]);
        }
        self.update(place, columns, in_index).await
    }

    async fn update(
        &self,
        place: &Place,
        columns: Vec<(&str, Value)>,
        mut in_index: Vec<Change>,
    ) -> Result<bool, StoreError> {
        // The statement itself compares the revision of the holds, so that no hold can be saved
        // between a separate check and the erasure.
        let set = (7..).zip(&columns).map(|(number, (name, _))| format!("{name} = ${number}"));
        let text = format!(
            "UPDATE {} SET {}, revision = revision + 1 \
             WHERE {HOLDS} = $2 AND log = $3 AND first_seq = $4 AND tip = $5 AND revision = $6",
            place.table.name(),
            set.collect::<Vec<_>>().join(", ")
        );
        let holds = vec![Bytes(NoteKind::Holds.name().into()), seq(self.rules.holds.revision)];
        let row =
            [log(place.log), Number(place.first_seq), Number(place.tip), Number(place.revision)];
        let values =
            holds.iter().cloned().chain(row).chain(columns.into_iter().map(|(_, value)| value));
        let values: Vec<Value> = values.collect();
        failpoint!("audit-rewrite");
        let is_written = if in_index.is_empty() {
            self.backend.change(AssertSqlSafe(text), values).await? > 0
        } else {
            // Either half alone would leave an entry, or a part, that no later search finds.
            in_index.push(Change { text, values, is_required: true });
            self.backend.guard(self.backend.change_together(in_index)).await?
        };
        if is_written {
            return Ok(true);
        }
        // A changed row can be read again. After a change of the holds, every retry with these
        // rules would fail, so the caller must load new ones.
        let text = AssertSqlSafe(format!("SELECT {HOLDS} WHERE {HOLDS} = $2"));
        let same: Vec<(i64,)> = self.backend.rows(OpenMode::Read, text, holds).await?;
        if same.is_empty() { Err(StoreError::HoldsChanged) } else { Ok(false) }
    }
}
