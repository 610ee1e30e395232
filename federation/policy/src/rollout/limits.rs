//! The limits at which a roll-out ends by itself.
//!
//! The limits count subjects, not requests. One person can send any share of the requests, and could
//! otherwise withdraw a rule that refuses them.
//!
//! Each machine applies them to its own subjects, and one that finds a limit exceeded ends the roll-out
//! in the whole region. A sum over the machines would count a person once at each of them, so two people
//! at three machines would pass for more than five. And a limit must also work while machines cannot ask
//! each other.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use exequatur_core::refusal::Refusal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BUCKETS, RolloutSubject};

/// The number of permitted requests after which the limits apply.
const REQUESTS_MIN: u64 = 100;
/// The number of subjects that must be affected, whatever their share is.
const AFFECTED_MIN: u64 = 5;
/// The number of subjects that count. Earlier ones are forgotten, so that a fault which begins later
/// still ends the roll-out soon.
const SUBJECTS_MAX: usize = 10_000;
/// The number of a subject's decisions after which the times of the earlier ones count half.
const TIMES_MAX: u64 = 100;
/// A decision counts with at most this multiple of the limit for additional time, so that a machine
/// that pauses during a few decisions does not end a roll-out.
const PAUSE_FACTOR: u64 = 10;

/// The limits at which a roll-out ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StopLimits {
    /// The maximum share of subjects that only the new version refuses, in hundredths of a percent.
    pub refusals: u16,
    /// The same for subjects that it refuses because a condition cannot be evaluated. They do not
    /// count as refusals.
    pub errors: u16,
    /// The maximum additional time of a decision, as the mean over subjects, in microseconds.
    pub delay_us: u32,
}

/// The decisions of both versions about a request that the old version permits. Other requests do
/// not count, because their subject may be forged.
#[derive(Clone, Copy, Debug)]
pub struct ComparedDecisions<'a> {
    /// The subject of the request.
    pub subject: RolloutSubject,
    /// The refusal of the new version; `None` if it permits the request too.
    pub refusal: Option<&'a Refusal>,
    /// The time that the old version took.
    pub old: Duration,
    /// The time that the new version took.
    pub new: Duration,
}

/// The effects of a roll-out on the recent subjects of one node.
#[derive(Clone, Debug, Default)]
pub struct SubjectWindow {
    requests: u64,
    effects: BTreeMap<RolloutSubject, SubjectEffect>,
    /// The subjects, in the order of their first request.
    order: VecDeque<RolloutSubject>,
}

#[derive(Clone, Copy, Debug, Default)]
struct SubjectEffect {
    /// True if the new version has refused a request by a rule.
    is_refused: bool,
    /// True if the new version could not evaluate a condition for a request.
    has_failed: bool,
    decisions: u64,
    /// The total times of the decisions in microseconds.
    old_us: u64,
    new_us: u64,
}

impl SubjectWindow {
    /// Adds a request.
    pub fn add(&mut self, limits: &StopLimits, compared: &ComparedDecisions<'_>) {
        let ComparedDecisions { subject, refusal, old, new } = *compared;
        if !self.effects.contains_key(&subject) {
            if self.order.len() >= SUBJECTS_MAX
                && let Some(oldest) = self.order.pop_front()
            {
                self.effects.remove(&oldest);
            }
            self.order.push_back(subject);
        }
        self.requests += 1;
        let effect = self.effects.entry(subject).or_default();
        effect.is_refused |= refusal.is_some_and(|refusal| !refusal.is_error());
        effect.has_failed |= refusal.is_some_and(Refusal::is_error);
        if effect.decisions >= TIMES_MAX {
            let sums = [&mut effect.decisions, &mut effect.old_us, &mut effect.new_us];
            sums.into_iter().for_each(|sum| *sum /= 2);
        }
        let longest = u64::from(limits.delay_us.max(1)) * PAUSE_FACTOR;
        let counted =
            |took: Duration| u64::try_from(took.as_micros()).unwrap_or(u64::MAX).min(longest);
        effect.decisions += 1;
        effect.old_us += counted(old);
        effect.new_us += counted(new);
    }

