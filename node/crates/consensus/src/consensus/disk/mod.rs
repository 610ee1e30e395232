//! The interface between consensus and the disk: it runs blocking jobs, stores the log and
//! snapshots, and reports the free space.
//!
//! In production, an operating system thread runs the jobs and files store the bytes. A simulated
//! world runs the same code on its own scheduler and its own disk, which may lose unsynced data,
//! tear writes, flip bits, fill up and fail. This module does not interpret the bytes.

mod directory;
#[cfg(test)]
pub(super) mod simulated;
mod thread;

use std::{fmt, io, sync::Arc};

use redb::{Builder, Database, DatabaseError, StorageBackend};

#[cfg(test)]
use super::log_store::RollbackGuardSink;

pub use directory::{DataDirectory, FoundErasures};
pub use exequatur_platform::blocking::Job;
pub use thread::DiskThread;

/// Runs jobs one after the other, in the order in which they were submitted.
pub trait DiskExecutor: Send + Sync + fmt::Debug {
    /// Submits a job. The job may run before this method returns or later, but never in parallel
    /// with another job.
    fn run(&self, job: Job);
}

/// Stores the bytes of the log.
pub trait LogDisk: Send + Sync + fmt::Debug {
    /// Creates an empty log.
    ///
    /// # Errors
    /// The log exists already ([`io::ErrorKind::AlreadyExists`]), or the disk fails.
    fn create_log(&self) -> io::Result<Box<dyn LogBytes>>;

    /// Opens the existing log.
    ///
    /// # Errors
    /// The log does not exist ([`io::ErrorKind::NotFound`]), or the disk fails.
    fn open_log(&self) -> io::Result<Box<dyn LogBytes>>;

    /// Deletes the log.
    ///
    /// # Errors
    /// The log does not exist, or the disk fails.
    fn remove_log(&self) -> io::Result<()>;

    /// Returns the free space of the disk and the size of the log.
    ///
    /// # Errors
    /// The disk does not report its space.
    fn space(&self) -> io::Result<Space>;

    /// Returns the location of the disk for error messages.
    fn place(&self) -> String;
}

/// The bytes of the log, on any disk.
pub trait LogBytes: StorageBackend {
    /// Opens the database in these bytes. Creates one if there are none.
    ///
    /// # Errors
    /// Another process uses the database, it is damaged, or the disk fails.
    fn database(self: Box<Self>, options: &Builder) -> Result<Database, DatabaseError>;
}

impl<B: StorageBackend> LogBytes for B {
    fn database(self: Box<Self>, options: &Builder) -> Result<Database, DatabaseError> {
        options.create_with_backend(*self)
    }
}

/// The space on the disk of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The number of free bytes.
    pub free: u64,
    /// The size of the log in bytes.
    pub log: u64,
}

/// Stores snapshots by name.
pub trait SnapshotDisk: Send + Sync + fmt::Debug {
    /// Returns the names of all snapshots, in ascending order.
    ///
    /// # Errors
    /// The disk fails.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Reads the snapshot with this name.
    ///
    /// # Errors
    /// The snapshot does not exist, or the disk fails.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Opens the snapshot with this name. Its bytes can be read until the result is dropped, even
    /// if the snapshot is deleted.
    ///
    /// # Errors
    /// The snapshot does not exist, or the disk fails.
    fn open(&self, name: &str) -> io::Result<Arc<dyn SnapshotBytes>>;

    /// Writes a part of a snapshot. The first part, at offset 0, replaces an existing snapshot with
    /// this name. The snapshot is durable once it is renamed.
    ///
    /// # Errors
    /// The disk is full or fails.
    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Renames a snapshot, and returns once its bytes and the new name are durable. An existing
    /// snapshot with this name is replaced. After a crash, the snapshot has either the old or the
    /// new name.
    ///
    /// # Errors
    /// The snapshot does not exist, or the disk fails.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a snapshot. After a crash, it may exist again.
    ///
    /// # Errors
    /// The snapshot does not exist, or the disk fails.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// The bytes of an open snapshot.
pub trait SnapshotBytes: Send + Sync + fmt::Debug {
    /// Returns the number of bytes.
    ///
    /// # Errors
    /// The disk fails.
    fn length(&self) -> io::Result<u64>;

    /// Reads `length` bytes, starting at `offset`.
    ///
    /// # Errors
    /// The snapshot is shorter, or the disk fails.
    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>>;
}

impl SnapshotBytes for Vec<u8> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let part = || {
            let from = usize::try_from(offset).ok()?;
            self.get(from..from.checked_add(length)?)
        };
        part().map(<[u8]>::to_vec).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
