//! What the plan of faults says about a time. It tells the invariants which promises apply, so that they
//! need not trust a node's own opinion.

use std::time::Duration;

use super::journal::Journal;
use crate::world::{
    LOOK_EVERY,
    faults::{Fault, PlannedFault},
    loss::Loss,
};

/// The time for which a fault may still show after its end, until connections are open again.
const AFTERMATH: Duration = Duration::from_secs(5);
/// The time after which all nodes have noticed that a fault has begun or ended. Views are stale by then.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(15);
/// The time within which all nodes start at the beginning of a world.
const STARTED_BY: Duration = Duration::from_secs(3);
/// The interval at which the plan is read to find out how long something has lasted.
const STEP: Duration = Duration::from_millis(500);

/// The faults of a world and its observations so far.
pub(in crate::world) struct Circumstances<'a> {
    pub(in crate::world) faults: &'a [PlannedFault],
    pub(in crate::world) journal: &'a Journal,
    /// The region of each machine.
    pub(in crate::world) homes: &'a [usize],
}

impl Fault {
    /// Returns whether a part simply does not work while the fault lasts. A federation then reaches a state
    /// that does not change by itself.
    pub(super) const fn is_steady(self) -> bool {
        matches!(
            self,
            Self::Crash { .. }
                | Self::RegionLost { .. }
                | Self::Cut { .. }
                | Self::Severed { .. }
                | Self::Isolated { .. }
                | Self::DatabaseDown { .. }
                | Self::DeviceFails { .. }
        )
    }
}

impl Circumstances<'_> {
    /// Returns the number of regions, including a tiebreaker.
    pub(in crate::world) fn regions(&self) -> usize {
        self.homes.iter().max().map_or(0, |last| last + 1)
    }

    fn home(&self, machine: usize) -> usize {
        self.homes.get(machine).copied().unwrap_or_default()
    }

    fn machines(&self, region: usize) -> impl Iterator<Item = usize> {
        (0..self.homes.len()).filter(move |machine| self.home(*machine) == region)
    }

    /// Returns the faults that show at some time from `from` to `until`.
    fn during(&self, from: Duration, until: Duration) -> impl Iterator<Item = Fault> {
        let shows = move |planned: &&PlannedFault| {
            planned.from <= until && from < planned.until.saturating_add(AFTERMATH)
        };
        self.faults.iter().filter(shows).map(|planned| planned.fault)
    }

    /// Returns whether no fault shows from `from` to `until`.
    pub(in crate::world) fn is_faultless(&self, from: Duration, until: Duration) -> bool {
        self.during(from, until).next().is_none()
    }

    /// Returns whether only a command can change who is served from `from` to `until`.
    pub(in crate::world) fn is_steady(&self, from: Duration, until: Duration) -> bool {
        let unsettled = from.saturating_sub(SETTLED_AFTER).max(STARTED_BY)..=until;
        let mut changes = self.faults.iter().flat_map(|planned| [planned.from, planned.until]);
        !changes.any(|at| unsettled.contains(&at))
            && !self.journal.running.iter().any(|(at, _)| unsettled.contains(at))
            && self.during(from, until).all(Fault::is_steady)
    }

    /// Returns whether the node of a machine has not run at some time from `from` to `until`.
    fn has_stopped(&self, machine: usize, from: Duration, until: Duration) -> bool {
        let changes = &self.journal.running;
        let first = changes.partition_point(|(at, _)| *at <= from).saturating_sub(1);
        let concerned = changes.iter().skip(first).take_while(|(at, _)| *at <= until);
        concerned.into_iter().any(|(_, running)| !running.contains(&machine))
    }

    /// Returns whether a fault can keep `machine` from telling `observer` that it issues tokens.
    fn hides(&self, fault: Fault, machine: usize, observer: usize) -> bool {
        let is_pair = |a, b| [(a, b), (b, a)].contains(&(machine, observer));
        match fault {
            Fault::Cut { a, b }
            | Fault::OneWay { from: a, to: b }
            | Fault::Committed { a, b }
            | Fault::Flapping { a, b }
            | Fault::Slow { a, b, .. } => is_pair(a, b),
            Fault::Severed { a, b } => {
                [(a, b), (b, a)].contains(&(self.home(machine), self.home(observer)))
            }
            Fault::Isolated { region } | Fault::Frozen { region } => {
                [machine, observer].contains(&region)
            }
            // The plan does not say which machine has led.
            Fault::Deposed { .. } => true,
            Fault::DatabaseCut { region } => region == machine,
            Fault::DatabaseDown { region }
            | Fault::DatabaseReadOnly { region }
            | Fault::DeviceFails { region }
            | Fault::DeviceHangs { region } => self.home(region) == self.home(machine),
            Fault::Destroyed { region, loss: Loss::OneDisk } => region == machine,
            Fault::Destroyed { region, .. } => self.home(region) == self.home(machine),
            // These stop a node, which the journal shows, or do not count as a loss.
            Fault::Crash { .. }
            | Fault::CrashAll
            | Fault::CrashAt { .. }
            | Fault::RegionLost { .. }
            | Fault::Clock { .. }
            | Fault::DiskFull { .. }
            | Fault::SyncFails { .. }
            | Fault::SlowDisk { .. }
            | Fault::OldDisk { .. }
            | Fault::FlippedBit { .. }
            | Fault::CommitsLost { .. }
            | Fault::AnswersLost { .. }
            | Fault::BatchesLate { .. }
            | Fault::ProviderDown
            | Fault::Lies
            | Fault::Ordered { .. } => false,
        }
    }

    /// Returns whether, for some machine of the region `observer`, every machine of `region` may be silent
    /// or unable to issue at the time `at`.
    fn may_seem_lost(&self, region: usize, observer: usize, at: Duration) -> bool {
        self.machines(observer).any(|observer| {
            self.machines(region).all(|machine| {
                self.has_stopped(machine, at.saturating_sub(AFTERMATH), at)
                    || self.during(at, at).any(|fault| self.hides(fault, machine, observer))
            })
        })
    }

    /// Returns the last time up to `until` at which `region` may have seemed lost to the region `observer`
    /// for `length`, without a break.
    pub(in crate::world) fn last_loss(
        &self,
        region: usize,
        observer: usize,
        length: Duration,
        until: Duration,
    ) -> Option<Duration> {
        let mut since = None;
        let has_lasted = |at: &Duration| {
            since = self.may_seem_lost(region, observer, *at).then(|| since.unwrap_or(*at));
            since.is_some_and(|since| since + length <= *at)
        };
        steps(Duration::ZERO, until).filter(has_lasted).last()
    }

    /// Returns the time from `from` to `until` in which the ledger could commit. A proposal that a leader
    /// has written may take effect after any time without one.
    pub(in crate::world) fn time_with_leader(&self, from: Duration, until: Duration) -> Duration {
        let without = self.journal.leaderless.iter().filter(|at| (from..until).contains(*at));
        let without = LOOK_EVERY * u32::try_from(without.count()).unwrap_or(u32::MAX);
        until.saturating_sub(from).saturating_sub(without)
    }
}

