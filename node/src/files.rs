//! The region file and the federation file, which most commands need.

use std::{
    fs, io,
    os::unix::{
        fs::{MetadataExt as _, chown},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    sync::Once,
};

use clap::Args;
pub use exequatur_membership::Sources;
use exequatur_membership::{
    LoadedConfig, NextPolicy, StoredPolicies, admin_socket, read_text, resolve,
};
use exequatur_policy::config::{Diagnostic, Severity, SourceFile, compile_federation};
use exequatur_server::node::{SavedRevision, check_file_access};

use super::{CliError, Exit, operator::warn, output::count_with_noun};

/// The region file in the current directory, which commands prefer.
pub(super) const HERE: &str = "region.toml";
/// The region file of a machine.
const INSTALLED: &str = "/etc/exequatur/region.toml";

/// The state directory of a machine.
const INSTALLED_STATE: &str = "/var/lib/exequatur";
/// The state directory next to any other region file.
const STATE: &str = "state";
/// The sentence for a `federation.toml` that [`install`] could not replace.
pub(super) const NOT_INSTALLED: &str = "federation.toml cannot be replaced here, so this node \
                                        applies its copy, `policy.toml` in `cluster.directory`";

/// Arguments that select the configuration files.
#[derive(Clone, Debug, Args)]
pub struct Files {
    /// The region file. If the current directory has a `region.toml`, that is the default.
    #[arg(long, value_name = "FILE", default_value_os_t = default_config())]
    pub config: PathBuf,
    /// The federation file. The default is `federation.toml` in the directory of the region file.
    #[arg(long, value_name = "FILE")]
    pub federation: Option<PathBuf>,
    /// The node's state directory, with its socket. The default is `state` next to `region.toml`,
    /// `NAME.state` next to `NAME.toml`, and /var/lib/exequatur for a file in /etc/exequatur.
    #[arg(long, value_name = "DIRECTORY")]
    pub state: Option<PathBuf>,
}

impl Files {
    /// Selects a region file, with the defaults for the rest.
    #[must_use]
    pub const fn new(config: PathBuf) -> Self {
        Self { config, federation: None, state: None }
    }

    /// Reads both files.
    pub fn read(&self) -> Result<Sources, CliError> {
        Ok(self.sources(read(&self.config)?, read(&self.federation_file())?))
    }

    /// Returns two texts in the place of the files.
    #[must_use]
    pub fn sources(&self, region: SourceFile, federation: SourceFile) -> Sources {
        let (directory, federation_directory) =
            (parent(&self.config), parent(&self.federation_file()));
        Sources {
            region,
            federation,
            directory,
            federation_directory,
            state: self.state_directory(),
            files: None,
        }
    }

    /// Reads and compiles both files. The result contains any warnings.
    ///
    /// # Errors
    /// Returns every finding if at least one of them is an error.
    pub fn load(&self) -> Result<LoadedConfig, CliError> {
        compile(self.read()?)
    }

    /// Does the same as [`Self::load`] for a command that must work with broken files too. It then
    /// warns, and uses the machine's copy of the revision in force.
    pub(super) fn load_or_copy(&self) -> Result<LoadedConfig, CliError> {
        static WARNED: Once = Once::new();
        let (configured, fault) = self.or_copy(compile)?;
        if fault.is_some() {
            let text = "the files cannot be used (see `exequatur config check`), so this command uses \
                        the node's last working configuration";
            WARNED.call_once(|| warn(text));
        }
        Ok(configured)
    }

    /// Loads the files with `load`. If that fails, loads the copy in the state directory in place of the
    /// region file, and then in place of both files. Returns the error of the files with it.
    pub(super) fn or_copy(
        &self,
        load: fn(Sources) -> Result<LoadedConfig, CliError>,
    ) -> Result<(LoadedConfig, Option<CliError>), CliError> {
        let fault = match self.read().and_then(load) {
            Ok(configured) => return Ok((configured, None)),
            Err(fault) => fault,
        };
        let Some(saved) = SavedRevision::read(&self.state_directory()) else { return Err(fault) };
        let region =
            SourceFile { name: self.config.display().to_string(), text: saved.region_file()? };
        let name = self.federation_file().display().to_string();
        let federations =
            [read(&self.federation_file()).ok(), Some(SourceFile { name, text: saved.federation })];
        let copy = federations.into_iter().flatten().find_map(|federation| {
            let files = Some(saved.content.files.clone());
            load(Sources { files, ..self.sources(region.clone(), federation) }).ok()
        });
        match copy {
            Some(configured) => Ok((configured, Some(fault))),
            None => Err(fault),
        }
    }

    /// Returns whether the federation file is the reason why [`Self::or_copy`] has used a copy.
    pub(super) fn is_federation_copy(&self, copy: &LoadedConfig) -> bool {
        let with_file = |federation| follow(Sources { federation, ..copy.sources() });
        read(&self.federation_file()).and_then(with_file).is_err()
    }

    /// Returns the path of the federation file.
    pub(super) fn federation_file(&self) -> PathBuf {
        self.federation.clone().unwrap_or_else(|| parent(&self.config).join("federation.toml"))
    }

    /// Returns whether a node listens in the state directory.
    pub(super) fn has_running_node(&self) -> bool {
        UnixStream::connect(admin_socket(&self.state_directory())).is_ok()
    }

    /// Returns the state directory. No file is read for that.
    #[must_use]
    pub fn state_directory(&self) -> PathBuf {
        let folder = std::path::absolute(&self.config).map(|config| parent(&config));
        match &self.state {
            Some(state) => state.clone(),
            None if folder.is_ok_and(|it| it == parent(Path::new(INSTALLED))) => {
                INSTALLED_STATE.into()
            }
            None if self.config.ends_with(HERE) => self.config.with_file_name(STATE),
            None => self.config.with_extension(STATE),
        }
    }
}

/// Compiles a region's files.
///
/// # Errors
/// Returns every finding if at least one of them is an error.
pub fn compile(sources: Sources) -> Result<LoadedConfig, CliError> {
    sources.compile().map_err(|findings| CliError::new(Exit::Local, format_findings(&findings)))
}

/// Compiles the files for a node. If the rules of the federation file differ from those that
/// the node last applied, the old rules stay in force until the regions activate the new ones.
/// A node without `listen.peer` applies the new rules at once. If the regions have changed the
/// rules since the file was written, the node applies its copy of the present ones.
///
/// # Errors
/// Returns every finding if at least one of them is an error. Also fails if files of the node
/// belong to another user, or if the federation file cannot be the next policy.
pub fn follow(mut sources: Sources) -> Result<LoadedConfig, CliError> {
    let wanted = compile(sources.clone())?;
    check_file_access(&wanted)?;
    let directory = &wanted.compiled.settings.cluster.directory;
    let kept = StoredPolicies::new(resolve(&wanted.directory, directory));
    let Some(in_force) = kept.in_force()? else { return Ok(wanted) };
    let policy = wanted.compiled.federation.policy;
    if let Ok(before) = compile_federation(&in_force) {
        let is_same = before.policy.digest == policy.digest;
        if wanted.compiled.settings.listen.peer.is_none() {
            // The region file may need the new rules, and no other node has to agree to them.
            if !is_same {
                kept.check(&sources.federation.name, policy, before.policy)?;
            }
            return Ok(wanted);
        }
        if is_same {
            // Certificate authorities are not part of the rules. The region file may need those
            // of the new file.
            return Ok(LoadedConfig { next: kept.accepted(policy.version)?, ..wanted });
        }
    }
    let file = std::mem::replace(&mut sources.federation, in_force).name;
    // The region file is valid with the new federation file, but may need something of it.
    let configured = compile(sources).map_err(|error| {
        let text = format_args!(
            "the region file needs the new `{file}`, which is not in force yet: restore the \
                 previous region file, and start the node. Install the new one once `exequatur \
                 status` shows the new version of the policy\n{error}"
        );
        CliError::new(Exit::Local, text)
    })?;
    let in_force = configured.compiled.federation.policy;
    let accepted = kept.accepted(in_force.version.max(policy.version))?;
    if policy.version < in_force.version {
        let copy = kept.in_force_path();
        tracing::warn!(
            "the regions have changed the policy since `{file}` was written: this node applies \
                 its copy, `{}`",
            copy.display()
        );
        return Ok(LoadedConfig { next: accepted, ..configured });
    }
    kept.check(&file, policy, in_force)?;
    let next = accepted.unwrap_or(NextPolicy {
        settings: wanted.compiled.federation,
        text: wanted.federation_text,
        is_accepted: false,
    });
    Ok(LoadedConfig { next: Some(next), ..configured })
}

fn default_config() -> PathBuf {
    let here = PathBuf::from(HERE);
    // The file of a node that runs here may have been deleted.
    let state = Path::new(STATE);
    if here.is_file() || admin_socket(state).exists() || SavedRevision::path(state).exists() {
        here
    } else {
        PathBuf::from(INSTALLED)
    }
}

/// Returns the directory that the relative paths in a file refer to.
#[must_use]
pub fn parent(path: &Path) -> PathBuf {
    path.parent().unwrap_or_else(|| Path::new("")).to_owned()
}

/// Replaces a configuration file at once, or creates it. It keeps its owner and its permissions.
pub(super) fn install(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    let Ok(path) = path.canonicalize() else { return fs::write(path, text) };
    let (old, new) = (fs::metadata(&path)?, path.with_added_extension("new"));
    if old.permissions().readonly() {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file is read-only"));
    }
    let replaced = fs::write(&new, text)
        .and_then(|()| chown(&new, Some(old.uid()), Some(old.gid())))
        .and_then(|()| fs::set_permissions(&new, old.permissions()))
        .and_then(|()| fs::rename(&new, path));
    if replaced.is_err() && new.exists() {
        fs::remove_file(&new)?;
    }
    replaced
}

/// Reads a configuration file.
pub fn read(path: &Path) -> Result<SourceFile, CliError> {
    let text = read_text(path).map_err(|error| unreadable(path, &error))?;
    Ok(SourceFile { name: path.display().to_string(), text })
}

/// Returns the error for a configuration file that cannot be read.
pub(super) fn unreadable(path: &Path, error: &io::Error) -> CliError {
    let way_out = "name it with --config or --federation, or write one with `exequatur config new`";
    let text = format_args!("`{}` cannot be read: {error}\n{way_out}", path.display());
    CliError::new(Exit::Local, text)
}

/// Formats all findings, with the number of errors.
pub(super) fn format_findings(findings: &[Diagnostic]) -> String {
    let errors = findings.iter().filter(|f| f.severity == Severity::Error).count();
    let mut text = format!("the configuration has {}\n", count_with_noun(errors, "error"));
    for finding in findings {
        text.push('\n');
        text.push_str(&finding.to_string());
    }
    text
}
