//! Decides what an erasure covers, and when it is carried out again. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{PersonDigest, PersonName, PersonalData, Retained};
use exequatur_core::{
    fixed::FixedBytes,
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_issuance::stored_tokens::Stamp;
use exequatur_ledger::{CLOCK_SECONDS_APART_MAX, ErasureProgress};
use exequatur_policy::{client::REFRESH_FOR_MAX, region_policy::TOKEN_LIFETIME_MAX};
use serde::{Deserialize, Serialize};

/// The time by which the clock of another machine of the region is taken to be ahead at most.
const MACHINES_APART: Ttl = Ttl::from_seconds(5);
/// The time after which a token that was in flight is saved or has failed: several deadlines of the writer.
const IN_FLIGHT: Ttl = Ttl::from_seconds(10);
/// The times after [`Job::until`] at which a guest's erasure has further passes. By the first, the border
/// grants that it covers have expired, and by the second also those that calls have issued.
const GRANT_PASSES: [Ttl; 2] = [Ttl::from_seconds(20), Ttl::from_seconds(140)];
/// The time after [`Job::until`] at which every erasure has its last pass. By then the tokens for
/// those grants have expired, and with them every chain of calls that has stayed ahead of the
/// earlier passes.
pub(super) const LAST_PASS: Ttl = Ttl::from_seconds(140 + TOKEN_LIFETIME_MAX.seconds());
/// The shortest and about the longest pause before an erasure that is held back is tried again.
const RETRY_MIN: Ttl = Ttl::from_seconds(60);
const RETRY_MAX: Ttl = Ttl::from_seconds(86_400);
/// The age from which an order is carried out although its command has not released it.
const LEFT_ALONE_SECONDS: u64 = 60;

/// An erasure as this region carries it out.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) person: PersonDigest,
    /// The last second whose data is erased, by this region's clock. Later data stays unless it derives from
    /// an earlier login, because the person may return.
    pub(crate) until: UnixTime,
    pub(crate) home: Home,
}

/// The region that has ordered an erasure. It can put any name into the ledger, also that of a user of
/// another region, so the name alone erases nothing.
#[derive(Clone, Debug)]
pub(crate) enum Home {
    Own,
    Other(RegionId),
    /// A region that has left the federation, whose name is no longer known. It is none of these.
    NoneOf(BTreeSet<RegionId>),
}

/// What a pass has left of one erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// True if a legal hold, the minimum period or unreadable data keeps the erasure open.
    pub(crate) is_held_back: bool,
    /// The last end of a minimum period.
    minimum_until: Option<UnixTime>,
}

/// A further pass that an erasure needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Revisit {
    due: UnixTime,
    pub(super) is_held_back: bool,
}

/// The revision of the holds, and `audit.minimum` in seconds. A change may free what was held back.
pub(super) type RulesVersion = (u64, Option<u32>);

/// Which erasures of the ledger are carried out in a database. Its JSON is the value of
/// the note [`ErasureMark`](exequatur_store::NoteKind::ErasureMark).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The federation and the epoch. Another epoch may give the same numbers to other erasures.
    ledger: Option<(FixedBytes<16>, u32)>,
    /// Every erasure up to this number has had a pass.
    pub(super) through: u64,
    /// Those of them that need another one.
    open: BTreeMap<u64, Revisit>,
    rules: RulesVersion,
    /// The node that is at work.
    pub(super) worker: Option<String>,
    /// Where the logs ended before the last pass.
    #[serde(default)]
    pub(super) ends: LogEnds,
}

/// The sizes of all logs at one time. An older record behind such an end was saved again after a failover.
/// So every machine can see that, also if the writer has crashed before it could reopen an erasure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEnds {
    pub(crate) at: UnixTime,
    /// The number of records, by the name of the log. A log that is missing had none.
    pub(crate) sizes: BTreeMap<String, u64>,
}

impl LogEnds {
    /// Returns whether a record behind its log's end is too old to have been in flight.
    pub(crate) fn is_late(&self, record: UnixTime) -> bool {
        record.plus(IN_FLIGHT) < self.at
    }
}

impl Job {
    /// Returns the erasure of a user of this region. `is_shared` is true if it can have several machines.
    pub(crate) const fn own(person: PersonDigest, at: UnixTime, is_shared: bool) -> Self {
        let until = if is_shared { at.plus(MACHINES_APART) } else { at };
        Self { person, until, home: Home::Own }
    }

    /// Returns the erasure of a guest. `at` is by the clock of the home region, and this region's may be
    /// ahead of it by as much as the ledger tolerates.
    pub(crate) const fn guest(person: PersonDigest, at: UnixTime, home: Home) -> Self {
        let until = UnixTime::from_seconds(at.seconds().saturating_add(CLOCK_SECONDS_APART_MAX));
        Self { person, until, home }
    }

