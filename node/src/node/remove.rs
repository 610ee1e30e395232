//! `exequatur node remove`: removes a node permanently.

use clap::Args;
use exequatur_ledger::membership::NodeId;
use exequatur_server::admin::nodes::RemoveNode;

use crate::{
    CliError, Exit, Output,
    connection::{Change, node_id},
    outcome,
};

#[derive(Debug, Args)]
#[command(after_help = "\
A removed id can never return. The other nodes close its connections, and the machine can only
join again as a new node, with `exequatur init` in an empty directory. So you must type the id
twice.

Run this command at a node of the same region. If that region has no node left, run it in two
other regions within an hour: the first one exits with code 4, the second one removes the node.

The leader gives the vote of a removed node to another machine. The only voter cannot be removed:
first start machines of its region until three of them vote.

Example:
  exequatur node remove 0123456789abcdef --yes-permanently 0123456789abcdef")]
pub(crate) struct Remove {
    /// The node's id.
    #[arg(value_name = "NODE", value_parser = node_id)]
    node: NodeId,
    /// The same id again, to confirm.
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    yes_permanently: NodeId,
    #[command(flatten)]
    change: Change,
}

impl Remove {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.yes_permanently != self.node {
            let text = format_args!(
                "`{}` is to be removed, but `--yes-permanently` names `{}`: nothing was done",
                self.node, self.yes_permanently
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let done = self.change.send(&RemoveNode { node: self.node })?;
        let text = format!("node {} is permanently removed", self.node);
        outcome::done(output, "remove", Some(self.node), done, &text)
    }
}
