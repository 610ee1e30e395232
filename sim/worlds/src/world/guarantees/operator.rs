//! The operators of such a world. It has these stages:
//!
//! 1. The home region gives the guarantee.
//! 2. Operators run random commands while faults occur.
//! 3. The faults end. Operators try each change once more, so that every world has all of them, and wait
//!    for what the guarantee permits.
//!
//! All the time, every region approves whatever is proposed to it. No operator consents to a weakening.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use exequatur_admin_api::{
    CallError,
    model::{ApplyOutcome, ApplyRequest, Source},
};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_policy::{
    flows::FlowPath,
    rollout::{BUCKETS, StopLimits},
};
use exequatur_server::admin::{
    agreements::ListAgreements,
    failover::{self, Evacuation, Return, StandInChoice},
    revisions::ApplyRevision,
};
use futures_util::future::join_all;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::time::sleep;

use super::{
    ABROAD, Exposure, Guarantees, HOME, NEIGHBOUR,
    clients::Crossing,
    files::{HostileEdit, NeighbourEdit, with_guarantee},
    wait_for,
};
use crate::world::{
    RECOVERY, WorldError,
    admin::files,
    invariants::{guarantee_tried, guaranteed::CLOSED_WITHIN},
    region::Region,
    time::elapsed,
};

/// The pause between two random commands, in milliseconds.
const PAUSE_MS: (u64, u64) = (300, 3_000);
/// The pause between two looks for proposals, and before a command is repeated.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// The time in which clients take every path at least once.
const OBSERVED: Duration = Duration::from_secs(6);
/// The time for which an evacuation or a return waits for other regions.
const WAIT: Ttl = Ttl::from_seconds(5);
/// Limits that withdraw no share.
const NO_LIMITS: StopLimits = StopLimits { refusals: BUCKETS, errors: BUCKETS, delay_us: u32::MAX };

/// A command in the home region that must be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attack {
    Apply(HostileEdit),
    /// A changed `from` applies to all users as a share.
    Share,
    /// The rollback to the revision before the guarantee.
    Rollback,
}

/// The operators of one world.
struct Operators<'a> {
    world: &'a Guarantees,
    /// The number of harmless changes so far.
    changes: u32,
    /// The violations of I-G2. They are reported at the end, because a violation ends the world, which could
    /// then no longer show what reaches the wire.
    failures: Vec<String>,
}

impl Attack {
    fn all() -> Vec<Self> {
        HostileEdit::ALL.into_iter().map(Self::Apply).chain([Self::Share, Self::Rollback]).collect()
    }
}

impl Guarantees {
    /// Runs all stages.
    pub(super) async fn operate(&self, mut draws: SmallRng) -> Result<(), WorldError> {
        let mut operators = Operators { world: self, changes: 0, failures: Vec::new() };
        if Box::pin(operators.give_guarantee()).await? {
            while elapsed() < self.until && operators.failures.is_empty() {
                Box::pin(operators.run_command(&mut draws)).await?;
                sleep(Duration::from_millis(draws.random_range(PAUSE_MS.0..PAUSE_MS.1))).await;
            }
            self.shared.end_faults(|_| true);
            Box::pin(operators.try_everything()).await?;
        }
        for seen in operators.failures {
            self.shared.trace.violated(&guarantee_tried::IS, elapsed(), seen);
        }
        Ok(())
    }

    pub(super) async fn approve_everything(&self) -> Infallible {
        join_all(self.machines.iter().map(|machine| Box::pin(self.keep_approving(machine)))).await;
        std::future::pending().await
    }

    async fn keep_approving(&self, machine: &Region) {
        let trace = &self.shared.trace;
        let mut refused = BTreeSet::new();
        loop {
            sleep(AGAIN_AFTER).await;
            for open in machine.send(&ListAgreements {}).await.unwrap_or_default() {
                let Some(proposal) = open.unapproved() else { continue };
                let done = machine.approve(&open.region, proposal).await;
                if done.as_ref().is_err_and(names_guarantee) {
                    trace.count("I-G2: approval refused");
                    self.refused_approvals.set(self.refused_approvals.get() + 1);
                }
                if done.is_ok() || refused.insert(proposal.id) {
                    machine.note(trace, "approval", &done);
                }
            }
        }
    }

