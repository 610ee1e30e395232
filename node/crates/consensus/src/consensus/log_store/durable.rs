//! The two tables of the log file: entries by index, and one record with the log's owner, its last
//! entry and the node's vote. Every transaction writes this record, so the two tables always agree.

use std::ops::RangeBounds;

use exequatur_ledger::{EnvelopeError, LogEntry, LogId, LogState};
use exequatur_platform::failpoint;
use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase as _, ReadableTable as _,
    TableDefinition,
};

use super::queue::LogChange;

/// The entries by index, each in its envelope.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// The state of the log, in a single row.
const STATE: TableDefinition<'_, (), &[u8]> = TableDefinition::new("state");

/// Reasons why stored data cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Database(String),
    #[error("the record of the log's state is missing")]
    NoState,
    #[error("the table of entries is missing")]
    NoEntries,
    #[error("the record of the log's state is damaged: {0}")]
    State(EnvelopeError),
    #[error("entry {index} is damaged: {cause}")]
    Entry { index: u64, cause: EnvelopeError },
    #[error("found entry {got} at the position of entry {index}")]
    Displaced { index: u64, got: u64 },
    #[error("the membership in entry {index} is inconsistent")]
    Membership { index: u64 },
    #[error("entry {index} is missing")]
    Missing { index: u64 },
    #[error("the last entry is {got:?}, not {expected:?}")]
    Last { expected: Option<LogId>, got: Option<LogId> },
}

impl ReadError {
    fn database(error: impl Into<redb::Error>) -> Self {
        Self::Database(error.into().to_string())
    }
}

/// Returns the log's state after the changes.
pub(super) fn state_after(
    state: &LogState,
    changes: &[LogChange],
    committed: Option<LogId>,
) -> LogState {
    let mut next = *state;
    for change in changes {
        match change {
            LogChange::Append { last, .. } => next.last = Some(*last),
            LogChange::Truncate { after } => {
                let kept = after.map(|id| id.index);
                if next.last.map(|last| last.index) > kept {
                    next.last = (*after).max(next.purged);
                }
            }
            LogChange::Purge { upto } => {
                next.purged = next.purged.max(Some(*upto));
                next.last = next.last.max(next.purged);
            }
            LogChange::Vote { vote, .. } => next.vote = Some(*vote),
            LogChange::Commit { .. } | LogChange::RollbackGuard { .. } => {}
        }
    }
    // An entry that is not written yet must not be recorded as committed.
    if committed.map(|id| id.index) <= next.last.map(|id| id.index) {
        next.committed = committed;
    }
    next
}

/// Writes changes and the state after them in one transaction.
pub(super) fn commit(
    database: &Database,
    changes: &[LogChange],
    next: &LogState,
) -> Result<(), redb::Error> {
    failpoint!("log-write");
    let mut transaction = database.begin_write()?;
    // This is the default, but all guarantees of this module depend on it.
    transaction.set_durability(Durability::Immediate)?;
    {
        let mut entries = transaction.open_table(ENTRIES)?;
        for change in changes {
            match change {
                LogChange::Append { frames, .. } => {
                    for (index, frame) in frames {
                        entries.insert(index, frame.as_slice())?;
                    }
                }
                LogChange::Truncate { after } => {
                    let from = after.map_or(0, |id| id.index + 1);
                    entries.retain_in(from.., |_, _| false)?;
                }
                LogChange::Purge { upto } => entries.retain_in(..=upto.index, |_, _| false)?,
                LogChange::Vote { .. }
                | LogChange::Commit { .. }
                | LogChange::RollbackGuard { .. } => {}
            }
        }
        transaction.open_table(STATE)?.insert((), next.seal().as_slice())?;
    }
    failpoint!("log-sync");
    transaction.commit()?;
    failpoint!("log-synced");
    Ok(())
}

/// Reads the log's state.
pub(super) fn read_state(database: &Database) -> Result<LogState, ReadError> {
    let transaction = begin_read(database)?;
    let table = match transaction.open_table(STATE) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Err(ReadError::NoState),
        table => table.map_err(ReadError::database)?,
    };
    let row = table.get(()).map_err(ReadError::database)?.ok_or(ReadError::NoState)?;
    LogState::open(row.value()).map_err(ReadError::State)
}

/// Starts a transaction that reads the currently durable log, unaffected by concurrent writes.
pub(super) fn begin_read(database: &Database) -> Result<ReadTransaction, ReadError> {
    database.begin_read().map_err(ReadError::database)
}

/// Reads the entries of a range in ascending order, verifies each one, and passes it to `entry`.
pub(super) fn read_entries(
    transaction: &ReadTransaction,
    range: impl RangeBounds<u64>,
    mut entry: impl FnMut(LogEntry) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let table = match transaction.open_table(ENTRIES) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Err(ReadError::NoEntries),
        table => table.map_err(ReadError::database)?,
    };
    for row in table
        .range((range.start_bound().cloned(), range.end_bound().cloned()))
        .map_err(ReadError::database)?
    {
        let (key, frame) = row.map_err(ReadError::database)?;
        let index = key.value();
        let read =
            LogEntry::open(frame.value()).map_err(|cause| ReadError::Entry { index, cause })?;
        // The checksum of a frame does not cover the key under which it is stored.
        if read.id.index != index {
            return Err(ReadError::Displaced { index, got: read.id.index });
        }
        entry(read)?;
    }
    Ok(())
}

/// Reads all entries, and checks that none is missing between the purged entry and the last one.
pub(super) fn verify(database: &Database, state: &LogState) -> Result<(), ReadError> {
    let mut next = state.purged.map_or(0, |id| id.index + 1);
    let mut last = state.purged;
    read_entries(&begin_read(database)?, .., |entry| {
        if entry.id.index != next {
            return Err(ReadError::Missing { index: next });
        }
        next += 1;
        last = Some(entry.id);
        Ok(())
    })?;
    // An entry that is missing at the end leaves no gap, so only the state record reveals it.
    if last != state.last {
        return Err(ReadError::Last { expected: state.last, got: last });
    }
    Ok(())
}
