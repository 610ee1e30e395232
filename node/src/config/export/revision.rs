//! `exequatur config export revision`: writes a revision to this machine's files.

use std::{
    fs,
    path::{Component, Path},
};

use clap::Args;
use exequatur_membership::{read_text, resolve};
use exequatur_operator::{
    ManageRequest,
    manage::{Plan, ShownRevision},
};
use exequatur_policy::config::with_machine_settings;
use serde_json::json;

use crate::{
    CliError, Exit, Output,
    connection::Connection,
    files::{install, parent},
    init::lock,
    plan::{compile_for_node, source},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The region file keeps its machine settings. Changes that were never applied are lost.")]
pub(super) struct Revision {
    /// The number of the revision. The default is the one in force.
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

impl Revision {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let shown: ShownRevision = self.connection.manage(&ManageRequest::Show(self.revision))?;
        let (config, ShownRevision { revision, content }) =
            (&self.connection.files().config, shown);
        let _lock = config.exists().then(|| lock(config)).transpose()?;
        // A broken file gets the machine settings with which the node runs.
        let own = self.connection.files().load().ok();
        let own =
            own.and_then(|own| with_machine_settings(&content.region, &own.content.region).ok());
        let mut files = Vec::new();
        for (name, text) in content.files {
            let path = resolve(&parent(config), &name);
            if read_text(&path).is_ok_and(|present| present == text) {
                continue;
            }
            // Another operator has chosen the path, and this command may run as root.
            if !Path::new(&name)
                .components()
                .all(|it| matches!(it, Component::Normal(_) | Component::CurDir))
            {
                let text = format_args!(
                    "nothing was written, because `{name}` differs and is outside the directory of the \
                     region file: take it from `exequatur config show --output json`"
                );
                return Err(CliError::new(Exit::Local, text));
            }
            files.push((path, text));
        }
        files.push((config.clone(), own.unwrap_or(content.region)));
        for (path, text) in &files {
            let written = fs::create_dir_all(parent(path)).and_then(|()| install(path, text));
            written.map_err(|error| CliError::unwritten(path, error))?;
        }
        // The node learns that the files match, also if they are edited at once.
        let configured = compile_for_node(&self.connection)?;
        let _plan: Plan =
            self.connection.manage(&ManageRequest::Plan(source(&self.connection, &configured)))?;
        let written: Vec<String> =
            files.iter().map(|(path, _)| path.display().to_string()).collect();
        output.result(&json!({ "revision": revision, "written": written }), |out| {
            writeln!(out, "wrote revision {revision} to `{}`", written.join("`, `"))
        })
    }
}
