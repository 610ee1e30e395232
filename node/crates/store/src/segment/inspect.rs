//! Reads rows for a verifier, and compares the columns by which readers select rows with their records.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::{LegalHolds, RecordClass, RecordFacts, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_ledger::read_checkpoint;
use sqlx::AssertSqlSafe;
use tokio::task::JoinSet;

use super::{
    format::Hashes,
    read::{Blob, RowContent, decode},
};
use crate::{
    Column, FoundLog, Head, LogId, LogSpan, OpenMode, RecordId, SpanContent, SpanHead, SpanRow,
    StoreError, StoredRecord,
    backend::{Backend, Value::Number, log, seq},
    column,
    error::PANIC,
};

/// The values of the first column of [`ROWS`], except that of segments.
const TILE: i64 = 1;
const TAIL: i64 = 2;
const ENDS: i64 = 3;

/// Selects the rows of the log `$1` that begin from `$2` to before `$3`, its row in `audit_log`, and
/// where its tables end. One statement sees one moment.
const ROWS: &str = "SELECT CAST(1 AS BIGINT), first_seq, records, tip, newest, personal_since, \
     requests_since, changes_since, held, base, entries, times, personal, hashes FROM audit_tile \
     WHERE log = $1 AND first_seq >= $2 AND first_seq < $3 \
     UNION ALL SELECT 0, first_seq, records, tip, newest, personal_since, NULL, NULL, held, base, \
     entries, times, personal, NULL FROM audit_segment \
     WHERE log = $1 AND first_seq >= $2 AND first_seq < $3 \
     UNION ALL SELECT 2, size, 0, 0, 0, NULL, NULL, NULL, NULL, frontier, NULL, NULL, NULL, NULL \
     FROM audit_log WHERE log = $1 \
     UNION ALL SELECT 3, 0, 0, 0, 0, (SELECT max(first_seq) FROM audit_tile WHERE log = $1), \
     (SELECT max(first_seq) FROM audit_segment WHERE log = $1), \
     (SELECT max(size) FROM final_head WHERE log = $1), NULL, NULL, NULL, NULL, NULL, NULL";

const HEADS: &str =
    "SELECT size, note FROM final_head WHERE log = $1 AND size >= $2 AND size <= $3 ORDER BY size";

type Nullable = Option<i64>;
/// The columns of [`ROWS`].
type Columns =
    (i64, i64, i64, i64, i64, Nullable, Nullable, Nullable, Nullable, Blob, Blob, Blob, Blob, Blob);

/// The columns by which a row is selected.
struct Selectors {
    is_tile: bool,
    newest: i64,
    personal_since: Nullable,
    requests_since: Nullable,
    changes_since: Nullable,
    held: Nullable,
}

/// Implements [`StreamStore::span`](crate::StreamStore::span).
pub(crate) async fn read_span(
    backend: &impl Backend,
    of: LogId,
    tiles: Range<u64>,
    holds: &LegalHolds,
) -> Result<LogSpan, StoreError> {
    let end = tiles.end.saturating_mul(TILE_WIDTH);
    // A writer of SQLite can switch the constraints off, and store negative numbers.
    let start = match tiles.start {
        0 => Number(i64::MIN),
        index => seq(index.saturating_mul(TILE_WIDTH)),
    };
    let values = vec![log(of), start, seq(end)];
    // INVARIANT: read the heads before the rows. A head is saved after its records.
    let heads: Vec<(i64, Vec<u8>)> = backend.rows(OpenMode::Read, HEADS, values.clone()).await?;
    let heads = heads.iter().map(|(size, note)| read_head(of, *size, note)).collect();
    let rows: Vec<Columns> = backend.rows(OpenMode::Read, ROWS, values).await?;
    // In a task of its own, so that a caller with several spans under way uses several cores.
    let holds = holds.clone();
    let mut task = JoinSet::new();
    task.spawn(async move { decode_span(end, heads, rows, &holds).await });
    task.join_next().await.and_then(Result::ok).ok_or_else(|| StoreError::unavailable(PANIC))
}

async fn decode_span(
    end: u64,
    heads: Vec<SpanHead>,
    mut rows: Vec<Columns>,
    holds: &LegalHolds,
) -> LogSpan {
    rows.sort_by_key(|(kind, first_seq, ..)| (*first_seq, *kind));
    let mut span = LogSpan { end, heads, ..LogSpan::default() };
    let has_log_row = rows.iter().any(|(kind, ..)| *kind == TAIL);
    for row in rows {
        match row {
            (TAIL, size, _, _, _, _, _, _, _, frontier, ..) => {
                span.tail = column::to_frontier(size, &frontier.unwrap_or_default()).ok();
            }
            (ENDS, _, _, _, _, last_tile, last_segment, last_head, ..) => {
                span.last_row = last_tile.max(last_segment).map(i64::cast_unsigned);
                span.last_head = last_head.unwrap_or_default().cast_unsigned();
            }
            row => {
                let row = read_row(row, holds);
                let ends_tile = row.records.end.is_multiple_of(TILE_WIDTH);
                span.rows.push(row);
                if ends_tile {
                    // A thread that decodes does not see that the rows of the next span have arrived.
                    tokio::task::yield_now().await;
                }
            }
        }
    }
    if has_log_row && span.tail.is_none() {
        // The log must not pass for an absent one: its row stops everything that lists the logs.
        span.last_row.get_or_insert(0);
    }
    span
}

