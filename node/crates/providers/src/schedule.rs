//! Schedules fetches of one issuer's keys: refresh, back-off after failures, and the minimum time
//! between fetches that requests cause. The caller passes every time, as a reading of the monotonic
//! clock.

use std::{sync::Arc, time::Duration};

use super::{KeyAges, RefreshError, RemoteUrl, Sender};

/// The minimum time between two fetches that requests of the same kind of sender cause while keys
/// are cached. It prevents forged tokens from flooding the issuer with requests.
const REQUESTED_PAUSE: Duration = Duration::from_secs(30);
/// The pause after the first failure. It doubles with each further failure.
const BACKOFF_FIRST: Duration = Duration::from_secs(1);
/// The maximum pause after failures, and so the maximum delay until a recovered issuer is noticed.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The time for which a discovered key URL is used. A failed fetch discards it immediately.
const LOCATION_AGE_MAX: Duration = Duration::from_secs(3_600);

/// The times of the next fetches, and the results of the previous ones.
#[derive(Default)]
pub(super) struct Schedule {
    due_at: Duration,
    backoff_until: Duration,
    /// The times from which requests may cause the next fetch. Clients have their own, so that
    /// strangers cannot delay them.
    clients_from: Duration,
    strangers_from: Duration,
    failures_in_a_row: u32,
    location: Option<(RemoteUrl, Duration)>,
    tally: Tally,
}

/// The results of the fetches since the start.
#[derive(Clone, Default)]
pub(super) struct Tally {
    pub(super) fetches: u64,
    pub(super) failures: u64,
    pub(super) sets_refused: u64,
    /// The error of the last fetch; `None` if it succeeded.
    pub(super) last_error: Option<Arc<RefreshError>>,
}

impl Schedule {
    /// Records that the background loop starts a fetch.
    pub(super) const fn begin(&mut self) {
        self.tally.fetches += 1;
    }

    /// Records that a request starts a fetch.
    pub(super) const fn begin_for_request(&mut self, now: Duration, sender: Sender) {
        let next = now.saturating_add(REQUESTED_PAUSE);
        match sender {
            Sender::Client => self.clients_from = next,
            Sender::Logout | Sender::Stranger => self.strangers_from = next,
        }
        self.begin();
    }

    /// Records that a fetch returned keys.
    pub(super) fn succeeded(
        &mut self,
        now: Duration,
        freshness: KeyAges,
        discovered: Option<RemoteUrl>,
    ) {
        if let Some(url) = discovered {
            self.location = Some((url, now));
        }
        self.failures_in_a_row = 0;
        self.backoff_until = now;
        self.due_at = now.saturating_add(freshness.refresh_after);
        self.tally.last_error = None;
    }

    /// Records that a fetch failed or returned no usable keys.
    pub(super) fn failed(&mut self, now: Duration, error: Arc<RefreshError>) {
        let doubled = 1_u32.checked_shl(self.failures_in_a_row).unwrap_or(u32::MAX);
        let pause = BACKOFF_FIRST.saturating_mul(doubled).min(BACKOFF_MAX);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.backoff_until = now.saturating_add(pause);
        self.due_at = self.backoff_until;
        // The keys may have moved, so discover their URL again.
        self.location = None;
        self.tally.failures += 1;
        if matches!(*error, RefreshError::Set { .. }) {
            self.tally.sets_refused += 1;
        }
        self.tally.last_error = Some(error);
    }

    /// Returns the time of the next background fetch.
    pub(super) const fn due_at(&self) -> Duration {
        self.due_at
    }

    /// Returns the time that a request must wait before it may cause a fetch; zero if it may do so
    /// now.
    pub(super) fn pause(&self, now: Duration, holds_keys: bool, sender: Sender) -> Duration {
        let next = match sender {
            Sender::Client => self.clients_from,
            Sender::Logout | Sender::Stranger => self.strangers_from,
        };
        // Without keys no token can be verified, so only the back-off after failures delays a
        // fetch.
        let next = if holds_keys { next } else { Duration::ZERO };
        self.backoff_until.max(next).saturating_sub(now)
    }

    /// Returns the discovered key URL if it is not too old.
    pub(super) fn location(&self, now: Duration) -> Option<&RemoteUrl> {
        let (url, found_at) = self.location.as_ref()?;
        (now.saturating_sub(*found_at) < LOCATION_AGE_MAX).then_some(url)
    }

    /// Returns the results of the fetches so far.
    pub(super) const fn tally(&self) -> &Tally {
        &self.tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn backoff_doubles_to_a_minute_and_resets_on_success() {
        let mut schedule = Schedule::default();
        let mut pauses = Vec::new();
        for _ in 0..40 {
            schedule.failed(at(0), Arc::new(RefreshError::Pending));
            pauses.push(schedule.pause(at(0), false, Sender::Client).as_secs());
        }
        assert_eq!(pauses[..8], [1, 2, 4, 8, 16, 32, 60, 60]);
        assert!(pauses[8..].iter().all(|p| *p == 60), "{pauses:?}");
        assert_eq!(schedule.due_at(), at(60));
        schedule.succeeded(at(60), KeyAges::STANDARD, None);
        assert_eq!(schedule.pause(at(60), false, Sender::Client), at(0));
        assert_eq!(schedule.due_at(), at(660));
        schedule.failed(at(660), Arc::new(RefreshError::Pending));
        assert_eq!(schedule.pause(at(660), false, Sender::Client), at(1));
    }

    #[test]
    fn on_demand_fetches_are_thirty_seconds_apart() {
        for (first, other) in
            [(Sender::Client, Sender::Stranger), (Sender::Stranger, Sender::Client)]
        {
            let mut schedule = Schedule::default();
            schedule.begin_for_request(at(100), first);
            schedule.succeeded(at(101), KeyAges::STANDARD, None);
            assert_eq!(schedule.pause(at(101), true, first), at(29));
            assert_eq!(schedule.pause(at(101), true, other), at(0));
            assert_eq!(schedule.pause(at(130), true, first), at(0));
            assert_eq!(schedule.pause(at(101), false, first), at(0));
            schedule.begin();
            let pause = schedule.pause(at(130), true, first);
            assert_eq!(pause, at(0), "the background loop takes no turn away");
        }
    }

    #[test]
    fn discovery_repeats_after_an_hour_or_a_failure() {
        let url = RemoteUrl::configured("https://login.example.com/jwks").unwrap();
        let mut schedule = Schedule::default();
        schedule.succeeded(at(0), KeyAges::STANDARD, Some(url.clone()));
        schedule.succeeded(at(600), KeyAges::STANDARD, None);
        assert_eq!(schedule.location(at(3_599)), Some(&url));
        assert_eq!(schedule.location(at(3_600)), None);
        schedule.succeeded(at(3_600), KeyAges::STANDARD, Some(url.clone()));
        assert_eq!(schedule.location(at(7_000)), Some(&url));
        schedule.failed(at(7_000), Arc::new(RefreshError::Pending));
        assert_eq!(schedule.location(at(7_000)), None);
    }
}
