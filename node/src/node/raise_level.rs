//! `exequatur node raise-level`: activates the next feature level in every region.

use clap::Args;
use exequatur_server::admin::nodes;

use crate::{CliError, Output, connection::Change, outcome};

#[derive(Debug, Args)]
#[command(after_help = "\
A release with a new feature level keeps to the old one until you raise it. Update every node of
every region first: `exequatur status` shows the levels that each node supports. Run this
command once, in any region. A level never falls, and a program that does not support it can no
longer start.

Example:
  exequatur node raise-level 2")]
pub(crate) struct RaiseLevel {
    /// The new level: the one in force plus 1.
    #[arg(value_name = "LEVEL")]
    level: u16,
    #[command(flatten)]
    change: Change,
}

impl RaiseLevel {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let level = self.level;
        let done = self.change.send(&nodes::RaiseLevel { level })?;
        let text = format!("feature level {level} is in force");
        outcome::done(output, "raise_level", None, done, &text)
    }
}