/// Implements [`StreamStore::found_logs`](crate::StreamStore::found_logs).
pub(crate) async fn find_logs(backend: &impl Backend) -> Result<Vec<FoundLog>, StoreError> {
    let id = |column: i64| LogId(column.cast_unsigned());
    let mut found = BTreeMap::new();
    for table in ["audit_segment", "audit_tile", "final_head"] {
        // It jumps from log to log in the primary key. `DISTINCT` would read every row.
        let text = format!(
            "WITH RECURSIVE seen (id) AS (SELECT min(log) FROM {table} UNION ALL \
             SELECT (SELECT min(log) FROM {table} WHERE log > seen.id) FROM seen \
             WHERE seen.id IS NOT NULL) SELECT id FROM seen WHERE id IS NOT NULL"
        );
        let logs: Vec<(i64,)> =
            backend.rows(OpenMode::Read, AssertSqlSafe(text), Vec::new()).await?;
        for log in logs.into_iter().map(|(log,)| id(log)) {
            found.insert(log, FoundLog { log, size: None, predecessor: None, loss: None });
        }
    }
    // INVARIANT: read these rows last. A log has its row before it has records.
    let text = "SELECT log, size, predecessor, loss_log, loss_seq FROM audit_log";
    let rows: Vec<(i64, i64, Nullable, Nullable, Nullable)> =
        backend.rows(OpenMode::Read, text, Vec::new()).await?;
    for (log, size, predecessor, loss_log, loss_seq) in rows {
        let log = id(log);
        let place = loss_log.zip(loss_seq);
        let loss = place.map(|(by, seq)| RecordId { log: id(by), seq: seq.cast_unsigned() });
        let size = Some(size.max(0).cast_unsigned());
        found.insert(log, FoundLog { log, size, predecessor: predecessor.map(id), loss });
    }
    Ok(found.into_values().collect())
}

fn read_head(of: LogId, size: i64, note: &[u8]) -> SpanHead {
    let note = str::from_utf8(note).unwrap_or_default();
    let read = read_checkpoint(note).filter(|(name, _)| name.log == of.0 && size >= 0);
    let head = read.map(|(_, head)| Head::from(head));
    SpanHead { size: size.max(0).cast_unsigned(), head, note: note.to_owned() }
}

fn read_row(row: Columns, holds: &LegalHolds) -> SpanRow {
    let (
        kind,
        first_seq,
        count,
        tip,
        newest,
        personal_since,
        requests_since,
        changes_since,
        held,
        base,
        entries,
        times,
        personal,
        hashes,
    ) = row;
    let is_tile = kind == TILE;
    let selectors =
        Selectors { is_tile, newest, personal_since, requests_since, changes_since, held };
    let start = first_seq.max(0).cast_unsigned();
    let records = start..start.saturating_add(count.max(1).cast_unsigned());
    let width = records.end - start;
    // A writer of the database controls these numbers. A row that crosses the end of a tile, or a
    // tile that is not full, is reported as unreadable.
    let fits = first_seq >= 0
        && count > 0
        && width <= TILE_WIDTH - start % TILE_WIDTH
        && (!is_tile || width == TILE_WIDTH);
    let columns = (first_seq, count, tip, entries, times, personal, hashes);
    let content = fits.then_some(columns).and_then(decode).map(|content| SpanContent {
        wrong_column: selectors.find_wrong(&content, holds),
        records: content.records.into_iter().map(Into::into).collect(),
        hashes: content.hashes,
    });
    SpanRow { records, tip, base, content }
}

impl Selectors {
    fn find_wrong(&self, content: &RowContent, holds: &LegalHolds) -> Option<Column> {
        let RowContent { records, hashes } = content;
        if records.iter().any(|record| own_time(record) != record.recorded_at) {
            return Some(Column::Times);
        }
        let newest = records.iter().map(|record| column::from_time(record.recorded_at)).max();
        // A deletion leaves the column as it is, so it may be the time of a deleted record.
        let is_whole = matches!(hashes, Hashes::Leaves(leaves) if leaves.is_empty());
        if newest.is_some_and(|newest| self.newest < newest || (is_whole && self.newest > newest)) {
            return Some(Column::Newest);
        }
        // The next erasure computes all columns of a row again that names other holds than those in force.
        if self.held.is_some_and(|held| held != column::from_seq(holds.revision)) {
            return None;
        }
        records.iter().find_map(|record| self.find_hiding(record, holds))
    }

    /// Returns the column that keeps a record beyond its period. A time that is too early hides nothing.
    fn find_hiding(&self, record: &StoredRecord, holds: &LegalHolds) -> Option<Column> {
        let at = column::from_time(record.recorded_at);
        let selects = |since: Nullable| since.is_some_and(|since| since <= at);
        let hides_part = record.sealed.personal.is_some() && !selects(self.personal_since);
        // A new tile has its oldest time of any class in `requests_since`. Most records end here, unparsed.
        let may_hide_record = self.is_tile && !selects(self.requests_since);
        if !hides_part && !may_hide_record {
            return None;
        }
        let facts = RecordFacts::read(&record.sealed.record, record.recorded_at);
        let column = match facts.class {
            _ if hides_part => Column::PersonalSince,
            RecordClass::Request => Column::RequestsSince,
            RecordClass::Change if !selects(self.changes_since) => Column::ChangesSince,
            RecordClass::Change | RecordClass::Permanent => return None,
        };
        match self.held {
            None => Some(column),
            Some(_) => holds.covering(&facts).is_none().then_some(Column::Held),
        }
    }
}

/// Returns the time in a record. Nodes write it first, so the rest need not be parsed.
fn own_time(record: &StoredRecord) -> UnixTime {
    let json = &record.sealed.record;
    let rest = json.strip_prefix(br#"{"at":"#);
    let digits = rest.and_then(|rest| rest.split(|byte| *byte == b',').next());
    match digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()) {
        Some(seconds) => UnixTime::from_seconds(seconds),
        None => RecordFacts::read(json, record.recorded_at).at,
    }
}
