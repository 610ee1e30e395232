//! Limits the requests that gateways cause at other regions.
//!
//! Each attempt costs a border grant, with a signature and a record of a transfer. So a service whose region
//! fails gets a pause, and a region that hangs holds only a part of this node's capacity.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_core::refusal::{self, Refusal};
use exequatur_platform::sync::lock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The maximum number of simultaneous requests: a quarter of those that may wait for an exchange.
const REQUESTS_MAX: usize = 128;
/// The time after a failure in which a service gets no further attempt. It equals `Retry-After`.
const PAUSE: Duration = Duration::from_secs(2);

/// The requests in progress, and the latest failures.
pub(crate) struct BorderTraffic {
    room: Semaphore,
    /// The end of the pause and its reason, by issuer and resource. The configuration limits their number.
    pauses: Mutex<BTreeMap<[String; 2], (Duration, Refusal)>>,
}

impl Default for BorderTraffic {
    fn default() -> Self {
        Self { room: Semaphore::new(REQUESTS_MAX), pauses: Mutex::default() }
    }
}

impl BorderTraffic {
    /// Returns the room for an attempt at a service, which is named by its issuer and resource.
    pub(crate) fn begin(
        &self,
        service: [&str; 2],
        now: Duration,
    ) -> Result<SemaphorePermit<'_>, Refusal> {
        let pause = lock(&self.pauses).get(&service.map(str::to_owned)).cloned();
        if let Some((_, refused)) = pause.filter(|(ends, _)| now < *ends) {
            return Err(refused);
        }
        self.room.try_acquire().map_err(|_| {
            refusal::BORDER_UNAVAILABLE.because("too many requests wait for other regions")
        })
    }

    /// Notes the refusal of an attempt. One that concerns only its user pauses nothing.
    pub(crate) fn note(&self, service: [&str; 2], refused: &Refusal, now: Duration) {
        if refused.id != refusal::BORDER_REFUSED {
            let pause = (now.saturating_add(PAUSE), refused.clone());
            lock(&self.pauses).insert(service.map(str::to_owned), pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORTS: [&str; 2] = ["https://us.example", "reports"];

    #[test]
    fn a_failure_pauses_its_service_and_the_refusal_of_a_user_does_not() {
        let traffic = BorderTraffic::default();
        traffic.note(REPORTS, &refusal::BORDER_REFUSED.into(), Duration::ZERO);
        assert!(traffic.begin(REPORTS, Duration::ZERO).is_ok());
        traffic.note(REPORTS, &refusal::BORDER_MISCONFIGURED.into(), Duration::ZERO);
        let paused = traffic.begin(REPORTS, PAUSE / 2).unwrap_err();
        assert_eq!(paused.id, refusal::BORDER_MISCONFIGURED);
        assert!(traffic.begin(["https://us.example", "other"], PAUSE / 2).is_ok());
        assert!(traffic.begin(REPORTS, PAUSE).is_ok());
    }

    #[test]
    fn a_region_that_hangs_holds_a_limited_number_of_requests() {
        let traffic = BorderTraffic::default();
        let begin = || traffic.begin(REPORTS, Duration::ZERO);
        let mut waiting: Vec<_> = (0..REQUESTS_MAX).map(|_| begin().unwrap()).collect();
        assert!(begin().is_err());
        drop(waiting.pop());
        assert!(begin().is_ok());
    }
}
