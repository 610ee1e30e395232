//! A machine's copy of the revision in force, in its state directory. With it, a node starts although
//! its region file is broken, and gives the revision back to a database that has lost it.

use std::path::{Path, PathBuf};

use exequatur_membership::LoadedConfig;
use exequatur_platform::{
    local_file::{LocalFile, WriteMode},
    private_file::PrivateFileError,
};
use exequatur_policy::{
    config::{MergeError, with_machine_settings},
    revision::{Fingerprint, RevisionContent},
};
use serde::{Deserialize, Serialize};

use super::RevisionBundle;

/// The file in the state directory.
const FILE: LocalFile = LocalFile {
    name: "revision.json",
    length: 1..=256 * 1024 * 1024,
    write_mode: WriteMode::Always,
};

/// The last revision that a node has loaded, and the files with which it has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedRevision {
    /// The content of the revision.
    pub content: RevisionContent,
    /// The text of the region file that the node took its machine settings from.
    pub(super) machine: String,
    /// The signed headers of this revision and of those before it.
    pub(super) headers: Vec<String>,
    /// The header of the last revision that the machine's files have equalled.
    pub(super) matched: Option<Fingerprint>,
}

impl SavedRevision {
    /// Returns the path of the file in a state directory.
    #[must_use]
    pub fn path(state: &Path) -> PathBuf {
        FILE.path(state)
    }

    /// Reads the copy in a state directory. Returns `None` if there is no usable one: the database
    /// has the original.
    #[must_use]
    pub fn read(state: &Path) -> Option<Self> {
        serde_json::from_slice(&FILE.read(state).ok().flatten()?).ok()
    }

    /// Returns the region file of the revision, with the last machine settings that worked.
    ///
    /// # Errors
    /// The copy is damaged.
    pub fn region_file(&self) -> Result<String, MergeError> {
        with_machine_settings(&self.content.region, &self.machine)
    }

    /// Makes a revision the copy of the machine with these files.
    pub(crate) fn keep(
        bundle: RevisionBundle,
        files: &LoadedConfig,
    ) -> Result<(), PrivateFileError> {
        let RevisionBundle { content, headers } = bundle;
        let matched = Self::read(&files.state).and_then(|earlier| earlier.matched);
        Self { content, machine: files.content.region.clone(), headers, matched }
            .write(&files.state)
    }

    pub(super) fn write(&self, state: &Path) -> Result<(), PrivateFileError> {
        let bytes = serde_json::to_vec(self).unwrap_or_default();
        FILE.write(state, &bytes)
    }
}
