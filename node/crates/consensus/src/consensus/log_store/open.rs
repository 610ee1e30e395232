//! Opens the log file and verifies all of it before use.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, RwLock},
};

use exequatur_ledger::{EnvelopeError, LogState, membership::NodeId};
use exequatur_platform::failpoint;
use redb::{Builder, Database, DatabaseError};
use tokio::sync::{Semaphore, watch};

use super::{
    LogParts, LogStore, LogStoreState, QUEUE_BYTES_MAX,
    durable::{self, ReadError},
    queue::Queue,
    writer::WriterState,
};
use crate::{
    consensus::disk::{LogBytes, LogDisk},
    identity::DirectoryFacts,
};

/// The cache size of the database. Recent entries are kept separately, so pages are read only for
/// followers that are far behind. The cache must hold the inner pages of the tree.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

/// An opened log.
#[derive(Debug)]
pub struct OpenedLog {
    /// The log.
    pub store: LogStore,
    /// The facts about the node in the log.
    pub facts: DirectoryFacts,
}

/// Errors of opening or creating a log.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum OpenLogError {
    #[error(
        "`{place}` has no log: it was wiped or never created. To join as a new node, run \
         `exequatur recover`"
    )]
    Missing { place: String },
    #[error("`{place}` already has a log; use an empty directory for a new node")]
    Exists { place: String },
    #[error("the log in `{place}` is open in another process; stop that process first")]
    InUse { place: String },
    #[error(
        "the log in `{place}` is damaged: {cause}; it cannot be repaired safely, because \
         acknowledged votes or entries may be lost. To join as a new node, run \
         `exequatur recover`"
    )]
    Damaged { place: String, cause: String },
    #[error(
        "entry {index} of the log in `{place}` is intact, but this release cannot read it ({cause}): \
         install the release that last ran on this machine, because an earlier one cannot start once \
         the feature level has risen"
    )]
    LaterRelease { place: String, index: u64, cause: EnvelopeError },
    #[error("the log in `{place}` cannot be reached")]
    Disk { place: String, source: io::Error },
}

impl LogStore {
    /// Creates the log of a new node.
    ///
    /// # Errors
    /// A log exists already, or the disk fails.
    pub fn create(disk: &dyn LogDisk, node: NodeId) -> Result<(), OpenLogError> {
        let state = LogState {
            node,
            starts: 0,
            genesis: None,
            vote: None,
            committed: None,
            purged: None,
            last: None,
        };
        Self::create_after(disk, &state)
    }

    /// Creates a log without entries that continues from this state. A snapshot contains the
    /// earlier entries.
    ///
    /// # Errors
    /// A log exists already, or the disk fails.
    pub fn create_after(disk: &dyn LogDisk, state: &LogState) -> Result<(), OpenLogError> {
        let place = disk.place();
        let bytes = disk.create_log().map_err(|source| {
            let place = place.clone();
            if source.kind() == io::ErrorKind::AlreadyExists {
                return OpenLogError::Exists { place };
            }
            OpenLogError::Disk { place, source }
        })?;
        let failed = |error: redb::Error| OpenLogError::Disk {
            place: place.clone(),
            source: io::Error::other(error),
        };
        let database = bytes.database(&Builder::new()).map_err(|e| failed(e.into()))?;
        durable::commit(&database, &[], state).map_err(failed)?;
        database.close().map_err(|e| failed(e.into()))
    }

    /// Opens the log of this node and verifies all of it.
    ///
    /// # Errors
    /// The log does not exist, another process uses it, it is damaged, a later release has written
    /// it, or the disk fails.
    pub fn open(parts: LogParts) -> Result<OpenedLog, OpenLogError> {
        failpoint!("log-open");
        let place = parts.disk.place();
        let damaged = |cause: String| OpenLogError::Damaged { place: place.clone(), cause };
        let bytes = parts.disk.open_log().map_err(|source| {
            let place = place.clone();
            if source.kind() == io::ErrorKind::NotFound {
                return OpenLogError::Missing { place };
            }
            OpenLogError::Disk { place, source }
        })?;
        let length = bytes
            .len()
            .map_err(io::Error::from)
            .map_err(|source| OpenLogError::Disk { place: place.clone(), source })?;
        if length == 0 {
            // The database would treat an empty file as a new one.
            return Err(damaged("the file is empty".to_owned()));
        }
        // The database may panic if the file was modified by another program.
        let (database, state) = catch_unwind(AssertUnwindSafe(|| read(bytes)))
            .unwrap_or_else(|_| Err(OpenFailure::Damaged("the database panicked".to_owned())))
            .map_err(|unopened| match unopened {
                OpenFailure::InUse => OpenLogError::InUse { place: place.clone() },
                OpenFailure::Disk(source) => OpenLogError::Disk { place: place.clone(), source },
                OpenFailure::Damaged(cause) => damaged(cause),
                OpenFailure::LaterRelease { index, cause } => {
                    OpenLogError::LaterRelease { place: place.clone(), index, cause }
                }
            })?;
        let shared = LogStoreState {
            database: RwLock::new(Some(database)),
            writer: Mutex::new(WriterState { state, guarded: None }),
            durable: watch::Sender::new(state.last),
            queue: Mutex::new(Queue::new(&state)),
            room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize)),
            snapshot: Arc::default(),
            parts,
        };
        let facts = DirectoryFacts {
            node: state.node,
            starts: state.starts,
            genesis: state.genesis,
            vote: state.vote,
            last: state.last,
        };
        Ok(OpenedLog { store: Self { shared: Arc::new(shared) }, facts })
    }
}

enum OpenFailure {
    InUse,
    Disk(io::Error),
    Damaged(String),
    LaterRelease { index: u64, cause: EnvelopeError },
}

impl From<ReadError> for OpenFailure {
    fn from(error: ReadError) -> Self {
        // These two errors come only after the checksum has matched, so the entry is as a program
        // wrote it. The advice for a damaged log would make the operator discard a sound node.
        if let ReadError::Entry { index, cause } = error
            && matches!(cause, EnvelopeError::Body | EnvelopeError::Kind { .. })
        {
            return Self::LaterRelease { index, cause };
        }
        Self::Damaged(error.to_string())
    }
}

/// Returns the reason for an error of the database.
fn classify_open_error(error: DatabaseError) -> OpenFailure {
    if matches!(error, DatabaseError::DatabaseAlreadyOpen) {
        return OpenFailure::InUse;
    }
    // Missing bytes always mean damage. All other errors are caused by the disk.
    let damage = [io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof];
    if let DatabaseError::Storage(redb::StorageError::Io(error)) = error {
        if damage.contains(&error.kind()) {
            return OpenFailure::Damaged(error.to_string());
        }
        return OpenFailure::Disk(error);
    }
    OpenFailure::Damaged(error.to_string())
}

fn read(bytes: Box<dyn LogBytes>) -> Result<(Database, LogState), OpenFailure> {
    let mut options = Builder::new();
    // This verifies every page. The file is small, and a flipped bit must be detected now.
    options.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    let database = bytes.database(&options).map_err(classify_open_error)?;
    let state = durable::read_state(&database)?;
    durable::verify(&database, &state)?;
    Ok((database, state))
}
