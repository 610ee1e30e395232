//! Rate limits for clients.
//!
//! A limit applies after authentication, to the registered client id. So the table has one entry
//! for each client, and unauthenticated clients can neither add entries nor use up another client's
//! limit. Addresses have no limit: behind a load balancer, all clients have the same address, and a
//! secret of 256 bits cannot be guessed.

use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use crate::clock::{Clock, MonotonicClock};
use governor::clock::Clock as GovernorClock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};

/// The rate limit of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientRate {
    /// The average number of requests per second.
    pub per_second: NonZeroU32,
    /// The number of requests that may come at once.
    pub burst: NonZeroU32,
}

/// The error for a client that exceeds its rate. It contains the time until the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many requests, try again in {seconds} s")]
pub struct RetryAfter {
    /// The value of `Retry-After`: whole seconds, at least one.
    pub seconds: u64,
}

/// Limits each registered client to its rate.
pub struct ClientRateLimiter {
    clients: HashMap<String, (ClientRate, Arc<Bucket>)>,
    clock: MonotonicClock,
}

impl ClientRateLimiter {
    /// Creates a limiter with a full token bucket for each client id.
    pub fn new(
        clients: impl IntoIterator<Item = (String, ClientRate)>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let clock = MonotonicClock(clock);
        let bucket = |rate: ClientRate| {
            let quota = Quota::per_second(rate.per_second).allow_burst(rate.burst);
            RateLimiter::direct_with_clock(quota, clock.clone())
        };
        let clients =
            clients.into_iter().map(|(id, rate)| (id, (rate, Arc::new(bucket(rate))))).collect();
        Self { clients, clock }
    }

    /// Shares the buckets of an earlier limiter, for the clients whose rate is the same. So a change
    /// of the configuration refills none of them.
    #[must_use]
    pub fn continuing(mut self, earlier: &Self) -> Self {
        for (id, (rate, bucket)) in &mut self.clients {
            if let Some((_, used)) = earlier.clients.get(id).filter(|(known, _)| known == rate) {
                *bucket = Arc::clone(used);
            }
        }
        self
    }

    /// Takes a token from the bucket of the authenticated client `client_id`.
    ///
    /// # Errors
    /// The bucket is empty, or the client is not registered. Authenticated clients are always
    /// registered.
    pub fn check(&self, client_id: &str) -> Result<(), RetryAfter> {
        let (_, bucket) = self.clients.get(client_id).ok_or(RetryAfter::from(Duration::ZERO))?;
        bucket.check().map_err(|early| early.wait_time_from(self.clock.now()).into())
    }
}

impl From<Duration> for RetryAfter {
    fn from(wait: Duration) -> Self {
        // The time is rounded up, so that a client that waits this long is not refused again.
        let partial = u64::from(wait.subsec_nanos() > 0);
        Self { seconds: (wait.as_secs() + partial).max(1) }
    }
}

impl fmt::Debug for ClientRateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRateLimiter")
            .field("clients", &self.clients.len())
            .finish_non_exhaustive()
    }
}

type Bucket = RateLimiter<NotKeyed, InMemoryState, MonotonicClock, NoOpMiddleware<Duration>>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::testing::HandClock;

    fn rate(per_second: u32, burst: u32) -> ClientRate {
        let number = |n| NonZeroU32::new(n).unwrap();
        ClientRate { per_second: number(per_second), burst: number(burst) }
    }

    #[test]
    fn a_client_may_burst_and_then_keep_its_rate() {
        let clock = Arc::new(HandClock::default());
        let clients = [("orders".to_owned(), rate(2, 3))];
        let limiter = ClientRateLimiter::new(clients, clock.clone());
        for _ in 0..3 {
            assert_eq!(limiter.check("orders"), Ok(()));
        }
        assert_eq!(limiter.check("orders"), Err(RetryAfter { seconds: 1 }));
        clock.pass(Duration::from_millis(500));
        assert_eq!(limiter.check("orders"), Ok(()));
        assert!(limiter.check("orders").is_err());
    }

    #[test]
    fn clients_have_separate_rate_limits() {
        let clients = [("a".to_owned(), rate(1, 1)), ("b".to_owned(), rate(1, 1))];
        let limiter = ClientRateLimiter::new(clients, Arc::new(HandClock::default()));
        assert!(limiter.check("a").is_ok());
        assert!(limiter.check("a").is_err());
        assert!(limiter.check("b").is_ok());
    }

    #[test]
    fn an_unregistered_client_has_no_share() {
        let limiter = ClientRateLimiter::new([], Arc::new(HandClock::default()));
        assert!(limiter.check("stranger").is_err());
    }
}
