//! `exequatur node drain`: prepares a node for shutdown, or only transfers its leadership.

use clap::Args;
use exequatur_server::admin::nodes::{DrainNode, TransferLeader};

use crate::{CliError, Output, connection::Change, machine::MachineArgument, outcome};

#[derive(Debug, Args)]
#[command(after_help = "\
`/readyz` reports the node as not ready, leadership moves to another voter, and new proposals are
refused, until the node restarts. SIGTERM does the same before it stops the node. Drain a node
yourself if you want to see that another voter leads before you stop it.

Examples:
  exequatur node drain
  exequatur node drain --leadership-only --to eu-2")]
pub(crate) struct Drain {
    /// Only transfer leadership to another voter. The node keeps serving.
    #[arg(long)]
    leadership_only: bool,
    /// The voter that gets the leadership: its name, `REGION/NAME`, or the id of its node. By default the nodes choose.
    #[arg(long, value_name = "NODE", value_parser = MachineArgument::parse, requires = "leadership_only")]
    to: Option<MachineArgument>,
    #[command(flatten)]
    change: Change,
}

impl Drain {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if !self.leadership_only {
            let done = self.change.send(&DrainNode {})?;
            let text = "the node is drained: it can be stopped";
            return outcome::done(output, "drain", None, done, text);
        }
        let next = self.to.as_ref().map(|to| to.select(self.change.connection())).transpose()?;
        let to = next.as_ref().map(|machine| machine.node);
        let done = self.change.send(&TransferLeader { to })?;
        let text = match next {
            Some(machine) => format!("{} leads now", machine.label),
            None => "another voter leads now".to_owned(),
        };
        outcome::done(output, "transfer_leader", to, done, &text)
    }
}
