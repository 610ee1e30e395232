//! The operator of a region that loses something permanently. They make backups and dumps until the loss.
//! Afterwards they know what is gone, and take the steps that `status`, a refused start and `recover` name.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::model::Decision;
use exequatur_control::recovery::{DatabaseClaim, RecoveryAction};
use exequatur_ledger::membership::RegionInvite;
use exequatur_platform::error_chain::with_causes;
use exequatur_server::admin::agreements::{DecideProposal, GetJoinProposal};
use futures_util::future::try_join3;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::sleep;

use super::{
    Operators,
    advice::RECOVER,
    commands::plain,
    journal::{Deed, Exit},
    recovery_checks::Losses,
    rules::{Change, Promises},
};
use crate::world::{
    LOOK_EVERY, WorldError,
    admin::region_id,
    console::{OfflineCommand, stop_nodes},
    database::Database,
    faults::Fault,
    gateway::name,
    invariants::recovered::{self, ADVISED_WITHIN, RUNNING_WITHIN},
    loss::Loss,
    machine::SimulatedHost,
    recover::{BackupFile, INTERRUPTED, RecoverCommand, RecoverOutput, back_up},
    time::elapsed,
};

/// The pause between two occasions for a backup or a dump, in milliseconds.
const COPY_MS: (u64, u64) = (2_000, 7_000);
/// The time of the loss, in percent of the time with faults.
const LOST_PERCENT: (u32, u32) = (25, 70);
/// The latest interruption of `recover`, in milliseconds after its plan. Few recoveries take longer.
const INTERRUPTED_MS_MAX: u64 = 80;

/// A recovery in progress.
struct Rescue {
    loss: Loss,
    region: usize,
    /// The machines whose nodes must be stopped.
    machines: Vec<usize>,
    /// The one of them on which `recover` runs first.
    first: usize,
    /// The time from which on there are no faults, and the loss has happened.
    calm_from: Duration,
}

impl Operators {
    /// Runs random commands while a region is backed up, destroyed and recovered. The other faults end in
    /// time, also if the recovery takes longer.
    pub(super) async fn lose_and_recover(
        &self,
        losses: &Losses,
        draws: &mut SmallRng,
    ) -> Result<(), WorldError> {
        let commands = Box::pin(self.run_commands(SmallRng::seed_from_u64(draws.random())));
        let calm = async {
            sleep(self.until.saturating_sub(elapsed())).await;
            self.shared.end_faults(|planned| !planned.fault.is_permanent());
            Ok::<(), WorldError>(())
        };
        let all = try_join3(commands, calm, Box::pin(self.live_through_loss(losses, draws)));
        tokio::select! {
            biased;
            done = all => done.map(drop),
            failed = Box::pin(self.watch_alarms(losses)) => failed.map(drop),
        }
    }

    async fn live_through_loss(
        &self,
        losses: &Losses,
        draws: &mut SmallRng,
    ) -> Result<(), WorldError> {
        let loss = losses.loss;
        let region = if loss == Loss::OneDisk { 0 } else { self.draw_region(draws) };
        let (backup, dump) = Box::pin(self.make_copies(region, draws)).await?;
        // The worst revision for a backup to lack is one that removes a client.
        if draws.random_ratio(2, 3) {
            Box::pin(self.change(self.draw_machine(region, draws), Change::RemoveClient)).await?;
        }
        let mut machines = self.machines_of(region);
        let first = machines.get(draws.random_range(0..machines.len())).copied().unwrap_or(region);
        machines.retain(|place| loss != Loss::OneDisk || *place == first);
        let command = draw_command(loss, backup.clone(), draws);
        let has_dump = loss == Loss::LastCommits || (loss.takes_all_disks() && draws.random());
        let may_lack_commits = loss != Loss::OneDisk && command.database != DatabaseClaim::Intact;
        Box::pin(self.note_loss(losses, region, backup, may_lack_commits)).await?;
        self.shared.begin_fault(Fault::Destroyed { region: first, loss });
        let rescue = Rescue { loss, region, machines, first, calm_from: elapsed().max(self.until) };

        Box::pin(self.wait_for_advice(&rescue, draws)).await?;
        self.shared.trace.note(format_args!("operator: stops the machines {:?}", rescue.machines));
        stop_nodes(&self.shared, &rescue.machines).await;
        self.replace_storage(&rescue, has_dump.then_some(dump.as_ref()))?;
        let recovering = Box::pin(self.recover_on(&rescue, first, command, draws));
        let Some(output) = recovering.await? else { return Ok(()) };
        let ends_tokens = may_lack_commits || loss.takes_key_store();
        self.note_recovery(losses, region, &output, ends_tokens);
        Box::pin(self.take_next_steps(losses, &rescue, &output, draws)).await
    }

