//! The clock of a lab: it stands still until a test moves it, so that limits of time are met
//! exactly.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use exequatur_core::time::UnixTime;
use exequatur_platform::clock::{Clock, SystemClock};

/// Where a lab begins whose node runs in the test's process.
const START: u64 = 1_800_000_000;

/// A start, and seconds since it.
pub struct LabClock {
    start: u64,
    passed: AtomicU64,
    /// Adds its own time, if the clock runs.
    running: Option<SystemClock>,
}

impl LabClock {
    /// A clock for a node that reads it.
    pub fn frozen() -> Self {
        Self { start: START, passed: AtomicU64::new(0), running: None }
    }

    /// A clock that begins at the machine's time, for a node in a process of its own.
    pub fn at_system_time() -> Self {
        Self { start: SystemClock::start().now().seconds(), ..Self::frozen() }
    }

    /// The machine's clock, for a node that compares it with that of a database server.
    pub fn running() -> Self {
        Self { running: Some(SystemClock::start()), ..Self::at_system_time() }
    }

    pub fn seconds(&self) -> u64 {
        self.start + self.monotonic().as_secs()
    }

    pub fn advance(&self, seconds: u64) {
        self.passed.fetch_add(seconds, Ordering::SeqCst);
    }
}

impl Clock for LabClock {
    fn now(&self) -> UnixTime {
        UnixTime::from_seconds(self.seconds())
    }

    fn monotonic(&self) -> Duration {
        let ran = self.running.as_ref().map_or(Duration::ZERO, Clock::monotonic);
        ran + Duration::from_secs(self.passed.load(Ordering::SeqCst))
    }
}
