//! Puts a revision in force, tries a candidate, or withdraws one.
//!
//! 1. The request must permit all that the plan would do. Every running machine then builds the
//!    candidate. One that cannot stops the change.
//! 2. The header is signed and stored, and the audit log records every difference.
//! 3. The revision pointer is replaced, unless another operator was faster. This one write is the change.
//! 4. The machines load it, and the ledger learns its number. The stand-ins get their copy, and then the
//!    minimum revision rises. All of this goes on without this node.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{
    AdminError, Cause, RecordedAction,
    model::{ApplyOutcome, ApplyRequest, Plan},
};
use exequatur_audit::Event;
use exequatur_core::time::UnixTime;
use exequatur_membership::LoadedConfig;
use exequatur_platform::{entropy::draw, error_chain::with_causes, failpoint};
use exequatur_policy::{
    change::IrreversibleChange,
    guarantee::weakenings,
    region_policy::RegionPolicy,
    revision::{
        Fingerprint, RevisionHeader, RevisionPointer, Trial, changed_tables, describe_change,
    },
    rollout::{BUCKETS, StopLimits},
};
use exequatur_store::{Note as _, StoreError};
use tokio::time::{Instant, sleep};

use super::{
    Revisions,
    archive::encode,
    bundle::{HeadNote, pointer_note},
    machines::MachineState,
    plan::{ComparedPlan, refused},
    queue::{gave_way, unless},
    weakening::describe_weakenings,
};
use crate::sealed_store::{SealedError, with_deadline};

/// The operator of a region's first revision.
const FIRST_START: &str = "first start";
/// The time for which other machines are awaited in each step, and the database.
const MACHINES_MAX: Duration = Duration::from_secs(10);
/// The time for which the ledger is awaited.
const LEDGER_MAX: Duration = Duration::from_secs(5);
/// The interval at which the notes are read meanwhile.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);
/// The number of bits in the revision of the revision pointer's note that count the changes of a
/// trial or a consent. The higher ones are at least the number of the revision, so a machine with an older
/// one never writes its note back.
pub(super) const TRIAL_BITS: u32 = 20;
/// The maximum length of a reason in bytes.
const REASON_BYTES_MAX: usize = 256;

/// The refusal of a change whose plan is of an earlier revision pointer.
pub(super) const OUTRUN: &str =
    "nothing was changed: another operator has just changed the configuration. Plan again";

/// What an operator permits a revision to do. Each field is the flag of that name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    /// It may undo revisions from other files, or a rollback.
    pub overwrite: bool,
    /// It may bring back credentials that a revision has removed.
    pub restore_credentials: bool,
    /// It may make changes that cannot be undone.
    pub allow_irreversible: bool,
}

/// Returns the error of a step before the change.
fn unchanged(cause: impl std::fmt::Display) -> AdminError {
    AdminError::local(format!("nothing was changed: {cause}"))
}

/// Returns the refusal of changes that cannot be undone, if there are any. It ends with the flag that
/// permits them, after `command`.
fn without_consent(changes: &[IrreversibleChange], command: &str) -> Option<String> {
    let IrreversibleChange { key, effect, advice, .. } = changes.first()?;
    let advice =
        advice.as_ref().map(|advice| format!(" To avoid that, {advice}.")).unwrap_or_default();
    let others = match changes.len() - 1 {
        0 => String::new(),
        count => format!(" The plan lists {count} more."),
    };
    Some(format!(
        "this cannot be undone: {key}: {effect}.{advice}{others} To do it all the same, run \
         `exequatur {command} --allow-irreversible`"
    ))
}

/// Checks what a request permits against what its plan would do.
pub(super) fn check_request(request: &ApplyRequest, checked: &ComparedPlan) -> Result<(), String> {
    let Plan { id, irreversible, .. } = &checked.plan;
    if let Some(digits) =
        request.plan.as_ref().map(String::len).filter(|digits| *digits != id.len())
    {
        return Err(format!(
            "the id of the plan has {digits} digits, but must have all {}: plan again",
            id.len()
        ));
    }
    if request.plan.as_ref().is_some_and(|seen| seen != id) {
        return Err(
            "the files or the revision in force have changed since the plan: plan again".into()
        );
    }
    let ApplyRequest { overwrite, restore_credentials, allow_irreversible, .. } = *request;
    check_history(&checked.plan, Consent { overwrite, restore_credentials, allow_irreversible })?;
    let mut command =
        checked.rollback_to.map_or("apply".to_owned(), |to| format!("config rollback {to}"));
    if let Some((share, _)) = request.trial {
        check_trial(share, checked)?;
        // The same command without this option would put the candidate in force for all.
        command += &match share {
            0 => " --shadow".to_owned(),
            share => format!(" --share {}.{:02}%", share / 100, share % 100),
        };
    }
    without_consent(irreversible, &command).filter(|_| !allow_irreversible).map_or(Ok(()), Err)
}

