//! The time up to which this node's revocation view is known to be complete. The probe updates it,
//! and every request reads it. `exequatur_ledger::freshness` decides what follows from it.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use exequatur_core::time::{Moment, UnixTime};
use exequatur_ledger::freshness::{ViewCompleteness, ViewFacts};
use exequatur_platform::{
    clock::{Clock, every},
    failpoint,
};
use tokio::{sync::Notify, time::sleep};

use super::pauses::{PULSE, Pauses, Source};

/// The time after its last confirmation for which a node counts as the holder of its database. It
/// is shorter than the time after which the database server drops an unresponsive node and admits
/// another one.
const HELD_MAX: Duration = Duration::from_secs(5);

/// The time without the leader and without the region's database after which the leader alone does
/// not confirm the view again. After this time, the database server has dropped an unresponsive
/// node, and another machine may have continued the region. All voters may have been paused
/// together, and would confirm each other. A node whose view was confirmed all the time shows that
/// they were not.
const ABSENT_MAX: Duration = Duration::from_secs(10);

/// The time after a pause for which requests wait until the node has read the region's revocations.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);
/// The interval at which a waiting request checks whether that is done.
const CATCH_UP_LOOK: Duration = Duration::from_millis(10);

/// The age of the revocation view.
///
/// A caller that needs both must read the age before the view, so that the view is at least as
/// current as the age says.
pub struct ViewAge {
    as_of: ArcSwap<ViewCompleteness>,
    /// The time at which the region's database last confirmed that this node belongs to the region,
    /// or [`ViewCompleteness::Alone`] if nodes do not register there.
    placed: ArcSwap<ViewCompleteness>,
    /// The time at which the outbox was last read, or `None` if no other node writes to it.
    followed: ArcSwapOption<Moment>,
    /// The time since which the leader has confirmed the view without a gap of [`ABSENT_MAX`].
    confirmed_since: ArcSwapOption<Moment>,
    /// The time at which another node last showed that the ledger ran while this one was absent.
    witnessed: ArcSwapOption<Moment>,
    pauses: Pauses,
    /// True if the node follows revisions of its configuration.
    has_revisions: AtomicBool,
    /// Wakes the prober after a pause.
    woken: Notify,
    /// The same as `as_of` for the marked indexes, which are all that services see that verify
    /// offline.
    marked: ArcSwap<ViewCompleteness>,
    /// Wakes the cascade when the age of the view becomes known.
    view_dated: Notify,
    /// Wakes the publisher when the age of the marks becomes known.
    marks_dated: Notify,
    /// Wakes the report when the view may have become usable.
    renewed: Notify,
    clock: Arc<dyn Clock>,
    /// True if the view is complete because the node holds its database.
    holds: AtomicBool,
    /// See [`Self::withhold`].
    is_withheld: AtomicBool,
}

impl ViewAge {
    /// Creates the age for the only node of a ledger.
    #[must_use]
    pub fn alone(clock: Arc<dyn Clock>) -> Self {
        Self::new(ViewCompleteness::Alone, clock, false)
    }

    /// Creates the age for the only node of a ledger if another one could open the region's
    /// database. This node has just become its holder; each later call of [`held`](Self::held)
    /// confirms that.
    #[must_use]
    pub fn for_database_holder(clock: Arc<dyn Clock>) -> Self {
        Self::new(ViewCompleteness::Probe(clock.moment()), clock, true)
    }

    /// Creates the age for a member of a federation, before its first probe.
    #[must_use]
    pub fn for_member(clock: Arc<dyn Clock>) -> Self {
        Self::new(ViewCompleteness::Never, clock, false)
    }

    fn new(as_of: ViewCompleteness, clock: Arc<dyn Clock>, holds: bool) -> Self {
        let [as_of, marked, placed] =
            [as_of, as_of, ViewCompleteness::Alone].map(ArcSwap::from_pointee);
        Self {
            as_of,
            placed,
            followed: ArcSwapOption::empty(),
            confirmed_since: ArcSwapOption::empty(),
            witnessed: ArcSwapOption::empty(),
            pauses: Pauses::default(),
            has_revisions: AtomicBool::new(false),
            woken: Notify::new(),
            marked,
            view_dated: Notify::new(),
            marks_dated: Notify::new(),
            renewed: Notify::new(),
            clock,
            holds: AtomicBool::new(holds),
            is_withheld: AtomicBool::new(false),
        }
    }

    /// Makes the view unusable until [`Self::release`], whatever its age, because a recovery has yet to
    /// revoke the tokens that the database cannot account for. Call this before a list is published.
    pub fn withhold(&self) {
        self.is_withheld.store(true, Ordering::SeqCst);
        self.marked.store(Arc::new(ViewCompleteness::Never));
    }

