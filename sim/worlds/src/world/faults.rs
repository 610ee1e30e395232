//! The faults, drawn from the seed. Each fault has a start, a duration and an end.

mod failovers;
mod losses;

use std::time::Duration;

use exequatur_platform::failpoints::STEPS;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

pub(crate) use self::{
    failovers::{failovers, late_machine},
    losses::{around_recovery, losses},
};
use super::loss::Loss;

/// Start of the first fault. By then, the regions have connected to each other.
pub(crate) const CALM: Duration = Duration::from_secs(8);
/// Minimum and maximum duration of most faults, in milliseconds. One fault in five takes
/// `LASTS_LONG_MS`, which is longer than any view stays fresh.
const LASTS_MS: (u64, u64) = (500, 10_000);
const LASTS_LONG_MS: (u64, u64) = (12_000, 30_000);
/// Time between the starts of two faults, in milliseconds.
const APART_MS: (u64, u64) = (500, 9_000);
/// Maximum error of a wall clock, in milliseconds.
const CLOCK_MS: i64 = 600_000;

/// Failpoints that a former leader passes while it takes over the next leader's log.
const DEPOSED: [&str; 4] = ["log-cut", "log-shortened", "log-synced", "append-take"];

/// A fault. Its numbers are those of machines. The first machine of a region has the number of the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A machine loses power, and with it all writes that were not synced.
    Crash { region: usize },
    /// All machines lose power.
    CrashAll,
    /// All machines of a region lose power, and none starts before the end of the fault.
    RegionLost { region: usize },
    /// No messages pass between any machines of two regions.
    Severed { a: usize, b: usize },
    /// No messages pass between two regions.
    Cut { a: usize, b: usize },
    /// No messages pass from one region to another. The other direction is open.
    OneWay { from: usize, to: usize },
    /// No messages pass between a region and all others.
    Isolated { region: usize },
    /// Messages between two regions are held back, and then arrive all at once.
    Committed { a: usize, b: usize },
    /// Messages between a region and all others are held back, as if its machine had paused.
    Frozen { region: usize },
    /// A wall clock is wrong.
    Clock { region: usize, ahead_ms: i64 },
    /// The disk of the log is full.
    DiskFull { region: usize },
    /// The next sync of the log's disk fails.
    SyncFails { region: usize },
    /// The database does not answer.
    DatabaseDown { region: usize },
    /// One machine does not reach the database. The others of its region do.
    DatabaseCut { region: usize },
    /// The database answers queries, and refuses changes.
    DatabaseReadOnly { region: usize },
    /// The database's standby receives no commits. At the end, it replaces the primary.
    CommitsLost { region: usize },
    /// The database commits, but its answers are lost.
    AnswersLost { region: usize },
    /// Batches reach the database only after their writer has looked whether they were saved.
    BatchesLate { region: usize },
    /// The HSM does not sign.
    DeviceFails { region: usize },
    /// The global provider is down.
    ProviderDown,
    /// A machine loses power at an exact step of its node.
    CrashAt { region: usize, step: &'static str },
    /// The HSM answers no call.
    DeviceHangs { region: usize },
    /// Every leader claims wrong times in the name of other regions.
    Lies,
    /// The leader is disconnected from all others. After it reconnects, it may lose power at a step
    /// of catching up.
    Deposed { step: Option<&'static str> },
    /// Messages between two regions are delayed.
    Slow { a: usize, b: usize, one_way_ms: u64 },
    /// A link repeatedly breaks and recovers.
    Flapping { a: usize, b: usize },
    /// The disk of the log takes this much longer for each durable write.
    SlowDisk { region: usize, millis: u64 },
    /// A machine is started with an old copy of its disk.
    OldDisk { region: usize },
    /// A machine loses power, and starts again with a flipped bit in its log.
    FlippedBit { region: usize, at: usize },
    /// A machine's region loses something permanently. The fault ends when operators have done their part.
    Destroyed { region: usize, loss: Loss },
    /// An operator runs a command during other faults.
    Ordered { region: usize, order: Order },
}

/// A command that an operator runs during other faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Revokes the key that signs the region's tokens.
    EndKey,
    /// Takes the region out of service.
    Evacuate,
    /// Writes entries, if the region's node leads.
    Write,
    /// Requests a snapshot.
    Snapshot,
    /// Transfers leadership.
    HandOver,
}

