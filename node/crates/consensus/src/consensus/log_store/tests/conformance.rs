//! Runs openraft's test suite for log stores, on files and on the simulated disk.

use std::{io, sync::Arc};

use futures_util::{Stream, TryStreamExt as _, stream};
use openraft::{
    OptionalSend, StorageError,
    alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
    storage::{EntryResponder, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;

use super::fixture::{GENESIS, blank, node, parts, sent};
use crate::consensus::{
    FaultSignal, LogParts, LogStore, SnapshotBuilder, SnapshotFile, Snapshots, StateMachine,
    StateMachineParts, TypeConfig,
    disk::{
        DataDirectory, DiskExecutor, DiskThread, SnapshotDisk,
        simulated::{InlineExecutor, SimulatedDisk},
    },
};

/// A state machine for the test suite, which does what consensus never does: it leaves out entries,
/// and installs the snapshot of another node without sending it.
struct LenientStateMachine {
    machine: StateMachine,
    snapshots: Snapshots,
}

impl RaftStateMachine<TypeConfig> for LenientStateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        self.machine.applied_state().await
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (applied, _) = self.machine.applied_state().await?;
        let mut next = applied.map_or(0, |id| id.index + 1);
        let mut without_gaps = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let term = entry.log_id.committed_leader_id().term;
            let index = entry.log_id.index;
            without_gaps.extend((next..index).map(|missing| Ok((blank(term, missing), None))));
            without_gaps.push(Ok((entry, responder)));
            next = index + 1;
        }
        self.machine.apply(stream::iter(without_gaps)).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.machine.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let received = sent(&snapshot, &self.snapshots).await?;
        self.machine.install_snapshot(meta, received).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        self.machine.get_current_snapshot().await
    }
}

fn build(
    parts: LogParts,
    snapshots: Arc<dyn SnapshotDisk>,
    executor: Arc<dyn DiskExecutor>,
) -> (LogStore, LenientStateMachine) {
    let fault = parts.fault.clone();
    LogStore::create(&*parts.disk, node()).unwrap();
    let store = LogStore::open(parts).unwrap().store;
    let snapshots = Snapshots::new(snapshots, executor, GENESIS);
    let machine = StateMachine::open(StateMachineParts {
        log: store.reader(),
        space: store.space(),
        snapshots: snapshots.clone(),
        genesis: GENESIS,
        fault,
    })
    .unwrap();
    (store, LenientStateMachine { machine, snapshots })
}

struct SimulatedStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, LenientStateMachine> for SimulatedStoreBuilder {
    async fn build(&self) -> Result<((), LogStore, LenientStateMachine), StorageError<TypeConfig>> {
        let disk = SimulatedDisk::default();
        let (store, machine) =
            build(parts(&disk), Arc::new(disk.clone()), Arc::new(InlineExecutor));
        Ok(((), store, machine))
    }
}

struct FileStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, LenientStateMachine, TempDir> for FileStoreBuilder {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStore, LenientStateMachine), StorageError<TypeConfig>> {
        let directory = TempDir::new().unwrap();
        let disk = Arc::new(DataDirectory::new(directory.path()));
        let executor: Arc<dyn DiskExecutor> = Arc::new(DiskThread::start("log").unwrap());
        let parts = LogParts {
            disk: disk.clone(),
            executor: Arc::clone(&executor),
            reads: Arc::clone(&executor),
            guard: Arc::new(SimulatedDisk::default()),
            fault: FaultSignal::default(),
        };
        let (store, machine) = build(parts, disk, executor);
        Ok((directory, store, machine))
    }
}

// The suite pauses for stores that delete entries later. This log never returns a deleted entry.
#[tokio::test(start_paused = true)]
async fn simulated_disk_log_passes_the_openraft_suite() {
    Suite::test_all(SimulatedStoreBuilder).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn file_log_passes_the_openraft_suite() {
    Suite::test_all(FileStoreBuilder).await.unwrap();
}
