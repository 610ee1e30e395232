//! The time that a node takes to stop. Each step has a limit, so that a step that hangs leaves time
//! for the next ones, which save records and release the database.

use std::time::Duration;

use exequatur_issuance::audit::flush_counts;
use exequatur_membership::{CONSENSUS_MAX, HAND_OVER_MAX, database_lock};
use exequatur_platform::{clock::within, net::limits::Limits};
use exequatur_revocation::Outbox;
use exequatur_store::{AdvisoryLock, Store};

use crate::{facade::SharedState, listeners::OPERATIONS_MAX};

/// The maximum time from the signal to stop until [`Node::serve`](super::Node::serve) returns.
/// Container runtimes kill a process ten seconds after SIGTERM. The rest of that time is for
/// threads that are stuck in an HSM's library, and for the end of the process.
pub(super) const STOP_MAX: Duration = Duration::from_millis(8_500);

/// The time limit to queue the records with the last counts, and those that wait in memory.
const COUNTS_MAX: Duration = Duration::from_millis(250);

/// The time limit to save the queued records: one transaction.
pub(super) const RECORDS_MAX: Duration = Duration::from_secs(2);

/// The time limit to close the database and to release its lock.
const DATABASE_MAX: Duration = Duration::from_millis(500);

/// The limits of all steps together. `drain` is the limit for requests in progress.
const STEPS_MAX: Duration = HAND_OVER_MAX
    .saturating_add(Limits::public().drain)
    .saturating_add(OPERATIONS_MAX)
    .saturating_add(CONSENSUS_MAX)
    .saturating_add(COUNTS_MAX)
    .saturating_add(RECORDS_MAX)
    .saturating_add(DATABASE_MAX);

const _: () = assert!(STEPS_MAX.as_millis() < STOP_MAX.as_millis(), "a stop takes too long");

/// Queues the records that the node has kept in memory. A record that is queued is saved, even if
/// nothing waits for it any longer.
pub(super) async fn queue_last_records(state: &SharedState) {
    let SharedState { counted, audit, outbox, .. } = state;
    let revocations = async {
        if let Some(outbox) = outbox {
            outbox.finish_recording(audit).await;
        }
    };
    let queueing = async { tokio::join!(revocations, flush_counts(counted, audit)) };
    let _ = within(COUNTS_MAX, queueing).await;
    outbox.iter().for_each(Outbox::report_lost_records);
}

/// Closes the database, and releases its lock, so that the next node does not have to wait.
pub(super) async fn close_database(store: &dyn Store, advisory_lock: Option<AdvisoryLock>) {
    let closing = async {
        store.close().await;
        database_lock::release(advisory_lock).await;
    };
    if within(DATABASE_MAX, closing).await.is_err() {
        tracing::warn!("the region's database did not close in time");
    }
}
