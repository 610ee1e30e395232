//! The node's data directory, with the log in one file, and snapshots in a subdirectory.

use std::{
    error::Error,
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom},
    ops::Bound,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{Erasure, erasures_in_log, erasures_in_snapshot};
use redb::{BackendError, StorageBackend, backends::FileBackend};
use rustix::{
    fs::{FallocateFlags, fallocate, statvfs},
    io::{Errno, retry_on_intr},
};

use super::{LogBytes, LogDisk, SnapshotBytes, SnapshotDisk, Space};
use crate::consensus::snapshots::SUFFIX;

/// The name of the log file.
const LOG_FILE: &str = "raft.redb";
/// The name of the subdirectory with snapshots.
const SNAPSHOTS: &str = "snapshots";
/// The file is accessible only to the node's user, because the log contains pseudonymous data.
const FILE_MODE: u32 = 0o600;
/// The maximum number of bytes that are filled with zeros when the file grows, so that other
/// requests do not wait for long. Logs rarely grow by more.
const ZEROED_MAX: u64 = 16 * 1024 * 1024;

/// A data directory.
#[derive(Clone, Debug)]
pub struct DataDirectory {
    path: PathBuf,
}

/// The erasures of one region that a data directory has.
#[derive(Debug, Default)]
pub struct FoundErasures {
    /// The erasures. One may be here more than once.
    pub erasures: Vec<Erasure>,
    /// Each file that could not be read to its end, with the cause.
    pub faults: Vec<String>,
}

impl DataDirectory {
    /// Creates a handle for an existing directory.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns whether a running node has locked the log.
    pub fn is_in_use(&self) -> io::Result<bool> {
        let file = match open_options().open(self.log_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            file => LogFile::new(file?)?,
        };
        file.query_lock_range(Bound::Unbounded, Bound::Unbounded).map_err(io::Error::other)
    }

    /// Returns the erasures that `home` has proposed, for a backup or a recovery. This blocks, and needs no
    /// key and no lock. The log of a node that runs may hide those of its last entries, and a damaged log
    /// those in the damaged bytes.
    #[must_use]
    pub fn find_erasures(&self, home: RegionNumber) -> FoundErasures {
        let mut found = FoundErasures::default();
        let fault = |path: &Path, error: &dyn Error| format!("`{}`: {error}", path.display());
        // The log comes first: what a node purges from it meanwhile is in a snapshot by then.
        match fs::read(self.log_path()) {
            Ok(bytes) => found.erasures = erasures_in_log(&bytes, home),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => found.faults.push(fault(&self.log_path(), &error)),
        }
        let names = self.names().unwrap_or_else(|error| {
            found.faults.push(fault(&self.path.join(SNAPSHOTS), &error));
            Vec::new()
        });
        for name in names.iter().filter(|name| name.ends_with(SUFFIX)) {
            if let Err(error) = self.read_erasures(name, home, &mut found.erasures) {
                found.faults.push(fault(&self.snapshot_path(name), &*error));
            }
        }
        found
    }

    fn read_erasures(
        &self,
        snapshot: &str,
        home: RegionNumber,
        found: &mut Vec<Erasure>,
    ) -> Result<(), Box<dyn Error>> {
        let bytes = match self.open(snapshot) {
            // The node deletes only the oldest of three snapshots.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let read = |offset, size| bytes.read(offset, size).map_err(Box::<dyn Error>::from);
        erasures_in_snapshot(bytes.length()?, read, home, found)
    }

    fn log_path(&self) -> PathBuf {
        self.path.join(LOG_FILE)
    }

    fn snapshot_path(&self, name: &str) -> PathBuf {
        self.path.join(SNAPSHOTS).join(name)
    }
}

fn open_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(FILE_MODE);
    options
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

impl LogDisk for DataDirectory {
    fn create_log(&self) -> io::Result<Box<dyn LogBytes>> {
        let file = open_options().create_new(true).open(self.log_path())?;
        sync_directory(&self.path)?;
        Ok(Box::new(LogFile::new(file)?))
    }

    fn open_log(&self) -> io::Result<Box<dyn LogBytes>> {
        Ok(Box::new(LogFile::new(open_options().open(self.log_path())?)?))
    }

    fn remove_log(&self) -> io::Result<()> {
        fs::remove_file(self.log_path())
    }

    fn space(&self) -> io::Result<Space> {
        let disk = statvfs(&self.path)?;
        let log = fs::metadata(self.log_path())?.len();
        Ok(Space { free: disk.f_bavail.saturating_mul(disk.f_frsize), log })
    }

