//! A circuit breaker: after repeated failures, requests fail at once and the device is tried only
//! occasionally, so that a failed device neither delays requests nor receives more load.

use std::{sync::Mutex, time::Duration};

use exequatur_platform::sync::lock;

/// The number of failures in a row that open the breaker. A single failure is not enough: a worker
/// replaces a closed session itself, and the next call may succeed.
const FAILURES_MAX: u32 = 5;
/// The time for which the open breaker blocks calls before it allows one. After the device has
/// recovered, issuance must resume within five seconds.
const PAUSE: Duration = Duration::from_secs(1);

/// The circuit breaker of a key. All times are readings of the same monotonic clock.
#[derive(Default)]
pub(super) struct Breaker(Mutex<State>);

#[derive(Default)]
struct State {
    failures: u32,
    next_attempt: Duration,
}

impl Breaker {
    /// Returns whether a call is allowed now. The open breaker allows one call per pause as a
    /// probe. It does not wait for the result, so a lost probe cannot keep the breaker open.
    pub(super) fn admits(&self, now: Duration) -> bool {
        let mut state = lock(&self.0);
        if state.failures < FAILURES_MAX {
            return true;
        }
        if now < state.next_attempt {
            return false;
        }
        state.next_attempt = now.saturating_add(PAUSE);
        true
    }

    /// Returns whether all calls are allowed.
    pub(super) fn is_closed(&self) -> bool {
        lock(&self.0).failures < FAILURES_MAX
    }

    /// Records a successful call, which closes the breaker.
    pub(super) fn succeeded(&self) {
        lock(&self.0).failures = 0;
    }

    /// Records a failed call.
    pub(super) fn failed(&self, now: Duration) {
        let mut state = lock(&self.0);
        state.failures = state.failures.saturating_add(1);
        if state.failures >= FAILURES_MAX {
            state.next_attempt = now.saturating_add(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn opened() -> Breaker {
        let breaker = Breaker::default();
        for _ in 0..FAILURES_MAX {
            assert!(breaker.admits(NOW));
            breaker.failed(NOW);
        }
        breaker
    }

    #[test]
    fn breaker_opens_only_after_consecutive_failures() {
        let breaker = Breaker::default();
        for _ in 0..100 {
            for _ in 1..FAILURES_MAX {
                breaker.failed(NOW);
            }
            assert!(breaker.admits(NOW) && breaker.is_closed());
            breaker.succeeded();
        }
        assert!(!opened().is_closed());
    }

    #[test]
    fn an_open_breaker_lets_one_call_through_in_each_pause() {
        let breaker = opened();
        assert!(!breaker.admits(NOW));
        for probe in 1..10 {
            let later = NOW + PAUSE * probe;
            assert!(breaker.admits(later));
            assert!(!breaker.admits(later));
        }
    }

    #[test]
    fn breaker_closes_only_after_a_success() {
        let breaker = opened();
        let later = NOW + PAUSE;
        assert!(breaker.admits(later));
        breaker.failed(later);
        assert!(!breaker.admits(later) && !breaker.is_closed());
        assert!(breaker.admits(later + PAUSE));
        breaker.succeeded();
        assert!(breaker.admits(later + PAUSE) && breaker.is_closed());
    }
}
