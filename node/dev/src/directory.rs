//! The demo's directory. Only its owner can enter it, and a temporary one is removed at the end.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use exequatur_platform::entropy::{Entropy, EntropyError, draw};

use crate::kit::key::KeyError;

/// Prefix of the name of a temporary directory.
const DIRECTORY_PREFIX: &str = "exequatur-demo-";
/// Permissions of the directory, which contains secrets.
const DIRECTORY_MODE: u32 = 0o700;
/// Permissions of every file in the directory.
const FILE_MODE: u32 = 0o600;

/// The demo's directory. If it is temporary, it is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct DemoDirectory {
    path: PathBuf,
    temporary: bool,
}

/// The reason why the demo's files could not be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilesError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error("`{}` cannot be {verb}", path.display())]
    Io { path: PathBuf, verb: &'static str, source: io::Error },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("`{}` is not empty: name a directory that is new or empty", path.display())]
    NotEmpty { path: PathBuf },
    /// The path contains characters that need quoting in a TOML file or a database URL.
    #[error(
        "`{}` is not allowed in a configuration file: name a path of letters, digits and `/._-`",
        path.display()
    )]
    Path { path: PathBuf },
    #[error("no free port on loopback")]
    Port(#[source] io::Error),
}

impl DemoDirectory {
    /// Returns the directory `named`, which is created if it does not exist, or a new one in the
    /// system's directory for temporary files.
    pub(crate) fn prepare(named: Option<&Path>, entropy: &dyn Entropy) -> Result<Self, FilesError> {
        let directory = match named {
            Some(path) => Self { path: empty_directory(path)?, temporary: false },
            None => {
                let id = u64::from_be_bytes(draw(entropy)?);
                let path = std::env::temp_dir().join(format!("{DIRECTORY_PREFIX}{id:016x}"));
                // The directory must be new: an attacker who guesses its name could create it
                // first.
                make(&path)?;
                Self { path, temporary: true }
            }
        };
        if directory.path.to_str().is_some_and(|text| text.chars().all(is_plain)) {
            return Ok(directory);
        }
        Err(FilesError::Path { path: directory.path.clone() })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the directory when the demo ends.
    pub(crate) const fn keep(&mut self) {
        self.temporary = false;
    }

    /// Returns whether the directory is kept when the demo ends.
    pub(crate) const fn is_kept(&self) -> bool {
        !self.temporary
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Writes a new file that only its owner may read.
    ///
    /// # Errors
    /// Returns [`FilesError::Io`] if the file exists or cannot be written.
    pub(crate) fn write(&self, name: &str, content: &str) -> Result<PathBuf, FilesError> {
        let path = self.file(name);
        let opened = OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&path);
        match opened.and_then(|mut file| file.write_all(content.as_bytes())) {
            Ok(()) => Ok(path),
            Err(source) => Err(FilesError::Io { path, verb: "written", source }),
        }
    }
}

impl Drop for DemoDirectory {
    fn drop(&mut self) {
        if self.temporary
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(directory = %self.path.display(), %error, "cannot be removed");
        }
    }
}

/// Returns whether a character needs no quoting in TOML, in a shell and in a database URL.
const fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '_' | '-' | '+')
}

fn empty_directory(path: &Path) -> Result<PathBuf, FilesError> {
    let failed = |verb| move |source| FilesError::Io { path: path.to_owned(), verb, source };
    if !path.exists() {
        make(path)?;
    }
    let mut entries = fs::read_dir(path).map_err(failed("read"))?;
    if entries.next().is_some() {
        return Err(FilesError::NotEmpty { path: path.to_owned() });
    }
    fs::canonicalize(path).map_err(failed("read"))
}

fn make(path: &Path) -> Result<(), FilesError> {
    let made = DirBuilder::new().mode(DIRECTORY_MODE).create(path);
    made.map_err(|source| FilesError::Io { path: path.to_owned(), verb: "made", source })
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;

    #[test]
    fn temporary_directory_is_removed_and_named_one_stays() {
        let entropy = SystemEntropy::default();
        let temporary = DemoDirectory::prepare(None, &entropy).unwrap();
        let path = temporary.path().to_owned();
        assert!(path.is_dir());
        drop(temporary);
        assert!(!path.exists());

        let outer = tempfile::tempdir().unwrap();
        drop(DemoDirectory::prepare(Some(outer.path()), &entropy).unwrap());
        assert!(outer.path().is_dir());
    }

    #[test]
    fn a_directory_that_is_kept_stays() {
        let mut kept = DemoDirectory::prepare(None, &SystemEntropy::default()).unwrap();
        kept.keep();
        let path = kept.path().to_owned();
        drop(kept);
        fs::remove_dir(&path).unwrap();
    }

    #[test]
    fn refuses_a_non_empty_directory() {
        let outer = tempfile::tempdir().unwrap();
        fs::write(outer.path().join("region.toml"), "mine").unwrap();
        let error =
            DemoDirectory::prepare(Some(outer.path()), &SystemEntropy::default()).unwrap_err();
        assert!(matches!(error, FilesError::NotEmpty { .. }), "{error}");
        assert_eq!(fs::read_to_string(outer.path().join("region.toml")).unwrap(), "mine");
    }

    #[test]
    fn refuses_a_path_that_would_need_quoting() {
        let outer = tempfile::tempdir().unwrap();
        let path = outer.path().join("a \"b\"");
        let error = DemoDirectory::prepare(Some(&path), &SystemEntropy::default()).unwrap_err();
        assert!(matches!(error, FilesError::Path { .. }), "{error}");
    }
}