    pub(super) fn machines_of(&self, region: usize) -> Vec<usize> {
        (0..self.machines.len()).filter(|place| self.home(*place) == region).collect()
    }

    /// Makes backups and dumps at random times until the loss is due, and returns the last of each.
    async fn make_copies(
        &self,
        region: usize,
        draws: &mut SmallRng,
    ) -> Result<(BackupFile, Arc<Database>), WorldError> {
        let due = self.until * draws.random_range(LOST_PERCENT.0..LOST_PERCENT.1) / 100;
        let mut backup: Option<BackupFile> = None;
        let mut dump: Option<Arc<Database>> = None;
        while elapsed() < self.until + ADVISED_WITHIN {
            sleep(Duration::from_millis(draws.random_range(COPY_MS.0..COPY_MS.1))).await;
            if dump.is_none() || draws.random_ratio(1, 3) {
                dump = Some(self.machine(region)?.database.dump());
                self.shared.trace.note(format_args!("{} operator: dump done", name(region)));
            }
            if backup.is_none() || draws.random_ratio(1, 3) {
                let made = Box::pin(self.make_backup(region, backup.as_ref(), draws)).await?;
                backup = made.or(backup);
            }
            if let Some(copies) = backup.clone().zip(dump.clone()).filter(|_| due <= elapsed()) {
                return Ok(copies);
            }
        }
        Err(WorldError::prepared("no backup has succeeded, although the faults have ended"))
    }

    /// Runs `backup` on a machine of a region. Returns `None` if the command fails.
    pub(super) async fn make_backup(
        &self,
        region: usize,
        earlier: Option<&BackupFile>,
        draws: &mut SmallRng,
    ) -> Result<Option<BackupFile>, WorldError> {
        let shared = &self.shared;
        let machine = self.machines.get(self.draw_machine(region, draws));
        let machine = machine.ok_or_else(|| WorldError::prepared("no such machine"))?;
        let host = SimulatedHost::new(machine, &shared.provider, &shared.wire, draws.random());
        let made = Box::pin(back_up(&host, machine, earlier)).await;
        let outcome = match &made {
            Ok((_, revision)) => {
                shared.trace.count("backup");
                format!("done, with revision {revision:?}")
            }
            Err(error) => format!("failed: {}", machine.repeatable(&with_causes(&**error))),
        };
        shared.trace.note(format_args!("{} operator: backup {outcome}", machine.host));
        Ok(made.ok().map(|(file, _)| file))
    }

    /// Follows `status` until that or a refused start names `recover`.
    async fn wait_for_advice(
        &self,
        rescue: &Rescue,
        draws: &mut SmallRng,
    ) -> Result<(), WorldError> {
        let trace = &self.shared.trace;
        sleep(LOOK_EVERY).await;
        loop {
            let is_advised = Box::pin(self.follow_status(rescue.region, draws)).await?;
            let refusal = self.shared.console.refusal(rescue.first);
            if refusal.is_some_and(|refusal| refusal.contains(RECOVER)) {
                trace.count("I-L1: a refused start names recover");
                break;
            }
            if is_advised {
                trace.count("I-L1: status names recover");
                break;
            }
            if elapsed() > rescue.calm_from + ADVISED_WITHIN {
                // The world goes on, so that it also shows whether the recovery itself works.
                let seen = format!("nothing names `recover` for {}", name(rescue.region));
                trace.violated(&recovered::IS, elapsed(), seen);
                return Ok(());
            }
        }
        // New machines take time, in which the stand-in serves.
        for _ in 0..draws.random_range(0..4_u32) {
            Box::pin(self.follow_status(rescue.region, draws)).await?;
        }
        Ok(())
    }

    /// Provides a new database and a new key store, as far as they are lost.
    fn replace_storage(&self, rescue: &Rescue, dump: Option<&Database>) -> Result<(), WorldError> {
        let Rescue { loss, region, machines, .. } = rescue;
        let machine = self.machine(*region)?;
        let trace = &self.shared.trace;
        if loss.takes_database() {
            machine.database.replace(dump);
            let source = if dump.is_some() { "restored from the dump" } else { "empty" };
            trace.note(format_args!("{} operator: the new database is {source}", machine.host));
            self.shared.tokens.forget_pending_logouts(machines);
            self.with_promises(*region, Promises::forget_unconfirmed_revisions);
            // The sealed secrets were in the database and on the machines.
            if loss.takes_all_disks() && dump.is_none() {
                machine.keys.store_secrets(None);
            }
        }
        if loss.takes_key_store() {
            machine.keys.replace();
            trace.note(format_args!("{} operator: the new key store is empty", machine.host));
        }
        Ok(())
    }

