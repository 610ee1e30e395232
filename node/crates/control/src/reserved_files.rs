//! The files that belong to the machine, which a revision must leave alone.
//!
//! An operator on another machine chooses the paths in a revision. Without this check, that operator
//! could have the HSM's PIN sent to a server, audit events appended to the key file, or the operators'
//! CA replaced by the next `config export revision`.

use std::path::{Component, Path, PathBuf};

use exequatur_membership::{LoadedConfig, admin_socket, read_text, resolve};
use exequatur_policy::config::{
    ArchiveTarget, ConfigPart, FileContent, NamedFile, StoreEngine, StreamTarget,
};

use crate::SavedRevision;

/// The ends of the names of files that a process creates next to the node's data.
const BESIDE: [&str; 6] = ["", ".lock", ".new", "-journal", "-shm", "-wal"];

/// Files and directories, by their real paths.
#[derive(Debug)]
pub struct ReservedFiles(Vec<PathBuf>);

impl ReservedFiles {
    /// Returns all that no other party may write: the region file, the node's data, the files of the
    /// machine settings, and those that the node reads by itself, such as a provider's secret.
    #[must_use]
    pub fn unwritable(configured: &LoadedConfig) -> Self {
        // The content of a revision's `ca_file` is part of that revision.
        Self::new(configured, |file| {
            file.part == ConfigPart::Machine
                || !configured.content.files.contains_key(&file.path)
                || file.content != FileContent::Authorities
        })
    }

    /// Returns the region file, the node's data, and the selected files of the configuration.
    fn new(configured: &LoadedConfig, selects: impl Fn(&NamedFile) -> bool) -> Self {
        let settings = &configured.compiled.settings;
        let database =
            if let StoreEngine::Sqlite(path) = &settings.store.engine { Some(path) } else { None };
        let data =
            [&settings.cluster.directory, &settings.cluster.anchor].into_iter().chain(database);
        let named = configured.compiled.files.iter().filter(|file| selects(file));
        let written = data.chain(named.map(|file| &file.path));
        let state = [SavedRevision::path(&configured.state), admin_socket(&configured.state)];
        let region_file = configured.source.as_ref().map(|source| source.path.clone());
        let paths = written
            .map(|path| resolve(&configured.directory, path))
            .chain(state)
            .chain(region_file);
        // SQLite's journal or a replacement in progress is as sensitive as the file itself.
        let with_neighbours = paths.flat_map(|path| {
            let path = real_path(&path);
            BESIDE.map(|end| {
                let mut name = path.clone().into_os_string();
                name.push(end);
                PathBuf::from(name)
            })
        });
        Self(with_neighbours.collect())
    }

    /// Returns whether a path leads to one of the files, or into one of the directories. It need not
    /// exist.
    #[must_use]
    pub fn contains(&self, path: &Path) -> bool {
        let path = real_path(path);
        self.0.iter().any(|reserved| path.starts_with(reserved))
    }
}

/// Returns the absolute path with all symbolic links resolved, as far as it exists.
#[must_use]
pub fn real_path(path: &Path) -> PathBuf {
    // The directory of `region.toml` is the empty path, which `absolute` refuses.
    let path = Path::new(".").join(path);
    let mut real = PathBuf::new();
    for component in std::path::absolute(&path).unwrap_or(path).components() {
        if component == Component::ParentDir {
            real.pop();
        } else {
            real.push(component);
            // Each component is resolved before a following `..`, so that a symbolic link cannot
            // hide a reserved file.
            real = real.canonicalize().unwrap_or(real);
        }
    }
    real
}

/// Returns each key of a revision that names a file of the machine, with its value.
#[must_use]
pub fn reserved_names(configured: &LoadedConfig) -> Vec<(&'static str, String)> {
    let path = |name: &str| resolve(&configured.directory, name);
    let is_private =
        |file: &NamedFile| file.is_secret() || file.content == FileContent::BearerToken;
    let private =
        ReservedFiles::new(configured, |file| file.part == ConfigPart::Machine && is_private(file));
    let unwritable = ReservedFiles::unwritable(configured);
    let mut found: Vec<(&'static str, String)> = Vec::new();

    let named =
        || configured.compiled.files.iter().filter(|file| file.part == ConfigPart::Revision);
    let read = named().filter(|file| private.contains(&path(&file.path)));
    found.extend(read.map(|file| (file.key, file.path.clone())));
    // One CA file may serve the machine and a provider. With the same text, an export writes nothing.
    let of_machine =
        ReservedFiles::new(configured, |file| file.part == ConfigPart::Machine || is_private(file));
    for (name, text) in &configured.content.files {
        let differs = || !read_text(&path(name)).is_ok_and(|present| present == *text);
        if private.contains(&path(name)) || of_machine.contains(&path(name)) && differs() {
            let key = named().find(|file| file.path == *name).map_or("file", |file| file.key);
            found.push((key, name.clone()));
        }
    }

    let audit = &configured.compiled.settings.audit;
    let streams = audit.streams.iter().filter_map(|stream| match &stream.to {
        StreamTarget::File(name) => Some(name),
        StreamTarget::StandardOutput => None,
    });
    let archives = audit.archives.iter().filter_map(|archive| match &archive.to {
        ArchiveTarget::Folder(name) => Some(name),
        ArchiveTarget::Bucket(_) => None,
    });
    for name in streams.chain(archives) {
        let target = real_path(&path(name));
        let mut public = configured.content.files.keys();
        if unwritable.contains(&target) || public.any(|file| real_path(&path(file)) == target) {
            found.push(("to", format!("file:{name}")));
        }
    }

    found.sort();
    found.dedup();
    found
}
