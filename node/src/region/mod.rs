//! `exequatur region`: invites and removes regions, takes them out of service, and lists what crosses their
//! borders.

mod failover;
mod flows;
mod invite;
mod move_votes;
mod remove;

use clap::Subcommand;

use super::{CliError, Output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A region joins in four steps:

1. `exequatur region invite` here writes an invite for the new region.
2. There, `exequatur init --invite FILE` sends the request to join, and prints a fingerprint.
3. There, `exequatur run` waits for the approvals, and then joins.
4. `exequatur approve REGION --fingerprint FINGERPRINT` here admits it. Each further region runs
   `exequatur approve REGION`.")]
pub(super) enum Region {
    /// Invite another region.
    Invite(invite::Invite),
    /// Take a region out of service, and move its users to its stand-in.
    Evacuate(failover::Evacuate),
    /// Bring a region back into service.
    Return(failover::Return),
    /// Remove a region from the federation permanently.
    Remove(remove::Remove),
    /// Let the other one of two regions decide.
    MoveVotes(move_votes::MoveVotes),
    /// List the guarantees and all that can leave the region, for a privacy officer.
    Flows(flows::Flows),
}

impl Region {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Evacuate(evacuate) => evacuate.run(output),
            Self::Invite(invite) => invite.run(output),
            Self::MoveVotes(votes) => votes.run(output),
            Self::Remove(remove) => remove.run(output),
            Self::Return(back) => back.run(output),
            Self::Flows(flows) => flows.run(output),
        }
    }
}
