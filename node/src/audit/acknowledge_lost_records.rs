//! `exequatur audit acknowledge-lost-records`: ends the warning that the region has lost audit records.

use clap::Args;
use exequatur_server::admin::lost_records;

use super::halt;
use crate::{CliError, Output, connection::Change};

#[derive(Debug, Args)]
#[command(after_help = "\
When the region has recorded a loss of audit records, all of its machines warn (`audit_loss`), also
after a restart. This command ends the warning on all of them within some seconds. A later loss warns
again. The record of the loss stays, and `exequatur audit verify` still reports it.

It does not end a halt: `exequatur audit new-origin` does. For a node that has lost data of its
ledger, see `exequatur node acknowledge-loss`.

Example:
  exequatur audit acknowledge-lost-records --reason restored-from-backup")]
pub(crate) struct AcknowledgeLostRecords {
    /// The cause of the loss, for the audit log: one line of at most 200 characters.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    change: Change,
}

impl AcknowledgeLostRecords {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let request = lost_records::AcknowledgeLostRecords { reason: self.reason.clone() };
        let acknowledged = self.change.send(&request)?.reply;
        output.result(&acknowledged, |out| {
            if acknowledged.lost_records.is_empty() {
                writeln!(out, "the region has detected no loss of audit records that is still unacknowledged, so nothing has changed")?;
                writeln!(out, "it cannot detect a loss if its nodes and its database were lost together, and no other region has witnessed the records")?;
            }
            for (log, records) in &acknowledged.lost_records {
                match records {
                    0 => writeln!(out, "acknowledged: log {log} may have lost records")?,
                    1 => writeln!(out, "acknowledged: log {log} has lost at least 1 record")?,
                    _ => writeln!(
                        out,
                        "acknowledged: log {log} has lost at least {records} records"
                    )?,
                }
            }
            Ok(())
        })?;
        halt::check(self.change.connection())
    }
}
