//! The faults of a world whose databases fail over.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{Fault, PlannedFault, Timetable, plan};
use crate::world::region::Layout;

/// The time at which the first standby may fall behind, in milliseconds.
const FIRST_MS: (u64, u64) = (9_000, 14_000);
/// The time by which a standby is behind, in milliseconds.
const LAG_MS: (u64, u64) = (200, 6_000);
/// The time for which no server accepts writes, in milliseconds.
const OUTAGE_MS: (u64, u64) = (100, 8_000);
/// The time from the end of a failover until the next standby falls behind, in milliseconds. One in
/// three follows at once, and loses again what the nodes have just saved again.
const APART_MS: (u64, u64) = (7_000, 20_000);
/// The time for which a machine stays away that is lost together with the primary, in milliseconds.
const GONE_MS: u64 = 50_000;
/// The time for which batches are late, in milliseconds.
const LATE_MS: u64 = 1_000;

/// Returns the faults of a seed, ordered by their start. One world in three also has the random
/// faults of other worlds.
pub(crate) fn failovers(seed: u64, machines: usize, until: Duration) -> Vec<PlannedFault> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut table = Timetable::new(until);
    if draws.random_ratio(1, 3) {
        table.planned = plan(draws.random(), machines, until, false);
        // A recorded loss has the times of its node's clock.
        table.planned.retain(|planned| !matches!(planned.fault, Fault::Clock { .. }));
        table.planned.retain(|planned| machines > 1 || !planned.fault.affects_links());
    }
    let mut from = draws.random_range(FIRST_MS.0..FIRST_MS.1);
    let mut region = draws.random_range(0..machines);
    while Duration::from_millis(from) < until {
        from = add_failover(&mut table, &mut draws, region, from);
        if draws.random_ratio(2, 3) {
            from += draws.random_range(APART_MS.0..APART_MS.1);
            region = draws.random_range(0..machines);
        }
    }
    table.sorted()
}

/// Adds a failover of the database of the machine `region`, whose standby falls behind at `from`.
/// Returns the time at which the new primary accepts writes. Times are in milliseconds.
fn add_failover(table: &mut Timetable, draws: &mut SmallRng, region: usize, from: u64) -> u64 {
    let lag = draws.random_range(LAG_MS.0..LAG_MS.1);
    let outage = draws.random_range(OUTAGE_MS.0..OUTAGE_MS.1);
    let crash = from + lag;
    let behind = Fault::CommitsLost { region };
    let end = match draws.random_range(0..8_u32) {
        // Nothing is lost.
        0 => {
            table.add(Fault::DatabaseReadOnly { region }, crash, outage);
            crash + outage
        }
        // No request of a node fails.
        1 | 2 => {
            table.add(behind, from, lag);
            crash
        }
        // The old primary returns read-only with all its commits, and the name moves later.
        3 | 4 => {
            table.add(behind, from, lag + outage);
            table.add(Fault::DatabaseReadOnly { region }, crash, outage);
            crash + outage
        }
        // The name leads to the standby before it accepts writes.
        5 => {
            table.add(behind, from, lag);
            table.add(Fault::DatabaseReadOnly { region }, crash, outage);
            crash + outage
        }
        _ => {
            table.add(behind, from, lag);
            table.add(Fault::DatabaseDown { region }, crash, outage);
            crash + outage
        }
    };
    if draws.random_ratio(1, 4) {
        table.add(Fault::AnswersLost { region }, crash.saturating_sub(300), 300);
    }
    // Batches are late until the failover, or well before it.
    let late_until = if lag.is_multiple_of(3) { crash } else { from - LATE_MS };
    table.add(Fault::BatchesLate { region }, late_until - LATE_MS, LATE_MS);
    let away = draws.random_range(OUTAGE_MS.0..OUTAGE_MS.1);
    match draws.random_range(0..14_u32) {
        0 | 1 => table.add(Fault::Crash { region }, crash, away),
        2 => table.add(Fault::CrashAll, crash, away),
        // The node starts shortly before the failover, or during it.
        3 => table.add(Fault::Crash { region }, from + lag / 2, lag / 2 - lag / 8),
        // The node may be about to save its batches again.
        4 => table.add(Fault::Crash { region }, end + draws.random_range(0..600), away),
        // The machine stays away for so long that another one has to record the loss.
        5 => table.add(Fault::Crash { region }, crash, GONE_MS),
        // The other machines issue tokens before this one reaches the new primary.
        6..9 => table.add(Fault::DatabaseCut { region }, crash, end - crash + away),
        _ => {}
    }
    end
}

/// Returns failovers of the first region's database, after each of which one of its machines is cut off
/// from the new primary for a while.
///
/// No machine dies. That would be a recorded loss, which ends the tokens anyway. Here, only the late
/// machine can find out that a value has worked twice, when it saves its batches again.
pub(crate) fn late_machine(seed: u64, layout: Layout, until: Duration) -> Vec<PlannedFault> {
    /// Enough for the client to use several refresh tokens at each machine, in milliseconds.
    const LAG_MS: u64 = 4_000;
    /// Enough for the client to present them again, in milliseconds.
    const CUT_MS: u64 = 2_000;
    /// From one failover to the next, in milliseconds.
    const EVERY_MS: usize = 10_000;

    let mut draws = SmallRng::seed_from_u64(seed);
    let mut table = Timetable::new(until);
    let machines = layout.homes().enumerate().filter(|(_, home)| *home == 0);
    let machines: Vec<usize> = machines.map(|(machine, _)| machine).collect();
    let first = draws.random_range(FIRST_MS.0..FIRST_MS.1);
    let end = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
    for (from, region) in (first..end).step_by(EVERY_MS).zip(machines.into_iter().cycle()) {
        table.add(Fault::CommitsLost { region }, from, LAG_MS);
        table.add(Fault::DatabaseCut { region }, from + LAG_MS, CUT_MS);
    }
    table.sorted()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_plans_include_single_crash_and_double() {
        let until = Duration::from_secs(60);
        let mut alone = 0;
        let mut with_crash = 0;
        let mut in_a_row = 0;
        for seed in 0..20 {
            let planned = failovers(seed, 3, until);
            assert!(planned.iter().all(|p| p.from < p.until && p.until <= until), "{planned:?}");
            let losses = planned.iter().filter(|p| matches!(p.fault, Fault::CommitsLost { .. }));
            for loss in losses.clone() {
                let crashes = |p: &PlannedFault| {
                    matches!(p.fault, Fault::Crash { .. }) && p.from == loss.until
                };
                *(if planned.iter().any(crashes) { &mut with_crash } else { &mut alone }) += 1;
                in_a_row += losses.clone().filter(|next| next.from == loss.until).count();
            }
        }
        assert!(alone > 0 && with_crash > 0 && in_a_row > 0, "{alone} {with_crash} {in_a_row}");
    }
}
