//! The time up to which this node's revocation view is known to be complete. The probe updates it,
//! and every request reads it. `exequatur_policy::freshness` decides what follows from it.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use exequatur_core::time::{Moment, UnixTime};
use exequatur_platform::{clock::Clock, failpoint};
use exequatur_policy::freshness::{AsOf, ViewFacts};
use tokio::sync::Notify;

/// The time after its last confirmation for which a node counts as the holder of its database. It
/// is shorter than the time after which the database server drops an unresponsive node and admits
/// another one.
const HELD_MAX: Duration = Duration::from_secs(5);

/// The time without the leader and without the region's database after which the leader alone does
/// not confirm the view again. After this time, the database server has dropped an unresponsive
/// node, and another machine may have continued the region. All voters may have been paused
/// together, and would confirm each other.
const ABSENT_MAX: Duration = Duration::from_secs(10);

/// The age of the revocation view.
///
/// A caller that needs both must read the age before the view, so that the view is at least as
/// current as the age says.
pub struct ViewAge {
    as_of: ArcSwap<AsOf>,
    /// The time at which the region's database last confirmed that this node belongs to the region,
    /// or [`AsOf::Alone`] if nodes do not register there.
    placed: ArcSwap<AsOf>,
    /// The same as `as_of` for the marked indexes, which are all that services see that verify
    /// offline.
    marked: ArcSwap<AsOf>,
    /// Wakes the cascade when the view gets an age that it lacked.
    view_dated: Notify,
    /// Wakes the publisher when the marks get an age that they lacked.
    marks_dated: Notify,
    clock: Arc<dyn Clock>,
    /// True if the view is complete because the node holds its database.
    holds: bool,
}

impl ViewAge {
    /// Creates the age for the only node of a ledger.
    #[must_use]
    pub fn alone(clock: Arc<dyn Clock>) -> Self {
        Self::new(AsOf::Alone, clock, false)
    }

    /// Creates the age for the only node of a ledger if another one could open the region's
    /// database. This node has just become its holder; each later call of [`held`](Self::held)
    /// confirms that.
    #[must_use]
    pub fn of_holder(clock: Arc<dyn Clock>) -> Self {
        Self::new(AsOf::Probe(clock.moment()), clock, true)
    }

    /// Creates the age for a member of a federation, before its first probe.
    #[must_use]
    pub fn of_member(clock: Arc<dyn Clock>) -> Self {
        Self::new(AsOf::Never, clock, false)
    }

    fn new(as_of: AsOf, clock: Arc<dyn Clock>, holds: bool) -> Self {
        let [as_of, marked, placed] = [as_of, as_of, AsOf::Alone].map(ArcSwap::from_pointee);
        let (view_dated, marks_dated) = (Notify::new(), Notify::new());
        Self { as_of, placed, marked, view_dated, marks_dated, clock, holds }
    }

    /// Returns the current state of the view.
    #[must_use]
    pub fn facts(&self) -> ViewFacts {
        failpoint!("always-fresh", ViewFacts { now: self.clock.moment(), as_of: AsOf::Alone });
        let (now, known) = (self.now(), **self.as_of.load());
        let as_of = match known {
            AsOf::Probe(at) if self.holds => {
                let held = now.boottime.checked_sub(at.boottime).is_some_and(|age| age < HELD_MAX);
                if held { AsOf::Alone } else { AsOf::Unheld }
            }
            AsOf::Probe(at) if self.is_out_of_touch(&now, at, HELD_MAX) => AsOf::Unheld,
            AsOf::Alone | AsOf::Unheld | AsOf::Never | AsOf::Probe(_) => known,
        };
        ViewFacts { now, as_of }
    }

    /// Returns whether neither the leader nor the region's database has confirmed for `limit` that
    /// this node belongs to the region. Then the region may have continued without it.
    fn is_out_of_touch(&self, now: &Moment, probed: Moment, limit: Duration) -> bool {
        let is_old =
            |at: Moment| now.boottime.checked_sub(at.boottime).is_none_or(|age| age >= limit);
        match **self.placed.load() {
            AsOf::Probe(placed) => is_old(placed) && is_old(probed),
            AsOf::Alone | AsOf::Unheld | AsOf::Never => false,
        }
    }

