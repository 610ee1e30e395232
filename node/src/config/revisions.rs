//! `exequatur config history`, `config show` and `config rollback`.

use std::{
    fs,
    path::{Component, Path},
};

use clap::Args;
use exequatur_membership::{read_text, resolve};
use exequatur_operator::{
    ManageRequest,
    manage::{ApplyOutcome, ApplyRequest, Plan, RevisionList, ShownRevision, Source},
};
use exequatur_policy::{config::with_machine_settings, revision::RevisionHeader};
use exequatur_server::node::rfc3339;
use serde_json::json;

use crate::{
    CliError, Exit, Output,
    apply::{check_complete, send, write_outcome},
    cluster::connection::Connection,
    files::{install, parent},
    init::lock,
    plan::{compile_for_node, source, write_plan},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The node verifies the signature of each revision. The audit log has the same revisions as events
`revision_applied`.")]
pub(crate) struct History {
    /// Show this many of the newest revisions.
    #[arg(long, value_name = "N", default_value_t = 20)]
    last: usize,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Prints the region file of a revision, with the machine settings of the node that is asked. With
--output json, the result also has the public files that it names.

Examples:
  exequatur config show 4 > old.toml
  exequatur config show --write")]
pub(crate) struct Show {
    /// The number of the revision. The default is the one in force.
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
    /// Replace the region file and the public files that it names. The file keeps its machine
    /// settings. Changes that were never applied are lost.
    #[arg(long)]
    write: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Makes a new revision with the content of an earlier one. It needs no file, changes none, and does not
ask. Without a number, it withdraws a candidate that is being tried, or else goes back one revision.

Examples:
  exequatur config rollback
  exequatur config rollback 5 --reason \"orders refuses the new claim\"")]
pub(crate) struct Rollback {
    /// The number of the revision, as `exequatur config history` lists it.
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
    /// Also bring back secrets, keys and certificates that a later revision has removed.
    #[arg(long)]
    restore_credentials: bool,
    /// The reason, for the history and the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl History {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut list: RevisionList = self.connection.manage(&ManageRequest::History)?;
        list.revisions.drain(..list.revisions.len().saturating_sub(self.last));
        output.result(&list, |out| {
            for RevisionHeader { number, at, operator, reason, rollback_to, changes, .. } in
                &list.revisions
            {
                let rollback = rollback_to.map(|to| format!("back to {to}: ")).unwrap_or_default();
                let reason = reason.as_ref().map(|text| format!(" ({text})")).unwrap_or_default();
                let line = format!(
                    "{number:>4}  {}  {operator}  {rollback}{}{reason}",
                    rfc3339(*at),
                    changes.join(", ")
                );
                writeln!(out, "{}", line.trim_end())?;
            }
            list.gap.iter().try_for_each(|gap| writeln!(out, "not complete: {gap}"))
        })
    }
}

impl Show {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let shown: ShownRevision = self.connection.manage(&ManageRequest::Show(self.revision))?;
        if !self.write {
            return output.result(&shown, |out| write!(out, "{}", shown.content.region));
        }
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

impl Rollback {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.revision.is_none()
            && let Some(outcome) = self
                .connection
                .manage::<Option<ApplyOutcome>>(&ManageRequest::Withdraw(self.reason.clone()))?
        {
            output.result(&outcome, |out| {
                writeln!(out, "the candidate is withdrawn")?;
                write_outcome(&outcome, out)
            })?;
            return check_complete(&outcome);
        }
        let source = Source::Revision(self.revision);
        let plan: Plan = self.connection.manage(&ManageRequest::Plan(source.clone()))?;
        let request = ApplyRequest {
            plan: Some(plan.id.clone()),
            restore_credentials: self.restore_credentials,
            reason: self.reason.clone(),
            ..ApplyRequest::new(source)
        };
        let outcome = send(&self.connection, request)?;
        output.result(&json!({ "plan": plan, "outcome": outcome }), |out| {
            write_plan(&plan, out)?;
            write_outcome(&outcome, out)?;
            writeln!(
                out,
                "the files are as they were: `exequatur config show --write` replaces them"
            )
        })?;
        check_complete(&outcome)
    }
}
