//! The methods of the simulated database for audit streams and archives.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::{Frontier, LegalHolds, LogTile, SealedRecord, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_store::{
    FoundLog, LogId, LogSpan, ProgressKey, ProgressStore, SpanContent, SpanRow, StoreError,
    StoredProgress, StreamPosition, StreamStore, format::Hashes, tip,
};
use futures_util::future::BoxFuture;

use super::Connection;

impl StreamStore for Connection {
    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        self.transact(move |tables| {
            let mut base = Frontier::empty();
            let mut records = Vec::new();
            for stored in tables.logs.get(&log).iter().flat_map(|log| &log.records) {
                if stored.seq / TILE_WIDTH < index {
                    base.push(stored.sealed.leaf);
                } else if stored.seq / TILE_WIDTH == index {
                    records.push(SealedRecord { personal: None, ..stored.sealed.clone() });
                }
            }
            Ok(LogTile::new(base, records))
        })
    }

    fn span<'a>(
        &'a self,
        log: LogId,
        tiles: Range<u64>,
        _: &'a LegalHolds,
    ) -> BoxFuture<'a, Result<LogSpan, StoreError>> {
        self.transact(move |tables| {
            let mut span = LogSpan { end: tiles.end * TILE_WIDTH, ..LogSpan::default() };
            let Some(stored) = tables.logs.get(&log) else { return Ok(span) };
            span.tail = Some(stored.edge.clone());
            span.last_row = stored.records.last().map(|record| record.seq);
            // Each record is a row. The simulated tables have no columns that could contradict it.
            let mut tree = Frontier::empty();
            for record in stored.records.iter().filter(|record| record.seq < tiles.end * TILE_WIDTH)
            {
                let base = record.seq.is_multiple_of(TILE_WIDTH).then(|| tree.to_bytes());
                tree.push(record.sealed.leaf);
                if record.seq >= tiles.start * TILE_WIDTH {
                    let content = Some(SpanContent {
                        records: vec![record.clone().into()],
                        hashes: Hashes::Leaves(BTreeMap::new()),
                        wrong_column: None,
                    });
                    let records = record.seq..record.seq + 1;
                    span.rows.push(SpanRow { records, tip: tip(&tree), base, content });
                }
            }
            Ok(span)
        })
    }

    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
        self.transact(move |tables| {
            let found = tables.logs.iter().map(|(id, log)| FoundLog {
                log: *id,
                size: Some(log.edge.size()),
                predecessor: log.predecessor,
                loss: log.loss,
            });
            Ok(found.collect())
        })
    }

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        self.transact(move |tables| {
            let all = tables.logs.get(&log).map(|log| log.records.as_slice()).unwrap_or_default();
            let start = all
                .iter()
                .position(|stored| stored.recorded_at >= period.start)
                .unwrap_or(all.len());
            let end = all
                .iter()
                .rposition(|stored| stored.recorded_at < period.end)
                .map_or(0, |at| at + 1);
            Ok(start as u64..(end.max(start) + 1).min(all.len()) as u64)
        })
    }

    fn stream_position<'a>(
        &'a self,
        stream: &'a str,
        log: LogId,
    ) -> BoxFuture<'a, Result<Option<StreamPosition>, StoreError>> {
        self.transact(move |tables| Ok(tables.streams.get(&(stream.to_owned(), log)).copied()))
    }

    fn move_stream<'a>(
        &'a self,
        stream: &'a str,
        from: Option<u64>,
        to: StreamPosition,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.change(move |tables| {
            let place = (stream.to_owned(), to.log);
            let moves = tables.streams.get(&place).map(|known| known.next) == from;
            if moves {
                tables.streams.insert(place, to);
            }
            Ok(moves)
        })
    }
}

impl ProgressStore for Connection {
    fn progress<'a>(
        &'a self,
        key: &'a ProgressKey,
    ) -> BoxFuture<'a, Result<Option<StoredProgress>, StoreError>> {
        self.transact(move |tables| Ok(tables.progress.get(key).copied()))
    }

    fn move_progress<'a>(
        &'a self,
        key: &'a ProgressKey,
        from: Option<u64>,
        to: StoredProgress,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.change(move |tables| {
            let moves = tables.progress.get(key).map(|known| known.reached) == from;
            if moves {
                tables.progress.insert(key.clone(), to);
            }
            Ok(moves)
        })
    }
}
