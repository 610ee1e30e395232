//! The arguments that name a user or service, and the search for the one behind a pseudonym.

use std::path::{Path, PathBuf};

use clap::Args;
use exequatur_admin_api::PersonalText;
use exequatur_core::region::RegionId;
use exequatur_server::admin::{
    blocks::NamedSubject,
    pseudonyms::{FindPseudonym, LinkedPseudonym, PseudonymAnswer},
    revocations::BlockedSubject,
};
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::json;

use crate::{CliError, Exit, Output, connection::Connection, subject::ids::read_id};

/// A user or service, by the id at a provider or by a service's `sub`.
#[derive(Debug, Args)]
pub(super) struct PersonArguments {
    /// Name of the `[[provider]]`.
    #[arg(long, value_name = "NAME", required_unless_present = "pseudonym")]
    provider: Option<String>,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// The subject is a service, by its client id at the provider.
    #[arg(long)]
    service: bool,
    /// The file has the `sub` of a token of this region, as a service has logged it.
    #[arg(long, conflicts_with_all = ["provider", "tenant", "service", "home"])]
    pseudonym: bool,
    /// File with the id at the provider or with the pseudonym, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
}

impl PersonArguments {
    /// Reads the file, and searches for a pseudonym as [`link`] does.
    pub(super) fn subject(
        &self,
        output: &mut Output<'_>,
        node: &Connection,
        command: &str,
        changes_block: bool,
    ) -> Result<NamedSubject, CliError> {
        let (Some(provider), false) = (&self.provider, self.pseudonym) else {
            return link(output, node, &self.from, command, changes_block)
                .map(NamedSubject::Pseudonym);
        };
        Ok(NamedSubject::Id(BlockedSubject {
            provider: provider.clone(),
            tenant: self.tenant.clone(),
            value: read_id(&self.from)?,
            service: self.service,
        }))
    }
}

/// Searches for a record that links the pseudonym in a file, however long that takes. `command` has the
/// words after `exequatur revoke`, for the advice to a region that is not the person's home.
/// `changes_block` is true for a block and a lift, which a former stand-in must leave to the home region.
pub(super) fn link(
    output: &mut Output<'_>,
    node: &Connection,
    from: &Path,
    command: &str,
    changes_block: bool,
) -> Result<LinkedPseudonym, CliError> {
    let mut request = FindPseudonym { pseudonym: read_id(from)?, search: None, changes_block };
    let progress = ProgressBar::new_spinner()
        .with_message("searching the audit log for the pseudonym")
        .with_finish(ProgressFinish::AndClear);
    loop {
        match node.send(&request).map_err(with_way_out)? {
            PseudonymAnswer::Searching(search) => request.search = Some(search),
            PseudonymAnswer::Found(link) => {
                return Ok(LinkedPseudonym { pseudonym: request.pseudonym, link: Some(link) });
            }
            PseudonymAnswer::Referred {} => {
                return Ok(LinkedPseudonym { pseudonym: request.pseudonym, link: None });
            }
            PseudonymAnswer::Returned { home, pseudonym } => {
                progress.finish_and_clear();
                let why = "this region no longer serves the person";
                return refer(output, why, &home, &pseudonym, command);
            }
            PseudonymAnswer::Visitor { home, pseudonym } => {
                progress.finish_and_clear();
                let why = "the person has come across a border";
                return refer(output, why, &home, &pseudonym, command);
            }
        }
        progress.tick();
    }
}

/// Writes the pseudonym for the home region, and fails with the command to run there.
fn refer<T>(
    output: &mut Output<'_>,
    why: &str,
    home: &RegionId,
    pseudonym: &PersonalText,
    command: &str,
) -> Result<T, CliError> {
    let pseudonym = pseudonym.expose();
    let result = json!({ "home": home, "pseudonym": pseudonym });
    let written = output.result(&result, |out| writeln!(out, "{pseudonym}"));
    // A reader that has gone must not turn the refusal into the exit code 0.
    written.or_else(ignore_closed_output)?;
    let text = format_args!(
        "nothing was done: {why}, and their home region is `{home}`. That region knows them by the \
         pseudonym on standard output. Put it into FILE, and run there: exequatur revoke {command} \
         --pseudonym --from FILE"
    );
    Err(CliError::new(Exit::Refused, text))
}

/// Passes on every error but that of a standard output which its reader has closed.
pub(super) fn ignore_closed_output(error: CliError) -> Result<(), CliError> {
    if error.exit == Exit::Unread { Ok(()) } else { Err(error) }
}

/// Adds what still works to the error of a search that the node could not carry out.
fn with_way_out(error: CliError) -> CliError {
    if error.exit != Exit::Remote {
        return error;
    }
    let text = format_args!(
        "{error}\nonly the database links a pseudonym to a person. `exequatur revoke subject` works \
         without it, with --provider and the id at the provider"
    );
    CliError::new(Exit::Remote, text)
}
