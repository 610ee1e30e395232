//! Reads a log of which some records may be deleted.

use std::ops::Range;

use exequatur_audit::{Frontier, TILE_HEIGHT, TILE_WIDTH};

use crate::{LogId, LogReader, LogRecord, PAGE_RECORDS_MAX, StoreError};

/// Returns the records of a log within a range, except those that were deleted.
///
/// # Errors
/// The database fails, or a record is missing or unreadable.
pub async fn read_records(
    logs: &dyn LogReader,
    log: LogId,
    mut unread: Range<u64>,
) -> Result<Vec<LogRecord>, StoreError> {
    let mut records = Vec::new();
    while !unread.is_empty() {
        let limit = u32::try_from(unread.end - unread.start).unwrap_or(PAGE_RECORDS_MAX);
        match logs.page(log, unread.start, limit).await {
            Ok(page) if page.is_empty() => break,
            Ok(page) => {
                unread.start += page.len() as u64;
                records.extend(page);
            }
            Err(StoreError::Deleted { records }) => unread.start = records.end,
            Err(error) => return Err(error),
        }
    }
    Ok(records)
}

/// Extends the right edge of a log to a size, with the hashes of about `2 log(size)` tiles. They are not
/// verified: compare the result with a root that you trust.
///
/// # Errors
/// Returns [`StoreError::Deleted`] if an end is within a tile of which only the root remains.
pub async fn advance(
    logs: &dyn LogReader,
    log: LogId,
    edge: &mut Frontier,
    size: u64,
) -> Result<(), StoreError> {
    while edge.size() < size {
        let start = edge.size();
        let height = start.trailing_zeros().min((size - start).ilog2());
        if height >= TILE_HEIGHT {
            let end = start + (1 << height);
            let root = logs.tile(log, end / TILE_WIDTH - 1).await?.subtree(height);
            let altered = StoreError::Altered { records: end - TILE_WIDTH..end };
            edge.push_subtree(root.ok_or(altered)?, height);
            continue;
        }
        let tile = logs.tile(log, start / TILE_WIDTH).await?;
        let records = start..size;
        let Some(entries) = tile.content.entries() else {
            return Err(StoreError::Deleted { records });
        };
        let wanted = (tile.base.size()..size).zip(entries).filter(|(seq, _)| *seq >= start);
        wanted.for_each(|(_, entry)| edge.push(entry.leaf()));
        if edge.size() == start {
            return Err(StoreError::Altered { records });
        }
    }
    Ok(())
}
