//! Checks at the start that this process may use the files with secrets and the node's data. If
//! another user has created them, one message names them all.

use std::path::{Path, PathBuf};

use exequatur_membership::{LoadedConfig, resolve};
use exequatur_platform::private_file::{FolderError, ForeignFiles, RequiredAccess};
use exequatur_policy::config::{KeyProvider, StoreEngine};

use crate::SavedRevision;

/// The suffixes of the lock files and SQLite files that a process creates next to the node's data.
const BESIDE: [&str; 3] = [".lock", "-shm", "-wal"];

// The settings by which an operator selects another location. Errors name them.
const ANCHOR: &str = "cluster.anchor";
const DATABASE: &str = "store.url";
const DIRECTORY: &str = "cluster.directory";
const KEY_FILE: &str = "keys.software.file";
const STATE: &str = "--state";

/// Checks the access to the files of the configuration that belong to the node's user.
///
/// # Errors
/// Returns all files to which another user must give access.
pub fn check_file_access(configured: &LoadedConfig) -> Result<(), ForeignFiles> {
    let settings = &configured.compiled.settings;
    let path = |file: &String| resolve(&configured.directory, file);
    let named = configured.compiled.files.iter().filter(|file| file.is_secret());
    let mut files: Vec<(&'static str, PathBuf, RequiredAccess)> =
        named.map(|file| (file.key, configured.path(file), RequiredAccess::Read)).collect();
    let mut replaced = vec![(ANCHOR, path(&settings.cluster.anchor))];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        replaced.push((DATABASE, path(file)));
    }
    files.extend(replaced.iter().map(|(key, file)| (*key, file.clone(), RequiredAccess::Write)));
    if let KeyProvider::Software { file, .. } = &settings.keys.provider {
        replaced.push((KEY_FILE, path(file)));
    }
    for (key, file) in replaced {
        files.extend(BESIDE.map(|end| {
            let mut name = file.clone().into_os_string();
            name.push(end);
            (key, PathBuf::from(name), RequiredAccess::Read)
        }));
    }
    files.push((DIRECTORY, path(&settings.cluster.directory), RequiredAccess::Contents));
    files.push((STATE, SavedRevision::path(&configured.state), RequiredAccess::Write));
    ForeignFiles::check(files)
}

/// Checks that `exequatur init` can write to every folder that it needs. Keys in an HSM outlive a command
/// that fails, so this comes before them.
///
/// # Errors
/// Returns the first folder that is missing or cannot be written.
pub fn check_folders(configured: &LoadedConfig) -> Result<(), FolderError> {
    let settings = &configured.compiled.settings;
    let path = |file: &String| resolve(&configured.directory, file);
    let mut created = vec![(ANCHOR, folder(&path(&settings.cluster.anchor)))];
    let cluster = configured.node_directory();
    let mut needed = vec![(DIRECTORY, if cluster.is_dir() { cluster } else { folder(&cluster) })];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        needed.push((DATABASE, folder(&path(file))));
    }
    if let KeyProvider::Software { file, .. } = &settings.keys.provider {
        // A key file that exists may be on a read-only mount.
        if !path(file).exists() {
            needed.push((KEY_FILE, folder(&path(file))));
        }
    } else {
        // The record of the key ceremony is written there.
        created.push((STATE, configured.state.clone()));
    }
    created.iter().try_for_each(|(key, folder)| FolderError::check_creatable(key, folder))?;
    needed
        .retain(|(_, folder)| folder.exists() || !created.iter().any(|(_, other)| other == folder));
    needed.iter().try_for_each(|(key, folder)| FolderError::check(key, folder))
}

/// Checks that the folders of the ledger and of an SQLite database are not read-only. `exequatur init`
/// cannot know that, because it runs outside the sandbox of the service. The parts that open the files
/// report all other faults.
pub fn check_mounts(configured: &LoadedConfig) -> Result<(), FolderError> {
    let settings = &configured.compiled.settings;
    let beside = |file: &String| folder(&resolve(&configured.directory, file));
    let mut folders =
        vec![(ANCHOR, beside(&settings.cluster.anchor)), (DIRECTORY, configured.node_directory())];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        folders.push((DATABASE, beside(file)));
    }
    let mut faults =
        folders.iter().filter_map(|(key, folder)| FolderError::check(key, folder).err());
    faults.find(FolderError::is_read_only).map_or(Ok(()), Err)
}

fn folder(file: &Path) -> PathBuf {
    file.parent().unwrap_or(file).to_owned()
}