    /// Follows `status` once before a step is tried again. Returns `false`, and reports what is `missing`, if
    /// the time is over.
    async fn may_try_again(
        &self,
        rescue: &Rescue,
        missing: &str,
        draws: &mut SmallRng,
    ) -> Result<bool, WorldError> {
        if elapsed() > rescue.calm_from + RUNNING_WITHIN {
            let seen = format!("{} is not recovered: {missing}", name(rescue.region));
            self.shared.trace.violated(&recovered::IS, elapsed(), seen);
            return Ok(false);
        }
        Box::pin(self.follow_status(rescue.region, draws)).await?;
        Ok(true)
    }

    /// Runs a command on a machine whose node is stopped, and starts the node if it succeeds.
    async fn run_offline(
        &self,
        place: usize,
        command: OfflineCommand,
    ) -> Result<Result<RecoverOutput, String>, WorldError> {
        let machine = self.machine(place)?;
        let trace = &self.shared.trace;
        let what = match command {
            OfflineCommand::Init => "init",
            OfflineCommand::Recover(_) => "recover",
        };
        let outcome = self.shared.console.run(place, command).await;
        let outcome = outcome.map_err(|error| machine.repeatable(&error));
        match &outcome {
            Ok(_) => {
                trace.note(format_args!("{} operator: {what} done, starts the node", machine.host));
                trace.count(what);
                self.shared.console.release(place);
            }
            Err(error) => {
                trace.note(format_args!("{} operator: {what} failed: {error}", machine.host));
            }
        }
        Ok(outcome)
    }

    /// Repeats `recover` on a machine until it succeeds. Returns `None` if it has not in time.
    async fn recover_on(
        &self,
        rescue: &Rescue,
        place: usize,
        mut command: RecoverCommand,
        draws: &mut SmallRng,
    ) -> Result<Option<RecoverOutput>, WorldError> {
        let mut interruptions = if draws.random() { draws.random_range(1..3_u32) } else { 0 };
        loop {
            let after = Duration::from_millis(draws.random_range(0..INTERRUPTED_MS_MAX));
            command.interrupted_after = (interruptions > 0).then_some(after);
            let recover = OfflineCommand::Recover(Box::new(command.clone()));
            let error = match self.run_offline(place, recover).await? {
                Ok(output) => return Ok(Some(output)),
                Err(error) => error,
            };
            if error == INTERRUPTED {
                self.shared.trace.count("recover interrupted");
                interruptions = interruptions.saturating_sub(1);
                continue;
            }
            let needs_invite = rescue.loss.takes_key_store()
                && place == rescue.first
                && command.invite.is_none()
                && error.contains("exequatur region invite");
            if needs_invite {
                command.invite = self.invite_again(rescue.region, draws).await?;
                if command.invite.is_some() {
                    continue;
                }
            }
            let missing = format!("`recover` on {} fails: {error}", self.shared.host(place));
            if !self.may_try_again(rescue, &missing, draws).await? {
                return Ok(None);
            }
        }
    }

    /// Runs `region invite` at the stand-in of a region.
    async fn invite_again(
        &self,
        region: usize,
        draws: &mut SmallRng,
    ) -> Result<Option<RegionInvite>, WorldError> {
        let machine = self.machine(self.draw_machine(self.stand_in(region), draws))?;
        let invite = Box::pin(machine.invite(self.machine(region)?)).await;
        let outcome = match &invite {
            Ok(_) => "done".to_owned(),
            Err(error) => format!("refused: {}", machine.repeatable(&error.to_string())),
        };
        self.shared.trace.note(format_args!("{} operator: invite {outcome}", machine.host));
        Ok(invite.ok())
    }

    /// Takes the steps that `recover` has named. `status` names the return too, and does so at the right time.
    async fn take_next_steps(
        &self,
        losses: &Losses,
        rescue: &Rescue,
        output: &RecoverOutput,
        draws: &mut SmallRng,
    ) -> Result<(), WorldError> {
        let names = |command: &str| output.next.iter().any(|step| step.contains(command));
        let fingerprint = output.fingerprint.as_deref().filter(|_| names("--fingerprint"));
        if !Box::pin(self.wait_for_member(rescue, rescue.first, fingerprint, draws)).await? {
            return Ok(());
        }
        losses.set_revision_lost(names("`exequatur apply`"));
        while losses.lacks_revision(rescue.region) {
            let exit = Box::pin(self.change(rescue.first, Change::Rate)).await?;
            if matches!(exit, Exit::Done | Exit::Incomplete) {
                self.shared.trace.count("lost revision replaced");
                losses.set_revision_lost(false);
            } else if !self.may_try_again(rescue, "`apply` fails", draws).await? {
                return Ok(());
            }
        }
        for place in rescue.machines.iter().copied().filter(|place| *place != rescue.first) {
            // If `recover` has not known of this machine, its start with a real database names `init`.
            let has_old_node = output.replaces_node && !rescue.loss.takes_all_disks();
            if !Box::pin(self.add_machine(rescue, place, has_old_node, draws)).await?
                || !Box::pin(self.wait_for_member(rescue, place, None, draws)).await?
            {
                return Ok(());
            }
        }
        losses.note_all_running();
        Ok(())
    }