/// Checks that a plan undoes no revision and restores no credential without consent.
fn check_history(plan: &Plan, consent: Consent) -> Result<(), String> {
    let Plan { restores, overwrites, undoes_rollback, undoes_lost, .. } = plan;
    if let (Some(lost), false) = (undoes_lost, consent.restore_credentials) {
        return Err(format!(
            "{lost}: use the newest files, or check these and add {}",
            plan.consent_flags().join(" ")
        ));
    }
    if let (Some(rollback), false) = (undoes_rollback, consent.overwrite) {
        return Err(format!(
            "these files would undo the rollback of revision {rollback}, which has withdrawn them: \
             repair them. If the rollback was a mistake, add --overwrite"
        ));
    }
    if let (Some(last), false) = (overwrites.last(), consent.overwrite) {
        return Err(format!(
            "revision {last} was made from other files after these last matched, and they would undo \
             it: update them with `exequatur config export revision`, or add --overwrite if you \
             mean to go back"
        ));
    }
    if let (Some((credential, number)), false) = (restores.first(), consent.restore_credentials) {
        return Err(format!(
            "this restores {credential} that revision {number} removed: use a new one, or add \
             --restore-credentials"
        ));
    }
    Ok(())
}

/// Checks all that needs consent in the plan of a `command` that tries no candidate.
pub(super) fn check_consent(plan: &Plan, consent: Consent, command: &str) -> Result<(), String> {
    check_history(plan, consent)?;
    without_consent(&plan.irreversible, command)
        .filter(|_| !consent.allow_irreversible)
        .map_or(Ok(()), Err)
}

/// Returns the header of a revision, without what relates it to earlier ones.
pub(super) fn new_header(
    policy: &RegionPolicy,
    content: Fingerprint,
    number: u64,
    operator: &str,
    at: UnixTime,
) -> RevisionHeader {
    RevisionHeader {
        region: policy.region.to_string(),
        number,
        parent: None,
        content,
        values: Fingerprint(policy.values.digest()),
        at,
        operator: operator.to_owned(),
        reason: None,
        rollback_to: None,
        changes: Vec::new(),
        removed: Vec::new(),
        tried: None,
        last_withdrawal: None,
    }
}

fn check_trial(share: u16, checked: &ComparedPlan) -> Result<(), String> {
    let in_force = checked.in_force.as_ref().filter(|_| checked.plan.has_changes);
    let in_force = in_force
        .ok_or("there is nothing to try: the files must differ from a revision in force")?;
    let others = in_force
        .compiled
        .policy
        .values
        .unshareable_changes(&checked.configured.compiled.policy.values);
    match others.first() {
        _ if share > BUCKETS => Err("a share is at most 100 %".into()),
        Some(key) if share > 0 => Err(format!(
            "only `claim`, `condition` and `claims` of a resource can apply to a share, but `{key}` \
             changes too: apply that first, by itself"
        )),
        Some(_) | None => Ok(()),
    }
}

fn check_reason(reason: Option<&str>) -> Result<(), AdminError> {
    if reason
        .is_some_and(|reason| reason.len() > REASON_BYTES_MAX || reason.contains(char::is_control))
    {
        return Err(refused(format!("a reason is one line of at most {REASON_BYTES_MAX} bytes")));
    }
    Ok(())
}

