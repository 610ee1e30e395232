//! Restores the first published state from the data on disk.

use std::io;

use exequatur_ledger::{Command, Ledger, LogId, Revoke, SnapshotMetadata};
use exequatur_platform::failpoint;
use openraft::alias::{EntryOf, EntryPayloadOf};

use super::{Demand, LedgerView, Overlay, SharedLedger, StateMachine, StateMachineParts};
use crate::consensus::{
    TypeConfig,
    fault::StorageFault,
    snapshots::{ExistingSnapshots, VerifiedSnapshot},
};

/// The number of entries that are read at a time.
const CHUNK: u64 = 128;

/// Reasons why a node cannot start from the data on its disk.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RestoreError {
    #[error(
        "no usable snapshot: {cause}; the log begins after entry {purged:?} and cannot replace \
         it. Acknowledged votes or entries may be lost. To join as a new node, run \
         `exequatur recover`"
    )]
    NoSnapshot { cause: String, purged: Option<u64> },
    #[error("the log and snapshots cannot be read")]
    Read(#[source] io::Error),
    #[error(transparent)]
    Apply(StorageFault),
}

impl StateMachine {
    /// Loads the newest usable snapshot, applies the log up to the last entry that is known to be
    /// committed, and collects the revocations in later entries. The state is published only after
    /// that.
    ///
    /// # Errors
    /// The data on the disk does not restore the node's state.
    pub fn open(parts: StateMachineParts) -> Result<Self, RestoreError> {
        let found = parts.snapshots.find().map_err(RestoreError::Read)?;
        let (committed, last) = parts.log.ends();
        let purged = parts.log.purged();
        let valid = usable(found, purged, last)?;
        let VerifiedSnapshot { head, ledger, length } = valid.unwrap_or_else(|| VerifiedSnapshot {
            head: SnapshotMetadata::default(),
            ledger: Ledger::new(parts.genesis),
            length: 0,
        });
        let shared = SharedLedger::new(LedgerView::empty(parts.genesis));
        let demand = Demand::default();
        demand.covered(0, length);
        parts.space.reserve(length);
        let overlay = Overlay::default();
        let mut machine = Self { parts, ledger, head, overlay, demand, shared };
        let index = machine.next();
        machine
            .check_level()
            .map_err(|cause| RestoreError::Apply(StorageFault::Apply { index, cause }))?;
        machine.note_snapshot();
        machine.replay(committed)?;
        machine.overlay = machine.beyond_committed()?;
        machine.publish();
        Ok(machine)
    }

    /// Returns the state after every entry of the log, including entries that may not be committed.
    /// It is for a node that continues without the others, when it is no longer possible to find
    /// out which entries were committed.
    ///
    /// # Errors
    /// An entry cannot be read or applied.
    pub fn replay_whole_log(mut self) -> Result<(SnapshotMetadata, Ledger), RestoreError> {
        let (_, last) = self.parts.log.ends();
        self.replay(last)?;
        Ok((self.head, self.ledger))
    }

    fn read(&self, from: u64, until: u64) -> Result<Vec<EntryOf<TypeConfig>>, RestoreError> {
        self.parts.log.read(from, until.min(from.saturating_add(CHUNK))).map_err(RestoreError::Read)
    }

    fn replay(&mut self, committed: Option<LogId>) -> Result<(), RestoreError> {
        failpoint!("ledger-not-replayed", {
            self.head.last = committed;
            Ok(())
        });
        let until = committed.map_or(0, |id| id.index + 1);
        loop {
            let entries = self.read(self.next(), until)?;
            if entries.is_empty() {
                return Ok(());
            }
            for entry in &entries {
                self.apply_entry(entry).map_err(RestoreError::Apply)?;
            }
        }
    }

    /// Returns the revocations in entries that are durable on this node but not known to be
    /// committed.
    fn beyond_committed(&self) -> Result<Overlay, RestoreError> {
        failpoint!("overlay-forgotten", Ok(Overlay::default()));
        let mut revocations: Vec<(u64, Revoke)> = Vec::new();
        let mut from = self.next();
        loop {
            let entries = self.read(from, u64::MAX)?;
            let Some(last) = entries.last() else { return Ok(Overlay::new(revocations)) };
            from = last.log_id.index + 1;
            for entry in &entries {
                let EntryPayloadOf::<TypeConfig>::Normal(batch) = &entry.payload else { continue };
                for proposal in batch.proposals() {
                    if let Command::Revoke(revoke) = proposal.command {
                        revocations.push((entry.log_id.index, revoke));
                    }
                }
            }
        }
    }
}

/// Returns the newest valid snapshot. Returns an error if the snapshot and the log together do not
/// reach the last known position of this node.
fn usable(
    found: ExistingSnapshots,
    purged: Option<LogId>,
    last: Option<LogId>,
) -> Result<Option<VerifiedSnapshot>, RestoreError> {
    let purged = purged.map(|id| id.index);
    let log_end = last.map_or(0, |id| id.index + 1);
    let covered =
        found.valid.as_ref().and_then(|valid| valid.head.last).map_or(0, |id| id.index + 1);
    let refused = |cause: String| Err(RestoreError::NoSnapshot { cause, purged });
    // An older snapshot replaces a damaged one only if the log has all entries between them.
    // Otherwise the node would forget entries that it has acknowledged.
    if let Some((newest, cause)) = &found.damaged
        && log_end < *newest
    {
        return refused(format!("{cause}, and the log ends before it"));
    }
    if purged.is_some_and(|purged| purged >= covered) {
        let cause = found
            .damaged
            .map_or_else(|| format!("the newest covers {covered} entries"), |(_, cause)| cause);
        return refused(cause);
    }
    Ok(found.valid)
}
