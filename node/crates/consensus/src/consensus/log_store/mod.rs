//! The Raft log on this node's disk: entries, vote, commit and purge positions, and the log's
//! owner.
//!
//! Changes wait in a bounded queue. One writer takes the waiting changes, commits them in one
//! transaction, and then confirms them in order. Entries are readable as soon as they are queued.
//! Every record has an envelope, which is verified on each read. After the first disk error, every
//! call fails and the store reports that the node must stop. This module does not interpret
//! entries.

mod durable;
mod open;
mod queue;
mod reader;
mod space;
mod storage;
#[cfg(test)]
pub(super) mod tests;
mod writer;

use std::{
    convert::Infallible,
    fmt, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, atomic::AtomicU64},
    time::Duration,
};

use exequatur_core::fixed::Digest;
use exequatur_ledger::{LogId, Vote};
use exequatur_platform::{failpoint, sync::lock};
use redb::Database;
use tokio::sync::{Semaphore, oneshot, watch};

use self::{
    queue::{LogChange, Queue},
    writer::WriterState,
};
use super::{
    disk::{DiskExecutor, LogDisk},
    fault::{FaultSignal, StorageFault},
};

pub use open::{OpenLogError, OpenedLog};
pub use reader::LogReader;
pub use space::DiskSpace;

/// The maximum size of the entries that wait to be written. It is about two of a leader's largest
/// messages: one is written while the next one arrives.
pub(crate) const QUEUE_BYTES_MAX: u32 = 8 * 1024 * 1024;

/// The minimum time between two updates of the rollback guard with the durable position of the log.
/// Each update costs a sync. A restored backup that is older than this is detected.
const GUARD_INTERVAL: Duration = Duration::from_secs(1);

/// Stores the node's position outside of its directory.
pub trait RollbackGuardSink: Send + Sync + fmt::Debug {
    /// Saves a vote that is durable in the log. Returns once it is saved.
    ///
    /// # Errors
    /// The vote cannot be saved.
    fn vote(&self, vote: &Vote) -> io::Result<()>;

    /// Saves the position up to which the log is durable, or to which it is about to be truncated.
    /// Returns once it is saved.
    ///
    /// # Errors
    /// The position cannot be saved.
    fn flushed(&self, last: Option<LogId>) -> io::Result<()>;
}

/// The dependencies of a log store.
#[derive(Clone, Debug)]
pub struct LogParts {
    /// Stores the bytes.
    pub disk: Arc<dyn LogDisk>,
    /// Runs the writer.
    pub executor: Arc<dyn DiskExecutor>,
    /// Reads entries that are no longer in memory, so that neither consensus nor the writer waits.
    pub reads: Arc<dyn DiskExecutor>,
    /// Receives the durable position of the log.
    pub guard: Arc<dyn RollbackGuardSink>,
    /// Reports that the node must stop.
    pub fault: FaultSignal,
}

/// The log of a node. Clones share the same log.
#[derive(Clone, Debug)]
pub struct LogStore {
    shared: Arc<LogStoreState>,
}

#[derive(Debug)]
struct LogStoreState {
    /// The database, or `None` once the store is closed.
    database: RwLock<Option<Database>>,
    /// The state of the writer, which is locked during a write. INVARIANT: consensus never locks
    /// it, because it would wait for the disk.
    writer: Mutex<WriterState>,
    /// Waiting changes, and the state of the log after them.
    queue: Mutex<Queue>,
    /// The last durable entry. It can be read while the disk hangs. Every write notifies readers.
    durable: watch::Sender<Option<LogId>>,
    /// The number of bytes of entries that may still be queued.
    room: Arc<Semaphore>,
    /// The size of the last snapshot on the same disk.
    snapshot: Arc<AtomicU64>,
    parts: LogParts,
}

impl LogStoreState {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        // A panic cannot leave the queue inconsistent, because each change is complete before
        // anything can panic.
        lock(&self.queue)
    }

    fn writer(&self) -> MutexGuard<'_, WriterState> {
        // A writer that panicked has reported a fault, which all callers check first.
        lock(&self.writer)
    }

    /// Returns an error after a fault.
    fn check(&self) -> io::Result<()> {
        self.parts.fault.current().map_or(Ok(()), |fault| Err(io::Error::other(fault)))
    }

    /// Reports a read fault, and returns the error for the caller.
    fn unreadable(&self, cause: String) -> io::Error {
        let fault = StorageFault::LogRead { cause };
        self.parts.fault.raise(fault.clone());
        io::Error::new(io::ErrorKind::InvalidData, fault)
    }
}