impl Revisions {
    /// Makes the machine's files the first revision of a new region.
    pub(super) async fn make_first_revision(&mut self) -> Result<(), String> {
        let started = Arc::clone(&self.started);
        // The machine's copy shows that the region is not new, but has lost its revisions.
        let changes =
            self.irreversible(&self.served.prepared.configured().compiled, &started.compiled);
        if let Some(refusal) =
            without_consent(&changes, "apply").filter(|_| self.archive.has_seen_a_revision())
        {
            return Err(format!(
                "the database has no revision, and the files differ from this machine's copy of the \
                 last one: {refusal}"
            ));
        }
        let roles = &self.served.prepared.configured().compiled.settings.roles;
        if roles.is_some() && *roles != started.compiled.settings.roles {
            return Err("the database has no revision, and the files have other roles than this \
                 machine's copy of the last one: correct `[roles]`, and run `exequatur apply` on this machine"
                .to_owned());
        }
        let content = encode(&started.content).1;
        let weakened = weakenings(&self.served.prepared.configured().compiled, &started.compiled);
        // Without a copy, both sides are the files, perhaps with different federation documents.
        if let Some(first) = weakened.first().filter(|_| self.served.digest != content) {
            return Err(format!(
                "the database has no revision, and the files weaken a guarantee of this machine's copy of \
                 the last one: {first}. Correct the files, and run `exequatur apply` on this machine"
            ));
        }
        let now = self.parts.seams.clock.now();
        let header = new_header(&started.compiled.policy, content, 1, FIRST_START, now);
        let made = async {
            self.archive.keep_content(&started.content).await?;
            let revision = self.archive.keep_header(header).await?;
            // Another machine may be faster. Its revision then counts.
            Ok::<_, SealedError>(self.replace_pointer(0, &RevisionPointer::new(1, revision)).await?)
        };
        made.await
            .map(drop)
            .map_err(|error| format!("cannot save the first revision: {}", with_causes(&error)))
    }

    /// Replaces the revision pointer whose note has the revision `before`. Returns the revision of
    /// the new note, or `None` if there is another revision pointer by now.
    pub(super) async fn replace_pointer(
        &self,
        before: u64,
        head: &RevisionPointer,
    ) -> Result<Option<u64>, StoreError> {
        let note = pointer_note(before, head);
        let cell = HeadNote::of_region(&*self.parts.sealed.store);
        let is_saved = with_deadline(MACHINES_MAX, cell.replace(before, &note)).await?;
        Ok(is_saved.then_some(note.revision))
    }

    /// Opens the peer port of these machine settings, and goes on with them.
    async fn open_peer_port(&mut self, configured: &LoadedConfig) -> Result<(), AdminError> {
        self.parts.installer.open_peer_port(configured).await.map_err(refused)?;
        tracing::info!("this node accepts connections from other nodes now");
        self.started = Arc::new(configured.clone());
        self.saved = None;
        self.state.settings = None;
        self.watch.forget_files();
        Ok(())
    }

    pub(super) async fn apply(
        &mut self,
        action: &RecordedAction,
        request: ApplyRequest,
    ) -> Result<ApplyOutcome, AdminError> {
        check_reason(request.reason.as_deref())?;
        let checked =
            unless(self.overtaken(), Box::pin(self.compare(request.source.clone()))).await??;
        // INVARIANT: this is the revision pointer of the plan. The checks follow later ones, and
        // the commit fails then.
        let (before, head) = self.head.clone().unzip();
        // The author's role is checked before the check below opens files and calls servers.
        self.check_author(action.operator(), &checked)?;
        check_request(&request, &checked).map_err(refused)?;
        Box::pin(self.check_for_apply(action, &checked)).await?;
        if let Some(configured) = &checked.with_port {
            self.open_peer_port(configured).await?;
        }
        if !checked.plan.has_changes {
            if self.head.as_ref().map(|(note, _)| *note) != before {
                return Err(refused(OUTRUN));
            }
            let withdrawn = self.withdraw(action, request.reason).await?;
            return Ok(match withdrawn {
                Some(outcome) => outcome,
                None => {
                    let number = head.map_or(0, |head| head.number);
                    self.confirm(before.unwrap_or_default(), number, &[]).await
                }
            });
        }
        let ComparedPlan {
            plan, parent, rollback_to, removed, is_own_file, last_withdrawal, ..
        } = checked;
        let candidate = Arc::clone(&self.checked);
        let number = self.number_after(head.as_ref().map_or(0, |head| head.number));
        // The ledger may have shown during the check that a lost revision has used the consent.
        if plan.weakening_consent.as_ref().is_some_and(|consent| consent.revision != number) {
            return Err(refused(OUTRUN));
        }
        // The other machines read the content from the database in order to check it.
        self.archive.keep_content(&candidate.content).await.map_err(unchanged)?;
        let (warnings, silent) = self.check_everywhere(candidate.digest).await?;
        let now = self.parts.seams.clock.now();
        let policy = candidate.prepared.policy();
        let header = RevisionHeader {
            parent,
            reason: request.reason.clone(),
            rollback_to,
            changes: changed_tables(&plan.difference),
            removed,
            tried: head.as_ref().and_then(|head| head.trial.as_ref()).map(|trial| trial.candidate),
            last_withdrawal: last_withdrawal
                .filter(|(before, _)| before + 1 == number)
                .map(|(_, last)| last),
            ..new_header(policy, candidate.digest, number, action.operator().name(), now)
        };
        let tried = self.loaded.as_ref().filter(|loaded| {
            loaded.candidate.as_ref().is_some_and(|candidate| candidate.values == header.values)
        });
        let tried = tried
            .and_then(|loaded| loaded.head.running_trial())
            .filter(|_| request.trial.is_some());
        let digest = match tried {
            // Only the share changes, so the log has the differences already.
            Some(trial) => trial.candidate,
            None => {
                let digest = self.archive.keep_header(header).await.map_err(unchanged)?;
                let kind = if request.trial.is_some() {
                    "candidate".to_owned()
                } else {
                    format!("revision {number}")
                };
                let values = &candidate.prepared.policy().values;
                let mut lines = describe_weakenings(&plan);
                lines.extend(describe_change(
                    &plan.difference,
                    &plan.irreversible,
                    values,
                    &candidate.content.files,
                ));
                action.describe(&format!("{kind} {digest}"), &lines).await?;
                digest
            }
        };
        let (next, target) = match (request.trial, head) {
            (Some((share, limits)), Some(head)) => {
                let trial = Some(Trial { candidate: digest, share, limits, withdrawn: None });
                let target = format!("candidate {digest} for {}.{:02} %", share / 100, share % 100);
                (RevisionPointer { trial, ..head }, target)
            }
            _ => (RevisionPointer::new(number, digest), format!("revision {number} {digest}")),
        };
        let note = self.commit(action, target, before.unwrap_or_default(), &next).await?;
        if is_own_file && next.trial.is_none() {
            self.matched = Some(digest);
        }
        let equals = rollback_to.filter(|_| {
            plan.kept_periods.is_empty() && !plan.keeps_roles && !plan.keeps_guarantees
        });
        Ok(ApplyOutcome { equals, warnings, ..self.confirm(note, next.number, &silent).await })
    }

