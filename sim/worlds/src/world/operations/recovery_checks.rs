//! What must survive a permanent loss, and the observations that show it.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_core::time::Ttl;
use exequatur_evidence::key_history::{self, KeyHistory};
use exequatur_issuance::secrets::row_key;
use exequatur_ledger::membership::ClusterId;
use exequatur_server::admin::{
    lost_records::AcknowledgeLostRecords, revocations::RevokeSubject, status::GetOverview,
};
use exequatur_store::LogId;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use super::{Circumstances, Operators, probes::in_turn, rules::Access};
use crate::world::{
    WorldError,
    admin::personal,
    gateway::{Gateway, name, subject_in},
    invariants::{
        block_holds, evidence_kept, logout_holds::Acknowledgement, newest_revision, no_false_alarm,
        no_gap, recovered, same_subject, tokens_end,
    },
    lock,
    loss::Loss,
    provider::{PEOPLE, PROVIDER_NAME, markers},
    recover::{BackupFile, RecoverOutput},
    time::elapsed,
    tokens::TokenIndex,
    trace::Trace,
};

/// The pause between two looks for alarms.
const ALARMS_EVERY: Duration = Duration::from_secs(4);
/// The time in which the health check `backup` must follow the database, which a node reads every 5
/// s.
const WARNED_WITHIN: Duration = Duration::from_secs(15);
/// The pause between two looks at that health check.
const WARNING_EVERY: Duration = Duration::from_secs(1);
/// The length of a block. It outlasts every world.
const BLOCKED_FOR: Ttl = Ttl::from_seconds(86_400);
/// The first of the users who are blocked. No other client knows them.
const FIRST_BLOCKED: u64 = PEOPLE + 2;

/// The state of a world with a permanent loss.
pub(super) struct Losses {
    pub(super) loss: Loss,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The region that has had the loss, and the time.
    lost: Option<(usize, Duration)>,
    /// The last backup before it.
    backup: Option<BackupFile>,
    /// The keys of audit logs that each region had then.
    histories: Vec<KeyHistory>,
    /// `true` if the operator cannot tell `recover` that the database has every commit.
    may_lack_commits: bool,
    /// `true` once `recover` has succeeded.
    is_recovered: bool,
    /// `true` if shares have opened a backup for it.
    has_used_shares: bool,
    /// `true` from the time at which it has asked for an `apply`, until one has succeeded.
    is_revision_lost: bool,
    /// `true` once the nodes of all machines belong to the ledger again.
    are_all_running: bool,
    /// The tokens that the recovery must end.
    ended: Vec<TokenIndex>,
    /// `sub` of the probes' user, by the user's region and the region that issues.
    subjects: BTreeMap<(usize, usize), String>,
    /// The number of blocks that were asked for.
    attempts: u64,
    /// Those that the ledger has agreed, each with the user's region and number.
    blocks: Vec<(usize, u64, Acknowledgement)>,
    /// The false alarms that were reported, by machine and name.
    alarms: BTreeSet<(usize, String)>,
}

impl Losses {
    pub(super) fn new(loss: Loss) -> Self {
        Self { loss, seen: Mutex::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }

    fn has_hit(&self, region: usize) -> bool {
        self.seen().lost.is_some_and(|(lost, _)| lost == region)
    }

    fn has_recovered(&self, region: usize) -> bool {
        self.has_hit(region) && self.seen().is_recovered
    }

    /// Returns whether a region waits for the `apply` that replaces a lost revision.
    pub(super) fn lacks_revision(&self, region: usize) -> bool {
        self.has_hit(region) && self.seen().is_revision_lost
    }

    pub(super) fn set_revision_lost(&self, is_lost: bool) {
        self.seen().is_revision_lost = is_lost;
    }

    pub(super) fn note_all_running(&self) {
        self.seen().are_all_running = true;
    }

    /// Checks at the end of the world that the stand-in had no gap.
    pub(super) fn check_stand_in(&self, world: &Circumstances<'_>, trace: &Trace) {
        let Some((region, since)) = self.seen().lost else { return };
        for round in no_gap::binding_rounds(region, since, world) {
            if round.is_served() {
                trace.count("I-L2: served during a recovery");
            } else {
                let seen =
                    format!("the stand-in has stopped serving the users of {}", name(region));
                trace.violated(&no_gap::IS, round.asked, seen);
            }
        }
    }
}

impl Operators {
    /// Notes what there is just before the loss.
    pub(super) async fn note_loss(
        &self,
        losses: &Losses,
        region: usize,
        backup: BackupFile,
        may_lack_commits: bool,
    ) -> Result<(), WorldError> {
        let histories = self.read_key_histories().await?;
        let mut seen = losses.seen();
        seen.lost = Some((region, elapsed()));
        seen.backup = Some(backup);
        seen.histories = histories;
        seen.may_lack_commits = may_lack_commits;
        Ok(())
    }

