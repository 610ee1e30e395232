//! The timeouts of consensus. All of them are derived from the longest round trip between two
//! regions.

use std::time::Duration;

/// The shortest heartbeat interval. With a shorter one, a busy scheduler looks like a lost leader.
const HEARTBEAT_MIN: Duration = Duration::from_millis(100);
/// The time that a failover takes in addition to heartbeats and round trips, to open connections
/// and because of slow disks.
const FAILOVER_ALLOWANCE: Duration = Duration::from_secs(1);

/// The timeouts of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// Longest round trip between two regions.
    pub max_rtt: Duration,
    /// The interval between heartbeats of the leader: 1.5 round trips, but at least 100 ms.
    pub heartbeat: Duration,
    /// The shortest election timeout: 3 heartbeats.
    pub election_min: Duration,
    /// The longest election timeout: 4 heartbeats.
    pub election_max: Duration,
    /// The longest time without a leader after the loss of one: 8 heartbeats, 4 round trips and a
    /// second.
    pub failover_max: Duration,
}

impl RaftTiming {
    /// Derives the timeouts from the longest round trip.
    #[must_use]
    pub fn new(max_rtt: Duration) -> Self {
        let heartbeat = HEARTBEAT_MIN.max(max_rtt.saturating_mul(3) / 2);
        let round_trips = max_rtt.saturating_mul(4);
        Self {
            max_rtt,
            heartbeat,
            election_min: heartbeat.saturating_mul(3),
            election_max: heartbeat.saturating_mul(4),
            failover_max: heartbeat
                .saturating_mul(8)
                .saturating_add(round_trips)
                .saturating_add(FAILOVER_ALLOWANCE),
        }
    }

    /// Returns the time without contact after which a leader counts as lost. It is two election
    /// timeouts, so that a running election causes no alarm.
    #[must_use]
    pub const fn silence_max(&self) -> Duration {
        self.election_max.saturating_mul(2)
    }

    /// Returns the longest time until the leader has confirmed a probe: the time until its next
    /// heartbeat, which may be up to a quarter of the interval late, and one round trip.
    #[must_use]
    pub fn probe_max(&self) -> Duration {
        (self.heartbeat.saturating_mul(5) / 4).saturating_add(self.max_rtt)
    }

    /// Returns the age that a view may reach during a failover without any other fault. It consists
    /// of the failover, the interval between two probes (an eighth of `max_staleness`) and the time
    /// that a probe takes.
    #[must_use]
    pub fn reached_staleness(&self, max_staleness: Duration) -> Duration {
        self.failover_max.saturating_add(max_staleness / 8).saturating_add(self.probe_max())
    }

    /// Returns the shortest `max_staleness`, in whole seconds, that outlasts a failover.
    #[must_use]
    pub fn staleness_min(&self) -> Duration {
        let reached = self.failover_max.saturating_add(self.probe_max());
        let eighths = reached.saturating_mul(8).as_millis();
        // s - s/8 >= F + P, so s >= 8/7 * (F + P).
        let seconds = eighths.div_ceil(7).div_ceil(1_000);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(number: u64) -> Duration {
        Duration::from_millis(number)
    }

    #[test]
    fn timeouts_scale_with_the_round_trip() {
        let timing = RaftTiming::new(ms(250));
        assert_eq!(timing.heartbeat, ms(375));
        assert_eq!((timing.election_min, timing.election_max), (ms(1_125), ms(1_500)));
        assert_eq!(timing.failover_max, ms(3_000 + 1_000 + 1_000));
        let probe = Duration::from_micros(468_750) + ms(250);
        assert_eq!(timing.reached_staleness(ms(10_000)), ms(5_000 + 1_250) + probe);
        assert_eq!(timing.staleness_min(), ms(7_000));
    }

    #[test]
    fn heartbeat_interval_has_a_lower_bound() {
        let timing = RaftTiming::new(ms(1));
        assert_eq!(timing.heartbeat, ms(100));
        assert_eq!(timing.failover_max, ms(800 + 4 + 1_000));
    }

    #[test]
    fn minimum_staleness_is_the_smallest_sufficient_value() {
        for rtt in 1..5_000 {
            let timing = RaftTiming::new(ms(rtt));
            let least = timing.staleness_min();
            assert!(timing.reached_staleness(least) <= least, "{rtt}");
            let shorter = least - ms(1_000);
            assert!(timing.reached_staleness(shorter) > shorter, "{rtt}");
        }
    }
}
