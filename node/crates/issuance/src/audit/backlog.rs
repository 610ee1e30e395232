//! Records that may wait for the database, because a revocation must also work during its outage.

use futures_util::future::BoxFuture;

use super::log::{AuditItem, AuditLog, RecordError};

/// Keeps records until the audit log accepts them. The outbox of revocations implements it.
pub trait RecordBacklog: Send + Sync {
    /// Saves the record of an operator's revocation that has no outbox rows, now or later. Once the
    /// future has been polled, dropping it loses nothing.
    ///
    /// # Errors
    /// Too many records wait.
    fn record_eventually<'a>(
        &'a self,
        audit: &'a AuditLog,
        item: AuditItem,
    ) -> BoxFuture<'a, Result<(), RecordError>>;
}
