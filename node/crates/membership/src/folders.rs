//! The folders in which a machine has the files that a revision names.
//!
//! A revision can use every file in them. So they are safe only while they contain nothing of the machine
//! itself, which their defaults ensure, and [`LoadedConfig::check_folders_apart`] checks.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

use exequatur_core::database_url::DatabaseUrl;
use exequatur_platform::installation::is_configuration;
use exequatur_policy::config::{
    ArchiveTarget, ConfigPart, FolderSettings, NamedFile, StoreEngine, StreamTarget,
};

use crate::{LoadedConfig, resolve};

/// The folders of `[folders]` on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    /// The folder of secrets and JWK sets.
    pub secrets: PathBuf,
    /// The folder of the files of audit streams.
    pub streams: PathBuf,
    /// The folder that contains the folders of archives.
    pub archives: PathBuf,
}

/// A folder of `[folders]` that contains something which no revision may reach.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{}` of `folders.{key}` gives access to `{}`, so a revision could use that too: move that file, \
     remove the link, or choose a folder that has nothing else",
    entrance.display(),
    found.display()
)]
pub struct SharedFolder {
    /// The last part of the folder's key.
    pub key: &'static str,
    /// The folder, or an entry of it that the revision names.
    entrance: PathBuf,
    found: PathBuf,
}

impl Folders {
    /// Returns the folders for a region file in `directory`.
    #[must_use]
    pub fn new(settings: &FolderSettings, directory: &Path) -> Self {
        // The installed service cannot write next to its region file.
        let (streams, archives) = if is_configuration(directory) {
            ("/var/log/exequatur", "/var/lib/exequatur-archive")
        } else {
            ("streams", "archives")
        };
        Self {
            secrets: resolve(directory, settings.secrets.as_deref().unwrap_or("secrets")),
            streams: resolve(directory, settings.streams.as_deref().unwrap_or(streams)),
            archives: resolve(directory, settings.archives.as_deref().unwrap_or(archives)),
        }
    }

    /// Returns the path of a file that a region file in `directory` names.
    pub(crate) fn path(&self, file: &NamedFile, directory: &Path) -> PathBuf {
        resolve(if file.is_in_folder() { &self.secrets } else { directory }, &file.path)
    }
}

impl LoadedConfig {
    /// Returns the region file, and the files that its machine settings name.
    #[must_use]
    pub fn machine_files(&self) -> Vec<PathBuf> {
        let settings = &self.compiled.settings;
        let named = self.compiled.files.iter().filter(|file| file.part == ConfigPart::Machine);
        let mut names: Vec<String> = named.map(|file| file.path.clone()).collect();
        names.push(settings.cluster.rollback_guard.clone());
        match &settings.store.engine {
            StoreEngine::Sqlite(path) => names.push(path.clone()),
            StoreEngine::Postgres(url) => {
                // The compilation has refused a URL that cannot be parsed.
                if let Ok(url) = DatabaseUrl::parse(url, settings.store.user_file.is_some()) {
                    let files = ["sslcert", "sslkey", "sslrootcert"].map(|key| url.parameter(key));
                    names.extend(files.into_iter().flatten().map(str::to_owned));
                }
            }
        }
        let region_file = self.source.as_ref().map(|source| source.path.clone());
        names.iter().map(|name| resolve(&self.directory, name)).chain(region_file).collect()
    }

    /// Checks that no folder contains a secret, a setting or data of the node itself.
    ///
    /// A symbolic link in a folder may lead anywhere else: only the machine's operator can make one, and
    /// Kubernetes mounts every secret as one. The check follows the names that the revision uses, as the node
    /// will. It lists no folder, because a node can open the files of a folder that it may not list.
    ///
    /// # Errors
    /// Returns the first folder that does.
    pub fn check_folders_apart(&self) -> Result<(), SharedFolder> {
        let Folders { secrets, streams, archives } = &self.folders;
        let mut own = self.machine_files();
        // A relative name may be the label of a revision. The directory then stands for the region file.
        let label =
            self.source.as_ref().map(|source| &source.path).filter(|path| path.is_relative());
        own.retain(|file| Some(file) != label);
        own.extend([self.directory.clone(), self.state.clone(), self.node_directory()]);
        let node_directory = real_path(&self.node_directory());
        let state = real_path(&self.state);
        for (key, folder, names) in [
            ("secrets", secrets, self.secret_names()),
            ("streams", streams, self.stream_names()),
            ("archives", archives, self.archive_names()),
        ] {
            let entries = names.into_iter().map(|name| folder.join(name));
            for entrance in std::iter::once(folder.clone()).chain(entries) {
                // A link that leads nowhere yet has a target too: a stream would create it.
                let target = fs::read_link(&entrance).ok().zip(entrance.parent());
                let real =
                    real_path(&target.map_or_else(|| entrance.clone(), |(to, from)| from.join(to)));
                // If a machine setting names a link in the folder, a revision can name that link too.
                let is_inside = |path: &&PathBuf| {
                    let parent = path.parent().filter(|_| path.is_symlink());
                    let places = std::iter::once(path.as_path()).chain(parent);
                    places.map(real_path).any(|place| place.starts_with(&real))
                };
                let mut protected = own.iter().chain((key != "secrets").then_some(secrets));
                let found = protected.find(is_inside).map(|path| real_path(path));
                // The state directory may be that of the region file, and so contain the folders.
                let leads_to_state =
                    real.starts_with(&state) && !real_path(folder).starts_with(&state);
                let found = found
                    .or_else(|| real.starts_with(&node_directory).then(|| node_directory.clone()))
                    .or_else(|| leads_to_state.then(|| state.clone()));
                if let Some(found) = found {
                    return Err(SharedFolder { key, entrance, found });
                }
            }
        }
        Ok(())
    }

    fn secret_names(&self) -> Vec<&String> {
        let files = self.compiled.files.iter();
        files.filter(|file| file.is_in_folder()).map(|file| &file.path).collect()
    }

    fn stream_names(&self) -> Vec<&String> {
        let streams = self.compiled.settings.audit.streams.iter();
        let names = streams.filter_map(|stream| match &stream.to {
            StreamTarget::File(name) => Some(name),
            StreamTarget::StandardOutput => None,
        });
        names.collect()
    }

    fn archive_names(&self) -> Vec<&String> {
        let archives = self.compiled.settings.audit.archives.iter();
        let names = archives.filter_map(|archive| match &archive.to {
            ArchiveTarget::Folder(name) => Some(name),
            ArchiveTarget::Bucket(_) => None,
        });
        names.collect()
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
            // Each component is resolved before a following `..`, as the kernel does.
            real = real.canonicalize().unwrap_or(real);
        }
    }
    real
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_node_writes_where_its_service_may() {
        let Folders { secrets, streams, archives } =
            Folders::new(&FolderSettings::default(), Path::new("/etc/exequatur"));
        let expected =
            ["/etc/exequatur/secrets", "/var/log/exequatur", "/var/lib/exequatur-archive"];
        assert_eq!([secrets, streams, archives], expected.map(PathBuf::from));
    }
}
