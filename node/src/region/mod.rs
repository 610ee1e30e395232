//! `exequatur region`: admits regions, takes them out of service, and lists what crosses their
//! borders.

mod activate_policy;
mod admit;
mod failover;
mod invite;
mod transfers;

use clap::Subcommand;

use super::{CliError, Output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A region joins in four steps:

1. `exequatur region invite` here writes an invite for the new region.
2. There, `exequatur config new --invite FILE` writes the configuration files, and `exequatur
   init` writes a request.
3. `exequatur region admit` here changes the policy of the federation.
4. `exequatur run` there joins the others.

Neither file contains a secret. Run these commands on a machine of the region, as the user of its
node.")]
pub(super) enum Region {
    /// Invite another region.
    Invite(invite::Invite),
    /// Admit a region that has asked to join.
    Admit(admit::Admit),
    /// Activate a new version of `federation.toml` in every region at once.
    ActivatePolicy(activate_policy::ActivatePolicy),
    /// Take a region out of service, and move its users to its stand-in.
    Evacuate(failover::Evacuate),
    /// Bring a region back into service.
    Return(failover::Return),
    /// List what may cross the region's borders: rules with their legal basis, and stand-ins.
    Transfers(transfers::Transfers),
}

impl Region {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::ActivatePolicy(activate) => activate.run(output),
            Self::Admit(admit) => admit.run(output),
            Self::Evacuate(evacuate) => evacuate.run(output),
            Self::Invite(invite) => invite.run(output),
            Self::Return(back) => back.run(output),
            Self::Transfers(transfers) => transfers.run(output),
        }
    }
}
