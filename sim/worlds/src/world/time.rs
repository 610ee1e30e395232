//! Time and randomness of a simulated machine. The time is that of the world, but the wall clock
//! may be wrong. Random values are derived from a seed.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_core::time::{Moment, UnixTime};
use exequatur_platform::{
    blocking::{BlockingExecutor, Job},
    clock::Clock,
    entropy::{Entropy, EntropyError},
};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::lock;

/// The start of every world, in seconds since 1970.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_800_000_000);
/// The uptime of all machines at the start of a world.
const UPTIME: Duration = Duration::from_secs(86_400);

/// Returns the time since the world began.
pub(crate) fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Returns the time of a correct clock.
pub(crate) fn now() -> UnixTime {
    UnixTime::from_seconds((EPOCH + elapsed()).as_secs())
}

/// Returns the time since the world began at a time in seconds since 1970, or zero for an earlier one.
pub(crate) const fn since_epoch(seconds: u64) -> Duration {
    Duration::from_secs(seconds).saturating_sub(EPOCH)
}

/// Returns the time since the world began at a moment of a machine's clocks.
pub(crate) const fn since_beginning(moment: Moment) -> Duration {
    moment.boottime.saturating_sub(UPTIME)
}

/// A machine's clocks.
#[derive(Debug, Default)]
pub(crate) struct ClockOffsets {
    /// Milliseconds by which the wall clock is ahead of the world.
    ahead: AtomicI64,
    /// The time of the last correction, in milliseconds since the world began.
    set_at: AtomicU64,
}

impl ClockOffsets {
    /// Sets the wall clock ahead of the world by `ahead_ms`, or behind it if the value is negative.
    pub(crate) fn set(&self, ahead_ms: i64) {
        self.ahead.store(ahead_ms, Ordering::Relaxed);
    }

    /// Corrects the wall clock.
    pub(crate) fn correct(&self, now: Duration) {
        self.set(0);
        self.set_at.store(u64::try_from(now.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns whether the wall clock has been correct since `then`.
    pub(crate) fn is_correct_since(&self, then: Duration) -> bool {
        let set_at = Duration::from_millis(self.set_at.load(Ordering::Relaxed));
        self.ahead.load(Ordering::Relaxed) == 0 && (set_at.is_zero() || set_at < then)
    }
}

impl Clock for ClockOffsets {
    fn now(&self) -> UnixTime {
        UnixTime::from_seconds(self.moment().wall.as_secs())
    }

    fn monotonic(&self) -> Duration {
        elapsed()
    }

    fn moment(&self) -> Moment {
        let true_time = EPOCH + elapsed();
        let ahead = self.ahead.load(Ordering::Relaxed);
        let by = Duration::from_millis(ahead.unsigned_abs());
        let wall = if ahead < 0 { true_time.saturating_sub(by) } else { true_time + by };
        Moment { boottime: UPTIME + elapsed(), wall }
    }
}

/// Random bytes that are derived from a seed.
pub(crate) struct SeededEntropy(Mutex<SmallRng>);

impl SeededEntropy {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Mutex::new(SmallRng::seed_from_u64(seed)))
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        lock(&self.0).fill_bytes(bytes);
        Ok(())
    }
}

/// Runs blocking work immediately, because a simulated world has one thread.
pub(crate) struct InlineExecutor;

impl BlockingExecutor for InlineExecutor {
    fn run(&self, job: Job) {
        job();
    }
}