    /// Prepares a further machine, and starts its node. Returns whether that has succeeded in time.
    async fn add_machine(
        &self,
        rescue: &Rescue,
        place: usize,
        has_old_node: bool,
        draws: &mut SmallRng,
    ) -> Result<bool, WorldError> {
        if has_old_node {
            let command =
                RecoverCommand { expected: RecoveryAction::Rejoin, ..RecoverCommand::default() };
            return Ok(Box::pin(self.recover_on(rescue, place, command, draws)).await?.is_some());
        }
        while let Err(error) = self.run_offline(place, OfflineCommand::Init).await? {
            let missing = format!("`init` on {} fails: {error}", self.shared.host(place));
            if !self.may_try_again(rescue, &missing, draws).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits until the node of a machine runs and belongs to the ledger, and returns whether it does in time.
    /// Meanwhile each other region approves the `fingerprint` once.
    async fn wait_for_member(
        &self,
        rescue: &Rescue,
        place: usize,
        fingerprint: Option<&str>,
        draws: &mut SmallRng,
    ) -> Result<bool, WorldError> {
        let is_member = || {
            let node = self.shared.running().nodes.get(&place).cloned();
            node.is_some_and(|node| node.ledger().member(node.own().node).is_some())
        };
        let mut undecided: Vec<usize> =
            (0..self.all_regions()).filter(|other| *other != rescue.region).collect();
        loop {
            sleep(Duration::from_secs(2)).await;
            if is_member() {
                return Ok(true);
            }
            if let Some(fingerprint) = fingerprint {
                for other in std::mem::take(&mut undecided) {
                    let there = self.draw_machine(other, draws);
                    let approving = Box::pin(self.approve_key(rescue.region, there, fingerprint));
                    if approving.await? != Exit::Done {
                        undecided.push(other);
                    }
                }
            }
            let missing = format!("the node of {} is no member", self.shared.host(place));
            if !self.may_try_again(rescue, &missing, draws).await? {
                return Ok(false);
            }
        }
    }

    /// Runs `approve REGION --fingerprint` on a machine.
    async fn approve_key(
        &self,
        region: usize,
        place: usize,
        fingerprint: &str,
    ) -> Result<Exit, WorldError> {
        let machine = self.machine(place)?;
        let request = GetJoinProposal {
            region: region_id(region)?,
            fingerprint: fingerprint.to_owned(),
            without_renewal: false,
        };
        let approve = async {
            let decision = Decision {
                region: request.region.clone(),
                id: machine.send(&request).await?.id,
                approves: true,
                allow_irreversible: false,
                fingerprint: Some(request.fingerprint.clone()),
                without_renewal: false,
            };
            plain(machine.send(&DecideProposal(decision)).await)
        };
        self.command(Deed::Approve, region, place, approve).await
    }
}

/// Draws arguments of `recover` that the documentation gives for a loss.
fn draw_command(loss: Loss, backup: BackupFile, draws: &mut SmallRng) -> RecoverCommand {
    let is_intact: bool = draws.random();
    let (database, has_backup) = match loss {
        Loss::Database => (DatabaseClaim::Unknown, draws.random_ratio(3, 4)),
        Loss::LastCommits => (DatabaseClaim::Restored, draws.random_ratio(3, 4)),
        Loss::OneDisk => (DatabaseClaim::Unknown, false),
        Loss::AllDisks if is_intact => (DatabaseClaim::Intact, false),
        Loss::KeyStore if is_intact => (DatabaseClaim::Intact, true),
        Loss::AllDisks | Loss::KeyStore | Loss::Region | Loss::RegionAndKeyStore => {
            (DatabaseClaim::Unknown, true)
        }
    };
    let expected =
        if loss == Loss::OneDisk { RecoveryAction::Rejoin } else { RecoveryAction::Restore };
    RecoverCommand {
        backup: has_backup.then_some(backup),
        database,
        expected,
        ..RecoverCommand::default()
    }
}
