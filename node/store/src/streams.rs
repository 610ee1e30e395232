//! The data for audit streams: the public parts of records, and how far each stream has copied
//! them.

use exequatur_audit::PublicRecord;
use exequatur_core::time::UnixTime;
use futures_util::future::BoxFuture;

use super::{
    LogId, PAGE_RECORDS_MAX, StoreError,
    backend::{Backend, Value, log, page, seq, time},
    column,
};
use crate::RowMac;

/// The progress of an audit stream in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamPosition {
    /// The log.
    pub log: LogId,
    /// The number of the first record that the stream has not copied.
    pub next: u64,
    /// The code over the name of the stream and both other fields.
    pub mac: RowMac,
}

impl StreamPosition {
    /// Creates a position that has no code yet.
    #[must_use]
    pub fn new(log: LogId, next: u64) -> Self {
        Self { log, next, mac: RowMac::default() }
    }
}

/// The part of the database that audit streams use. It has no access to personal data.
pub trait StreamStore: Send + Sync {
    /// Returns the public parts of records of any log of the region in order, starting with a
    /// position: at most [`PAGE_RECORDS_MAX`].
    fn public_records(
        &self,
        from: StreamPosition,
    ) -> BoxFuture<'_, Result<Vec<PublicRecord>, StoreError>>;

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

    /// Returns the positions of a stream in logs of other nodes and in earlier logs of this node,
    /// if the next record was written before `before`. Nothing copies these logs any longer.
    fn abandoned_streams<'a>(
        &'a self,
        stream: &'a str,
        before: UnixTime,
    ) -> BoxFuture<'a, Result<Vec<StreamPosition>, StoreError>>;
}

impl<B: Backend> StreamStore for B {
    fn public_records(
        &self,
        from: StreamPosition,
    ) -> BoxFuture<'_, Result<Vec<PublicRecord>, StoreError>> {
        Box::pin(page(
            self,
            "SELECT log, seq, leaf, record FROM audit_record WHERE log = $1 AND seq >= $2 \
             ORDER BY seq LIMIT $3",
            vec![log(from.log), seq(from.next), Value::Number(PAGE_RECORDS_MAX.into())],
            |(log, seq, leaf, json): (i64, i64, Vec<u8>, Vec<u8>)| {
                let (log, seq) = (log.cast_unsigned(), column::to_seq(seq)?);
                Ok(PublicRecord { log, seq, leaf: column::to_digest(&leaf)?, json })
            },
        ))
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

    fn abandoned_streams<'a>(
        &'a self,
        stream: &'a str,
        before: UnixTime,
    ) -> BoxFuture<'a, Result<Vec<StreamPosition>, StoreError>> {
        Box::pin(page(
            self,
            "SELECT audit_stream.log, next_seq, mac FROM audit_stream JOIN audit_record \
             ON audit_record.log = audit_stream.log AND seq = next_seq \
             WHERE stream = $1 AND audit_stream.log <> $2 AND recorded_at < $3",
            vec![name(stream), log(self.own_log()), time(before)],
            to_position,
        ))
    }
}

fn to_position((log, next, mac): (i64, i64, Vec<u8>)) -> Result<StreamPosition, StoreError> {
    let (log, mac) = (LogId(log.cast_unsigned()), RowMac::from_column(&mac));
    Ok(StreamPosition { log, next: column::to_seq(next)?, mac })
}

fn name(stream: &str) -> Value {
    Value::Bytes(stream.as_bytes().to_vec())
}
