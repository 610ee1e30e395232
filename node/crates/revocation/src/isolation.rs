//! Imitates the loss of all other regions, in a region that runs alone. A test issuer does so, and
//! services can test how they handle an old view of revocations.

use std::{sync::Arc, time::Duration};

use exequatur_core::time::{Moment, Ttl, UnixTime};
use exequatur_ledger::freshness::ViewCompleteness;

use super::{Feed, Publisher, ViewAge, publish::PublicationRequests};

/// The imitated loss of all other regions. It affects requests, status lists and the feed in the
/// same way as a real one.
#[derive(Clone)]
pub struct Isolation {
    age: Arc<ViewAge>,
    feed: Arc<Feed>,
    publications: PublicationRequests,
}

impl Isolation {
    /// Creates the control of a region that runs alone. The region is not isolated yet.
    #[must_use]
    pub fn new(age: Arc<ViewAge>, feed: Arc<Feed>, publisher: &Publisher) -> Self {
        Self { age, feed, publications: publisher.requests() }
    }

    /// Isolates the region, as if the last contact with the others had been `since` ago. Returns
    /// the time of that contact. When this returns, the status lists show it too.
    pub async fn begin(&self, since: Ttl) -> UnixTime {
        let now = self.age.now();
        let since = Duration::from_secs(since.seconds().into());
        let last = Moment {
            boottime: now.boottime.saturating_sub(since),
            wall: now.wall.saturating_sub(since),
        };
        self.replace(ViewCompleteness::Probe(last)).await;
        last.unix_time()
    }

    /// Ends the isolation.
    pub async fn end(&self) {
        self.replace(ViewCompleteness::Alone).await;
    }

    /// Publishes the status lists with every revocation so far.
    pub async fn publish(&self) {
        self.publications.publish().await;
    }

    async fn replace(&self, as_of: ViewCompleteness) {
        self.age.imitate(as_of);
        // The feed and the lists carry the age too, and would otherwise show the old one until
        // their next interval.
        self.feed.complete(self.age.marked_as_of());
        self.publish().await;
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::clock::{Clock as _, testing::HandClock};

    use super::*;

    #[test]
    fn an_isolated_view_ages_until_the_isolation_ends() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::alone(Arc::<HandClock>::clone(&clock));
        clock.pass(Duration::from_secs(100));
        let lost = clock.moment();
        age.imitate(ViewCompleteness::Probe(lost));
        clock.pass(Duration::from_secs(60));
        assert_eq!(age.facts().age(), Some(Duration::from_secs(60)));
        assert_eq!(age.marked_as_of(), Some(lost.unix_time()));
        age.imitate(ViewCompleteness::Alone);
        assert_eq!(age.facts().age(), Some(Duration::ZERO));
        assert_eq!(age.marked_as_of(), Some(clock.now()));
    }
}
