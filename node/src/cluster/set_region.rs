//! `exequatur cluster set-region`: takes a region out of service, or brings it back.

use clap::{Args, ValueEnum};
use exequatur_cluster::consensus::control::RegionChange;
use exequatur_core::region::RegionId;
use exequatur_ledger::RegionState;

use super::{
    super::{CliError, Output},
    connection::Change,
    outcome,
};

#[derive(Debug, Args)]
#[command(after_help = "\
A region that is `draining` or `evacuated` issues no tokens (503 `region_out_of_service`),
receives no border grants, and has no vote on changes to other regions. Its existing tokens stay
valid until they expire, and it still answers introspection requests. To end the tokens, use
`exequatur revoke region`.

To take a region out of service, run this command in that region, or in two other regions. To
bring it back, run it in that region and in another one. The first of two exits with code 4. With
--stand-in, another region serves its users in the meantime, and may revoke in its name. It must
be listed in `stand_ins` in `federation.toml`. For a region that is lost, `exequatur stand-in start`
does the same with one command.

Examples:
  exequatur cluster set-region eu-west draining
  exequatur cluster set-region eu-west evacuated --stand-in eu-central
  exequatur cluster set-region eu-west active")]
pub(crate) struct SetRegion {
    /// Name of the region.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// The new state.
    #[arg(value_name = "STATE", value_enum)]
    new_state: State,
    /// The region that serves its users in the meantime.
    #[arg(long, value_name = "REGION", value_parser = region)]
    stand_in: Option<RegionId>,
    #[command(flatten)]
    change: Change,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum State {
    /// In service.
    Active,
    /// Issues no new tokens, before it is evacuated.
    Draining,
    /// Out of service.
    Evacuated,
}

impl SetRegion {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let state = match self.new_state {
            State::Active => RegionState::Active,
            State::Draining => RegionState::Draining,
            State::Evacuated => RegionState::Evacuated,
        };
        let (region, stand_in) = (self.region.clone(), self.stand_in.clone());
        let change = RegionChange { region, state, stand_in };
        let done = self.change.ask(async |node, id| node.set_region(id, &change).await)?;
        let RegionChange { region, stand_in, .. } = &change;
        let state = state.as_str();
        let text = match stand_in {
            // This also ends the service of an earlier stand-in.
            None if self.new_state == State::Evacuated => {
                format!("region {region} is {state}, and no region stands in for it")
            }
            None => format!("region {region} is {state}"),
            Some(other) => format!("region {region} is {state}, and {other} stands in for it"),
        };
        outcome::done(output, "set_region", None, done, &text)
    }
}

fn region(text: &str) -> Result<RegionId, String> {
    RegionId::new(text).map_err(|error| error.to_string())
}
