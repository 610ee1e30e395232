//! The region's revoked keys in its database. A backup of the key store brings a destroyed key back,
//! and a ledger that was founded again does not know that it was revoked.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::KeyThumbprint;
use exequatur_platform::clock::within;
use exequatur_store::{Note, NoteChange, NoteKind, Store, StoreError, Versioned};

use crate::keyring::KeyRing;

/// The time limit for the database.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The thumbprints of the region's revoked keys. The note has their 32 bytes one after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevokedKeysNote(pub Vec<KeyThumbprint>);

impl Note for RevokedKeysNote {
    const KIND: NoteKind = NoteKind::RevokedKeys;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(self.0.iter().flat_map(|kid| kid.0).collect())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        Ok(Self(bytes.as_chunks().0.iter().copied().map(FixedBytes).collect()))
    }
}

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
        let cell = RevokedKeysNote::of_region(&*self.database);
        let add_new = |found: Option<Versioned<RevokedKeysNote>>| {
            let mut note = found.unwrap_or_default();
            self.ring.set_revoked(note.value.0.iter().copied().collect());
            self.is_loaded.store(true, Ordering::Relaxed);
            let new = self.ring.newly_revoked();
            if new.is_empty() {
                return NoteChange::Keep(false);
            }
            note.value.0.extend(new);
            NoteChange::Save(note.advance(), true)
        };
        // The ring takes only what the database has, so another round follows each write.
        while cell.update(add_new).await? {}
        Ok(())
    }
}
