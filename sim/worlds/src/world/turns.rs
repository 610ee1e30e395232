//! Begins and ends the faults of a world, and stops and starts its machines.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use exequatur_consensus::consensus::Consensus;
use turmoil::Sim;

use super::{
    RESTART, World, WorldError, WorldState,
    disk::{Image, OriginalImage},
    faults::{Fault, PlannedFault},
    lock,
    region::Region,
    sites::one_way_ms,
    steps::{self, PowerFailure, Steps},
    time::elapsed,
};

/// Interval at which a flapping link breaks or recovers, in milliseconds.
const FLAP_MS: u128 = 200;

/// Number of new log entries after which a copy of a disk is certainly too old.
const OLD_ENTRIES: u64 = 20;

impl WorldState {
    /// Adds a fault that begins after `delay`, and lasts for `length`.
    pub(super) fn plan_fault(&self, fault: Fault, delay: Duration, length: Duration) {
        let from = elapsed() + self.traits.tick() + delay;
        lock(&self.faults).push(PlannedFault { fault, from, until: from.saturating_add(length) });
    }

    /// Begins a fault that lasts until it is ended.
    pub(super) fn begin_fault(&self, fault: Fault) {
        self.plan_fault(fault, Duration::ZERO, Duration::MAX);
    }

    /// Ends the faults that `ends` selects.
    pub(super) fn end_faults(&self, ends: impl Fn(&PlannedFault) -> bool) {
        let now = elapsed() + self.traits.tick();
        for planned in lock(&self.faults).iter_mut().filter(|planned| ends(planned)) {
            planned.until = planned.until.min(now.max(planned.from));
        }
    }
}

impl World {
    /// Begins and ends the faults that are due.
    pub(super) fn turn(&mut self, now: Duration) -> Result<(), WorldError> {
        let tick = self.shared.traits.tick();
        let faults = lock(&self.shared.faults).clone();
        for planned in faults {
            if planned.from <= now && now < planned.from + tick {
                self.trace(format_args!("BEGINS {:?}", planned.fault));
                self.shared.trace.count_fault(planned.fault.name());
                self.begin(planned.fault)?;
            }
            if let Fault::Flapping { a, b } = planned.fault
                && planned.from + tick <= now
                && now < planned.until
            {
                let turn = |at: Duration| (at - planned.from).as_millis() / FLAP_MS;
                if turn(now) != turn(now - tick) {
                    let cut = turn(now).is_multiple_of(2);
                    let change = if cut { Sim::partition } else { Sim::repair };
                    change(&self.simulation, self.name(a), self.name(b));
                }
            }
            if planned.until <= now && now < planned.until + tick {
                self.trace(format_args!("ENDS {:?}", planned.fault));
                self.end(planned.fault)?;
            }
        }
        Ok(())
    }

