//! Decides when a node reads a key store whose calls cost money.
//!
//! A key that another machine creates reaches the ledger within seconds, so the ledger tells the
//! node when to read the key store. Routine readings find only the keys that a command has created,
//! and can be rare.

use std::time::Duration;

/// The time for which a node keeps looking for a key that only the ledger has. A listing may lag for
/// minutes, but a key in another machine's memory never appears.
const EXPECTED_FOR: Duration = Duration::from_secs(300);

/// The times at which a key store is read. All are on the monotonic clock.
pub(crate) struct LookSchedule {
    interval: Duration,
    next: Duration,
    expected_until: Duration,
}

impl LookSchedule {
    /// Creates a schedule whose first look is due at once.
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, next: Duration::ZERO, expected_until: Duration::ZERO }
    }

    /// Makes the next look due.
    pub(crate) const fn look_soon(&mut self) {
        self.next = Duration::ZERO;
    }

    /// Records that the ledger has a new key, which the node lacks.
    pub(crate) const fn expect_key(&mut self, now: Duration) {
        self.expected_until = now.saturating_add(EXPECTED_FOR);
    }

    /// Returns whether a look is due, and counts it as made if so.
    pub(crate) fn begin_look(&mut self, now: Duration, lacks_key: bool) -> bool {
        let is_due = now >= self.next || (lacks_key && now < self.expected_until);
        if is_due {
            self.next = now.saturating_add(self.interval);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);
    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn without_an_interval_every_look_is_due() {
        let mut schedule = LookSchedule::new(Duration::ZERO);
        assert!(schedule.begin_look(NOW, false) && schedule.begin_look(NOW, false));
    }

    #[test]
    fn only_a_cause_brings_a_look_forward() {
        let mut schedule = LookSchedule::new(HOUR);
        assert!(schedule.begin_look(NOW, false));
        assert!(!schedule.begin_look(NOW + HOUR / 2, false));
        let later = NOW + HOUR;
        assert!(schedule.begin_look(later, false));
        schedule.expect_key(later);
        assert!(schedule.begin_look(later, true));
        assert!(schedule.begin_look(later + EXPECTED_FOR / 2, true));
        assert!(!schedule.begin_look(later + EXPECTED_FOR / 2, false), "the key was found");
        assert!(!schedule.begin_look(later + EXPECTED_FOR, true), "the key never appears");
        schedule.look_soon();
        assert!(schedule.begin_look(later + EXPECTED_FOR, false));
    }
}
