//! Whether requests for another region arrive at its stand-in. A stand-in can be ready to serve while
//! the balancer of the home region sends it nothing, and only the stand-in can see that.

use std::{sync::Mutex, time::Duration};

use exequatur_platform::sync::lock;

use super::Facade;

/// What has arrived on this machine for one home region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arrivals {
    /// The number of requests of authenticated clients since the duty began.
    pub(crate) requests: u64,
    /// The age of the last of them.
    pub(crate) last_request: Option<Duration>,
    /// The age of the last request for `/in-service`. Anyone can send one, also before the duty.
    pub(crate) last_check: Option<Duration>,
}

/// The arrivals so far, with times on the monotonic clock.
#[derive(Default)]
pub(in crate::facade) struct ArrivalLog(Mutex<Counted>);

#[derive(Default)]
struct Counted {
    /// The number of the failover window for which requests are counted.
    duty: Option<u64>,
    requests: u64,
    requested_at: Option<Duration>,
    checked_at: Option<Duration>,
}

impl Counted {
    /// Forgets the requests of an earlier duty.
    fn for_duty(&mut self, duty: Option<u64>) -> &mut Self {
        if self.duty != duty {
            *self = Self { duty, checked_at: self.checked_at, ..Self::default() };
        }
        self
    }

    fn add_request(&mut self, now: Duration) {
        self.requests += 1;
        self.requested_at = Some(now);
    }

    fn arrivals(&self, now: Duration) -> Arrivals {
        let age = |at: Option<Duration>| at.map(|at| now.saturating_sub(at));
        Arrivals {
            requests: self.requests,
            last_request: age(self.requested_at),
            last_check: age(self.checked_at),
        }
    }
}

impl Facade {
    /// Counts the request of an authenticated client, if it is one of another region.
    pub(in crate::facade) fn count_arrival(&self) {
        if self.policy.home_elsewhere().is_some() {
            let duty = self.latest_duty();
            lock(&self.memory.arrivals.0).for_duty(duty).add_request(self.shared.clock.monotonic());
        }
    }

    /// Notes a request for `/in-service`.
    pub(in crate::facade) fn note_check(&self) {
        lock(&self.memory.arrivals.0).checked_at = Some(self.shared.clock.monotonic());
    }

    /// Returns what has arrived for the region whose users these endpoints serve.
    pub(crate) fn arrivals(&self) -> Arrivals {
        let duty = self.latest_duty();
        lock(&self.memory.arrivals.0).for_duty(duty).arrivals(self.shared.clock.monotonic())
    }

    fn latest_duty(&self) -> Option<u64> {
        let view = self.shared.revocations.ledger().load();
        let mut windows = view.ledger.failover_windows(self.policy.region_number).iter();
        windows.rfind(|window| window.stand_in == self.seal.region).map(|window| window.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_an_earlier_duty_do_not_show_that_the_balancer_works() {
        let seconds = Duration::from_secs;
        let [first, second] = [Some(0), Some(1)];
        let mut counted = Counted { checked_at: Some(seconds(1)), ..Counted::default() };
        counted.for_duty(first).add_request(seconds(2));
        counted.for_duty(first).add_request(seconds(3));
        let last_check = Some(seconds(9));
        assert_eq!(
            counted.for_duty(first).arrivals(seconds(10)),
            Arrivals { requests: 2, last_request: Some(seconds(7)), last_check }
        );
        assert_eq!(
            counted.for_duty(second).arrivals(seconds(10)),
            Arrivals { requests: 0, last_request: None, last_check }
        );
    }
}
