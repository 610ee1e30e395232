//! Timers for periodic work. They expire together, so that an idle process wakes up once for all of
//! them: a wake-up costs more than most of the work that follows it.

use std::{sync::OnceLock, time::Duration};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The time from which all periods are counted.
static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Aligns the periodic timers of this process from now on. A simulated machine does not call this
/// function: its history must not depend on the real time.
pub fn align_timers() {
    ORIGIN.get_or_init(Instant::now);
}

/// Returns a timer that ticks at once, and then at the end of each period. The first period may be
/// shorter. After a delay, the timer ticks once and skips the other missed ticks.
///
/// # Panics
/// The period is zero.
#[must_use]
pub fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(period_start(period), period);
    // Unlike `Delay`, `Skip` keeps later ticks on the common schedule.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Returns the end of the current period, which is at most `period` from now.
#[must_use]
pub fn next_tick(period: Duration) -> Instant {
    period_start(period) + period
}

fn period_start(period: Duration) -> Instant {
    let now = Instant::now();
    ORIGIN.get().map_or(now, |origin| now - elapsed_in_period(now - *origin, period))
}

/// Returns the part of the current period that has passed.
fn elapsed_in_period(since_origin: Duration, period: Duration) -> Duration {
    let nanos = since_origin.as_nanos().checked_rem(period.as_nanos()).unwrap_or_default();
    Duration::from_nanos(u64::try_from(nanos).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_that_start_at_different_times_expire_together() {
        let second = Duration::from_secs(1);
        align_timers();
        let mut slow = every(second);
        let began = slow.tick().await;
        advance(Duration::from_millis(700)).await;
        let mut fast = every(second / 2);
        assert_eq!(fast.tick().await, began + second / 2, "the first tick is due at once");
        assert_eq!(next_tick(second), began + second);
        assert_eq!([fast.tick().await, slow.tick().await], [began + second; 2]);
    }
}
