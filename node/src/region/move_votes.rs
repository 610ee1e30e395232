//! `exequatur region move-votes`: lets the other one of two regions decide.

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_server::admin::nodes::MoveVotes as Request;

use crate::{CliError, Output, connection::Change, outcome};

#[derive(Debug, Args)]
#[command(after_help = "\
Of two regions, one has all votes, and decides. The other one may be lost, but cannot change the ledger
without it, and so cannot take over as its stand-in. `exequatur status` names the deciding region.

Run this command on a voter of that region, while all its machines run. Only the other region can give
the votes back. If each region is to survive the loss of the other, add a tiebreaker instead:
see `exequatur region invite --help`.

Example:
  exequatur region move-votes --to us-east")]
pub(crate) struct MoveVotes {
    /// The region that gets all votes.
    #[arg(long, value_name = "REGION", value_parser = RegionId::new)]
    to: RegionId,
    #[command(flatten)]
    change: Change,
}

impl MoveVotes {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let done = self.change.send(&Request { to: self.to.clone() })?;
        let text =
            format!("{} has all votes, and leads: no stand-in can take over from it", self.to);
        outcome::done(output, "move_votes", None, done, &text)
    }
}
