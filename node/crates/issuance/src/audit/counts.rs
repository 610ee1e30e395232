//! Writes the counts of refusals to the audit log.

use futures_util::{StreamExt as _, stream};

use super::{
    log::AuditLog,
    refusals::{CountedRefusals, CounterKey},
    writer::BATCH_MAX,
};

/// Records the events counted since the last call. Counts that cannot be recorded are kept.
///
/// A count is taken just before its record is queued, and queued records are saved, so a node that
/// is stopped in between loses no count. If it is unknown whether a record was saved, its count may
/// be recorded twice.
pub async fn flush_counts(counted: &CountedRefusals, audit: &AuditLog) {
    // Record many counts concurrently, so that they share transactions.
    let kinds = stream::iter(counted.kinds());
    kinds.for_each_concurrent(BATCH_MAX, |kind| flush_count(counted, audit, kind)).await;
}

async fn flush_count(counted: &CountedRefusals, audit: &AuditLog, kind: CounterKey) {
    let Some(row) = counted.take(&kind) else { return };
    if audit.record_only(&row.to_record()).await.is_err() {
        counted.restore(row);
    }
}
