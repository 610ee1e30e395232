//! Authenticates the positions of audit streams. A forged position could skip records, so the
//! stream returns to the beginning of that log.

use std::ops::Range;

use exequatur_audit::{LegalHolds, LogTile};
use exequatur_core::time::UnixTime;
use futures_util::future::BoxFuture;

use super::AuthenticatedStore;
use crate::{FoundLog, LogId, LogSpan, StoreError, StreamPosition, StreamStore};

impl AuthenticatedStore {
    async fn checked_position(
        &self,
        stream: &str,
        found: StreamPosition,
    ) -> Result<StreamPosition, StoreError> {
        if self.macs.stream(stream, found).matches(&found.mac) {
            return Ok(found);
        }
        self.alarm.raise("audit_stream");
        let first = StreamPosition::new(found.log, 0);
        // If the row has changed again, the next move fails, and the stream reads it again.
        self.move_stream(stream, Some(found.next), first).await?;
        Ok(first)
    }
}

impl StreamStore for AuthenticatedStore {
    fn span<'a>(
        &'a self,
        log: LogId,
        tiles: Range<u64>,
        holds: &'a LegalHolds,
    ) -> BoxFuture<'a, Result<LogSpan, StoreError>> {
        self.database.span(log, tiles, holds)
    }

    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
        self.database.found_logs()
    }

    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        self.database.tile(log, index)
    }

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        self.database.records_between(log, period)
    }

    fn stream_position<'a>(
        &'a self,
        stream: &'a str,
        log: LogId,
    ) -> BoxFuture<'a, Result<Option<StreamPosition>, StoreError>> {
        Box::pin(async move {
            match self.database.stream_position(stream, log).await? {
                Some(found) => self.checked_position(stream, found).await.map(Some),
                None => Ok(None),
            }
        })
    }

    fn move_stream<'a>(
        &'a self,
        stream: &'a str,
        from: Option<u64>,
        to: StreamPosition,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        let to = StreamPosition { mac: self.macs.stream(stream, to), ..to };
        self.database.move_stream(stream, from, to)
    }
}
