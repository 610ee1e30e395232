//! `exequatur node`: maintains and repairs nodes. Each verb has its own file.

mod acknowledge_loss;
mod copy_store;
mod drain;
mod entry;
mod idle;
mod raise_level;
mod remove;
mod snapshot;

use clap::Subcommand;

use super::{CliError, Output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
`copy-store` works on the files of a stopped node. The other commands send a request to
a running node: over the socket in its state directory, or with --address and an operator's
certificate. The node records each change in its region's audit log.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused by
the rules, 4 another region must run the same command first.")]
pub(super) enum Node {
    /// Prepare a node for shutdown, or only transfer its leadership.
    Drain(drain::Drain),
    /// Remove a node permanently.
    Remove(remove::Remove),
    /// End the warnings that a node has lost data.
    AcknowledgeLoss(acknowledge_loss::AcknowledgeLoss),
    /// Raise the federation's feature level, so that every node uses the rules of a new release.
    RaiseLevel(raise_level::RaiseLevel),
    /// Copy an SQLite database to PostgreSQL, which several machines can share.
    CopyStore(copy_store::CopyStore),
    /// Look into the replicated log.
    #[command(subcommand)]
    Debug(LogCommand),
    /// Do nothing until SIGTERM. The chart's repair pod runs this, because the image has no `sleep`.
    #[command(hide = true)]
    Idle,
}

#[derive(Debug, Subcommand)]
pub(super) enum LogCommand {
    /// Show an entry of the replicated log.
    Entry(entry::Entry),
    /// Make a node write a snapshot.
    Snapshot(snapshot::Snapshot),
}

impl Node {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::AcknowledgeLoss(acknowledge) => acknowledge.run(output),
            Self::CopyStore(copy) => copy.run(output),
            Self::Debug(LogCommand::Entry(entry)) => entry.run(output),
            Self::Debug(LogCommand::Snapshot(snapshot)) => snapshot.run(output),
            Self::Drain(drain) => drain.run(output),
            Self::Idle => idle::run(),
            Self::RaiseLevel(raise) => raise.run(output),
            Self::Remove(remove) => remove.run(output),
        }
    }
}
