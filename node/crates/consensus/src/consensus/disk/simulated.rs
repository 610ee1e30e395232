//! A simulated disk for tests: it may lose or tear unsynced data, flip bits, fill up and fail.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, Condvar, Mutex, MutexGuard},
};

use exequatur_ledger::{LogId, Vote};
use rand::{Rng, RngExt as _};
use redb::{BackendError, StorageBackend};

use super::{
    DiskExecutor, Job, LogBytes, LogDisk, RollbackGuardSink, SnapshotBytes, SnapshotDisk, Space,
};

/// The number of bytes that a disk writes atomically.
const SECTOR: usize = 512;

/// The operations on the disk and the rollback guard, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Write,
    SetLen,
    Sync,
    GuardVote(Vote),
    GuardFlushed(Option<LogId>),
}

#[derive(Debug, Default)]
struct Inner {
    log: Option<Vec<u8>>,
    /// The log without any unsynced write.
    durable: Vec<u8>,
    /// The writes since the last sync.
    pending: Vec<PendingWrite>,
    snapshots: BTreeMap<String, Vec<u8>>,
    capacity: Option<u64>,
    /// The number of further syncs that succeed, or `None` if all do.
    syncs_left: Option<u32>,
    /// The number of further changes until the power fails, if it does.
    changes_left: Option<u32>,
    /// True while syncs do not return.
    hangs: bool,
    guard_fails: bool,
    events: Vec<Event>,
    /// A counter of crashes. Files that were opened before the last crash can no longer be used.
    generation: u32,
}

#[derive(Clone, Debug)]
enum PendingWrite {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

/// A simulated disk. Clones share the same disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimulatedDisk(Arc<Mutex<Inner>>, Arc<Condvar>);

impl SimulatedDisk {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }

    /// Cuts the power after this number of changes and syncs. From then on every operation fails
    /// until [`crash`](Self::crash).
    pub(crate) fn cut_power_after(&self, changes: u32) {
        self.inner().changes_left = Some(changes);
    }

    /// Simulates a power failure after which any part of the unsynced sectors has been written, in
    /// any order.
    pub(crate) fn crash(&self, rng: &mut impl Rng) {
        let mut inner = self.inner();
        inner.generation += 1;
        inner.changes_left = None;
        let mut image = std::mem::take(&mut inner.durable);
        for pending in std::mem::take(&mut inner.pending) {
            match pending {
                PendingWrite::SetLen(len) => {
                    if rng.random() {
                        image.resize(len, 0);
                    }
                }
                PendingWrite::Write(offset, bytes) => {
                    for (number, sector) in bytes.chunks(SECTOR).enumerate() {
                        let at = offset + number * SECTOR;
                        if rng.random() && at + sector.len() <= image.len() {
                            image[at..at + sector.len()].copy_from_slice(sector);
                        }
                    }
                }
            }
        }
        inner.durable.clone_from(&image);
        inner.log = inner.log.is_some().then_some(image);
        inner.syncs_left = None;
    }

    /// Simulates a power failure after which no unsynced data has been written.
    pub(crate) fn lose_unsynced(&self) {
        let mut inner = self.inner();
        inner.generation += 1;
        inner.pending.clear();
        let image = inner.durable.clone();
        inner.log = inner.log.is_some().then_some(image);
        inner.syncs_left = None;
    }

    pub(crate) fn fail_syncs_after(&self, syncs: u32) {
        self.inner().syncs_left = Some(syncs);
    }

    /// Makes syncs hang until this is called again with `false`.
    pub(crate) fn set_hanging(&self, hangs: bool) {
        self.inner().hangs = hangs;
        self.1.notify_all();
    }

    pub(crate) fn fail_rollback_guard(&self) {
        self.inner().guard_fails = true;
    }

    pub(crate) fn set_capacity(&self, bytes: Option<u64>) {
        self.inner().capacity = bytes;
    }

    pub(crate) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.inner().events)
    }

    /// Returns the durable bytes of the log.
    pub(crate) fn log_bytes(&self) -> Vec<u8> {
        self.inner().durable.clone()
    }

    pub(crate) fn set_log_bytes(&self, bytes: Vec<u8>) {
        let mut inner = self.inner();
        inner.generation += 1;
        inner.pending.clear();
        inner.durable.clone_from(&bytes);
        inner.log = Some(bytes);
    }

    /// Changes the bytes of a snapshot.
    pub(crate) fn change_snapshot(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        change(self.inner().snapshots.get_mut(name).unwrap());
    }
}

impl Inner {
    fn used(&self) -> u64 {
        let log = self.log.as_ref().map_or(0, Vec::len);
        (log + self.snapshots.values().map(Vec::len).sum::<usize>()) as u64
    }

    fn free(&self) -> u64 {
        self.capacity.map_or(u64::MAX / 2, |capacity| capacity.saturating_sub(self.used()))
    }
}

impl LogDisk for SimulatedDisk {
    fn create_log(&self) -> io::Result<Box<dyn LogBytes>> {
        if self.inner().log.is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.inner().log = Some(Vec::new());
        self.open_log()
    }

