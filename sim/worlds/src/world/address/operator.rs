//! The operators and the faults of such a world. It has these stages:
//!
//! 1. Failovers follow each other, with a [`Turn`] in each.
//! 2. The world waits until all windows have ended.
//! 3. A stand-in gets an old copy of its key store and serves again. The other regions may then revoke the home
//!    region.
//!
//! A world that waits for the rotations after its windows does that in place of stages 2 and 3.

use std::time::Duration;

use exequatur_admin_api::CallError;
use exequatur_control::recovery::{DatabaseClaim, RecoveryAction};
use exequatur_core::time::Ttl;
use exequatur_keystore::{KeyStore as _, Purpose};
use exequatur_ledger::drill::{Drill, DrillPlan};
use exequatur_platform::error_chain::with_causes;
use exequatur_server::admin::{
    drills::BeginDrill,
    failover::{self, Evacuation, Return, StandInChoice},
    revocations::RevokeRegion,
    status::GetOverview,
};
use futures_util::future::try_join;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::time::sleep;

use super::{Duty, HOME, IDLE_PAUSE, OneAddress, STAND_INS, services::FETCH_EVERY, tokens::Cutoff};
use crate::world::{
    LOOK_EVERY, RECOVERY, RESTART, WorldError,
    admin::region_id,
    console::OfflineCommand,
    faults::{CALM, Fault},
    gateway::{member, name},
    invariants::{
        Invariant, effective,
        key_follows_window::{self, ROTATED_WITHIN},
        key_in_window::{self, LEDGER_LAG, LISTED_AFTER},
        logout_holds::Acknowledgement,
        ready, recovered, recovery,
        revoked_everywhere::BOUND,
    },
    keys::KeyStoreCopy,
    loss::Loss,
    machine::SimulatedHost,
    recover::{BackupFile, RecoverCommand, back_up},
    time::elapsed,
};

/// The time for which clients try what a step has changed, in milliseconds.
const OBSERVED_MS: (u64, u64) = (5_000, 9_000);
/// The length of a fault that must cause no evacuation, in milliseconds.
const SHORT_MS: (u64, u64) = (3_000, 6_000);
/// The time within which the address must serve after a command that has succeeded.
const SERVED_WITHIN: Duration = Duration::from_secs(10);
/// The pause before a command is repeated.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// The time between two disturbances of a rotation, in seconds. Two of them end before the rotation does.
const DISTURBED_AFTER: (u64, u64) = (60, 420);

/// How the users come to a stand-in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Departure {
    Evacuation,
    Loss,
    /// The home region goes on for the clients of its own balancer.
    Partition,
    Drill {
        is_silent: bool,
    },
}

/// What happens while a stand-in serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    ChangeOfStandIn,
    Revocation {
        ends_stand_in: bool,
    },
    Recovery,
    /// The region returns, and is evacuated again within its window, or within the overlap.
    SecondEvacuation,
    Restart,
    BrokenLink,
}

impl Departure {
    /// The first three last until an operator ends them.
    const ALL: [Self; 5] = [
        Self::Evacuation,
        Self::Loss,
        Self::Partition,
        Self::Drill { is_silent: false },
        Self::Drill { is_silent: true },
    ];
}

impl Turn {
    const ALL: [Self; 7] = [
        Self::BrokenLink,
        Self::ChangeOfStandIn,
        Self::Revocation { ends_stand_in: true },
        Self::Recovery,
        Self::SecondEvacuation,
        Self::Revocation { ends_stand_in: false },
        Self::Restart,
    ];

    /// Returns the first turn of a world. Any seven consecutive seeds have all of them.
    fn of_seed(seed: u64) -> Self {
        let mut numbered = (0..).zip(Self::ALL);
        numbered.find(|(number, _)| *number == seed % 7).map_or(Self::Restart, |(_, turn)| turn)
    }
}

/// The operator of one world.
struct Operator<'a> {
    world: &'a OneAddress,
    draws: SmallRng,
    backup: BackupFile,
    /// A stand-in, and its key store while it served.
    old_keys: Option<(usize, KeyStoreCopy)>,
}

