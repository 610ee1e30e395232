//! The methods of the simulated database for audit streams.

use std::ops::Range;

use exequatur_audit::{Frontier, LogTile, SealedRecord, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_store::{LogId, StoreError, StreamPosition, StreamStore};
use futures_util::future::BoxFuture;

use super::Connection;

impl StreamStore for Connection {
    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        self.transact(move |tables| {
            let (mut base, mut records) = (Frontier::empty(), Vec::new());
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

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        self.transact(move |tables| {
            let all = tables.logs.get(&log).map(|log| log.records.as_slice()).unwrap_or_default();
            let start =
                all.iter().position(|it| it.recorded_at >= period.start).unwrap_or(all.len());
            let end = all.iter().rposition(|it| it.recorded_at < period.end).map_or(0, |at| at + 1);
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
