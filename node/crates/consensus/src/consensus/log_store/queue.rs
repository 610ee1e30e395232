//! Changes that wait to be written, and the state of the log after them.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt, io,
};

use exequatur_ledger::{LogId, LogState, Vote};
use openraft::{
    alias::{EntryOf, LogIdOf, VoteOf},
    storage::IOFlushed,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::consensus::{
    TypeConfig,
    convert::{to_log_id, to_vote},
};

/// The maximum size of the durable entries that are kept in memory, for followers that are nearly
/// up to date and for the state machine.
const TAIL_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum size of the entries in one transaction. It fits into a disk's write cache, so that
/// entries for a slow follower do not delay a vote for long.
const TRANSACTION_BYTES_MAX: usize = 4 * 1024 * 1024;

/// One change of the log.
pub(super) enum LogChange {
    /// Appends encoded entries in order.
    Append {
        frames: Vec<(u64, Vec<u8>)>,
        last: LogId,
        done: IOFlushed<TypeConfig>,
        /// Released once the entries are durable.
        room: OwnedSemaphorePermit,
    },
    /// Deletes the entries after `after`, or all entries if it is `None`.
    Truncate {
        after: Option<LogId>,
    },
    /// Deletes the entries up to `upto`.
    Purge {
        upto: LogId,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Writes the commit position, even if there is no other change.
    Commit {
        done: oneshot::Sender<io::Result<()>>,
    },
    RollbackGuard {
        done: oneshot::Sender<io::Result<()>>,
    },
}

impl LogChange {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { frames, .. } => frames.iter().map(|(_, frame)| frame.len()).sum(),
            Self::Truncate { .. }
            | Self::Purge { .. }
            | Self::Vote { .. }
            | Self::Commit { .. }
            | Self::RollbackGuard { .. } => 0,
        }
    }

    /// Returns the entry after which the change truncates the log, if it does.
    pub(super) fn cut(&self) -> Option<Option<LogId>> {
        if let Self::Truncate { after } = self { Some(*after) } else { None }
    }

    /// Completes the change and notifies its requester.
    pub(super) fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append { done, room, .. } => {
                done.io_completed(result);
                drop(room);
            }
            Self::Vote { done, .. } | Self::Commit { done } | Self::RollbackGuard { done } => {
                // The requester may have stopped waiting.
                drop(done.send(result));
            }
            Self::Truncate { .. } | Self::Purge { .. } => {}
        }
    }
}

/// An entry in memory.
#[derive(Debug)]
struct QueuedEntry {
    entry: EntryOf<TypeConfig>,
    bytes: usize,
}

/// The queue, and the state of the log after its changes.
pub(super) struct Queue {
    changes: VecDeque<LogChange>,
    /// True if a job that will process the queue is scheduled.
    pub(super) scheduled: bool,
    /// The last entries without a gap, including those that are not written yet.
    tail: BTreeMap<u64, QueuedEntry>,
    tail_bytes: usize,
    /// The index below which every entry is durable.
    durable_next: u64,
    pub(super) vote: Option<VoteOf<TypeConfig>>,
    pub(super) committed: Option<LogIdOf<TypeConfig>>,
    pub(super) purged: Option<LogIdOf<TypeConfig>>,
    pub(super) last: Option<LogIdOf<TypeConfig>>,
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue")
            .field("changes", &self.changes.len())
            .field("tail", &self.tail.len())
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

impl Queue {
    /// Creates an empty queue for a log that was read from the disk.
    pub(super) fn new(state: &LogState) -> Self {
        Self {
            changes: VecDeque::new(),
            scheduled: false,
            tail: BTreeMap::new(),
            tail_bytes: 0,
            durable_next: state.last.map_or(0, |id| id.index + 1),
            vote: state.vote.as_ref().map(to_vote),
            committed: state.committed.as_ref().map(to_log_id),
            purged: state.purged.as_ref().map(to_log_id),
            last: state.last.as_ref().map(to_log_id),
        }
    }

    /// Returns the index below which every entry is durable.
    pub(super) const fn durable_next(&self) -> u64 {
        self.durable_next
    }

    pub(super) fn push(&mut self, change: LogChange) {
        self.changes.push_back(change);
    }

    pub(super) fn keep(&mut self, entry: EntryOf<TypeConfig>, bytes: usize) {
        let index = entry.log_id.index;
        self.last = Some(entry.log_id);
        self.tail_bytes += bytes;
        if let Some(before) = self.tail.insert(index, QueuedEntry { entry, bytes }) {
            self.tail_bytes -= before.bytes;
        }
    }

