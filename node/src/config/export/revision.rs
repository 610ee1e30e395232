//! `exequatur config export revision`: writes a revision to this machine's files.
//!
//! Another operator may have chosen the paths in the revision, and this command may run as root. So it
//! creates files only below the region file's directory, and replaces only those that the machine's own
//! region file names as public files.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write as _},
    path::{Component, Path, PathBuf},
};

use clap::Args;
use exequatur_admin_api::model::{Plan, ShownRevision};
use exequatur_control::SavedRevision;
use exequatur_membership::{
    Folders, LoadedConfig, Sources, admin_socket, read_public_file, real_path, resolve,
};
use exequatur_policy::config::{SourceFile, with_machine_settings};
use exequatur_server::admin::revisions::GetRevision;
use serde_json::json;

use crate::{
    CliError, Exit, Output,
    connection::Connection,
    files::{compile, install, parent},
    init::lock,
    plan::{compile_for_node, source},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The region file keeps its machine settings. Changes that were never applied are lost.

Other files are created below the directory of the region file, or replaced if the present region file
names them as keys of clients, conditions, authorities or files of teams. If the revision names any
other existing file, or one of the machine settings, nothing is written. The same applies if the teams'
folder has a file that the revision lacks, because the command deletes none.")]
pub(super) struct Revision {
    /// The number of the revision. The default is the one in force.
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

impl Revision {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let shown: ShownRevision = self.connection.send(&GetRevision { number: self.revision })?;
        let ShownRevision { revision, content, .. } = shown;
        let config = &self.connection.files().config;
        let _lock = config.exists().then(|| lock(config)).transpose()?;
        // A broken file gets the machine settings with which the node runs.
        let own = self.connection.files().load().ok();
        let merged = own
            .as_ref()
            .and_then(|own| with_machine_settings(&content.region, &own.content.region).ok());
        let region = SourceFile {
            name: config.display().to_string(),
            text: merged.unwrap_or(content.region),
        };
        // The result has only the files that the revision names, whatever else came with it.
        let sources = self.connection.files().sources(region, None);
        let next = compile(Sources { files: Some(content.files), ..sources })?;
        let written = write_revision(config, &next, own.as_ref())?;
        // The node learns that the files match, also if they are edited at once.
        let configured = compile_for_node(&self.connection)?;
        let _: Plan = self.connection.plan(source(&self.connection, &configured))?;
        output.result(&json!({ "revision": revision, "written": written }), |out| {
            writeln!(out, "wrote revision {revision} to `{}`", written.join("`, `"))
        })
    }
}

/// Writes the public files of `next`, and then its region file to `config`. Returns their paths. `own` is the
/// machine's present configuration, if it compiles.
pub(crate) fn write_revision(
    config: &Path,
    next: &LoadedConfig,
    own: Option<&LoadedConfig>,
) -> Result<Vec<String>, CliError> {
    let named = own.iter().flat_map(|own| own.content.files.keys());
    let public: BTreeSet<PathBuf> =
        named.map(|file| real_path(&resolve(&next.directory, file))).collect();
    let refusal = |name: &str, obstacle: &str| {
        let text = format_args!("nothing was written, because {name:?} {obstacle}");
        CliError::new(Exit::Local, text)
    };
    let mut folders = Vec::new();
    let mut files = Vec::new();
    for (name, text) in &next.content.files {
        let is_folder = name.ends_with('/');
        match read_public_file(&next.directory, name) {
            Ok(present) if present == *text => continue,
            // Another region may include the folder too, so its further files are not for this one to delete.
            Ok(present) if is_folder => {
                let listed: BTreeSet<&str> = text.lines().collect();
                let Some(extra) = present.lines().find(|file| !listed.contains(file)) else {
                    continue;
                };
                let obstacle = "is a team's file that the revision lacks, and the next apply would add it: \
                                move it away, and repeat the command";
                return Err(refusal(&format!("{name}{extra}"), obstacle));
            }
            Ok(_) | Err(_) => {}
        }
        if let Some(obstacle) = obstacle(name, next, own, &public) {
            return Err(refusal(name, obstacle));
        }
        let path = resolve(&next.directory, name);
        if is_folder {
            folders.push(path);
        } else {
            files.push((path, text));
        }
    }
    for path in &folders {
        fs::create_dir_all(path).map_err(|error| CliError::unwritten(path, error))?;
    }
    // The region file is written last, so that it never names a file that is not there yet.
    files.push((config.to_owned(), &next.content.region));
    for (path, text) in &files {
        write(path, text).map_err(|error| CliError::unwritten(path, error))?;
    }
    Ok(files.iter().map(|(path, _)| path.display().to_string()).collect())
}

/// Returns why a file of the revision must not be written, with the next step. `own` is the machine's
/// present configuration, if it compiles, and `public` has the real paths of its public files.
fn obstacle(
    name: &str,
    next: &LoadedConfig,
    own: Option<&LoadedConfig>,
    public: &BTreeSet<PathBuf>,
) -> Option<&'static str> {
    let directory = &next.directory;
    let path = real_path(&resolve(directory, name));
    if own.into_iter().chain([next]).any(|machine| belongs_to(machine, &path)) {
        return Some(
            "is a secret, a setting or data of this machine: apply a revision that names another file",
        );
    }
    let is_public = public.contains(&path);
    // Hidden files, such as `.profile` or `.ssh/authorized_keys`, have a meaning for other programs.
    let is_plain = |component: Component<'_>| match component {
        Component::Normal(part) => is_public || !part.as_encoded_bytes().starts_with(b"."),
        Component::CurDir => true,
        Component::ParentDir | Component::Prefix(_) | Component::RootDir => false,
    };
    // The machine's operator may have linked a file of the configuration to another place.
    let is_inside = is_public || path.starts_with(real_path(directory));
    if !is_inside || !Path::new(name).components().all(is_plain) {
        return Some(
            "differs, and is hidden or outside the directory of the region file: take it from \
             `exequatur config show --output json`",
        );
    }
    (!is_public && path.symlink_metadata().is_ok()).then_some(
        "has another content, and the present region file does not name it as a public file. If \
         nothing else needs it, move it away and repeat the command",
    )
}

/// Returns whether the machine settings give a real path another use. It need not exist: a new file can be
/// as harmful, for example as the journal of a database.
fn belongs_to(machine: &LoadedConfig, path: &Path) -> bool {
    let Folders { secrets, streams, archives } = &machine.folders;
    let folders = [secrets, streams, archives, &machine.node_directory(), &machine.state]
        .map(|folder| real_path(folder));
    // The state directory may be that of the region file, where public files belong.
    let home = real_path(&machine.directory);
    let is_in_folder = |folder: &PathBuf| path.starts_with(folder) && !home.starts_with(folder);
    let is_named_after = |file: &PathBuf| {
        let file = real_path(file);
        let rest =
            path.as_os_str().as_encoded_bytes().strip_prefix(file.as_os_str().as_encoded_bytes());
        rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'-' | b'.')))
    };
    let mut files = machine.machine_files();
    files.extend([SavedRevision::path(&machine.state), admin_socket(&machine.state)]);
    folders.iter().any(is_in_folder) || files.iter().any(is_named_after)
}

/// Replaces a file, or creates it without following a symbolic link that leads nowhere.
fn write(path: &Path, text: &str) -> io::Result<()> {
    if path.exists() {
        return install(path, text);
    }
    fs::create_dir_all(parent(path))?;
    File::create_new(path)?.write_all(text.as_bytes())
}
