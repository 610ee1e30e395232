//! The data for audit streams and bundles: the public parts of records, and how far each stream has
//! copied them.

use std::ops::Range;

use exequatur_audit::{LegalHolds, LogTile};
use exequatur_core::time::UnixTime;
use futures_util::future::BoxFuture;

use super::{
    FoundLog, LogId, LogSpan, StoreError,
    backend::{Backend, Value, log, page, seq},
    column,
    segment::{find_logs, read_span, read_tile, records_between},
};
use crate::RowMac;

/// The progress of an audit stream in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamPosition {
    /// The log.
    pub log: LogId,
    /// The number of the first record that the stream has not copied.
    pub next: u64,
    /// The HMAC of the name of the stream and both other fields.
    pub mac: RowMac,
}

impl StreamPosition {
    /// Creates a position that has no HMAC yet.
    #[must_use]
    pub fn new(log: LogId, next: u64) -> Self {
        Self { log, next, mac: RowMac::default() }
    }
}

/// The part of the database that audit streams and bundles use. It has no access to personal data.
pub trait StreamStore: Send + Sync {
    /// Returns the tile of a log that begins with the record `256 * index`, without personal parts. It is
    /// not verified.
    ///
    /// # Errors
    /// Returns [`StoreError::Altered`] if the first record is missing or unreadable.
    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>>;

    /// Returns all rows of some tiles of a log, by their indexes, for a verifier. The columns of each row are
    /// compared with its records, given the holds in force. A malformed row is part of the result, and no
    /// error.
    fn span<'a>(
        &'a self,
        log: LogId,
        tiles: Range<u64>,
        holds: &'a LegalHolds,
    ) -> BoxFuture<'a, Result<LogSpan, StoreError>>;

    /// Returns every log of which a table has a row, by number.
    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>>;

    /// Returns numbers of records of a log, among which are all of a period. Some at the ends may be of
    /// other times. The range ends with a later record, or with the log.
    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>>;

    /// Returns the position of a stream in a log, or `None` if the stream has not begun there.
    fn stream_position<'a>(
        &'a self,
        stream: &'a str,
        log: LogId,
    ) -> BoxFuture<'a, Result<Option<StreamPosition>, StoreError>>;

    /// Moves a stream from a position to another one in the same log. Without `from`, the stream
    /// begins there. Returns false and changes nothing if the stream has another position.
    fn move_stream<'a>(
        &'a self,
        stream: &'a str,
        from: Option<u64>,
        to: StreamPosition,
    ) -> BoxFuture<'a, Result<bool, StoreError>>;
}

impl<B: Backend> StreamStore for B {
    fn span<'a>(
        &'a self,
        log: LogId,
        tiles: Range<u64>,
        holds: &'a LegalHolds,
    ) -> BoxFuture<'a, Result<LogSpan, StoreError>> {
        Box::pin(read_span(self, log, tiles, holds))
    }

    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
        Box::pin(find_logs(self))
    }

    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        Box::pin(read_tile(self, log, index))
    }

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        Box::pin(records_between(self, log, period))
    }

    fn stream_position<'a>(
        &'a self,
        stream: &'a str,
        of: LogId,
    ) -> BoxFuture<'a, Result<Option<StreamPosition>, StoreError>> {
        Box::pin(async move {
            let text = "SELECT log, next_seq, mac FROM audit_stream WHERE stream = $1 AND log = $2";
            Ok(page(self, text, vec![name(stream), log(of)], to_position).await?.pop())
        })
    }

    fn move_stream<'a>(
        &'a self,
        stream: &'a str,
        from: Option<u64>,
        to: StreamPosition,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        const BEGIN: &str = "INSERT INTO audit_stream (stream, log, next_seq, mac) \
             VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";
        const MOVE: &str = "UPDATE audit_stream SET next_seq = $3, mac = $4 \
             WHERE stream = $1 AND log = $2 AND next_seq = $5";
        Box::pin(async move {
            let mut values =
                vec![name(stream), log(to.log), seq(to.next), Value::Bytes(to.mac.0.into())];
            values.extend(from.map(seq));
            let text = if from.is_some() { MOVE } else { BEGIN };
            Ok(self.change(text, values).await? == 1)
        })
    }
}

fn to_position((log, next, mac): (i64, i64, Vec<u8>)) -> Result<StreamPosition, StoreError> {
    let log = LogId(log.cast_unsigned());
    let mac = RowMac::from_column(&mac);
    Ok(StreamPosition { log, next: column::to_seq(next)?, mac })
}

fn name(stream: &str) -> Value {
    Value::Bytes(stream.as_bytes().to_vec())
}
