//! `exequatur config history`, `config show` and `config rollback`.

use std::collections::BTreeMap;

use clap::Args;
use exequatur_admin_api::model::{
    ApplyRequest, Plan, RevisionList, ShownCandidate, ShownRevision, Source,
};
use exequatur_platform::clock::rfc3339;
use exequatur_policy::revision::{RevisionContent, RevisionHeader};
use exequatur_server::admin::revisions::{
    GetCandidate, GetFederationDocument, GetRevision, ListRevisions, WithdrawCandidate,
};
use serde_json::json;

use crate::{
    CliError, Exit, Format, Output,
    apply::{check_complete, describe_share, send, write_outcome},
    connection::Connection,
    operator::warn,
    plan::write_plan,
};

/// The number of digits of a candidate's id in the history. The node refuses a beginning that several
/// ids have.
const ID_DIGITS: usize = 16;

#[derive(Debug, Args)]
#[command(after_help = "\
The node verifies the signature of each revision. The audit log has the same revisions as events
`revision_applied`, and every changed key in records with the action `describe_change`. Candidates
have no number: `exequatur config show --candidate ID` prints one.")]
pub(crate) struct History {
    /// Show this many of the newest revisions, with the candidates between and after them.
    #[arg(long, value_name = "N", default_value_t = 20)]
    last: usize,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Prints the region file of a revision, with the machine settings of the node that is asked. With
--output json, the result also has the public files that it names, and those of the teams.

Examples:
  exequatur config show 4 > old.toml
  exequatur config show --team payments
  exequatur config show --candidate
  exequatur config show --federation > federation.json")]
pub(crate) struct Show {
    /// The number of the revision. The default is the one in force.
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
    /// Print a candidate instead, by the beginning of its id. The default is the last one that was tried.
    #[arg(long, value_name = "ID", conflicts_with_all = ["revision", "federation"])]
    candidate: Option<Option<String>>,
    /// Print a team's file in place of the region file, by its name without `.toml`.
    #[arg(long, value_name = "NAME", conflicts_with = "federation")]
    team: Option<String>,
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
A second rollback goes further back. `apply` refuses the withdrawn files until they change.

A rollback shortens no period of `[audit]`: it keeps the longer one. Any other change that cannot be
undone needs --allow-irreversible.

A rollback keeps the guarantees in force. It is refused if it would break one. If it would weaken one,
for example by an earlier destination, it needs `exequatur config weaken --rollback REVISION` first.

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
    /// Also make the changes that the plan lists under "cannot be undone".
    #[arg(long)]
    allow_irreversible: bool,
    /// Changes nothing, because a rollback never asks. Scripts can pass it as to `apply`.
    #[arg(long = "yes")]
    _yes: bool,
    /// The reason, for the history and the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl History {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut list: RevisionList = self.connection.send(&ListRevisions {})?;
        let hidden =
            list.revisions.drain(..list.revisions.len().saturating_sub(self.last)).next_back();
        list.candidates.retain(|tried| {
            hidden.as_ref().is_none_or(|hidden| tried.header.number > hidden.number)
        });
        let candidates = list.candidates.iter().map(|tried| {
            let id: String = tried.id.to_string().chars().take(ID_DIGITS).collect();
            let state = tried.share.map(|share| format!(", which {}", describe_share(share)));
            (
                &tried.header,
                "-".to_owned(),
                format!("candidate {id}{}: ", state.unwrap_or_default()),
            )
        });
        let revisions = list.revisions.iter().map(|header| {
            let rollback = header.rollback_to.map(|to| format!("back to {to}: "));
            (header, header.number.to_string(), rollback.unwrap_or_default())
        });
        // A candidate has the number of the revision that follows it, and the sort is stable.
        let mut entries: Vec<_> = candidates.chain(revisions).collect();
        entries.sort_by_key(|(header, ..)| header.number);
        output.result(&list, |out| {
            for (RevisionHeader { at, operator, reason, changes, .. }, number, kind) in &entries {
                let reason = reason.as_ref().map(|text| format!(" ({text})")).unwrap_or_default();
                let line = format!(
                    "{number:>4}  {}  {operator}  {kind}{}{reason}",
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
            let document = serde_json::json!(self.connection.send(&GetFederationDocument {})?);
            return output.text(|out| writeln!(out, "{document:#}"));
        }
        if let Some(id) = &self.candidate {
            let shown: ShownCandidate = self.connection.send(&GetCandidate { id: id.clone() })?;
            let text = self.text(&shown.content)?;
            return output.result(&shown, |out| write!(out, "{text}"));
        }
        let shown: ShownRevision = self.connection.send(&GetRevision { number: self.revision })?;
        if let Some(share) =
            shown.candidate_share.filter(|share| *share > 0 && output.format() == Format::Text)
        {
            warn(&format!(
                "a candidate {} in place of these rules: `exequatur config show --candidate` prints it",
                describe_share(share)
            ));
        }
        let text = self.text(&shown.content)?;
        output.result(&shown, |out| write!(out, "{text}"))
    }

    /// Returns the selected file. A comment after the region file names the teams, so that it does not pass
    /// for the whole revision.
    fn text(&self, content: &RevisionContent) -> Result<String, CliError> {
        let paths = content.team_files();
        let teams = paths.iter().filter_map(|path| {
            Some((path.rsplit('/').next()?.strip_suffix(".toml")?, content.files.get(path)?))
        });
        let teams: BTreeMap<&str, &String> = teams.collect();
        let names = teams.keys().copied().collect::<Vec<_>>().join(", ");
        let Some(name) = &self.team else {
            let mut text = content.region.clone();
            if !teams.is_empty() {
                text.push_str(&format!(
                    "\n# `exequatur config show --team NAME` prints the files of these teams: {names}\n"
                ));
            }
            return Ok(text);
        };
        teams.get(name.as_str()).copied().cloned().ok_or_else(|| {
            let known = if teams.is_empty() { "none" } else { names.as_str() };
            let text =
                format_args!("the revision has no file of the team `{name}`: it has {known}");
            CliError::new(Exit::Local, text)
        })
    }
}

impl Rollback {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.revision.is_none()
            && let Some(outcome) =
                self.connection.send(&WithdrawCandidate { reason: self.reason.clone() })?
        {
            output.result(&outcome, |out| {
                writeln!(out, "the candidate is withdrawn")?;
                write_outcome(&outcome, out)
            })?;
            return check_complete(&outcome);
        }
        let source = Source::Revision(self.revision);
        let plan: Plan = self.connection.plan(source.clone())?;
        // The plan comes first, because it explains a refusal.
        if output.format() == Format::Text {
            output.result(&(), |out| write_plan(&plan, out))?;
        }
        let request = ApplyRequest {
            plan: Some(plan.id.clone()),
            restore_credentials: self.restore_credentials,
            allow_irreversible: self.allow_irreversible,
            reason: self.reason.clone(),
            ..ApplyRequest::new(source)
        };
        let outcome = send(&self.connection, request)?;
        output.result(&json!({ "plan": plan, "outcome": outcome }), |out| {
            write_outcome(&outcome, out)?;
            writeln!(
                out,
                "the files are as they were: repair them, or replace them with `exequatur config export revision`"
            )
        })?;
        check_complete(&outcome)
    }
}