/// A fault with its start and end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedFault {
    pub(crate) fault: Fault,
    pub(crate) from: Duration,
    pub(crate) until: Duration,
}

impl Fault {
    /// Returns the fault's name in summaries.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::CrashAll => "crash of all",
            Self::RegionLost { .. } => "region lost",
            Self::Severed { .. } => "regions severed",
            Self::Cut { .. } => "cut",
            Self::OneWay { .. } => "one-way cut",
            Self::Isolated { .. } => "isolation",
            Self::Committed { .. } => "held messages",
            Self::Frozen { .. } => "frozen machine",
            Self::Clock { .. } => "clock",
            Self::DiskFull { .. } => "full disk",
            Self::SyncFails { .. } => "failed sync",
            Self::DatabaseDown { .. } => "database down",
            Self::DatabaseCut { .. } => "database cut",
            Self::DatabaseReadOnly { .. } => "database read-only",
            Self::CommitsLost { .. } => "commits lost",
            Self::AnswersLost { .. } => "answers to commits lost",
            Self::BatchesLate { .. } => "batches late",
            Self::DeviceFails { .. } => "HSM fails",
            Self::DeviceHangs { .. } => "HSM hangs",
            Self::Lies => "leader lies",
            Self::ProviderDown => "provider down",
            Self::CrashAt { .. } => "crash at a step",
            Self::Deposed { .. } => "leader deposed",
            Self::Slow { .. } => "slow link",
            Self::Flapping { .. } => "flapping link",
            Self::SlowDisk { .. } => "slow disk",
            Self::OldDisk { .. } => "old disk",
            Self::FlippedBit { .. } => "flipped bit",
            Self::Destroyed { loss, .. } => {
                let [destroyed, _] = loss.names();
                destroyed
            }
            Self::Ordered { .. } => "operator at a bad moment",
        }
    }

    /// Returns the machine whose database the fault concerns, if it concerns one.
    pub(crate) const fn database(self) -> Option<usize> {
        if let Self::DatabaseDown { region }
        | Self::DatabaseCut { region }
        | Self::DatabaseReadOnly { region }
        | Self::CommitsLost { region }
        | Self::AnswersLost { region }
        | Self::BatchesLate { region } = self
        {
            return Some(region);
        }
        None
    }

    /// Returns whether only a recovery ends the fault.
    pub(crate) const fn is_permanent(self) -> bool {
        matches!(self, Self::Destroyed { .. })
    }

    /// Returns whether the fault concerns the links between machines.
    pub(crate) const fn affects_links(self) -> bool {
        matches!(
            self,
            Self::Cut { .. }
                | Self::Severed { .. }
                | Self::OneWay { .. }
                | Self::Isolated { .. }
                | Self::Committed { .. }
                | Self::Frozen { .. }
                | Self::Deposed { .. }
                | Self::Slow { .. }
                | Self::Flapping { .. }
        )
    }

    fn draw(draws: &mut SmallRng, regions: usize) -> Self {
        let region = draws.random_range(0..regions);
        let other = (region + draws.random_range(1..regions.max(2))) % regions;
        match draws.random_range(0..100_u32) {
            0..10 => Self::Crash { region },
            10..24 => {
                let step = STEPS.get(draws.random_range(0..STEPS.len())).copied();
                Self::CrashAt { region, step: step.unwrap_or_default() }
            }
            24..28 => Self::CrashAll,
            28..35 => Self::Cut { a: region, b: other },
            35..42 => Self::OneWay { from: region, to: other },
            42..50 => Self::Isolated { region },
            50..55 => {
                let step = DEPOSED.get(draws.random_range(0..DEPOSED.len())).copied();
                Self::Deposed { step }
            }
            55..57 => Self::Committed { a: region, b: other },
            57..59 => Self::Frozen { region },
            59..63 => {
                Self::Slow { a: region, b: other, one_way_ms: draws.random_range(200..1_000) }
            }
            63..67 => Self::Flapping { a: region, b: other },
            67..76 => Self::Clock { region, ahead_ms: draws.random_range(-CLOCK_MS..CLOCK_MS) },
            76..79 => Self::DiskFull { region },
            79..82 => Self::SyncFails { region },
            82..85 => Self::SlowDisk { region, millis: draws.random_range(100..1_000) },
            85..88 => Self::OldDisk { region },
            88..91 => Self::FlippedBit { region, at: draws.random_range(0..usize::MAX) },
            91..94 => Self::DatabaseDown { region },
            94..97 => Self::DeviceFails { region },
            _ => Self::ProviderDown,
        }
    }
}

