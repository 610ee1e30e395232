//! A node's compiled configuration, and the locations of the files and the database that it names.

use std::{
    io,
    path::{Path, PathBuf},
};

use exequatur_core::region::RegionId;
use exequatur_ledger::membership::NodeId;
use exequatur_policy::config::{CompiledConfig, FederationSettings, NodeSettings, StoreEngine};
use exequatur_store::{Binding, Location, LogId, LoginFiles};

/// The maximum size of a region file, and of a file that it names.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// A configuration with the directories of its files, which its relative paths refer to.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The compiled configuration files.
    pub compiled: CompiledConfig,
    /// The directory of the region file.
    pub directory: PathBuf,
    /// The directory of the federation file.
    pub federation_directory: PathBuf,
    /// The text of the region file.
    pub region_text: String,
    /// The text of the federation file.
    pub federation_text: String,
    /// A policy that waits until the regions agree on it.
    pub next: Option<NextPolicy>,
    /// The region file, which the node reads again while it runs. Without it, the node has only the
    /// installed version of the rules.
    pub rules: Option<RulesFile>,
}

/// A policy that waits until the regions agree on it.
#[derive(Clone, Debug)]
pub struct NextPolicy {
    /// The federation settings in the file.
    pub settings: FederationSettings,
    /// The text of the file.
    pub text: String,
    /// True if operators of this region have accepted the policy. The node then activates it as
    /// soon as all regions have staged it.
    pub is_accepted: bool,
}

/// The region file that a node was started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulesFile {
    /// The path of the file.
    pub path: PathBuf,
    /// True if `/readyz` reports that the file differs from the rules that the node applies.
    pub reports_drift: bool,
}

impl RulesFile {
    /// Returns the path of the next version: `region.next.toml` for `region.toml`.
    #[must_use]
    pub fn next(&self) -> PathBuf {
        self.path.with_extension("next.toml")
    }
}

/// Returns a path of the configuration, resolved against the directory of the region file.
#[must_use]
pub fn resolve(directory: &Path, path: &str) -> PathBuf {
    directory.join(path)
}

/// Returns the location of the region's database.
#[must_use]
pub fn location(settings: &NodeSettings, directory: &Path) -> Location {
    match &settings.store.engine {
        StoreEngine::Sqlite(path) => Location::Sqlite { path: resolve(directory, path) },
        StoreEngine::Postgres(url) => Location::Postgres {
            url: url.clone(),
            files: LoginFiles {
                user: settings.store.user_file.as_ref().map(|f| resolve(directory, f)),
                password: settings.store.password_file.as_ref().map(|f| resolve(directory, f)),
            },
        },
    }
}

/// Selects a node's log in the database. A node's first log has the node's number.
#[must_use]
pub fn log_binding(region: &RegionId, node: NodeId) -> Binding {
    Binding::for_node(region.clone(), LogId(node.bits()))
}

/// Reads a configuration file, or a file that one names.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let found = std::fs::metadata(path)?;
    // A device or a pipe may have no end.
    if !found.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    if found.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("larger than {FILE_BYTES_MAX} bytes")));
    }
    std::fs::read(path)
}

/// Reads a file that a region file names, for the compilation of the region file. `directory` is
/// that of the region file.
pub fn read_named_file(directory: &Path, path: &str) -> Result<Vec<u8>, String> {
    read_file(&resolve(directory, path)).map_err(|e| e.to_string())
}
