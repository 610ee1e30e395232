//! `exequatur config history`, `config show` and `config rollback`.

use clap::Args;
use exequatur_operator::{
    ManageRequest,
    manage::{ApplyOutcome, ApplyRequest, Plan, RevisionList, ShownRevision, Source},
};
use exequatur_policy::revision::RevisionHeader;
use exequatur_server::node::rfc3339;
use serde_json::json;

use crate::{
    CliError, Output,
    apply::{check_complete, send, write_outcome},
    connection::Connection,
    plan::write_plan,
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
  exequatur config show --federation > federation.json")]
pub(crate) struct Show {
    /// The number of the revision. The default is the one in force.
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
    /// Print the federation document instead: what all regions have approved of each other, as JSON.
    #[arg(long, conflicts_with = "revision")]
    federation: bool,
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
        if self.federation {
            let document: serde_json::Value = self.connection.manage(&ManageRequest::Federation)?;
            return output.text(|out| writeln!(out, "{document:#}"));
        }
        let shown: ShownRevision = self.connection.manage(&ManageRequest::Show(self.revision))?;
        output.result(&shown, |out| write!(out, "{}", shown.content.region))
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
                "the files are as they were: `exequatur config export revision` replaces them"
            )
        })?;
        check_complete(&outcome)
    }
}
