//! `exequatur node acknowledge-loss`: ends the warnings that a node has lost data.

use clap::Args;
use exequatur_ledger::membership::NodeId;
use exequatur_server::admin::nodes;

use crate::{
    CliError, Output,
    connection::{Change, node_id},
    outcome,
};

#[derive(Debug, Args)]
#[command(after_help = "\
A node that shows less data than it had confirmed was restored from a backup, or another process
uses its id. The other nodes refuse it, also after a restart, and `status` and `/readyz`
report it. This command ends the report at the node that answers. That node still refuses the
other one: let it join as a new node, and remove the old id with `exequatur node remove`, which
ends the report at every node.

Example:
  exequatur node acknowledge-loss 0123456789abcdef")]
pub(crate) struct AcknowledgeLoss {
    /// The id of the node that has lost data.
    #[arg(value_name = "NODE", value_parser = node_id)]
    node: NodeId,
    #[command(flatten)]
    change: Change,
}

impl AcknowledgeLoss {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let done = self.change.send(&nodes::AcknowledgeLoss { node: self.node })?;
        let text = format!("the loss of data at node {} is no longer reported", self.node);
        outcome::done(output, "acknowledge_loss", Some(self.node), done, &text)
    }
}