    /// Returns whether the view waits for a recovery.
    #[must_use]
    pub fn is_withheld(&self) -> bool {
        self.is_withheld.load(Ordering::SeqCst)
    }

    /// Ends [`Self::withhold`] and returns true, unless the view has no age yet. Only with an age do
    /// requests wait for status lists that were published afterwards.
    pub fn release(&self) -> bool {
        let is_confirmed = is_dated(**self.as_of.load());
        if is_confirmed {
            self.is_withheld.store(false, Ordering::SeqCst);
            self.view_dated.notify_one();
            self.renewed.notify_one();
        }
        is_confirmed
    }

    fn holds(&self) -> bool {
        self.holds.load(Ordering::Relaxed)
    }

    /// Lets probes determine the age of the view from now on, because other nodes may join the only
    /// node of a ledger. Until now, its view was as complete as [`Self::facts`] says.
    pub fn become_member(&self) {
        self.holds.store(false, Ordering::Relaxed);
        let now = ViewCompleteness::Probe(self.now());
        for age in [&self.as_of, &self.marked] {
            age.rcu(|known| if matches!(**known, ViewCompleteness::Alone) { now } else { **known });
        }
    }

    /// Returns the current state of the view.
    #[must_use]
    pub fn facts(&self) -> ViewFacts {
        failpoint!(
            "always-fresh",
            ViewFacts { now: self.clock.moment(), as_of: ViewCompleteness::Alone }
        );
        let now = self.now();
        let known = **self.as_of.load();
        let is_behind = self.pauses.observe(now).is_some_and(|waking| waking.is_behind(now));
        let as_of = match known {
            _ if self.is_withheld() => ViewCompleteness::Unheld,
            ViewCompleteness::Probe(_) if is_behind => ViewCompleteness::Unheld,
            ViewCompleteness::Probe(at) if self.holds() => {
                // No other node can revoke while this one has the database to itself, so its view
                // is complete for as long as that is certain.
                let held = now.boottime.checked_sub(at.boottime).is_some_and(|age| age < HELD_MAX);
                if held { ViewCompleteness::Alone } else { ViewCompleteness::Unheld }
            }
            ViewCompleteness::Probe(at) if self.is_unconfirmed_for(&now, at, HELD_MAX) => {
                ViewCompleteness::Unheld
            }
            ViewCompleteness::Probe(at) if self.lacks_outbox(&now, at) => ViewCompleteness::Unheld,
            ViewCompleteness::Alone
            | ViewCompleteness::Unheld
            | ViewCompleteness::Never
            | ViewCompleteness::Probe(_) => known,
        };
        ViewFacts { now, as_of }
    }

    /// Returns whether neither the leader nor the region's database has confirmed for `limit` that
    /// this node belongs to the region. Then the region may have continued without it.
    fn is_unconfirmed_for(&self, now: &Moment, probed: Moment, limit: Duration) -> bool {
        match **self.placed.load() {
            ViewCompleteness::Probe(placed) => {
                is_old(placed, now, limit) && is_old(probed, now, limit)
            }
            ViewCompleteness::Alone | ViewCompleteness::Unheld | ViewCompleteness::Never => false,
        }
    }

    /// Returns whether the region's revocations have come neither from the leader nor from the
    /// outbox lately. A registration that was read says nothing about them.
    fn lacks_outbox(&self, now: &Moment, probed: Moment) -> bool {
        is_old(probed, now, HELD_MAX)
            && self.followed.load().as_deref().is_some_and(|at| is_old(*at, now, HELD_MAX))
    }

    /// Records that the view contains the rows that the outbox had at this moment.
    pub(crate) fn followed(&self, asked: Moment) {
        if !self.holds() {
            self.followed.store(Some(Arc::new(asked)));
            self.pauses.note_read(Source::Outbox, asked);
        }
    }

    /// Notices pauses of the machine. A node needs this if others can use its database. Never
    /// returns.
    pub async fn watch_pauses(self: Arc<Self>) -> Infallible {
        self.pauses.begin(self.clock.moment());
        let mut pulse = every(PULSE);
        let mut handled = None;
        loop {
            pulse.tick().await;
            let woke = self.pauses.observe(self.now()).map(|waking| waking.at);
            if woke == handled {
                continue;
            }
            self.woken.notify_one();
            self.catch_up().await;
            if is_dated(self.facts().as_of) {
                handled = woke;
                self.view_dated.notify_one();
                self.marks_dated.notify_one();
            }
        }
    }