    /// Returns the last [`PersonalData::began`] that is covered. Both are by the clock of the home region.
    const fn began_until(&self) -> UnixTime {
        if matches!(self.home, Home::Own) {
            return self.until;
        }
        let ordered_at = self.until.seconds().saturating_sub(CLOCK_SECONDS_APART_MAX);
        UnixTime::from_seconds(ordered_at).plus(MACHINES_APART)
    }

    /// Returns the first pass after `now` that looks for what earlier tokens and grants have led to.
    fn next_pass(&self, now: UnixTime) -> Option<UnixTime> {
        let for_grants = GRANT_PASSES.into_iter().filter(|_| !matches!(self.home, Home::Own));
        for_grants.chain([LAST_PASS]).map(|after| self.until.plus(after)).find(|due| *due > now)
    }

    /// Returns whether the erasure covers a personal part of the time `at` that has the person's name.
    pub(crate) fn covers_record(
        &self,
        at: UnixTime,
        personal: &PersonalData,
        digest: impl Fn(&PersonName) -> PersonDigest,
    ) -> bool {
        let guest = personal.guest.as_ref().filter(|guest| match &self.home {
            Home::Own => false,
            Home::Other(home) => guest.home == *home,
            Home::NoneOf(regions) => !regions.contains(&guest.home),
        });
        let is_guest = guest.is_some_and(|guest| {
            let mut pseudonyms = std::iter::once(&guest.subject).chain(&guest.actor);
            pseudonyms.any(|name| digest(&PersonName::of_guest(&guest.home, name)) == self.person)
        });
        let is_earlier =
            personal.began.map_or(at <= self.until, |began| began <= self.began_until());
        is_earlier && (matches!(self.home, Home::Own) || is_guest)
    }

    /// Returns whether the erasure covers a stored entry that has the person's name.
    pub(crate) fn covers_entry(&self, stamp: Stamp) -> bool {
        let is_of_home = match &self.home {
            Home::Own => true,
            Home::Other(home) => stamp.is_of(Some(home)),
            Home::NoneOf(regions) => {
                !stamp.is_of(None) && !regions.iter().any(|region| stamp.is_of(Some(region)))
            }
        };
        is_of_home && stamp.at <= self.began_until()
    }
}

impl Outcome {
    /// Notes that a personal part stays.
    pub(crate) fn retain(&mut self, reason: &Retained) {
        self.is_held_back = true;
        if let Retained::Minimum(until) = reason {
            self.minimum_until = self.minimum_until.max(Some(*until));
        }
    }

    /// Returns the next pass after one that began at `began`, if the erasure needs one.
    pub(super) fn revisit(self, job: &Job, is_first: bool, began: UnixTime) -> Option<Revisit> {
        let is_held_back = self.is_held_back;
        // A token that was decided before the erasure may have been saved behind the search. So may a login
        // that is refreshed during the pass, however late that is. Guests have no logins.
        let refreshed_for =
            if matches!(job.home, Home::Own) { REFRESH_FOR_MAX } else { Ttl::default() };
        if is_first && began <= job.until.plus(refreshed_for).plus(IN_FLIGHT) {
            return Some(Revisit { due: began.plus(IN_FLIGHT), is_held_back });
        }
        let next = job.next_pass(began);
        // All daily retries are due at midnight, so that they share passes. Each pass reads all stored
        // entries, empties the caches and leaves two audit records.
        let earliest = began.plus(RETRY_MIN);
        let day = u64::from(RETRY_MAX.seconds());
        let latest = UnixTime::from_seconds(earliest.seconds().div_ceil(day).saturating_mul(day));
        let due = self.minimum_until.unwrap_or(latest).clamp(earliest, latest);
        let due = is_held_back.then_some(due).into_iter().chain(next).min()?;
        Some(Revisit { due, is_held_back })
    }
}

impl Revisit {
    /// Returns whether the pass is due. It also is if its time is further ahead than any pass can
    /// have set it, because then a clock was wrong.
    pub(super) fn is_due(self, now: UnixTime) -> bool {
        self.due <= now || self.due > now.plus(RETRY_MAX).plus(RETRY_MAX)
    }

    /// Makes the pass due at `now` if the erasure is held back.
    pub(super) fn hasten(&mut self, now: UnixTime) {
        if self.is_held_back {
            self.due = self.due.min(now);
        }
    }
}

/// Returns whether an order is so old that its command no longer counts what it erases. An order from
/// the future is of a wrong clock, and must not wait for it.
pub(super) fn is_ripe(at: UnixTime, now: UnixTime) -> bool {
    now.since(at).max(at.since(now)) >= LEFT_ALONE_SECONDS
}