    /// Returns the reason to withdraw the new version, if a limit is exceeded.
    #[must_use]
    pub fn exceeds(&self, limits: &StopLimits) -> Option<String> {
        if self.requests < REQUESTS_MIN {
            return None;
        }
        let limit_us = u64::from(limits.delay_us);
        let mut subjects = 0_u64;
        let mut refused = 0;
        let mut failed = 0;
        let mut slow = 0;
        let mut old_us = 0_u64;
        let mut new_us = 0_u64;
        for effect in self.effects.values() {
            let old = effect.old_us / effect.decisions;
            let new = effect.new_us / effect.decisions;
            subjects += 1;
            refused += u64::from(effect.is_refused);
            failed += u64::from(effect.has_failed);
            slow += u64::from(new.saturating_sub(old) > limit_us);
            old_us += old;
            new_us += new;
        }
        let is_over = |count: u64, share: u16| {
            count >= AFFECTED_MIN && count * u64::from(BUCKETS) > subjects * u64::from(share)
        };
        let delay = new_us.saturating_sub(old_us) / subjects;
        if is_over(failed, limits.errors) {
            let count = format!("{failed} of {subjects} subjects");
            Some(format!("the new version cannot evaluate a condition for {count}"))
        } else if is_over(refused, limits.refusals) {
            Some(format!("only the new version refuses {refused} of {subjects} subjects"))
        } else if slow >= AFFECTED_MIN && delay > limit_us {
            Some(format!("a decision by the new version takes {delay} µs longer"))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use exequatur_core::refusal::CONDITION_NOT_MET;

    use super::*;

    const LIMITS: StopLimits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };

    /// Adds one request of each subject, for which the new version takes `delay_us` longer.
    fn add(
        window: &mut SubjectWindow,
        subjects: Range<u64>,
        refusal: Option<&Refusal>,
        delay_us: u64,
    ) {
        let old = Duration::ZERO;
        let new = Duration::from_micros(delay_us);
        for subject in subjects.map(RolloutSubject) {
            window.add(&LIMITS, &ComparedDecisions { subject, refusal, old, new });
        }
    }

    fn refusal() -> Refusal {
        CONDITION_NOT_MET.because("a policy applies")
    }

    fn error() -> Refusal {
        CONDITION_NOT_MET.because_of_error("an attribute is missing".to_owned(), None)
    }

    #[test]
    fn few_subjects_cannot_trigger_a_withdrawal() {
        for (refusal, delay_us) in [(Some(refusal()), 0), (Some(error()), 0), (None, 50_000)] {
            let mut window = SubjectWindow::default();
            add(&mut window, 100..120, None, 0);
            (0..10_000).for_each(|_| add(&mut window, 0..4, refusal.as_ref(), delay_us));
            assert_eq!(window.exceeds(&LIMITS), None, "{refusal:?}");
            add(&mut window, 4..5, refusal.as_ref(), delay_us);
            assert!(window.exceeds(&LIMITS).is_some(), "{refusal:?}");
        }
    }

    #[test]
    fn the_requests_of_one_subject_hide_no_refusals_of_others() {
        let mut window = SubjectWindow::default();
        add(&mut window, 0..5, Some(&refusal()), 0);
        add(&mut window, 0..100, None, 0);
        (0..100_000).for_each(|_| add(&mut window, 99..100, None, 0));
        let why = window.exceeds(&LIMITS);
        assert_eq!(why.as_deref(), Some("only the new version refuses 5 of 100 subjects"));
    }

    #[test]
    fn limits_apply_after_enough_requests() {
        for (subjects, refused, ends) in [(99, 99, false), (1_000, 10, false), (1_000, 11, true)] {
            let mut window = SubjectWindow::default();
            add(&mut window, 0..refused, Some(&refusal()), 0);
            add(&mut window, refused..subjects, None, 0);
            assert_eq!(window.exceeds(&LIMITS).is_some(), ends, "{refused} of {subjects}");
        }
    }

    #[test]
    fn errors_and_refusals_have_separate_limits() {
        for (refusals, errors, found, ends) in [
            (BUCKETS, 10, refusal(), false),
            (BUCKETS, 10, error(), true),
            (10, BUCKETS, refusal(), true),
            (10, BUCKETS, error(), false),
        ] {
            let limits = StopLimits { refusals, errors, ..LIMITS };
            let mut window = SubjectWindow::default();
            add(&mut window, 0..100, Some(&found), 0);
            assert_eq!(window.exceeds(&limits).is_some(), ends, "{limits:?} {found:?}");
        }
    }

    #[test]
    fn late_fault_ends_the_rollout_quickly() {
        let mut window = SubjectWindow::default();
        add(&mut window, 1_000..100_000, None, 0);
        assert_eq!((window.effects.len(), window.exceeds(&LIMITS)), (SUBJECTS_MAX, None));
        add(&mut window, 0..101, Some(&refusal()), 0);
        assert!(window.exceeds(&LIMITS).is_some());
    }

    #[test]
    fn few_machine_pauses_do_not_end_a_rollout() {
        for (pauses, ends) in [(1, false), (10, false), (11, true)] {
            let mut window = SubjectWindow::default();
            add(&mut window, 0..pauses, None, 5_000_000);
            add(&mut window, pauses..100, None, 0);
            assert_eq!(window.exceeds(&LIMITS).is_some(), ends, "{pauses}");
        }
    }
}
