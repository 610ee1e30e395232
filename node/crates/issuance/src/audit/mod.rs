//! The region's audit log. A record is durable before anything is signed.
//!
//! [`open_log`] returns a handle that adds records, and a writer that the supervisor runs. The
//! writer saves all queued records in one transaction. Only a durable save creates a
//! [`RecordedValue`], and only a [`RecordedValue`] can be signed. [`exequatur_audit`] defines and
//! seals the records, and [`Store`](exequatur_store::Store) saves them.
//!
//! The writer keeps its last batches, and saves them again if a failover of the database has lost
//! them. What it cannot save again, it records as lost.
//!
//! The crate `exequatur_evidence` anchors, copies, verifies and deletes what the writer has saved.

mod backlog;
mod counts;
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::unwrap_used, reason = "a double for tests")]
pub mod faulty;
mod heads;
mod kept;
mod log;
mod other_logs;
mod personal;
mod refusals;
mod writer;
#[cfg(test)]
mod writer_test;

pub use backlog::RecordBacklog;
pub use counts::flush_counts;
pub use exequatur_store::{IssuedToken, OutboxRow, ReplayEntry, StoredToken};
pub use heads::NodeHeads;
pub use log::{
    AuditFault, AuditItem, AuditLog, LogHistory, RECORD_BYTES_MAX, RecordError, RecordedValue,
    SavedRecord,
};
pub use personal::{PersonalReadError, read_personal_parts};
pub use refusals::{
    Allowances, COUNT_INTERVAL, CountedRefusals, CounterKey, KINDS_MAX, RECORDS_MAX, RefusalCount,
};
pub use writer::{
    AuditWriter, BATCH_MAX, Federation, LastLossNote, LossParts, LossSettings, LossesNote,
    PersonalKeys, QUEUE_MAX, RecordedLoss, RevocationCallback, WriterError, logs_with_losses,
    open_log,
};
