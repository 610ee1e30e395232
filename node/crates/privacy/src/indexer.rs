//! Keeps the index by which a person's records are found, so that no request pays for it.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_evidence::retention::{RetentionError, interval};
use exequatur_issuance::audit::AuditLog;
use exequatur_platform::{
    clock::{Clock, every},
    error_chain::with_causes,
    telemetry::metrics::Metrics,
};
use exequatur_store::{INDEX_STEP_RECORDS, Store};

use crate::{CustodianSource, index::IndexPass};

/// The interval at which the node looks at the size of its log, which it has in memory.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which it asks the database about all logs.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

/// Follows the node's own log. That has a task of its own, because a review can last for days.
pub async fn index_own_log(
    store: Arc<dyn Store>,
    audit: AuditLog,
    source: CustodianSource,
) -> Infallible {
    let mut look = every(LOOK_INTERVAL);
    let mut pass = IndexPass::default();
    loop {
        look.tick().await;
        // After a loss the node writes a new log.
        let log = store.log();
        // The size is rounded down, so the database is used only once for each full step.
        let size = audit.head().size / INDEX_STEP_RECORDS * INDEX_STEP_RECORDS;
        if size == 0 || pass.has_finished(log, size) {
            continue;
        }
        let Ok(custodian) = source() else { continue };
        if let Err(error) = custodian.extend_index(&mut pass, log, size).await {
            warn(&error);
            tokio::time::sleep(REVIEW_INTERVAL).await;
        }
    }
}

/// Indexes what is left in all logs, also in those of machines that are gone. It looks at the old
/// runs as often as personal parts expire.
pub async fn review_index(clock: Arc<dyn Clock>, source: CustodianSource) -> Infallible {
    let mut pass = IndexPass::default();
    let mut began = clock.monotonic();
    let mut pause = REVIEW_INTERVAL;
    loop {
        if let Ok(custodian) = source() {
            let period = interval(&custodian.settings);
            if clock.monotonic() >= began + period {
                pass = IndexPass::default();
                began = clock.monotonic();
            }
            pause = period.min(REVIEW_INTERVAL);
            if let Err(error) = custodian.review_index(&mut pass).await {
                warn(&error);
                pause = REVIEW_INTERVAL;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Reports how many records a search must decrypt.
pub async fn measure_index(store: Arc<dyn Store>, metrics: Arc<Metrics>) -> Infallible {
    let mut look = every(REVIEW_INTERVAL);
    loop {
        look.tick().await;
        // The review reports a database that fails.
        let Ok(logs) = store.retention().indexed_logs().await else { continue };
        let records = logs.iter().map(|log| log.unindexed).fold(0, u64::saturating_add);
        metrics.audit.unindexed.set(i64::try_from(records).unwrap_or(i64::MAX));
    }
}

fn warn(error: &RetentionError) {
    tracing::warn!(
        error = with_causes(error),
        "cannot update the index of persons, so a search may be slow: the node tries again"
    );
}
