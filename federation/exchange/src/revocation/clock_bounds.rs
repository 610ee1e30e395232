//! Bounds of the current time, because no single clock is reliable.

use std::time::Duration;

use exequatur_core::time::{Ttl, UnixTime};

/// Safety margin for a wrong clock, so that no revoked token becomes valid again. It is longer than
/// any request takes.
const MARGIN: Ttl = Ttl::from_seconds(600);

/// Returns a time that has certainly passed: anything that expired before it may be deleted. Both
/// this machine's `clock` and the regions' common time must have passed it, since the clock may be
/// wrong and a leader may lie about the common time.
#[must_use]
pub fn past(common: UnixTime, clock: UnixTime) -> UnixTime {
    common.min(clock).minus(MARGIN)
}

/// Maximum delay of the common time. An idle region reports its time every 10 s, and the report may
/// be delayed.
const LAG: Ttl = Ttl::from_seconds(60);

/// Returns the time of a cut-off, which ends every login before it. This is `clock` if it is close
/// to the common time. Otherwise the result is late rather than early: a new login may have to wait
/// for a minute, but no login that should end survives.
///
/// Without a connection to the other regions, the common time stands still. `age` is the age of the
/// view, or `None` if the node has had no connection since its start.
#[must_use]
pub fn cut_off_time(common: UnixTime, age: Option<Duration>, clock: UnixTime) -> UnixTime {
    let Some(age) = age else { return clock.max(common) };
    let age = Ttl::from_seconds(u32::try_from(age.as_secs()).unwrap_or(u32::MAX));
    let latest = common.plus(LAG).plus(age);
    if (common..=latest).contains(&clock) { clock } else { latest }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_local_clock_expires_nothing_in_a_federation() {
        let at = UnixTime::from_seconds;
        assert_eq!(past(at(10_000), at(4_000_000_000)), at(9_400));
        assert_eq!(past(at(0), at(10_000)), at(0), "no common time yet: nothing is past");
    }

    #[test]
    fn fast_common_time_expires_nothing() {
        let at = UnixTime::from_seconds;
        assert_eq!(past(at(4_102_444_800), at(10_000)), at(9_400));
    }

    #[test]
    fn wrong_clock_does_not_shorten_a_cut_off() {
        let at = UnixTime::from_seconds;
        for (clock, present_) in
            [(10_000, 10_000), (10_060, 10_060), (9_999, 10_060), (10_061, 10_060), (0, 10_060)]
        {
            let got = cut_off_time(at(10_000), Some(Duration::ZERO), at(clock));
            assert_eq!(got, at(present_), "{clock}");
        }
    }

    #[test]
    fn cut_off_during_outage_ends_login_from_that_outage() {
        let at = UnixTime::from_seconds;
        let hour = Some(Duration::from_secs(3_600));
        for (age, clock, present_) in [
            (hour, 13_600, 13_600),
            (hour, 13_661, 13_660),
            (hour, 9_000, 13_660),
            (None, 13_600, 13_600),
            (None, 9_000, 10_000),
        ] {
            let got = cut_off_time(at(10_000), age, at(clock));
            assert_eq!(got, at(present_), "{age:?} {clock}");
        }
    }
}
