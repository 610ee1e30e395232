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

use exequatur_store::{LogId, Note, STREAMS_NOTE, Store, StoreError, StreamPosition};
use serde_json::json;

type Beginnings = BTreeMap<String, BTreeMap<String, u64>>;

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
    let (_, beginnings) = read(store).await?;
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
    loop {
        let (revision, mut beginnings) = read(store).await?;
        let logs = beginnings.entry(stream.to_owned()).or_default();
        if logs.insert(first.log.to_string(), first.next).is_some() {
            return Ok(());
        }
        let value = json!(beginnings).to_string().into_bytes();
        // If another node has written the note meanwhile, this revision exists already, and the
        // loop reads the note again.
        let note = Note { name: STREAMS_NOTE.to_vec(), revision: revision + 1, value };
        if store.write_note(note).await? {
            return Ok(());
        }
    }
}

/// Returns the revision of the note, and its content.
async fn read(store: &dyn Store) -> Result<(u64, Beginnings), StoreError> {
    let note = store.small_notes().await?.into_iter().find(|note| note.name == STREAMS_NOTE);
    let Some(Note { revision, value, .. }) = note else { return Ok((0, Beginnings::new())) };
    let unread = |_| StoreError::Damaged { what: "this release cannot read the note `streams`" };
    Ok((revision, serde_json::from_slice(&value).map_err(unread)?))
}
