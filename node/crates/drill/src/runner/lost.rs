//! Counts the revocations of a drill that did not reach the ledger. The source is the outbox in the
//! region's database, which has those of every node and survives the stop of a process.

use std::{ops::RangeInclusive, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_store::{OutboxKey, OutboxQuery, OutboxState};
use tokio::time::{sleep, timeout};

use super::{BACK_INTERVAL, DrillRunner, LOOK_INTERVAL};

/// The maximum time for which the figures wait for pending revocations.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// The key and the state of each row that is pending or rejected.
type UndeliveredRows = Vec<(OutboxKey, OutboxState)>;

impl DrillRunner {
    /// Returns the number of lost revocations, of those that were requested from `began` until now.
    /// Returns `None` if the database does not answer.
    pub(super) async fn lost_since(&self, began: UnixTime) -> Option<u64> {
        lost(began..=self.clock.now(), || self.undelivered(began)).await
    }

    /// Returns whether the region's database has a revocation that the ledger lacks, or `None` if it does
    /// not answer at once. It must not delay the other stop conditions.
    pub(super) async fn has_pending_revocation(&self) -> Option<bool> {
        let rows = timeout(LOOK_INTERVAL, self.undelivered(self.clock.now())).await.ok()??;
        Some(rows.iter().any(|(_, state)| *state == OutboxState::Pending))
    }

    /// Reads the outbox, with the rows that have expired since `began`.
    async fn undelivered(&self, began: UnixTime) -> Option<UndeliveredRows> {
        let mut which = OutboxQuery { after: None, beyond: None, now: began };
        let mut rows = Vec::new();
        loop {
            let page = self.store.outbox(which).await.ok()?;
            let Some(last) = page.last() else { return Some(rows) };
            which.after = Some(last.key);
            rows.extend(page.iter().map(|row| (row.key, row.state)));
        }
    }
}

/// Waits until no row of a period is pending, but at most [`DRAIN_MAX`]. Returns the number of its
/// rows that are left.
async fn lost<F>(period: RangeInclusive<UnixTime>, mut read: impl FnMut() -> F) -> Option<u64>
where
    F: Future<Output = Option<UndeliveredRows>>,
{
    let mut left = None;
    let drain = async {
        loop {
            if let Some(mut rows) = read().await {
                rows.retain(|(key, _)| period.contains(&key.requested_at()));
                left = Some(rows.len() as u64);
                if rows.iter().all(|(_, state)| *state != OutboxState::Pending) {
                    return;
                }
            }
            sleep(BACK_INTERVAL).await;
        }
    };
    // After the timeout, the rows that are still pending count as lost.
    let _ = timeout(DRAIN_MAX, drain).await;
    left
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_revocation_of_the_drill_is_lost_if_it_is_rejected_or_stays_pending() {
        let row = |second: u128, state| {
            (OutboxKey { receipt: (second << 96).to_be_bytes(), position: 0 }, state)
        };
        let pending = |second| row(second, OutboxState::Pending);
        let rejected = |second| row(second, OutboxState::Rejected { index: 1 });
        // The answers of the database, one after the other. Then it no longer answers.
        for (answers, expected) in [
            (vec![Some(vec![rejected(9), pending(21)])], Some(0)),
            (vec![Some(vec![pending(15)]), None, Some(vec![])], Some(0)),
            (vec![Some(vec![pending(15)]), Some(vec![rejected(15)])], Some(1)),
            (vec![Some(vec![rejected(10), pending(20)])], Some(2)),
            (vec![None], None),
        ] {
            let period = UnixTime::from_seconds(10)..=UnixTime::from_seconds(20);
            let mut next = answers.iter().cloned();
            let found = lost(period, || ready(next.next().flatten())).await;
            assert_eq!(found, expected, "{answers:?}");
        }
    }
}
