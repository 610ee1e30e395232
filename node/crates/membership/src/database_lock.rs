//! Keeps the lock on the region's database while the node runs. See [`AdvisoryLock`] for its
//! purpose. Each confirmation also compares this machine's clock with that of the database server,
//! which is the same for all machines of the region.

use std::{sync::Arc, time::Duration};

use exequatur_consensus::consensus::Consensus;
use exequatur_ledger::IssuanceBlock;
use exequatur_platform::clock::Clock;
use exequatur_policy::config::NodeSettings;
use exequatur_revocation::ViewAge;
use exequatur_store::{AdvisoryLock, AdvisoryLockError, OpenError, SharingMode, Store};

use crate::{LoadedConfig, log_binding, node_id};

/// The interval at which the lock is confirmed. A node that has lost it refuses requests after this
/// time.
const CONFIRM_EVERY: Duration = Duration::from_millis(500);
/// The part of the node that reports a wrong clock.
const CLOCK: &str = "clock of the database";

/// Returns the age of the revocation view of a region on a single machine. The view is complete
/// while the node holds the lock on the database, because then no other machine serves for the
/// region.
pub fn view_age(advisory_lock: Option<&AdvisoryLock>, clock: &Arc<dyn Clock>) -> Arc<ViewAge> {
    let clock = Arc::clone(clock);
    Arc::new(match advisory_lock {
        Some(_) => ViewAge::for_database_holder(clock),
        None => ViewAge::alone(clock),
    })
}

/// Checks that this machine is no copy of a running one, which would lose its audit log and its votes to it.
///
/// # Errors
/// It is one, or the database does not respond.
pub async fn require_sole_process(
    advisory_lock: Option<&mut AdvisoryLock>,
    configured: &LoadedConfig,
) -> Result<(), OpenError> {
    let Some(advisory_lock) = advisory_lock else { return Ok(()) };
    // Consensus does not start without the node's id either, and names the cause.
    let Ok(node) = node_id(configured) else { return Ok(()) };
    let binding = log_binding(&configured.compiled.policy.region, node);
    advisory_lock.require_sole_process(binding.log).await
}

/// Compares the clocks before the node serves its first request. [`keep`] handles errors.
pub async fn compare_clocks(
    advisory_lock: Option<&mut AdvisoryLock>,
    store: &dyn Store,
    age: &ViewAge,
    consensus: &Consensus,
) {
    if let Some(advisory_lock) = advisory_lock {
        let _ = confirm(advisory_lock, store, age, consensus).await;
    }
}

/// Confirms the lock periodically, and updates the age of the view. Returns when another node has
/// taken the database. Never returns if there is no lock.
pub async fn keep(
    advisory_lock: Option<&mut AdvisoryLock>,
    store: &dyn Store,
    age: &ViewAge,
    consensus: &Consensus,
) -> AdvisoryLockError {
    let Some(advisory_lock) = advisory_lock else { return std::future::pending().await };
    let mut held = true;
    loop {
        match confirm(advisory_lock, store, age, consensus).await {
            Ok(()) => {
                if !held {
                    tracing::info!("acquired the lock on the region's database again");
                }
                held = true;
            }
            Err(taken @ AdvisoryLockError::Taken { .. }) => {
                age.lost();
                return taken;
            }
            Err(AdvisoryLockError::Store(error)) => {
                age.lost();
                if held {
                    tracing::warn!(%error,
                        "lost the lock on the region's database: acquiring it again");
                    held = false;
                    continue;
                }
            }
        }
        tokio::time::sleep(CONFIRM_EVERY).await;
    }
}

async fn confirm(
    advisory_lock: &mut AdvisoryLock,
    store: &dyn Store,
    age: &ViewAge,
    consensus: &Consensus,
) -> Result<(), AdvisoryLockError> {
    // The time is taken before the request, because the lock is only known to be held at some
    // moment after it.
    let asked = age.now();
    let database = Box::pin(advisory_lock.confirm(store.log(), store.writer_epoch())).await?;
    age.held(asked);
    let agrees = consensus.shared().compare_clock(asked, database, age.now());
    consensus.report(CLOCK, (!agrees).then(|| IssuanceBlock::DatabaseClock.to_string()));
    Ok(())
}

/// Releases the lock, if there is one, so that the next node does not have to wait.
pub async fn release(advisory_lock: Option<AdvisoryLock>) {
    if let Some(advisory_lock) = advisory_lock {
        advisory_lock.release().await;
    }
}

/// Returns the nodes that may share the database. A node without connections does not receive the
/// revocations of others.
#[must_use]
pub const fn sharing_mode(settings: &NodeSettings) -> SharingMode {
    if settings.listen.peer.is_some() { SharingMode::Members } else { SharingMode::Alone }
}
