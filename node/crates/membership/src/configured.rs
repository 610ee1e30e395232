//! A node's compiled configuration, and the locations of the files and the database that it names.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use exequatur_core::{region::RegionId, user_text};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::user_file::UserFile;
use exequatur_policy::{
    config::{
        CompiledConfig, ConfigPart, Diagnostic, FILE_BYTES_MAX, FileContent, NamedFile,
        NodeSettings, RevisionLines, Severity, SourceFile, StoreEngine, address_fault,
        compile_in_force, is_team_file, with_machine_settings,
    },
    federation::FederationDocument,
    revision::RevisionContent,
};
use exequatur_store::{Binding, Location, LogId, LoginFiles};
use tokio::sync::Notify;

use crate::{Folders, place_installed};

/// The name of the socket for operators, in the state directory.
const ADMIN_SOCKET: &str = "admin.sock";

/// A configuration with the directories of its files, which its relative paths refer to.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The compiled configuration files.
    pub compiled: CompiledConfig,
    /// The directory of the region file.
    pub directory: PathBuf,
    /// The folders of the files that the revision names, and does not contain.
    pub folders: Folders,
    /// The state directory, which has the socket for operators and a copy of the revision in force.
    pub state: PathBuf,
    /// The text of the region file, and the public files that it names.
    pub content: RevisionContent,
    /// The region file of a node that follows its region's revisions. A node that is part of another
    /// program has none, and serves this configuration for as long as it runs.
    pub source: Option<RegionSource>,
}

/// The region file that a node was started with.
#[derive(Clone, Debug, Default)]
pub struct RegionSource {
    /// The path of the file.
    pub path: PathBuf,
    /// True if the node applies the file when it changes.
    pub is_watched: bool,
    /// Makes the node apply the file once, as if it were watched.
    pub reload: Arc<Notify>,
}

/// The contents of a region file, and what it is compiled with.
#[derive(Clone, Debug)]
pub struct Sources {
    /// The region file.
    pub region: SourceFile,
    /// The federation document, or `None` if the region has none yet.
    pub federation: Option<FederationDocument>,
    /// The directory of the region file, which its relative paths refer to.
    pub directory: PathBuf,
    /// The state directory.
    pub state: PathBuf,
    /// The public files that the region file names, or `None` to read them from `directory`. With them,
    /// the compilation opens no file.
    pub files: Option<BTreeMap<String, String>>,
}

impl Sources {
    /// Compiles the file. The result contains any warnings, and the conflicts with other regions' entries
    /// in the document, which a caller that judges a change must refuse.
    ///
    /// # Errors
    /// Returns every finding if at least one of them is an error.
    pub fn compile(self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        let named = RefCell::new(BTreeMap::new());
        let read = |path: &str| {
            let text = self.named_file(path)?;
            named.borrow_mut().insert(path.to_owned(), text.clone());
            Ok(text.into_bytes())
        };
        let mut compiled = compile_in_force(&self.region, self.federation.as_ref(), &read)?;
        #[cfg(debug_assertions)]
        crate::mutants::overlook_breaches(&mut compiled, &self.region, |region| {
            compile_in_force(region, self.federation.as_ref(), &read).ok()
        });
        place_installed(&mut compiled.settings.cluster, &self.directory);
        let folders = Folders::new(&compiled.settings.folders, &self.directory);
        compiled.fingerprint_authorities(|file| {
            let is_carried = file.key == "ca_file" && file.content == FileContent::Authorities;
            // A revision has no secrets, so it does not carry a file with a private key.
            let is_public =
                |text: &String| text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY");
            if is_carried {
                self.named_file(&file.path).ok().filter(is_public)?;
                return read(&file.path).ok();
            }
            // A revision may be compiled on a laptop, whose files are not those that it means.
            let path = self.files.is_none().then(|| folders.path(file, &self.directory))?;
            let bytes = read_file(&path).ok()?;
            Some(user_text::decode(&bytes).map_or(bytes, String::into_bytes))
        });
        let path = PathBuf::from(self.region.name);
        Ok(LoadedConfig {
            compiled,
            directory: self.directory,
            folders,
            state: self.state,
            content: RevisionContent { region: self.region.text, files: named.into_inner() },
            source: Some(RegionSource { path, ..RegionSource::default() }),
        })
    }

    fn named_file(&self, path: &str) -> Result<String, String> {
        match &self.files {
            Some(files) => files.get(path).cloned().ok_or_else(|| "the revision lacks it".into()),
            None => read_public_file(&self.directory, path).map_err(|error| error.to_string()),
        }
    }
}

impl LoadedConfig {
    /// Returns what was compiled, to compile it again with a change.
    #[must_use]
    pub fn sources(&self) -> Sources {
        Sources {
            region: SourceFile {
                name: "region.toml".to_owned(),
                text: self.content.region.clone(),
            },
            federation: Some(self.compiled.federation.clone()),
            directory: self.directory.clone(),
            state: self.state.clone(),
            files: Some(self.content.files.clone()),
        }
    }