    fn begin(&mut self, fault: Fault) -> Result<(), WorldError> {
        match fault {
            Fault::Crash { region } => self.crash(region),
            Fault::CrashAll => (0..self.regions.len()).for_each(|region| self.crash(region)),
            Fault::RegionLost { region } => {
                self.lost.push(region);
                self.machines(region).into_iter().for_each(|machine| self.crash(machine));
            }
            Fault::Severed { a, b } => self.between(a, b, Sim::partition),
            Fault::Cut { a, b } => self.simulation.partition(self.name(a), self.name(b)),
            Fault::OneWay { from, to } => {
                self.simulation.partition_oneway(self.name(from), self.name(to));
            }
            Fault::Isolated { region } => self.with_others(region, Sim::partition),
            Fault::Committed { a, b } => self.simulation.hold(self.name(a), self.name(b)),
            Fault::Frozen { region } => self.with_others(region, Sim::hold),
            Fault::Clock { region, ahead_ms } => {
                self.with_region(region, |r| r.clock.set(ahead_ms));
            }
            Fault::DiskFull { region } => {
                self.with_region(region, |r| r.disk.set_capacity(Some(0)));
            }
            Fault::SyncFails { region } => self.with_region(region, |r| r.disk.fail_syncs_after(0)),
            Fault::DatabaseDown { region } => {
                self.with_region(region, |r| r.database.set_down(true));
            }
            Fault::DatabaseReadOnly { region } => {
                self.with_region(region, |r| r.database.set_read_only(true));
            }
            Fault::CommitsLost { region } => {
                self.with_region(region, |r| r.database.hold_replication());
            }
            Fault::AnswersLost { region } => {
                self.with_region(region, |r| r.database.set_answers_lost(true));
            }
            Fault::BatchesLate { region } => {
                self.with_region(region, |r| r.database.set_batches_late(true));
            }
            Fault::DatabaseCut { region } => {
                self.with_region(region, |r| r.is_cut_off.store(true, Ordering::Relaxed));
            }
            Fault::DeviceFails { region } => {
                self.with_region(region, |r| r.keys.device().set_failing(true));
            }
            Fault::DeviceHangs { region } => {
                self.with_region(region, |r| r.keys.device().set_hanging(true));
            }
            Fault::ProviderDown => self.shared.provider.set_down(true),
            Fault::Lies => steps::set_lying(true)?,
            Fault::CrashAt { region, step } => {
                if let Some(region_) = self.regions.get(region) {
                    self.shared.steps.arm(step, region, region_, false)?;
                }
            }
            // Only one at a time: `deposed` stores the region that must be reconnected at the end.
            Fault::Deposed { .. } if self.deposed.is_some() => {}
            Fault::Deposed { .. } => {
                let leads =
                    |(place, node): (&usize, &Arc<Consensus>)| node.leads().then_some(*place);
                self.deposed = self.shared.running().nodes.iter().find_map(leads);
                if let Some(region) = self.deposed {
                    self.with_others(region, Sim::partition);
                }
            }
            Fault::Slow { a, b, one_way_ms } => self.set_latency(a, b, one_way_ms),
            Fault::Flapping { a, b } => self.simulation.partition(self.name(a), self.name(b)),
            Fault::SlowDisk { region, millis } => {
                self.with_region(region, |r| r.disk_lag.store(millis, Ordering::Relaxed));
            }
            Fault::OldDisk { region } => self.put_old_disk(region)?,
            Fault::FlippedBit { region, at } => self.flip_bit(region, at)?,
            Fault::Destroyed { region, loss } => self.destroy(region, loss)?,
            Fault::Ordered { region, order } => lock(&self.shared.orders).push((region, order)),
        }
        Ok(())
    }

