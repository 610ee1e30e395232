//! Adds revocations of this region's tokens to the feed, whether they were requested on this node,
//! on another node of the region, or in a region that stands in for it.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_ledger::revocation::ListStamp;
use exequatur_platform::clock::next_tick;
use exequatur_verify::status_list::{ListId, Marks, StatusReference};

use super::{Feed, SharedView, ViewAge};

/// The pause between two checks, so that simultaneous revocations are sent together, and many
/// revocations do not cause many checks. It is short compared to any `ttl`.
const PAUSE: Duration = Duration::from_millis(10);
/// The interval at which the feed gets its current time if nothing is revoked.
const RENEWED: Duration = Duration::from_secs(1);

/// Adds revocations to the feed, and remembers which ones it has added.
pub struct FeedNotifier {
    view: Arc<SharedView>,
    age: Arc<ViewAge>,
    feed: Arc<Feed>,
    notified: BTreeMap<ListId, NotifiedState>,
}

#[derive(Default)]
struct NotifiedState {
    /// The state of the list at the last check; `None` before the first one.
    stamp: Option<ListStamp>,
    marks: Marks,
    /// True if the feed has reported the whole list as revoked.
    cut: bool,
}

impl FeedNotifier {
    /// Creates a notifier that skips the current revocations: a client that connects later reads
    /// the lists first.
    #[must_use]
    pub fn new(view: Arc<SharedView>, age: Arc<ViewAge>, feed: Arc<Feed>) -> Self {
        let mut notifier = Self { view, age, feed, notified: BTreeMap::new() };
        notifier.poll(false);
        notifier
    }

    /// Adds each new revocation to the feed. Never returns.
    pub async fn run(mut self) -> Infallible {
        let mut changes = self.view.changes();
        let mut agreements = self.view.ledger().applied();
        loop {
            self.poll(true);
            let gone = tokio::select! {
                changed = changes.changed() => changed.is_err(),
                agreed = agreements.changed() => agreed.is_err(),
                // There are no simultaneous revocations to wait for.
                () = tokio::time::sleep_until(next_tick(RENEWED)) => continue,
            };
            if gone {
                // The view was dropped, so the node is stopping.
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Compares the lists with the last check. With `tells`, adds the new revocations to the feed.
    pub(super) fn poll(&mut self, tells: bool) {
        // INVARIANT: the age is read before the revocations. Everything revoked by that time is
        // then reported below, if not earlier.
        let as_of = self.age.marked_as_of();
        let view = self.view.current();
        for list in view.own_lists() {
            let known = self.notified.entry(list.list()).or_default();
            let stamp = Some(list.stamp());
            if known.stamp == stamp {
                continue;
            }
            let fresh = list.mark_tokens(&mut known.marks);
            let cut = list.cutoff().is_some();
            if tells && cut && !known.cut {
                // A list that is revoked as a whole has too many tokens for single events, so
                // clients read the lists again.
                self.feed.replaced();
            } else if tells {
                for index in fresh {
                    self.feed.revoked(StatusReference { list: list.list(), index });
                }
            }
            known.stamp = stamp;
            known.cut = cut;
        }
        // A list without revocations needs no state, so the map does not grow forever.
        self.notified.retain(|list, _| view.own_list(*list).stamp() != ListStamp::NOTHING);
        self.feed.complete(as_of);
    }
}

#[cfg(test)]
mod tests {
    use exequatur_consensus::consensus::SharedLedger;
    use exequatur_core::{region::RegionNumber, time::UnixTime};
    use exequatur_ledger::{
        Mode, Revoke, StatusTarget, Target, freshness::ViewCompleteness, revocation::Revocation,
    };
    use exequatur_platform::{
        clock::{Clock as _, testing::HandClock},
        entropy::SystemEntropy,
        telemetry::metrics::Metrics,
    };
    use exequatur_policy::client::ClientId;
    use futures_util::StreamExt as _;

    use super::*;
    use crate::view::tests::view_of;

    fn feed() -> Arc<Feed> {
        let meters = Metrics::new().status_lists.clone();
        let entropy = Arc::new(SystemEntropy::default());
        Arc::new(Feed::new("https://eu.example", entropy, meters).unwrap())
    }

    /// Returns the age of a view that no probe has confirmed.
    fn age() -> (Arc<HandClock>, Arc<ViewAge>) {
        let clock = Arc::new(HandClock::default());
        (Arc::clone(&clock), Arc::new(ViewAge::for_member(clock)))
    }

    fn revocation(index: u32, expires: u64) -> Revocation {
        let status = StatusReference { list: ListId::new(1), index };
        Revocation { status, expires: UnixTime::from_seconds(expires) }
    }

    #[tokio::test]
    async fn each_new_revocation_is_sent_once_and_earlier_ones_are_not() {
        let view = view_of(&SharedLedger::empty());
        view.mark([revocation(4, 100)]);
        let feed = feed();
        let mut notifier = FeedNotifier::new(Arc::clone(&view), age().1, Arc::clone(&feed));
        assert_eq!(feed.event_count(), 0);
        view.mark([revocation(5, 100), revocation(6, 50)]);
        notifier.poll(true);
        view.mark([revocation(5, 200)]);
        notifier.poll(true);
        assert_eq!(feed.event_count(), 2);
        view.purge(UnixTime::from_seconds(300));
        notifier.poll(true);
        assert_eq!(feed.event_count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn partitioned_region_sends_own_revocations_and_staleness() {
        let view = view_of(&SharedLedger::empty());
        let (clock, age) = age();
        let feed = feed();
        let mut notifier =
            FeedNotifier::new(Arc::clone(&view), Arc::clone(&age), Arc::clone(&feed));
        let mut pieces = Box::pin(feed.follow(&ClientId::new("api"), None).unwrap());
        let mut read_until = async |what: &str| {
            let mut text = String::new();
            while !text.contains(what) {
                text = String::from_utf8(pieces.next().await.unwrap().to_vec()).unwrap();
                assert!(what.contains("as_of") || !text.contains("as_of"), "{text}");
            }
            text
        };
        read_until("event: reset").await;
        let confirmed = || {
            age.marked(ViewCompleteness::Probe(clock.moment()));
            format!("{{\"as_of\":{}}}", clock.now().seconds())
        };
        let last = confirmed();
        notifier.poll(true);
        read_until(&last).await;
        for index in 0..3 {
            clock.pass(Duration::from_secs(60));
            view.mark([revocation(index, 100)]);
            notifier.poll(true);
            let text = read_until(&last).await;
            assert!(!text.contains("reset"), "{text}");
        }
        let next = confirmed();
        notifier.poll(true);
        assert_ne!(next, last);
        read_until(&next).await;
        assert_eq!(feed.event_count(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_revocation_that_only_the_ledger_contains_is_sent() {
        let region = RegionNumber::FIRST;
        let ledger = SharedLedger::empty();
        let feed = feed();
        let notifier = FeedNotifier::new(view_of(&ledger), age().1, Arc::clone(&feed));
        let target = Target::Status(StatusTarget { list: ListId::new(1), index: 7 });
        let expires_at = UnixTime::from_seconds(100);
        let later = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            ledger.hold(Revoke { owner: region, target, mode: Mode::Cutoff, expires_at });
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        tokio::select! {
            () = later => {}
            never = notifier.run() => match never {},
        }
        assert_eq!(feed.event_count(), 1);
    }
}
