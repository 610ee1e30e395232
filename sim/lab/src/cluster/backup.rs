//! A backup that outlives its machine, and the loss of that machine.

use std::{fs, path::Path};

use exequatur_testkit::wait::retry;
use tempfile::TempDir;

use super::site::Site;

/// The files of a software key store.
pub const KEY_FILES: [&str; 2] = ["keys.sealed", "passphrase"];

/// A backup and its shares, in a directory of their own.
pub struct Backup {
    files: [String; 3],
    _directory: TempDir,
}

impl Backup {
    /// Runs `exequatur backup` on a machine, and again while its node cannot record that.
    pub fn new(site: &Site) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let files = ["backup", "first", "second"]
            .map(|name| directory.path().join(name).display().to_string());
        let backup = Self { files, _directory: directory };
        let said = retry("a node that records the backup", || {
            let said = site.exequatur(&[&["backup"][..], backup.arguments().as_slice()].concat());
            if said.code == Some(2) { Err(said) } else { Ok(said) }
        });
        said.done();
        backup
    }

    /// Returns the arguments that name it.
    pub fn arguments(&self) -> [&str; 4] {
        let [file, first, second] = &self.files;
        [file, "--shares", first, second]
    }
}

impl Site {
    /// Deletes all files of a stopped machine, except its region file and those with these names.
    pub fn destroy(&self, kept: &[&str]) {
        delete_files(self.directory(), &[kept, &["region.toml"]].concat());
        // The set-up of a machine makes the folder of the rollback guard.
        fs::create_dir_all(self.path("guard")).unwrap();
    }
}

fn delete_files(directory: &Path, kept: &[&str]) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            delete_files(&path, kept);
            if fs::read_dir(&path).unwrap().next().is_none() {
                fs::remove_dir(&path).unwrap();
            }
        } else if !kept.iter().any(|name| path.ends_with(name)) {
            fs::remove_file(&path).unwrap();
        }
    }
}