    /// Records that the region's database contained this node at this moment.
    pub fn placed(&self, asked: Moment) {
        self.placed.store(Arc::new(AsOf::Probe(asked)));
    }

    /// Records that the node held its database at this moment. This has no effect for a member of a
    /// federation.
    pub fn held(&self, asked: Moment) {
        if self.holds {
            self.confirmed(asked);
        }
    }

    /// Records that the node does not hold its database now. This has no effect for a member of a
    /// federation.
    pub fn lost(&self) {
        if self.holds {
            self.as_of.store(Arc::new(AsOf::Unheld));
        }
    }

    /// Replaces the age in a region that runs alone, to imitate one that has lost all others.
    pub(super) fn imitate(&self, as_of: AsOf) {
        self.as_of.store(Arc::new(as_of));
        self.marked.store(Arc::new(as_of));
    }

    /// Records that all tokens revoked as of this time are marked in the status lists.
    pub fn marked(&self, as_of: AsOf) {
        let before = self.marked.swap(Arc::new(as_of));
        if is_dated(as_of) && !is_dated(*before) {
            self.marks_dated.notify_one();
        }
    }

    /// Resolves when the view gets an age that it lacked. Only one task may wait.
    pub(crate) async fn view_dated(&self) {
        self.view_dated.notified().await;
    }

    /// Resolves when the marks get an age that they lacked. Only one task may wait.
    pub(crate) async fn marks_dated(&self) {
        self.marks_dated.notified().await;
    }

    /// Returns the time up to which the marked indexes contain every revocation, or `None` before
    /// the first probe. Read it before the marks.
    pub(crate) fn marked_as_of(&self) -> Option<UnixTime> {
        let facts = self.facts();
        if facts.as_of == AsOf::Unheld {
            return None;
        }
        ViewFacts { as_of: **self.marked.load(), ..facts }.as_of()
    }

    /// Returns the current clock readings, for a probe that is about to be sent.
    #[must_use]
    pub fn now(&self) -> Moment {
        let moment = self.clock.moment();
        failpoint!("age-by-wall-clock", Moment { boottime: moment.wall, ..moment });
        moment
    }

    /// Records that the published view contains everything that was acknowledged before `sent`. If
    /// probes return out of order, the one that was sent last counts. After a long absence, this
    /// has no effect until the region's database has confirmed the node.
    pub fn confirmed(&self, sent: Moment) {
        failpoint!("age-by-arrival", self.as_of.store(Arc::new(AsOf::Probe(self.now()))));
        let now = self.now();
        let before = self.as_of.rcu(|as_of| match **as_of {
            AsOf::Probe(known)
                if known.boottime > sent.boottime
                    || self.is_out_of_touch(&now, known, ABSENT_MAX) =>
            {
                AsOf::Probe(known)
            }
            AsOf::Alone => AsOf::Alone,
            AsOf::Unheld | AsOf::Never | AsOf::Probe(_) => AsOf::Probe(sent),
        });
        if !is_dated(*before) {
            self.view_dated.notify_one();
        }
    }
}

