//! Logs the faults that make the node refuse requests: when a fault begins and when it ends, not
//! for each request.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_core::refusal::RefusalId;
use exequatur_platform::{clock::Clock, sync::lock};

/// The time without such a refusal after which a fault has ended. If only some requests fail, there
/// are not two log lines for each of them.
const QUIET: Duration = Duration::from_secs(10);

/// The faults that refuse requests now.
#[derive(Default)]
pub(crate) struct Outages {
    /// True if there are any. Requests that succeed then need no lock.
    any: AtomicBool,
    /// The time of the last refusal, by its id.
    last: Mutex<BTreeMap<RefusalId, Duration>>,
}

impl Outages {
    /// Records that a request was refused because of a fault.
    pub(crate) fn refused(&self, id: RefusalId, fault: &str, clock: &dyn Clock) {
        if self.begins(id, clock.monotonic()) {
            tracing::warn!(refusal = %id, fault, "requests are refused");
        }
    }

    /// Records that a request succeeded.
    pub(crate) fn answered(&self, clock: &dyn Clock) {
        if self.any.load(Ordering::Relaxed) {
            for id in self.end(clock.monotonic()) {
                tracing::info!(refusal = %id, "requests are no longer refused for this reason");
            }
        }
    }

    fn begins(&self, id: RefusalId, now: Duration) -> bool {
        // The flag changes only under the lock, so that `end` cannot clear it after this insertion.
        let mut last = lock(&self.last);
        self.any.store(true, Ordering::Relaxed);
        last.insert(id, now).is_none()
    }

    /// Removes the faults that have ended.
    fn end(&self, now: Duration) -> Vec<RefusalId> {
        let mut last = lock(&self.last);
        let mut ended = Vec::new();
        last.retain(|id, at| {
            let remains = now.saturating_sub(*at) < QUIET;
            if !remains {
                ended.push(*id);
            }
            remains
        });
        self.any.store(!last.is_empty(), Ordering::Relaxed);
        ended
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::refusal::{AUDIT_UNAVAILABLE, SIGNING_UNAVAILABLE};

    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn fault_is_reported_once_at_start_and_end() {
        let outages = Outages::default();
        let mut begun = Vec::new();
        for request in 0..1_000 {
            let id = if request % 2 == 0 { AUDIT_UNAVAILABLE } else { SIGNING_UNAVAILABLE };
            if outages.begins(id, at(request / 100)) {
                begun.push(id);
            }
            assert!(outages.end(at(request / 100)).is_empty(), "every second request succeeds");
        }
        assert_eq!(begun, [AUDIT_UNAVAILABLE, SIGNING_UNAVAILABLE]);
        assert!(outages.end(at(18)).is_empty());
        assert_eq!(outages.end(at(19)).len(), 2);
        assert!(!outages.any.load(Ordering::Relaxed));
        assert!(outages.begins(AUDIT_UNAVAILABLE, at(20)), "the next fault is another one");
    }
}
