//! A clock that excludes the time for which the whole machine or process was paused.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_core::time::{Moment, UnixTime};

use super::Clock;
use crate::sync::lock;

/// A clock whose monotonic time advances by at most `step_max` between two readings. A reader that
/// waits for something reads it more often than that. A longer step then means that the reader was
/// paused, and so was the work that it waits for.
pub struct RunningClock {
    clock: Arc<dyn Clock>,
    step_max: Duration,
    last: Mutex<ClockReading>,
}

struct ClockReading {
    /// The time of the other clock.
    clock: Duration,
    /// The time that was counted until then.
    counted: Duration,
}

impl RunningClock {
    /// Creates a clock that counts the time of `clock` from zero.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, step_max: Duration) -> Self {
        let last = Mutex::new(ClockReading { clock: clock.monotonic(), counted: Duration::ZERO });
        Self { clock, step_max, last }
    }
}

impl Clock for RunningClock {
    fn now(&self) -> UnixTime {
        self.clock.now()
    }

    fn monotonic(&self) -> Duration {
        let mut last = lock(&self.last);
        // The clock is read under the lock, so that no thread records an earlier time.
        let now = self.clock.monotonic();
        let step = now.saturating_sub(last.clock).min(self.step_max);
        *last = ClockReading { clock: now, counted: last.counted.saturating_add(step) };
        last.counted
    }

    fn moment(&self) -> Moment {
        self.clock.moment()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::testing::HandClock, *};

    const STEP_MAX: Duration = Duration::from_secs(1);

    #[test]
    fn long_gaps_between_readings_count_only_partly() {
        let hands = Arc::<HandClock>::default();
        let clock = RunningClock::new(Arc::<HandClock>::clone(&hands), STEP_MAX);
        for _ in 0..4 {
            hands.pass(STEP_MAX / 2);
            clock.monotonic();
        }
        assert_eq!(clock.monotonic(), STEP_MAX * 2);
        hands.pass(STEP_MAX * 100);
        assert_eq!(clock.monotonic(), STEP_MAX * 3, "the machine stood still");
    }
}
