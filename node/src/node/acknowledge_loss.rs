//! `exequatur node acknowledge-loss`: ends the warnings that a node has lost data.

use clap::Args;
use exequatur_server::admin::nodes;

use crate::{CliError, Output, connection::Change, machine::MachineArgument, outcome};

#[derive(Debug, Args)]
#[command(after_help = "\
A node that shows less data than it had confirmed was restored from a backup, or another process
uses its id. The other nodes refuse it, also after a restart, and `status` and `/readyz`
report it. This command ends the report at the node that answers. That node still refuses the
other one: let it join as a new node, and remove the old id with `exequatur node remove`, which
ends the report at every node.

For lost audit records, see `exequatur audit acknowledge-lost-records`.

Example:
  exequatur node acknowledge-loss eu-2")]
pub(crate) struct AcknowledgeLoss {
    /// The machine that has lost data: its name, `REGION/NAME`, or the id of its node.
    #[arg(value_name = "NODE", value_parser = MachineArgument::parse)]
    node: MachineArgument,
    #[command(flatten)]
    change: Change,
}

impl AcknowledgeLoss {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let machine = self.node.select(self.change.connection())?;
        let done = self.change.send(&nodes::AcknowledgeLoss { node: machine.node })?;
        let text = format!("the loss of data at {} is no longer reported", machine.label);
        outcome::done(output, "acknowledge_loss", Some(machine.node), done, &text)
    }
}