const fn is_dated(as_of: AsOf) -> bool {
    matches!(as_of, AsOf::Alone | AsOf::Probe(_))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use exequatur_core::time::Ttl;
    use exequatur_platform::clock::testing::HandClock;
    use exequatur_policy::freshness::{Bounds, DataScope, Freshness, OnStale, judge};

    use super::*;

    const BOUNDS: Bounds =
        Bounds { max_staleness: Ttl::from_seconds(10), on_stale: OnStale::Refuse };

    fn member() -> (Arc<HandClock>, ViewAge) {
        let clock = Arc::new(HandClock::default());
        (Arc::clone(&clock), ViewAge::of_member(clock))
    }

    fn is_fresh(age: &ViewAge) -> bool {
        judge(&BOUNDS, DataScope::Resident, &age.facts()) == Freshness::Fresh
    }

    #[test]
    fn a_node_is_stale_until_its_first_probe_and_after_each_that_is_too_old() {
        let (clock, age) = member();
        assert!(!is_fresh(&age));
        age.confirmed(clock.moment());
        assert!(is_fresh(&age));
        clock.pass(Duration::from_secs(10));
        assert!(!is_fresh(&age));
        age.confirmed(clock.moment());
        assert!(is_fresh(&age));
    }

    #[test]
    fn a_late_answer_makes_the_view_no_older_and_no_younger_than_its_question() {
        let (clock, age) = member();
        let first = clock.moment();
        clock.pass(Duration::from_secs(4));
        let second = clock.moment();
        age.confirmed(second);
        age.confirmed(first);
        assert_eq!(age.facts().age(), Some(Duration::ZERO));
        clock.pass(Duration::from_secs(9));
        assert!(is_fresh(&age));
        clock.pass(Duration::from_secs(1));
        assert!(!is_fresh(&age));
    }

    #[test]
    fn sleep_ages_the_view_though_the_monotonic_clock_stood_still() {
        let (clock, age) = member();
        age.confirmed(clock.moment());
        let before = clock.monotonic();
        clock.sleep(Duration::from_secs(3_600));
        assert_eq!(clock.monotonic(), before);
        assert!(!is_fresh(&age));
    }

    #[test]
    fn a_wall_clock_that_was_set_makes_the_view_stale_until_a_probe_is_sent_after_it() {
        for set in [HandClock::set_forward, HandClock::set_back] {
            let (clock, age) = member();
            age.confirmed(clock.moment());
            let under_way = clock.moment();
            set(&clock, Duration::from_secs(300));
            assert!(!is_fresh(&age));
            age.confirmed(under_way);
            assert!(!is_fresh(&age), "it was sent before the clock was set");
            clock.pass(Duration::from_millis(1));
            age.confirmed(clock.moment());
            assert!(is_fresh(&age));
        }
    }

    #[test]
    fn a_node_that_may_have_lost_its_database_says_nothing_until_it_has_it_again() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::of_holder(Arc::<HandClock>::clone(&clock));
        assert_eq!(age.facts().as_of, AsOf::Alone);
        age.lost();
        assert!(!is_fresh(&age) && age.facts().as_of().is_none());
        age.held(clock.moment());
        assert_eq!(age.facts().as_of, AsOf::Alone);
        // A machine that was suspended does not know what happened in the meantime.
        clock.sleep(HELD_MAX);
        assert!(!is_fresh(&age));
        age.held(clock.moment());
        assert!(is_fresh(&age));
    }

    #[test]
    fn a_machine_that_its_region_may_have_removed_does_not_serve_without_the_leader() {
        let (clock, age) = member();
        age.confirmed(clock.moment());
        age.placed(clock.moment());
        clock.pass(HELD_MAX);
        assert_eq!(age.facts().as_of, AsOf::Unheld);
        age.placed(clock.moment());
        assert!(matches!(age.facts().as_of, AsOf::Probe(_)), "it lacks the leader alone");
        clock.pass(HELD_MAX);
        age.confirmed(clock.moment());
        assert!(is_fresh(&age), "it lacks the database alone");
    }

    /// The machines of a region may all have been paused, and another one may have continued it.
    #[test]
    fn after_a_long_absence_the_leader_alone_confirms_nothing() {
        let (clock, age) = member();
        age.confirmed(clock.moment());
        age.placed(clock.moment());
        clock.sleep(ABSENT_MAX);
        age.confirmed(clock.moment());
        assert_eq!(age.facts().as_of, AsOf::Unheld);
        age.placed(clock.moment());
        assert!(!is_fresh(&age));
        age.confirmed(clock.moment());
        assert!(is_fresh(&age));
    }

    #[test]
    fn a_region_alone_stays_alone() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::alone(Arc::<HandClock>::clone(&clock));
        clock.sleep(Duration::from_secs(1_000_000));
        assert!(is_fresh(&age));
        age.confirmed(clock.moment());
        assert_eq!(age.facts().as_of, AsOf::Alone);
    }
}