impl LogStore {
    /// Pins the genesis of the federation. The directory can never belong to another one.
    ///
    /// # Errors
    /// Another genesis is pinned, or the disk fails.
    pub fn pin_genesis(&self, genesis: Digest) -> io::Result<()> {
        let mut writer = self.shared.writer();
        match writer.state.genesis {
            Some(pinned) if pinned == genesis => Ok(()),
            Some(pinned) => Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                format!("this node belongs to the federation of genesis {pinned}, not {genesis}"),
            )),
            None => self.shared.amend(&mut writer, |state| state.genesis = Some(genesis)),
        }
    }

    /// Increments the durable counter of starts, and returns it.
    ///
    /// # Errors
    /// The disk fails.
    pub fn begin_start(&self) -> io::Result<u64> {
        failpoint!("start-count");
        let mut writer = self.shared.writer();
        failpoint!("start-not-counted", Ok(writer.state.starts.saturating_add(1)));
        self.shared.amend(&mut writer, |state| state.starts = state.starts.saturating_add(1))?;
        failpoint!("start-counted");
        Ok(writer.state.starts)
    }

    /// Updates the rollback guard with the durable position of the log.
    ///
    /// # Errors
    /// The rollback guard cannot be written, or the store has failed.
    pub async fn rollback_guard_flushed(&self) -> io::Result<()> {
        let (done, finished) = oneshot::channel();
        self.shared.enqueue(LogChange::RollbackGuard { done })?;
        finished.await.map_err(|_| gone())?
    }

    /// Updates the rollback guard after new entries are durable, at most once a second, and
    /// passes the result to `updated`. Never returns.
    pub async fn keep_rollback_guard(&self, updated: impl Fn(&io::Result<()>)) -> Infallible {
        let mut durable = self.shared.durable.subscribe();
        loop {
            durable.mark_unchanged();
            let guarded = self.rollback_guard_flushed().await;
            if let Err(error) = &guarded {
                tracing::warn!(%error, "the rollback guard cannot be updated and falls behind the log");
            }
            updated(&guarded);
            tokio::time::sleep(GUARD_INTERVAL).await;
            if guarded.is_ok() {
                // The sender lives as long as `self`, so there is no error.
                let _ = durable.changed().await;
            }
        }
    }

    /// Writes the waiting changes and the commit position, updates the rollback guard, and closes
    /// the file. Every later call fails.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn close(&self) -> io::Result<()> {
        let (done, finished) = oneshot::channel();
        self.shared.enqueue(LogChange::Commit { done })?;
        finished.await.map_err(|_| gone())??;
        self.rollback_guard_flushed().await?;
        let (done, closed) = oneshot::channel();
        let shared = Arc::clone(&self.shared);
        self.shared.parts.executor.run(Box::new(move || {
            let database = shared.database.write().unwrap_or_else(PoisonError::into_inner).take();
            let ended =
                database.map_or(Ok(()), |database| database.close().map_err(io::Error::other));
            drop(done.send(ended));
        }));
        closed.await.map_err(|_| gone())?
    }

    /// Checks the free space of the disk.
    #[must_use]
    pub fn space(&self) -> DiskSpace {
        DiskSpace::new(Arc::clone(&self.shared.parts.disk), Arc::clone(&self.shared.snapshot))
    }

    /// Returns a reader that needs no exclusive access.
    #[must_use]
    pub fn reader(&self) -> LogReader {
        LogReader::new(Arc::clone(&self.shared))
    }
}

/// Returns the error for a request whose receiver was dropped, because it panicked or the runtime
/// is shutting down.
fn gone() -> io::Error {
    io::Error::other("the writer of the log is gone")
}

/// Returns the error for a call after the store was closed.
fn closed_error() -> io::Error {
    io::Error::other("the log is closed")
}