    /// Lets the other machines build a content. Returns their warnings, and the machines that were
    /// silent.
    pub(super) async fn check_everywhere(
        &mut self,
        content: Fingerprint,
    ) -> Result<(Vec<String>, Vec<String>), AdminError> {
        // The number is random, so that an answer to an earlier request is not taken for this one.
        let number =
            u64::from_be_bytes(draw(self.parts.seams.entropy.as_ref()).map_err(unchanged)?);
        self.state.asks = Some((number, content));
        let has_answered =
            |_: &String, machine: &MachineState| machine.answers.contains_key(&number);
        self.wait_for_machines(has_answered, Self::is_overtaken).await;
        self.state.asks = None;
        if self.is_overtaken() {
            return Err(gave_way());
        }
        let mut warnings = Vec::new();
        let mut silent = Vec::new();
        for (node, machine) in self.machines.running() {
            let label = self.label(node);
            match machine.answers.get(&number) {
                Some(Ok(found)) => {
                    warnings.extend(found.iter().map(|warning| format!("{label}: {warning}")));
                }
                Some(Err(fault)) => {
                    return Err(refused(format!(
                        "nothing was changed: {label} cannot apply it: {fault}"
                    )));
                }
                None => silent.push(node.clone()),
            }
        }
        Ok((warnings, silent))
    }

    /// Reads the notes until all other machines that run have done something, the time is over, or the
    /// task `gives_way`.
    async fn wait_for_machines(
        &mut self,
        has_done: impl Fn(&String, &MachineState) -> bool,
        gives_way: fn(&Self) -> bool,
    ) {
        let began = Instant::now();
        loop {
            let is_read = Box::pin(self.poll()).await.is_ok();
            let are_done = self.machines.running().all(|(node, machine)| has_done(node, machine));
            if is_read && are_done || began.elapsed() >= MACHINES_MAX || gives_way(self) {
                return;
            }
            sleep(WAIT_INTERVAL).await;
        }
    }

    /// Replaces the revision pointer for an operator. Returns the revision of its note.
    async fn commit(
        &self,
        action: &RecordedAction,
        target: String,
        before: u64,
        head: &RevisionPointer,
    ) -> Result<u64, AdminError> {
        // The records of the differences name a revision, but neither a share nor a withdrawal.
        if let Some(Trial { limits, withdrawn, .. }) = &head.trial {
            let StopLimits { refusals, errors, delay_us } = limits;
            let detail = withdrawn.clone().unwrap_or_else(|| {
                format!(
                    "limits: {refusals} refusals and {errors} errors in {BUCKETS} subjects, and a \
                     delay of {delay_us} microseconds"
                )
            });
            action.describe(&target, &[detail]).await?;
        }
        action.set_target(target);
        failpoint!("apply-recorded");
        let replaced = self.replace_pointer(before, head).await;
        failpoint!("apply-committed");
        match replaced {
            Ok(Some(note)) => Ok(note),
            Ok(None) => Err(refused(OUTRUN)),
            // The database may have committed the write although its answer is lost.
            Err(error) => Err(AdminError::new(
                Cause::Deadline,
                format_args!(
                    "the change may or may not be in force, because {error}: `exequatur status` shows \
                     the revision in force"
                ),
            )),
        }
    }

