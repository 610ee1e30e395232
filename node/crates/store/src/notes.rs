//! Values that all nodes of a region read and write: small notes that change, and the objects of the
//! configuration's revisions, which never do.

use futures_util::future::BoxFuture;

use super::{
    SealedSecrets, StoreError,
    backend::{Backend, Value, page, seq},
    column, secrets,
};

/// The name of the note that names the revision of the configuration in force.
pub const HEAD_NOTE: &[u8] = b"head";
/// The name of the note with what operators have approved and rejected of other regions.
pub const AGREEMENTS_NOTE: &[u8] = b"agreements";
/// The name of the note with the region's last recovery, and how far its nodes are with it.
pub const RECOVERY_NOTE: &[u8] = b"recovery";
/// The name of the note with the thumbprints of the region's revoked keys, one after the other.
pub const REVOKED_KEYS_NOTE: &[u8] = b"revoked keys";
/// The name of the note whose revision is odd while a node creates a signing key. It has no value.
pub const KEY_LEASE_NOTE: &[u8] = b"key lease";
/// The name of the note with the public keys of all audit logs that the region has seen.
pub const EVIDENCE_KEYS_NOTE: &[u8] = b"evidence keys";
/// The name of the note with the audit logs that the region has ever had, and their ends.
pub const LOG_LIST_NOTE: &[u8] = b"audit logs";
/// The name of the note with the key for the region's backups, and the time of the last one.
pub const BACKUP_NOTE: &[u8] = b"backup";
/// The name of the note with the record at which each audit stream has begun in each log.
pub const STREAMS_NOTE: &[u8] = b"streams";
/// The beginning of the name of each note with the state of a node's background pass. The node's id follows.
pub const CHECK_NOTE_PREFIX: &str = "audit check ";

/// Saves the first revision of a note.
pub(crate) const BEGIN: &str =
    "INSERT INTO region_note (name, revision, value) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";
/// Saves a note in place of the revision `$4`.
pub(crate) const REPLACE: &str =
    "UPDATE region_note SET revision = $2, value = $3 WHERE name = $1 AND revision = $4";

/// A value that the nodes of a region share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The name.
    pub name: Vec<u8>,
    /// A number that grows with each write.
    pub revision: u64,
    /// The value.
    pub value: Vec<u8>,
}

/// The part of the database that contains values which nodes share.
pub trait NoteStore: Send + Sync {
    /// Returns all notes, ordered by name. There are a few, and one for each node.
    fn notes(&self) -> BoxFuture<'_, Result<Vec<Note>, StoreError>>;

    /// Returns the same as [`Self::notes`] without the large ones, for callers that poll.
    ///
    /// [`EVIDENCE_KEYS_NOTE`] gains 120 bytes with each key for audit logs: about 1 MB for 30 regions in
    /// ten years, or 3 MB if each of three machines has a key store of its own. A note that begins with
    /// [`CHECK_NOTE_PREFIX`] has up to 4 MiB, until its node is removed.
    fn small_notes(&self) -> BoxFuture<'_, Result<Vec<Note>, StoreError>> {
        Box::pin(async move {
            let mut notes = self.notes().await?;
            notes.retain(|note| is_small(&note.name));
            Ok(notes)
        })
    }

    /// Saves the next revision of a note. Returns false and changes nothing if another node has
    /// saved this revision already.
    fn write_note(&self, note: Note) -> BoxFuture<'_, Result<bool, StoreError>> {
        let before = note.revision.saturating_sub(1);
        self.replace_note(note, before)
    }

    /// Saves a note in place of its revision `before`. The revision 0 means that there is no such
    /// note. Returns false and changes nothing if the note has another revision.
    fn replace_note(&self, note: Note, before: u64) -> BoxFuture<'_, Result<bool, StoreError>>;

    /// Returns the newest generation of the region's secrets, if the database has any.
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>>;

    /// Returns the latest epoch of any call of [`Store::reopen_outbox`](crate::Store::reopen_outbox), or 0.
    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>>;

    /// Returns the sealed object with this digest, if there is one. The caller verifies it.
    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>>;

    /// Saves a sealed object, also in place of a damaged one.
    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>>;
}

impl<B: Backend> NoteStore for B {
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>> {
        let found = page(self, secrets::SELECT, Vec::new(), |row: (i64, Vec<u8>)| {
            Ok(SealedSecrets::from_row(row))
        });
        Box::pin(async move { Ok(found.await?.pop()) })
    }

    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        const TEXT: &str = "SELECT CAST(epoch AS BIGINT) FROM region";
        let found = page(self, TEXT, Vec::new(), |(epoch,): (i64,)| {
            Ok(u32::try_from(epoch).unwrap_or(u32::MAX))
        });
        Box::pin(async move { found.await?.pop().ok_or(StoreError::damaged("a row is missing")) })
    }

    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>> {
        const TEXT: &str = "SELECT sealed FROM config_object WHERE digest = $1";
        let found = page(self, TEXT, vec![Value::Bytes(digest.into())], |(sealed,)| Ok(sealed));
        Box::pin(async move { Ok(found.await?.pop()) })
    }

    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        const TEXT: &str = "INSERT INTO config_object (digest, sealed) VALUES ($1, $2) \
                            ON CONFLICT (digest) DO UPDATE SET sealed = $2";
        let values = vec![Value::Bytes(digest.into()), Value::Bytes(sealed)];
        Box::pin(async move { self.change(TEXT, values).await.map(drop) })
    }

    fn notes(&self) -> BoxFuture<'_, Result<Vec<Note>, StoreError>> {
        Box::pin(page(
            self,
            "SELECT name, revision, value FROM region_note ORDER BY name",
            Vec::new(),
            to_note,
        ))
    }

    fn small_notes(&self) -> BoxFuture<'_, Result<Vec<Note>, StoreError>> {
        const TEXT: &str = "SELECT name, revision, value FROM region_note \
                            WHERE name <> $1 AND substr(name, 1, length($2)) <> $2 ORDER BY name";
        let values = vec![
            Value::Bytes(EVIDENCE_KEYS_NOTE.to_vec()),
            Value::Bytes(CHECK_NOTE_PREFIX.as_bytes().to_vec()),
        ];
        Box::pin(page(self, TEXT, values, to_note))
    }

    fn replace_note(&self, note: Note, before: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        const DELETE: &str = "DELETE FROM region_note WHERE name = $1 AND revision = $2";
        Box::pin(async move {
            let Note { name, revision, value } = note;
            if revision == 0 {
                return Ok(self.change(DELETE, vec![Value::Bytes(name), seq(before)]).await? == 1);
            }
            let mut values = vec![Value::Bytes(name), seq(revision), Value::Bytes(value)];
            let text = if before == 0 {
                BEGIN
            } else {
                values.push(seq(before));
                REPLACE
            };
            Ok(self.change(text, values).await? == 1)
        })
    }
}

/// Returns whether [`NoteStore::small_notes`] includes the note of this name.
pub(crate) fn is_small(name: &[u8]) -> bool {
    name != EVIDENCE_KEYS_NOTE && !name.starts_with(CHECK_NOTE_PREFIX.as_bytes())
}

fn to_note((name, revision, value): (Vec<u8>, i64, Vec<u8>)) -> Result<Note, StoreError> {
    Ok(Note { name, revision: column::to_seq(revision)?, value })
}
