//! Probes the leader periodically to determine the age of the revocation view.
//!
//! A probe is sent every eighth of the shortest `max_staleness`, at least every two seconds, and at
//! once after a pause of the machine, whether or not the previous one has returned. It is abandoned
//! after `max_staleness`, because it would then confirm a stale view. When the published state
//! contains the index that the leader returned, the view is current as of the time at which the
//! probe was *sent*. The time of the response does not matter, since it may have been delayed. The
//! clock is read before anything else. So if the node is paused in between, the view counts as
//! older than it is, never as younger.

use std::{sync::Arc, time::Duration};

use exequatur_consensus::consensus::{ReadIndexError, ReadsIndex};
use exequatur_ledger::{DigestVerdict, LogId};
use exequatur_platform::{
    clock::every,
    telemetry::metrics::{Metrics, ProbeMeters},
};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::ViewAge;

/// The minimum number of probes per shortest `max_staleness`.
const PROBES: u32 = 8;
/// The longest interval. Without the database, a view that is five seconds old is not used.
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The interval while requests wait for a probe after a pause.
const INTERVAL_AWAITED: Duration = Duration::from_millis(100);

/// Sends probes.
#[derive(Clone)]
pub struct Prober {
    /// The leader to probe.
    pub leader: Arc<dyn ReadsIndex>,
    /// The position of the published view, which decides requests.
    pub published: watch::Receiver<Option<LogId>>,
    /// The age of the view, which the probe updates.
    pub age: Arc<ViewAge>,
    /// The shortest `max_staleness` of the region and its resources.
    pub max_staleness: watch::Receiver<Duration>,
    /// The metrics of the probe.
    pub metrics: Arc<Metrics>,
    /// A signal that this node must stop.
    pub diverged: watch::Sender<Option<Divergence>>,
}

/// This node's ledger differs from that of most voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the ledger of this node differs from that of most voters after entry {index} (I-C3). Either \
     the disk, the memory or the program of this node is faulty, or the other voters were restored \
     from a backup and have lost entries. Find out which before you change anything. If the others \
     are complete, let it join as a new node with `exequatur recover --new-node`. If \
     they have lost entries, keep this node's directory: `exequatur recover` can continue \
     with it"
)]
pub struct Divergence {
    /// The index of the entry after which the ledgers differ.
    pub index: u64,
}

impl Prober {
    /// Probes until the node stops.
    pub async fn run(self) {
        let mut limits = self.max_staleness.clone();
        let schedule = |limit: Duration| {
            let interval = INTERVAL_MAX.min(limit / PROBES);
            // No more probes are in progress than are sent within their time limit.
            let room = limit.as_millis().checked_div(interval.as_millis());
            (
                every(interval),
                room.and_then(|room| usize::try_from(room).ok()).unwrap_or(usize::MAX),
            )
        };
        let (mut due, mut room) = schedule(*limits.borrow_and_update());
        let mut awaited = every(INTERVAL_AWAITED);
        let mut in_progress = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = in_progress.join_next() => {}
                _ = due.tick(), if in_progress.len() < room => {
                    in_progress.spawn(self.clone().send());
                }
                // Probes that hang leave room for the regular ones.
                _ = awaited.tick(), if self.age.awaits_probe() && in_progress.len() < room / 2 => {
                    in_progress.spawn(self.clone().send());
                }
                () = self.age.woken() => {}
                Ok(()) = limits.changed() => (due, room) = schedule(*limits.borrow()),
            }
        }
    }

    /// Sends one probe.
    async fn send(mut self) {
        let sent = self.age.now();
        let meters = self.metrics.probes.clone();
        let limit = *self.max_staleness.borrow();
        let said = timeout(limit, self.leader.read_index(limit)).await;
        let confirmation = match said {
            Ok(Ok(confirmation)) => confirmation,
            Ok(Err(error)) => {
                tracing::debug!(%error, "the leader did not confirm the view of revocations");
                return count_failure(&meters, &error);
            }
            Err(_) => {
                meters.no_answer.inc();
                return;
            }
        };
        match confirmation.verdict {
            DigestVerdict::Unknown | DigestVerdict::Same => {}
            // A view that differs from the leader's is not confirmed, so it becomes stale. The node
            // stops only if it differs from most voters, because the leader may be the faulty one.
            DigestVerdict::Differs => return self.differs(),
            DigestVerdict::Minority { index } => {
                self.differs();
                self.diverged.send_replace(Some(Divergence { index }));
                return;
            }
        }
        let index = confirmation.read_index;
        let there = |applied: &Option<LogId>| applied.is_some_and(|id| id.index >= index);
        // The leader's answer is not enough: the view that decides requests must contain that
        // index.
        match timeout(limit, self.published.wait_for(there)).await {
            Ok(Ok(_)) => {
                self.age.confirmed(sent);
                meters.confirmed.inc();
                let took = self.age.now().boottime.saturating_sub(sent.boottime);
                meters.seconds.observe(took.as_secs_f64());
            }
            Ok(Err(_)) | Err(_) => {
                meters.behind.inc();
            }
        }
    }

    /// Records that this node's view differs from that of another node, and so cannot be confirmed.
    fn differs(&self) {
        self.metrics.probes.differs.inc();
        self.metrics.invariant_violated("I-C3");
    }
}

fn count_failure(meters: &ProbeMeters, error: &ReadIndexError) {
    let counter = match error {
        ReadIndexError::NoLeader => &meters.no_leader,
        ReadIndexError::NoAnswer { .. } => &meters.no_answer,
        ReadIndexError::NoQuorum { .. } => &meters.no_quorum,
    };
    counter.inc();
}

#[cfg(test)]
#[path = "probe_test.rs"]
mod tests;
