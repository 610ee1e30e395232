//! Tells the machines of a region that a person was erased, so that they empty their caches.
//!
//! The message is the revision of a note without a value. It names no person, so a machine forgets all.

use std::time::Duration;

use exequatur_evidence::retention::RetentionError;
use exequatur_store::{Note, NoteChange, NoteKind, Store, StoreError};
use tokio::time::sleep;

use crate::Custodian;

/// The interval at which each machine calls [`announced_erasure`].
pub const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a machine is given for that call.
const READING_MARGIN: Duration = Duration::from_millis(500);

/// The note whose revision grows with each erasure.
#[derive(Default)]
struct CachesNote;

impl Note for CachesNote {
    const KIND: NoteKind = NoteKind::Caches;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(Vec::new())
    }

    fn decode(_: &[u8]) -> Result<Self, StoreError> {
        Ok(Self)
    }
}

/// Returns a number that changes with each announced erasure. It is 0 before the first one.
///
/// # Errors
/// The database fails.
pub async fn announced_erasure(store: &dyn Store) -> Result<u64, StoreError> {
    Ok(CachesNote::of_region(store).get().await?.unwrap_or_default().revision)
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
        let now = self.clock.now();
        // A failover may take the note back. A mere count would then repeat a revision that some machines
        // have seen, and they would keep their caches.
        CachesNote::of_region(&*self.store)
            .update(|found| NoteChange::Save(found.unwrap_or_default().advance_to(now), ()))
            .await?;
        sleep(ANNOUNCEMENT_INTERVAL + READING_MARGIN).await;
        Ok(())
    }
}