    /// Waits until the machines have loaded the pointer to a `revision`, and the ledger knows of it. It does
    /// not wait again for those that were `silent`.
    async fn confirm(&mut self, note: u64, revision: u64, silent: &[String]) -> ApplyOutcome {
        let has_loaded =
            |node: &String, machine: &MachineState| machine.head >= note || silent.contains(node);
        // The change goes on by itself, so even a rollback stops waiting for the next one.
        self.wait_for_machines(has_loaded, |task| task.requests.has_rollback()).await;
        let mut outcome = ApplyOutcome { revision, ..ApplyOutcome::default() };
        let all = std::iter::once((&self.machines.own, &self.state)).chain(self.machines.running());
        for (node, machine) in all {
            outcome.machines += 1;
            let label = self.label(node);
            match &machine.fault {
                _ if machine.head < note => outcome.pending.push(format!(
                    "{label} has not confirmed it. If it runs, it loads it as soon as it can read the database"
                )),
                Some(fault) => outcome.pending.push(format!("{label} refuses clients: {fault}")),
                None => outcome.confirmed += 1,
            }
        }
        let began = Instant::now();
        let is_awaited = || self.announced().is_none_or(|own| own.version < revision);
        while is_awaited() && began.elapsed() < LEDGER_MAX && !self.requests.has_rollback() {
            sleep(WAIT_INTERVAL).await;
        }
        if is_awaited() {
            let text = "the ledger does not know of it yet, so a stand-in may still serve an earlier copy. The node keeps trying";
            outcome.pending.push(text.to_owned());
        }
        outcome
    }

    /// Returns the revision pointer without its running trial, and the revision of the note that it
    /// replaces.
    fn withdrawn_pointer(&self, why: String) -> Option<(u64, RevisionPointer, Fingerprint)> {
        let (before, head) = self.head.as_ref()?;
        let trial = Trial { withdrawn: Some(why), ..head.running_trial()?.clone() };
        Some((
            *before,
            RevisionPointer { trial: Some(trial.clone()), ..head.clone() },
            trial.candidate,
        ))
    }

    /// Withdraws the candidate that is being tried. Returns `None` if there is none.
    pub(super) async fn withdraw(
        &mut self,
        action: &RecordedAction,
        reason: Option<String>,
    ) -> Result<Option<ApplyOutcome>, AdminError> {
        check_reason(reason.as_deref())?;
        let why = reason.unwrap_or_else(|| format!("{} withdrew it", action.operator().name()));
        let Some((before, head, candidate)) = self.withdrawn_pointer(why) else { return Ok(None) };
        let note = self
            .commit(action, format!("withdrawal of candidate {candidate}"), before, &head)
            .await?;
        Ok(Some(self.confirm(note, head.number, &[]).await))
    }

    /// Withdraws the candidate if it exceeds a limit on this machine.
    pub(super) async fn withdraw_if_exceeded(&mut self) {
        let note = self.head.as_ref().map(|(note, _)| *note);
        let current = self.loaded.as_ref().filter(|loaded| Some(loaded.note) == note);
        let trial = current.and_then(|loaded| loaded.trial.as_ref());
        let Some(why) = trial.and_then(|(_, trial)| trial.exceeded_limit()) else { return };
        // The numbers are not the region's: `exequatur_policy::rollout` says why.
        let why = match self.machines.running().next() {
            Some(_) => format!("{why}, on {}", self.label(&self.machines.own)),
            None => why,
        };
        let Some((before, head, candidate)) = self.withdrawn_pointer(why.clone()) else { return };
        // After a failure, the next round tries again.
        if let Ok(Some(_)) = self.replace_pointer(before, &head).await {
            tracing::warn!(why, "withdrew the candidate");
            let _ = self.poll().await;
            if let Err(error) =
                self.record(Event::RulesWithdrawn { version: candidate.to_string(), why }).await
            {
                tracing::error!(error, "cannot record that the candidate was withdrawn");
            }
        }
    }
}
