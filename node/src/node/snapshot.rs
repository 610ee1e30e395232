//! `exequatur node debug snapshot`: makes a node write a snapshot.

use clap::Args;
use exequatur_server::admin::nodes::WriteSnapshot;

use crate::{CliError, Output, connection::Change, outcome};

#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    #[command(flatten)]
    change: Change,
}

impl Snapshot {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let done = self.change.send(&WriteSnapshot {})?;
        outcome::done(output, "snapshot", None, done, "a snapshot is written")
    }
}