impl OneAddress {
    /// Runs all stages.
    pub(super) async fn operate(&self, seed: u64, mut draws: SmallRng) -> Result<(), WorldError> {
        sleep(CALM).await;
        let home = self.machine(HOME)?;
        let host =
            SimulatedHost::new(home, &self.shared.provider, &self.shared.wire, draws.random());
        let made = Box::pin(back_up(&host, home, None)).await;
        let (backup, _) = made.map_err(|error| WorldError::Prepared(with_causes(&*error)))?;
        let mut operator = Operator { world: self, draws, backup, old_keys: None };
        Box::pin(operator.cause_short_fault()).await?;
        let departure = operator.draw(Departure::ALL.get(..3).unwrap_or_default())?;
        Box::pin(operator.fail_over(departure, Turn::of_seed(seed))).await?;
        // The end of the world repeats these checks, but it is far away.
        self.check_returns();
        self.check_records();
        if self.shared.traits.awaits_rotation {
            return Box::pin(operator.disturb_rotation()).await;
        }
        loop {
            Box::pin(operator.fail_over_at_random()).await?;
            if elapsed() >= self.until {
                break;
            }
        }
        Box::pin(operator.serve_other_home()).await?;
        Box::pin(operator.outlast_windows()).await?;
        Box::pin(operator.restore_key_store()).await
    }

    /// Waits until a condition holds. Returns `false` if it does not within `limit`.
    async fn wait_for(&self, limit: Duration, holds: impl Fn() -> bool) -> bool {
        let deadline = elapsed() + limit;
        while !holds() {
            if elapsed() >= deadline {
                return false;
            }
            sleep(LOOK_EVERY).await;
        }
        true
    }

    /// Waits until the address serves by the region that the ledger names.
    async fn expect_service(&self, limit: Duration, invariant: &Invariant, after: &str) {
        let since = elapsed();
        let is_served = || self.has_served(self.stand_in_of(HOME).unwrap_or(HOME), since);
        if !self.wait_for(limit, is_served).await {
            let seen =
                format!("{limit:?} after {after}, the address of {} issues no tokens", name(HOME));
            self.shared.trace.violated(invariant, elapsed(), seen);
        }
    }

    /// Runs `region evacuate --stand-in` in the region `by`. Returns whether it has exited with 0.
    async fn evacuate(&self, home: usize, stand_in: usize, by: usize) -> Result<bool, WorldError> {
        self.commands.borrow_mut().push(elapsed());
        let machine = self.machine(self.shared.machine_of(by))?;
        let stand_in = StandInChoice::Named(region_id(stand_in)?);
        let command = Evacuation { region: region_id(home)?, stand_in, wait: None, id: None };
        let done =
            Box::pin(async { failover::evacuate(&machine.connect().await?, &command).await }).await;
        machine.note(&self.shared.trace, "evacuation", &done);
        Ok(done.is_ok_and(|evacuated| evacuated.unserved.is_none()))
    }

    /// Runs `region return` until the region is in service.
    async fn bring_back(&self, home: usize) -> Result<(), WorldError> {
        let deadline = elapsed() + 2 * RECOVERY;
        let command = Return { region: region_id(home)?, wait: None, id: None };
        while !self.is_in_service(home) {
            if elapsed() > deadline {
                let seen =
                    format!("{} does not return, although all faults have ended", name(home));
                self.shared.trace.violated(&recovery::IS, elapsed(), seen);
                return Ok(());
            }
            let machine = self.machine(self.shared.machine_of((home + 1) % self.shared.regions))?;
            let bring_back =
                async { failover::return_region(&machine.connect().await?, &command).await };
            let done = Box::pin(bring_back).await;
            machine.note(&self.shared.trace, "return", &done);
            if done.is_err() {
                sleep(AGAIN_AFTER).await;
            }
        }
        Ok(())
    }

    /// Notes that a command begins which ends the tokens of `owner`. Returns its place among the cut-offs.
    fn begin_cutoff(&self, owner: usize) -> usize {
        let mut cutoffs = self.cutoffs.borrow_mut();
        cutoffs.push(Cutoff { owner, began: elapsed(), until: Duration::MAX, done: None });
        cutoffs.len() - 1
    }

    /// Notes that the ledger has a cut-off, as a machine has said. Others issue by an older view for a moment.
    fn complete_cutoff(&self, place: usize, machine: usize) {
        if let Some(cutoff) = self.cutoffs.borrow_mut().get_mut(place) {
            cutoff.until = elapsed() + BOUND;
            cutoff.done = Some(Acknowledgement { machine, at: elapsed() });
        }
    }

