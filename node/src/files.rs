//! The region file, which most commands need, and the federation document that it is compiled with.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::{
        fs::{MetadataExt as _, chown},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    sync::Once,
};

use clap::Args;
use exequatur_control::{
    SavedRevision,
    setup::{check_file_access, check_owner},
};
use exequatur_membership::{
    LoadedConfig, RehearsalError, SavedDocumentError, address_in_environment, admin_socket,
    check_rehearsal, place_installed, read_text, resolve, saved_document,
};
use exequatur_platform::{installation, private_file::PrivateFileError};
use exequatur_policy::{
    config::{Diagnostic, Severity, SourceFile, cluster_settings},
    federation::FederationDocument,
};

use super::{CliError, Exit, operator::warn, output::count_with_noun};

pub use exequatur_membership::Sources;

/// The region file in the current directory, which commands prefer.
pub(super) const HERE: &str = "region.toml";
/// The region file of a machine.
pub(super) const INSTALLED: &str = "/etc/exequatur/region.toml";

/// The state directory next to any other region file.
const STATE: &str = "state";

/// Arguments that select the configuration files.
#[derive(Clone, Debug, Args)]
pub struct Files {
    /// The region file. If the current directory has a `region.toml`, that is the default.
    #[arg(long, value_name = "FILE", default_value_os_t = default_config())]
    pub config: PathBuf,
    /// The node's state directory, with its socket. The default is `state` next to `region.toml`,
    /// `NAME.state` next to `NAME.toml`, and /var/lib/exequatur for a file in /etc/exequatur.
    #[arg(long, value_name = "DIRECTORY")]
    pub state: Option<PathBuf>,
}

/// The same for commands that only check files, and need no node.
#[derive(Clone, Debug, Args)]
pub struct CheckedFiles {
    /// The region's files.
    #[command(flatten)]
    pub files: Files,
    /// The output of `exequatur config show --federation`. The default is the copy of the node on this
    /// machine. Without either, the names of other regions are not checked.
    #[arg(long, value_name = "FILE")]
    pub federation: Option<PathBuf>,
}

impl CheckedFiles {
    /// Reads the region file and the federation document.
    pub fn read(&self) -> Result<Sources, CliError> {
        let Some(path) = &self.federation else { return self.files.read() };
        let document = FederationDocument::parse(&read(path)?.text).map_err(|error| {
            let way_out = "write it with `exequatur config show --federation`";
            CliError::new(
                Exit::Local,
                format_args!("`{}` cannot be used: {error}\n{way_out}", path.display()),
            )
        })?;
        Ok(self.files.sources(read(&self.files.config)?, Some(document)))
    }

    /// Reads and compiles them.
    pub fn load(&self) -> Result<LoadedConfig, CliError> {
        compile(self.read()?)
    }
}

impl Files {
    /// Selects a region file, with the defaults for the rest.
    #[must_use]
    pub const fn new(config: PathBuf) -> Self {
        Self { config, state: None }
    }

    /// Reads the region file, and the node's copy of the federation document if there is one.
    pub fn read(&self) -> Result<Sources, CliError> {
        self.with_saved_document(read(&self.config)?)
    }

    fn with_saved_document(&self, region: SourceFile) -> Result<Sources, CliError> {
        let folder = parent(&self.config);
        let directory = cluster_settings(&region).map(|mut cluster| {
            place_installed(&mut cluster, &folder);
            resolve(&folder, &cluster.directory)
        });
        let document = match directory.as_deref().map(saved_document).transpose() {
            // A command that needs the node's directory reports its owner.
            Err(SavedDocumentError::Unread(PrivateFileError::Denied { .. })) => None,
            found => found?.flatten(),
        };
        Ok(self.sources(region, document))
    }

    /// Returns a text and a document in the place of the files.
    #[must_use]
    pub fn sources(&self, region: SourceFile, federation: Option<FederationDocument>) -> Sources {
        Sources {
            region,
            federation,
            directory: parent(&self.config),
            state: self.state_directory(),
            files: None,
        }
    }

    /// Reads and compiles the files. The result contains any warnings.
    ///
    /// # Errors
    /// Returns every finding if at least one of them is an error.
    pub fn load(&self) -> Result<LoadedConfig, CliError> {
        compile(self.read()?)
    }

    /// Returns the configuration for a command that opens this machine's key store or database: the
    /// machine settings of the file, and while the node runs, the rules of the revision in force.
    ///
    /// The rules come from the node's copy, because such a command must work while the node is busy or
    /// has no database.
    ///
    /// # Errors
    /// Also fails if this process [must not open them](check_storage_use).
    pub(super) fn load_or_copy(&self) -> Result<LoadedConfig, CliError> {
        let configured = self.read_settings()?;
        check_storage_use(&configured)?;
        Ok(configured)
    }