    /// Truncates the log after this entry, unless the log is already shorter.
    pub(super) fn truncate(&mut self, after: Option<LogIdOf<TypeConfig>>) {
        let from = after.map_or(0, |id| id.index + 1);
        if self.last.is_none_or(|last| last.index < from) {
            return;
        }
        for kept in self.tail.split_off(&from).into_values() {
            self.tail_bytes -= kept.bytes;
        }
        self.last = after.max(self.purged);
        self.durable_next = self.durable_next.min(from);
    }

    /// Deletes the entries up to and including this one.
    pub(super) fn purge(&mut self, upto: LogIdOf<TypeConfig>) {
        let kept = self.tail.split_off(&(upto.index + 1));
        for dropped in std::mem::replace(&mut self.tail, kept).into_values() {
            self.tail_bytes -= dropped.bytes;
        }
        self.purged = self.purged.max(Some(upto));
        self.last = self.last.max(self.purged);
        self.durable_next = self.durable_next.max(upto.index + 1);
    }

    /// Takes the changes for the next transaction.
    pub(super) fn take(&mut self) -> Vec<LogChange> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(change) = self.changes.front() {
            bytes += change.bytes();
            if bytes > TRANSACTION_BYTES_MAX && !taken.is_empty() {
                break;
            }
            taken.extend(self.changes.pop_front());
        }
        taken
    }

    /// Marks the taken changes as durable; the log now ends at `last`.
    pub(super) fn written(&mut self, last: Option<u64>) {
        let waiting = self.changes.iter().filter_map(|change| match change {
            LogChange::Append { frames, .. } => frames.first().map(|(index, _)| *index),
            LogChange::Truncate { after } => Some(after.map_or(0, |id| id.index + 1)),
            LogChange::Purge { .. }
            | LogChange::Vote { .. }
            | LogChange::Commit { .. }
            | LogChange::RollbackGuard { .. } => None,
        });
        let end = last.map_or(0, |index| index + 1);
        // A waiting append or truncation may replace entries that were just written, so those do
        // not count as durable.
        self.durable_next = waiting.min().map_or(end, |first| first.min(end));
        while self.tail_bytes > TAIL_BYTES_MAX {
            // An entry that is not durable yet exists only here, and must stay readable.
            let Some(first) = self.tail.first_entry().filter(|e| *e.key() < self.durable_next)
            else {
                break;
            };
            self.tail_bytes -= first.remove().bytes;
        }
    }

    /// Returns the part of a range that the log contains.
    pub(super) fn contained(&self, from: u64, until: u64) -> (u64, u64) {
        let from = from.max(self.purged.map_or(0, |id| id.index + 1));
        (from, until.min(self.last.map_or(0, |id| id.index + 1)))
    }

    /// Returns the entries of a [contained](Self::contained) range that are in memory, and the
    /// index up to which the others must be read from the disk.
    pub(super) fn entries(&self, from: u64, until: u64) -> (u64, Vec<EntryOf<TypeConfig>>) {
        if from >= until {
            return (from, Vec::new());
        }
        let kept: Vec<_> = self.tail.range(from..until).map(|(_, k)| k.entry.clone()).collect();
        let first = kept.first().map_or(until, |entry| entry.log_id.index);
        (first, kept)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::{
        super::tests::fixture::{log_id, node, revoke},
        *,
    };
    use crate::consensus::convert::{from_entry, from_log_id};

    fn append(queue: &mut Queue, term: u64, index: u64) {
        let entry = revoke(term, index, 5);
        let frame = from_entry(&entry).unwrap().seal();
        queue.keep(entry, frame.len());
        queue.push(LogChange::Append {
            frames: vec![(index, frame)],
            last: from_log_id(&log_id(term, index)),
            done: IOFlushed::noop(),
            room: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
        });
    }

    #[test]
    fn flush_does_not_cover_entries_replaced_meanwhile() {
        let state = LogState {
            node: node(),
            starts: 0,
            genesis: None,
            vote: None,
            committed: None,
            purged: None,
            last: None,
        };
        let mut queue = Queue::new(&state);
        append(&mut queue, 1, 0);
        append(&mut queue, 1, 1);
        assert_eq!(queue.take().len(), 2);
        // While these are written, another leader replaces the second entry.
        queue.truncate(Some(log_id(1, 0)));
        queue.push(LogChange::Truncate { after: Some(from_log_id(&log_id(1, 0))) });
        append(&mut queue, 2, 1);
        queue.written(Some(1));
        assert_eq!(queue.durable_next(), 1);
        queue.take();
        queue.written(Some(1));
        assert_eq!(queue.durable_next(), 2);
    }
}
