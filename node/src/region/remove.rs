//! `exequatur region remove`: proposes that a region leaves the federation.

use clap::Args;
use exequatur_consensus::consensus::control::ClusterStatus;
use exequatur_core::region::RegionId;
use exequatur_policy::federation::FederationDocument;
use exequatur_server::admin::{
    agreements::GetRemovalProposal, revisions::GetFederationDocument, status::GetStatus,
};

use crate::{CliError, Output, approve::Deciding, connection::Connection, operator::note};

#[derive(Debug, Args)]
#[command(after_help = "\
Evacuate the region, stop its nodes and remove each with `exequatur node remove` first. Every other
active region must then run `exequatur approve`. The region's keys leave the ledger, and its users have
no home until another region takes them. This cannot be undone. While a stand-in serves them, this command
and each approval need --allow-irreversible.

If two regions remain, the command says which one decides. `node remove --deciding` has chosen it, and
`exequatur region move-votes` changes it.

Example:
  exequatur region remove ap-south")]
pub(crate) struct Remove {
    /// The region that leaves.
    #[arg(value_name = "REGION", value_parser = RegionId::new)]
    region: RegionId,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Remove the region even if a stand-in serves its users, who then get no tokens.
    #[arg(long)]
    allow_irreversible: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Remove {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let proposal = self.connection.send(&GetRemovalProposal { region: self.region.clone() })?;
        let status = self.connection.send(&GetStatus { check_voters: false })?;
        if let Some(text) =
            describe_last_two(&status, &self.connection.send(&GetFederationDocument {})?)
        {
            note(&text);
        }
        Deciding {
            connection: &self.connection,
            region: &self.region,
            approves: true,
            asks: !self.yes,
            allow_irreversible: self.allow_irreversible,
            fingerprint: None,
            without_renewal: false,
        }
        .run(&proposal, output)
    }
}

/// Describes which region decides, if two regions have nodes. The region that leaves has none.
fn describe_last_two(status: &ClusterStatus, document: &FederationDocument) -> Option<String> {
    let has_node = |region: &RegionId, must_vote: bool| {
        status.nodes.iter().any(|node| node.region == region.as_str() && (node.voter || !must_vote))
    };
    let remaining: Vec<&RegionId> =
        document.regions.keys().filter(|region| has_node(region, false)).collect();
    let [first, second] = *remaining.as_slice() else { return None };
    let (deciding, other) = match [first, second].map(|region| has_node(region, true)) {
        [true, false] => (first, second),
        [false, true] => (second, first),
        _ => {
            let text = "two regions remain, and one of them is getting all votes";
            return Some(format!("{text}: `exequatur status` shows which"));
        }
    };
    let stands_in = document.regions.get(deciding)?.roles.stand_ins.contains(other);
    let cost = if stands_in { ", and cannot take over as its stand-in" } else { "" };
    Some(format!(
        "two regions remain, and {deciding} decides: {other} depends on it{cost}. To let {other} \
         decide, run `exequatur region move-votes --to {other}` in {deciding}"
    ))
}
