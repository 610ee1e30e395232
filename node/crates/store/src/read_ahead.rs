//! Reads the next spans of a log while a walk checks the present one.
//!
//! A walk is a chain, because each span continues the tree of the one before. But most of its time goes into
//! work that does not depend on that tree: the database finds the rows, and the reader inflates them and
//! computes their leaves. With several spans under way, that work uses all cores, and round trips overlap.

use std::{num::NonZeroUsize, ops::Range, thread::available_parallelism};

use exequatur_audit::{Frontier, LogTile, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use tokio::sync::Mutex;

use crate::{FoundLog, LogId, LogReader, LogRecord, LogSpan, LogSummary, StoreError};

/// The maximum number of spans under way. Each takes up to 8 MiB, and one connection feeds only a few cores.
const SPANS_MAX: usize = 8;

/// A [`LogReader`] that expects each [span](LogReader::span) to be followed by the next one of the same length.
///
/// Create it after the anchors were read, and anew for later anchors: rows must not be older than the anchors
/// that they are compared with. Any other request than the expected one is read afresh, so a walk that doubts
/// a span and reads it again sees the database as it is by then.
pub struct ReadAhead<'a> {
    logs: &'a dyn LogReader,
    spans_max: usize,
    ahead: Mutex<Ahead<'a>>,
}

/// The spans that are under way.
#[derive(Default)]
struct Ahead<'a> {
    /// The log and the tiles of the first one.
    next: Option<(LogId, Range<u64>)>,
    reads: FuturesOrdered<BoxFuture<'a, Result<LogSpan, StoreError>>>,
}

impl<'a> ReadAhead<'a> {
    /// Reads from `logs`, with two spans under way for each core.
    #[must_use]
    pub fn new(logs: &'a dyn LogReader) -> Self {
        let cores = available_parallelism().map_or(1, NonZeroUsize::get);
        Self { logs, spans_max: (2 * cores).min(SPANS_MAX), ahead: Mutex::default() }
    }

    async fn read(&self, log: LogId, tiles: Range<u64>) -> Result<LogSpan, StoreError> {
        let mut ahead = self.ahead.lock().await;
        // Taken, so that nothing is expected after an error, or if the caller does not wait for the end.
        let Ahead { next, mut reads } = std::mem::take(&mut *ahead);
        if next != Some((log, tiles.clone())) {
            reads = FuturesOrdered::new();
        }
        let span = match reads.next().await {
            Some(span) => span?,
            None => self.logs.span(log, tiles.clone()).await?,
        };
        let length = tiles.end.saturating_sub(tiles.start).max(1);
        let following = |skipped: usize| {
            let start = tiles.end.saturating_add(length.saturating_mul(skipped as u64));
            start..start.saturating_add(length)
        };
        // Only spans that the log has outgrown are read ahead. One at the end could come from an earlier
        // moment than the span before it, and the log would seem to have shrunk.
        let size = span.tail.as_ref().map_or(0, Frontier::size);
        let is_whole = span.end == tiles.end.saturating_mul(TILE_WIDTH);
        while is_whole
            && reads.len() < self.spans_max
            && following(reads.len()).end.saturating_mul(TILE_WIDTH) < size
        {
            reads.push_back(self.logs.span(log, following(reads.len())));
        }
        *ahead = Ahead { next: Some((log, following(0))), reads };
        Ok(span)
    }
}

impl LogReader for ReadAhead<'_> {
    fn span(&self, log: LogId, tiles: Range<u64>) -> BoxFuture<'_, Result<LogSpan, StoreError>> {
        Box::pin(self.read(log, tiles))
    }

    fn logs(&self) -> BoxFuture<'_, Result<Vec<LogSummary>, StoreError>> {
        self.other(self.logs.logs())
    }

    fn tail(&self, log: LogId) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        self.other(self.logs.tail(log))
    }

    fn page(
        &self,
        log: LogId,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<LogRecord>, StoreError>> {
        self.other(self.logs.page(log, from, limit))
    }

    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        self.other(self.logs.tile(log, index))
    }

    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
        self.other(self.logs.found_logs())
    }

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        self.other(self.logs.records_between(log, period))
    }

    fn final_head(
        &self,
        log: LogId,
        record: Option<u64>,
    ) -> BoxFuture<'_, Result<Option<FinalHead>, StoreError>> {
        self.other(self.logs.final_head(log, record))
    }
}

impl ReadAhead<'_> {
    /// Gives up the spans under way before another read. They advance only while a span is awaited, and
    /// could hold every connection that this read needs.
    fn other<'s, T: 's>(&'s self, read: BoxFuture<'s, T>) -> BoxFuture<'s, T> {
        Box::pin(async move {
            *self.ahead.lock().await = Ahead::default();
            read.await
        })
    }
}