/// Returns the faults of a randomly chosen scenario that is known to be hard for a federation. It
/// starts at `from`.
fn scenario(draws: &mut SmallRng, regions: usize, from: Duration) -> Vec<PlannedFault> {
    let at = |fault, begins: u64, ends: u64| PlannedFault {
        fault,
        from: from + Duration::from_millis(begins),
        until: from + Duration::from_millis(ends),
    };
    let region = draws.random_range(0..regions);
    let other = (region + 1) % regions;
    let halves = || {
        let near = move |place: usize| (place + regions - region) % regions < regions / 2;
        let pairs = (0..regions).flat_map(|a| (a + 1..regions).map(move |b| (a, b)));
        pairs.filter(move |(a, b)| near(*a) != near(*b)).map(|(a, b)| Fault::Cut { a, b })
    };
    let last = (region + regions - 1) % regions;
    match draws.random_range(0..5_u32) {
        // The regions lose their links one after the other, and regain them in another order.
        0 => (0..regions)
            .map(|region| {
                let begins = region as u64 * 800;
                at(Fault::Isolated { region }, begins, draws.random_range(7_000..14_000))
            })
            .collect(),
        // All machines lose the writes that were not synced, and one of them then starts from an
        // old disk.
        1 => vec![
            at(Fault::CrashAll, 0, 1_000),
            at(Fault::OldDisk { region }, 4_000, 14_000),
            at(Fault::Crash { region: other }, 5_000, 8_000),
        ],
        // The federation splits in two halves, and the larger one loses a machine. Operators
        // continue to work in both.
        2 => {
            let cuts = halves().map(|cut| at(cut, 0, 16_000));
            cuts.chain([at(Fault::Crash { region: last }, 6_000, 8_000)]).collect()
        }
        // In each half of a split federation, a region is taken out of service.
        3 => {
            let cuts = halves().map(|cut| at(cut, 0, 14_000));
            let leaves = |region| Fault::Ordered { region, order: Order::Evacuate };
            cuts.chain([at(leaves(region), 3_000, 14_000), at(leaves(last), 5_000, 14_000)])
                .collect()
        }
        // Signing keys are ended while the deposed leader still believes that it leads.
        _ => {
            let ends = |region| Fault::Ordered { region, order: Order::EndKey };
            let step = DEPOSED.get(region % DEPOSED.len()).copied();
            let orders = (0..regions).map(|region| at(ends(region), 1_000, 14_000));
            [at(Fault::Deposed { step }, 0, 14_000)].into_iter().chain(orders).collect()
        }
    }
}

/// Returns the faults of a seed, ordered by their start. All faults end by `until`. If `loses` is
/// set, there may be one more, which starts at `until` and never ends.
pub(crate) fn plan(seed: u64, regions: usize, until: Duration, loses: bool) -> Vec<PlannedFault> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut planned = Vec::new();
    let mut from = CALM;
    if draws.random_ratio(1, 4) {
        planned = scenario(&mut draws, regions, from);
        planned.retain(|planned| planned.from < until);
        planned.iter_mut().for_each(|planned| planned.until = planned.until.min(until));
        from += Duration::from_millis(LASTS_LONG_MS.0);
    }
    while from < until {
        let fault = Fault::draw(&mut draws, regions);
        // A deposed leader must have time to act as if it still led.
        let long = matches!(fault, Fault::Deposed { .. }) || draws.random_ratio(1, 5);
        let (least, most) = if long { LASTS_LONG_MS } else { LASTS_MS };
        let lasts = Duration::from_millis(draws.random_range(least..most));
        planned.push(PlannedFault { fault, from, until: (from + lasts).min(until) });
        from += Duration::from_millis(draws.random_range(APART_MS.0..APART_MS.1));
    }
    if loses && draws.random_ratio(1, 4) {
        let region = draws.random_range(0..regions);
        let other = (region + 1) % regions;
        let fault = if draws.random() {
            Fault::Isolated { region }
        } else {
            Fault::OneWay { from: region, to: other }
        };
        planned.push(PlannedFault { fault, from: until, until: Duration::MAX });
    }
    planned
}

