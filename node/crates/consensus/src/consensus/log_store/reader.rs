//! Reads the log concurrently with the writer.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, PoisonError},
};

use exequatur_ledger::LogId;
use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    OptionalSend, RaftLogReader,
    alias::{EntryOf, VoteOf},
};
use tokio::sync::oneshot;

use super::{
    LogStoreState,
    durable::{self, ReadError},
};
use crate::consensus::{
    TypeConfig,
    convert::{from_log_id, to_entry},
};

/// The maximum number of entries that are read at once: one full message of the largest entries.
const ENTRIES_MAX: u64 = 128;

/// Reads the log.
#[derive(Clone, Debug)]
pub struct LogReader {
    shared: Arc<LogStoreState>,
}

impl LogReader {
    pub(super) const fn new(shared: Arc<LogStoreState>) -> Self {
        Self { shared }
    }

    /// Returns the last entry that is known to be committed, and the last durable one.
    #[must_use]
    pub fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        let committed = self.shared.queue().committed.as_ref().map(from_log_id);
        (committed, self.flushed())
    }

    /// Returns the last durable entry. Does not wait for the disk, even if the disk hangs.
    #[must_use]
    pub fn flushed(&self) -> Option<LogId> {
        *self.shared.durable.borrow()
    }

    /// Returns the last entry that was purged from the log.
    #[must_use]
    pub fn purged(&self) -> Option<LogId> {
        self.shared.queue().purged.as_ref().map(from_log_id)
    }

    /// Returns the available entries from index `from` up to, but not including, `until`.
    ///
    /// # Errors
    /// An entry is damaged or missing, or the store has failed.
    pub fn read(&self, from: u64, until: u64) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        self.shared.check()?;
        // INVARIANT: memory and disk are read under one lock, so that no change can occur in
        // between.
        let (in_memory_from, kept, transaction, from, until) = {
            let queue = self.shared.queue();
            let (from, until) = queue.contained(from, until);
            let (in_memory_from, kept) = queue.entries(from, until);
            if from >= in_memory_from {
                return Ok(kept);
            }
            let guard = self.shared.database.read().unwrap_or_else(PoisonError::into_inner);
            let Some(database) = guard.as_ref() else { return Err(super::closed_error()) };
            (in_memory_from, kept, durable::begin_read(database), from, until)
        };
        let read = catch_unwind(AssertUnwindSafe(|| {
            let mut entries = Vec::new();
            durable::read_entries(&transaction?, from..in_memory_from, |record| {
                let index = record.id.index;
                entries.push(to_entry(&record).map_err(|_| ReadError::Membership { index })?);
                Ok(())
            })?;
            entries.extend(kept);
            without_gap(&entries, until)?;
            Ok::<_, ReadError>(entries)
        }));
        match read {
            Ok(Ok(entries)) => Ok(entries),
            Ok(Err(error)) => Err(self.shared.unreadable(error.to_string())),
            Err(_) => Err(self.shared.unreadable("the database panicked".to_owned())),
        }
    }

    /// Does the same as [`Self::read`] without blocking. Entries that are not in memory are read on
    /// another thread.
    async fn entries(&self, from: u64, until: u64) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        self.shared.check()?;
        if let Some(entries) = self.in_memory(from, until) {
            return Ok(entries);
        }
        let (done, entries) = oneshot::channel();
        let reader = self.clone();
        let read = move || drop(done.send(reader.read(from, until)));
        self.shared.parts.reads.run(Box::new(read));
        entries.await.map_err(|_| super::gone())?
    }

    /// Returns the available entries of a range if all of them are in memory.
    fn in_memory(&self, from: u64, until: u64) -> Option<Vec<EntryOf<TypeConfig>>> {
        let queue = self.shared.queue();
        let (from, until) = queue.contained(from, until);
        let (in_memory_from, kept) = queue.entries(from, until);
        (from >= in_memory_from).then_some(kept)
    }

    /// Waits until every entry below an index is durable on this node.
    async fn durable(&self, until: u64) -> io::Result<()> {
        let mut durable = self.shared.durable.subscribe();
        loop {
            self.shared.check()?;
            durable.borrow_and_update();
            {
                let queue = self.shared.queue();
                let end = queue.last.map_or(0, |id| id.index + 1).min(until);
                if queue.durable_next() >= end {
                    return Ok(());
                }
            }
            durable.changed().await.map_err(|_| super::gone())?;
        }
    }
}

/// Checks that entries are consecutive up to an index (exclusive).
fn without_gap(entries: &[EntryOf<TypeConfig>], until: u64) -> Result<(), ReadError> {
    let mut after = until;
    for entry in entries.iter().rev() {
        if entry.log_id.index + 1 != after {
            break;
        }
        after = entry.log_id.index;
    }
    // No entry is missing if the loop reached the first one.
    match entries.first() {
        Some(first) if first.log_id.index == after => Ok(()),
        _ => Err(ReadError::Missing { index: after.saturating_sub(1) }),
    }
}

/// Returns the first index of a range, and the index after its last one.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let until = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, until)
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let (from, until) = bounds(&range);
        self.entries(from, until).await
    }

    /// Returns entries for the state machine. An entry that other nodes have committed may not be
    /// durable on this node yet. This method waits for it, because a crash must not lose entries
    /// that were applied and acknowledged.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<EntryOf<TypeConfig>, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, until) = bounds(&range);
        let reader = self.clone();
        stream::unfold(Some(from), move |next| {
            let reader = reader.clone();
            async move {
                let from = next?;
                let end = from.saturating_add(ENTRIES_MAX).min(until);
                let read = async {
                    reader.durable(end).await?;
                    reader.entries(from, end).await
                };
                let read = read.await;
                let next = match &read {
                    Ok(entries) => entries.last().map(|entry| entry.log_id.index + 1),
                    Err(_) => None,
                };
                let items = read.map_or_else(
                    |error| vec![Err(error)],
                    |entries| entries.into_iter().map(Ok).collect(),
                );
                (!items.is_empty())
                    .then(|| (stream::iter(items), next.filter(|next| *next < until)))
            }
        })
        .flatten()
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        self.shared.check()?;
        Ok(self.shared.queue().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        self.entries(start, end.min(start.saturating_add(ENTRIES_MAX))).await
    }
}