    fn end(&mut self, fault: Fault) -> Result<(), WorldError> {
        match fault {
            Fault::Crash { region } => self.start(region),
            Fault::CrashAll => (0..self.regions.len()).for_each(|region| self.start(region)),
            Fault::RegionLost { region } => {
                if let Some(place) = self.lost.iter().position(|lost| *lost == region) {
                    self.lost.remove(place);
                }
                self.machines(region).into_iter().for_each(|machine| self.start(machine));
            }
            Fault::Severed { a, b } => self.between(a, b, Sim::repair),
            Fault::Cut { a, b } => self.simulation.repair(self.name(a), self.name(b)),
            Fault::OneWay { from, to } => {
                self.simulation.repair_oneway(self.name(from), self.name(to));
            }
            Fault::Isolated { region } => self.with_others(region, Sim::repair),
            Fault::Committed { a, b } => self.simulation.release(self.name(a), self.name(b)),
            Fault::Frozen { region } => self.with_others(region, Sim::release),
            Fault::Clock { region, .. } => {
                let now = self.simulation.elapsed();
                self.with_region(region, |r| r.clock.correct(now));
            }
            Fault::DiskFull { region } => self.with_region(region, |r| r.disk.set_capacity(None)),
            // The node has stopped because of the fault, and starts again from the contents of the
            // disk.
            Fault::SyncFails { .. } => {}
            // Operators have replaced what was lost.
            Fault::Destroyed { .. } => {}
            // An order that was not carried out in time is dropped.
            Fault::Ordered { region, .. } => {
                lock(&self.shared.orders).retain(|(of, _)| *of != region);
            }
            Fault::DatabaseDown { region } => {
                self.with_region(region, |r| r.database.set_down(false));
            }
            Fault::DatabaseReadOnly { region } => {
                self.with_region(region, |r| r.database.set_read_only(false));
            }
            Fault::CommitsLost { region } => {
                self.with_region(region, |r| r.database.promote_standby());
            }
            Fault::AnswersLost { region } => {
                self.with_region(region, |r| r.database.set_answers_lost(false));
            }
            Fault::BatchesLate { region } => {
                self.with_region(region, |r| r.database.set_batches_late(false));
            }
            Fault::DatabaseCut { region } => {
                self.with_region(region, |r| r.is_cut_off.store(false, Ordering::Relaxed));
            }
            Fault::DeviceFails { region } => {
                self.with_region(region, |r| r.keys.device().set_failing(false));
            }
            Fault::DeviceHangs { region } => {
                self.with_region(region, |r| r.keys.device().set_hanging(false));
            }
            Fault::ProviderDown => self.shared.provider.set_down(false),
            Fault::Lies => steps::set_lying(false)?,
            Fault::CrashAt { region, step } => {
                Steps::disarm(step);
                self.start(region);
            }
            Fault::Deposed { step } => {
                let Some(place) = self.deposed.take() else { return Ok(()) };
                self.with_others(place, Sim::repair);
                if let (Some(step), Some(region)) = (step, self.regions.get(place)) {
                    self.shared.steps.arm(step, place, region, true)?;
                }
            }
            Fault::Slow { a, b, .. } => {
                let home = |machine| self.shared.homes.get(machine).copied().unwrap_or_default();
                self.set_latency(a, b, one_way_ms(home(a), home(b)));
            }
            Fault::Flapping { a, b } => self.simulation.repair(self.name(a), self.name(b)),
            Fault::SlowDisk { region, .. } => {
                self.with_region(region, |r| r.disk_lag.store(0, Ordering::Relaxed));
            }
            Fault::OldDisk { region } | Fault::FlippedBit { region, .. } => {
                self.put_disk_back(region)?;
            }
        }
        Ok(())
    }

    fn set_latency(&self, a: usize, b: usize, millis: u64) {
        let one_way = Duration::from_millis(millis);
        self.simulation.set_link_latency(self.name(a), self.name(b), one_way);
    }

    /// Restarts a machine with an earlier copy of its disk, if the copy is so old that the node
    /// must refuse it.
    fn put_old_disk(&mut self, place: usize) -> io::Result<()> {
        let Some(region) = self.regions.get(place).map(Arc::clone) else { return Ok(()) };
        let last = self.shared.running().nodes.get(&place).map(|node| node.status().last_log_index);
        let backup = lock(&region.backup).clone();
        let (Some(last), Some((image, then))) = (last.flatten(), backup) else { return Ok(()) };
        if last < then + OLD_ENTRIES || lock(&region.aside).is_some() {
            return Ok(());
        }
        self.crash(place);
        *lock(&region.aside) = Some(OriginalImage::Newer(Image::from_disk(&region.disk)?));
        image.restore_to(&region.disk)?;
        self.trace(format_args!("{} starts from an old copy of its disk", region.host));
        self.start(place);
        Ok(())
    }

    fn flip_bit(&mut self, place: usize, at: usize) -> io::Result<()> {
        let Some(region) = self.regions.get(place).map(Arc::clone) else { return Ok(()) };
        let Some((since, _)) = lock(&region.backup).clone() else { return Ok(()) };
        if lock(&region.aside).is_some() || !self.simulation.is_host_running(region.host) {
            return Ok(());
        }
        self.crash(place);
        let whole = Image::from_disk(&region.disk)?;
        if let Some(flipped) = whole.clone().with_flipped_bit(&since, at) {
            flipped.restore_to(&region.disk)?;
            let guard = region.rollback_guard_bytes();
            *lock(&region.aside) = Some(OriginalImage::Undamaged { image: whole, guard });
        }
        self.start(place);
        Ok(())
    }