    /// Notes that `recover` has succeeded, and checks its revision. Whether tokens must end follows from the
    /// loss and the operator's arguments, and not from the product's plan.
    pub(super) fn note_recovery(
        &self,
        losses: &Losses,
        region: usize,
        output: &RecoverOutput,
        ends_tokens: bool,
    ) {
        let trace = &self.shared.trace;
        let loss = losses.loss;
        losses.seen().is_recovered = true;
        losses.seen().has_used_shares = output.has_used_shares;
        if ends_tokens {
            losses.seen().ended = self.shared.tokens.end_by_recovery(region, loss, elapsed());
        }
        // A machine that rejoins installs no revision. One that reaches no stand-in may find none that is new.
        if loss == Loss::OneDisk || (loss.takes_database() && !output.has_reached_stand_in) {
            return;
        }
        let confirmed = self.with_promises(region, |promises| promises.confirmed_revision);
        if output.revision >= Some(confirmed) {
            trace.count("I-L6: revision kept");
        } else {
            let seen = format!(
                "{} continues with revision {:?}, although an apply has confirmed {confirmed}",
                name(region),
                output.revision
            );
            trace.violated(&newest_revision::IS, elapsed(), seen);
        }
    }

    /// Compares `sub` in a machine's answer to the probe of `region` with the first one of that issuer.
    pub(super) fn check_subject(
        &self,
        losses: &Losses,
        region: usize,
        machine: usize,
        body: &[u8],
    ) {
        let trace = &self.shared.trace;
        let Some(subject) = subject_in(body) else { return };
        let issuer = self.home(machine);
        let first = losses.seen().subjects.get(&(region, issuer)).cloned();
        match first {
            Some(first) if first != subject => {
                let host = self.shared.host(machine);
                let seen = format!("{host} gives a user of {} another `sub`", name(region));
                trace.violated(&same_subject::IS, elapsed(), seen);
            }
            Some(_) if issuer == region && losses.has_recovered(region) => {
                trace.count("I-L3: sub kept");
            }
            Some(_) | None => {}
        }
        losses.seen().subjects.insert((region, issuer), subject);
    }

    /// Blocks a new user of a machine's region.
    pub(super) async fn block(&self, losses: &Losses, place: usize) -> Result<(), WorldError> {
        let machine = self.machine(place)?;
        let person = {
            let mut seen = losses.seen();
            seen.attempts += 1;
            FIRST_BLOCKED + seen.attempts - 1
        };
        let [subject, ..] = markers(&machine.site, person);
        let request = RevokeSubject {
            provider: PROVIDER_NAME.to_owned(),
            tenant: None,
            value: personal(subject)?,
            service: false,
            block: Some(BLOCKED_FOR),
            home: None,
            reason: None,
        };
        let done = machine.send(&request).await;
        machine.note(&self.shared.trace, "block", &done);
        if done.is_ok_and(|revoked| revoked.agreed) {
            let answer = Acknowledgement { machine: place, at: elapsed() };
            losses.seen().blocks.push((machine.home, person, answer));
        }
        Ok(())
    }

    /// Tries a new login of a blocked user at a machine that serves `region`.
    pub(super) async fn try_block(
        &self,
        losses: &Losses,
        region: usize,
        machine: usize,
        turn: usize,
    ) -> Result<(), WorldError> {
        let blocks = losses.seen().blocks.clone();
        let block = in_turn(blocks.iter().filter(|(home, ..)| *home == region), turn).copied();
        let Some((_, person, block)) = block else { return Ok(()) };
        let site = &self.machine(region)?.site;
        let login = self.shared.provider.mint(site, person).map_err(WorldError::prepared)?;
        let is_bound = block.binds(machine, elapsed(), self.shared.known_until(machine));
        let answer = self.exchange(region, machine, Access::PLAIN, &login).await?;
        let trace = &self.shared.trace;
        match answer.map(|answer| answer.status) {
            Ok(200) if is_bound => {
                let host = self.shared.host(machine);
                let seen = format!(
                    "{host} issued a token to user {person} of {}, who was blocked at {:?}",
                    name(region),
                    block.at
                );
                trace.violated(&block_holds::IS, elapsed(), seen);
            }
            Ok(400..500) if self.home(machine) == region && losses.has_recovered(region) => {
                trace.count("I-L4: refused after a recovery");
            }
            Ok(_) | Err(_) => {}
        }
        Ok(())
    }

