//! Storage faults after which a node must stop.

use std::sync::Arc;

use tokio::sync::watch;

/// The faults after which a node must stop, because it no longer knows which data is durable, or
/// cannot apply stored entries. A retry would only hide the problem.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum StorageFault {
    #[error(
        "the log cannot be written: {cause}; check the disk, then restart the node: it continues \
         from the last durable entry"
    )]
    LogWrite { cause: String },
    #[error(
        "the log cannot be read: {cause}; the directory is damaged. To join as a new node, run \
         `exequatur recover --new-node`"
    )]
    LogRead { cause: String },
    #[error("a rollback guard cannot be written: {cause}; restart the node when this works again")]
    RollbackGuard { cause: String },
    #[error("a snapshot cannot be stored: {cause}; check the disk, then restart the node")]
    Snapshot { cause: String },
    #[error(
        "the next entry for the ledger is {expected}, but consensus passed on entry {got}: the \
         node stops, because its ledger would differ from the others'; restart it: it continues \
         from its log"
    )]
    Order { expected: u64, got: u64 },
    #[error(
        "the ledger contains {applied} entries, but consensus passed on a snapshot of {offered} \
         entries: the node stops, because it would lose revocations; restart it: it continues from \
         its log"
    )]
    OldSnapshot { offered: u64, applied: u64 },
    #[error(
        "entry {index} is committed but cannot be applied: {cause}; this version of `exequatur` \
         may be too old: install the version that the federation runs"
    )]
    Apply { index: u64, cause: String },
}

/// Reports the first fault to the node's supervisor.
#[derive(Clone, Debug)]
pub struct FaultSignal(Arc<watch::Sender<Option<StorageFault>>>);

impl Default for FaultSignal {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl FaultSignal {
    /// Reports a fault. Only the first one is kept, because later ones are its consequences.
    pub fn raise(&self, fault: StorageFault) {
        self.0.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%fault, "the node must stop");
            *first = Some(fault);
            true
        });
    }

    /// Returns a receiver for the first fault.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Option<StorageFault>> {
        self.0.subscribe()
    }

    /// Returns the first fault, if there was one.
    #[must_use]
    pub fn current(&self) -> Option<StorageFault> {
        self.0.borrow().clone()
    }
}
