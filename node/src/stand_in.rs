//! `exequatur stand-in`: lets a region serve the users of another one.

mod failover;

use clap::Subcommand;
use exequatur_core::region::RegionId;

use super::{CliError, Output};

#[derive(Debug, Subcommand)]
pub(super) enum StandIn {
    /// Move the users of a lost region to its stand-in.
    Start(failover::Start),
    /// Return a region's users from its stand-in.
    Stop(failover::Stop),
}

impl StandIn {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Start(start) => start.run(output),
            Self::Stop(stop) => stop.run(output),
        }
    }
}

/// Reads the name of a region.
pub(super) fn region(text: &str) -> Result<RegionId, String> {
    RegionId::new(text).map_err(|error| error.to_string())
}
