//! Decides when a snapshot is due, by the bytes of log that a restart would have to apply again.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use exequatur_platform::failpoint;
use tokio::sync::watch;

/// The number of log bytes after which a snapshot is due, unless the last snapshot is larger. A
/// start applies at most about twice as many bytes again, which takes about a second.
pub const SNAPSHOT_LOG_BYTES: u64 = 8 * 1024 * 1024;

/// Returns the number of log bytes after which a snapshot is due. A large snapshot is written less
/// often, so that snapshots never cause more writes than the log itself. Returns less if a test
/// requests frequent snapshots.
fn due_after(last_snapshot: u64) -> u64 {
    failpoint!("snapshots-often", 4_096);
    SNAPSHOT_LOG_BYTES.max(last_snapshot)
}

/// Counts the applied bytes that no snapshot contains.
#[derive(Clone, Debug)]
pub(super) struct Demand {
    bytes: Arc<AtomicU64>,
    /// The size of the last snapshot.
    snapshot: Arc<AtomicU64>,
    due: Arc<watch::Sender<bool>>,
}

impl Default for Demand {
    fn default() -> Self {
        let due = Arc::new(watch::Sender::new(false));
        Self { bytes: Arc::default(), snapshot: Arc::default(), due }
    }
}

impl Demand {
    pub(super) fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.publish();
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Records that a snapshot of this length contains some of the bytes.
    pub(super) fn covered(&self, bytes: u64, length: u64) {
        self.bytes.fetch_sub(bytes.min(self.bytes()), Ordering::Relaxed);
        self.snapshot.store(length, Ordering::Relaxed);
        self.publish();
    }

    pub(super) fn watch(&self) -> watch::Receiver<bool> {
        self.due.subscribe()
    }

    fn publish(&self) {
        let due = self.bytes() >= due_after(self.snapshot.load(Ordering::Relaxed));
        self.due.send_if_modified(|before| std::mem::replace(before, due) != due);
    }
}
