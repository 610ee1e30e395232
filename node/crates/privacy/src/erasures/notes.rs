//! Reads and writes the two notes about erasures.

use std::{sync::Arc, time::Duration};

use exequatur_evidence::retention::RetentionError;
use exequatur_issuance::audit::{AuditLog, LogHistory};
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use exequatur_store::{
    ErasureOrders, Note, NoteKind, NoteQuery, NoteRow, Store, StoreError, Versioned,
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

impl Note for Mark {
    const KIND: NoteKind = NoteKind::ErasureMark;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(json!(self).to_string().into_bytes())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        // With a mark that cannot be read, nothing counts as carried out.
        Ok(serde_json::from_slice(bytes).unwrap_or_default())
    }
}

/// What one read of the notes has shown. The revision of a missing note is 0.
pub(super) struct Notes {
    pub(super) orders: ErasureOrders,
    orders_revision: u64,
    pub(super) mark: Option<Mark>,
    pub(super) mark_revision: u64,
    pub(super) holds_revision: u64,
}

impl Notes {
    pub(super) async fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let rows = store.notes(NoteQuery::Small).await?;
        let orders = ErasureOrders::find_in(&rows)?.unwrap_or_default();
        let mark = Mark::find_in(&rows)?;
        Ok(Self {
            orders: orders.value,
            orders_revision: orders.revision,
            mark_revision: mark.as_ref().map_or(0, |mark| mark.revision),
            mark: mark.map(|mark| mark.value),
            holds_revision: NoteRow::find(&rows, NoteKind::Holds).map_or(0, |row| row.revision),
        })
    }

    /// Saves orders in place of those that were read. Returns false if these have changed since.
    pub(super) async fn replace_orders(
        &self,
        store: &dyn Store,
        orders: ErasureOrders,
    ) -> Result<bool, StoreError> {
        let next = Versioned { revision: self.orders_revision, value: orders }.advance();
        ErasureOrders::of_region(store).replace(self.orders_revision, &next).await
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
        let next = Versioned { revision, value: self.mark.clone() };
        if !Mark::of_region(&*self.store).replace(self.revision, &next).await? {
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
