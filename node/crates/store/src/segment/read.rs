//! Reads records from tiles and segments. One statement reads both tables, so it sees one snapshot,
//! and cannot miss records that packing moves from one table to the other.

use std::ops::Range;

use exequatur_audit::{
    Entry, Frontier, LogTile, PersonalPart, SealedRecord, TILE_WIDTH, TileContent, read_bundle,
};
use exequatur_core::time::UnixTime;
use sqlx::AssertSqlSafe;

use super::format::{self, Hashes};
use crate::{
    LogId, OpenMode, StoreError, StoredRecord,
    backend::{Backend, Value::Bytes, log, seq, time},
    column,
};

/// The parts of records that are read.
#[derive(Clone, Copy)]
pub(crate) enum Parts {
    Public,
    All,
    /// All parts of a row that has personal parts, and no entries of another one.
    IfPersonal,
}

/// The columns `first_seq`, `records`, `tip`, `entries`, `times`, `personal` and `hashes`.
pub(super) type RowColumns = (i64, i64, i64, Blob, Blob, Blob, Blob);
pub(super) type Blob = Option<Vec<u8>>;

/// A table of records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    Segments,
    Tiles,
}

/// The content of a row.
#[derive(Clone)]
pub(super) struct RowContent {
    /// The records that were not deleted.
    pub(super) records: Vec<StoredRecord>,
    pub(super) hashes: Hashes,
}

/// A record with a personal part, whose leaf was not computed.
pub(super) struct RowPart<'a> {
    pub(super) seq: u64,
    pub(super) salt: &'a [u8; 32],
    pub(super) personal: PersonalPart,
    entry: &'a [u8],
    recorded_at: UnixTime,
    tip: Option<i64>,
}

impl RowPart<'_> {
    pub(super) fn into_record(self) -> Option<StoredRecord> {
        let Self { seq, personal, entry, recorded_at, tip, .. } = self;
        let sealed = SealedRecord { personal: Some(personal), ..SealedRecord::from_entry(entry)? };
        Some(StoredRecord { seq, recorded_at, sealed, tip })
    }
}

impl Table {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Segments => "audit_segment",
            Self::Tiles => "audit_tile",
        }
    }

    /// Returns the expressions for [`RowColumns`].
    pub(super) fn columns(self, parts: Parts) -> String {
        // This is always NULL, with the type of a binary column in both databases.
        const NULL: &str = "nullif(base, base)";
        let personal = if matches!(parts, Parts::Public) { NULL } else { "personal" };
        let entries = match parts {
            Parts::Public | Parts::All => "entries",
            Parts::IfPersonal => "CASE WHEN personal IS NOT NULL THEN entries END",
        };
        let hashes = if self == Self::Tiles { "hashes" } else { NULL };
        format!("first_seq, records, tip, {entries}, times, {personal}, {hashes}")
    }
}

impl RowContent {
    /// Returns the content of a row of `audit_tile`.
    pub(super) fn into_tile(self) -> TileContent {
        let mut leaves = match self.hashes {
            Hashes::Leaves(leaves) => leaves,
            Hashes::Root(root) => return TileContent::Root(root),
        };
        let mut records = self.records.into_iter().map(|record| Entry::Record(record.sealed));
        let entry = |at| leaves.remove(&at).map(Entry::Deleted).or_else(|| records.next());
        TileContent::Entries((0..=u8::MAX).map_while(entry).collect())
    }
}

/// Returns the query for the rows of the log `$1` with records from `$3` to before `$4`. `$2` is the
/// start of the tile of `$3`. One more row has no records, and tells how far the log reaches: by its
/// size, or by rows beyond it.
pub(crate) fn select_page(parts: Parts) -> String {
    let rows = |table: Table| {
        format!(
            "SELECT {} FROM {} \
             WHERE log = $1 AND first_seq >= $2 AND first_seq < $4 AND first_seq + records > $3",
            table.columns(parts),
            table.name()
        )
    };
    format!(
        "{} UNION ALL {} UNION ALL SELECT coalesce(max(reach), 0), 0, 0, NULL, NULL, NULL, NULL FROM \
         (SELECT size AS reach FROM audit_log WHERE log = $1 \
         UNION ALL SELECT max(first_seq) + 1 FROM audit_tile WHERE log = $1 \
         UNION ALL SELECT max(first_seq) + 1 FROM audit_segment WHERE log = $1) AS ends",
        rows(Table::Tiles),
        rows(Table::Segments)
    )
}