    /// Looks for false alarms in the region that has had the loss, for as long as it is polled.
    pub(super) async fn watch_alarms(&self, losses: &Losses) -> Result<Infallible, WorldError> {
        loop {
            sleep(ALARMS_EVERY).await;
            let lost = losses.seen().lost;
            let places = lost.map(|(region, _)| self.shared.running_in(region)).unwrap_or_default();
            Box::pin(self.check_alarms(losses, places)).await?;
        }
    }

    /// Checks the health checks of these machines, and what any node says of others. Returns a
    /// machine that rightly reports lost audit records.
    async fn check_alarms(
        &self,
        losses: &Losses,
        places: Vec<usize>,
    ) -> Result<Option<usize>, WorldError> {
        let mut alarms: Vec<(usize, String, String)> = Vec::new();
        let nodes = self.shared.running().nodes.clone();
        for (place, node) in nodes {
            let lost = node.problems().into_iter().filter(|text| text.contains("has lost data"));
            alarms.extend(lost.map(|text| (place, "consensus".to_owned(), text)));
        }
        let mut reporting = None;
        for place in places {
            let Ok(overview) = self.machine(place)?.send(&GetOverview {}).await else { continue };
            let may_lack = losses.has_hit(self.home(place)) && losses.seen().may_lack_commits;
            for fault in overview.faults {
                if fault.name == "audit_loss" && may_lack {
                    reporting = Some(place);
                } else if ["audit_loss", "database_rows"].contains(&fault.name.as_str()) {
                    alarms.push((place, fault.name, fault.reason));
                }
            }
        }
        for (place, check, reason) in alarms {
            let machine = self.machine(place)?;
            let reason = machine.repeatable(&reason);
            let seen = format!("{} reports `{check}`: {reason}", machine.host);
            if losses.seen().alarms.insert((place, check)) {
                self.shared.trace.violated(&no_false_alarm::IS, elapsed(), seen);
            }
        }
        Ok(reporting)
    }

    /// Checks the region when operators have done all that `status` advises, and counts its recovery.
    pub(super) async fn check_recovery(
        &self,
        losses: &Losses,
        draws: &mut SmallRng,
    ) -> Result<(), WorldError> {
        let trace = &self.shared.trace;
        let lost = losses.seen().lost;
        let (region, _) = lost.ok_or_else(|| WorldError::prepared("nothing was lost"))?;
        if !losses.seen().are_all_running {
            // The step that has failed is a violation already.
            return Ok(());
        }
        let everywhere = (0..self.machines.len()).collect();
        if let Some(place) = Box::pin(self.check_alarms(losses, everywhere)).await? {
            let machine = self.machine(place)?;
            let done = machine.send(&AcknowledgeLostRecords { reason: None }).await;
            machine.note(trace, "lost records acknowledged", &done);
        }
        Box::pin(self.check_ended_tokens(losses, region)).await;
        Box::pin(self.check_evidence(losses)).await?;
        let earlier = losses.seen().backup.clone();
        let next = Box::pin(self.make_backup(region, earlier.as_ref(), draws)).await?;
        let lack = if !self.is_served_at_home(region) {
            "does not serve its users"
        } else if next.is_none() {
            "cannot make a backup for its earlier shares"
        } else if let Some(lack) = Box::pin(self.replace_shares(losses, region, draws)).await? {
            lack
        } else {
            let [_, completed] = losses.loss.names();
            trace.count(completed);
            return Ok(());
        };
        let seen = format!("after its recovery, {} {lack}", name(region));
        trace.violated(&recovered::IS, elapsed(), seen);
        Ok(())
    }

    /// Makes new shares after a recovery from a backup, as the health check `backup` advises. That
    /// is only a warning, so `status` does not name it as its step. Returns what the region does
    /// wrong.
    async fn replace_shares(
        &self,
        losses: &Losses,
        region: usize,
        draws: &mut SmallRng,
    ) -> Result<Option<&'static str>, WorldError> {
        let has_used_shares = losses.seen().has_used_shares;
        if has_used_shares {
            if !Box::pin(self.wait_for_shares_warning(region, true)).await? {
                return Ok(Some("does not ask for new shares"));
            }
            if Box::pin(self.make_backup(region, None, draws)).await?.is_none() {
                return Ok(Some("cannot make a backup with new shares"));
            }
            self.shared.trace.count("I-L1: shares replaced");
        }
        let is_content = Box::pin(self.wait_for_shares_warning(region, false)).await?;
        Ok((!is_content).then_some("warns of shares that no recovery has used"))
    }

