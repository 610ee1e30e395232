//! Checks the free disk space before it is needed.
//!
//! A write to a full disk ends the process, because the node cannot know how much was written. When
//! free space falls below a reserve, the node therefore accepts no entries and gives up leadership,
//! until there is space again. Votes still fit, because the file has already allocated their space.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::consensus::disk::LogDisk;

const MIB: u64 = 1024 * 1024;
/// The space that is reserved for writes in progress when the reserve is reached, for the growth of
/// the next snapshot, and for the rollback guard.
const RESERVE_BYTES: u64 = 64 * MIB;

/// Checks if the log may grow.
#[derive(Clone, Debug)]
pub struct DiskSpace {
    disk: Arc<dyn LogDisk>,
    /// The size of the last snapshot, for which there must be space again.
    snapshot: Arc<AtomicU64>,
}

impl DiskSpace {
    pub(super) fn new(disk: Arc<dyn LogDisk>, snapshot: Arc<AtomicU64>) -> Self {
        Self { disk, snapshot }
    }

    /// Reserves space for the next snapshot, which will be about as large as the last one.
    pub(crate) fn reserve(&self, snapshot: u64) {
        self.snapshot.store(snapshot, Ordering::Relaxed);
    }

    /// Returns true if new entries may be accepted. This makes one system call. Call it before
    /// proposing entries or accepting them from a leader.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.has_room_for(0)
    }

    /// Returns true if new entries may be accepted after another file with this number of bytes was
    /// written.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        self.shortage_after(bytes).is_none()
    }

    /// Returns a sentence that names the disk, unless new entries may be accepted.
    pub(crate) fn shortage(&self) -> Option<String> {
        self.shortage_after(0)
    }

    fn shortage_after(&self, bytes: u64) -> Option<String> {
        let snapshot = self.snapshot.load(Ordering::Relaxed);
        let reserve = RESERVE_BYTES.saturating_add(snapshot).saturating_add(bytes);
        let space = match self.disk.space() {
            Ok(space) => space,
            Err(error) => {
                let place = self.disk.place();
                return Some(format!(
                    "the free space of the disk of `{place}` is unknown: {error}"
                ));
            }
        };
        // The database doubles its file when it needs more space.
        let needed = reserve.saturating_add(space.log);
        (space.free < needed).then(|| {
            format!(
                "the disk of `{}` is full: it has {} MiB of free space, and the ledger needs {} MiB. \
                 Add space, and the node continues",
                self.disk.place(),
                space.free / MIB,
                needed.div_ceil(MIB)
            )
        })
    }
}