    fn put_disk_back(&mut self, place: usize) -> io::Result<()> {
        let Some(region) = self.regions.get(place).map(Arc::clone) else { return Ok(()) };
        let Some(original) = lock(&region.aside).take() else { return Ok(()) };
        let Some(image) = original.into_image(region.rollback_guard_bytes().as_deref()) else {
            return Ok(());
        };
        self.crash(place);
        image.restore_to(&region.disk)?;
        self.start(place);
        Ok(())
    }

    pub(super) fn back_up(&self) -> io::Result<()> {
        for (place, consensus) in &self.shared.running().nodes {
            let last = consensus.status().last_log_index.unwrap_or_default();
            if let Some(region) = self.regions.get(*place) {
                *lock(&region.backup) = Some((Image::from_disk(&region.disk)?, last));
            }
        }
        Ok(())
    }

    fn with_region(&self, region: usize, change: impl FnOnce(&Region)) {
        if let Some(region) = self.regions.get(region) {
            change(region);
        }
    }

    fn with_others(&self, region: usize, change: fn(&Sim<'static>, &'static str, &'static str)) {
        for other in (0..self.regions.len()).filter(|other| *other != region) {
            change(&self.simulation, self.name(region), self.name(other));
        }
    }

    pub(super) fn machines(&self, region: usize) -> Vec<usize> {
        let homes = self.shared.homes.iter().enumerate();
        homes.filter(|(_, home)| **home == region).map(|(machine, _)| machine).collect()
    }

    /// Changes the links between all machines of two regions.
    fn between(&self, a: usize, b: usize, change: fn(&Sim<'static>, &'static str, &'static str)) {
        for one in self.machines(a) {
            for other in self.machines(b) {
                change(&self.simulation, self.name(one), self.name(other));
            }
        }
    }

    pub(super) fn crash(&mut self, region: usize) {
        let name = self.name(region);
        if !self.simulation.is_host_running(name) {
            return;
        }
        if self.shared.running().nodes.remove(&region).is_some() {
            self.shared.failovers.note_crash(region, self.simulation.elapsed());
        }
        if let Some(region) = self.regions.get(region) {
            region.lose_power(&mut self.draws, || self.simulation.crash(name));
        }
    }

    pub(super) fn start(&mut self, region: usize) {
        let name = self.name(region);
        let is_lost = self.shared.homes.get(region).is_some_and(|home| self.lost.contains(home));
        if !is_lost && !self.simulation.is_host_running(name) {
            self.simulation.bounce(name);
        }
    }

    /// Stops machines whose power has failed, and restarts processes that ended by themselves.
    pub(super) fn supervise(&mut self, now: Duration) {
        for PowerFailure { region, soon } in self.shared.steps.take_power_failures() {
            self.trace(format_args!("{} loses its power", self.name(region)));
            self.crash(region);
            self.back_soon.extend(soon.then_some((region, now + RESTART)));
        }
        let due = self.back_soon.iter().copied().filter(|(_, at)| *at <= now);
        let due: Vec<(usize, Duration)> = due.collect();
        self.back_soon.retain(|(_, at)| *at > now);
        for (region, _) in due {
            self.start(region);
        }
        let due: Vec<usize> = {
            let mut running = self.shared.running();
            let (due, waiting) = running
                .ended
                .iter()
                .copied()
                .partition::<Vec<_>, _>(|(_, at)| *at + RESTART <= now);
            running.ended = waiting;
            due.into_iter().map(|(region, _)| region).collect()
        };
        for region in due {
            // If the machine has crashed since then, the end of that fault starts it.
            if self.simulation.is_host_running(self.name(region)) {
                self.crash(region);
                self.start(region);
            }
        }
    }
}