    /// After a pause, waits until the node has read the region's revocations and its revision, for
    /// three seconds at most. The view is unknown without the revocations. Otherwise returns at once.
    pub async fn catch_up(&self) {
        while self.recent_wake_time().is_some() && self.is_behind() {
            sleep(CATCH_UP_LOOK).await;
        }
    }

    fn is_behind(&self) -> bool {
        let now = self.now();
        let has_revisions = self.has_revisions.load(Ordering::Relaxed);
        let waking = self.pauses.observe(now);
        waking.is_some_and(|waking| waking.is_behind(now) || has_revisions && !waking.has_revision)
    }

    /// Returns a function to call once the node has loaded the revision that is in force now.
    pub fn begin_revision_read(self: &Arc<Self>) -> impl FnOnce() + use<> {
        self.has_revisions.store(true, Ordering::Relaxed);
        let age = Arc::clone(self);
        let asked = self.now();
        // A pause is noticed before the read begins, so that the read counts as made after it.
        self.pauses.observe(asked);
        move || age.pauses.note_read(Source::Revision, asked)
    }

    /// Returns the end of a pause, if it was in the last three seconds.
    #[must_use]
    pub fn recent_wake_time(&self) -> Option<UnixTime> {
        let now = self.now();
        let waking = self.pauses.observe(now).filter(|waking| waking.age(now) < CATCH_UP_MAX);
        waking.map(|waking| waking.at.unix_time())
    }

    /// Resolves after a pause. Only one task may wait.
    pub(crate) async fn woken(&self) {
        self.woken.notified().await;
    }

    /// Returns whether requests may be waiting for a probe.
    pub(crate) fn awaits_probe(&self) -> bool {
        let waking = self.pauses.observe(self.now());
        self.recent_wake_time().is_some() && waking.is_some_and(|waking| !waking.has_ledger)
    }

    /// Returns the time for which the leader has confirmed the view without a long gap.
    #[must_use]
    pub fn confirmed_for(&self) -> Duration {
        let now = self.now();
        let since = self.confirmed_since.load_full();
        match (**self.as_of.load(), since) {
            (ViewCompleteness::Probe(at), Some(since)) if !is_old(at, &now, HELD_MAX) => {
                now.boottime.saturating_sub(since.boottime)
            }
            _ => Duration::ZERO,
        }
    }

    /// Returns whether the node was absent for so long that the leader alone confirms nothing.
    #[must_use]
    pub fn needs_witness(&self) -> bool {
        let now = self.now();
        matches!(**self.as_of.load(), ViewCompleteness::Probe(at) if self.is_unconfirmed_for(&now, at, ABSENT_MAX))
    }

    /// Takes the answer of another node to [`confirmed_for`](Self::confirmed_for). If that time
    /// covers this node's absence, the leader can confirm the view again.
    pub fn witnessed(&self, confirmed_for: Duration) {
        let now = self.now();
        let ViewCompleteness::Probe(known) = **self.as_of.load() else { return };
        if !confirmed_for.is_zero() && !is_old(known, &now, confirmed_for.saturating_add(HELD_MAX))
        {
            self.witnessed.store(Some(Arc::new(now)));
        }
    }

    /// Records that the region's database contained this node at this moment.
    pub fn placed(&self, asked: Moment) {
        self.placed.store(Arc::new(ViewCompleteness::Probe(asked)));
    }

    /// Records that the node held its database at this moment. This has no effect for a member of a
    /// federation.
    pub fn held(&self, asked: Moment) {
        if self.holds() {
            self.confirmed(asked);
            // No other node has written to the outbox.
            self.pauses.note_read(Source::Outbox, asked);
        }
    }

    /// Records that the node does not hold its database now. This has no effect for a member of a
    /// federation.
    pub fn lost(&self) {
        if self.holds() {
            self.as_of.store(Arc::new(ViewCompleteness::Unheld));
        }
    }

    /// Replaces the age in a region that runs alone, to imitate one that has lost all others.
    pub(super) fn imitate(&self, as_of: ViewCompleteness) {
        self.as_of.store(Arc::new(as_of));
        self.marked.store(Arc::new(as_of));
    }

    /// Records that all tokens revoked as of this time are marked in the status lists.
    pub fn marked(&self, as_of: ViewCompleteness) {
        let before = **self.marked.load();
        let ends_pause = match (before, as_of) {
            // The marks stay complete up to the earlier time. Without the database they get no other.
            (ViewCompleteness::Probe(_), ViewCompleteness::Unheld) => return,
            (ViewCompleteness::Probe(before), ViewCompleteness::Probe(at)) => {
                let woke = self.pauses.observe(self.now()).map(|waking| waking.at.boottime);
                woke.is_some_and(|woke| before.boottime < woke && woke <= at.boottime)
            }
            _ => false,
        };
        self.marked.store(Arc::new(as_of));
        if ends_pause || is_dated(as_of) && !is_dated(before) {
            self.marks_dated.notify_one();
        }
    }

