//! Tells the machines of a region that a person was erased, so that they empty their caches.
//!
//! The message is the revision of a note without a value. It names no person, so a machine forgets all.

use std::time::Duration;

use exequatur_evidence::retention::RetentionError;
use exequatur_store::{Note, Store, StoreError};
use tokio::time::sleep;

use crate::Custodian;

/// The interval at which each machine calls [`announced_erasure`].
pub const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a machine is given for that call.
const READING_MARGIN: Duration = Duration::from_millis(500);

/// The name of the note whose revision grows with each erasure.
const CACHES_NOTE: &[u8] = b"caches";

/// Returns a number that changes with each announced erasure. It is 0 before the first one.
///
/// # Errors
/// The database fails.
pub async fn announced_erasure(store: &dyn Store) -> Result<u64, StoreError> {
    let notes = store.small_notes().await?;
    Ok(notes.iter().find(|note| note.name == CACHES_NOTE).map_or(0, |note| note.revision))
}

impl Custodian {
    /// Makes every machine of the region empty its caches. Call it after the stored entries are deleted.
    ///
    /// It takes 1.5 s: it returns when each machine to which the database answers within half a second
    /// has done so. No machine confirms that. One that cannot read the database forgets the stored
    /// claims by itself after half a minute.
    ///
    /// # Errors
    /// The database fails. The call can be repeated.
    pub async fn announce_erasure(&self) -> Result<(), RetentionError> {
        let store = self.store.as_ref();
        let before = announced_erasure(store).await?;
        // A failover may take the note back. A mere count would then repeat a revision that some machines
        // have seen, and they would keep their caches.
        let revision = self.clock.now().seconds().max(before.saturating_add(1));
        let note = Note { name: CACHES_NOTE.into(), revision, value: Vec::new() };
        // Another machine's announcement serves as well, because it follows this one's deletions too.
        if !store.replace_note(note, before).await? && announced_erasure(store).await? == before {
            let code = "the note `caches` has changed while it was saved".to_owned();
            return Err(StoreError::Unavailable { code }.into());
        }
        sleep(ANNOUNCEMENT_INTERVAL + READING_MARGIN).await;
        Ok(())
    }
}
