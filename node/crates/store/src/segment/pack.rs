//! Packs the segments of 256 records into a tile once their tokens may be deleted.
//!
//! A tile has the same records, so packing loses nothing but the tokens. One transaction replaces the
//! segments, and only if none has changed since it was read: otherwise it would bring back personal
//! parts that were erased meanwhile.

use exequatur_audit::{Frontier, TILE_WIDTH};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::failpoint;

use super::{RecordRow, read::decode, tip};
use crate::{
    LogId, OpenMode, StoreError, StoredRecord,
    backend::{
        Backend,
        Value::{self, Number, Optional},
        change_all, log, time,
    },
    column,
};

/// The time for which the segments of another node's log are left to that node.
const OTHERS_AFTER: Ttl = Ttl::from_seconds(300);

/// Selects the next tiles of the log `$1` after record `$2` that are complete, and whose records and
/// tokens are all from before `$3`.
pub(crate) const DUE: &str = "SELECT first_seq FROM audit_segment head \
     WHERE log = $1 AND base IS NOT NULL AND first_seq > $2 AND newest < $3 \
     AND first_seq + 256 <= (SELECT size FROM audit_log WHERE log = $1) \
     AND (SELECT count(*) FROM audit_segment rest WHERE rest.log = $1 \
     AND rest.first_seq >= head.first_seq AND rest.first_seq < head.first_seq + 256 \
     AND (rest.newest >= $3 OR rest.live_until >= $3)) = 0 ORDER BY first_seq LIMIT 64";

const SELECT_SEGMENTS: &str = "SELECT revision, base, first_seq, records, tip, entries, times, \
     personal FROM audit_segment WHERE log = $1 AND first_seq >= $2 AND first_seq < $2 + 256 \
     ORDER BY first_seq";

/// Deletes the segments that [`SELECT_SEGMENTS`] reads.
pub(crate) const DELETE_SEGMENTS: &str = "DELETE FROM audit_segment \
     WHERE log = $1 AND first_seq >= $2 AND first_seq < $2 + 256 \
     RETURNING first_seq, tip, revision";

/// Inserts [`RecordRow::into_values`] and `requests_since`, unless the tile exists.
pub(crate) const INSERT_TILE: &str = "INSERT INTO audit_tile (log, first_seq, records, base, tip, \
     newest, personal_since, entries, times, personal, requests_since) \
     VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11) ON CONFLICT DO NOTHING";

/// The columns of [`SELECT_SEGMENTS`].
type SegmentColumns = (i64, Option<Vec<u8>>, i64, i64, i64, Vec<u8>, Vec<u8>, Option<Vec<u8>>);

/// A tile that is about to replace its segments.
pub(crate) struct PackedTile {
    /// The values for [`DELETE_SEGMENTS`].
    pub(crate) place: Vec<Value>,
    /// The rows that this statement must return, in order.
    pub(crate) segments: Vec<(i64, i64, i64)>,
    /// The values for [`INSERT_TILE`].
    pub(crate) row: Vec<Value>,
}

/// Packs the segments of all logs whose records and tokens are from before `before`, and deletes
/// such tokens from the segments that remain. Returns the number of new tiles.
pub(crate) async fn pack<B: Backend>(backend: &B, before: UnixTime) -> Result<u64, StoreError> {
    let text = "SELECT log FROM audit_log ORDER BY log";
    let logs: Vec<(i64,)> = backend.rows(OpenMode::Read, text, Vec::new()).await?;
    let own = backend.own_log();
    let others_before = before.minus(OTHERS_AFTER);
    let mut tiles = 0;
    for of in logs.into_iter().map(|(id,)| LogId(id.cast_unsigned())) {
        let before = if of == own { before } else { others_before };
        tiles += pack_log(backend, of, before).await?;
    }
    let text = format!(
        "UPDATE audit_segment SET live = NULL, live_until = NULL WHERE (log, first_seq) IN \
         (SELECT log, first_seq FROM audit_segment WHERE live_until < $2 \
         AND (log = $3 OR live_until < $4) LIMIT $1{})",
        B::SKIP_LOCKED
    );
    change_all(backend, text.into(), vec![time(before), log(own), time(others_before)]).await?;
    Ok(tiles)
}

async fn pack_log(backend: &impl Backend, of: LogId, before: UnixTime) -> Result<u64, StoreError> {
    let mut tiles = 0;
    let mut after = -1;
    loop {
        let values = vec![log(of), Number(after), time(before)];
        let due: Vec<(i64,)> = backend.rows(OpenMode::Read, DUE, values).await?;
        if due.is_empty() {
            return Ok(tiles);
        }
        for (first_seq,) in due {
            tiles += u64::from(pack_tile(backend, of, first_seq).await?);
            // Damaged segments stay due, so the cursor moves past them, or this loop would not end.
            after = first_seq;
        }
    }
}

/// Returns false if the segments stay: they are damaged, or another node was faster.
async fn pack_tile(backend: &impl Backend, of: LogId, first_seq: i64) -> Result<bool, StoreError> {
    let place = vec![log(of), Number(first_seq)];
    let rows: Vec<SegmentColumns> =
        backend.rows(OpenMode::Read, SELECT_SEGMENTS, place.clone()).await?;
    if rows.is_empty() {
        return Ok(false);
    }
    let segments = rows.iter().map(|(revision, _, first, _, tip, ..)| (*first, *tip, *revision));
    let segments = segments.collect();
    let Some((tile, records)) = join_segments(rows) else {
        tracing::error!(log = %of, from = first_seq,
            "audit records do not match their tree and are not packed: run `exequatur audit verify`");
        return Ok(false);
    };
    failpoint!("audit-pack");
    // The oldest time of any class is a safe value for `requests_since`: it can only make the tile
    // due too early, and packing need not parse the records.
    let oldest = records.iter().map(|record| column::from_time(record.recorded_at)).min();
    let mut row = tile.into_values(of);
    row.push(Optional(oldest));
    let packed = PackedTile { place, segments, row };
    backend.guard(backend.replace_segments(packed)).await
}

/// Returns the tile of segments and its records, or `None` unless they are complete and match the tree.
fn join_segments(rows: Vec<SegmentColumns>) -> Option<(RecordRow, Vec<StoredRecord>)> {
    let mut base = Frontier::from_bytes(rows.first()?.1.as_ref()?).ok()?;
    let mut tree = base.clone();
    let mut records = Vec::<StoredRecord>::new();
    for (_, _, first_seq, count, after, entries, times, personal) in rows {
        let row = (first_seq, count, after, Some(entries), Some(times), personal, None);
        for record in decode(row)?.records {
            (record.seq == tree.size()).then(|| tree.push(record.sealed.leaf))?;
            records.push(record);
        }
        (tip(&tree) == after).then_some(())?;
    }
    let timed: Vec<_> = records.iter().map(|record| (record.recorded_at, &record.sealed)).collect();
    let row = RecordRow::new(&mut base, &timed).ok()?;
    (records.len() as u64 == TILE_WIDTH).then_some((row, records))
}
