//! The clock interface: the only place that reads the machine's time.

mod running;
mod timers;
mod within;

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use exequatur_core::time::{Moment, UnixTime};
use rustix::time::{ClockId, Timespec, clock_gettime};

pub use running::RunningClock;
pub use timers::{align_timers, every, next_tick};
pub use within::{within, within_parts};

/// The time source of a node. The simulator implements it with an offset and drift.
pub trait Clock: Send + Sync {
    /// Returns the wall clock time in whole seconds.
    fn now(&self) -> UnixTime;

    /// Returns the time of a clock that never jumps, to measure durations. It may stop while the
    /// machine is suspended.
    fn monotonic(&self) -> Duration;

    /// Reads the wall clock together with a clock that never jumps and continues while the machine
    /// is suspended. Use it to measure ages and to detect changes of the wall clock.
    ///
    /// The default implementation combines the other two methods. That is correct for test clocks
    /// without suspension.
    fn moment(&self) -> Moment {
        Moment { boottime: self.monotonic(), wall: Duration::from_secs(self.now().seconds()) }
    }
}

/// The machine's clock.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    started: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts at zero.
    #[must_use]
    pub fn start() -> Self {
        Self { started: Instant::now() }
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    fn now(&self) -> UnixTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        UnixTime::from_seconds(since.as_secs())
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }

    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    fn moment(&self) -> Moment {
        // CLOCK_MONOTONIC stops while the machine is suspended, but CLOCK_BOOTTIME does not.
        let boottime = since_zero(clock_gettime(ClockId::Boottime));
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Moment { boottime, wall }
    }
}

/// Converts a reading into a duration. The kernel never returns negative values for this clock.
fn since_zero(time: Timespec) -> Duration {
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or_default())
}

/// The monotonic clock for token buckets.
#[derive(Clone)]
pub struct MonotonicClock(pub Arc<dyn Clock>);

impl governor::clock::Clock for MonotonicClock {
    type Instant = Duration;

    fn now(&self) -> Duration {
        self.0.monotonic()
    }
}

#[cfg(any(test, feature = "testing"))]
pub mod testing {
    //! A clock for tests. A test sets the time awake, the time suspended and the changes of the
    //! wall clock separately.

    use std::sync::Mutex;

    use super::*;
    use crate::sync::lock;

    /// The initial time of the wall clock.
    const START: Duration = Duration::from_secs(1_800_000_000);

    /// A clock that changes only when a test moves it.
    #[derive(Default)]
    pub struct HandClock(Mutex<ClockOffsets>);

    #[derive(Clone, Copy, Default)]
    struct ClockOffsets {
        awake: Duration,
        asleep: Duration,
        ahead: Duration,
        behind: Duration,
    }

    impl HandClock {
        /// Advances the time.
        pub fn pass(&self, time: Duration) {
            self.change(|hands| hands.awake += time);
        }

        /// Advances the time while the machine is suspended.
        pub fn sleep(&self, time: Duration) {
            self.change(|hands| hands.asleep += time);
        }

        /// Sets the wall clock forward.
        pub fn set_forward(&self, time: Duration) {
            self.change(|hands| hands.ahead += time);
        }

        /// Sets the wall clock back.
        pub fn set_back(&self, time: Duration) {
            self.change(|hands| hands.behind += time);
        }

        fn change(&self, change: impl FnOnce(&mut ClockOffsets)) {
            change(&mut lock(&self.0));
        }

        fn offsets(&self) -> ClockOffsets {
            *lock(&self.0)
        }
    }

    impl Clock for HandClock {
        fn now(&self) -> UnixTime {
            UnixTime::from_seconds(self.moment().wall.as_secs())
        }

        fn monotonic(&self) -> Duration {
            self.offsets().awake
        }

        fn moment(&self) -> Moment {
            let ClockOffsets { awake, asleep, ahead, behind } = self.offsets();
            let boottime = awake + asleep;
            let wall = (START + boottime + ahead).saturating_sub(behind);
            Moment { boottime, wall }
        }
    }
}

/// Formats a time as RFC 3339.
#[must_use]
pub fn rfc3339(time: UnixTime) -> String {
    let seconds = i64::try_from(time.seconds()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_clock_matches_the_kernel() {
        let clock = SystemClock::start();
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        let first = clock.moment();
        let second = clock.moment();
        assert!(first.boottime.as_secs_f64() >= uptime.floor(), "{first:?}, up for {uptime}");
        assert!(second.boottime >= first.boottime, "it never steps back");
        assert!(clock.now().seconds() >= first.wall.as_secs());
    }
}
