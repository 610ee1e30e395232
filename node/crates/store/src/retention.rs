//! What happens to records after they were saved: packing, erasure and deletion, and the search for
//! one person's data.

use std::{cmp::Reverse, collections::BTreeSet};

use exequatur_audit::{PersonDigest, PersonalPart, Retention, SearchCursor};
use exequatur_core::time::{Ttl, UnixTime};
use futures_util::future::BoxFuture;
use rangemap::RangeSet;
use sqlx::AssertSqlSafe;
use zeroize::Zeroizing;

use crate::{
    LogId, RecordId, StoreError, StoredRecord, StoredToken,
    backend::{
        Backend,
        Value::{Bytes, Number, Optional, OptionalBytes},
        log, page, seq, time,
    },
    column,
    segment::{DUE_TILES, Rewriter, find_person, index_step, indexed_logs, pack},
};

/// The largest number of records that one step of work on the index decrypts.
pub const INDEX_STEP_RECORDS: u64 = 4_096;

/// The number of ids in a statement that deletes stored data.
const DELETED_AT_ONCE: usize = 64;
/// The largest number of rows in a statement that replaces stored data.
const REPLACED_AT_ONCE: usize = 64;

/// Reads the personal parts of records, with keys that the database does not have.
pub trait PersonIndex: Send + Sync {
    /// Returns the names in the personal part of the record with this salt, or `None` if it cannot be read.
    fn names(&self, salt: &[u8; 32], part: &PersonalPart) -> Option<Vec<PersonDigest>>;

    /// Returns the key that encrypts the index. All nodes of the region have the same one.
    fn index_key(&self) -> Zeroizing<[u8; 32]>;
}

/// The settings for one step of building the index of persons.
#[derive(Clone, Copy, Debug)]
pub struct IndexRules {
    /// The node's time. A wrong one changes only when work is done.
    pub now: UnixTime,
    /// The period of personal parts.
    pub keep: Ttl,
    /// The revision of the holds, if existing runs are reviewed: they lose the entries of expired parts, and
    /// the traces of erasures.
    pub review: Option<u64>,
}

/// The outcome of a step of work on the index. A number is the record with which the next step begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexStep {
    /// More may be left to do.
    Next(u64),
    /// Nothing is left to do until the log grows.
    Done(u64),
    /// Nothing was changed, because another node works on the log or has changed its index meanwhile.
    Busy,
}

/// A log, and how much of it the index covers. The numbers are not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexedLog {
    /// The log.
    pub log: LogId,
    /// The number of its records.
    pub size: u64,
    /// The number of its records that no run covers.
    pub unindexed: u64,
}

/// What one step of a search has found.
pub struct PersonRecords {
    /// The records that name the person: fewer than 1,024.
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

/// Packs, erases and deletes audit records. The Merkle tree of a log never changes.
///
/// Each method that takes `rules` fails with [`StoreError::HoldsChanged`] as soon as the
/// [`HoldsNote`](crate::HoldsNote) has another revision than their holds.
pub trait RetentionStore: Send + Sync {
    /// Packs the records of all logs into tiles if they and their tokens are from before a time, and
    /// deletes such tokens from the other rows. Returns the number of new tiles.
    fn pack(&self, before: UnixTime) -> BoxFuture<'_, Result<u64, StoreError>>;

    /// Erases the personal parts that are due in all logs, with their salts. Returns their number.
    fn erase_expired<'a>(&'a self, rules: &'a Retention) -> BoxFuture<'a, Result<u64, StoreError>>;

    /// Erases the personal parts of these records of a log, together with their entries in the index.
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
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Searches some rows of all logs for the records of a person.
    fn find_person<'a>(
        &'a self,
        person: &'a PersonDigest,
        after: SearchCursor,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<PersonRecords, StoreError>>;

    /// Returns all logs, with the number of records that the index of persons lacks.
    fn indexed_logs(&self) -> BoxFuture<'_, Result<Vec<IndexedLog>, StoreError>>;