/// Plans faults one after the other. Those that begin after the end of the world are left out.
struct Timetable {
    planned: Vec<PlannedFault>,
    until: Duration,
}

impl Timetable {
    const fn new(until: Duration) -> Self {
        Self { planned: Vec::new(), until }
    }

    /// Adds a fault that starts at `from` and lasts for `lasts`. Both are in milliseconds.
    fn add(&mut self, fault: Fault, from: u64, lasts: u64) {
        let from = Duration::from_millis(from);
        let until = (from + Duration::from_millis(lasts)).min(self.until);
        if from < until {
            self.planned.push(PlannedFault { fault, from, until });
        }
    }

    fn sorted(mut self) -> Vec<PlannedFault> {
        self.planned.sort_by_key(|planned| planned.from);
        self.planned
    }
}

/// Returns the faults of a world in which leaders lie. Afterwards, all machines lose power, one
/// after the other, so that other nodes lead, which have the wrong times in their ledgers.
pub(crate) fn lying_leader_faults(machines: usize, until: Duration) -> Vec<PlannedFault> {
    let mut table = Timetable::new(until);
    table.add(Fault::Lies, 9_000, 7_000);
    for region in 0..machines {
        table.add(Fault::Crash { region }, 17_000 + 2_500 * region as u64, 1_000);
    }
    table.sorted()
}

/// Returns the faults of a world in which no HSM answers, and each leader is disconnected after a
/// few seconds.
pub(crate) fn hung_hsms(machines: usize, until: Duration) -> Vec<PlannedFault> {
    let mut table = Timetable::new(until);
    let end = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
    for region in 0..machines {
        table.add(Fault::DeviceHangs { region }, 9_000, end);
    }
    for from in (10_000..end).step_by(14_000) {
        table.add(Fault::Deposed { step: None }, from, 9_000);
    }
    table.sorted()
}

/// Returns the faults of a world in which a leader writes after it was disconnected, and the next
/// leaders replace these entries.
///
/// After a short absence, it loses more entries than it gets. During a long one, the others elect several
/// leaders, and may replace the beginning of their log by a snapshot. Its log is then truncated before
/// the new entries arrive.
pub(crate) fn deposed_leader(seed: u64, machines: usize, until: Duration) -> Vec<PlannedFault> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut table = Timetable::new(until);
    let from = draws.random_range(13_000..15_000_u64);
    let is_short = draws.random();
    let lasts = if is_short { draws.random_range(7_500..9_000) } else { 32_200 };
    table.add(Fault::Deposed { step: None }, from, lasts);
    // At once, because openraft refuses writes when the leader's lease has ended.
    let mut orders = vec![(Order::Write, 0)];
    if !is_short && draws.random_ratio(3, 4) {
        let second = draws.random_range(15_000..17_000);
        orders.extend([
            (Order::Snapshot, 8_000),
            (Order::HandOver, 9_700),
            (Order::Snapshot, second),
            (Order::HandOver, 20_500),
        ]);
    }
    for (order, after) in orders {
        for region in 0..machines {
            table.add(Fault::Ordered { region, order }, from + after, 1_500);
        }
    }
    table.sorted()
}

/// Returns the faults of a world in which the first machine reaches neither the database nor the second
/// one, for long enough to probe several times after that one has replaced it. `recover` would refuse to
/// replace a node that answers.
pub(crate) fn database_cut(seed: u64, until: Duration) -> Vec<PlannedFault> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut table = Timetable::new(until);
    let from = draws.random_range(8_000..9_000);
    let lasts = draws.random_range(LASTS_LONG_MS.0..LASTS_LONG_MS.1);
    table.add(Fault::DatabaseCut { region: 0 }, from, lasts);
    table.add(Fault::Cut { a: 0, b: 1 }, from, lasts);
    table.sorted()
}

