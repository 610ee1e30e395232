//! Bounds of the current time, because no single clock is reliable.

use std::time::Duration;

use exequatur_core::time::{Ttl, UnixTime};

/// Safety margin for a wrong clock, so that no revoked token becomes valid again. It is longer than
/// any request takes.
const MARGIN: Ttl = Ttl::from_seconds(600);

/// Returns a time that has certainly passed: anything that expired before it may be deleted. Both
/// this machine's `clock` and the regions' replicated time must have passed it, since the clock may
/// be wrong and a leader may lie about replicated time.
#[must_use]
pub fn past(common: UnixTime, clock: UnixTime) -> UnixTime {
    common.min(clock).minus(MARGIN)
}

/// Maximum delay of replicated time. An idle region reports its time every 10 s, and the report may
/// be delayed.
const LAG: Ttl = Ttl::from_seconds(60);

/// The present for a revocation. It is one instant while the node's clock fits the regions' common
/// time. Otherwise either may be wrong, and each question is judged by the bound under which the
/// revocation ends more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Present {
    /// The bound that decides whether something has expired, such as an old event or a block.
    pub earliest: UnixTime,
    /// The bound that decides whether a stated time is in the future, and the time of a cut-off that
    /// states none. It is never earlier than the node's clock. A new login may have to wait for it,
    /// but no login that should end survives.
    pub latest: UnixTime,
}

impl Present {
    /// Returns the present by the regions' `common` time and the node's `clock`.
    ///
    /// Without a connection to the other regions, replicated time stands still. `age` is the age of
    /// the view, or `None` if the node has had no connection since its start. A fresh view does not
    /// prove a fresh time: after an outage, the view is confirmed before any region has reported its
    /// time again. So a clock that is ahead of replicated time may well be right.
    #[must_use]
    pub fn new(common: UnixTime, age: Option<Duration>, clock: UnixTime) -> Self {
        let Some(age) = age else { return clock.max(common).into() };
        let age = Ttl::from_seconds(u32::try_from(age.as_secs()).unwrap_or(u32::MAX));
        let by_common_time = common.plus(LAG).plus(age);
        if (common..=by_common_time).contains(&clock) {
            return clock.into();
        }
        Self { earliest: common, latest: clock.max(by_common_time) }
    }
}

impl From<UnixTime> for Present {
    /// Takes a time that is known to be right.
    fn from(now: UnixTime) -> Self {
        Self { earliest: now, latest: now }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_local_clock_expires_nothing_in_a_federation() {
        let at = UnixTime::from_seconds;
        assert_eq!(past(at(10_000), at(4_000_000_000)), at(9_400));
        assert_eq!(past(at(0), at(10_000)), at(0), "no replicated time yet: nothing is past");
    }

    #[test]
    fn fast_common_time_expires_nothing() {
        let at = UnixTime::from_seconds;
        assert_eq!(past(at(4_102_444_800), at(10_000)), at(9_400));
    }

    fn bounds(age: Option<u64>, clock: u64) -> [u64; 2] {
        let at = UnixTime::from_seconds;
        let present = Present::new(at(10_000), age.map(Duration::from_secs), at(clock));
        [present.earliest.seconds(), present.latest.seconds()]
    }

    #[test]
    fn a_clock_that_fits_the_common_time_is_the_present() {
        for (age, clock) in
            [(Some(0), 10_000), (Some(0), 10_060), (Some(3_600), 13_600), (None, 13_600)]
        {
            assert_eq!(bounds(age, clock), [clock; 2], "{age:?}");
        }
    }

    #[test]
    fn a_slow_clock_does_not_shorten_a_cut_off() {
        assert_eq!(bounds(Some(0), 9_999), [10_000, 10_060]);
        assert_eq!(bounds(Some(3_600), 0), [10_000, 13_660]);
        assert_eq!(bounds(None, 9_000), [10_000; 2]);
    }

    #[test]
    fn an_old_common_time_does_not_shorten_a_cut_off() {
        for (age, clock) in [(0, 10_061), (0, 10_420), (1, 90_000), (3_600, 13_661)] {
            assert_eq!(bounds(Some(age), clock), [10_000, clock], "{age}");
        }
    }
}
