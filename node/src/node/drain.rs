//! `exequatur node drain`: prepares a node for shutdown, or only transfers its leadership.

use clap::Args;
use exequatur_ledger::membership::NodeId;
use exequatur_server::admin::nodes::{DrainNode, TransferLeader};

use crate::{
    CliError, Output,
    connection::{Change, node_id},
    outcome,
};

#[derive(Debug, Args)]
#[command(after_help = "\
`/readyz` reports the node as not ready, leadership moves to another voter, and new proposals are
refused, until the node restarts. SIGTERM does the same before it stops the node. Drain a node
yourself if you want to see that another voter leads before you stop it.

Examples:
  exequatur node drain
  exequatur node drain --leadership-only --to 0123456789abcdef")]
pub(crate) struct Drain {
    /// Only transfer leadership to another voter. The node keeps serving.
    #[arg(long)]
    leadership_only: bool,
    /// Id of the voter that gets the leadership. By default the nodes choose.
    #[arg(long, value_name = "NODE", value_parser = node_id, requires = "leadership_only")]
    to: Option<NodeId>,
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
        let done = self.change.send(&TransferLeader { to: self.to })?;
        let text = match self.to {
            Some(node) => format!("node {node} leads now"),
            None => "another voter leads now".to_owned(),
        };
        outcome::done(output, "transfer_leader", self.to, done, &text)
    }
}