    /// Runs `revoke region` for the home region in each of the regions `by`.
    async fn revoke_home(&self, by: &[usize], ends_stand_in: bool) -> Result<(), WorldError> {
        self.commands.borrow_mut().push(elapsed());
        let owners = [HOME].into_iter().chain(STAND_INS.into_iter().filter(|_| ends_stand_in));
        let cutoffs: Vec<usize> = owners.map(|owner| self.begin_cutoff(owner)).collect();
        let request =
            RevokeRegion { region: region_id(HOME)?, reason: None, end_stand_in: ends_stand_in };
        let what = match (by, ends_stand_in) {
            ([HOME], false) => "region revoked by itself",
            ([HOME], true) => "region revoked by itself, with its stand-in",
            (_, false) => "region revoked by others",
            (_, true) => "region revoked by others, with its stand-in",
        };
        let mut agreed_on = None;
        for region in by {
            let place = self.shared.machine_of(*region);
            let machine = self.machine(place)?;
            let done = machine.send(&request).await;
            machine.note(&self.shared.trace, what, &done);
            agreed_on = done.is_ok_and(|revoked| revoked.agreed).then_some(place);
        }
        let Some(machine) = agreed_on else { return Ok(()) };
        cutoffs.into_iter().for_each(|place| self.complete_cutoff(place, machine));
        let mut duties = self.duties.borrow_mut();
        for duty in duties.all.iter_mut().filter(|duty| ends_stand_in && duty.home == HOME) {
            if earliest_end(duty).is_none_or(|end| elapsed() < end) {
                duty.closed_at = Some(elapsed());
            }
        }
        Ok(())
    }

    /// Returns the number of the home region's duties after whose windows it has signed with a new key.
    fn followed_windows(&self) -> usize {
        let tokens = self.tokens.borrow();
        let newest =
            tokens.iter().filter(|token| token.owner == HOME).map(|token| token.key_made).max();
        let is_followed = |duty: &Duty| earliest_end(duty).is_some_and(|end| Some(end) <= newest);
        self.duties().into_iter().filter(|duty| duty.home == HOME).take_while(is_followed).count()
    }
}

/// Returns the earliest time at which the window of a duty may end.
fn earliest_end(duty: &Duty) -> Option<Duration> {
    let end = duty.closed_at.or(duty.until.map(|until| until + LISTED_AFTER))?;
    Some(end.saturating_sub(LEDGER_LAG))
}