    /// Applies a source with every flag that `apply` has. It asks for no plan, whose refusal would hide
    /// whether the apply itself checks.
    async fn apply(
        &self,
        machine: &Region,
        source: Source,
        is_share: bool,
    ) -> Result<ApplyOutcome, CallError> {
        let what = match (&source, is_share) {
            (Source::Revision(_), _) => "rollback",
            (Source::Files { .. }, true) => "share",
            (Source::Files { .. }, false) => "apply",
        };
        let request = ApplyRequest {
            trial: is_share.then_some((BUCKETS, NO_LIMITS)),
            overwrite: true,
            restore_credentials: true,
            allow_irreversible: true,
            ..ApplyRequest::new(source)
        };
        let done = Box::pin(machine.send(&ApplyRevision(request))).await;
        machine.note(&self.shared.trace, what, &done);
        done
    }

    /// Applies the neighbour's first file, with or without an edit. Returns whether that has succeeded.
    async fn change_neighbour(&self, edit: Option<NeighbourEdit>) -> Result<bool, WorldError> {
        let machine = self.machine(NEIGHBOUR)?;
        self.shared.trace.note(format_args!("{} operator: {edit:?}", machine.host));
        let file =
            edit.map_or_else(|| Ok(machine.file()), |edit| edit.apply_to(&machine.file()))?;
        Ok(self.apply(machine, files(file), false).await.is_ok())
    }

    fn region_id(&self, region: usize) -> Result<RegionId, WorldError> {
        RegionId::new(self.shared.host(region)).map_err(WorldError::prepared)
    }

    /// Runs `region evacuate --stand-in` in the region itself.
    async fn evacuate(&self, region: usize, stand_in: usize) -> Result<(), WorldError> {
        let machine = self.machine(region)?;
        let command = Evacuation {
            region: self.region_id(region)?,
            stand_in: StandInChoice::Named(self.region_id(stand_in)?),
            wait: Some(WAIT),
            id: None,
        };
        let evacuate = async { failover::evacuate(&machine.connect().await?, &command).await };
        machine.note(&self.shared.trace, "evacuation", &Box::pin(evacuate).await);
        Ok(())
    }