impl Mark {
    /// Returns the saved mark if it is of this ledger. Otherwise nothing counts as carried out.
    pub(super) fn for_ledger(saved: Option<Self>, ledger: (FixedBytes<16>, u32)) -> Self {
        let ledger = Some(ledger);
        saved.filter(|mark| mark.ledger == ledger).unwrap_or(Self { ledger, ..Self::default() })
    }

    /// Returns what the region tells the ledger.
    pub(super) fn progress(&self) -> ErasureProgress {
        let held_back = self.open.iter().filter(|(_, revisit)| revisit.is_held_back);
        ErasureProgress::new(self.through, held_back.map(|(number, _)| *number))
    }

    /// Makes what is held back due if the rules have changed.
    pub(super) fn follow_rules(&mut self, rules: RulesVersion, now: UnixTime) {
        if std::mem::replace(&mut self.rules, rules) != rules {
            self.open.values_mut().for_each(|revisit| revisit.hasten(now));
        }
    }

    /// Makes erasures due before all others, because their data may be back. That includes all after
    /// `last`, of which a machine whose ledger is behind cannot tell.
    pub(super) fn reopen(&mut self, numbers: impl Iterator<Item = u64>, last: u64) {
        let through = self.through;
        for number in numbers.filter(|number| *number <= through).chain(last + 1..=through) {
            self.open.entry(number).or_default().due = UnixTime::default();
        }
        self.worker = None;
    }

    /// Returns the numbers up to `last` whose further pass is due, the most urgent first.
    pub(super) fn due(&self, now: UnixTime, last: u64) -> Vec<u64> {
        let due = self.open.range(..=last).filter(|(_, revisit)| revisit.is_due(now));
        let due: BTreeSet<_> = due.map(|(number, revisit)| (revisit.due, *number)).collect();
        due.into_iter().map(|(_, number)| number).collect()
    }

