//! Reads and writes the two notes about erasures.

use std::{sync::Arc, time::Duration};

use exequatur_evidence::retention::RetentionError;
use exequatur_issuance::audit::{AuditLog, LogHistory};
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use exequatur_store::{
    ERASURE_MARK_NOTE, ERASURES_NOTE, ErasureOrders, HOLDS_NOTE, Note, Store, StoreError,
};
use serde_json::json;
use tokio::time::Instant;

use super::plan::Mark;

/// The lease of the working machine: another one takes over if the mark does not change for this
/// time.
pub(super) const LEASE: Duration = Duration::from_secs(30);
/// The interval at which the working machine renews its lease by saving the mark.
const RENEWAL: Duration = Duration::from_secs(5);

/// The reason why a pass has ended early. It can be repeated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PassError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error("the database has gone back, or another machine has taken over")]
    Overtaken,
    #[error(transparent)]
    Retention(#[from] RetentionError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What one read of the notes has shown. The revision of a missing note is 0.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) orders: ErasureOrders,
    orders_revision: u64,
    pub(super) mark: Option<Vec<u8>>,
    pub(super) mark_revision: u64,
    pub(super) holds_revision: u64,
}

impl Notes {
    pub(super) async fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let mut notes = Self::default();
        for Note { name, revision, value } in store.small_notes().await? {
            if name == ERASURES_NOTE {
                notes.orders = ErasureOrders::from_bytes(&value)?;
                notes.orders_revision = revision;
            } else if name == ERASURE_MARK_NOTE {
                notes.mark = Some(value);
                notes.mark_revision = revision;
            } else if name == HOLDS_NOTE {
                notes.holds_revision = revision;
            }
        }
        Ok(notes)
    }

    /// Saves orders in place of those that were read. Returns false if these have changed since.
    pub(super) async fn replace_orders(
        &self,
        store: &dyn Store,
        orders: &ErasureOrders,
    ) -> Result<bool, StoreError> {
        let revision = self.orders_revision + 1;
        store
            .write_note(Note { name: ERASURES_NOTE.into(), revision, value: orders.to_bytes() })
            .await
    }
}

/// Updates the mark by compare-and-swap, so a save fails once another machine has changed it.
pub(crate) struct MarkWriter {
    pub(super) store: Arc<dyn Store>,
    pub(super) audit: AuditLog,
    pub(super) entropy: Arc<dyn Entropy>,
    /// The history of the audit log before the mark was read.
    pub(super) history: LogHistory,
    pub(super) mark: Mark,
    /// The revision that the database is expected to have.
    pub(super) revision: u64,
    pub(super) saved_at: Instant,
}

impl MarkWriter {
    /// Saves the mark, unless the database has another one than this writer has last seen.
    pub(super) async fn save(&mut self) -> Result<(), PassError> {
        // A counter would reach the same number again in a database that has gone back.
        let revision = (u64::from_be_bytes(draw(self.entropy.as_ref())?) >> 2) | 1;
        let value = json!(self.mark).to_string().into_bytes();
        let note = Note { name: ERASURE_MARK_NOTE.into(), revision, value };
        if !self.store.replace_note(note, self.revision).await? {
            return Err(PassError::Overtaken);
        }
        self.revision = revision;
        self.saved_at = Instant::now();
        Ok(())
    }

    /// Renews this machine's lease on the work, if that is due.
    pub(crate) async fn renew(&mut self) -> Result<(), PassError> {
        // A repair of the audit log shows that the database has gone back, which may have undone a
        // part of this pass.
        if self.audit.history() != self.history {
            return Err(PassError::Overtaken);
        }
        if self.saved_at.elapsed() >= RENEWAL { self.save().await } else { Ok(()) }
    }
}