    /// Makes at most one change to the index of a log, for its whole tiles before the record `end`. The first
    /// step is `from` record 0. A step decrypts at most [`INDEX_STEP_RECORDS`], or merges about 3 MiB.
    fn index_step<'a>(
        &'a self,
        from: RecordId,
        end: u64,
        rules: &'a IndexRules,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<IndexStep, StoreError>>;

    /// Returns the next stored data of tokens after an id, also expired data. An empty result is the end.
    fn stored_after(
        &self,
        id: Option<[u8; 32]>,
    ) -> BoxFuture<'_, Result<Vec<StoredToken>, StoreError>>;

    /// Returns up to `limit` rows of stored data whose ids begin with these bytes, and that have not expired
    /// at `now`. Those that expire last come first.
    fn stored_under(
        &self,
        prefix: [u8; 2],
        now: UnixTime,
        limit: u16,
    ) -> BoxFuture<'_, Result<Vec<StoredToken>, StoreError>>;

    /// Saves stored data. Of all rows with one id, the first that expires last stays, so that writers need no
    /// lock.
    fn replace_stored(&self, rows: Vec<StoredToken>) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Deletes the stored data with these ids.
    fn delete_stored<'a>(&'a self, ids: &'a [[u8; 32]]) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Removes from SQLite's files what was erased or deleted before this call: it moves the write-ahead
    /// log into the database, and truncates it. It does nothing on PostgreSQL, whose log is the server's.
    ///
    /// # Errors
    /// Returns [`StoreError::Unavailable`] if a reader, such as a backup, needs the log for more than some
    /// seconds. The old data is then still in the files, and the call can be repeated.
    fn purge_erased(&self) -> BoxFuture<'_, Result<(), StoreError>>;
}

impl<B: Backend> RetentionStore for B {
    fn pack(&self, before: UnixTime) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(pack(self, before))
    }