    /// Notes the pass of an erasure.
    pub(super) fn settle(&mut self, number: u64, revisit: Option<Revisit>) {
        self.open.remove(&number);
        self.open.extend(revisit.map(|revisit| (number, revisit)));
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::Guest;
    use exequatur_store::Note as _;

    use super::*;

    const LEDGER: (FixedBytes<16>, u32) = (FixedBytes([1; 16]), 1);
    const PERSON: PersonDigest = PersonDigest([0; 16]);
    const HELD: Outcome = Outcome { is_held_back: true, minimum_until: None };

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    fn digest(name: &PersonName) -> PersonDigest {
        PersonDigest(*name.0.first_chunk().unwrap())
    }

    fn personal(home: Option<&str>) -> PersonalData {
        PersonalData {
            issuer: "issuer".to_owned(),
            subject: "ada".to_owned(),
            regional_subject: "sub".to_owned(),
            actor: None,
            began: None,
            guest: home.map(|home| Guest {
                home: region(home),
                subject: "visitor".to_owned(),
                actor: None,
            }),
        }
    }

    /// Returns a mark through 3, in which a legal hold keeps 2 open.
    fn mark() -> Mark {
        let mut mark = Mark::for_ledger(None, LEDGER);
        mark.through = 3;
        mark.settle(2, HELD.revisit(&Job::own(PERSON, at(0), false), false, at(4_000)));
        mark
    }

    #[test]
    fn a_record_is_covered_up_to_the_time_of_the_order_and_the_skew_of_clocks() {
        let visitor = digest(&PersonName::of_guest(&region("us"), "visitor"));
        for (job, last) in [
            (Job::own(PERSON, at(100), false), 100),
            (Job::own(PERSON, at(100), true), 105),
            (Job::guest(visitor, at(100), Home::Other(region("us"))), 160),
        ] {
            assert!(job.covers_record(at(last), &personal(Some("us")), digest));
            assert!(!job.covers_record(at(last + 1), &personal(Some("us")), digest));
        }
    }

    #[test]
    fn later_data_is_covered_only_if_it_derives_from_an_earlier_login() {
        let visitor = digest(&PersonName::of_guest(&region("us"), "visitor"));
        for (job, last) in [
            (Job::own(PERSON, at(100), false), 100),
            (Job::guest(visitor, at(100), Home::Other(region("us"))), 105),
        ] {
            for (began, written, expected) in [(last, 3_000, true), (last + 1, last + 1, false)] {
                let personal = PersonalData { began: Some(at(began)), ..personal(Some("us")) };
                assert_eq!(job.covers_record(at(written), &personal, digest), expected);
                let stamp = Stamp::new(at(began), Some(&region("us")));
                assert_eq!(job.covers_entry(stamp), expected);
            }
        }
    }

    #[test]
    fn a_region_erases_only_its_own_users() {
        let native = digest(&PersonName::at_provider("issuer", "ada"));
        let visitor = digest(&PersonName::of_guest(&region("us"), "visitor"));
        let others = |name| Home::NoneOf([region(name)].into());
        for (person, ordered_by, home, expected) in [
            (native, Home::Other(region("us")), None, false),
            (native, others("ap"), None, false),
            (visitor, Home::Other(region("ap")), Some("us"), false),
            (visitor, others("us"), Some("us"), false),
            (visitor, others("ap"), Some("us"), true),
            (visitor, Home::Other(region("us")), Some("us"), true),
        ] {
            let job = Job::guest(person, at(100), ordered_by);
            assert_eq!(job.covers_record(at(1), &personal(home), digest), expected, "{job:?}");
            let stamp = Stamp::new(at(1), home.map(region).as_ref());
            assert_eq!(job.covers_entry(stamp), expected, "{job:?}");
        }
    }

    #[test]
    fn a_stored_entry_is_dated_by_its_stamp() {
        let job = Job::own(PERSON, at(100), false);
        let covers = |made| job.covers_entry(Stamp::new(at(made), None));
        assert!(covers(100) && !covers(101));
    }

    #[test]
    fn only_a_fresh_or_held_erasure_gets_another_pass() {
        let job = Job::own(PERSON, at(100), false);
        let due = |outcome: Outcome, is_first, began| {
            outcome.revisit(&job, is_first, at(began)).map(|revisit| revisit.due.seconds())
        };
        assert_eq!(due(Outcome::default(), true, 101), Some(111));
        assert_eq!(due(Outcome::default(), false, 101), Some(3_840));
        assert_eq!(due(Outcome::default(), false, 3_840), None);
        // A login from before the order can be refreshed for a day.
        assert_eq!(due(Outcome::default(), true, 86_510), Some(86_520));
        assert_eq!(due(Outcome::default(), true, 86_511), None);
        let guest = Job::guest(PERSON, at(100), Home::Other(region("us")));
        let mut passes = vec![101];
        while let Some(next) =
            Outcome::default().revisit(&guest, passes.len() == 1, at(*passes.last().unwrap()))
        {
            passes.push(next.due.seconds());
        }
        assert_eq!(passes, [101, 111, 180, 300, 3_900]);
        assert!(Outcome::default().revisit(&guest, true, at(3_900)).is_none());
        for (began, expected) in
            [(200, 3_840), (4_000, 86_400), (50_000, 86_400), (86_399, 172_800)]
        {
            assert_eq!(due(HELD, false, began), Some(expected));
        }
        for (until, expected) in [(190, 260), (900, 900), (900_000, 3_840)] {
            let mut young = Outcome::default();
            young.retain(&Retained::Minimum(at(until)));
            assert_eq!(due(young, false, 200), Some(expected));
        }
    }

    #[test]
    fn a_mark_counts_only_in_its_epoch() {
        let saved = mark().encode().unwrap();
        let progress = |value: &[u8], epoch| {
            Mark::for_ledger(Some(Mark::decode(value).unwrap()), (LEDGER.0, epoch)).progress()
        };
        assert_eq!(progress(&saved, 1), ErasureProgress::new(3, [2]));
        assert_eq!(progress(&saved, 2), ErasureProgress::default());
        assert_eq!(progress(b"unreadable", 1), ErasureProgress::default());
    }

    #[test]
    fn what_is_held_back_is_due_when_the_rules_change_and_daily() {
        let mut mark = mark();
        mark.follow_rules((0, None), at(2_000));
        assert!(mark.due(at(2_000), 3).is_empty());
        assert_eq!(mark.due(at(86_400), 3), [2]);
        mark.follow_rules((1, None), at(2_000));
        assert_eq!(mark.due(at(2_000), 3), [2]);
        mark.settle(2, None);
        assert_eq!(mark.progress(), ErasureProgress::new(3, []));
    }

    #[test]
    fn a_machine_reopens_also_the_erasures_that_its_ledger_lacks() {
        let mut mark = mark();
        mark.worker = Some("other".to_owned());
        mark.reopen([1].into_iter(), 2);
        assert_eq!(mark.due(at(1_001), 2), [1]);
        assert_eq!(mark.due(at(1_001), 3), [1, 3]);
        assert_eq!(mark.worker, None);
        // An erasure that has had no pass gets its first one.
        mark.reopen([4].into_iter(), 4);
        assert_eq!(mark.due(at(1_001), 4), [1, 3]);
    }

    #[test]
    fn an_order_is_left_alone_for_a_minute() {
        assert!(!is_ripe(at(100), at(159)) && is_ripe(at(100), at(160)) && is_ripe(at(100), at(1)));
    }
}