/// Returns up to `limit` records of a log without a gap, starting with `from`. The page ends before
/// records that are missing, unreadable or deleted.
///
/// # Errors
/// Returns [`StoreError::Altered`] or [`StoreError::Deleted`] if the first record is such a one.
pub(crate) async fn read_page<T>(
    backend: &impl Backend,
    of: LogId,
    (from, limit): (u64, u32),
    parts: Parts,
    convert: impl Fn(StoredRecord) -> T,
) -> Result<Vec<T>, StoreError> {
    let wanted = from..from.saturating_add(limit.into());
    let values = vec![log(of), seq(from - from % TILE_WIDTH), seq(from), seq(wanted.end)];
    let rows = backend.rows(OpenMode::Read, AssertSqlSafe(select_page(parts)), values).await?;
    let mut found = Vec::new();
    let joined = join_rows(rows, &wanted, |record| found.push((record.seq, convert(record))));
    let end = joined.as_ref().map_or_else(|altered| altered.start.max(from), |end| *end);
    let first = found.first().map_or(end, |(seq, _)| end.min(*seq));
    if first > from {
        let records = from..first.min((from + 1).next_multiple_of(TILE_WIDTH));
        return Err(StoreError::Deleted { records });
    }
    if let Some(altered) = joined.err().filter(|_| end == from) {
        return Err(StoreError::Altered { records: from..altered.end.max(from + 1) });
    }
    let page = found.into_iter().zip(from..end);
    Ok(page.map_while(|((seq, record), next)| (seq == next).then_some(record)).collect())
}

/// Implements [`StreamStore::tile`](crate::StreamStore::tile).
pub(crate) async fn read_tile(
    backend: &impl Backend,
    of: LogId,
    index: u64,
) -> Result<LogTile, StoreError> {
    let text = "SELECT base, entries, times, hashes FROM audit_tile WHERE log = $1 AND first_seq = $2 \
         UNION ALL SELECT base, NULL, NULL, NULL FROM audit_segment WHERE log = $1 AND first_seq = $2";
    let first = index.saturating_mul(TILE_WIDTH);
    let altered = |count| StoreError::Altered { records: first..first.saturating_add(count) };
    let rows: Vec<(Blob, Blob, Blob, Blob)> =
        backend.rows(OpenMode::Read, text, vec![log(of), seq(first)]).await?;
    let [(base, entries, times, hashes)] = rows.try_into().map_err(|_| altered(1))?;
    let base = base.and_then(|base| Frontier::from_bytes(&base).ok());
    let base = base.filter(|base| base.size() == first).ok_or(altered(1))?;
    if entries.is_none() {
        let records =
            read_page(backend, of, (first, 256), Parts::Public, |record| record.sealed).await?;
        return Ok(LogTile::new(base, records));
    }
    let content = decode((column::from_seq(first), 256, 0, entries, times, None, hashes));
    Ok(LogTile { base, content: content.ok_or(altered(TILE_WIDTH))?.into_tile() })
}

/// The number of records whose rows one statement scans, so that it ends long before PostgreSQL's
/// `statement_timeout`. It is a number of whole tiles, so packing hides nothing. The short logs of tests
/// need several statements too.
const SCANNED_AT_ONCE: u64 = if cfg!(test) { TILE_WIDTH } else { 512 * TILE_WIDTH };

/// The size of a log, the ends of a period in the scanned rows, and the next tile and segment.
type ScanColumns = (Option<i64>, Option<i64>, Option<i64>, Option<i64>, Option<i64>);

