//! Files in which a machine remembers what a database can lose, or a writer of the database can change.
//!
//! This module has what all of them share: a file is private, has a bounded length, and is replaced
//! atomically. Only a file that does not exist is absent, because one that cannot be read may be the
//! evidence that the database has gone back. The owner of a file decides what it contains, and whether the
//! file or the database wins.

use std::{
    fs, io,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use zeroize::Zeroizing;

use crate::private_file::{self, PrivateFileError, Replacement};

/// The description of a file. All methods that use the file block.
#[derive(Clone, Debug)]
pub struct LocalFile {
    /// The name of the file in its directory.
    pub name: &'static str,
    /// The lengths in bytes that [`Self::read`] accepts.
    pub length: RangeInclusive<usize>,
    /// How [`Self::write`] replaces the file.
    pub write_mode: WriteMode,
}

/// The way in which a file is replaced. After a crash, it has either the old or the new content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Each write makes a new file.
    Always,
    /// A write of the present content does nothing, and so also succeeds on a full disk.
    IfChanged,
    /// Each write reuses the space of the last but one: see [`Replacement::commit_with_spare`].
    WithSpare,
}

impl LocalFile {
    /// Returns the path of the file in a directory.
    #[must_use]
    pub fn path(&self, directory: &Path) -> PathBuf {
        directory.join(self.name)
    }

    /// Returns the content, or `None` if the file or its directory does not exist.
    ///
    /// # Errors
    /// The file cannot be read, is open to other users, or has a length outside [`Self::length`].
    pub fn read(&self, directory: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, PrivateFileError> {
        match private_file::read(&self.path(directory), *self.length.start(), *self.length.end()) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(PrivateFileError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the content durably.
    ///
    /// # Errors
    /// The file cannot be written. The error is [`PrivateFileError::Busy`] during another write of it.
    pub fn write(&self, directory: &Path, bytes: &[u8]) -> Result<(), PrivateFileError> {
        let begin = || Replacement::begin(&self.path(directory));
        let is_unchanged = || matches!(self.read(directory), Ok(Some(known)) if *known == bytes);
        match self.write_mode {
            WriteMode::IfChanged if is_unchanged() => Ok(()),
            WriteMode::Always | WriteMode::IfChanged => begin()?.commit(bytes),
            WriteMode::WithSpare => begin()?.commit_with_spare(bytes),
        }
    }

    /// Removes the file, if it exists.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self, directory: &Path) -> Result<(), PrivateFileError> {
        let path = self.path(directory);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(PrivateFileError::from_io(&path, "removed", error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use super::*;

    const FILE: LocalFile =
        LocalFile { name: "copy", length: 2..=5, write_mode: WriteMode::Always };

    #[test]
    fn each_mode_replaces_the_whole_content() {
        for write_mode in [WriteMode::Always, WriteMode::IfChanged, WriteMode::WithSpare] {
            let directory = tempfile::tempdir().unwrap();
            let file = LocalFile { write_mode, ..FILE };
            for text in ["first", "next", "ab"] {
                file.write(directory.path(), text.as_bytes()).unwrap();
                assert_eq!(*file.read(directory.path()).unwrap().unwrap(), text.as_bytes());
            }
        }
    }

    #[test]
    fn only_a_file_that_does_not_exist_is_absent() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        assert!(FILE.read(&directory.join("missing")).unwrap().is_none());
        for text in ["", "a", "too long"] {
            FILE.write(directory, text.as_bytes()).unwrap();
            assert!(matches!(FILE.read(directory), Err(PrivateFileError::WrongLength { .. })));
        }
        FILE.write(directory, b"open").unwrap();
        fs::set_permissions(FILE.path(directory), Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(FILE.read(directory), Err(PrivateFileError::Exposed { .. })));
        for _ in 0..2 {
            FILE.remove(directory).unwrap();
            assert!(FILE.read(directory).unwrap().is_none());
        }
    }

    #[test]
    fn an_unchanged_file_needs_no_write() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let file = LocalFile { write_mode: WriteMode::IfChanged, ..FILE };
        private_file::write_new(&file.path(directory), b"same").unwrap();
        let _other_writer = Replacement::begin(&file.path(directory)).unwrap();
        file.write(directory, b"same").unwrap();
        assert!(matches!(file.write(directory, b"other"), Err(PrivateFileError::Busy { .. })));
        assert!(matches!(FILE.write(directory, b"same"), Err(PrivateFileError::Busy { .. })));
    }
}
