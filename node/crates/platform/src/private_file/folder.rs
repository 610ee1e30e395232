//! Checks that this process can write to a folder, before it creates anything that belongs there.

use std::{
    io,
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Access, access},
    io::Errno,
    process::geteuid,
};

use super::ownership::User;
use crate::installation::{STATE, holds_configuration};

/// A folder that this process cannot write to.
#[derive(Debug, thiserror::Error)]
#[error("`{}`, the folder for `{key}`, {}", path.display(), self.explain())]
pub struct FolderError {
    /// The key of the configuration, or the option, that selects the folder.
    key: &'static str,
    path: PathBuf,
    /// The user of this process.
    user: u32,
    cause: Errno,
}

impl FolderError {
    /// Checks that this process can create files in a folder. The empty path is the current directory.
    ///
    /// # Errors
    /// The folder is missing, or cannot be written.
    pub fn check(key: &'static str, folder: &Path) -> Result<(), Self> {
        let path = named(folder);
        writable(path).map_err(|cause| Self::new(key, path, cause))
    }

    /// Does the same as [`Self::check`], but accepts a missing folder that this process can create.
    ///
    /// # Errors
    /// The folder cannot be created, or cannot be written.
    pub fn check_creatable(key: &'static str, folder: &Path) -> Result<(), Self> {
        let mut above = folder.ancestors().map(|place| writable(named(place)));
        match above.find(|found| *found != Err(Errno::NOENT)) {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Self::check(key, folder),
        }
    }

    /// Returns whether the folder is on a read-only mount.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.cause == Errno::ROFS
    }

    fn new(key: &'static str, path: &Path, cause: Errno) -> Self {
        Self { key, path: path.to_owned(), user: geteuid().as_raw(), cause }
    }

    /// Returns the fault and the next step.
    fn explain(&self) -> String {
        let Self { key, user, cause, .. } = self;
        let path = self.path.display();
        let elsewhere = format!("set `{key}` to a place in `{STATE}`");
        if holds_configuration(&self.path) {
            return format!(
                "cannot be written, and a node must not be able to change its own rules: \
                 {elsewhere}, and move there what exists"
            );
        }
        match *cause {
            Errno::NOENT => format!(
                "does not exist: create it with `install -d -o {user} -m 0700 {path}` as root, or \
                 {elsewhere}"
            ),
            Errno::ROFS => format!(
                "is read-only for this process: under systemd, add `ReadWritePaths={path}` with \
                 `systemctl edit exequatur`; otherwise mount it writable"
            ),
            other => format!(
                "cannot be written by {} ({}): set `{key}` to a place in a folder of that user",
                User(*user),
                io::Error::from(other)
            ),
        }
    }
}

fn named(folder: &Path) -> &Path {
    if folder.as_os_str().is_empty() { Path::new(".") } else { folder }
}

fn writable(folder: &Path) -> Result<(), Errno> {
    // With the dot, a file in the place of the folder is an error.
    access(folder.join("."), Access::WRITE_OK | Access::EXEC_OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_folder_is_accepted_only_if_it_is_created_later() {
        let outer = tempfile::tempdir().unwrap();
        let missing = outer.path().join("a/b");
        FolderError::check("store.url", outer.path()).unwrap();
        FolderError::check_creatable("cluster.rollback_guard", &missing).unwrap();
        let said = FolderError::check("store.url", &missing).unwrap_err().to_string();
        assert!(said.contains("a/b`, the folder for `store.url`, does not exist"), "{said}");
        std::fs::write(outer.path().join("a"), "").unwrap();
        FolderError::check_creatable("cluster.rollback_guard", &missing).unwrap_err();
    }

    #[test]
    fn no_advice_opens_the_configuration_to_the_node() {
        let said = |path: &str, cause| {
            FolderError::new("cluster.rollback_guard", Path::new(path), cause).to_string()
        };
        assert!(said("/srv/guard", Errno::ROFS).contains("`ReadWritePaths=/srv/guard`"));
        for cause in [Errno::ACCESS, Errno::NOENT, Errno::ROFS] {
            let said = said("/etc/exequatur", cause);
            assert!(
                said.contains("set `cluster.rollback_guard` to a place in `/var/lib/"),
                "{said}"
            );
            assert!(!said.contains("ReadWritePaths") && !said.contains("install -d"), "{said}");
        }
    }
}
