//! Worlds with operators, who change a federation through its admin API while faults occur. Such a world has
//! these stages:
//!
//! 1. Operators run random [commands], or those of an [incident](incidents).
//! 2. In some worlds, an operator asks `status` whether a stand-in is ready. If so, the home region is lost.
//! 3. The faults end, and an operator follows the [advice] of `status`.
//! 4. The clients of every world check that all regions have recovered.
//! 5. In some worlds, operators [remove](removal) a region.
//!
//! In a world with a permanent loss, the [recovery] of a region takes the place of stage 2, and runs beside the
//! commands. Stage 5 is left out.
//!
//! All the time, [probes] show who serves each region's users. The invariants judge by the [journal] of
//! commands and probes, and by the [circumstances] that the plan of faults gives.

mod advice;
mod circumstances;
mod commands;
mod incidents;
mod journal;
mod probes;
mod recovery;
mod recovery_checks;
mod removal;
mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::RegionState;
use exequatur_server::admin::status::GetOverview;
use futures_util::future::try_join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::sleep;

pub(super) use self::{
    circumstances::Circumstances,
    incidents::Incident,
    journal::{Command, Deed, Exit, Round},
    rules::Rules,
};
use self::{
    circumstances::SETTLED_AFTER,
    commands::StandIn,
    journal::Journal,
    probes::{EndedLogin, ROUND_EVERY},
    recovery_checks::Losses,
    rules::Promises,
};
use super::{
    LOOK_EVERY, WorldError, WorldState,
    faults::Fault,
    gateway::name,
    invariants::{
        effective,
        evacuated::{self, LossRules},
        ready,
    },
    lock,
    loss::Loss,
    region::{Layout, OnStale, Region},
    sites::neighbour,
    time::elapsed,
};

/// The time after which a federation whose leader has not been seen counts as having none.
const LEADERLESS_AFTER: Duration = Duration::from_millis(300);
/// The time for which clients try a stand-in that has taken over, before the home region comes back.
const STANDS_IN_FOR: Duration = Duration::from_secs(4);

/// What the parts of a world with operators share.
pub(super) struct Operations {
    layout: Layout,
    on_stale: OnStale,
    incident: Option<Incident>,
    /// The state of a world with a permanent loss.
    losses: Option<Losses>,
    journal: Mutex<Journal>,
    /// The promises of each region's applies.
    promises: Mutex<BTreeMap<usize, Promises>>,
    ended_logins: Mutex<Vec<EndedLogin>>,
    /// The index of the newest entry that any node has applied, and the regions that are evacuated after it,
    /// each with its stand-in.
    evacuated: Mutex<(u64, BTreeMap<usize, Option<RegionNumber>>)>,
    /// `true` once the operators have done all that `status` advises.
    is_repaired: AtomicBool,
    /// The number of regions whose clients have ended their checks.
    checked: AtomicUsize,
}

/// The operators of all regions. They sit at no machine of a region, so they outlive its crashes.
pub(super) struct Operators {
    pub(super) state: Arc<Operations>,
    pub(super) shared: Arc<WorldState>,
    pub(super) machines: Vec<Arc<Region>>,
    /// The time after which they begin no random command.
    pub(super) until: Duration,
}

impl Operations {
    pub(super) fn new(
        layout: Layout,
        on_stale: OnStale,
        incident: Option<Incident>,
        loss: Option<Loss>,
    ) -> Self {
        Self {
            layout,
            on_stale,
            incident,
            losses: loss.map(Losses::new),
            journal: Mutex::default(),
            promises: Mutex::default(),
            ended_logins: Mutex::default(),
            evacuated: Mutex::default(),
            is_repaired: AtomicBool::new(false),
            checked: AtomicUsize::new(0),
        }
    }

