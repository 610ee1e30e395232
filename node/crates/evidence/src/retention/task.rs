//! Erases personal parts and deletes records when they are due.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_platform::{
    clock::{Clock, every},
    error_chain::with_causes,
    telemetry::health::Health,
};
use exequatur_policy::config::Audit;
use exequatur_store::StoreError;
use futures_util::future::BoxFuture;

use super::{Pruner, RetentionError, interval};
use crate::archives::Archiver;

/// The interval at which the settings are read.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// The revision in force, as far as it decides what is deleted.
pub trait RetentionSource: Send + Sync {
    /// Returns `[audit]` as other regions have approved it, or `None` until the approvals are read.
    fn settings(&self) -> Option<Audit>;

    /// Returns the parts of one run, or `None` while the node lacks the revision or the approvals.
    fn prepare(&self) -> Option<(Pruner, Archiver)>;

    /// Returns a future that ends with the first change of the revision after this call.
    fn next_revision(&self) -> BoxFuture<'static, ()>;
}

/// Applies the periods as long as the node runs. The first run waits too, because the machine's clock may
/// be wrong after a start.
pub async fn apply_periods(
    source: Box<dyn RetentionSource>,
    clock: Arc<dyn Clock>,
    health: Arc<Health>,
) -> Infallible {
    let mut look = every(LOOK_INTERVAL);
    let mut ran_at = clock.monotonic();
    let mut pause_max = Duration::MAX;
    loop {
        look.tick().await;
        // This comes before the settings are read, so that no change after that goes unnoticed.
        let next_revision = source.next_revision();
        let Some(settings) = source.settings() else { continue };
        let pause = interval(&settings);
        if clock.monotonic() < ran_at + pause.min(pause_max) {
            continue;
        }
        let prepared = source.prepare().filter(|(pruner, _)| pruner.past.is_some());
        let Some((pruner, archives)) = prepared else { continue };
        let outcome = tokio::select! {
            biased;
            // The next revision may have longer periods, or another archive.
            () = next_revision => continue,
            outcome = erase_and_prune(&pruner, &archives) => outcome,
        };
        // This is no failure. The next run begins without the usual pause, and reads the holds
        // again.
        if matches!(outcome, Err(RetentionError::Store(StoreError::HoldsChanged))) {
            continue;
        }
        ran_at = clock.monotonic();
        pause_max = if outcome.is_ok() { Duration::MAX } else { RETRY_MAX };
        let health_check = health.optional_check("audit_retention", outcome.is_err());
        if let (Err(error), Some(health_check)) = (outcome, health_check) {
            let error = with_causes(&error);
            tracing::warn!(error, "cannot delete old audit data: the node tries again");
            health_check.degraded(format!("old audit data is not deleted: {error}"));
        }
    }
}

async fn erase_and_prune(pruner: &Pruner, archives: &Archiver) -> Result<(), RetentionError> {
    if let records @ 1.. = pruner.erase_expired().await? {
        tracing::info!(records, "erased expired personal data from the audit log");
    }
    // Also if nothing was due: the last attempt may have failed, and expired tokens were deleted since.
    // A failure does not keep records from being deleted.
    let purged = pruner.store.retention().purge_erased().await;
    if let records @ 1.. = pruner.prune(archives).await? {
        tracing::info!(records, "deleted expired records of the audit log");
    }
    Ok(purged?)
}