    /// Returns the configuration of a revision on this machine: its content with the machine
    /// settings and the federation of this configuration.
    ///
    /// # Errors
    /// Returns the first error, as one line.
    pub fn with_revision(&self, content: &RevisionContent) -> Result<Self, String> {
        let mut sources = Sources { files: Some(content.files.clone()), ..self.sources() };
        sources.region.text = with_machine_settings(&content.region, &self.content.region)
            .map_err(|error| error.to_string())?;
        let lines = RevisionLines::new(&content.region, &sources.region.text);
        let name = sources.region.name.clone();
        let mut merged = sources.compile().map_err(|mut findings| {
            for finding in findings.iter_mut().filter(|finding| finding.file == name) {
                finding.line = lines.find(finding.line);
            }
            first_error(&findings)
        })?;
        merged.compiled.renumber(&name, &lines);
        let ours = &self.compiled.policy.region;
        let theirs = &merged.compiled.policy.region;
        if ours != theirs {
            return Err(format!("the files are for the region `{theirs}`, but this is `{ours}`"));
        }
        Ok(Self { source: self.source.clone(), ..merged })
    }

    /// Returns this configuration with another document, from which [`Self::with_revision`] compiles.
    #[must_use]
    pub fn with_document(&self, document: &FederationDocument) -> Self {
        let mut changed = self.clone();
        changed.compiled.federation = document.clone();
        changed
    }

    /// Compiles the same files with another document, or with none.
    ///
    /// # Errors
    /// Returns the first error, as one line.
    pub fn recompile(&self, federation: Option<FederationDocument>) -> Result<Self, String> {
        let compiled = Sources { federation, ..self.sources() }
            .compile()
            .map_err(|errors| first_error(&errors))?;
        Ok(Self { source: self.source.clone(), ..compiled })
    }

    /// Checks that a change of the file or of the document has caused no conflict between the two.
    ///
    /// # Errors
    /// Returns the first conflict that `earlier` does not have, as one line.
    pub fn refuse_new_conflicts(&self, earlier: &Self) -> Result<(), String> {
        let added = self.compiled.new_conflicts(&earlier.compiled);
        if added.is_empty() { Ok(()) } else { Err(first_error(&added)) }
    }

    /// Returns the node's directory.
    #[must_use]
    pub fn node_directory(&self) -> PathBuf {
        resolve(&self.directory, &self.compiled.settings.cluster.directory)
    }

    /// Returns the path on this machine of a file that the configuration names.
    #[must_use]
    pub fn path(&self, file: &NamedFile) -> PathBuf {
        self.folders.path(file, &self.directory)
    }

    /// Returns a `ca_file` of the revision whose certificates the revision lacks. A node never looks for
    /// them on its disk, because another party has chosen the path.
    #[must_use]
    pub fn missing_authorities(&self) -> Option<&NamedFile> {
        self.compiled.files.iter().find(|file| {
            file.part != ConfigPart::Machine
                && file.content == FileContent::Authorities
                && !self.content.files.contains_key(&file.path)
        })
    }
}

/// Returns the first error of a compilation as one line, without a quotation from the file.
#[must_use]
pub fn first_error(findings: &[Diagnostic]) -> String {
    let first = findings.iter().find(|finding| finding.severity == Severity::Error);
    first.map_or_else(String::new, |Diagnostic { file, line, message, hint, .. }| {
        let hint = hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
        format!("{file}, line {line}: {message}{hint}")
    })
}

/// Returns the host and port in the environment that override `cluster.address`.
///
/// # Errors
/// The value is not an address. The text says why.
pub fn address_in_environment() -> Result<Option<String>, String> {
    const NAME: &str = "EXEQUATUR_CLUSTER_ADDRESS";
    let Some(value) = std::env::var_os(NAME).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let value = value.to_string_lossy();
    match address_fault(&value) {
        None => Ok(Some(value.into_owned())),
        Some(fault) => {
            Err(format!("{NAME} is `{value}`, and {fault}: write, for example, eu1.example:8445"))
        }
    }
}

/// Returns the path of the socket for operators in a state directory.
#[must_use]
pub fn admin_socket(state: &Path) -> PathBuf {
    state.join(ADMIN_SOCKET)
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
    Ok(UserFile::open_regular(path)?.bytes(FILE_BYTES_MAX)?.to_vec())
}

/// Reads what a revision has under a path, for a region file in `directory`: the text of a public file, or for
/// a path that ends with `/`, the names of the teams' files in that folder, sorted and one a line.
pub fn read_public_file(directory: &Path, path: &str) -> io::Result<String> {
    if !path.ends_with('/') {
        return read_text(&resolve(directory, path));
    }
    let mut names = BTreeSet::new();
    for entry in std::fs::read_dir(resolve(directory, path))? {
        // The type of the entry is not asked for: a link that leads nowhere must fail when it is read. The
        // compilation refuses each name that the escapes have changed.
        names.insert(entry?.file_name().to_string_lossy().escape_debug().to_string());
    }
    Ok(names.into_iter().filter(|name| is_team_file(name)).map(|name| name + "\n").collect())
}

/// Does the same as [`read_file`], and decodes the text.
pub fn read_text(path: &Path) -> io::Result<String> {
    UserFile::open_regular(path)?.text(FILE_BYTES_MAX)
}