    /// Waits until the operators have done all that `status` advises.
    pub(super) async fn repaired(&self) {
        while !self.is_repaired.load(Ordering::Relaxed) {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Notes that the clients of a region have ended their checks.
    pub(super) fn note_checked(&self) {
        self.checked.fetch_add(1, Ordering::Relaxed);
    }

    fn with_circumstances<T>(
        &self,
        shared: &WorldState,
        judge: impl FnOnce(&Circumstances<'_>) -> T,
    ) -> T {
        let faults = lock(&shared.faults);
        let journal = lock(&self.journal);
        judge(&Circumstances { faults: &faults, journal: &journal, homes: &shared.homes })
    }

    /// Notes which nodes run and lead, and checks each evacuation that `status` would now show.
    pub(super) fn poll(&self, shared: &WorldState, now: Duration) {
        let (nodes, led) = {
            let running = shared.running();
            (running.nodes.clone(), running.led)
        };
        {
            let mut journal = lock(&self.journal);
            let running: BTreeSet<usize> = nodes.keys().copied().collect();
            if journal.running.last().is_none_or(|(_, before)| *before != running) {
                journal.running.push((now, running));
            }
            if led.is_none_or(|led| led + LEADERLESS_AFTER < now) {
                journal.leaderless.push(now);
            }
        }
        let applied =
            nodes.values().map(|node| (node.status().applied_index.unwrap_or_default(), node));
        let mut known = lock(&self.evacuated);
        let Some((index, node)) =
            applied.max_by_key(|(index, _)| *index).filter(|(index, _)| *index > known.0)
        else {
            return;
        };
        let ledger = node.ledger();
        let rows = ledger.regions().filter(|(_, row)| row.state == RegionState::Evacuated);
        let evacuated: BTreeMap<_, _> =
            rows.map(|(region, row)| (usize::from(region.number()) - 1, row.stand_in)).collect();
        let rules =
            LossRules { after: self.layout.lost_after(), is_automatic: self.layout.fails_over };
        // The end of a stand-in's service sends no user abroad, and a withdrawal causes it too.
        let is_new = |region: &usize, stand_in: &Option<RegionNumber>| {
            known.1.get(region).is_none_or(|before| stand_in.is_some() && before != stand_in)
        };
        for (region, _) in evacuated.iter().filter(|(region, stand_in)| is_new(region, stand_in)) {
            match self
                .with_circumstances(shared, |world| evacuated::check(*region, now, rules, world))
            {
                Ok(reason) => {
                    shared.trace.note_at(now, format_args!("{} is {reason}", name(*region)));
                    shared.trace.count(reason);
                }
                Err(seen) => shared.trace.violated(&evacuated::IS, now, seen),
            }
        }
        *known = (index, evacuated);
    }

    /// Checks at the end of the world what each command has done to users.
    pub(super) fn examine(&self, shared: &WorldState) {
        self.with_circumstances(shared, |world| {
            if let Some(losses) = &self.losses {
                losses.check_stand_in(world, &shared.trace);
            }
            for found in
                (0..world.journal.commands.len()).filter_map(|index| effective::check(index, world))
            {
                shared.trace.count("I-O2: command judged");
                for (at, seen) in found {
                    shared.trace.violated(&effective::IS, at, seen);
                }
            }
        });
    }
}

impl Operators {
    /// Runs all stages.
    pub(super) async fn run(self, seed: u64) -> Result<(), WorldError> {
        let mut draws = SmallRng::seed_from_u64(seed);
        let probes =
            try_join_all((0..self.shared.regions).map(|region| Box::pin(self.probe(region))));
        tokio::select! {
            biased;
            done = Box::pin(self.run_stages(&mut draws)) => done,
            failed = probes => failed.map(drop),
        }
    }

    async fn run_stages(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        let logouts = Box::pin(self.log_users_out(SmallRng::seed_from_u64(draws.random())));
        tokio::select! {
            biased;
            done = Box::pin(self.cause_trouble(draws)) => done?,
            Err(error) = logouts, if self.state.incident.is_none() => return Err(error),
        }
        self.shared.end_faults(|planned| !planned.fault.is_permanent());
        Box::pin(self.follow_advice(draws)).await?;
        if let Some(losses) = &self.state.losses {
            self.shared.end_faults(|_| true);
            Box::pin(self.check_recovery(losses, draws)).await?;
        }
        self.state.is_repaired.store(true, Ordering::Relaxed);
        while self.state.checked.load(Ordering::Relaxed) < self.shared.regions {
            sleep(LOOK_EVERY).await;
        }
        for region in 0..self.shared.regions {
            Box::pin(self.try_all(region)).await?;
        }
        let removes = match self.state.incident {
            Some(incident) => incident == Incident::RegionRemoved,
            None if self.state.losses.is_some() => false,
            None => self.shared.regions == 3 && draws.random_ratio(1, 4),
        };
        if removes {
            Box::pin(self.remove_region(draws)).await?;
        }
        Ok(())
    }

    async fn cause_trouble(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        if let Some(incident) = self.state.incident {
            return Box::pin(self.play(incident, draws)).await;
        }
        // The last faults must also last through the commands that are running then, and the loss.
        for planned in
            lock(&self.shared.faults).iter_mut().filter(|planned| planned.until >= self.until)
        {
            planned.until = Duration::MAX;
        }
        if let Some(losses) = &self.state.losses {
            return Box::pin(self.lose_and_recover(losses, draws)).await;
        }
        // A second operator causes races, but leaves fewer commands whose effect can be told apart.
        let count = if draws.random_ratio(1, 3) { 2 } else { 1 };
        let seeds: Vec<u64> = (0..count).map(|_| draws.random()).collect();
        try_join_all(
            seeds.into_iter().map(|seed| self.run_commands(SmallRng::seed_from_u64(seed))),
        )
        .await?;
        if draws.random_ratio(2, 3) {
            let home = self.draw_region(draws);
            Box::pin(self.lose_if_ready(home, draws)).await?;
        }
        Ok(())
    }

    /// Asks `status` on any machine whether the stand-in of `home` is ready. If it is, the region is lost at
    /// once, and the stand-in must take over.
    async fn lose_if_ready(&self, home: usize, draws: &mut SmallRng) -> Result<(), WorldError> {
        let trace = &self.shared.trace;
        let stand_in = self.stand_in(home);
        let asked =
            self.machine(self.draw_machine(draws.random_range(0..self.all_regions()), draws))?;
        let began = elapsed();
        let Ok(overview) = asked.send(&GetOverview {}).await else { return Ok(()) };
        let is_ready = overview.is_ready_to_stand_in(name(stand_in), name(home)) == Some(true);
        trace.note(format_args!(
            "{} status: the stand-in of {} is ready: {is_ready}",
            asked.host,
            name(home)
        ));
        if !is_ready {
            trace.count("I-O3: not ready");
            return Ok(());
        }
        // `status` cannot know of a fault that has just begun, or that comes and goes. All others stay.
        self.shared.end_faults(|planned| {
            !planned.fault.is_steady() || began < planned.from + SETTLED_AFTER
        });
        self.shared.begin_fault(Fault::RegionLost { region: home });
        // Nodes never change what an operator has chosen, such as an evacuation without a stand-in.
        let is_automatic = overview.automatic_failover(name(home)).is_some()
            && overview.region(name(home)).is_some_and(|home| home.serves);
        // A stand-in goes on for some seconds after a return, which says nothing about the next failover.
        let is_in_overlap = self.is_served_by_stand_in(home)
            && overview.region(name(home)).is_some_and(|home| home.serves);
        let success = match (self.is_served_by_stand_in(home) && !is_in_overlap, is_automatic) {
            (true, _) => "I-O3: served as before",
            (false, true) => "I-O3: served without a command",
            (false, false) => "I-O3: served after a command",
        };
        let lost_at = elapsed();
        let deadline = lost_at + ready::SERVED_WITHIN;
        let since = if is_in_overlap { lost_at + effective::STOPS_WITHIN } else { lost_at };
        let is_served =
            || self.last_round(home).is_some_and(|round| round.at_stand_in && round.asked > since);
        while !is_served() && elapsed() < deadline {
            sleep(2 * ROUND_EVERY).await;
            if !is_automatic && !is_served() {
                self.evacuate(home, self.draw_machine(stand_in, draws), StandIn::Preferred, None)
                    .await?;
                sleep(2 * ROUND_EVERY).await;
            }
        }
        if is_served() {
            trace.count(success);
            sleep(STANDS_IN_FOR).await;
        } else {
            trace.violated(
                &ready::IS,
                elapsed(),
                ready::describe(asked.host, name(home), is_automatic),
            );
        }
        Ok(())
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        lock(&self.state.journal)
    }

    fn with_promises<T>(&self, region: usize, change: impl FnOnce(&mut Promises) -> T) -> T {
        change(lock(&self.state.promises).entry(region).or_default())
    }

    fn last_round(&self, region: usize) -> Option<Round> {
        self.journal().rounds.iter().rfind(|round| round.region == region).copied()
    }

    fn is_served_at_home(&self, region: usize) -> bool {
        self.last_round(region).is_some_and(|round| round.at_home)
    }

    fn is_served_by_stand_in(&self, region: usize) -> bool {
        self.last_round(region).is_some_and(|round| round.at_stand_in)
    }

    fn machine(&self, place: usize) -> Result<&Region, WorldError> {
        self.machines
            .get(place)
            .map(Arc::as_ref)
            .ok_or_else(|| WorldError::prepared("no such machine"))
    }

    /// Returns the region of a machine.
    fn home(&self, place: usize) -> usize {
        self.shared.homes.get(place).copied().unwrap_or_default()
    }

    fn stand_in(&self, region: usize) -> usize {
        neighbour(region, self.shared.regions)
    }

    /// Returns the number of regions, including a tiebreaker.
    fn all_regions(&self) -> usize {
        self.state.layout.all_regions()
    }

    /// Draws a region with users. Half of all draws give the first, so that events meet.
    fn draw_region(&self, draws: &mut SmallRng) -> usize {
        if draws.random() { 0 } else { draws.random_range(0..self.shared.regions) }
    }

    /// Draws a machine of a region, if possible one whose node runs.
    fn draw_machine(&self, region: usize, draws: &mut SmallRng) -> usize {
        let running = self.shared.running_in(region);
        running.get(draws.random_range(0..running.len().max(1))).copied().unwrap_or(region)
    }
}
