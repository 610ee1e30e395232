//! `exequatur audit new-origin`: starts a new audit log in place of a halted one.

use clap::Args;
use exequatur_server::admin::nodes::BeginAuditLog;

use super::super::{CliError, Output, connection::Change, outcome};

#[derive(Debug, Args)]
#[command(after_help = "\
A node stops issuing when its audit log was changed. With `audit.on_loss = \"halt\"` it also does when
the database has lost records that no node can save again. This command starts a new log, whose
first record names the old log and what is missing. It ends all stored logins of the region, and the
tokens that the machine has issued. The node continues without a restart.

If the node is not halted, but the health check `audit_check` reports a changed log, the command
records that change, and the warning ends. For the node's own log it starts a new one, as above. For
another log it ends nothing. The record is final, so put the true rows back instead if you can.")]
pub(crate) struct NewOrigin {
    #[command(flatten)]
    change: Change,
}

impl NewOrigin {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let done = self.change.send(&BeginAuditLog {})?;
        let text = "the node has recorded the loss or the change, and is not halted";
        outcome::done(output, "new_origin", None, done, text)
    }
}
