//! `exequatur cluster ticket`: renews this node's ticket, signed by its region.

use clap::Args;
use exequatur_cluster::identity::make_ticket;
use exequatur_ledger::membership::NodeDescription;
use exequatur_membership::{Membership, open_identity};
use serde_json::json;

use super::super::{
    CliError, Files, Output,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
A ticket identifies a node and is signed by its region. It contains no secret. `exequatur init`
creates the first one. If the node has not joined yet, renew its ticket after an update of the
program or a change of the region's identity key. A running node announces an update by itself.

Example:
  exequatur cluster ticket --config region.toml")]
pub(in super::super) struct Ticket {
    #[command(flatten)]
    files: Files,
}

impl Ticket {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        let membership = Membership::of(&configured)?;
        let open = open_identity(&membership, &system_seams())?;
        let description = open.description();
        let ticket = runtime()?.block_on(make_ticket(open.region.as_ref(), description))?;
        open.directory.write_ticket(&ticket)?;
        let NodeDescription { node, build, levels, .. } = description;
        let region = &configured.compiled.policy.region;
        let levels = [levels.lowest, levels.highest];
        let path = open.directory.ticket_path().display().to_string();
        let made = json!({
            "node": node.to_string(),
            "region": region.as_str(),
            "ticket": path,
            "build": build.to_string(),
            "levels": levels,
        });
        output.result(&made, |out| {
            writeln!(out, "node    {node} of region `{region}`")?;
            writeln!(out, "build   {build}, feature levels {levels:?}")?;
            writeln!(out, "ticket  {path}")
        })
    }
}