impl Operator<'_> {
    fn draw<T: Copy>(&mut self, all: &[T]) -> Result<T, WorldError> {
        all.choose(&mut self.draws)
            .copied()
            .ok_or_else(|| WorldError::prepared("nothing to draw from"))
    }

    fn draw_time(&mut self, (least, most): (u64, u64)) -> Duration {
        Duration::from_millis(self.draws.random_range(least..most))
    }

    async fn observe(&mut self) {
        sleep(self.draw_time(OBSERVED_MS)).await;
    }

    /// Causes a fault for some seconds, and waits for its end.
    async fn interrupt(&mut self, fault: Fault) {
        let length = self.draw_time(SHORT_MS);
        self.world.shared.plan_fault(fault, Duration::ZERO, length);
        sleep(length + RESTART).await;
    }

    /// Ends all faults, and waits until the home region's view is fresh.
    async fn repair(&self) {
        let (world, since) = (self.world, elapsed());
        world.shared.end_faults(|_| true);
        let is_fresh = |machine: usize| Some(since) < world.shared.known_until(machine);
        world.wait_for(RECOVERY, || (0..world.machines.len()).all(is_fresh)).await;
    }

    /// Lets the home region fail for one balancer at least, but not for long enough to be evacuated.
    async fn cause_short_fault(&mut self) -> Result<(), WorldError> {
        let fault = self.draw(&[
            Fault::RegionLost { region: HOME },
            Fault::DeviceFails { region: HOME },
            Fault::Severed { a: HOME, b: 2 },
        ])?;
        self.interrupt(fault).await;
        self.come_back().await
    }

    /// Repairs the home region, and brings it back if it is evacuated.
    async fn come_back(&mut self) -> Result<(), WorldError> {
        let world = self.world;
        self.repair().await;
        // Some returns follow the repair at once, and others find a federation that has settled.
        if !world.is_in_service(HOME) && self.draws.random_ratio(3, 4) {
            self.observe().await;
        }
        world.bring_back(HOME).await?;
        world.expect_service(RECOVERY, &recovery::IS, "the last fault").await;
        Ok(())
    }

    async fn fail_over_at_random(&mut self) -> Result<(), WorldError> {
        if self.draws.random_ratio(1, 3) {
            Box::pin(self.cause_short_fault()).await?;
        }
        let (departure, turn) = (self.draw(&Departure::ALL)?, self.draw(&Turn::ALL)?);
        Box::pin(self.fail_over(departure, turn)).await
    }

    /// Moves the users to a stand-in and back. A drill has no turn.
    async fn fail_over(&mut self, departure: Departure, turn: Turn) -> Result<(), WorldError> {
        let world = self.world;
        world.shared.trace.note(format_args!("operator: {departure:?}, and then {turn:?}"));
        Box::pin(self.depart(departure)).await?;
        if let Departure::Drill { .. } = departure {
            world.wait_for(2 * RECOVERY, || world.is_in_service(HOME)).await;
        } else if let Some(stand_in) = world.stand_in_of(HOME) {
            self.observe().await;
            let keys = &world.machine(stand_in)?.keys;
            self.old_keys.get_or_insert_with(|| (stand_in, keys.copy()));
            Box::pin(self.take(turn, stand_in)).await?;
            self.observe().await;
        }
        Box::pin(self.come_back()).await?;
        self.observe().await;
        Ok(())
    }

    async fn depart(&mut self, departure: Departure) -> Result<(), WorldError> {
        let world = self.world;
        let stand_in = self.draw(&STAND_INS)?;
        Box::pin(self.wait_for_readiness()).await?;
        match departure {
            Departure::Evacuation => return self.evacuate_to(stand_in).await,
            Departure::Loss => world.shared.begin_fault(Fault::RegionLost { region: HOME }),
            Departure::Partition => {
                STAND_INS
                    .into_iter()
                    .for_each(|b| world.shared.begin_fault(Fault::Severed { a: HOME, b }));
            }
            Departure::Drill { is_silent } => {
                // A node refuses a drill while a stand-in still serves.
                let last_end = world.duties().iter().filter_map(|duty| duty.until).max();
                let stopped = last_end.unwrap_or_default() + effective::STOPS_WITHIN;
                sleep(stopped.saturating_sub(elapsed())).await;
                // A silence must be long enough for the others to evacuate the region.
                let seconds = self.draws.random_range(6..15) + if is_silent { 15 } else { 0 };
                let plan = DrillPlan {
                    drill: Drill::RegionLoss,
                    length: Ttl::from_seconds(seconds),
                    stand_in: Some(region_id(stand_in)?),
                    silent: is_silent,
                };
                world.commands.borrow_mut().push(elapsed());
                let machine = world.machine(world.shared.machine_of(HOME))?;
                let done = machine.send(&BeginDrill(plan)).await;
                machine.note(
                    &world.shared.trace,
                    if is_silent { "silent drill" } else { "drill" },
                    &done,
                );
                world
                    .wait_for(Duration::from_secs(seconds.into()), || !world.is_in_service(HOME))
                    .await;
                return Ok(());
            }
        }
        let since = elapsed();
        let is_served = || STAND_INS.into_iter().any(|region| world.has_served(region, since));
        if world.wait_for(ready::SERVED_WITHIN, is_served).await {
            world.shared.trace.count("I-O3: served without a command");
        } else {
            let seen = ready::describe(name(HOME), name(HOME), true);
            world.shared.trace.violated(&ready::IS, elapsed(), seen);
        }
        Ok(())
    }

    /// Waits until `status` calls both stand-ins ready. Each needs its next failover key for that.
    async fn wait_for_readiness(&self) -> Result<(), WorldError> {
        let deadline = elapsed() + RECOVERY;
        loop {
            let machine = self.world.machine(self.world.shared.machine_of(HOME))?;
            let overview: Result<_, CallError> = machine.send(&GetOverview {}).await;
            let faults = overview.map(|overview| {
                STAND_INS.map(|region| overview.stand_in_faults(name(region), name(HOME)))
            });
            if faults.as_ref().is_ok_and(|faults| faults.iter().all(|faults| faults.is_empty())) {
                return Ok(());
            }
            if elapsed() > deadline {
                let seen =
                    format!("the stand-ins of {} are not ready: {:?}", name(HOME), faults.ok());
                self.world.shared.trace.violated(&recovery::IS, elapsed(), seen);
                return Ok(());
            }
            sleep(AGAIN_AFTER).await;
        }
    }

    async fn evacuate_to(&self, stand_in: usize) -> Result<(), WorldError> {
        if self.world.evacuate(HOME, stand_in, HOME).await? {
            self.world.expect_service(SERVED_WITHIN, &effective::IS, "the evacuation").await;
        }
        Ok(())
    }

    async fn take(&mut self, turn: Turn, stand_in: usize) -> Result<(), WorldError> {
        let world = self.world;
        let [first, second] = STAND_INS;
        match turn {
            Turn::ChangeOfStandIn => {
                let next = if stand_in == first { second } else { first };
                let evacuate = |by| world.evacuate(HOME, next, by);
                let (one, other) = Box::pin(try_join(evacuate(first), evacuate(second))).await?;
                if one || other {
                    world.shared.trace.count("stand-in changed");
                    world
                        .expect_service(SERVED_WITHIN, &effective::IS, "the change of the stand-in")
                        .await;
                }
            }
            Turn::Revocation { ends_stand_in } => {
                self.repair().await;
                world.revoke_home(&[HOME], ends_stand_in).await?;
            }
            Turn::Recovery => Box::pin(self.recover()).await?,
            Turn::SecondEvacuation => {
                self.repair().await;
                world.bring_back(HOME).await?;
                sleep(self.draw_time((0, 12_000))).await;
                let next = self.draw(&[stand_in, stand_in, first, second])?;
                world.shared.trace.count("evacuated again");
                self.evacuate_to(next).await?;
            }
            Turn::Restart => self.interrupt(Fault::RegionLost { region: stand_in }).await,
            Turn::BrokenLink => self.interrupt(Fault::Severed { a: first, b: second }).await,
        }
        Ok(())
    }

    /// Destroys the machines and the database of the home region, and recovers it from its backup.
    async fn recover(&self) -> Result<(), WorldError> {
        let world = self.world;
        let shared = &world.shared;
        self.repair().await;
        let cutoff = world.begin_cutoff(HOME);
        shared.begin_fault(Fault::Destroyed { region: HOME, loss: Loss::Region });
        sleep(AGAIN_AFTER).await;
        let home = world.machine(HOME)?;
        home.database.replace(None);
        // The sealed secrets were in the database and on the machines.
        home.keys.store_secrets(None);
        let recover = RecoverCommand {
            backup: Some(self.backup.clone()),
            database: DatabaseClaim::Unknown,
            expected: RecoveryAction::Restore,
            ..RecoverCommand::default()
        };
        let deadline = elapsed() + recovered::RUNNING_WITHIN;
        for place in world.machines_of(HOME) {
            let command = if place == HOME {
                OfflineCommand::Recover(Box::new(recover.clone()))
            } else {
                OfflineCommand::Init
            };
            while elapsed() < deadline
                && let Err(error) = shared.console.run(place, command.clone()).await
            {
                shared.trace.note(format_args!(
                    "{} operator: {}",
                    shared.host(place),
                    home.repeatable(&error)
                ));
                sleep(AGAIN_AFTER).await;
            }
            shared.console.release(place);
            let is_member = || {
                let node = shared.running().nodes.get(&place).cloned();
                node.is_some_and(|node| node.ledger().member(node.own().node).is_some())
            };
            if !world.wait_for(deadline.saturating_sub(elapsed()), is_member).await {
                let seen =
                    format!("the node of {} is no member after the recovery", shared.host(place));
                shared.trace.violated(&recovered::IS, elapsed(), seen);
                return Ok(());
            }
        }
        shared.trace.count("recover");
        self.repair().await;
        // The new node proposes the cut-off when it has joined.
        sleep(BOUND).await;
        world.complete_cutoff(cutoff, HOME);
        Ok(())
    }

    /// Lets the second stand-in serve the users of the first one, and its own. Neither may get a token of a key
    /// that has signed for the home region.
    async fn serve_other_home(&self) -> Result<(), WorldError> {
        let world = self.world;
        let [home, stand_in] = STAND_INS;
        world.evacuate(home, stand_in, home).await?;
        for region in STAND_INS {
            let (_, request) = world.log_in(region)?;
            let reply = world.ask_for(region, world.shared.machine_of(stand_in), &request).await;
            if let Some(reply) = reply
                && let Some(token) = member(&reply.body, "access_token")
            {
                world.check_signature(region, &token, &reply);
            }
        }
        world.bring_back(home).await
    }

    /// Waits until every window is over. No key store and no service with a timer may have its keys then.
    async fn outlast_windows(&self) -> Result<(), WorldError> {
        let world = self.world;
        let trace = &world.shared.trace;
        world.is_idle.set(true);
        sleep(LISTED_AFTER + LEDGER_LAG + FETCH_EVERY + IDLE_PAUSE).await;
        world.is_idle.set(false);
        let mut holders = vec![("the service with a timer", world.timed.kids())];
        for region in STAND_INS {
            let held = world
                .machine(region)?
                .keys
                .held(Purpose::Failover)
                .map_err(WorldError::prepared)?;
            holders.push((
                name(region),
                held.iter().map(|key| key.signer.key_id().as_str().to_owned()).collect(),
            ));
        }
        for (holder, kids) in holders {
            if kids.iter().any(|kid| world.has_ended(kid, |duty| duty.until.is_some())) {
                let seen = format!("{holder} still has a failover key whose window is over");
                trace.violated(&key_in_window::IS, elapsed(), seen);
            } else {
                trace.count("I-F2: gone after its window");
            }
        }
        Ok(())
    }

    /// Gives a stand-in the key store that it had in an earlier window, and lets it serve again.
    async fn restore_key_store(&mut self) -> Result<(), WorldError> {
        let world = self.world;
        let Some((stand_in, copy)) = self.old_keys.take() else { return Ok(()) };
        world.shared.begin_fault(Fault::RegionLost { region: stand_in });
        sleep(RESTART).await;
        let restored = world.machine(stand_in)?.keys.restore(&copy);
        world.note_restored(&restored);
        self.repair().await;
        Box::pin(self.wait_for_readiness()).await?;
        self.evacuate_to(stand_in).await?;
        if !restored.is_empty() && world.stand_in_of(HOME) == Some(stand_in) {
            world.shared.trace.count("I-F7: serves with a restored key store");
        }
        self.observe().await;
        if self.draws.random() {
            return Box::pin(self.come_back()).await;
        }
        // The region would need a new identity key to return, so this ends the world.
        world.revoke_home(&STAND_INS, self.draws.random()).await?;
        sleep(BOUND).await;
        Ok(())
    }

    /// Restarts, drills and recovers the home region while its next key waits, and then waits until it signs
    /// with a key from after each window.
    async fn disturb_rotation(&mut self) -> Result<(), WorldError> {
        let world = self.world;
        let trace = &world.shared.trace;
        for _ in 0..2 {
            world.is_idle.set(true);
            sleep(Duration::from_secs(
                self.draws.random_range(DISTURBED_AFTER.0..DISTURBED_AFTER.1),
            ))
            .await;
            world.is_idle.set(false);
            sleep(AGAIN_AFTER).await;
            match self.draws.random_range(0..4_u32) {
                0 => {
                    Box::pin(self.fail_over(Departure::Drill { is_silent: false }, Turn::Restart))
                        .await?;
                }
                1 => Box::pin(self.fail_over(Departure::Loss, Turn::Recovery)).await?,
                _ => {
                    self.interrupt(Fault::RegionLost { region: HOME }).await;
                    Box::pin(self.come_back()).await?;
                }
            }
        }
        world.is_idle.set(true);
        let mut last_rotation = Duration::ZERO;
        for (place, duty) in world.duties().iter().filter(|duty| duty.home == HOME).enumerate() {
            let end = earliest_end(duty).unwrap_or_else(elapsed) + LEDGER_LAG;
            let deadline = end.max(last_rotation) + ROTATED_WITHIN;
            while world.followed_windows() <= place && elapsed() < deadline {
                sleep(IDLE_PAUSE).await;
                last_rotation = elapsed();
            }
            if world.followed_windows() <= place {
                let seen = format!(
                    "{} signs with no key from after the window that ended at {end:?}",
                    name(HOME)
                );
                trace.violated(&key_follows_window::IS, elapsed(), seen);
                return Ok(());
            }
            trace.note(format_args!("a later key follows the window that ended at {end:?}"));
            trace.count("I-F6: a later key signs");
        }
        sleep(2 * IDLE_PAUSE).await;
        if world.lazy.kids().iter().any(|kid| world.has_ended(kid, |duty| duty.until.is_some())) {
            let seen = "the service without a timer still trusts a failover key".to_owned();
            trace.violated(&key_follows_window::IS, elapsed(), seen);
        } else {
            trace.count("I-F6: a service without a timer has dropped the failover keys");
        }
        Ok(())
    }
}
