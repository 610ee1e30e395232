//! Requests for the rows of audit logs, from which `audit verify` recomputes the trees on another machine.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use exequatur_admin_api::{AdminError, AdminRequest, Authorized, Lane, Route};
use exequatur_audit::{SealedRecord, TILE_WIDTH};
use exequatur_core::fixed::{Digest, FixedBytes};
use exequatur_evidence::reading::AuditLogs;
use exequatur_policy::operator::Permission;
use exequatur_store::{
    Column, FoundLog, Head, LogNumber, LogReader as _, LogSpan, RecordId, SPAN_TILES_MAX,
    SpanContent, SpanHead, SpanRow,
    format::{read_hashes, write_hashes},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::encoding::{Base64, PAGE_BYTES_MAX, PageEntry, Tree};

/// Returns every log of which any table of the database has a row, also a damaged one.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FindAuditLogs {}

impl AdminRequest for FindAuditLogs {
    type Reply = FoundAuditLogs;
    const ROUTE: Route = Route::get("/v1/audit/found-logs");
    const PERMISSION: Permission = Permission::Audit;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }
}

/// The logs in the database.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FoundAuditLogs {
    /// The log that this node writes.
    pub own: LogNumber,
    logs: Vec<EncodedFoundLog>,
}

/// A log of which a table has a row.
#[derive(Serialize, Deserialize, JsonSchema)]
struct EncodedFoundLog {
    log: LogNumber,
    /// The number of records, or `null` if the log itself has no row.
    size: Option<u64>,
    /// The log that it continues.
    predecessor: Option<LogNumber>,
    /// The log with the record that says that this log lacks records.
    loss_log: Option<LogNumber>,
    /// The number of that record.
    loss_seq: Option<u64>,
}

impl FoundAuditLogs {
    /// Returns the logs.
    #[must_use]
    pub fn into_logs(self) -> Vec<FoundLog> {
        let decode = |EncodedFoundLog { log, size, predecessor, loss_log, loss_seq }| FoundLog {
            log: log.into(),
            size,
            predecessor: predecessor.map(Into::into),
            loss: loss_log.zip(loss_seq).map(|(log, seq)| RecordId { log: log.into(), seq }),
        };
        self.logs.into_iter().map(decode).collect()
    }
}

pub(super) async fn find_audit_logs(
    logs: Arc<AuditLogs>,
    _: Authorized<FindAuditLogs>,
) -> Result<FoundAuditLogs, AdminError> {
    let found = logs.in_turn(logs.reader().found_logs()).await.map_err(AdminError::local)?;
    let encode = |FoundLog { log, size, predecessor, loss }| EncodedFoundLog {
        log: log.into(),
        size,
        predecessor: predecessor.map(Into::into),
        loss_log: loss.map(|place| place.log.into()),
        loss_seq: loss.map(|place| place.seq),
    };
    Ok(FoundAuditLogs { own: logs.own_log().into(), logs: found.into_iter().map(encode).collect() })
}

/// Returns all rows of some tiles of a log from one moment, without personal parts. The reply may end
/// after fewer tiles than were requested.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetAuditRows {
    /// The log.
    pub log: LogNumber,
    /// The first tile begins with the record `256 * index`.
    pub index: u64,
    /// The number of tiles. A reply has at least 1 and at most 16.
    pub tiles: u64,
}

impl AdminRequest for GetAuditRows {
    type Reply = AuditRows;
    const ROUTE: Route = Route::get("/v1/audit/rows");
    const PERMISSION: Permission = Permission::Audit;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }
}

/// The rows of some tiles of a log.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AuditRows {
    /// The first record after these tiles.
    end: u64,
    /// The tree of the whole log, or `null` if the log's row is missing or malformed.
    tree: Option<Tree>,
    /// The greatest number with which a row of the whole log begins.
    last_row: Option<u64>,
    /// The greatest size of a saved checkpoint of the whole log, or 0.
    last_checkpoint: u64,
    rows: Vec<EncodedRow>,
    checkpoints: Vec<EncodedHead>,
}

/// A row of records.
#[derive(Serialize, Deserialize, JsonSchema)]
struct EncodedRow {
    /// The numbers of its records.
    numbers: Range<u64>,
    /// The first bytes of the root after the row.
    tip: FixedBytes<8>,
    /// The tree before the row, as it is stored.
    base: Option<Base64>,
    /// The records that were not deleted, by number, or `null` if the row cannot be read.
    records: Option<BTreeMap<u64, PageEntry>>,
    /// The position in the tile and the leaf of each deleted record, or only the root of the tile.
    hashes: Base64,
    /// The name of a column that the node has found to contradict the records.
    wrong_column: Option<String>,
}

