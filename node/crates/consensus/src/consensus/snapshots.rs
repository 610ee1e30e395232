//! Stores the two newest snapshots, and a snapshot that another node is sending. Each stored
//! snapshot is either complete or absent.
//!
//! A snapshot is written to a temporary name, synced and renamed, and then its directory is synced.
//! It carries its own checksums; a snapshot with a wrong checksum is ignored. The ledger defines
//! the content. All reads and writes run on a separate thread, because a snapshot may be large.
//! For the same reason, only one table of a snapshot is in memory at a time.

use std::{
    io,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use exequatur_core::fixed::Digest;
use exequatur_ledger::{Ledger, LogId, SnapshotError, SnapshotMetadata};
use exequatur_platform::{failpoint, sync::lock};
use tokio::sync::{oneshot, watch};

use super::disk::{DiskExecutor, SnapshotBytes, SnapshotDisk};

/// The suffix of a snapshot's file name.
pub(super) const SUFFIX: &str = ".snapshot";
/// The name of the file while a snapshot is being written.
const UNFINISHED: &str = "unfinished";
/// The number of stored snapshots. If the newest one is damaged, the previous one and the log after
/// it result in the same state.
const KEPT: usize = 2;

/// A snapshot that was read and verified.
#[derive(Debug)]
pub(crate) struct VerifiedSnapshot {
    /// The position of the snapshot.
    pub(crate) head: SnapshotMetadata,
    /// The content of the snapshot.
    pub(crate) ledger: Ledger,
    /// The size of the snapshot in bytes.
    pub(crate) length: u64,
}

/// The snapshots that exist when a node starts.
#[derive(Debug, Default)]
pub(crate) struct ExistingSnapshots {
    /// The newest valid snapshot.
    pub(crate) valid: Option<VerifiedSnapshot>,
    /// If the newest snapshot is damaged: the number of entries that it covered, and the fault.
    pub(crate) damaged: Option<(u64, String)>,
}

/// A snapshot that consensus sends to another node, or that another node has sent.
#[derive(Debug)]
pub struct SnapshotFile {
    snapshots: Snapshots,
    bytes: Arc<dyn SnapshotBytes>,
    /// The size of the snapshot in bytes.
    pub(crate) length: u64,
    /// The ledger's digest after the last entry in the snapshot. Snapshots with the same digest
    /// have the same bytes.
    pub(crate) digest: Digest,
    /// The content, if another node has sent the snapshot. It is read only once.
    pub(crate) received: Option<Box<ReceivedSnapshot>>,
}

/// The content of a snapshot that another node has sent.
#[derive(Debug)]
pub(crate) struct ReceivedSnapshot {
    /// The name of the file until the snapshot is installed.
    name: Arc<str>,
    pub(crate) valid: VerifiedSnapshot,
}

/// The snapshots of this node. Clones share the same snapshots.
#[derive(Clone, Debug)]
pub struct Snapshots {
    shared: Arc<SnapshotsState>,
}

#[derive(Debug)]
struct SnapshotsState {
    disk: Arc<dyn SnapshotDisk>,
    executor: Arc<dyn DiskExecutor>,
    genesis: Digest,
    /// The complete snapshots in ascending order.
    kept: Mutex<Vec<StoredSnapshot>>,
    /// The names of snapshots that other nodes are sending. A file is deleted after its name is
    /// dropped.
    incoming: Mutex<Vec<Weak<str>>>,
    /// The number of names that were given to such snapshots.
    named: AtomicU64,
    /// True if a receiver has found the newest snapshot damaged.
    doubted: AtomicBool,
    /// The last entry that may be purged from the log.
    purgeable: watch::Sender<Option<LogId>>,
}

/// A complete snapshot on the disk.
#[derive(Clone, Debug)]
struct StoredSnapshot {
    head: SnapshotMetadata,
    digest: Digest,
}

impl Snapshots {
    /// Creates a handle for the snapshots on a disk. `executor` runs blocking operations,
    /// separately from the log's writer.
    #[must_use]
    pub fn new(
        disk: Arc<dyn SnapshotDisk>,
        executor: Arc<dyn DiskExecutor>,
        genesis: Digest,
    ) -> Self {
        let shared = SnapshotsState {
            disk,
            executor,
            genesis,
            kept: Mutex::default(),
            incoming: Mutex::default(),
            named: AtomicU64::default(),
            doubted: AtomicBool::default(),
            purgeable: watch::Sender::new(None),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns a receiver for the last entry that the second newest snapshot contains. The log may
    /// be purged up to this entry.
    pub(crate) fn purgeable(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.purgeable.subscribe()
    }

    /// Returns true if the newest snapshot should be replaced, because a receiver has found it
    /// damaged.
    pub(crate) fn is_newest_suspect(&self) -> bool {
        self.shared.doubted.load(Ordering::Relaxed)
    }

    /// Reads and verifies the stored snapshots.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn find(&self) -> io::Result<ExistingSnapshots> {
        let mut found = ExistingSnapshots::default();
        let mut kept: Vec<StoredSnapshot> = Vec::new();
        for (covered, name) in self.shared.names()? {
            // The older ledger is dropped first, so that only one is in memory.
            found = ExistingSnapshots::default();
            match self.shared.read(covered, &name) {
                Ok(valid) => {
                    kept.push(StoredSnapshot {
                        head: valid.head.clone(),
                        digest: valid.ledger.digest(),
                    });
                    found.valid = Some(valid);
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::warn!(snapshot = %name, %error, "a snapshot is damaged");
                    found.damaged = Some((covered, error.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        if found.valid.is_none()
            && let Some(covered) = kept.last().map(StoredSnapshot::covered)
        {
            found.valid = Some(self.shared.read(covered, &snapshot_file_name(covered))?);
        }
        *lock(&self.shared.kept) = kept;
        self.shared.publish();
        Ok(found)
    }

    /// Writes a snapshot of a state durably, and deletes all but the newest two.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub async fn save(&self, head: SnapshotMetadata, ledger: Ledger) -> io::Result<SnapshotFile> {
        let shared = Arc::clone(&self.shared);
        let digest = ledger.digest();
        let written = self.on_disk(move || shared.save(head, &ledger));
        let (length, bytes) = written.await?;
        let snapshots = self.clone();
        Ok(SnapshotFile { snapshots, bytes, length, digest, received: None })
    }

    /// Returns the newest snapshot, to send it to another node.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) async fn newest(&self) -> io::Result<Option<(SnapshotMetadata, SnapshotFile)>> {
        let Some(StoredSnapshot { head, digest }) = lock(&self.shared.kept).last().cloned() else {
            return Ok(None);
        };
        let shared = Arc::clone(&self.shared);
        let name = snapshot_file_name(covered_by(head.last.as_ref()));
        let opened = self.on_disk(move || {
            let bytes = shared.disk.open(&name)?;
            Ok((bytes.length()?, bytes))
        });
        let (length, bytes) = opened.await?;
        let snapshots = self.clone();
        Ok(Some((head, SnapshotFile { snapshots, bytes, length, digest, received: None })))
    }

    /// Returns a name for a snapshot that another node will send. The file with this name exists
    /// for as long as the name is in use.
    pub(crate) fn name_incoming(&self) -> Arc<str> {
        let number = self.shared.named.fetch_add(1, Ordering::Relaxed);
        let name: Arc<str> = format!("incoming-{number}").into();
        let mut incoming = lock(&self.shared.incoming);
        incoming.retain(|name| name.strong_count() > 0);
        incoming.push(Arc::downgrade(&name));
        name
    }

    /// Writes a part of a snapshot that another node sends. The parts must be written in order.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub(crate) async fn receive(&self, name: Arc<str>, at: u64, part: Bytes) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.on_disk(move || {
            if at == 0 {
                // Make room: an earlier transfer may have left a part of another snapshot.
                shared.prune()?;
            }
            shared.disk.write(&name, at, &part)
        })
        .await
    }

    /// Reads a snapshot that another node has sent completely.
    ///
    /// # Errors
    /// The disk fails, or `read` refuses the bytes ([`io::ErrorKind::InvalidData`]).
    pub(crate) async fn accept(
        &self,
        name: Arc<str>,
        read: impl FnOnce(&dyn SnapshotBytes) -> io::Result<(SnapshotMetadata, Ledger)> + Send + 'static,
    ) -> io::Result<SnapshotFile> {
        let shared = Arc::clone(&self.shared);
        let opened = self.on_disk(move || {
            let bytes = shared.disk.open(&name)?;
            let (head, ledger) = read(&*bytes)?;
            let valid = VerifiedSnapshot { head, ledger, length: bytes.length()? };
            Ok((bytes, ReceivedSnapshot { name, valid }))
        });
        let (bytes, received) = opened.await?;
        let snapshots = self.clone();
        let length = received.valid.length;
        let digest = received.valid.ledger.digest();
        let received = Some(Box::new(received));
        Ok(SnapshotFile { snapshots, bytes, length, digest, received })
    }

    /// Stores a received snapshot durably, deletes all but the newest two, and returns the content.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub(crate) async fn install(&self, received: ReceivedSnapshot) -> io::Result<VerifiedSnapshot> {
        let shared = Arc::clone(&self.shared);
        self.on_disk(move || {
            let ReceivedSnapshot { name, valid } = received;
            let kept = StoredSnapshot { head: valid.head.clone(), digest: valid.ledger.digest() };
            shared.keep(&name, kept)?;
            Ok(valid)
        })
        .await
    }

    /// Runs a blocking operation on the executor.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = oneshot::channel();
        self.shared.executor.run(Box::new(move || drop(done.send(work()))));
        result.await.map_err(|_| io::Error::other("the disk job of a snapshot was dropped"))?
    }
}

