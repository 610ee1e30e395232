//! Changes the region's files for a command, and applies the change. The files keep their comments.

use std::{fs, path::PathBuf};

use exequatur_control::SavedRevision;
use exequatur_membership::{LoadedConfig, Sources, resolve};
use exequatur_operator::manage::{ApplyOutcome, ApplyRequest, Plan};
use exequatur_server::admin::revisions::ApplyRevision;

use crate::{
    CliError, Exit,
    connection::Connection,
    files::{compile, install},
    init::lock,
    plan::{compile_for_node, source},
};

/// A change of one file.
pub(crate) struct Edit {
    /// The file, as the region file names it; `None` for the region file itself.
    pub(crate) file: Option<String>,
    pub(crate) text: String,
    /// What an operator must write into a file that is read-only.
    pub(crate) lines: String,
}

/// What has become of a change.
pub(crate) enum Edited {
    /// The file could not be written. The text says what to do with the lines.
    Unwritten(String),
    /// The file is changed, and the node does not run. The text says what to do.
    Written(String),
    /// The file is changed, and may be in force. The text says what to do after the error.
    Unconfirmed(String, CliError),
    /// The change is in force.
    Applied(ApplyOutcome),
}

/// The region's files, locked against other commands, and equal to the revision in force.
pub(crate) struct Editor<'a> {
    connection: &'a Connection,
    pub(crate) configured: LoadedConfig,
    is_stopped: bool,
    _lock: fs::File,
}

impl<'a> Editor<'a> {
    pub(crate) fn open(connection: &'a Connection) -> Result<Self, CliError> {
        let (_lock, is_stopped) = (lock(&connection.files().config)?, connection.is_stopped());
        if is_stopped {
            return Ok(Self {
                connection,
                configured: connection.files().load()?,
                is_stopped,
                _lock,
            });
        }
        let configured = compile_for_node(connection)?;
        let plan: Plan = connection.plan(source(connection, &configured))?;
        let text = if plan.ends_trial {
            "a candidate is being tried: end that with `exequatur apply` or `exequatur config rollback`"
        } else if plan.has_changes {
            "the files differ from the revision in force, as `exequatur plan` shows: apply them, or \
             replace them with `exequatur config export revision`"
        } else {
            return Ok(Self { connection, configured, is_stopped, _lock });
        };
        Err(CliError::new(Exit::Refused, format_args!("nothing was changed, because {text}")))
    }

    /// Checks a change, writes it, and applies it. If the node refuses it, the file is restored.
    pub(crate) fn apply(&self, edit: &Edit) -> Result<Edited, CliError> {
        let (files, content) = (self.connection.files(), &self.configured.content);
        let mut sources = self.configured.sources();
        sources.region.name = files.config.display().to_string();
        let (path, before): (PathBuf, _) = if let Some(file) = &edit.file {
            let before =
                sources.files.get_or_insert_default().insert(file.clone(), edit.text.clone());
            (resolve(&sources.directory, file), before.unwrap_or_default())
        } else {
            sources = Sources { files: None, ..sources };
            sources.region.text.clone_from(&edit.text);
            (files.config.clone(), content.region.clone())
        };
        let edited = compile(sources)?;
        let name = path.display();
        if let Err(error) = install(&path, &edit.text) {
            return Ok(Edited::Unwritten(format!(
                "nothing was applied: write these lines into `{name}` ({error})"
            )));
        }
        if self.is_stopped {
            let next = match SavedRevision::path(&files.state_directory()).exists() {
                true => "start it, and run `exequatur apply`",
                false => "the first start of a region applies the file",
            };
            return Ok(Edited::Written(format!("changed `{name}`. The node does not run: {next}")));
        }
        let request = ApplyRequest::new(source(self.connection, &edited));
        match self.connection.send(&ApplyRevision(request)) {
            Ok(outcome) => Ok(Edited::Applied(outcome)),
            Err(error) if error.exit == Exit::Refused => {
                install(&path, &before).map_err(|cause| CliError::unwritten(&path, cause))?;
                Err(error)
            }
            Err(error) => Ok(Edited::Unconfirmed(
                format!("changed `{name}`. `exequatur apply` completes the change"),
                error,
            )),
        }
    }
}