/// A saved checkpoint.
#[derive(Serialize, Deserialize, JsonSchema)]
struct EncodedHead {
    /// The size under which it is saved.
    size: u64,
    /// The size in its note, or `null` if that is no checkpoint of this log.
    note_size: Option<u64>,
    /// The root in its note.
    note_root: Option<Digest>,
    /// The signed note, or nothing if that is not text.
    note: String,
}

impl From<SpanRow> for EncodedRow {
    fn from(SpanRow { records: numbers, tip, base, content }: SpanRow) -> Self {
        let hashes = content.as_ref().map(|content| write_hashes(&content.hashes));
        let wrong_column = content.as_ref().and_then(|content| content.wrong_column);
        Self {
            numbers,
            tip: FixedBytes(tip.to_be_bytes()),
            base: base.map(Base64),
            records: content.map(|content| {
                content.records.into_iter().map(|record| (record.seq, record.into())).collect()
            }),
            hashes: Base64(hashes.unwrap_or_default()),
            wrong_column: wrong_column.map(|column| column.name().to_owned()),
        }
    }
}

impl EncodedRow {
    fn decode(self) -> Option<SpanRow> {
        let hashes = read_hashes(&self.hashes.0)?;
        let wrong_column = match self.wrong_column {
            Some(name) => Some(Column::ALL.into_iter().find(|column| column.name() == name)?),
            None => None,
        };
        let content = self.records.and_then(|entries| {
            let records = entries.into_iter().map(|(seq, entry)| {
                let mut record = entry.into_record(seq);
                // The leaf is computed here: a leaf that the node has sent would prove nothing.
                record.sealed = SealedRecord::from_entry(&record.sealed.to_entry())?;
                Some(record)
            });
            Some(SpanContent { records: records.collect::<Option<_>>()?, hashes, wrong_column })
        });
        Some(SpanRow {
            records: self.numbers,
            tip: i64::from_be_bytes(self.tip.0),
            base: self.base.map(|base| base.0),
            content,
        })
    }
}

impl AuditRows {
    /// Returns the rows, or `None` if they are not in the form that this release sends.
    #[must_use]
    pub fn into_span(self) -> Option<LogSpan> {
        let decode = |EncodedHead { size, note_size, note_root, note }| SpanHead {
            size,
            note,
            head: note_size.zip(note_root).map(|(size, root)| Head { size, root: root.0 }),
        };
        Some(LogSpan {
            end: self.end,
            tail: self.tree.map(|tree| tree.0),
            last_row: self.last_row,
            last_head: self.last_checkpoint,
            rows: self.rows.into_iter().map(EncodedRow::decode).collect::<Option<_>>()?,
            heads: self.checkpoints.into_iter().map(decode).collect(),
        })
    }
}

pub(super) async fn get_audit_rows(
    logs: Arc<AuditLogs>,
    request: Authorized<GetAuditRows>,
) -> Result<AuditRows, AdminError> {
    let GetAuditRows { log, index, tiles } = request.into_inner();
    let tiles = index..index.saturating_add(tiles.clamp(1, SPAN_TILES_MAX));
    let span = logs.in_turn(logs.reader().span(log.into(), tiles)).await;
    let mut span = span.map_err(AdminError::local)?;
    shorten(&mut span, index.saturating_add(1).saturating_mul(TILE_WIDTH));
    let encode = |SpanHead { size, head, note }| EncodedHead {
        size,
        note,
        note_size: head.map(|head| head.size),
        note_root: head.map(|head| FixedBytes(head.root)),
    };
    Ok(AuditRows {
        end: span.end,
        tree: span.tail.map(Tree),
        last_row: span.last_row,
        last_checkpoint: span.last_head,
        rows: span.rows.into_iter().map(Into::into).collect(),
        checkpoints: span.heads.into_iter().map(encode).collect(),
    })
}

/// Drops the tiles that do not fit into a reply, but none before record `end_min`.
fn shorten(span: &mut LogSpan, end_min: u64) {
    let mut bytes = 0;
    let mut heads = span.heads.iter().peekable();
    let first_too_many = span.rows.iter().find(|row| {
        let records = row.content.iter().flat_map(|content| &content.records);
        bytes += records.map(|record| record.sealed.record.len()).sum::<usize>();
        while let Some(head) = heads.next_if(|head| head.size <= row.records.end) {
            bytes += head.note.len();
        }
        bytes > PAGE_BYTES_MAX
    });
    let Some(start) = first_too_many.map(|row| row.records.start) else { return };
    // A reply has whole tiles, and at least one, so that the client always advances.
    let end = (start - start % TILE_WIDTH).max(end_min);
    span.rows.retain(|row| row.records.start < end);
    span.heads.retain(|head| head.size <= end);
    span.end = end;
}
