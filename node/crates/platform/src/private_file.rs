//! Files with secrets: passphrases, PINs, passwords and private keys. They are read completely, up
//! to a size limit, and replaced atomically. A file that other users can read is refused; see
//! [`Ownership::is_private`] for the rule.
//!
//! This module does not interpret their content.

mod folder;
mod foreign;
mod ownership;

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use rustix::fs::{CWD, Mode, OFlags, RenameFlags, renameat_with};
use zeroize::Zeroizing;

use self::ownership::User;
use crate::user_file::UserFile;

pub use self::{
    folder::FolderError,
    foreign::{ForeignFiles, RequiredAccess},
    ownership::Ownership,
};

/// The permissions of new files.
const MODE_OWNER_ONLY: u32 = 0o600;
/// The directory in which systemd creates the directories of `StateDirectory=`.
const SYSTEMD_STATE: &str = "/var/lib";

/// The reason why a private file could not be read or replaced.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PrivateFileError {
    #[error("`{}` already exists and was not changed", path.display())]
    AlreadyExists { path: PathBuf },
    #[error("another process is changing `{}`: try again when it has finished", path.display())]
    Busy { path: PathBuf },
    #[error(
        "`{}` cannot be {verb}: this process runs as {}, and `{}` belongs to {} (mode {:04o}): {}",
        path.display(),
        User(found.user),
        place.display(),
        User(found.owner),
        found.mode,
        found.access_remedy(place)
    )]
    Denied {
        path: PathBuf,
        verb: &'static str,
        /// The file, or the directory above it that does not let this process in.
        place: PathBuf,
        /// The ownership of `place`.
        found: Ownership,
    },
    #[error(
        "`{}` is open to others ({found}): expected mode 0400 or 0600, or 0440 or 0640 if the \
         owner is root: {}",
        path.display(),
        found.remedy(path)
    )]
    Exposed { path: PathBuf, found: Ownership },
    #[error("`{}` cannot be {verb}", path.display())]
    Io { path: PathBuf, verb: &'static str, source: io::Error },
    #[error("`{}` does not exist", path.display())]
    Missing { path: PathBuf },
    #[error(
        "the directory `{}` does not exist: create it for the user of the node{}",
        path.display(),
        state_directory(path)
    )]
    NoDirectory { path: PathBuf },
    #[error("`{}` is {got} bytes long, expected {min} to {max} bytes", path.display())]
    WrongLength {
        path: PathBuf,
        /// The length of the file. For a pipe that is too long, one more than the maximum.
        got: usize,
        min: usize,
        max: usize,
    },
}

impl PrivateFileError {
    /// Returns the error of an operation on a file that the operating system refused. It names the
    /// cause if another user owns the file, or if the directory of a new file does not exist.
    #[must_use]
    pub fn from_io(path: &Path, verb: &'static str, source: io::Error) -> Self {
        if source.kind() == io::ErrorKind::PermissionDenied
            && let Some((place, found)) = ownership::barrier(path)
        {
            return Self::Denied { path: path.to_owned(), verb, place, found };
        }
        if source.kind() == io::ErrorKind::NotFound && !directory(path).exists() {
            return Self::NoDirectory { path: directory(path).to_owned() };
        }
        Self::Io { path: path.to_owned(), verb, source }
    }
}

/// Returns the setting with which systemd creates a directory below `/var/lib`.
fn state_directory(path: &Path) -> String {
    match path.strip_prefix(SYSTEMD_STATE) {
        Ok(name) if !name.as_os_str().is_empty() => {
            format!(", with systemd by `StateDirectory={}` in its unit", name.display())
        }
        Ok(_) | Err(_) => String::new(),
    }
}

/// Reads a file of `min` to `max` bytes that other users cannot read.
pub fn read(path: &Path, min: usize, max: usize) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    let wrong = |got| PrivateFileError::WrongLength { path: path.to_owned(), got, min, max };
    let file = open(path)?;
    let length = file.length().and_then(|length| usize::try_from(length).ok());
    match file.bytes(max) {
        Ok(bytes) if bytes.len() < min => Err(wrong(bytes.len())),
        Ok(bytes) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(wrong(length.unwrap_or_default().max(max.saturating_add(1))))
        }
        Err(error) => Err(PrivateFileError::from_io(path, "read", error)),
    }
}

/// Checks that a file exists, that this process can read it, and that other users cannot.
pub fn check(path: &Path) -> Result<(), PrivateFileError> {
    open(path).map(drop)
}

