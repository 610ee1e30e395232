//! `exequatur config weaken`: consents to a change that weakens guarantees.

use clap::Args;
use exequatur_platform::clock::rfc3339;
use exequatur_server::admin::revisions::{GetRevision, WeakenGuarantees};
use serde_json::json;

use crate::{
    CliError, Exit, Format, Output,
    connection::Connection,
    operator::confirm,
    plan::{compile_for_node, write_plan},
};

#[derive(Debug, Args)]
#[command(after_help = "\
Needs the role `privacy`. Compares the files with the revision in force, shows how they weaken the
guarantees in `[[never]]`, and asks. The node records the consent with these sentences and the reason.
It puts nothing in force: `exequatur apply` or a watch does that afterwards. Over the network, another
operator must apply the change.

A change weakens a guarantee if it removes or loosens one. While the region has a guarantee, so does a
new or changed destination or jurisdiction, a changed class, a changed rule for a value in `except`, and
a guaranteed claim for a further service, client or address of a route.

The consent is to exactly these sentences, and replaces an earlier one. It ends with the next revision,
or after 7 days.

Exit codes: 0 recorded, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused, or the
change weakens nothing.

Examples:
  exequatur config weaken --config region.toml --reason \"assessment 2027-14\"
  exequatur config weaken --rollback 5 --reason \"the former archive is needed again\"")]
pub(crate) struct Weaken {
    /// The reason, for the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Consent to a rollback to this revision, and not to the files.
    #[arg(long, value_name = "REVISION")]
    rollback: Option<u64>,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Weaken {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let connection = &self.connection;
        let content = match self.rollback {
            Some(number) => connection.send(&GetRevision { number: Some(number) })?.content,
            None => compile_for_node(connection)?.content,
        };
        // The node compiles nothing for this role.
        let plan = connection.plan_here(content, self.rollback.is_some())?;
        let refused =
            |why| CliError::new(Exit::Refused, format_args!("nothing was changed: {why}"));
        if plan.weakens.is_empty() {
            return Err(refused("this weakens no guarantee, so it needs no consent"));
        }
        let revision = plan.revision.ok_or_else(|| {
            refused("the node has no revision in force: first apply files that keep the guarantees")
        })?;
        if output.format() == Format::Text {
            output.result(&(), |out| write_plan(&plan, out))?;
        }
        if !self.yes {
            confirm("Consent to weakening the guarantees in these ways?")?;
        }
        let weakenings = plan.weakens.clone();
        let consent = connection.send(&WeakenGuarantees {
            revision,
            weakenings,
            reason: self.reason.clone(),
        })?;
        output.result(&json!({ "plan": plan, "consent": consent }), |out| {
            let end = rfc3339(consent.expires_at());
            writeln!(out, "the consent is recorded. It ends with the next revision, or at {end}")?;
            let who = if connection.is_local() { "an" } else { "another" };
            let command = match self.rollback {
                Some(number) => format!("`exequatur config rollback {number}`"),
                None => "`exequatur apply` with these files".to_owned(),
            };
            writeln!(out, "nothing is in force yet: {who} operator must run {command}")
        })
    }
}
