//! `exequatur revoke show`: lists the blocks and suspensions that are in force.

use clap::Args;
use exequatur_admin_api::model::{Block, Blocks};
use exequatur_platform::clock::rfc3339;
use exequatur_server::admin::revocations::ListBlocks;

use crate::{CliError, Output, connection::Connection, output::count_with_noun};

#[derive(Debug, Args)]
#[command(after_help = "\
Lists blocked clients, users and services, and suspended borders, of this region and of those
that it stands in for. Users and services have no names here: the ledger has only digests of their
ids, one for each version of the digest key. Cut-offs are not listed, because they prevent no token.

`exequatur revoke check` says whether one user or service is blocked, by whom and until when.")]
pub(crate) struct Show {
    #[command(flatten)]
    connection: Connection,
}

impl Show {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let found: Blocks = self.connection.send(&ListBlocks {})?;
        output.result(&found, |out| {
            for Block { region, kind, name, until } in &found.blocks {
                let verb = if kind == "border" { "suspended" } else { "blocked" };
                let target = match name {
                    Some(name) => format!("{kind} `{name}`"),
                    None if kind == "subject" => "a user or service".to_owned(),
                    None => format!("a {kind} that the configuration does not have"),
                };
                writeln!(out, "{region}: {target} is {verb} until {}", rfc3339(*until))?;
            }
            for (region, count) in &found.disabled_accounts {
                let blocks = count_with_noun(*count, "block");
                writeln!(out, "{region}: {blocks} of accounts that their provider has disabled")?;
            }
            if found.blocks.is_empty() && found.disabled_accounts.is_empty() {
                writeln!(out, "this node's ledger has no block and no suspension of the region")?;
            }
            if !found.disabled_accounts.is_empty()
                || found.blocks.iter().any(|block| block.kind == "subject")
            {
                writeln!(out, "to ask about one user or service: exequatur revoke check")?;
            }
            if found.pending > 0 {
                let pending = count_with_noun(found.pending, "revocation");
                writeln!(
                    out,
                    "not listed: {pending} of this node that the ledger does not have yet"
                )?;
            }
            Ok(())
        })
    }
}