    fn erase_expired<'a>(&'a self, rules: &'a Retention) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move { Rewriter { backend: self, rules }.erase_expired().await })
    }

    fn erase_parts<'a>(
        &'a self,
        log: LogId,
        records: &'a BTreeSet<u64>,
        rules: &'a Retention,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let rewriter = Rewriter { backend: self, rules };
        Box::pin(async move { rewriter.erase_parts(log, records, persons).await })
    }

    fn due_tiles<'a>(
        &'a self,
        of: LogId,
        end: u64,
        rules: &'a Retention,
    ) -> BoxFuture<'a, Result<Vec<u64>, StoreError>> {
        let [requests, changes] =
            [rules.requests, rules.changes].map(|period| time(rules.now.minus(period)));
        let values = vec![log(of), seq(end), requests, changes];
        Box::pin(page(self, DUE_TILES, values, |(first_seq,)| column::to_seq(first_seq)))
    }

    fn delete_records<'a>(
        &'a self,
        tile: ProvenTile,
        records: &'a RangeSet<u64>,
        rules: &'a Retention,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let rewriter = Rewriter { backend: self, rules };
        Box::pin(async move { rewriter.delete_records(tile, records).await })
    }

    fn find_person<'a>(
        &'a self,
        person: &'a PersonDigest,
        after: SearchCursor,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<PersonRecords, StoreError>> {
        Box::pin(find_person(self, person, after, persons))
    }

    fn indexed_logs(&self) -> BoxFuture<'_, Result<Vec<IndexedLog>, StoreError>> {
        Box::pin(indexed_logs(self))
    }

    fn index_step<'a>(
        &'a self,
        from: RecordId,
        end: u64,
        rules: &'a IndexRules,
        persons: &'a dyn PersonIndex,
    ) -> BoxFuture<'a, Result<IndexStep, StoreError>> {
        Box::pin(index_step(self, from, end, rules, persons))
    }

    fn purge_erased(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.guard(self.truncate_log()))
    }

    fn stored_after(
        &self,
        id: Option<[u8; 32]>,
    ) -> BoxFuture<'_, Result<Vec<StoredToken>, StoreError>> {
        let text = "SELECT id, expires_at, sealed FROM stored_token \
             WHERE id > $1 AND length(id) = 32 ORDER BY id LIMIT 512";
        let values = vec![Bytes(id.map(Vec::from).unwrap_or_default())];
        Box::pin(page(self, text, values, read_stored))
    }

    fn stored_under(
        &self,
        prefix: [u8; 2],
        now: UnixTime,
        limit: u16,
    ) -> BoxFuture<'_, Result<Vec<StoredToken>, StoreError>> {
        // The sums keep the database from choosing the index of expiries, which has every row.
        let text = "SELECT id, expires_at, sealed FROM stored_token \
             WHERE id >= $1 AND id <= $2 AND length(id) = 32 AND expires_at + 0 >= $3 \
             ORDER BY expires_at + 0 DESC LIMIT $4";
        let last = [prefix.as_slice(), &[u8::MAX; 30]].concat();
        let values = vec![Bytes(prefix.into()), Bytes(last), time(now), Number(limit.into())];
        Box::pin(page(self, text, values, read_stored))
    }

    fn replace_stored(&self, mut rows: Vec<StoredToken>) -> BoxFuture<'_, Result<(), StoreError>> {
        // PostgreSQL changes a row once in a statement, and nodes that lock in one order cannot deadlock.
        rows.sort_by_key(|row| (row.id, Reverse(row.expires_at)));
        rows.dedup_by_key(|row| row.id);
        Box::pin(async move {
            for rows in rows.chunks(REPLACED_AT_ONCE) {
                // Empty rows fill the list, so that the database prepares only a few statements.
                let places = rows.len().next_power_of_two();
                let padded = rows.iter().map(Some).chain(std::iter::repeat(None)).take(places);
                let values = padded.flat_map(|row| {
                    [
                        OptionalBytes(row.map(|row| row.id.into())),
                        Optional(row.map(|row| column::from_time(row.expires_at))),
                        OptionalBytes(row.map(|row| row.sealed.clone())),
                    ]
                });
                let values: Vec<_> = values.collect();
                self.change(AssertSqlSafe(replace_statement(places)), values).await?;
            }
            Ok(())
        })
    }

    fn delete_stored<'a>(&'a self, ids: &'a [[u8; 32]]) -> BoxFuture<'a, Result<(), StoreError>> {
        let places: Vec<String> = (1..=DELETED_AT_ONCE).map(|place| format!("${place}")).collect();
        let text = format!("DELETE FROM stored_token WHERE id IN ({})", places.join(", "));
        Box::pin(async move {
            for ids in ids.chunks(DELETED_AT_ONCE) {
                // Ids are repeated to fill the list, so that the database prepares only one
                // statement.
                let padded = ids.iter().cycle().take(DELETED_AT_ONCE).map(|id| Bytes(id.to_vec()));
                self.change(AssertSqlSafe(text.clone()), padded.collect()).await?;
            }
            Ok(())
        })
    }
}

fn read_stored(
    (id, expires_at, sealed): (Vec<u8>, i64, Vec<u8>),
) -> Result<StoredToken, StoreError> {
    let expires_at = UnixTime::from_seconds(expires_at.cast_unsigned());
    Ok(StoredToken { id: column::to_digest(&id)?, expires_at, sealed })
}

fn replace_statement(rows: usize) -> String {
    let row = |row: usize| format!("(${}, ${}, ${})", 3 * row + 1, 3 * row + 2, 3 * row + 3);
    format!(
        "INSERT INTO stored_token (id, expires_at, sealed) \
         SELECT * FROM (VALUES {}) AS given WHERE column1 IS NOT NULL \
         ON CONFLICT (id) DO UPDATE SET expires_at = excluded.expires_at, sealed = excluded.sealed \
         WHERE stored_token.expires_at < excluded.expires_at",
        (0..rows).map(row).collect::<Vec<_>>().join(", ")
    )
}