fn steps(from: Duration, until: Duration) -> impl Iterator<Item = Duration> {
    std::iter::successors(Some(from), |at| Some(*at + STEP)).take_while(move |at| *at <= until)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn second(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    /// Calls `check` for three regions, of which the first has two machines, and a fault from second 20 to 50.
    fn with_fault(fault: Fault, check: impl FnOnce(&Circumstances<'_>)) {
        let faults = [PlannedFault { fault, from: second(20), until: second(50) }];
        check(&Circumstances {
            faults: &faults,
            journal: &Journal::default(),
            homes: &[0, 1, 2, 0],
        });
    }

    #[test]
    fn a_region_seems_lost_only_to_those_that_reach_none_of_its_machines() {
        with_fault(Fault::Severed { a: 0, b: 2 }, |world| {
            assert_eq!(world.last_loss(0, 2, second(10), second(29)), None);
            assert_eq!(world.last_loss(0, 2, second(10), second(40)), Some(second(40)));
            assert_eq!(world.last_loss(0, 1, second(10), second(40)), None);
        });
        with_fault(Fault::Cut { a: 0, b: 2 }, |world| {
            assert_eq!(world.last_loss(0, 2, second(10), second(40)), None);
        });
    }

    #[test]
    fn a_lasting_fault_is_steady_once_it_has_settled() {
        with_fault(Fault::RegionLost { region: 0 }, |world| {
            assert!(
                world.is_steady(second(10), second(19)) && world.is_steady(second(36), second(49))
            );
            assert!(
                !world.is_steady(second(30), second(32))
                    && !world.is_steady(second(45), second(51))
            );
        });
        with_fault(Fault::Flapping { a: 0, b: 1 }, |world| {
            assert!(!world.is_steady(second(36), second(49)));
        });
    }
}
