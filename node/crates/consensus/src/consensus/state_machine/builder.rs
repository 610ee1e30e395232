//! Creates a snapshot of one state while later entries are applied.

use std::io;

use exequatur_ledger::{Ledger, SnapshotMetadata};
use exequatur_platform::failpoint;
use openraft::{alias::SnapshotOf, storage::RaftSnapshotBuilder};

use super::{Demand, StateMachine};
use crate::consensus::{
    TypeConfig,
    fault::{FaultSignal, StorageFault},
    log_store::DiskSpace,
    snapshots::{SnapshotFile, Snapshots},
};

/// A state of which a snapshot is created.
#[derive(Debug)]
pub struct SnapshotBuilder {
    ledger: Ledger,
    head: SnapshotMetadata,
    snapshots: Snapshots,
    demand: Demand,
    space: DiskSpace,
    /// The number of log bytes that the state contains.
    bytes: u64,
    fault: FaultSignal,
}

impl SnapshotBuilder {
    pub(super) fn new(machine: &StateMachine) -> Self {
        Self {
            ledger: machine.ledger.clone(),
            head: machine.head.clone(),
            snapshots: machine.parts.snapshots.clone(),
            demand: machine.demand.clone(),
            space: machine.parts.space.clone(),
            bytes: machine.demand.bytes(),
            fault: machine.parts.fault.clone(),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        failpoint!("snapshot-build");
        let saved = self.snapshots.save(self.head.clone(), self.ledger.clone()).await;
        let snapshot = saved.inspect_err(|error| {
            self.fault.raise(StorageFault::Snapshot { cause: error.to_string() });
        })?;
        // Entries that were applied while the snapshot was written are not in it, so only the bytes
        // counted at its start are covered.
        self.demand.covered(self.bytes, snapshot.length);
        self.space.reserve(snapshot.length);
        let meta = StateMachine::meta(&self.head)?;
        Ok(SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot })
    }
}