    fn open_log(&self) -> io::Result<Box<dyn LogBytes>> {
        let inner = self.inner();
        if inner.log.is_none() {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Box::new(SimulatedFile { disk: self.clone(), generation: inner.generation }))
    }

    fn remove_log(&self) -> io::Result<()> {
        let mut inner = self.inner();
        inner.pending.clear();
        inner.durable.clear();
        inner.log.take().map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn space(&self) -> io::Result<Space> {
        let inner = self.inner();
        Ok(Space { free: inner.free(), log: inner.log.as_ref().map_or(0, |log| log.len() as u64) })
    }

    fn place(&self) -> String {
        "simulated".to_owned()
    }
}

impl SnapshotDisk for SimulatedDisk {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.inner().snapshots.keys().cloned().collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.inner().snapshots.get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn SnapshotBytes>> {
        Ok(Arc::new(self.read(name)?))
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut inner = self.inner();
        if bytes.len() as u64 > inner.free() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let snapshot = inner.snapshots.entry(name.to_owned()).or_default();
        snapshot.truncate(usize::try_from(offset).unwrap());
        snapshot.extend_from_slice(bytes);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner();
        let bytes = inner.snapshots.remove(from).ok_or(io::ErrorKind::NotFound)?;
        inner.snapshots.insert(to.to_owned(), bytes);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner().snapshots.remove(name).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl RollbackGuardSink for SimulatedDisk {
    fn vote(&self, vote: &Vote) -> io::Result<()> {
        let mut inner = self.inner();
        inner.events.push(Event::GuardVote(*vote));
        if inner.guard_fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn flushed(&self, last: Option<LogId>) -> io::Result<()> {
        let mut inner = self.inner();
        inner.events.push(Event::GuardFlushed(last));
        if inner.guard_fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

/// The log file, opened by one process.
#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    generation: u32,
}

impl SimulatedFile {
    fn inner(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let inner = self.disk.inner();
        if inner.generation == self.generation {
            Ok(inner)
        } else {
            Err(io::Error::other("the process that had this file open is dead"))
        }
    }

    /// Counts a change. Returns an error if the power has failed.
    fn change(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let mut inner = self.inner()?;
        match &mut inner.changes_left {
            None => {}
            Some(0) => return Err(io::Error::other("there is no power")),
            Some(left) => *left -= 1,
        }
        Ok(inner)
    }
}

impl StorageBackend for SimulatedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.inner()?.log.as_ref().map_or(0, |log| log.len() as u64))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let inner = self.inner()?;
        let from = usize::try_from(offset).unwrap();
        let log = inner.log.as_ref().unwrap();
        let bytes = from.checked_add(out.len()).and_then(|until| log.get(from..until));
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut inner = self.change()?;
        let now = inner.log.as_ref().unwrap().len() as u64;
        if len > now && len - now > inner.free() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let len = usize::try_from(len).unwrap();
        inner.events.push(Event::SetLen);
        inner.log.as_mut().unwrap().resize(len, 0);
        inner.pending.push(PendingWrite::SetLen(len));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut inner = self.change()?;
        while inner.hangs {
            inner = self.disk.1.wait(inner).unwrap();
        }
        if let Some(left) = inner.syncs_left {
            let Some(left) = left.checked_sub(1) else {
                // Linux does the same: data that could not be written counts as clean afterwards,
                // so a second sync would succeed without having saved it.
                inner.pending.clear();
                inner.syncs_left = None;
                return Err(io::Error::from_raw_os_error(5).into());
            };
            inner.syncs_left = Some(left);
        }
        inner.events.push(Event::Sync);
        for pending in std::mem::take(&mut inner.pending) {
            match pending {
                PendingWrite::SetLen(len) => inner.durable.resize(len, 0),
                PendingWrite::Write(offset, bytes) => {
                    inner.durable[offset..offset + bytes.len()].copy_from_slice(&bytes);
                }
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut inner = self.change()?;
        let offset = usize::try_from(offset).unwrap();
        inner.events.push(Event::Write);
        inner.log.as_mut().unwrap()[offset..offset + data.len()].copy_from_slice(data);
        inner.pending.push(PendingWrite::Write(offset, data.to_vec()));
        Ok(())
    }
}

/// Runs each job immediately.
#[derive(Debug, Default)]
pub(crate) struct InlineExecutor;

impl DiskExecutor for InlineExecutor {
    fn run(&self, job: Job) {
        job();
    }
}

/// Stores jobs until a test runs them. Clones share their jobs.
#[derive(Clone, Default)]
pub(crate) struct ManualExecutor(Arc<Mutex<VecDeque<Job>>>);

impl std::fmt::Debug for ManualExecutor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Held")
    }
}

impl ManualExecutor {
    pub(crate) fn run_all(&self) {
        loop {
            let job = self.0.lock().unwrap().pop_front();
            let Some(job) = job else { return };
            job();
        }
    }
}

impl DiskExecutor for ManualExecutor {
    fn run(&self, job: Job) {
        self.0.lock().unwrap().push_back(job);
    }
}
