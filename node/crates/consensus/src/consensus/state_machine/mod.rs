//! Applies committed entries to the ledger and publishes each new state.
//!
//! The ledger defines the rules for proposals and the format of snapshots. An entry that cannot be
//! applied stops the node, because skipping it would make this node's ledger differ from the
//! others. The log reader passes on only entries that are durable on this node.

mod builder;
mod demand;
mod recent;
mod shared;
mod start;
#[cfg(test)]
pub(super) mod tests;

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
};

use exequatur_core::fixed::Digest;
use exequatur_ledger::{Batch, Ledger, LogId, SnapshotMetadata};
use exequatur_platform::failpoint;
use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    OptionalSend,
    alias::{EntryOf, EntryPayloadOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::watch;

use self::demand::Demand;
use super::{
    Outcomes, TypeConfig,
    convert::{from_log_id, from_membership, to_log_id, to_membership},
    fault::{FaultSignal, StorageFault},
    log_store::{DiskSpace, LogReader},
    snapshots::{SnapshotFile, Snapshots, VerifiedSnapshot},
};
use crate::identity::supported_levels;

pub use builder::SnapshotBuilder;
pub use demand::SNAPSHOT_LOG_BYTES;
pub use shared::{LedgerView, Overlay, SharedLedger};
pub use start::RestoreError;

/// The parts of a state machine.
#[derive(Clone, Debug)]
pub struct StateMachineParts {
    /// The log of this node.
    pub log: LogReader,
    /// Checks the free space on the log's disk.
    pub space: DiskSpace,
    /// The snapshots of this node.
    pub snapshots: Snapshots,
    /// The genesis of the ledger.
    pub genesis: Digest,
    /// Reports that the node must stop.
    pub fault: FaultSignal,
}

/// The state machine of Raft.
#[derive(Debug)]
pub struct StateMachine {
    parts: StateMachineParts,
    ledger: Ledger,
    head: SnapshotMetadata,
    overlay: Overlay,
    demand: Demand,
    shared: SharedLedger,
}

impl StateMachine {
    /// Returns a handle for the published state.
    #[must_use]
    pub fn shared(&self) -> SharedLedger {
        self.shared.clone()
    }

    /// Returns a receiver that is true while a snapshot is due. Its owner must then request one
    /// from consensus.
    pub(crate) fn wants_snapshot(&self) -> watch::Receiver<bool> {
        self.demand.watch()
    }

    /// Returns the index of the next entry to apply.
    fn next(&self) -> u64 {
        entries_covered(&self.head)
    }

    fn publish(&mut self) {
        if let Some(applied) = self.head.last {
            self.overlay = self.overlay.without(applied.index);
        }
        self.shared.publish(LedgerView {
            ledger: self.ledger.clone(),
            applied: self.head.last,
            membership: self.head.membership.clone(),
            membership_at: self.head.membership_at,
            overlay: self.overlay.clone(),
        });
    }

    /// Records the ledger's digest after a snapshot was loaded.
    fn note_snapshot(&self) {
        if let Some(last) = self.head.last {
            self.shared.note(last.index, self.ledger.digest());
        }
    }

    fn apply_entry(&mut self, entry: &EntryOf<TypeConfig>) -> Result<Outcomes, StorageFault> {
        let id = from_log_id(&entry.log_id);
        let fault = |cause: String| StorageFault::Apply { index: id.index, cause };
        let expected = self.next();
        if id.index != expected {
            return Err(StorageFault::Order { expected, got: id.index });
        }
        let outcomes = match &entry.payload {
            EntryPayloadOf::<TypeConfig>::Blank => Outcomes::default(),
            EntryPayloadOf::<TypeConfig>::Normal(batch) => {
                self.apply_batch(id, batch).map_err(fault)?
            }
            EntryPayloadOf::<TypeConfig>::Membership(membership) => {
                self.head.membership =
                    from_membership(membership).map_err(|error| fault(error.to_string()))?;
                self.head.membership_at = Some(id);
                Outcomes::default()
            }
        };
        self.head.last = Some(id);
        self.shared.note(id.index, self.ledger.digest());
        Ok(outcomes)
    }

    fn apply_batch(&mut self, id: LogId, batch: &Batch) -> Result<Outcomes, String> {
        let ledger = &mut self.ledger;
        // A panic may leave the ledger half changed. As a storage fault, it stops the node before
        // that state is published.
        let outcomes = catch_unwind(AssertUnwindSafe(|| ledger.apply(id.index, batch)))
            .map_err(|_| "the ledger panicked".to_owned())?;
        if outcomes.len() as u64 != u64::from(batch.len()) {
            return Err(format!("{} outcomes for {} proposals", outcomes.len(), batch.len()));
        }
        self.check_level()?;
        self.demand.add(batch.sealed().len() as u64);
        Ok(Outcomes(outcomes))
    }

    /// Checks that this release knows the rules for the following entries.
    fn check_level(&self) -> Result<(), String> {
        let level = self.ledger.level();
        if self.ledger.id().is_some() && !supported_levels().contains(level) {
            return Err(format!("the ledger is at feature level {level}: upgrade this node"));
        }
        Ok(())
    }

    fn stored_membership(head: &SnapshotMetadata) -> io::Result<StoredMembershipOf<TypeConfig>> {
        let membership = to_membership(&head.membership)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let at = head.membership_at.as_ref().map(to_log_id);
        Ok(StoredMembershipOf::<TypeConfig>::new(at, membership))
    }

    fn meta(head: &SnapshotMetadata) -> io::Result<SnapshotMetaOf<TypeConfig>> {
        Ok(SnapshotMetaOf::<TypeConfig> {
            last_log_id: head.last.as_ref().map(to_log_id),
            last_membership: Self::stored_membership(head)?,
        })
    }

    fn failed(&self, fault: StorageFault) -> io::Error {
        self.parts.fault.raise(fault.clone());
        io::Error::other(fault)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        Ok((self.head.last.as_ref().map(to_log_id), Self::stored_membership(&self.head)?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        failpoint!("apply");
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            // If an entry fails, nothing of the batch is published, because the state of the ledger
            // is then unknown.
            let outcomes = self.apply_entry(&entry).map_err(|fault| self.failed(fault))?;
            answers.extend(responder.map(|responder| (responder, outcomes)));
        }
        failpoint!("applied");
        // Publish before answering, so that a caller with an answer can read its effect.
        self.publish();
        failpoint!("published");
        for (responder, outcomes) in answers {
            responder.send(outcomes);
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if !force && !self.parts.space.has_room() {
            tracing::warn!("no snapshot is written: the disk is full");
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(self)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let refused = |cause: String| StorageFault::Snapshot { cause };
        let received = snapshot.received.ok_or_else(|| {
            self.failed(refused("it was not received from another node".to_owned()))
        })?;
        let head = &received.valid.head;
        if Self::meta(head)? != *meta {
            let cause = format!("it ends at {:?}, not at {:?}", head.last, meta.last_log_id);
            return Err(self.failed(refused(cause)));
        }
        let offered = entries_covered(head);
        let applied = entries_covered(&self.head);
        if offered < applied {
            return Err(self.failed(StorageFault::OldSnapshot { offered, applied }));
        }
        failpoint!("snapshot-not-installed", {
            self.head = head.clone();
            Ok(())
        });
        failpoint!("snapshot-install");
        // The snapshot is durable before its state is published, so a restart cannot go back behind
        // revocations that the node has enforced.
        let installed = self.parts.snapshots.install(*received).await;
        let VerifiedSnapshot { head, ledger, length } =
            installed.map_err(|error| self.failed(refused(error.to_string())))?;
        failpoint!("snapshot-installed");
        self.demand.covered(self.demand.bytes(), length);
        self.parts.space.reserve(length);
        self.ledger = ledger;
        self.head = head;
        self.note_snapshot();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        let Some((head, snapshot)) = self.parts.snapshots.newest().await? else { return Ok(None) };
        let meta = Self::meta(&head)?;
        Ok(Some(SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot }))
    }
}

/// Returns the number of entries up to a position.
fn entries_covered(head: &SnapshotMetadata) -> u64 {
    head.last.map_or(0, |id| id.index + 1)
}
