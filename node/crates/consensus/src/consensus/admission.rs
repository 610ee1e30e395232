//! Admission control on the leader: limits the proposals per second and the pending bytes of each
//! region.

use std::{
    collections::BTreeMap,
    num::NonZeroU32,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::BATCH_BYTES_MAX;
use exequatur_platform::{
    clock::{Clock, MonotonicClock},
    sync::lock,
};
use governor::{
    Quota, RateLimiter,
    clock::Clock as _,
    middleware::NoOpMiddleware,
    state::{InMemoryState, NotKeyed},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The sustained rate of a region's proposals: several times what one ledger accepts from all
/// regions.
const PROPOSALS_PER_SECOND: NonZeroU32 = NonZeroU32::new(200_000).unwrap();
/// The maximum size of a region's proposals that are in the log and not applied yet. It is 64 full
/// entries, so that a burst of one region delays another region's proposals by half a message at
/// most.
const BYTES_IN_FLIGHT_MAX: usize = 64 * BATCH_BYTES_MAX;
/// The retry delay when the byte limit is reached. An entry takes a few milliseconds.
const BYTES_RETRY: Duration = Duration::from_millis(20);

type Bucket = RateLimiter<NotKeyed, InMemoryState, MonotonicClock, NoOpMiddleware<Duration>>;

/// Shares of the leader's capacity. Each region of the ledger has one share, so clients cannot grow
/// the table.
pub(crate) struct Admission {
    regions: Mutex<BTreeMap<RegionNumber, Arc<Share>>>,
    clock: MonotonicClock,
}

struct Share {
    rate: Bucket,
    bytes: Arc<Semaphore>,
}

/// The region has exceeded its share. It may try again after this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the region has exceeded its share of proposals: retry in {} ms", .0.as_millis())]
pub struct RetryDelay(pub Duration);

impl Admission {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { regions: Mutex::default(), clock: MonotonicClock(clock) }
    }

    /// Reserves capacity for `proposals` of a member region with `bytes` in total. Dropping the
    /// permit releases the bytes.
    pub(crate) fn enter(
        &self,
        region: RegionNumber,
        proposals: u32,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, RetryDelay> {
        let share = self.share(region);
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        // The bytes are reserved first: a refusal below returns them by dropping the permit,
        // whereas the rate limiter cannot give its tokens back.
        let room = Arc::clone(&share.bytes)
            .try_acquire_many_owned(permits)
            .map_err(|_| RetryDelay(BYTES_RETRY))?;
        if let Some(count) = NonZeroU32::new(proposals) {
            match share.rate.check_n(count) {
                Ok(Ok(())) => {}
                Ok(Err(early)) => {
                    return Err(RetryDelay(early.wait_time_from(self.clock.now())));
                }
                // The batch exceeds the limit for one second, so it can never be accepted.
                Err(_) => return Err(RetryDelay(Duration::from_secs(1))),
            }
        }
        Ok(room)
    }

    fn share(&self, region: RegionNumber) -> Arc<Share> {
        let mut regions = lock(&self.regions);
        let share = regions.entry(region).or_insert_with(|| {
            let quota = Quota::per_second(PROPOSALS_PER_SECOND);
            Arc::new(Share {
                rate: RateLimiter::direct_with_clock(quota, self.clock.clone()),
                bytes: Arc::new(Semaphore::new(BYTES_IN_FLIGHT_MAX)),
            })
        });
        Arc::clone(share)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::clock::testing::HandClock;

    use super::*;

    fn region(number: u16) -> RegionNumber {
        RegionNumber::new(number).unwrap()
    }

    #[test]
    fn bytes_in_flight_are_bounded_per_region() {
        let admission = Admission::new(Arc::new(HandClock::default()));
        let full: Vec<_> =
            (0..64).map(|_| admission.enter(region(1), 1, BATCH_BYTES_MAX).unwrap()).collect();
        assert_eq!(admission.enter(region(1), 1, 1).unwrap_err(), RetryDelay(BYTES_RETRY));
        drop(admission.enter(region(2), 1, BATCH_BYTES_MAX).unwrap());
        drop(full);
        drop(admission.enter(region(1), 1, 1).unwrap());
    }

    #[test]
    fn rate_limit_per_region_reports_a_retry_delay() {
        let clock = Arc::new(HandClock::default());
        let admission = Admission::new(Arc::<HandClock>::clone(&clock));
        drop(admission.enter(region(1), PROPOSALS_PER_SECOND.get(), 0).unwrap());
        let RetryDelay(wait) = admission.enter(region(1), 1, 0).unwrap_err();
        assert!(wait > Duration::ZERO && wait <= Duration::from_millis(1), "{wait:?}");
        drop(admission.enter(region(2), 1, 0).unwrap());
        clock.pass(wait);
        drop(admission.enter(region(1), 1, 0).unwrap());
    }
}