impl SnapshotFile {
    /// Reads a part of the snapshot.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) async fn read(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let bytes = Arc::clone(&self.bytes);
        self.snapshots.on_disk(move || bytes.read(offset, length).map(Bytes::from)).await
    }

    /// Requests another snapshot in place of this one, because a receiver has found it damaged, or
    /// it cannot be read.
    pub(crate) fn mark_suspect(&self) {
        self.snapshots.shared.doubted.store(true, Ordering::Relaxed);
    }
}

/// The reason why a snapshot was not restored: the disk has failed, or the bytes are invalid.
struct SnapshotRestoreError(io::Error);

impl From<SnapshotError> for SnapshotRestoreError {
    fn from(error: SnapshotError) -> Self {
        Self(io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Restores a ledger from an open snapshot.
///
/// # Errors
/// The disk fails, or the ledger refuses the bytes ([`io::ErrorKind::InvalidData`]).
pub(crate) fn restore(
    bytes: &dyn SnapshotBytes,
    genesis: Digest,
) -> io::Result<(SnapshotMetadata, Ledger)> {
    let read = |offset: u64, size: usize| bytes.read(offset, size).map_err(SnapshotRestoreError);
    Ledger::restore_in_parts(bytes.length()?, read, genesis)
        .map_err(|SnapshotRestoreError(error)| error)
}

fn snapshot_file_name(covered: u64) -> String {
    format!("{covered:016x}{SUFFIX}")
}

const fn covered_by(last: Option<&LogId>) -> u64 {
    match last {
        Some(id) => id.index.saturating_add(1),
        None => 0,
    }
}

impl StoredSnapshot {
    /// Returns the number of entries in the snapshot.
    const fn covered(&self) -> u64 {
        covered_by(self.head.last.as_ref())
    }
}

impl SnapshotsState {
    fn publish(&self) {
        // The log keeps the entries after the second newest snapshot, so that a start can recover
        // from damage to the newest one.
        let before = match lock(&self.kept).as_slice() {
            [.., before, _] => before.head.last,
            _ => None,
        };
        self.purgeable.send_replace(before);
    }

    /// Deletes all files except the stored snapshots, and those that other nodes are sending.
    fn prune(&self) -> io::Result<()> {
        let mut used: Vec<String> =
            lock(&self.kept).iter().map(|kept| snapshot_file_name(kept.covered())).collect();
        used.extend(
            lock(&self.incoming).iter().filter_map(Weak::upgrade).map(|name| (*name).to_owned()),
        );
        for name in self.disk.names()?.into_iter().filter(|name| !used.contains(name)) {
            // A file that cannot be deleted now is deleted the next time.
            if let Err(error) = self.disk.remove(&name) {
                tracing::warn!(snapshot = %name, %error, "an old snapshot was not removed");
            }
        }
        Ok(())
    }

    /// Returns the names of the snapshots with the number of entries that each contains, in
    /// ascending order.
    fn names(&self) -> io::Result<Vec<(u64, String)>> {
        let names = self.disk.names()?.into_iter();
        let mut names: Vec<_> = names
            .filter_map(|name| {
                let covered = u64::from_str_radix(name.strip_suffix(SUFFIX)?, 16).ok()?;
                (snapshot_file_name(covered) == name).then_some((covered, name))
            })
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    fn read(&self, covered: u64, name: &str) -> io::Result<VerifiedSnapshot> {
        let bytes = self.disk.open(name)?;
        let (head, ledger) = restore(&*bytes, self.genesis)
            .map_err(|error| io::Error::new(error.kind(), format!("snapshot `{name}`: {error}")))?;
        if covered_by(head.last.as_ref()) != covered {
            let cause =
                format!("snapshot `{name}`: its name does not match its end {:?}", head.last);
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        Ok(VerifiedSnapshot { head, ledger, length: bytes.length()? })
    }

    /// Writes a snapshot and stores it. Returns its size and its bytes.
    fn save(
        &self,
        head: SnapshotMetadata,
        ledger: &Ledger,
    ) -> io::Result<(u64, Arc<dyn SnapshotBytes>)> {
        failpoint!("snapshot-write");
        let mut length = 0_u64;
        ledger.snapshot_in_parts(&head, |part| {
            let offset = length;
            length += part.len() as u64;
            self.disk.write(UNFINISHED, offset, part)
        })?;
        let bytes = self.disk.open(UNFINISHED)?;
        self.keep(UNFINISHED, StoredSnapshot { head, digest: ledger.digest() })?;
        Ok((length, bytes))
    }

    /// Stores the snapshot in this file durably, and deletes all but the newest two.
    fn keep(&self, name: &str, snapshot: StoredSnapshot) -> io::Result<()> {
        failpoint!("snapshot-not-kept", {
            self.purgeable.send_replace(snapshot.head.last);
            Ok(())
        });
        failpoint!("snapshot-rename");
        self.disk.rename(name, &snapshot_file_name(snapshot.covered()))?;
        failpoint!("snapshot-renamed");
        {
            let mut kept = lock(&self.kept);
            kept.retain(|other| other.covered() < snapshot.covered());
            kept.push(snapshot);
            let surplus = kept.len().saturating_sub(KEPT);
            kept.drain(..surplus);
        }
        // The snapshot is durable by now. Purging the log or deleting older snapshots before the
        // rename could lose the state in a crash.
        self.doubted.store(false, Ordering::Relaxed);
        self.publish();
        self.prune()
    }
}
