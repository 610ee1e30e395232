//! Keeps the lock on the region's database while the node runs. See [`Hold`] for its purpose. Each
//! confirmation also compares this machine's clock with that of the database server, which is the
//! same for all machines of the region.

use std::{sync::Arc, time::Duration};

use exequatur_cluster::consensus::Consensus;
use exequatur_ledger::IssuanceBlock;
use exequatur_platform::clock::Clock;
use exequatur_revocation::ViewAge;
use exequatur_store::{Hold, HoldError, Store};

/// The interval at which the lock is confirmed. A node that has lost it refuses requests after this
/// time.
const CONFIRM_EVERY: Duration = Duration::from_millis(500);
/// The part of the node that reports a wrong clock.
const CLOCK: &str = "clock of the database";

/// Returns the age of the revocation view of a region on a single machine. The view is complete
/// while the node holds the lock on the database, because then no other machine serves for the
/// region.
pub fn view_age(hold: Option<&Hold>, clock: &Arc<dyn Clock>) -> Arc<ViewAge> {
    let clock = Arc::clone(clock);
    Arc::new(match hold {
        Some(_) => ViewAge::for_database_holder(clock),
        None => ViewAge::alone(clock),
    })
}

/// Compares the clocks before the node serves its first request. [`keep`] handles errors.
pub async fn compare_clocks(
    hold: Option<&mut Hold>,
    store: &dyn Store,
    age: &ViewAge,
    consensus: &Consensus,
) {
    if let Some(hold) = hold {
        let _ = confirm(hold, store, age, consensus).await;
    }
}

/// Confirms the lock periodically, and updates the age of the view. Returns when another node has
/// taken the database. Never returns if there is no lock.
pub async fn keep(
    hold: Option<&mut Hold>,
    store: &dyn Store,
    age: &ViewAge,
    consensus: &Consensus,
) -> HoldError {
    let Some(hold) = hold else { return std::future::pending().await };
    let mut held = true;
    loop {
        match confirm(hold, store, age, consensus).await {
            Ok(()) => {
                if !held {
                    tracing::info!("acquired the lock on the region's database again");
                }
                held = true;
            }
            Err(taken @ HoldError::Taken { .. }) => {
                age.lost();
                return taken;
            }
            Err(HoldError::Store(error)) => {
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
    hold: &mut Hold,
    store: &dyn Store,
    age: &ViewAge,
    consensus: &Consensus,
) -> Result<(), HoldError> {
    // The time is taken before the request, because the lock is only known to be held at some
    // moment after it.
    let asked = age.now();
    let database = Box::pin(hold.confirm(store.log(), store.writer_epoch())).await?;
    age.held(asked);
    let agrees = consensus.shared().compare_clock(asked, database, age.now());
    consensus.report(CLOCK, (!agrees).then(|| IssuanceBlock::DatabaseClock.to_string()));
    Ok(())
}

/// Releases the lock, if there is one, so that the next node does not have to wait.
pub async fn release(hold: Option<Hold>) {
    if let Some(hold) = hold {
        hold.release().await;
    }
}
