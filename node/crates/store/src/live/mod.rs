//! Finds the region's live tokens. Each node follows the segments of all logs, and keeps their
//! tokens in memory: an index in the database would cost each commit a page for each search key.
//!
//! A log has one writer, so its segments are committed in the order of their numbers. A node that has
//! read every log to its end therefore has every token that was committed before it began to read.

mod index;
mod sealed;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use tokio::task::coop::consume_budget;

use self::index::{Index, expiring, second};
pub use self::sealed::LiveTokenKey;
use crate::{
    ISSUED_PAGE, IssuedToken, LogId, OpenMode, RowMac, StoreError, UNREADABLE_TRAILER,
    backend::{Backend, Value},
    column,
    segment::format::write_tokens,
};

/// The maximum number of segments that one statement reads of a log.
const SEGMENTS_PAGE: u16 = 2_048;

/// The columns `log`, `first_seq`, `tip`, `live_until` and `live` of a segment.
type NewsColumns = (i64, i64, i64, Option<i64>, Option<Vec<u8>>);

/// The tokens that a node has read.
#[derive(Default)]
pub(crate) struct LiveTokens {
    index: Mutex<Index>,
    /// Without the key, tokens can be neither saved nor read.
    pub(crate) key: OnceLock<LiveTokenKey>,
    /// The number of readings that have begun.
    begun: AtomicU64,
    /// Is locked during a reading.
    progress: tokio::sync::Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The number of the last reading that has reached the end of all logs.
    finished: u64,
    /// `first_seq` and `tip` of the last segment that was read, by log.
    last: BTreeMap<i64, (i64, i64)>,
}

impl LiveTokens {
    /// Implements [`Store::issued`](crate::Store::issued), and with keys
    /// [`Store::issued_with`](crate::Store::issued_with).
    pub(crate) async fn page(
        &self,
        backend: &impl Backend,
        keys: Option<BTreeSet<u64>>,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> Result<Vec<IssuedToken>, StoreError> {
        // Only the first page reads the database, so that all pages of a search cover the same
        // commits or more.
        if after.is_none() {
            self.catch_up(backend).await?;
        }
        let is_wanted = |token: &IssuedToken| {
            token.expires_at >= now
                && after.is_none_or(|after| place(token) > place(&after))
                && keys.as_ref().is_none_or(|keys| !keys.is_disjoint(&token.search_keys()))
        };
        let start = second(after.map_or(now, |after| after.expires_at));
        let hits = keys.as_ref().map(|keys| lock(&self.index).search(keys, start));
        let mut from = Some(start);
        let mut page = Vec::new();
        while let Some((at, blocks)) =
            from.and_then(|from| lock(&self.index).next(hits.as_ref(), from))
        {
            for block in blocks {
                page.extend(expiring(&block, at).filter(is_wanted));
                consume_budget().await;
            }
            from = at.checked_add(1).filter(|_| page.len() < ISSUED_PAGE as usize);
        }
        // Tokens that were saved again may be in two blocks.
        page.sort_unstable_by(|a, b| (place(a), a.mac.0).cmp(&(place(b), b.mac.0)));
        page.dedup();
        page.truncate(ISSUED_PAGE as usize);
        Ok(page)
    }

    /// Forgets the tokens that expired before `now`, and returns their number.
    pub(crate) async fn purge(&self, now: UnixTime) -> u64 {
        let mut purged = 0;
        loop {
            let Some(removed) = lock(&self.index).remove_expired(second(now)) else {
                return purged;
            };
            purged += removed;
            consume_budget().await;
        }
    }

    /// Reads all tokens that were committed before the call. Callers that wait share one reading.
    async fn catch_up<B: Backend>(&self, backend: &B) -> Result<(), StoreError> {
        // A reading that began before this call may have missed a commit, so only a later one
        // counts.
        let too_early = self.begun.load(Ordering::SeqCst);
        let mut progress = self.progress.lock().await;
        if progress.finished > too_early {
            return Ok(());
        }
        let reading = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let mut is_behind = true;
        while std::mem::take(&mut is_behind) {
            let values =
                vec![Value::Bytes(progress.to_json()), Value::Number(SEGMENTS_PAGE.into())];
            let mut rows: Vec<NewsColumns> = backend.rows(OpenMode::Read, B::NEWS, values).await?;
            rows.sort_unstable_by_key(|(log, first_seq, ..)| (*log, *first_seq));
            let logs: BTreeMap<i64, &[NewsColumns]> = rows
                .chunk_by(|a, b| a.0 == b.0)
                .filter_map(|all| Some((all.first()?.0, all)))
                .collect();
            // The first row of a log is the last segment that was read. If not, that segment was
            // packed, or the database has gone back in time. The log is then read from its start.
            // Tokens that the database has lost were issued all the same, so they stay.
            progress.last.retain(|log, last| {
                let first = logs.get(log).and_then(|segments| segments.first());
                let is_known =
                    first.is_some_and(|(_, first_seq, tip, ..)| (*first_seq, *tip) == *last);
                is_behind |= !is_known;
                is_known
            });
            if is_behind {
                continue;
            }
            for (log, segments) in logs {
                is_behind |= segments.len() == usize::from(SEGMENTS_PAGE);
                for segment in segments.iter().skip(progress.last.contains_key(&log).into()) {
                    self.add(segment);
                    progress.last.insert(log, (segment.1, segment.2));
                    consume_budget().await;
                }
            }
        }
        progress.finished = reading;
        Ok(())
    }

    /// Adds the tokens of a segment. An unreadable one must not hide the others, so it is no error.
    /// It becomes a token that fails authentication, which raises the alarm.
    fn add(&self, (log, first_seq, _, live_until, live): &NewsColumns) {
        let mut index = lock(&self.index);
        let Some(live) = live else { return };
        if sealed::open(self.key.get(), live).is_some_and(|plain| index.add(&plain)) {
            return;
        }
        tracing::error!(log = %LogId(log.cast_unsigned()), first_seq,
            "the tokens in a row of `audit_segment` cannot be read, so a revocation cannot find them");
        let unreadable = IssuedToken {
            list_id: 0,
            index: 0,
            expires_at: live_until
                .and_then(|until| column::to_time(until).ok())
                .unwrap_or_default(),
            trailer: UNREADABLE_TRAILER,
            kid: None,
            abroad: false,
            mac: RowMac::default(),
        };
        index.add(&write_tokens(&[&unreadable]).unwrap_or_default());
    }
}

impl Progress {
    /// Returns an object with the `first_seq` of the last segment that was read, by log.
    fn to_json(&self) -> Vec<u8> {
        let members =
            self.last.iter().map(|(log, (first_seq, _))| format!("\"{log}\":{first_seq}"));
        format!("{{{}}}", members.collect::<Vec<_>>().join(",")).into_bytes()
    }
}

/// Returns the place of a token in the order of pages. The entries of its actors differ only in their
/// trailers, and a page may end between them.
const fn place(token: &IssuedToken) -> (UnixTime, u64, u32, &[u8]) {
    (token.expires_at, token.list_id, token.index, &token.trailer)
}
