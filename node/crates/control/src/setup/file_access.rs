//! Checks at the start that this process may use the files with secrets and the node's data. If
//! another user has created them, one message names them all.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use exequatur_membership::{LoadedConfig, resolve};
use exequatur_platform::{
    login::user_name,
    private_file::{FolderError, ForeignFiles, RequiredAccess},
};
use exequatur_policy::config::{KeyStoreSettings, StoreEngine};
use rustix::process::geteuid;

use crate::SavedRevision;

/// The suffixes of the lock files and SQLite files that a process creates next to the node's data.
const BESIDE: [&str; 3] = [".lock", "-shm", "-wal"];

// The settings by which an operator selects another location. Errors name them.
const GUARD: &str = "cluster.rollback_guard";
const DATABASE: &str = "store.url";
const DIRECTORY: &str = "cluster.directory";
const KEY_FILE: &str = "keys.software.file";
const STATE: &str = "--state";

/// The reason why this process must not use the node's files.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum FileAccessError {
    #[error(transparent)]
    Foreign(#[from] ForeignFiles),
    #[error(
        "this command runs as root, but `{}` belongs to {owner}, and the node could not use the files \
         that root would create: run the command as that user, such as with `sudo -u {}` before it. \
         If the node is meant to run as root, give root that path",
        path.display(),
        sudo_user(owner)
    )]
    Root { path: PathBuf, owner: String },
}

/// Returns a user as `sudo` takes it. A number needs a mark.
fn sudo_user(user: &str) -> String {
    let mark = if user.parse::<u32>().is_ok() { "#" } else { "" };
    exequatur_core::shell::word(&format!("{mark}{user}"))
}

/// Refuses root on a machine whose node has another user. Call this before the key store, the database or
/// the node's directory is opened.
///
/// Even a reader leaves files there: locks, SQLite's side files, the token files of an HSM's library. Those
/// of root would stop the node at its next start, perhaps weeks later. Root would also follow the links that
/// the node's user has placed. The permissions of the files keep every other user out.
///
/// # Errors
/// This process is root, and one of the node's files has another owner. If the node has no file yet, the
/// owner of the folder for its directory counts.
pub fn check_owner(configured: &LoadedConfig) -> Result<(), FileAccessError> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let settings = &configured.compiled.settings;
    let path = |file: &String| resolve(&configured.directory, file);
    let directory = configured.node_directory();
    let mut own =
        vec![directory.clone(), configured.state.clone(), path(&settings.cluster.rollback_guard)];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        own.push(path(file));
    }
    if let KeyStoreSettings::Software { file, .. } = &settings.keys.store {
        own.push(path(file));
    }
    // What root cannot examine, it cannot write either, and the part that opens the file says why.
    let with_owner = |path: PathBuf| Some((fs::metadata(&path).ok()?.uid(), path));
    let mut found: Vec<(u32, PathBuf)> = own.into_iter().filter_map(with_owner).collect();
    if found.is_empty() {
        found.extend(with_owner(Path::new(".").join(folder(&directory))));
    }
    match found.into_iter().find(|(owner, _)| *owner != 0) {
        Some((owner, path)) => Err(FileAccessError::Root { path, owner: user_name(owner) }),
        None => Ok(()),
    }
}

/// Checks the access to the files of the configuration that belong to the node's user.
///
/// # Errors
/// Returns all files to which another user must give access, or the error of [`check_owner`].
pub fn check_file_access(configured: &LoadedConfig) -> Result<(), FileAccessError> {
    check_owner(configured)?;
    let settings = &configured.compiled.settings;
    let path = |file: &String| resolve(&configured.directory, file);
    let named = configured.compiled.files.iter().filter(|file| file.is_secret());
    let mut files: Vec<(&'static str, PathBuf, RequiredAccess)> =
        named.map(|file| (file.key, configured.path(file), RequiredAccess::Read)).collect();
    let mut replaced = vec![(GUARD, path(&settings.cluster.rollback_guard))];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        replaced.push((DATABASE, path(file)));
    }
    files.extend(replaced.iter().map(|(key, file)| (*key, file.clone(), RequiredAccess::Write)));
    if let KeyStoreSettings::Software { file, .. } = &settings.keys.store {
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
    Ok(ForeignFiles::check(files)?)
}

/// Checks that `exequatur init` can write to every folder that it needs. Keys in an HSM outlive a command
/// that fails, so this comes before them.
///
/// # Errors
/// Returns the first folder that is missing or cannot be written.
pub fn check_folders(configured: &LoadedConfig) -> Result<(), FolderError> {
    let settings = &configured.compiled.settings;
    let path = |file: &String| resolve(&configured.directory, file);
    let mut created = vec![(GUARD, folder(&path(&settings.cluster.rollback_guard)))];
    let cluster = configured.node_directory();
    let mut needed = vec![(DIRECTORY, if cluster.is_dir() { cluster } else { folder(&cluster) })];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        needed.push((DATABASE, folder(&path(file))));
    }
    if let KeyStoreSettings::Software { file, .. } = &settings.keys.store {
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
    let mut folders = vec![
        (GUARD, beside(&settings.cluster.rollback_guard)),
        (DIRECTORY, configured.node_directory()),
    ];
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