    /// Returns the same for a command that opens nothing of the node.
    pub(super) fn read_settings(&self) -> Result<LoadedConfig, CliError> {
        static WARNED: Once = Once::new();
        let configured = self.read_file_or_copy()?;
        // A node has no copy before it has loaded its first revision, which is the file.
        let state = self.state_directory();
        if !self.has_running_node() || !SavedRevision::path(&state).exists() {
            return Ok(configured);
        }
        let saved = SavedRevision::read(&state).ok_or_else(|| "its copy cannot be read".to_owned());
        Ok(saved.and_then(|saved| configured.with_revision(&saved.content)).unwrap_or_else(
            |cause| {
                WARNED.call_once(|| {
                    warn(&format!(
                        "this command uses the region file, and not the revision in force: {cause}"
                    ));
                });
                configured
            },
        ))
    }

    /// Loads the files like [`Self::load`], for a command that must work with broken files too. It
    /// then warns, and uses the machine's copy of the revision in force.
    ///
    /// # Errors
    /// Also fails if this process [must not open the node's storage](check_storage_use).
    pub(super) fn load_file_or_copy(&self) -> Result<LoadedConfig, CliError> {
        let configured = self.read_file_or_copy()?;
        check_storage_use(&configured)?;
        Ok(configured)
    }

    fn read_file_or_copy(&self) -> Result<LoadedConfig, CliError> {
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
    /// region file. Returns the error of the files with it.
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
        let with_files = |sources| load(Sources { files: Some(saved.content.files), ..sources });
        match self.with_saved_document(region).and_then(with_files) {
            Ok(configured) => Ok((configured, Some(fault))),
            Err(_) => Err(fault),
        }
    }

    /// Returns whether a node listens in the state directory.
    pub(super) fn has_running_node(&self) -> bool {
        UnixStream::connect(admin_socket(&self.state_directory())).is_ok()
    }

    /// Returns the state directory. No file is read for that.
    #[must_use]
    pub fn state_directory(&self) -> PathBuf {
        match &self.state {
            Some(state) => state.clone(),
            None if installation::is_configuration(&parent(&self.config)) => {
                installation::STATE.into()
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
    address_in_environment().map_err(|fault| CliError::new(Exit::Local, fault))?;
    sources.compile().map_err(|findings| CliError::new(Exit::Local, format_findings(&findings)))
}

/// Fails with these errors of files that compile, if there are any.
pub(super) fn refuse(errors: &[Diagnostic]) -> Result<(), CliError> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(CliError::new(Exit::Local, format_findings(errors)))
}

/// Compiles the files for a node.
///
/// # Errors
/// Returns every finding if at least one of them is an error. Also fails if files of the node
/// belong to another user.
pub fn compile_own(sources: Sources) -> Result<LoadedConfig, CliError> {
    let configured = compile(sources)?;
    check_file_access(&configured)?;
    Ok(configured)
}

/// Checks that a command may open this machine's key store, database and directories.
///
/// # Errors
/// It would leave files that the node cannot use, or it would let the copy of a rehearsal reach
/// another machine.
pub(super) fn check_storage_use(configured: &LoadedConfig) -> Result<(), CliError> {
    check_owner(configured)?;
    match check_rehearsal(configured) {
        // A command that needs the node's directories reports their owner.
        Err(RehearsalError::Unread { source, .. })
            if source.kind() == io::ErrorKind::PermissionDenied =>
        {
            Ok(())
        }
        checked => Ok(checked.map(drop)?),
    }
}

/// Refuses a command on the copy of a rehearsal. `why` completes the sentence of the error.
pub(super) fn refuse_rehearsal(configured: &LoadedConfig, why: &str) -> Result<(), CliError> {
    if !check_rehearsal(configured)? {
        return Ok(());
    }
    let text = format_args!(
        "this machine has the copy of a rehearsal, and {why}: run the command in the real region"
    );
    Err(CliError::new(Exit::Refused, text))
}

pub(super) fn default_config() -> PathBuf {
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
    if read_text(path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    // The rename must replace the target of a symbolic link, and not the link.
    let Ok(path) = path.canonicalize() else { return fs::write(path, text) };
    let old = fs::metadata(&path)?;
    if old.permissions().readonly() {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file is read-only"));
    }
    // The temporary name must not be that of an existing file, which would be lost.
    let new = path.with_added_extension(format!("{}.new", std::process::id()));
    let replaced = File::create_new(&new)?
        .write_all(text.as_bytes())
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
    if error.kind() != io::ErrorKind::NotFound {
        return CliError::unread(path, error);
    }
    let here = if path == Path::new(INSTALLED) {
        "this directory has no `region.toml` either: "
    } else {
        ""
    };
    let way_out =
        format_args!("{here}name it with --config, or write one with `exequatur config new`");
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
