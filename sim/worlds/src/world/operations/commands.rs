//! The commands of operators. Each sends the requests that the command line sends, and enters its outcome in
//! the journal.

use std::time::Duration;

use exequatur_admin_api::{
    CallError,
    model::{CopyState, Source},
};
use exequatur_core::time::Ttl;
use exequatur_ledger::{
    KeyPurpose,
    drill::{Drill, DrillPlan},
};
use exequatur_server::admin::{
    agreements::ListAgreements,
    drills::BeginDrill,
    failover::{self, Evacuation, Return, StandInChoice},
    keys::RotateKey,
    nodes::TransferLeader,
    status::GetStatus,
};
use futures_util::future::try_join;
use rand::{RngExt as _, rngs::SmallRng};

use super::{
    Operators,
    journal::{Command, Deed, Exit},
    rules::{Change, Promises, Rules},
};
use crate::world::{
    WorldError,
    admin::{files, region_id},
    gateway::name,
    invariants::withdrawn::Withdrawal,
    time::elapsed,
};

/// The pause between two commands of one operator, in milliseconds.
const PAUSE_MS: (u64, u64) = (1_500, 6_000);
/// The keys that operators rotate.
const ROTATED: [KeyPurpose; 4] =
    [KeyPurpose::AccessToken, KeyPurpose::StatusList, KeyPurpose::Audit, KeyPurpose::Witness];

/// The choice of a stand-in in `region evacuate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StandIn {
    Preferred,
    /// The region in which the command runs, with `--older-copy`.
    WithOlderCopy,
    None,
}

/// What a command that has not failed says still waits or does not work. It exits with 0 if there is nothing.
pub(super) type Remarks = Vec<String>;

/// Returns the outcome of a command that has nothing to remark.
pub(super) fn plain<T>(reply: Result<T, CallError>) -> Result<Remarks, CallError> {
    reply.map(|_| Remarks::new())
}

