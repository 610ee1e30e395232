//! `exequatur region remove`: proposes that a region leaves the federation.

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_server::admin::agreements::GetRemovalProposal;

use crate::{CliError, Output, approve::Deciding, connection::Connection};

#[derive(Debug, Args)]
#[command(after_help = "\
Evacuate the region, stop its nodes and remove each with `exequatur node remove` first. Every other
active region must then run `exequatur approve`. The region's keys leave the ledger, and its users have
no home until another region takes them. This cannot be undone.

Example:
  exequatur region remove ap-south")]
pub(crate) struct Remove {
    /// The region that leaves.
    #[arg(value_name = "REGION", value_parser = RegionId::new)]
    region: RegionId,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Remove {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let proposal = self.connection.send(&GetRemovalProposal { region: self.region.clone() })?;
        Deciding {
            connection: &self.connection,
            region: &self.region,
            approves: true,
            asks: !self.yes,
        }
        .run(&proposal, output)
    }
}