    /// Resolves when the age of the view becomes known. Only one task may wait.
    pub(crate) async fn view_dated(&self) {
        self.view_dated.notified().await;
    }

    /// Resolves when the view was confirmed or released. Only one task may wait.
    pub(crate) async fn renewed(&self) {
        self.renewed.notified().await;
    }

    /// Resolves when the age of the marks becomes known. Only one task may wait.
    pub(crate) async fn marks_dated(&self) {
        self.marks_dated.notified().await;
    }

    /// Returns the time up to which the marked indexes contain every revocation, or `None` before
    /// the first probe. Read it before the marks.
    pub(crate) fn marked_as_of(&self) -> Option<UnixTime> {
        let facts = self.facts();
        if facts.as_of == ViewCompleteness::Unheld {
            return None;
        }
        ViewFacts { as_of: **self.marked.load(), ..facts }.as_of()
    }

    /// Returns the current clock readings, for a probe that is about to be sent.
    #[must_use]
    pub fn now(&self) -> Moment {
        let moment = self.clock.moment();
        failpoint!("age-by-wall-clock", Moment { boottime: moment.wall, ..moment });
        // A question that is asked now must count as asked after the pause.
        self.pauses.observe(moment);
        moment
    }

    /// Records that the published view contains everything that was acknowledged before `sent`. If
    /// probes return out of order, the one that was sent last counts. After a long absence, this
    /// has no effect until the region's database has confirmed the node, or there is a witness.
    pub fn confirmed(&self, sent: Moment) {
        failpoint!(
            "age-by-arrival",
            self.as_of.store(Arc::new(ViewCompleteness::Probe(self.now())))
        );
        let now = self.now();
        let witnessed = self.witnessed.load_full().filter(|at| !is_old(**at, &now, HELD_MAX));
        if witnessed.is_none() && self.needs_witness() {
            return;
        }
        let before = self.as_of.rcu(|as_of| match **as_of {
            ViewCompleteness::Probe(known) if known.boottime > sent.boottime => {
                ViewCompleteness::Probe(known)
            }
            ViewCompleteness::Alone => ViewCompleteness::Alone,
            ViewCompleteness::Unheld | ViewCompleteness::Never | ViewCompleteness::Probe(_) => {
                ViewCompleteness::Probe(sent)
            }
        });
        // After a long gap this node may have been paused too, so it can witness only the time from
        // now on.
        if !matches!(*before, ViewCompleteness::Probe(known) if !is_old(known, &now, ABSENT_MAX)) {
            self.confirmed_since.store(Some(Arc::new(now)));
        }
        self.pauses.note_read(Source::Ledger, sent);
        self.renewed.notify_one();
        if !is_dated(*before) {
            self.view_dated.notify_one();
        }
    }
}

fn is_old(at: Moment, now: &Moment, limit: Duration) -> bool {
    // Another thread may have recorded `at` after `now` was read.
    now.boottime.saturating_sub(at.boottime) >= limit
}