    /// Waits until all machines of a region ask for new shares, or none does. Returns whether that is in time.
    async fn wait_for_shares_warning(
        &self,
        region: usize,
        is_expected: bool,
    ) -> Result<bool, WorldError> {
        let deadline = elapsed() + WARNED_WITHIN;
        for place in self.machines_of(region) {
            loop {
                let overview = self.machine(place)?.send(&GetOverview {}).await;
                let is_shown = overview.ok().map(|overview| {
                    let mut faults = overview.faults.iter();
                    faults.any(|fault| fault.name == "backup" && fault.reason.contains("--shares"))
                });
                if is_shown == Some(is_expected) {
                    break;
                }
                if elapsed() > deadline {
                    return Ok(false);
                }
                sleep(WARNING_EVERY).await;
            }
        }
        Ok(true)
    }

    /// Introspects each token that the recovery must have ended, in every region that may judge it.
    async fn check_ended_tokens(&self, losses: &Losses, home: usize) {
        let trace = &self.shared.trace;
        let ended = losses.seen().ended.clone();
        for region in 0..self.shared.regions {
            let shared = Arc::clone(&self.shared);
            let gateway = Gateway { region, shared, seed: 0, until: self.until };
            let mut active = Vec::new();
            for token in &ended {
                match Box::pin(gateway.ask(*token)).await {
                    Some(true) => active.push(*token),
                    Some(false) if region == home => trace.count("I-L5: earlier token refused"),
                    Some(false) | None => {}
                }
            }
            if !active.is_empty() {
                let seen = format!(
                    "{} accepts the tokens {active:?}, which {} issued before its recovery",
                    name(region),
                    name(home)
                );
                trace.violated(&tokens_end::IS, elapsed(), seen);
            }
        }
    }

    /// Checks that each region has the keys that any region had before the loss, and a key for each log in the
    /// ledger.
    async fn check_evidence(&self, losses: &Losses) -> Result<(), WorldError> {
        let trace = &self.shared.trace;
        let ledger = self.shared.running().nodes.values().next().map(|node| node.ledger());
        let ledger = ledger.ok_or_else(|| WorldError::prepared("no node runs"))?;
        let cluster =
            ledger.id().ok_or_else(|| WorldError::prepared("a node has no ledger"))?.cluster;
        let logs: Vec<String> =
            ledger.logs().map(|(name, _)| format!("{:016x}", name.log)).collect();
        let earlier = losses.seen().histories.clone();
        let earlier: BTreeSet<(String, String)> =
            earlier.iter().flat_map(|history| log_keys(history, &cluster)).collect();
        for (region, history) in self.read_key_histories().await?.iter().enumerate() {
            let present = log_keys(history, &cluster);
            let unknown = logs.iter().filter(|log| present.iter().all(|(known, _)| known != *log));
            let lacking: BTreeSet<&String> =
                earlier.difference(&present).map(|(log, _)| log).chain(unknown).collect();
            if !lacking.is_empty() {
                let seen = format!("{} lacks keys of the audit logs {lacking:?}", name(region));
                trace.violated(&evidence_kept::IS, elapsed(), seen);
            } else if !earlier.is_empty() {
                trace.count("I-L8: keys kept");
            }
        }
        Ok(())
    }

    /// Reads the keys of audit logs in each region's database. It reads a dump, which no fault affects.
    async fn read_key_histories(&self) -> Result<Vec<KeyHistory>, WorldError> {
        let mut histories = Vec::new();
        for machine in self.machines.iter().take(self.shared.regions) {
            let store = machine.database.dump().open(LogId(0), &Arc::default());
            let key = row_key(&machine.keys.secrets()).map_err(WorldError::prepared)?;
            histories.push(key_history::read(&store, &key).await.map_err(WorldError::prepared)?);
        }
        Ok(histories)
    }
}

/// Returns each log of a history with each of its verifier keys, revoked or not.
fn log_keys(history: &KeyHistory, cluster: &ClusterId) -> BTreeSet<(String, String)> {
    let list = history.key_list(cluster, &[]);
    let rows = list.keys.into_iter().chain(list.revoked);
    rows.filter_map(|row| Some((row.log?, row.key))).collect()
}
