//! What happens to records after they were saved: packing, erasure and deletion, and the search for
//! one person's data.

use std::collections::BTreeSet;

use exequatur_audit::{PersonName, Retention, SealedRecord, SearchCursor};
use exequatur_core::time::UnixTime;
use futures_util::future::BoxFuture;
use rangemap::RangeSet;
use sqlx::AssertSqlSafe;

use crate::{
    LogId, RecordId, StoreError, StoredRecord, StoredToken,
    backend::{Backend, Value::Bytes, log, page, seq, time},
    column,
    segment::{DUE_TILES, Rewriter, find_person, pack},
};

/// The name of the note with the holds.
pub const HOLDS_NOTE: &[u8] = b"holds";

/// The number of ids in a statement that deletes stored data.
const DELETED_AT_ONCE: usize = 64;

/// Reads the personal parts of records, with keys that the database does not have.
pub trait PersonIndex: Send + Sync {
    /// Returns the names in the personal part of a record, or `None` if it cannot be read.
    fn names(&self, record: &SealedRecord) -> Option<Vec<PersonName>>;

    /// Returns the tag of a name in the tile that begins with a record. Without the key, a tag reveals
    /// no name, and cannot be linked to the tags of other tiles.
    fn tag(&self, name: &PersonName, tile: RecordId) -> [u8; 4];
}

/// What one step of a search has found.
pub struct PersonRecords {
    /// The records that name the person: fewer than 512.
    pub records: Vec<(LogId, StoredRecord)>,
    /// The number of rows and personal parts that could not be read.
    pub unreadable: u64,
    /// The end of the step. After the last record it is [`SearchCursor::StoredToken`].
    pub next: SearchCursor,
}

/// A full tile whose content was proven against a trusted head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProvenTile {
    /// Its first record.
    pub first: RecordId,
    /// The root of its 256 leaves.
    pub root: [u8; 32],
}

/// The part of the database that ends the life of records. The tree of a log never changes.
///
/// Each method that takes `rules` fails with [`StoreError::HoldsChanged`] as soon as the note
/// [`HOLDS_NOTE`] has another revision than their holds.
pub trait RetentionStore: Send + Sync {
    /// Packs the records of all logs into tiles if they and their tokens are from before a time, and
    /// deletes such tokens from the other rows. Returns the number of new tiles.
    fn pack<'a>(
        &'a self,
        before: UnixTime,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<u64, StoreError>>;

    /// Erases the personal parts that are due in all logs, with their salts. Returns their number.
    fn erase_expired<'a>(
        &'a self,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<u64, StoreError>>;

    /// Erases the personal parts of these records of a log.
    fn erase_parts<'a>(
        &'a self,
        log: LogId,
        records: &'a BTreeSet<u64>,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Returns the first numbers of some thousand tiles of a log that end by `end` and may have records
    /// that are due, in order.
    fn due_tiles<'a>(
        &'a self,
        log: LogId,
        end: u64,
        rules: &'a Retention,
    ) -> BoxFuture<'a, Result<Vec<u64>, StoreError>>;

    /// Replaces those of `records` that a tile has by their hashes. The tile is due again only if it
    /// still has records that are.
    ///
    /// # Errors
    /// Returns [`StoreError::Altered`] and deletes nothing if the row no longer has the proven root.
    fn delete_records<'a>(
        &'a self,
        tile: ProvenTile,
        records: &'a RangeSet<u64>,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Searches some rows of all logs for the records of a person.
    fn find_person<'a>(
        &'a self,
        name: &'a PersonName,
        after: SearchCursor,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<PersonRecords, StoreError>>;

    /// Returns the next stored data of tokens after an id, also expired data. An empty result is the end.
    fn stored_after(
        &self,
        id: Option<[u8; 32]>,
    ) -> BoxFuture<'_, Result<Vec<StoredToken>, StoreError>>;

    /// Deletes the stored data with these ids.
    fn delete_stored<'a>(&'a self, ids: &'a [[u8; 32]]) -> BoxFuture<'a, Result<(), StoreError>>;
}

impl<B: Backend> RetentionStore for B {
    fn pack<'a>(
        &'a self,
        before: UnixTime,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(pack(self, before, persons))
    }

    fn erase_expired<'a>(
        &'a self,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move { Rewriter { backend: self, rules, persons }.erase_expired().await })
    }

    fn erase_parts<'a>(
        &'a self,
        log: LogId,
        records: &'a BTreeSet<u64>,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let rewriter = Rewriter { backend: self, rules, persons };
        Box::pin(async move { rewriter.erase_parts(log, records).await })
    }

    fn due_tiles<'a>(
        &'a self,
        of: LogId,
        end: u64,
        rules: &'a Retention,
    ) -> BoxFuture<'a, Result<Vec<u64>, StoreError>> {
        let [requests, changes] =
            [rules.requests, rules.changes].map(|it| time(rules.now.minus(it)));
        let values = vec![log(of), seq(end), requests, changes];
        Box::pin(page(self, DUE_TILES, values, |(first_seq,)| column::to_seq(first_seq)))
    }

    fn delete_records<'a>(
        &'a self,
        tile: ProvenTile,
        records: &'a RangeSet<u64>,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let rewriter = Rewriter { backend: self, rules, persons };
        Box::pin(async move { rewriter.delete_records(tile, records).await })
    }

    fn find_person<'a>(
        &'a self,
        name: &'a PersonName,
        after: SearchCursor,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<PersonRecords, StoreError>> {
        Box::pin(find_person(self, name, after, persons))
    }

    fn stored_after(
        &self,
        id: Option<[u8; 32]>,
    ) -> BoxFuture<'_, Result<Vec<StoredToken>, StoreError>> {
        let text = "SELECT id, expires_at, sealed FROM stored_token \
             WHERE id > $1 AND length(id) = 32 ORDER BY id LIMIT 512";
        let values = vec![Bytes(id.map(Vec::from).unwrap_or_default())];
        Box::pin(page(self, text, values, |(id, expires_at, sealed): (Vec<u8>, i64, _)| {
            let expires_at = UnixTime::from_seconds(expires_at.cast_unsigned());
            Ok(StoredToken { id: column::to_digest(&id)?, expires_at, sealed })
        }))
    }

    fn delete_stored<'a>(&'a self, ids: &'a [[u8; 32]]) -> BoxFuture<'a, Result<(), StoreError>> {
        let places: Vec<String> = (1..=DELETED_AT_ONCE).map(|place| format!("${place}")).collect();
        let text = format!("DELETE FROM stored_token WHERE id IN ({})", places.join(", "));
        Box::pin(async move {
            for ids in ids.chunks(DELETED_AT_ONCE) {
                let padded = ids.iter().cycle().take(DELETED_AT_ONCE).map(|id| Bytes(id.to_vec()));
                self.change(AssertSqlSafe(text.clone()), padded.collect()).await?;
            }
            Ok(())
        })
    }
}
