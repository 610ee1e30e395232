//! The faults of worlds with operators: those of other worlds, and losses that last long enough for a failover.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{Fault, PlannedFault, Timetable, plan};
use crate::world::region::Layout;

/// Minimum and maximum duration of a loss, in milliseconds.
const LOSS_MS: (u64, u64) = (15_000, 50_000);

/// Returns the faults of a seed, ordered by their start. Some worlds have few, because only then can an outage
/// be blamed on a command.
pub(crate) fn losses(seed: u64, layout: Layout, until: Duration) -> Vec<PlannedFault> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut table = Timetable::new(until);
    let regions = layout.all_regions();
    let machines = layout.homes().count();
    let dice = draws.random_range(0..10_u32);
    if dice >= 4 {
        table.planned = plan(draws.random(), machines, until, false);
        table.planned.retain(|planned| {
            // With fewer than three regions, nothing shows which clock is wrong.
            let is_hidden = regions < 3 && matches!(planned.fault, Fault::Clock { .. });
            let is_order = matches!(planned.fault, Fault::Ordered { .. });
            !is_hidden && !is_order && (dice >= 8 || draws.random_ratio(1, 3))
        });
    }
    let end = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
    let mut from = draws.random_range(8_000..25_000);
    while dice > 0 && from < end {
        let lasts = draws.random_range(LOSS_MS.0..LOSS_MS.1);
        for fault in loss(&mut draws, regions, machines) {
            table.add(fault, from, lasts);
        }
        from += draws.random_range(25_000..70_000);
    }
    table.sorted()
}

/// Returns the faults that accompany a permanent loss. Old and damaged disks would make alarms true that a
/// recovery must not raise, and a recorded loss has the times of its node's clock.
pub(crate) fn around_recovery(seed: u64, layout: Layout, until: Duration) -> Vec<PlannedFault> {
    let mut planned = losses(seed, layout, until);
    planned.retain(|planned| {
        !matches!(
            planned.fault,
            Fault::OldDisk { .. } | Fault::FlippedBit { .. } | Fault::Clock { .. }
        )
    });
    planned
}

/// Draws the faults of one loss.
fn loss(draws: &mut SmallRng, regions: usize, machines: usize) -> Vec<Fault> {
    let region = if draws.random() { 0 } else { draws.random_range(0..regions) };
    let other = (region + draws.random_range(1..regions)) % regions;
    let severed = |other| Fault::Severed { a: region, b: other };
    match draws.random_range(0..16_u32) {
        0..4 => vec![Fault::RegionLost { region }],
        4..6 => (0..regions).filter(|other| *other != region).map(severed).collect(),
        6..9 => vec![severed(other)],
        9..11 => vec![Fault::DatabaseDown { region }],
        11 => vec![Fault::DatabaseReadOnly { region }],
        12 => vec![Fault::DatabaseCut { region: draws.random_range(0..machines) }],
        13..15 => vec![Fault::DeviceFails { region }],
        _ => vec![Fault::DeviceHangs { region }],
    }
}
