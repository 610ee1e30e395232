//! The values that the simulated database keeps for all nodes of a region.

use exequatur_store::{NoteQuery, NoteRow, NoteStore, SealedSecrets, StoreError};
use futures_util::future::BoxFuture;

use super::Connection;

impl NoteStore for Connection {
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>> {
        // The simulated key store has the region's secrets.
        self.transact(|_| Ok(None))
    }

    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.transact(|tables| Ok(tables.epoch))
    }

    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>> {
        self.transact(move |tables| Ok(tables.objects.get(&digest).cloned()))
    }

    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change(move |tables| {
            tables.objects.insert(digest, sealed.clone());
            Ok(())
        })
    }

    fn notes(&self, which: NoteQuery) -> BoxFuture<'_, Result<Vec<NoteRow>, StoreError>> {
        self.transact(move |tables| {
            Ok(tables.notes.values().filter(|note| which.covers(&note.name)).cloned().collect())
        })
    }

    fn replace_note(&self, note: NoteRow, before: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        self.change(move |tables| {
            let revision = tables.notes.get(&note.name).map_or(0, |known| known.revision);
            let follows = revision == before;
            if follows && note.revision == 0 {
                tables.notes.remove(&note.name);
            } else if follows {
                tables.notes.insert(note.name.clone(), note);
            }
            Ok(follows)
        })
    }
}