/// Implements [`StreamStore::records_between`](crate::StreamStore::records_between). It reads the
/// small columns of all rows, because a clock may have been set back.
pub(crate) async fn records_between(
    backend: &impl Backend,
    of: LogId,
    period: Range<UnixTime>,
) -> Result<Range<u64>, StoreError> {
    // The row after the last one before the end may begin within the period. No verifier can tell whether
    // `newest` is too late in a tile with deleted records, so the time of its first record counts too.
    let text = "SELECT (SELECT size FROM audit_log WHERE log = $1), \
         min(CASE WHEN newest >= $2 THEN first_seq END), \
         max(CASE WHEN newest < $3 THEN first_seq + records WHEN has_begun = 1 THEN first_seq END), \
         (SELECT min(first_seq) FROM audit_tile WHERE log = $1 AND first_seq >= $6), \
         (SELECT min(first_seq) FROM audit_segment WHERE log = $1 AND first_seq >= $6) \
         FROM (SELECT first_seq, records, newest, CASE WHEN hashes IS NULL THEN 0 \
         WHEN length(times) > 0 AND times < $4 THEN 1 ELSE 0 END AS has_begun \
         FROM audit_tile WHERE log = $1 AND first_seq >= $5 AND first_seq < $6 UNION ALL \
         SELECT first_seq, records, newest, 0 FROM audit_segment \
         WHERE log = $1 AND first_seq >= $5 AND first_seq < $6) AS all_rows";
    let end_time = Bytes(format::write_times(&[period.end]));
    let mut start: Option<i64> = None;
    let mut end: Option<i64> = None;
    let mut first = 0_u64;
    let size = loop {
        let after = first.saturating_add(SCANNED_AT_ONCE);
        let values = vec![
            log(of),
            time(period.start),
            time(period.end),
            end_time.clone(),
            seq(first),
            seq(after),
        ];
        let row: Option<ScanColumns> = backend.rows(OpenMode::Read, text, values).await?.pop();
        let (size, least, greatest, next_tile, next_segment) = row.unwrap_or_default();
        start = start.or(least);
        end = end.max(greatest);
        // Rows lead the scan, not `size`: a false size or number must not make it endless.
        let next = next_tile.into_iter().chain(next_segment).min().map(column::to_seq);
        let Some(next) = next.transpose()?.filter(|next| *next >= after) else { break size };
        first = next - next % TILE_WIDTH;
    };
    let [size, start, end] =
        [size, start.or(size), end].map(|bound| column::to_seq(bound.unwrap_or(0)));
    let size = size?;
    let start = start?;
    let mut end = (end?.max(start) / TILE_WIDTH + 1) * TILE_WIDTH;
    // Such a false `newest` would still hide the tile that follows, so the next records are asked too.
    while end < size
        && let Some((first_seq, at)) = next_row(backend, of, end).await?
        && at < period.end
    {
        end = (first_seq / TILE_WIDTH + 1) * TILE_WIDTH;
    }
    Ok(start.min(size)..end.min(size))
}

/// Returns the first row from number `from` on that still has a record: its `first_seq`, and the time of
/// that record. The time is 0 if it is unreadable.
async fn next_row(
    backend: &impl Backend,
    of: LogId,
    from: u64,
) -> Result<Option<(u64, UnixTime)>, StoreError> {
    let text = "SELECT first_seq, times FROM (SELECT first_seq, times FROM audit_tile \
         WHERE log = $1 AND first_seq >= $2 AND length(times) > 0 ORDER BY first_seq LIMIT 1) AS tile \
         UNION ALL SELECT first_seq, times FROM (SELECT first_seq, times FROM audit_segment \
         WHERE log = $1 AND first_seq >= $2 ORDER BY first_seq LIMIT 1) AS segment";
    let rows: Vec<(i64, Vec<u8>)> =
        backend.rows(OpenMode::Read, text, vec![log(of), seq(from)]).await?;
    let Some((first_seq, times)) = rows.into_iter().min() else { return Ok(None) };
    let at = format::read_times(&times).and_then(|times| times.first().copied());
    Ok(Some((column::to_seq(first_seq)?, at.unwrap_or_default())))
}

