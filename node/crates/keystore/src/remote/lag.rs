//! Waits for a server that has not seen the last write yet.
//!
//! A standby of OpenBao serves reads from its own copy, and does not report that it lags, as Vault
//! does with the status 412. Behind a load balancer, any request may reach such a server, even
//! after another one has found the key. So if the key should exist, "not found" is accepted only
//! after some seconds.

use std::{collections::BTreeMap, time::Duration};

/// The time for which a server may lag.
const LAG_MAX: Duration = Duration::from_secs(5);
/// The number of pauses into which that time is divided.
const PAUSES: u32 = 25;

/// The keys that have appeared so recently that a server may lack them. All times are readings of the
/// monotonic clock.
#[derive(Default)]
pub(crate) struct NewKeys {
    /// The time until which each key is new.
    until: BTreeMap<String, Duration>,
    has_listed: bool,
}

impl NewKeys {
    /// Records a key that this process has created.
    pub(crate) fn add(&mut self, name: &str, now: Duration) {
        self.until.insert(name.to_owned(), now.saturating_add(LAG_MAX));
    }

    /// Records a key that was deleted.
    pub(crate) fn remove(&mut self, name: &str) {
        self.until.remove(name);
    }

    /// Records a listing. Returns its names and those of the new keys that it lacks, in order.
    pub(crate) fn complete(&mut self, listed: &[String], now: Duration) -> Vec<String> {
        // The keys of the first listing are not new: they existed before this process started.
        let until = if self.has_listed { now.saturating_add(LAG_MAX) } else { Duration::ZERO };
        self.has_listed = true;
        self.until.retain(|name, until| now < *until || listed.contains(name));
        for name in listed {
            self.until.entry(name.clone()).or_insert(until);
        }
        self.until.keys().cloned().collect()
    }

    pub(crate) fn contains(&self, name: &str, now: Duration) -> bool {
        self.until.get(name).is_some_and(|until| now < *until)
    }
}

/// Repeats `attempt` while its outcome may come from a server that lags, and returns the last outcome.
#[expect(clippy::disallowed_methods, reason = "the caller's thread may block")]
pub(crate) fn repeat<T>(attempt: impl Fn() -> T, may_lag: impl Fn(&T) -> bool) -> T {
    for _ in 0..PAUSES {
        let outcome = attempt();
        if !may_lag(&outcome) {
            return outcome;
        }
        std::thread::sleep(LAG_MAX / PAUSES);
    }
    attempt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_key_survives_a_listing_that_lacks_it() {
        let mut keys = NewKeys::default();
        let now = Duration::from_secs(100);
        keys.complete(&["old".to_owned()], now);
        keys.complete(&["old".to_owned(), "other".to_owned()], now);
        keys.add("own", now);
        assert!(keys.contains("other", now) && !keys.contains("old", now));
        assert_eq!(keys.complete(&[], now), ["other", "own"]);
        assert_eq!(keys.complete(&["own".to_owned()], now + LAG_MAX), ["own"]);
        assert!(!keys.contains("own", now + LAG_MAX));
    }
}
