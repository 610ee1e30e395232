//! Remembers where each stream has begun in each log.
//!
//! A stream without a position is new, and begins at the end of the log. So a writer of the database
//! could delete the position to make the stream skip its backlog. The beginnings are therefore in a note,
//! which is authenticated and of which each machine keeps a copy. It is a JSON object:
//!
//! ```text
//! { "<stream>": { "<log, in 16 hexadecimal digits>": <number of the first record> } }
//! ```

use std::collections::BTreeMap;

use exequatur_store::{LogId, Note, NoteChange, NoteKind, Store, StoreError, StreamPosition};
use serde_json::json;

/// The first record of each stream in each log.
#[derive(Default)]
pub struct Beginnings(BTreeMap<String, BTreeMap<String, u64>>);

impl Note for Beginnings {
    const KIND: NoteKind = NoteKind::Streams;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(json!(self.0).to_string().into_bytes())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        serde_json::from_slice(bytes).map(Self).map_err(|_| Self::KIND.format_error())
    }
}

/// Returns the position of a stream in a log, or `None` if the stream has never begun there. A position
/// that the database has lost returns to where the stream began, so records are repeated and not skipped.
///
/// # Errors
/// The database fails.
pub async fn stream_position(
    store: &dyn Store,
    stream: &str,
    log: LogId,
) -> Result<Option<StreamPosition>, StoreError> {
    if let Some(position) = store.stream_position(stream, log).await? {
        return Ok(Some(position));
    }
    let Beginnings(beginnings) =
        Beginnings::of_region(store).get().await?.unwrap_or_default().value;
    let Some(&next) = beginnings.get(stream).and_then(|logs| logs.get(&log.to_string())) else {
        return Ok(None);
    };
    let first = StreamPosition::new(log, next);
    // If another node was first, the next move from this position fails, and the stream reads it again.
    if store.move_stream(stream, None, first).await? {
        tracing::warn!(stream, %log, from = next,
            "the database has lost the position of an audit stream: the stream repeats its events");
    }
    Ok(Some(first))
}

/// Notes that a stream has begun at a position, unless its beginning in that log is known.
pub(super) async fn note_beginning(
    store: &dyn Store,
    stream: &str,
    first: StreamPosition,
) -> Result<(), StoreError> {
    Beginnings::of_region(store)
        .update(|found| {
            let mut note = found.unwrap_or_default();
            let logs = note.value.0.entry(stream.to_owned()).or_default();
            match logs.insert(first.log.to_string(), first.next) {
                Some(_) => NoteChange::Keep(()),
                None => NoteChange::Save(note.advance(), ()),
            }
        })
        .await
}
