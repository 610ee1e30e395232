//! The region's revoked keys in its database. A backup of the key store brings a destroyed key back,
//! and a ledger that was founded again does not know that it was revoked.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_core::fixed::FixedBytes;
use exequatur_platform::clock::within;
use exequatur_store::{Note, REVOKED_KEYS_NOTE, Store, StoreError};

use crate::keyring::KeyRing;

/// The time limit for the database.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Exchanges revoked keys between a key ring and the database.
pub struct RevokedKeys {
    ring: Arc<KeyRing>,
    database: Arc<dyn Store>,
    is_loaded: AtomicBool,
}

impl RevokedKeys {
    pub(crate) const fn new(ring: Arc<KeyRing>, database: Arc<dyn Store>) -> Self {
        Self { ring, database, is_loaded: AtomicBool::new(false) }
    }

    /// Copies revoked keys from the database to the key ring, and from the ledger to the database.
    /// Call this before the ring is used. After the first success, it asks the database only when
    /// the ledger has revoked another key.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn synchronise(&self) -> Result<(), StoreError> {
        if self.is_loaded.load(Ordering::Relaxed) && self.ring.newly_revoked().is_empty() {
            return Ok(());
        }
        let late = |_| StoreError::Unavailable { code: "no answer in time".to_owned() };
        within(ANSWER_MAX, self.exchange()).await.map_err(late)?
    }

    async fn exchange(&self) -> Result<(), StoreError> {
        loop {
            let note = self
                .database
                .notes()
                .await?
                .into_iter()
                .find(|note| note.name == REVOKED_KEYS_NOTE);
            let (revision, mut value) =
                note.map(|note| (note.revision, note.value)).unwrap_or_default();
            let listed: BTreeSet<_> = value.as_chunks().0.iter().copied().map(FixedBytes).collect();
            self.ring.set_revoked(listed);
            self.is_loaded.store(true, Ordering::Relaxed);
            let new = self.ring.newly_revoked();
            if new.is_empty() {
                return Ok(());
            }
            value.extend(new.into_iter().flat_map(|kid| kid.0));
            // Another node may be first, so the next round reads the result.
            self.database
                .write_note(Note {
                    name: REVOKED_KEYS_NOTE.to_vec(),
                    revision: revision.saturating_add(1),
                    value,
                })
                .await?;
        }
    }
}