fn open(path: &Path) -> Result<UserFile, PrivateFileError> {
    let failed = |source| PrivateFileError::from_io(path, "read", source);
    let file = match UserFile::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(PrivateFileError::Missing { path: path.to_owned() });
        }
        Err(error) => return Err(failed(error)),
    };
    // Docker creates a directory in place of a missing file that it mounts.
    if file.as_file().metadata().is_ok_and(|found| found.is_dir()) {
        return Err(failed(io::ErrorKind::IsADirectory.into()));
    }
    // The owner is read from the open file, so that the checked file is the one that is read.
    let found = Ownership::from_file(file.as_file()).map_err(failed)?;
    if found.is_private() {
        Ok(file)
    } else {
        Err(PrivateFileError::Exposed { path: path.to_owned(), found })
    }
}

/// Does the same as [`read`], on the thread pool for blocking work.
pub async fn read_async(
    path: &Path,
    min: usize,
    max: usize,
) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    let file = path.to_owned();
    let done = tokio::task::spawn_blocking(move || read(&file, min, max)).await;
    done.unwrap_or_else(|error| {
        Err(PrivateFileError::from_io(path, "read", io::Error::other(error)))
    })
}

/// Writes a new file that only its owner may read.
pub fn write_new(path: &Path, bytes: &[u8]) -> Result<(), PrivateFileError> {
    let write = || {
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(MODE_OWNER_ONLY).open(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    write().map_err(|source| {
        if source.kind() == io::ErrorKind::AlreadyExists {
            PrivateFileError::AlreadyExists { path: path.to_owned() }
        } else {
            PrivateFileError::from_io(path, "written", source)
        }
    })
}

/// Permission to replace a file. Other processes cannot get it until this value is dropped.
pub struct Replacement {
    path: PathBuf,
    _lock: File,
}

impl Replacement {
    /// Acquires the right to replace `path` with a lock on a separate file in the same directory.
    pub fn begin(path: &Path) -> Result<Self, PrivateFileError> {
        let failed = |source| PrivateFileError::from_io(path, "written", source);
        // The lock is on a separate file, because the rename gives `path` another inode.
        let lock = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(MODE_OWNER_ONLY)
            .open(path.with_added_extension("lock"))
            .map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(PrivateFileError::Busy { path: path.to_owned() }),
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Replaces the whole content. After a crash, the file has either the old or the new content.
    pub fn commit(self, bytes: &[u8]) -> Result<(), PrivateFileError> {
        self.replace(bytes)
            .map_err(|source| PrivateFileError::from_io(&self.path, "written", source))
    }

    /// Does the same as [`Self::commit`], and keeps the old file next to the new one. The next call
    /// overwrites that file, so a small file can be replaced on a full disk. File systems that copy
    /// on write or cannot exchange two names still need space. Secrets must not be written this way,
    /// because their old content stays.
    pub fn commit_with_spare(self, bytes: &[u8]) -> Result<(), PrivateFileError> {
        self.exchange(bytes).or_else(|_| self.commit(bytes))
    }

    fn exchange(&self, bytes: &[u8]) -> io::Result<()> {
        let spare = self.path.with_added_extension("new");
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::open(&spare, flags, Mode::RUSR | Mode::WUSR)?);
        file.write_all(bytes)?;
        // The file is truncated only after the write, because a truncation first would free the
        // blocks that a full disk cannot give back.
        file.set_len(bytes.len() as u64)?;
        file.sync_all()?;
        renameat_with(CWD, &spare, CWD, &self.path, RenameFlags::EXCHANGE)?;
        File::open(directory(&self.path))?.sync_all()
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let unfinished = self.path.with_added_extension("new");
        // A file that a crash has left is removed and not reused. `create_new` then follows no
        // symbolic link, and the file has the mode for secrets.
        match fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(MODE_OWNER_ONLY)
            .open(&unfinished)?;
        file.write_all(bytes)?;
        // The content is synced before the rename. Otherwise a crash could leave an empty file
        // under the final name.
        file.sync_all()?;
        fs::rename(&unfinished, &self.path)?;
        // The rename is durable only after the directory was synced.
        File::open(directory(&self.path))?.sync_all()
    }
}

fn directory(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

    use super::*;

    fn write(path: &Path, bytes: &[u8]) {
        Replacement::begin(path).unwrap().commit(bytes).unwrap();
    }

    #[test]
    fn replacement_with_a_spare_creates_no_third_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("guard");
        let inodes = ["the longest", "longer", "short", "the last"].map(|text| {
            Replacement::begin(&path).unwrap().commit_with_spare(text.as_bytes()).unwrap();
            assert_eq!(read(&path, 1, 64).unwrap().as_slice(), text.as_bytes());
            fs::metadata(&path).unwrap().ino()
        });
        assert_eq!(inodes[..2], inodes[2..]);
        assert_eq!(fs::read(path.with_added_extension("new")).unwrap(), b"short");
    }

    #[test]
    fn written_file_round_trips_and_is_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        write(&path, b"one");
        write(&path, b"another");
        assert_eq!(read(&path, 1, 16).unwrap().as_slice(), b"another");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn interrupted_write_keeps_the_old_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        write(&path, b"old");
        fs::write(path.with_added_extension("new"), b"half a n").unwrap();
        assert_eq!(read(&path, 1, 16).unwrap().as_slice(), b"old");
        write(&path, b"new");
        assert_eq!(read(&path, 1, 16).unwrap().as_slice(), b"new");
    }

    #[test]
    fn refuses_an_exposed_file_with_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pin");
        // Root may let a group read a file, and this test may run as root.
        for mode in [0o644, 0o604, 0o620, 0o601] {
            write(&path, b"1234");
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            let error = read(&path, 1, 16).unwrap_err();
            assert!(matches!(error, PrivateFileError::Exposed { .. }), "{error}");
            assert!(error.to_string().contains(&format!("chmod 600 {}", path.display())));
        }
    }

    #[test]
    fn secret_is_read_through_kubernetes_symlinks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pin");
        symlink("..data/pin", &path).unwrap();
        for (version, content) in [("..1", b"1111"), ("..2", b"2222")] {
            fs::create_dir(directory.path().join(version)).unwrap();
            write(&directory.path().join(version).join("pin"), content);
            symlink(version, directory.path().join("..new")).unwrap();
            fs::rename(directory.path().join("..new"), directory.path().join("..data")).unwrap();
            assert_eq!(read(&path, 1, 16).unwrap().as_slice(), content);
        }
        let target = directory.path().join("..2/pin");
        fs::set_permissions(target, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(read(&path, 1, 16), Err(PrivateFileError::Exposed { .. })));
    }

    #[test]
    fn a_file_of_another_user_names_both_users_and_the_command() {
        let found =
            Ownership { owner: 0, mode: 0o600, read_only: false, user: 998, in_group: false };
        let path = PathBuf::from("/var/lib/x/pin");
        let place = PathBuf::from("/var/lib/x");
        let error = PrivateFileError::Denied { path, verb: "read", place, found };
        assert_eq!(
            error.to_string(),
            "`/var/lib/x/pin` cannot be read: this process runs as uid 998, and `/var/lib/x` \
             belongs to root (mode 0600): run `chown 998 /var/lib/x` as root, or run this command \
             as root"
        );
    }

    #[test]
    fn missing_directory_error_names_the_systemd_setting() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("state");
        let error = Replacement::begin(&missing.join("keys")).err().unwrap();
        assert!(matches!(&error, PrivateFileError::NoDirectory { path } if *path == missing));
        let said = |path: &str| PrivateFileError::NoDirectory { path: path.into() }.to_string();
        assert!(said("/var/lib/exequatur").ends_with("`StateDirectory=exequatur` in its unit"));
        for path in ["/srv/exequatur", "/var/lib"] {
            assert!(said(path).ends_with("create it for the user of the node"), "{path}");
        }
    }

    #[test]
    fn a_directory_is_not_reported_as_a_file_that_is_open_to_others() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("passphrase");
        fs::create_dir(&path).unwrap();
        assert!(matches!(check(&path), Err(PrivateFileError::Io { verb: "read", .. })));
    }

    #[test]
    fn refuses_content_that_is_too_short_or_too_long_without_reading_it_all() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        write(&path, &[0; 100]);
        let length = |min, max| match read(&path, min, max) {
            Err(PrivateFileError::WrongLength { got, .. }) => Some(got),
            Ok(_) | Err(_) => None,
        };
        assert_eq!(length(101, 200), Some(100));
        assert_eq!(length(1, 50), Some(100));
        assert_eq!(length(100, 100), None);
    }

    #[test]
    fn a_small_file_is_read_into_a_small_buffer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        write(&path, &[7; 100]);
        assert_eq!(read(&path, 1, 1 << 20).unwrap().capacity(), 101);
    }

    #[test]
    fn two_writers_cannot_replace_one_file_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        let first = Replacement::begin(&path).unwrap();
        assert!(matches!(Replacement::begin(&path), Err(PrivateFileError::Busy { .. })));
        first.commit(b"first").unwrap();
        write(&path, b"second");
    }

    #[test]
    fn a_missing_file_is_distinguished_from_an_unreadable_one() {
        let directory = tempfile::tempdir().unwrap();
        let missing = read(&directory.path().join("no"), 1, 16);
        assert!(matches!(missing, Err(PrivateFileError::Missing { .. })));
        let unreadable = read(directory.path(), 1, 16);
        assert!(!matches!(unreadable, Ok(_) | Err(PrivateFileError::Missing { .. })));
    }
}