/// Returns the faults of a world whose third region starts at [`CALM`]. The second region is cut off
/// before it can learn the new keys, and its view is fresh for some more seconds. In every second
/// world, a machine loses power while the region joins.
pub(crate) fn new_region(seed: u64, machines: usize, until: Duration) -> Vec<PlannedFault> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut table = Timetable::new(until);
    table.add(Fault::Isolated { region: 1 }, draws.random_range(8_200..9_000), 12_000);
    if draws.random() {
        let crash = Fault::Crash { region: draws.random_range(0..machines) };
        table.add(crash, draws.random_range(8_000..13_000), 1_000);
    }
    table.sorted()
}

/// Returns the machines whose clock is behind together with another one, and by nearly as much. Two such
/// clocks confirm each other, so these machines can issue tokens that have expired already.
pub(crate) fn behind_together(planned: &[PlannedFault], now: Duration) -> Vec<usize> {
    /// The difference up to which the ledger lets one clock confirm another.
    const ALIKE_MS: u64 = 30_000;
    let behind = || {
        planned.iter().filter_map(move |planned| {
            let Fault::Clock { region, ahead_ms } = planned.fault else { return None };
            (ahead_ms < 0 && planned.from <= now).then_some((region, ahead_ms, planned))
        })
    };
    let confirmed = behind().filter(|(machine, ahead_ms, own)| {
        behind().any(|(other, other_ms, theirs)| {
            let overlaps = own.from < theirs.until && theirs.from < own.until;
            other != *machine && overlaps && ahead_ms.abs_diff(other_ms) <= ALIKE_MS
        })
    });
    confirmed.map(|(machine, ..)| machine).collect()
}

/// Returns the regions that need not recover, because their fault never ends. If one of two regions
/// cannot receive from the other, either may be leader.
pub(crate) fn lost(planned: &[PlannedFault]) -> Vec<usize> {
    let lasting = planned.iter().filter(|planned| planned.until == Duration::MAX);
    let concerned = lasting.flat_map(|planned| {
        if let Fault::Isolated { region } = planned.fault {
            vec![region]
        } else if let Fault::OneWay { from, to } = planned.fault {
            vec![from, to]
        } else {
            Vec::new()
        }
    });
    concerned.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_clocks_that_are_alike_at_the_same_time_are_behind_together() {
        let at = Duration::from_secs;
        let clock = |region, ahead_ms, from| PlannedFault {
            fault: Fault::Clock { region, ahead_ms },
            from: at(from),
            until: at(from + 5),
        };
        let with = |other, now| behind_together(&[clock(0, -471_000, 8), other], at(now));
        assert_eq!(with(clock(2, -444_000, 9), 20), [0, 2]);
        assert!(with(clock(2, -444_000, 9), 8).is_empty(), "the second has not begun");
        assert!(with(clock(2, -400_000, 9), 20).is_empty());
        assert!(with(clock(2, -444_000, 15), 20).is_empty());
    }

    #[test]
    fn seed_determines_faults_that_end_in_time() {
        let until = Duration::from_secs(60);
        let mut names = BTreeSet::new();
        let mut lasting = 0;
        for seed in 0..200 {
            let mut first = plan(seed, 3, until, true);
            let second = plan(seed, 3, until, true);
            assert_eq!(format!("{first:?}"), format!("{second:?}"));
            lasting += first.extract_if(.., |planned| planned.from == until).count();
            assert!(first.iter().all(|p| p.from < p.until && p.until <= until), "{first:?}");
            names.extend(first.iter().map(|planned| planned.fault.name()));
        }
        assert!((20..80).contains(&lasting), "{lasting}");
        assert_eq!(names.len(), 21, "every kind is drawn: {names:?}");
    }

    #[test]
    fn planned_faults_end_with_the_world() {
        let until = Duration::from_secs(20);
        for planned in
            [lying_leader_faults(3, until), hung_hsms(3, until), deposed_leader(1, 3, until)]
        {
            assert!(!planned.is_empty() && planned.is_sorted_by_key(|planned| planned.from));
            assert!(planned.iter().all(|p| p.from < p.until && p.until <= until), "{planned:?}");
        }
    }
}