    fn place(&self) -> String {
        self.path.display().to_string()
    }
}

impl SnapshotDisk for DataDirectory {
    fn names(&self) -> io::Result<Vec<String>> {
        let folder = match fs::read_dir(self.path.join(SNAPSHOTS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            folder => folder?,
        };
        let mut names = Vec::new();
        for item in folder {
            names.extend(item?.file_name().into_string().ok());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.snapshot_path(name))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn SnapshotBytes>> {
        Ok(Arc::new(OpenSnapshot(File::open(self.snapshot_path(name))?)))
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if !self.path.join(SNAPSHOTS).is_dir() {
            fs::create_dir(self.path.join(SNAPSHOTS))?;
            sync_directory(&self.path)?;
        }
        let path = self.snapshot_path(name);
        let file = open_options().create(true).truncate(offset == 0).open(path)?;
        file.write_all_at(bytes, offset)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.snapshot_path(from);
        // The content is synced before the rename, or a crash could leave an incomplete file under
        // the final name.
        File::open(&path)?.sync_all()?;
        fs::rename(path, self.snapshot_path(to))?;
        sync_directory(&self.path.join(SNAPSHOTS))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.snapshot_path(name))
    }
}

/// An open file with a snapshot. The system keeps its content after the file is deleted.
#[derive(Debug)]
struct OpenSnapshot(File);

impl SnapshotBytes for OpenSnapshot {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.0.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }
}

/// A file whose blocks are always allocated. Growing allocates the new blocks immediately, so a
/// full disk is detected when the file grows, and never by a write within the file.
///
/// The new blocks are also written. The first write to a block that is only allocated needs an
/// entry in the file system's journal, and each sync would wait for that journal.
#[derive(Debug)]
struct LogFile {
    file: File,
    inner: FileBackend,
}

impl LogFile {
    fn new(file: File) -> io::Result<Self> {
        let inner = FileBackend::new(file.try_clone()?);
        Ok(Self { file, inner })
    }

    fn zero(&self, from: u64, until: u64) -> io::Result<()> {
        let mut file = &self.file;
        file.seek(SeekFrom::Start(from))?;
        io::copy(&mut io::repeat(0).take(until.saturating_sub(from)), &mut file).map(drop)
    }
}

impl StorageBackend for LogFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let now = self.inner.len()?;
        if len > now {
            let taken =
                retry_on_intr(|| fallocate(&self.file, FallocateFlags::empty(), now, len - now));
            match taken {
                // A file system without `fallocate` reports a full disk only when data is written.
                // The reserve of free space prevents that.
                Err(Errno::OPNOTSUPP) => {}
                taken => {
                    taken.map_err(io::Error::from)?;
                    return Ok(self.zero(now, len.min(now.saturating_add(ZEROED_MAX)))?);
                }
            }
        }
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.inner.try_lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.unlock_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_shared_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use rustix::fs::seek;
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn log_file_is_preallocated_and_private() {
        let directory = TempDir::new().unwrap();
        let disk = DataDirectory::new(directory.path());
        assert_eq!(disk.open_log().err().map(|e| e.kind()), Some(io::ErrorKind::NotFound));
        let log = disk.create_log().unwrap();
        assert_eq!(disk.create_log().err().map(|e| e.kind()), Some(io::ErrorKind::AlreadyExists));
        log.set_len(1_000_000).unwrap();
        let metadata = fs::metadata(disk.log_path()).unwrap();
        assert_eq!(metadata.len(), 1_000_000);
        assert!(metadata.blocks() * 512 >= 1_000_000, "{} blocks", metadata.blocks());
        // A block that is only allocated counts as a hole.
        let file = File::open(disk.log_path()).unwrap();
        assert_eq!(seek(&file, rustix::fs::SeekFrom::Hole(0)).unwrap(), 1_000_000);
        assert_eq!(metadata.permissions().mode() & 0o777, FILE_MODE);
        log.set_len(1000).unwrap();
        assert_eq!(disk.space().unwrap().log, 1000);
        assert!(disk.space().unwrap().free > 0);
    }

    #[test]
    fn snapshots_are_kept_renamed_and_dropped() {
        let directory = TempDir::new().unwrap();
        let disk = DataDirectory::new(directory.path());
        assert_eq!(disk.names().unwrap(), [""; 0]);
        disk.write("b", 0, b"older and longer").unwrap();
        disk.write("b", 0, b"new").unwrap();
        disk.write("b", 3, b"er").unwrap();
        disk.write("c", 0, b"c").unwrap();
        disk.rename("b", "a").unwrap();
        assert_eq!(disk.names().unwrap(), ["a", "c"]);
        assert_eq!(disk.read("a").unwrap(), b"newer");
        let open = disk.open("a").unwrap();
        for name in ["a", "c"] {
            disk.remove(name).unwrap();
            assert!(disk.read(name).is_err() && disk.open(name).is_err());
        }
        assert_eq!(disk.names().unwrap(), [""; 0]);
        assert_eq!((open.length().unwrap(), open.read(1, 3).unwrap()), (5, b"ewe".to_vec()));
        assert!(open.read(3, 3).is_err());
    }
}