/// Returns whether the time is known up to which a view is complete.
const fn is_dated(as_of: ViewCompleteness) -> bool {
    matches!(as_of, ViewCompleteness::Alone | ViewCompleteness::Probe(_))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use exequatur_core::time::Ttl;
    use exequatur_ledger::freshness::{Bounds, DataScope, Freshness, OnStale, judge};
    use exequatur_platform::clock::testing::HandClock;

    use super::*;

    #[test]
    fn a_withheld_view_decides_nothing_until_it_is_confirmed_and_released() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::for_member(Arc::<HandClock>::clone(&clock));
        age.withhold();
        assert!(!age.release());
        age.confirmed(clock.moment());
        assert_eq!(age.facts().as_of(), None);
        assert!(age.release());
        assert!(age.facts().as_of().is_some());
        assert_eq!(age.marked_as_of(), None, "the lists lack the marks of the recovery");
    }

    const BOUNDS: Bounds =
        Bounds { max_staleness: Ttl::from_seconds(10), on_stale: OnStale::Refuse };

    fn member() -> (Arc<HandClock>, ViewAge) {
        let clock = Arc::new(HandClock::default());
        (Arc::clone(&clock), ViewAge::for_member(clock))
    }

    fn is_fresh(age: &ViewAge) -> bool {
        judge(&BOUNDS, DataScope::Resident, &age.facts()) == Freshness::Fresh
    }

    #[test]
    fn node_is_stale_without_a_recent_probe() {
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
    fn late_response_dates_the_view_at_its_request() {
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
    fn clock_step_makes_view_stale_until_next_probe() {
        for set in [HandClock::set_forward, HandClock::set_back] {
            let (clock, age) = member();
            age.confirmed(clock.moment());
            let in_progress = clock.moment();
            set(&clock, Duration::from_secs(300));
            assert!(!is_fresh(&age));
            age.confirmed(in_progress);
            assert!(!is_fresh(&age), "it was sent before the clock was set");
            clock.pass(Duration::from_millis(1));
            age.confirmed(clock.moment());
            assert!(is_fresh(&age));
        }
    }

    #[test]
    fn view_is_stale_while_the_database_lock_is_uncertain() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::for_database_holder(Arc::<HandClock>::clone(&clock));
        assert_eq!(age.facts().as_of, ViewCompleteness::Alone);
        age.lost();
        assert!(!is_fresh(&age) && age.facts().as_of().is_none());
        age.held(clock.moment());
        assert_eq!(age.facts().as_of, ViewCompleteness::Alone);
        // A machine that was suspended does not know what happened in the meantime.
        clock.sleep(HELD_MAX);
        assert!(!is_fresh(&age));
        age.held(clock.moment());
        assert!(is_fresh(&age));
    }

    #[test]
    fn possibly_removed_machine_needs_the_leader_to_serve() {
        let (clock, age) = member();
        age.confirmed(clock.moment());
        age.placed(clock.moment());
        clock.pass(HELD_MAX);
        assert_eq!(age.facts().as_of, ViewCompleteness::Unheld);
        age.placed(clock.moment());
        assert!(
            matches!(age.facts().as_of, ViewCompleteness::Probe(_)),
            "it lacks the leader alone"
        );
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
        assert_eq!(age.facts().as_of, ViewCompleteness::Unheld);
        age.placed(clock.moment());
        assert!(!is_fresh(&age));
        age.confirmed(clock.moment());
        assert!(is_fresh(&age));
    }

    #[test]
    fn only_a_node_that_was_confirmed_throughout_an_absence_is_a_witness() {
        let (clock, age) = member();
        let second = Duration::from_secs(1);
        let [awake, paused] =
            [(); 2].map(|()| ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        for node in [&age, &awake, &paused] {
            node.confirmed(clock.moment());
        }
        age.placed(clock.moment());
        for _ in 0..60 {
            clock.pass(second);
            awake.confirmed(clock.moment());
        }
        paused.confirmed(clock.moment());
        clock.pass(second);
        for (other, expected) in [(&paused, false), (&awake, true)] {
            assert!(age.needs_witness());
            age.witnessed(other.confirmed_for());
            age.confirmed(clock.moment());
            assert_eq!(is_fresh(&age), expected);
        }
    }

    #[test]
    fn a_registration_does_not_replace_the_revocations_of_the_outbox() {
        let (clock, age) = member();
        age.confirmed(clock.moment());
        age.followed(clock.moment());
        clock.pass(HELD_MAX);
        age.placed(clock.moment());
        assert_eq!(age.facts().as_of, ViewCompleteness::Unheld);
        age.followed(clock.moment());
        assert!(is_fresh(&age));
    }

    #[test]
    fn after_a_short_pause_the_holder_of_a_database_confirms_its_lock_first() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::for_database_holder(Arc::<HandClock>::clone(&clock));
        age.pauses.begin(clock.moment());
        clock.pass(HELD_MAX / 2);
        age.followed(age.now());
        assert!(!is_fresh(&age) && age.marked_as_of().is_none());
        age.held(age.now());
        assert!(is_fresh(&age));
    }

    #[test]
    fn marks_stay_dated_while_the_view_is_stale() {
        let (clock, age) = member();
        age.confirmed(clock.moment());
        age.marked(age.facts().as_of);
        age.marked(ViewCompleteness::Unheld);
        assert_eq!(age.marked_as_of(), Some(clock.now()));
    }

    #[test]
    fn sole_region_view_never_ages() {
        let clock = Arc::new(HandClock::default());
        let age = ViewAge::alone(Arc::<HandClock>::clone(&clock));
        clock.sleep(Duration::from_secs(1_000_000));
        assert!(is_fresh(&age));
        age.confirmed(clock.moment());
        assert_eq!(age.facts().as_of, ViewCompleteness::Alone);
    }
}
