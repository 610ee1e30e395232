//! `exequatur cluster`: operates a federation. Each verb has its own file.
//!
//! `recover` works offline, on this node's directory and on files that operators exchange. The other
//! commands send a request to a node, which checks the operator's permission.

mod acknowledge_loss;
mod activate_policy;
pub(super) mod connection;
mod drain;
mod entry;
pub(super) mod outcome;
mod raise_level;
mod reach;
mod recover;
mod remove;
mod set_region;
mod snapshot;
mod transfer_leader;

use clap::Subcommand;

use super::{CliError, Output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
`recover` works on this node's files. The other commands send a request to a running node: over its
socket in its state directory, or with --address and an operator's certificate.
Every change is recorded in that region's audit log.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused by
the rules, 4 another region must run the same command first.")]
pub(super) enum Cluster {
    /// End the warnings that a node has lost data.
    AcknowledgeLoss(acknowledge_loss::AcknowledgeLoss),
    /// Activate a new version of `federation.toml` in every region at once.
    ActivatePolicy(activate_policy::ActivatePolicy),
    /// Prepare a node for shutdown.
    Drain(drain::Drain),
    /// Show an entry of the replicated log.
    Entry(entry::Entry),
    /// Raise the federation's feature level, so that every node uses the rules of a new release.
    RaiseLevel(raise_level::RaiseLevel),
    /// Recover from the permanent loss of a majority.
    Recover(recover::Recover),
    /// Remove a node permanently.
    Remove(remove::Remove),
    /// Take a region out of service, or bring it back.
    SetRegion(set_region::SetRegion),
    /// Make a node write a snapshot.
    Snapshot(snapshot::Snapshot),
    /// Transfer leadership to another voter.
    TransferLeader(transfer_leader::TransferLeader),
}

impl Cluster {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::AcknowledgeLoss(acknowledge) => acknowledge.run(output),
            Self::ActivatePolicy(activate) => activate.run(output),
            Self::Drain(drain) => drain.run(output),
            Self::Entry(entry) => entry.run(output),
            Self::RaiseLevel(raise) => raise.run(output),
            Self::Recover(recover) => recover.run(output),
            Self::Remove(remove) => remove.run(output),
            Self::SetRegion(set) => set.run(output),
            Self::Snapshot(snapshot) => snapshot.run(output),
            Self::TransferLeader(transfer) => transfer.run(output),
        }
    }
}
