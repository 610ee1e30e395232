//! Notices that the machine or the process has stood still. Other machines of the region may have
//! revoked tokens in that time, and requests wait in the sockets. So the view counts as unknown until
//! the node has read the revocations again.
//!
//! They have two sources. Only the ledger has those that were made while the database accepted no
//! records, and only the outbox has those that were made without a quorum. The node reads both, and
//! continues with one if the other does not answer.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use exequatur_core::time::Moment;

/// The interval at which the clock is read, if nothing else reads it.
pub(super) const PULSE: Duration = Duration::from_millis(250);
/// The time between two readings that counts as a pause. A revocation is in force on the other
/// machines of a region after this time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The age at which the last reading is replaced, so that most readers write nothing.
const RENEW_AFTER: Duration = Duration::from_millis(50);
/// The time after a pause after which one source is enough.
const BOTH_WITHIN: Duration = Duration::from_secs(2);

/// What a node reads after a pause.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Ledger,
    Outbox,
    /// The revision in force, which may have removed a client or a secret.
    Revision,
}

/// The last pause of a node.
#[derive(Default)]
pub(super) struct Pauses(ArcSwap<State>);

#[derive(Clone, Copy, Default)]
struct State {
    /// The last reading of the clock, or `None` if pauses are not watched.
    seen: Option<Moment>,
    waking: Option<WakeUp>,
}

/// The end of a pause, and the sources that were read since.
#[derive(Clone, Copy)]
pub(super) struct WakeUp {
    pub(super) at: Moment,
    pub(super) has_ledger: bool,
    has_outbox: bool,
    pub(super) has_revision: bool,
}

impl Pauses {
    /// Begins to watch. From now on, [`observe`](Self::observe) must be called every [`PULSE`].
    pub(super) fn begin(&self, now: Moment) {
        self.0.store(Arc::new(State { seen: Some(now), waking: None }));
    }

    /// Takes a reading of the clock, and returns the end of the last pause.
    pub(super) fn observe(&self, now: Moment) -> Option<WakeUp> {
        let state = **self.0.load();
        if state.after(now).is_none() {
            return state.waking;
        }
        let before = self.0.rcu(|state| state.after(now).unwrap_or(**state));
        before.after(now).unwrap_or(*before).waking
    }

    /// Records that the view has all revocations that a source had at `asked`.
    pub(super) fn note_read(&self, source: Source, asked: Moment) {
        self.0.rcu(|state| {
            let mut state = **state;
            // An answer counts only if it was requested after the pause. An earlier one lacks what
            // was revoked during it.
            if let Some(waking) =
                state.waking.as_mut().filter(|waking| waking.at.boottime <= asked.boottime)
            {
                match source {
                    Source::Ledger => waking.has_ledger = true,
                    Source::Outbox => waking.has_outbox = true,
                    Source::Revision => waking.has_revision = true,
                }
            }
            state
        });
    }
}

impl State {
    /// Returns the state after a reading of the clock, or `None` if it stays the same.
    fn after(self, now: Moment) -> Option<Self> {
        let seen = self.seen?;
        // Another thread may have stored a later reading since `now` was taken.
        let passed = now.boottime.checked_sub(seen.boottime)?;
        // The uptime of some virtual machines stands still in a pause. Only their wall clock jumps.
        if passed >= PAUSE_MIN || !seen.is_in_step_with(&now) {
            let waking =
                WakeUp { at: now, has_ledger: false, has_outbox: false, has_revision: false };
            return Some(Self { seen: Some(now), waking: Some(waking) });
        }
        (passed >= RENEW_AFTER).then_some(Self { seen: Some(now), ..self })
    }
}

impl WakeUp {
    /// Returns the time since the end of the pause.
    pub(super) const fn age(&self, now: Moment) -> Duration {
        now.boottime.saturating_sub(self.at.boottime)
    }

    /// Returns whether the view may lack revocations that were made in the pause.
    pub(super) fn is_behind(&self, now: Moment) -> bool {
        match (self.has_ledger, self.has_outbox) {
            (true, true) => false,
            (false, false) => true,
            (true, false) | (false, true) => self.age(now) < BOTH_WITHIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::clock::{Clock as _, testing::HandClock};

    use super::*;

    fn watched() -> (HandClock, Pauses) {
        let clock = HandClock::default();
        let pauses = Pauses::default();
        pauses.begin(clock.moment());
        (clock, pauses)
    }

    fn is_behind(clock: &HandClock, pauses: &Pauses) -> bool {
        pauses.observe(clock.moment()).is_some_and(|waking| waking.is_behind(clock.moment()))
    }

    /// Lets the node run for a time, and returns whether it is behind then.
    fn run(clock: &HandClock, pauses: &Pauses, time: Duration) -> bool {
        for _ in 0..time.as_millis() / PULSE.as_millis() {
            clock.pass(PULSE);
            pauses.observe(clock.moment());
        }
        is_behind(clock, pauses)
    }

    #[test]
    fn stop_suspend_and_clock_jump_count_as_pauses() {
        for pause in [HandClock::pass, HandClock::sleep, HandClock::set_forward] {
            let (clock, pauses) = watched();
            assert!(!run(&clock, &pauses, Duration::from_secs(60)));
            pause(&clock, 2 * PAUSE_MIN);
            assert!(is_behind(&clock, &pauses));
            assert!(run(&clock, &pauses, Duration::from_secs(60)), "time alone ends nothing");
        }
    }

    #[test]
    fn only_reads_after_a_pause_count() {
        let (clock, pauses) = watched();
        let before = clock.moment();
        clock.pass(PAUSE_MIN);
        for (asked, expected) in [(before, true), (clock.moment(), false)] {
            assert!(is_behind(&clock, &pauses));
            pauses.note_read(Source::Ledger, asked);
            pauses.note_read(Source::Outbox, asked);
            assert_eq!(is_behind(&clock, &pauses), expected);
        }
        assert!(pauses.observe(before).is_some_and(|waking| waking.has_ledger), "a late reader");
    }

    #[test]
    fn one_source_suffices_after_the_other_times_out() {
        for source in [Source::Ledger, Source::Outbox] {
            let (clock, pauses) = watched();
            clock.pass(PAUSE_MIN);
            assert!(is_behind(&clock, &pauses));
            pauses.note_read(source, clock.moment());
            assert!(run(&clock, &pauses, BOTH_WITHIN.saturating_sub(PULSE)));
            assert!(!run(&clock, &pauses, PULSE));
        }
    }
}
