//! `exequatur audit export checkpoint`: prints a final head of an audit log as a C2SP signed note.

use clap::Args;
use serde_json::json;

use super::{
    super::{CliError, Exit, Output},
    Log,
};

#[derive(Debug, Args)]
#[command(after_help = "\
A checkpoint has the number of records of a log and the root of their hash tree. It is final when the
ledger has committed it, and has the cosignatures of the witnesses that have answered. While the ledger
has a quorum, each record is covered by a final checkpoint within 20 seconds, or within a minute if too
few witnesses answer. The database has all of them for 90 days, and then one of each hour.

The output is a signed note (c2sp.org/tlog-checkpoint and c2sp.org/tlog-cosignature). Other
programs can verify it with the keys that `exequatur audit export keys` prints in any region.

Examples:
  exequatur audit export checkpoint > newest.checkpoint
  exequatur audit export checkpoint --record 1024")]
pub(crate) struct Checkpoint {
    #[command(flatten)]
    log: Log,
    /// Print the first final checkpoint that covers the record with this number. The default is the
    /// newest checkpoint.
    #[arg(long, value_name = "SEQ")]
    record: Option<u64>,
}

impl Checkpoint {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let found =
            self.log.read(async |logs, log| Ok(logs.final_head(log, self.record).await?))?;
        let Some(head) = found else {
            let missing = match self.record {
                Some(record) => format!("no final checkpoint covers record {record} yet"),
                None => "the log has no final checkpoint yet".to_owned(),
            };
            let text = format_args!(
                "{missing}: one takes up to a minute, and needs a leader of the ledger. See \
                 `exequatur status --verbose`"
            );
            return Err(CliError::new(Exit::Local, text));
        };
        let anchored_at = head.anchored_at.seconds();
        let printed =
            json!({ "records": head.size, "anchored_at": anchored_at, "note": head.note });
        output.result(&printed, |out| write!(out, "{}", head.note))
    }
}