impl Operators {
    /// Runs a command about `region` on a machine.
    pub(super) async fn command(
        &self,
        deed: Deed,
        region: usize,
        place: usize,
        work: impl Future<Output = Result<Remarks, CallError>>,
    ) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let trace = &self.shared.trace;
        trace.note(format_args!("{} operator: {deed:?} for {} begins", machine.host, name(region)));
        let index = {
            let commands = &mut self.journal().commands;
            let by = machine.home;
            let began = elapsed();
            commands.push(Command {
                deed,
                region,
                by,
                began,
                ended: Duration::MAX,
                exit: Exit::Unknown,
            });
            commands.len() - 1
        };
        let outcome = Box::pin(work).await;
        let exit = match &outcome {
            Ok(remarks) if remarks.is_empty() => Exit::Done,
            Ok(_) => Exit::Incomplete,
            Err(error) => Exit::from_error(error),
        };
        match &outcome {
            Ok(remarks) if exit == Exit::Incomplete => {
                let remarks = machine.repeatable(&remarks.join("; "));
                trace.note(format_args!(
                    "{} operator: {} incomplete: {remarks}",
                    machine.host,
                    deed.name()
                ));
            }
            Ok(_) | Err(_) => machine.note(trace, deed.name(), &outcome),
        }
        if let Some(command) = self.journal().commands.get_mut(index) {
            command.ended = elapsed();
            command.exit = exit;
        }
        Ok(exit)
    }

    /// Runs random commands, one after the other. It begins none after the end of the faults.
    pub(super) async fn run_commands(&self, mut draws: SmallRng) -> Result<(), WorldError> {
        loop {
            tokio::time::sleep(Duration::from_millis(draws.random_range(PAUSE_MS.0..PAUSE_MS.1)))
                .await;
            if elapsed() >= self.until {
                return Ok(());
            }
            Box::pin(self.run_command(&mut draws)).await?;
        }
    }

    async fn run_command(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        let mut region = self.draw_region(draws);
        let mut dice = draws.random_range(0..100_u32);
        // Most errors need two things at once. So operators turn to a region that does not serve its users:
        // they evacuate it, or change its rules while it is evacuated, or bring it back.
        let troubled = (0..self.shared.regions).find(|region| !self.is_served_at_home(*region));
        if let Some(troubled) = troubled.filter(|_| draws.random_ratio(2, 3)) {
            region = troubled;
            dice = match (self.is_served_by_stand_in(region), draws.random_range(0..3_u32)) {
                (true, 0) => 70,
                (true, _) | (false, 0) => dice % 40,
                // Operators who are quick would leave nothing to an automatic failover.
                (false, _) if self.state.layout.fails_over && dice < 75 => return Ok(()),
                (false, _) => 50 + dice % 25,
            };
        }
        if let Some(losses) = &self.state.losses {
            if self.shared.running_in(region).is_empty() {
                region = self.stand_in(region);
            }
            // The operator who recovers decides about evacuations and returns.
            if (50..86).contains(&dice) {
                return self.block(losses, self.draw_machine(region, draws)).await;
            }
        }
        let count = self.all_regions();
        let other = (region + draws.random_range(1..count)) % count;
        let here = self.draw_machine(region, draws);
        let elsewhere = self.draw_machine(other, draws);
        let stand_in = if draws.random_ratio(5, 6) { StandIn::Preferred } else { StandIn::None };
        let left =
            u32::try_from(self.until.saturating_sub(elapsed()).as_secs()).unwrap_or(u32::MAX);
        // Few operators wait for long, so that a world has time for other commands.
        let wait = Some(if draws.random_ratio(1, 3) { 25 } else { 4 }.min(left + 1));
        match dice {
            0..32 => self.change(here, Change::draw(draws)).await.map(drop),
            32..40 => self.roll_back(here, draws).await,
            40..50 => self.approve_all(elsewhere, None).await,
            50..58 => self.evacuate(region, here, stand_in, wait).await.map(drop),
            58..64 => self.evacuate(region, elsewhere, stand_in, wait).await.map(drop),
            64..66 => {
                let there = self.draw_machine(self.stand_in(region), draws);
                self.evacuate(region, there, StandIn::WithOlderCopy, wait).await.map(drop)
            }
            66..69 => {
                let third =
                    (0..count).find(|third| ![region, other].contains(third)).unwrap_or(other);
                let evacuate = |place| self.evacuate(region, place, stand_in, wait);
                try_join(evacuate(elsewhere), evacuate(self.draw_machine(third, draws)))
                    .await
                    .map(drop)
            }
            69..76 => self.bring_back(region, elsewhere, wait).await.map(drop),
            76..86 => {
                let is_silent = draws.random_ratio(1, 3);
                let seconds = draws.random_range(4..15);
                // A node refuses a silence that is too short for the others to evacuate its region.
                let least = self.state.layout.lost_after().as_secs() + 2;
                let least = if is_silent { u32::try_from(least).unwrap_or_default() } else { 0 };
                self.drill(here, least + seconds.min(left + 1), is_silent).await
            }
            86..91 => {
                let purpose = ROTATED.get(draws.random_range(0..ROTATED.len())).copied();
                let request = RotateKey { purpose: purpose.unwrap_or(KeyPurpose::AccessToken) };
                let machine = self.machine(here)?;
                let rotate = async { plain(machine.send(&request).await) };
                self.command(Deed::RotateKey, region, here, rotate).await.map(drop)
            }
            91..95 => {
                let machine = self.machine(here)?;
                let id = region_id(region)?;
                let revoke = async { plain(machine.end_key(id, &self.shared.tokens, here).await) };
                self.command(Deed::RevokeKey, region, here, revoke).await.map(drop)
            }
            _ => self.take_leadership(elsewhere).await.map(drop),
        }
    }

    /// Makes the node of a machine the leader.
    pub(super) async fn take_leadership(&self, place: usize) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let transfer = async {
            let to = Some(machine.send(&GetStatus::default()).await?.node);
            plain(machine.send(&TransferLeader { to }).await)
        };
        self.command(Deed::HandOver, machine.home, place, transfer).await
    }

    /// Changes the rules of a machine's region, and applies them.
    pub(super) async fn change(&self, place: usize, change: Change) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let rules = self.with_promises(machine.home, |promises| promises.latest.with(change));
        self.shared.trace.note(format_args!("{} operator: {change:?}", machine.host));
        self.apply(place, files(rules.apply_to(&machine.file(), machine.home)?), rules).await
    }

    async fn roll_back(&self, place: usize, draws: &mut SmallRng) -> Result<(), WorldError> {
        let earlier = self.with_promises(self.home(place), |promises| {
            let back = draws.random_range(1..promises.revisions.len().max(2));
            promises
                .revisions
                .iter()
                .rev()
                .nth(back)
                .map(|(number, rules)| (*number, rules.clone()))
        });
        match earlier {
            Some((number, rules)) => self.apply(place, Source::Revision(Some(number)), rules).await,
            None => self.change(place, Change::ReplaceSecret).await,
        }
        .map(drop)
    }

    /// Applies a source that has these rules, and checks at once that what it removes is gone.
    pub(super) async fn apply(
        &self,
        place: usize,
        source: Source,
        rules: Rules,
    ) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let region = machine.home;
        // With two at once, an operator could not tell which one is in force.
        if self.journal().commands.iter().any(|command| command.is_applying(region)) {
            return Ok(Exit::Refused);
        }
        let deed = if matches!(source, Source::Revision(_)) { Deed::Rollback } else { Deed::Apply };
        self.with_promises(region, |promises| promises.begin(&rules));
        let mut removed = Vec::new();
        // Nobody knows what an apply undoes of a revision that is lost.
        let follows_lost =
            self.state.losses.as_ref().is_some_and(|losses| losses.lacks_revision(region));
        let apply = async {
            let outcome = machine.apply(source, follows_lost).await?;
            let is_confirmed = outcome.pending.is_empty();
            let is_announced =
                !outcome.pending.iter().any(|remark| remark.starts_with("the ledger"));
            self.with_promises(region, |promises| {
                promises.revisions.insert(outcome.revision, rules);
                promises.confirmed_at = is_confirmed.then(elapsed);
                if is_confirmed {
                    promises.confirmed_revision = outcome.revision;
                }
                if is_announced {
                    removed = promises.withdraw(Withdrawal { since: elapsed(), is_confirmed });
                }
            });
            Ok(outcome.pending)
        };
        let exit = self.command(deed, region, place, apply).await?;
        if let Some(access) = removed.first() {
            self.try_everywhere(region, *access).await?;
        }
        Ok(exit)
    }

    /// Approves what waits in a machine's region: everything, or what concerns the region named `about`.
    pub(super) async fn approve_all(
        &self,
        place: usize,
        about: Option<&str>,
    ) -> Result<(), WorldError> {
        let machine = self.machine(place)?;
        for open in machine.send(&ListAgreements {}).await.unwrap_or_default() {
            if let Some(proposal) = open.unapproved()
                && about.is_none_or(|about| about == open.region.as_str())
            {
                let approve = async { plain(machine.approve(&open.region, proposal).await) };
                self.command(Deed::Approve, machine.home, place, approve).await?;
            }
        }
        Ok(())
    }

    /// Runs `region evacuate` on a machine. `wait` is the value of `--wait` in seconds.
    pub(super) async fn evacuate(
        &self,
        region: usize,
        place: usize,
        stand_in: StandIn,
        wait: Option<u32>,
    ) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let has_stand_in = stand_in != StandIn::None;
        let command = Evacuation {
            region: region_id(region)?,
            stand_in: if has_stand_in { StandInChoice::Preferred } else { StandInChoice::None },
            wait: wait.map(Ttl::from_seconds),
            id: None,
        };
        if stand_in == StandIn::WithOlderCopy {
            self.with_promises(region, Promises::accept_older_copy);
        }
        let evacuate = async {
            let node = machine.connect().await?;
            let evacuated = if stand_in == StandIn::WithOlderCopy {
                let (evacuated, copy) = failover::evacuate_with_older_copy(&node, &command).await?;
                if copy.state == CopyState::OlderAccepted {
                    self.shared.trace.count("older copy accepted");
                }
                evacuated
            } else {
                failover::evacuate(&node, &command).await?
            };
            // The command says so, and then does not promise that the region stays out of service.
            let drill = evacuated
                .is_in_drill
                .then(|| "the region returns from its drill by itself".to_owned());
            Ok(evacuated.unserved.into_iter().chain(evacuated.abandoned).chain(drill).collect())
        };
        self.command(Deed::Evacuate { has_stand_in }, region, place, evacuate).await
    }

    /// Runs `region return` on a machine. `wait` is the value of `--wait` in seconds.
    pub(super) async fn bring_back(
        &self,
        region: usize,
        place: usize,
        wait: Option<u32>,
    ) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let command =
            Return { region: region_id(region)?, wait: wait.map(Ttl::from_seconds), id: None };
        let bring_back =
            async { plain(failover::return_region(&machine.connect().await?, &command).await) };
        self.command(Deed::Return, region, place, bring_back).await
    }

    /// Begins a drill in which a machine's region is lost.
    async fn drill(&self, place: usize, seconds: u32, is_silent: bool) -> Result<(), WorldError> {
        let machine = self.machine(place)?;
        let stand_in = Some(region_id(self.stand_in(machine.home))?);
        let plan = DrillPlan {
            drill: Drill::RegionLoss,
            length: Ttl::from_seconds(seconds),
            stand_in,
            silent: is_silent,
        };
        let deed = Deed::Drill { length: Duration::from_secs(seconds.into()), is_silent };
        let begin = async { plain(machine.send(&BeginDrill(plan)).await) };
        self.command(deed, machine.home, place, begin).await.map(drop)
    }
}