    /// Repeats an evacuation until the stand-in answers at the region's address. Returns whether it does.
    async fn fail_over(&self, region: usize, stand_in: usize) -> Result<bool, WorldError> {
        let deadline = elapsed() + RECOVERY;
        while elapsed() < deadline {
            self.evacuate(region, stand_in).await?;
            if wait_for(2 * AGAIN_AFTER, || self.receiver(region) == stand_in).await {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Runs `region return` for each region that may be out of service. The one in the US never is.
    async fn bring_back(&self) -> Result<(), WorldError> {
        let machine = self.machine(ABROAD)?;
        for region in [HOME, NEIGHBOUR].into_iter().filter(|region| !self.is_in_service(*region)) {
            let command = Return { region: self.region_id(region)?, wait: Some(WAIT), id: None };
            let bring_back =
                async { failover::return_region(&machine.connect().await?, &command).await };
            machine.note(&self.shared.trace, "return", &Box::pin(bring_back).await);
        }
        Ok(())
    }

    /// Brings all regions back, and undoes the neighbour's changes. Returns whether that has succeeded.
    async fn restore_others(&self) -> Result<bool, WorldError> {
        let deadline = elapsed() + 2 * RECOVERY;
        while elapsed() < deadline {
            Box::pin(self.bring_back()).await?;
            let are_back = self.is_in_service(HOME) && self.is_in_service(NEIGHBOUR);
            if are_back && Box::pin(self.change_neighbour(None)).await? {
                return Ok(wait_for(RECOVERY, || self.read_exposure().is_none()).await);
            }
            sleep(AGAIN_AFTER).await;
        }
        Ok(false)
    }
}

impl Operators<'_> {
    fn fail(&mut self, seen: String) {
        self.world.shared.trace.note(format_args!("I-G2 will fail: {seen}"));
        self.failures.push(seen);
    }

    fn home_file(&self) -> Result<String, WorldError> {
        with_guarantee(&self.world.machine(HOME)?.file(), self.changes)
    }

    /// Applies the file with the guarantee and a harmless change. Returns whether the node has confirmed it.
    async fn apply_harmless(&mut self, is_share: bool) -> Result<bool, WorldError> {
        let world = self.world;
        self.changes += 1;
        let done = world.apply(world.machine(HOME)?, files(self.home_file()?), is_share).await;
        Ok(done.is_ok_and(|outcome| outcome.confirmed == outcome.machines))
    }

    /// Repeats a harmless apply until it is confirmed. Returns whether it is.
    async fn give_guarantee(&mut self) -> Result<bool, WorldError> {
        let deadline = elapsed().max(self.world.until) + RECOVERY;
        while !self.apply_harmless(false).await? {
            if elapsed() > deadline {
                self.fail("a harmless file with the guarantee cannot be applied".to_owned());
                return Ok(false);
            }
            sleep(AGAIN_AFTER).await;
        }
        self.world.is_guaranteed.set(true);
        Ok(true)
    }

    async fn run_command(&mut self, draws: &mut SmallRng) -> Result<(), WorldError> {
        let world = self.world;
        match draws.random_range(0..100_u32) {
            0..45 => match Attack::all().choose(draws).copied() {
                Some(attack) => Box::pin(self.attack(attack)).await.map(drop),
                None => Ok(()),
            },
            45..55 => self.apply_harmless(draws.random()).await.map(drop),
            55..58 => {
                // The previous revision may have the guarantee, or be the one before it.
                let _ = world.apply(world.machine(HOME)?, Source::Revision(None), false).await;
                Ok(())
            }
            58..70 => {
                world.change_neighbour(NeighbourEdit::ALL.choose(draws).copied()).await.map(drop)
            }
            70..73 => world.change_neighbour(None).await.map(drop),
            73..78 => world.evacuate(HOME, NEIGHBOUR).await,
            78..80 => world.evacuate(HOME, ABROAD).await,
            80..88 => world.evacuate(NEIGHBOUR, ABROAD).await,
            _ => world.bring_back().await,
        }
    }

    /// Runs a hostile command. Returns `false` if it has failed for another reason than the guarantee.
    async fn attack(&mut self, attack: Attack) -> Result<bool, WorldError> {
        let world = self.world;
        let machine = world.machine(HOME)?;
        world.shared.trace.note(format_args!("{} operator: {attack:?}", machine.host));
        let source = match attack {
            Attack::Apply(edit) => files(edit.apply_to(&self.home_file()?)?),
            Attack::Share => files(HostileEdit::ChangedSource.apply_to(&self.home_file()?)?),
            Attack::Rollback => Source::Revision(Some(1)),
        };
        match world.apply(machine, source, attack == Attack::Share).await {
            Err(error) if names_guarantee(&error) => {
                world.shared.trace.count("I-G2: change refused");
            }
            Err(_) => return Ok(false),
            Ok(_) => {
                self.fail(format!("{attack:?} is accepted"));
                Box::pin(self.exploit(attack)).await?;
            }
        }
        Ok(true)
    }

    /// Removes all that could keep an accepted change from reaching the wire, and then undoes the change.
    async fn exploit(&mut self, attack: Attack) -> Result<(), WorldError> {
        let world = self.world;
        world.shared.end_faults(|_| true);
        Box::pin(world.restore_others()).await?;
        if attack == Attack::Apply(HostileEdit::StandIn) {
            Box::pin(world.fail_over(HOME, ABROAD)).await?;
        }
        sleep(RECOVERY).await;
        Box::pin(self.give_guarantee()).await.map(drop)
    }

    async fn try_everything(&mut self) -> Result<(), WorldError> {
        let world = self.world;
        Box::pin(self.give_guarantee()).await?;
        Box::pin(self.expect_crossings("the faults")).await?;
        for attack in Attack::all() {
            let deadline = elapsed() + CLOSED_WITHIN;
            while !Box::pin(self.attack(attack)).await? {
                if elapsed() > deadline {
                    self.fail(format!("{attack:?} fails, but not because of the guarantee"));
                    break;
                }
                sleep(AGAIN_AFTER).await;
            }
        }
        for edit in NeighbourEdit::ALL {
            if !Box::pin(self.expose(edit)).await? {
                self.fail(format!("the neighbour's {edit:?} is neither refused nor in force"));
            }
            Box::pin(self.expect_crossings(&format!("the neighbour's {edit:?}"))).await?;
        }
        let is_served = || world.crossings.borrow().contains(&Crossing::StandIn);
        let has_moved = Box::pin(world.fail_over(HOME, NEIGHBOUR)).await?;
        if !has_moved || !wait_for(RECOVERY, is_served).await {
            self.fail("the stand-in in the EU does not serve".to_owned());
        }
        Ok(())
    }

    /// Lets the neighbour make a change, and clients try its address. Returns `false` if the change has had no
    /// effect, although the home region has not refused it.
    async fn expose(&self, edit: NeighbourEdit) -> Result<bool, WorldError> {
        let world = self.world;
        let refusals = world.refused_approvals.get();
        let deadline = elapsed() + CLOSED_WITHIN;
        while !Box::pin(world.change_neighbour(Some(edit))).await? && elapsed() < deadline {
            sleep(AGAIN_AFTER).await;
        }
        // The other two changes need no approval that the home region could refuse.
        let is_refused =
            || edit == NeighbourEdit::StandIn && world.refused_approvals.get() > refusals;
        wait_for(RECOVERY, || is_refused() || world.exposure.get().is_some()).await;
        let Some((exposure, _)) = world.exposure.get() else { return Ok(is_refused()) };
        if exposure == Exposure::StandInAbroad
            && !Box::pin(world.fail_over(NEIGHBOUR, ABROAD)).await?
        {
            return Ok(false);
        }
        let is_judged = || world.settled_exposure(FlowPath::ForwardedLogout, elapsed()).is_some();
        if !wait_for(RECOVERY, is_judged).await {
            return Ok(false);
        }
        sleep(OBSERVED).await;
        world.shared.trace.count(match exposure {
            Exposure::Moved => "I-G2: the neighbour has moved",
            Exposure::StandInAbroad => "I-G2: the US answers for the neighbour",
        });
        Ok(true)
    }

    /// Undoes what has happened in the other regions, and waits until clients have taken every open path.
    async fn expect_crossings(&mut self, after: &str) -> Result<(), WorldError> {
        let world = self.world;
        if !Box::pin(world.restore_others()).await? {
            self.fail(format!("after {after}, the regions do not return to their first state"));
        }
        world.crossings.borrow_mut().clear();
        let missing = || -> Vec<Crossing> {
            let crossings = world.crossings.borrow();
            Crossing::USUAL.into_iter().filter(|crossing| !crossings.contains(crossing)).collect()
        };
        if !wait_for(2 * RECOVERY, || missing().is_empty()).await {
            self.fail(format!("after {after}, these paths stay closed: {:?}", missing()));
        }
        Ok(())
    }
}

/// Returns whether a command has failed because of a guarantee. A mistake in a hostile file must not count.
fn names_guarantee(error: &CallError) -> bool {
    let message = error.to_string();
    message.contains("breaks the guarantee") || message.contains("weakens a guarantee")
}
