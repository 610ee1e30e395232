//! Finds issued tokens by their search keys, with an index in memory.
//!
//! Search keys are random. With an index in the file, each key would make a transaction write
//! another page, and these writes would limit the number of tokens a second. Only one process writes
//! the file, so that process can keep the index. It builds the index when it opens the file.

use std::{collections::BTreeSet, sync::Mutex};

use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use futures_util::TryStreamExt as _;
use sqlx::{AssertSqlSafe, SqlitePool};

use super::{SqliteStore, classify};
use crate::{
    ISSUED_PAGE, IssuedToken, StoreError,
    column::{self, IssuedRow},
};

/// The number of parts of the index. A purge locks one part at a time, so that tokens are saved
/// meanwhile.
const SHARDS: u8 = 64;

/// A row of `issued_token`: its `expires_at` and its `id`.
type Row = (i64, i64);

/// The rows of `issued_token` by search key. It contains every saved row. It may also contain rows
/// of a transaction that failed; their ids are not used again.
pub(super) struct SearchIndex {
    shards: [Mutex<BTreeSet<(u64, Row)>>; SHARDS as usize],
}

impl SearchIndex {
    fn new() -> Self {
        Self { shards: std::array::from_fn(|_| Mutex::default()) }
    }

    /// Builds the index of all saved tokens.
    pub(super) async fn read(pool: &SqlitePool) -> Result<Self, StoreError> {
        let index = Self::new();
        let text = "SELECT id, expires_at, trailer FROM issued_token";
        let mut rows = sqlx::query_as::<_, (i64, i64, Vec<u8>)>(text).fetch(pool);
        while let Some((id, expires_at, trailer)) = rows.try_next().await.map_err(classify)? {
            // `Store::issued` returns a token whose trailer has the wrong length.
            let keys = trailer.try_into().map(|trailer| crate::trailer_search_keys(&trailer));
            index.insert(keys.unwrap_or_default(), (expires_at, id));
        }
        Ok(index)
    }

    /// Adds a token. Call this before its transaction commits, because the outcome of a commit may
    /// remain unknown.
    pub(super) fn add(&self, id: i64, token: &IssuedToken) {
        self.insert(token.search_keys(), (column::from_time(token.expires_at), id));
    }

    /// Removes the tokens that expired before `now`.
    pub(super) async fn purge(&self, now: UnixTime) {
        let now = column::from_time(now);
        for shard in &self.shards {
            lock(shard).retain(|(_, (expires_at, _))| *expires_at >= now);
            tokio::task::yield_now().await;
        }
    }

    fn insert(&self, keys: BTreeSet<u64>, row: Row) {
        for key in keys {
            lock(self.shard(key)).insert((key, row));
        }
    }

    /// Returns the rows with one of these keys that expire at `from` or later, in order of expiry.
    fn find(&self, keys: &[u64], from: i64) -> Vec<Row> {
        let mut rows = Vec::new();
        for &key in keys {
            let range = (key, (from, i64::MIN))..=(key, (i64::MAX, i64::MAX));
            rows.extend(lock(self.shard(key)).range(range).map(|(_, row)| *row));
        }
        rows.sort_unstable();
        rows.dedup();
        rows
    }

    #[expect(clippy::indexing_slicing, reason = "a remainder is less than the divisor")]
    fn shard(&self, key: u64) -> &Mutex<BTreeSet<(u64, Row)>> {
        let [low, ..] = key.to_le_bytes();
        &self.shards[usize::from(low % SHARDS)]
    }
}

impl SqliteStore {
    /// Implements [`Backend::found`](crate::backend::Backend::found).
    pub(super) async fn search(
        &self,
        keys: &[u64],
        after: [i64; 3],
    ) -> Result<Vec<IssuedRow>, StoreError> {
        let [from, ..] = after;
        let rows = match &self.search_index {
            Some(index) => index.find(keys, from),
            None => SearchIndex::read(&self.readers).await?.find(keys, from),
        };
        let pieces = self.statements.found.pieces(rows.len());
        let mut rows = rows.into_iter().peekable();
        let mut found: Vec<IssuedRow> = Vec::new();
        for (size, text) in pieces {
            let mut query = sqlx::query_as(AssertSqlSafe(text));
            for value in rows.by_ref().take(size).map(|(_, id)| id).chain(after) {
                query = query.bind(value);
            }
            found.extend(query.fetch_all(&self.readers).await.map_err(classify)?);
            // Ids do not have the order of a page, so read all rows of the page's last second.
            let last = found.get(ISSUED_PAGE as usize - 1).map(|(expires_at, ..)| *expires_at);
            if last.zip(rows.peek()).is_some_and(|(last, (next, _))| *next > last) {
                break;
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_purge_frees_the_entries_of_expired_tokens() {
        let index = SearchIndex::new();
        index.insert(BTreeSet::from([1, 2]), (500, 1));
        index.insert(BTreeSet::from([2, 65]), (501, 2));
        assert_eq!(index.find(&[1, 2], 0), [(500, 1), (501, 2)]);
        index.purge(UnixTime::from_seconds(501)).await;
        assert_eq!(index.find(&[1], 0), []);
        assert_eq!(index.find(&[2], 0), [(501, 2)]);
    }
}
