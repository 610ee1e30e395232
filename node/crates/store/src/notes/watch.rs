//! Compares all notes with the node's copies.
//!
//! A read protects only the notes that it covers, and some notes are rarely needed. Without this task, a
//! machine would have no copy of a hold that another machine has added, and a forged row could stay.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_platform::clock::{every, within};

use super::rows::{NoteQuery, NoteStore};

/// The interval at which the small notes are read.
const SMALL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which all notes are read.
const ALL_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit for a read with its repairs.
const READ_MAX: Duration = Duration::from_secs(5);

/// Reads the notes of an [`AuthenticatedStore`](crate::AuthenticatedStore) regularly, so that it updates
/// its copies, repairs rows, and raises and ends its alarm. Every node runs this. It never returns.
pub async fn watch_notes(store: Arc<dyn NoteStore>) -> Infallible {
    tokio::select! {
        biased;
        never = keep_reading(store.as_ref(), NoteQuery::Small, SMALL_INTERVAL) => never,
        never = keep_reading(store.as_ref(), NoteQuery::All, ALL_INTERVAL) => never,
    }
}

async fn keep_reading(store: &dyn NoteStore, which: NoteQuery, interval: Duration) -> Infallible {
    let mut due = every(interval);
    loop {
        due.tick().await;
        // Health checks report a database that fails or does not answer.
        if let Ok(Err(error)) = within(READ_MAX, store.notes(which.clone())).await {
            tracing::debug!(%error, "cannot read the notes of the database");
        }
    }
}
