//! The time that a node takes to stop. Each step has a limit, so that a step that hangs leaves time
//! for the next ones, which save records and release the database.

use std::time::Duration;

use exequatur_consensus::consensus::Consensus;
use exequatur_core::region::RegionNumber;
use exequatur_ledger::{Bearer, membership::NodeId};
use exequatur_membership::{CONSENSUS_MAX, HAND_OVER_MAX, database_lock, hand_over};
use exequatur_platform::{clock::within, net::limits::Limits};
use exequatur_revocation::Outbox;
use exequatur_store::{AdvisoryLock, Store};
use tokio::time::sleep;

use super::maintenance::flush_counts;
use crate::facade::SharedState;

/// The maximum time from the signal to stop until [`Node::serve`](super::Node::serve) returns.
/// Container runtimes kill a process ten seconds after SIGTERM. The rest of that time is for
/// threads that are stuck in an HSM's library, and for the end of the process.
pub(super) const STOP_MAX: Duration = Duration::from_millis(8_500);

/// The time for which a node still accepts connections after `/readyz` has failed, if its region
/// has other nodes. Load balancers notice it meanwhile. Leadership is transferred at the same time,
/// so the limits of all steps stay as they are.
const NOTICED_WITHIN: Duration = HAND_OVER_MAX;

/// The time for which health and metrics are still served after the last request has ended.
pub(super) const OPERATIONS_MAX: Duration = Duration::from_millis(250);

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

/// Prepares the node to stop, while it still serves requests: `/readyz` fails, another node takes
/// over leadership, and load balancers get time to notice.
pub(super) async fn leave(consensus: &Consensus) {
    let ledger = consensus.ledger();
    let members = ledger.members().map(|(node, row)| (node, row.region));
    if has_neighbour(members, consensus.own()) {
        tokio::join!(hand_over(consensus), sleep(NOTICED_WITHIN));
    } else {
        hand_over(consensus).await;
    }
}

/// Returns whether the node's region has another node, which can serve the clients.
fn has_neighbour(mut members: impl Iterator<Item = (NodeId, RegionNumber)>, own: Bearer) -> bool {
    members.any(|(node, region)| region == own.region && node != own.node)
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_waits_only_for_same_region_peers() {
        let node = |number| NodeId::new(number).unwrap();
        let region = |number| RegionNumber::new(number).unwrap();
        let own = Bearer { region: region(1), node: node(1) };
        let itself = (node(1), region(1));
        for (members, expected) in [
            (vec![], false),
            (vec![itself], false),
            (vec![itself, (node(2), region(2)), (node(3), region(3))], false),
            (vec![itself, (node(2), region(2)), (node(3), region(1))], true),
        ] {
            assert_eq!(has_neighbour(members.clone().into_iter(), own), expected, "{members:?}");
        }
    }
}
