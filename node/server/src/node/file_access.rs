//! Checks at the start that this process may use the files with secrets and the node's data. If
//! another user has created them, one message names them all.

use std::path::PathBuf;

use exequatur_control::SavedRevision;
use exequatur_membership::{LoadedConfig, resolve};
use exequatur_platform::private_file::{ForeignFiles, RequiredAccess};
use exequatur_policy::config::{KeyProvider, StoreEngine};

/// The ends of the names of files that a process creates next to the node's data.
const BESIDE: [&str; 3] = [".lock", "-shm", "-wal"];

/// Checks the access to the files of the configuration that belong to the node's user.
///
/// # Errors
/// Returns all files to which another user must give access.
pub fn check_file_access(configured: &LoadedConfig) -> Result<(), ForeignFiles> {
    let settings = &configured.compiled.settings;
    let path = |file: &String| resolve(&configured.directory, file);
    let named = configured.compiled.files.iter().filter(|file| file.is_secret());
    let mut files: Vec<(PathBuf, RequiredAccess)> =
        named.map(|file| (configured.path(file), RequiredAccess::Read)).collect();
    let mut replaced = vec![path(&settings.cluster.anchor)];
    if let StoreEngine::Sqlite(file) = &settings.store.engine {
        replaced.push(path(file));
    }
    files.extend(replaced.iter().map(|file| (file.clone(), RequiredAccess::Write)));
    if let KeyProvider::Software { file, .. } = &settings.keys.provider {
        replaced.push(path(file));
    }
    for file in replaced {
        files.extend(BESIDE.map(|end| {
            let mut name = file.clone().into_os_string();
            name.push(end);
            (PathBuf::from(name), RequiredAccess::Read)
        }));
    }
    files.push((path(&settings.cluster.directory), RequiredAccess::Contents));
    files.push((SavedRevision::path(&configured.state), RequiredAccess::Write));
    ForeignFiles::check(files)
}