/// Passes the wanted records of the rows to `take` in order, and returns where they end. Fails with the
/// first records that are missing, unreadable, or in two rows.
fn join_rows(
    mut rows: Vec<RowColumns>,
    wanted: &Range<u64>,
    mut take: impl FnMut(StoredRecord),
) -> Result<u64, Range<u64>> {
    // The row without records gives the end of the log. Without it, rows that were deleted from the
    // end would look like the end.
    let ends = rows.extract_if(.., |(_, records, ..)| *records == 0);
    let reach = ends.map(|(reach, ..)| reach.cast_unsigned()).max().unwrap_or_default();
    rows.sort_by_key(|(first_seq, ..)| *first_seq);
    let mut end = None;
    for row in rows {
        let range = records_of(&row);
        let next = end.unwrap_or(wanted.start);
        if range.start > next {
            return Err(next..range.start);
        }
        let records = decode(row).filter(|_| end.is_none_or(|end| end == range.start));
        let records = records.ok_or_else(|| range.clone())?.records;
        records.into_iter().filter(|record| wanted.contains(&record.seq)).for_each(&mut take);
        end = Some(range.end);
    }
    let missing = end.unwrap_or(wanted.start)..reach.min(wanted.end);
    if missing.is_empty() { Ok(missing.start.min(wanted.end)) } else { Err(missing) }
}

pub(super) fn records_of((first_seq, records, ..): &RowColumns) -> Range<u64> {
    first_seq.cast_unsigned()..first_seq.saturating_add(*records).cast_unsigned()
}

/// Passes the personal parts of a row to `take`. Unlike [`decode`], it hashes nothing. Returns `None` if the
/// row has personal parts, and a column is malformed or has another number of records.
pub(super) fn visit_parts(row: &RowColumns, mut take: impl FnMut(RowPart<'_>)) -> Option<()> {
    let (_, _, tip, entries, times, Some(personal), hashes) = row else { return Some(()) };
    let all = records_of(row);
    let bundle = format::read_value(entries.as_ref()?)?;
    let entries = read_bundle(&bundle)?;
    let times = format::read_times(times.as_ref()?)?;
    let parts = format::read_personal(personal)?;
    let hashes = format::read_hashes(hashes.as_deref().unwrap_or_default())?;
    let numbers: Vec<u64> = all.clone().take(257).filter(|seq| !hashes.has(*seq)).collect();
    if [entries.len(), times.len(), parts.len()] != [numbers.len(); 3] {
        return None;
    }
    for (((seq, entry), recorded_at), part) in
        numbers.into_iter().zip(entries).zip(times).zip(parts)
    {
        // An entry begins with the salt and the digest of the personal part.
        let (salt, _) = entry.split_first_chunk::<32>().filter(|(_, rest)| rest.len() >= 32)?;
        if let Some(personal) = part {
            let tip = (seq + 1 == all.end).then_some(*tip);
            take(RowPart { seq, salt, personal, entry, recorded_at, tip });
        }
    }
    Some(())
}

/// Returns the content of a row, or `None` if a column is malformed or has another number of records.
pub(super) fn decode(row: RowColumns) -> Option<RowContent> {
    let all = records_of(&row);
    let (_, _, tip, entries, times, personal, hashes) = row;
    let entries = format::read_entries(&entries?)?;
    let times = format::read_times(&times?)?;
    let hashes = format::read_hashes(&hashes.unwrap_or_default())?;
    let parts = match personal {
        Some(personal) => format::read_personal(&personal)?,
        None => vec![None; entries.len()],
    };
    let numbers: Vec<u64> = all.clone().take(257).filter(|seq| !hashes.has(*seq)).collect();
    if [entries.len(), times.len(), parts.len()] != [numbers.len(); 3] {
        return None;
    }
    let numbered = numbers.into_iter().zip(entries).zip(times).zip(parts);
    let records = numbered.map(|(((seq, mut sealed), recorded_at), personal)| {
        sealed.personal = personal;
        StoredRecord { seq, recorded_at, sealed, tip: (seq + 1 == all.end).then_some(tip) }
    });
    Some(RowContent { records: records.collect(), hashes })
}
