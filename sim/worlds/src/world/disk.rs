//! The disks of simulated machines: the simulated disk from the tests of the log store, and a
//! worker that takes as long as a real disk.

#[expect(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    dead_code,
    reason = "it is a file of tests: what is wrong with it must be loud, and other tests use the rest"
)]
#[path = "../../../../node/crates/consensus/src/consensus/disk/simulated.rs"]
mod simulated;

use std::{io, sync::Arc, time::Duration};

use exequatur_consensus::{
    consensus::{
        DiskExecutor, FaultSignal, Job, LogBytes, LogDisk, LogParts, LogStore, RollbackGuardSink,
        SnapshotBytes, SnapshotDisk, Space,
    },
    identity::DirectoryFacts,
};
use tokio::sync::mpsc;

use self::simulated::InlineExecutor;

pub(crate) use self::simulated::SimulatedDisk;

/// Page size of the log's database, in bytes.
const PAGE: usize = 4_096;

/// A copy of a disk.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    log: Vec<u8>,
    snapshots: Vec<(String, Vec<u8>)>,
}

/// The original contents of a disk, while the machine has other contents.
#[derive(Debug)]
pub(crate) enum OriginalImage {
    /// The machine has an old copy, from which no node may start.
    Newer(Image),
    /// The machine has a copy with a flipped bit. A node may start from it if the bit makes no
    /// difference. `guard` is the content of the rollback guard's file at the time of the image.
    Undamaged { image: Image, guard: Option<Vec<u8>> },
}

impl OriginalImage {
    /// Returns the image, unless it is too old for `guard_now`. A start that still waits, for
    /// example for its database, may have accepted the log with the flipped bit, and advanced the
    /// rollback guard already.
    pub(crate) fn into_image(self, guard_now: Option<&[u8]>) -> Option<Image> {
        match self {
            Self::Newer(image) => Some(image),
            Self::Undamaged { image, guard } => (guard.as_deref() == guard_now).then_some(image),
        }
    }

    /// Returns whether a start that has failed with `error` has made this image too old to be put back.
    ///
    /// That is so if the node has accepted the log with the flipped bit, and written to it: its
    /// rollback guard is then ahead of the image. A start can also fail before it opens the log,
    /// for example because the HSM does not sign. That says nothing about the bit, and without the
    /// image the disk would stay damaged.
    pub(crate) fn is_outdated_by(&self, error: &str, has_log_changed: bool) -> bool {
        // The attempt to repair a log changes it too.
        let refusals = ["is damaged", "rolled back", "cannot be reached"];
        let is_refused = refusals.iter().any(|refusal| error.contains(refusal));
        matches!(self, Self::Undamaged { .. }) && has_log_changed && !is_refused
    }
}

impl Image {
    /// Copies the durable contents of a disk.
    pub(crate) fn from_disk(disk: &SimulatedDisk) -> io::Result<Self> {
        let names = disk.names()?.into_iter();
        let snapshots = names.map(|name| disk.read(&name).map(|bytes| (name, bytes)));
        Ok(Self { log: disk.log_bytes(), snapshots: snapshots.collect::<io::Result<_>>()? })
    }

    /// Flips a bit in a page of the log that is the same as in the earlier copy `since`. `from`
    /// selects the page and the bit. A flipped bit in the latest writes could not be distinguished
    /// from an incomplete write.
    pub(crate) fn with_flipped_bit(mut self, since: &Self, from: usize) -> Option<Self> {
        let pages = since.log.chunks(PAGE).zip(self.log.chunks_mut(PAGE));
        let at_rest = pages.filter(|(then, now)| then == now && now.iter().any(|byte| *byte != 0));
        let mut at_rest: Vec<&mut [u8]> = at_rest.map(|(_, now)| now).collect();
        let place = from.checked_rem(at_rest.len())?;
        let byte = at_rest.get_mut(place)?.iter_mut().filter(|byte| **byte != 0).nth(from % 8)?;
        *byte ^= 1 << (from % 7);
        Some(self)
    }

    /// Replaces the contents of a disk with this image.
    pub(crate) fn restore_to(self, disk: &SimulatedDisk) -> io::Result<()> {
        // The limit applied to the replaced disk.
        disk.set_capacity(None);
        disk.names()?.iter().try_for_each(|name| disk.remove(name))?;
        disk.set_log_bytes(self.log);
        self.snapshots.iter().try_for_each(|(name, bytes)| disk.write(name, 0, bytes))
    }
}

/// Returns the facts about a node that its log would contain after a power failure now.
pub(crate) fn facts_without_power(disk: &SimulatedDisk) -> Result<DirectoryFacts, String> {
    let copy = SimulatedDisk::default();
    copy.set_log_bytes(disk.log_bytes());
    let parts = LogParts {
        disk: Arc::new(copy.clone()),
        executor: Arc::new(InlineExecutor),
        reads: Arc::new(InlineExecutor),
        guard: Arc::new(copy),
        fault: FaultSignal::default(),
    };
    LogStore::open(parts).map(|opened| opened.facts).map_err(|error| error.to_string())
}

/// Runs jobs in their order, each after the duration of a durable write.
#[derive(Debug)]
pub(crate) struct SlowWorker(mpsc::UnboundedSender<Job>);

impl SlowWorker {
    /// Starts a worker on the current simulated machine.
    #[expect(clippy::disallowed_methods, reason = "it ends with the simulated machine")]
    pub(crate) fn start(latency: impl Fn() -> Duration + Send + 'static) -> Arc<Self> {
        let (jobs, mut waiting) = mpsc::unbounded_channel::<Job>();
        tokio::spawn(async move {
            while let Some(job) = waiting.recv().await {
                tokio::time::sleep(latency()).await;
                job();
            }
        });
        Arc::new(Self(jobs))
    }
}

impl DiskExecutor for SlowWorker {
    fn run(&self, job: Job) {
        // The machine has crashed, and its disk with it.
        let _ = self.0.send(job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undamaged_image_is_not_put_back_behind_its_rollback_guard() {
        let undamaged = || OriginalImage::Undamaged {
            image: Image { log: Vec::new(), snapshots: Vec::new() },
            guard: Some(vec![2]),
        };
        assert!(undamaged().into_image(Some(&[2])).is_some());
        assert!(undamaged().into_image(Some(&[3])).is_none());
    }

    #[test]
    fn a_start_that_fails_before_it_opens_the_log_keeps_the_undamaged_image() {
        let image = Image { log: Vec::new(), snapshots: Vec::new() };
        let undamaged = OriginalImage::Undamaged { image: image.clone(), guard: None };
        let no_hsm = "the region's identity key cannot sign the node's ticket";
        assert!(!undamaged.is_outdated_by(no_hsm, false));
        assert!(undamaged.is_outdated_by(no_hsm, true));
        assert!(!undamaged.is_outdated_by("the log in `simulated` is damaged", true));
        assert!(!OriginalImage::Newer(image).is_outdated_by(no_hsm, true));
    }
}
