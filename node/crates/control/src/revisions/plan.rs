//! Compares a source with the revision in force, and checks that this machine can serve it.
//!
//! These are two steps, because the source names files and servers. The comparison uses only the
//! source itself, and is in [`comparison`](super::comparison). The check opens those files, and sends their
//! content to those servers, so it is recorded first. Both need the role that may apply the source.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_admin_api::{
    AdminError, RecordedAction,
    model::{LostRevisions, Plan, RevisionList, SecretUses, Source},
};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_ledger::{CutRow, KeyPurpose, Ledger, PolicyVersion};
use exequatur_membership::LoadedConfig;
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::{
    change::{ActiveBlocks, AffectedData, AlgorithmChange, Difference, IrreversibleChange},
    client::{ClientAuth, ClientId},
    config::{CompiledConfig, ConfigPart, StandInCopy, with_limits_table},
    revision::{
        Credentials, Fingerprint, History, RevisionContent, RevisionHeader, secret_fingerprint,
        without_queries,
    },
};
use exequatur_verify::jose::Algorithm;

use super::{
    Revisions,
    comparison::{
        Change, Comparison, KeyFacts, MachineFacts, PlanBasis, PlanFacts, needs_former_providers,
    },
    files::with_peer_port,
    queue::unless,
    rollback::KeptParts,
};

/// A plan, with what a check and an apply need of it.
pub(super) struct ComparedPlan {
    pub(super) plan: Plan,
    /// The content of the next revision, with its digest.
    pub(super) content: RevisionContent,
    pub(super) digest: Fingerprint,
    /// That content with the machine settings of this node.
    pub(super) configured: LoadedConfig,
    /// The revision in force, if this machine can compile it.
    pub(super) in_force: Option<Arc<LoadedConfig>>,
    /// The header of that revision, if it is genuine.
    pub(super) parent: Option<Fingerprint>,
    /// The earlier revision that is the source.
    pub(super) rollback_to: Option<u64>,
    /// The credentials that go.
    pub(super) removed: Vec<Fingerprint>,
    /// If it withdraws nothing from stand-ins: the revision that this is known of, and the minimum revision.
    pub(super) last_withdrawal: Option<(u64, u64)>,
    /// True if the source is this machine's own region file.
    pub(super) is_own_file: bool,
    /// The machine settings of that file, if they open the peer port.
    pub(super) with_port: Option<LoadedConfig>,
    /// The resources whose tokens get another algorithm.
    algorithm_changes: Vec<AlgorithmChange>,
}

impl ComparedPlan {
    /// Adds the order for another algorithm to the refusal of a check. The check fails until the first
    /// step of that order is done, and the operator then gets no plan.
    fn with_algorithm_order(&self, mut refusal: AdminError) -> AdminError {
        for change in &self.algorithm_changes {
            refusal.message.push_str("\nwarning: ");
            refusal.message.push_str(&change.warning());
        }
        refusal
    }
}

/// Returns the error for a request that the rules do not permit.
pub(super) fn refused(text: impl Into<String>) -> AdminError {
    AdminError::refused(text.into())
}

/// Returns the error for a request that the node cannot do now.
pub(super) fn failed(error: impl std::error::Error + 'static) -> AdminError {
    AdminError::local(with_causes(&error))
}

pub(super) fn unusable(fault: impl std::fmt::Display) -> AdminError {
    refused(format!("this machine cannot apply it: {fault}"))
}

impl Revisions {
    pub(super) async fn secret_uses(&mut self, client: &str) -> Result<SecretUses, AdminError> {
        // Each answer comes in a new note, which has the latest uses.
        let (_, silent) = self.check_everywhere(self.served.digest).await?;
        let silent_machines = silent.iter().map(|node| self.label(node)).collect();
        let found = self.served.prepared.policy().clients.get(&ClientId::new(client));
        let Some(ClientAuth::Secret { hashes, .. }) = found.map(|client| &client.auth) else {
            return Err(refused(format!(
                "the revision in force has no client `{client}` with a secret"
            )));
        };
        let uses = &self.parts.observations.secret_uses;
        uses.extend(self.machines.secret_uses());
        let uses = uses.all();
        let last_used = hashes.iter().map(|hash| uses.get(&secret_fingerprint(hash)).copied());
        Ok(SecretUses { last_used: last_used.collect(), silent_machines })
    }

    /// Returns the facts for a comparison with the revision in force, and that revision. The work does not
    /// depend on the caller.
    pub(super) async fn plan_basis(&mut self) -> Result<PlanBasis, AdminError> {
        let history = self.history().await?;
        let (content, is_in_force) = match history.revisions.last() {
            Some(latest) => match self.content(&history.revisions, latest.number).await {
                Ok(content) => (content, true),
                Err(_) => (self.served.content.clone(), false),
            },
            None => (self.served.content.clone(), false),
        };
        let copy = is_in_force && self.has_later_copy(&history.revisions);
        let copy = copy.then(|| self.with_own_settings(self.served.content.clone())).transpose()?;
        let facts = self.plan_facts(history, &self.served.prepared.configured().compiled);
        Ok(PlanBasis { content: self.with_own_settings(content)?, is_in_force, copy, facts })
    }

    /// Returns whether the database has lost revisions, of which this machine's copy may be one.
    fn has_later_copy(&self, history: &[RevisionHeader]) -> bool {
        self.is_behind_ledger
            && history.last().is_some_and(|header| header.content != self.served.digest)
    }

    pub(super) async fn plan(
        &mut self,
        action: &RecordedAction,
        source: Source,
    ) -> Result<Plan, AdminError> {
        let mut compared = unless(self.overtaken(), self.compare(source)).await??;
        self.record_check(action, compared.digest, &compared.configured.compiled).await?;
        let checked = Box::pin(self.check_here(&compared)).await;
        let warnings = checked.map_err(|refusal| compared.with_algorithm_order(refusal))?;
        compared.plan.warnings.extend(warnings);
        Ok(compared.plan)
    }

    /// Checks the content of an apply. The plan before it has usually recorded the details.
    pub(super) async fn check_for_apply(
        &mut self,
        action: &RecordedAction,
        compared: &ComparedPlan,
    ) -> Result<(), AdminError> {
        if !self.has_recorded_check(action.operator().name(), compared.digest) {
            self.record_check(action, compared.digest, &compared.configured.compiled).await?;
        }
        let checked = Box::pin(self.check_here(compared)).await;
        checked.map(drop).map_err(|refusal| compared.with_algorithm_order(refusal))
    }

    /// Returns whether the last check in the audit log is that of this operator and content.
    pub(super) fn has_recorded_check(&self, operator: &str, content: Fingerprint) -> bool {
        self.last_check.as_ref().is_some_and(|(name, last)| name == operator && *last == content)
    }

    /// Records that a content is about to be checked, with the files and servers that it adds.
    async fn record_check(
        &mut self,
        action: &RecordedAction,
        digest: Fingerprint,
        compiled: &CompiledConfig,
    ) -> Result<(), AdminError> {
        let added = &contacts(compiled) - &contacts(&self.served.prepared.configured().compiled);
        let lines = Vec::from_iter(added);
        action.describe(&format!("content {digest}"), &lines).await?;
        self.last_check = Some((action.operator().name().to_owned(), digest));
        Ok(())
    }

    /// Compiles a content with the machine settings of this node. This opens no file.
    pub(super) async fn compile(&self, content: RevisionContent) -> Result<LoadedConfig, String> {
        let started = Arc::clone(&self.started);
        self.run_blocking(move || started.with_revision(&content)).await
    }

    /// Returns the revision in force, unless this machine cannot even compile it.
    async fn in_force(&self, history: &[RevisionHeader]) -> Option<Arc<LoadedConfig>> {
        let header = history.last()?;
        if header.content == self.served.digest {
            return Some(Arc::clone(self.served.prepared.configured()));
        }
        let content = self.archive.content(header.content).await.ok()?;
        self.compile(content).await.ok().map(Arc::new)
    }

    /// Returns the revision for a rollback that names none. After a trial, the operator may mean its
    /// candidate, and not know that it was withdrawn.
    fn previous(&self, history: &[RevisionHeader]) -> Result<u64, AdminError> {
        let previous = History(history).previous();
        let trial = self.head.as_ref().and_then(|(_, head)| head.trial.as_ref());
        match (trial.and_then(|trial| trial.withdrawn.as_ref()), previous) {
            (Some(why), _) => Err(refused(format!(
                "nothing was changed: the candidate is already withdrawn ({why}). To go back to an \
                 earlier revision, name it: `exequatur config history` lists them"
            ))),
            (None, previous) => previous.ok_or_else(|| refused(
                "there is no earlier revision that was not withdrawn. To return to a later one, name \
                 it: `exequatur config history` lists them")),
        }
    }

    /// Returns what a rollback would not undo of a change from `old` to `new`.
    pub(super) fn irreversible(
        &self,
        old: &CompiledConfig,
        new: &CompiledConfig,
    ) -> Vec<IrreversibleChange> {
        self.plan_facts(RevisionList::default(), old).irreversible(old, new)
    }

    /// Gathers what a comparison with `old` needs of this node, its region's machines and the ledger.
    fn plan_facts(&self, history: RevisionList, old: &CompiledConfig) -> PlanFacts {
        let now = self.parts.seams.clock.now();
        let ledger = self.parts.ledger.ledger();
        let region = self.parts.ledger.own().region;
        let head = self.head.as_ref().map(|(_, head)| head);
        let parent = history.revisions.last().and(head).map(|head| head.revision);
        let states =
            std::iter::once(&self.state).chain(self.machines.running().map(|(_, state)| state));
        let set_limits: BTreeSet<bool> = states.map(|machine| machine.sets_limits).collect();
        let machines = self.machines.running().map(|(node, state)| {
            (
                node.clone(),
                MachineFacts { label: self.label(node), settings: state.settings.clone() },
            )
        });
        let stand_ins = ledger.regions().filter_map(|(number, _)| {
            let (stand_in, _) = old.federation.region(ledger.serving_stand_in(number)?)?;
            Some((old.federation.region(number)?.0.clone(), stand_in.clone()))
        });
        let keys = Algorithm::ALL.into_iter();
        let keys =
            keys.map(|algorithm| (algorithm.as_str().to_owned(), self.key_facts(algorithm, old)));
        let approvals = self.parts.installer.current_approvals();
        PlanFacts {
            now,
            revisions: history.revisions,
            gap: history.gap,
            parent,
            // A consent is not part of it, so a plan that was reviewed before the consent still applies.
            pointer: format!("{:?} {parent:?}", head.map(|head| (head.revision, &head.trial))),
            consent: self.open_consent(),
            has_trial: head.is_some_and(|head| head.running_trial().is_some()),
            has_fault: self.state.fault.is_some(),
            is_behind_ledger: self.is_behind_ledger,
            announced: self.announced().map(|own| (own.version, Fingerprint(own.digest.0))),
            minimum_revision: ledger.minimum_revision(region),
            sets_limits: set_limits.contains(&true),
            digests_differ: set_limits.len() > 1
                && with_limits_table(&self.served.content.region).is_some(),
            machines: machines.collect(),
            blocks: active_blocks(&ledger, region, now),
            stand_ins: stand_ins.collect(),
            has_quorum_without_region: self.parts.ledger.has_quorum_without(region),
            serving_regions: ledger.regions().filter(|(_, row)| row.serves()).count(),
            keys: keys.collect(),
            hosted: approvals.hosted.clone(),
            are_agreements_unread: approvals.is_unread,
            level: ledger.level(),
        }
    }

    fn key_facts(&self, algorithm: Algorithm, old: &CompiledConfig) -> KeyFacts {
        let purpose = KeyPurpose::for_tokens(Some(algorithm));
        let mut lacking = self.machines.without_key(purpose.as_str(), &self.state);
        if !self.parts.installer.key_purposes().contains(&purpose) {
            lacking.insert(&self.machines.own);
        }
        let ledger = self.parts.ledger.ledger();
        let is_in_use = old.settings.keys.of_resources.contains(&algorithm);
        let known = ledger.signers_known_from(self.parts.ledger.own().region, purpose, is_in_use);
        KeyFacts {
            lacking: lacking.into_iter().map(|node| self.label(node)).collect(),
            unknown_seconds: known.map(|known| known.since(ledger.time())),
        }
    }

    /// Returns the number of the last revision in a history that the machine's files have equalled.
    pub(super) async fn matched_in(&mut self, history: &[RevisionHeader]) -> Option<u64> {
        let header = self.archive.header(self.matched?).await.ok()?;
        history.contains(&header).then_some(header.number)
    }

    /// Compares a source with the revision in force. This opens no file that the source names, and calls
    /// no server.
    pub(super) async fn compare(&mut self, source: Source) -> Result<ComparedPlan, AdminError> {
        let history = self.history().await?;
        let revisions = &history.revisions;
        let is_unnamed_rollback = matches!(source, Source::Revision(None));
        let (mut content, rollback_to, is_own_file) = match source {
            Source::Files { content, path } => {
                let own = || self.source.path.canonicalize().ok();
                (content, None, path.is_some_and(|path| Some(path) == own()))
            }
            Source::Revision(number) => {
                let number = number.map_or_else(|| self.previous(revisions), Ok)?;
                (self.content(revisions, number).await?, Some(number), false)
            }
        };
        let in_force = self.in_force(revisions).await;
        // Without the revision in force, the machine's last copy is the best that is known of it.
        let old = Arc::clone(in_force.as_ref().unwrap_or(self.served.prepared.configured()));
        let copy = in_force.is_some() && self.has_later_copy(revisions);
        let copy = copy.then(|| Arc::clone(self.served.prepared.configured()));
        let matched = if is_own_file { self.matched_in(revisions).await } else { None };
        let facts = self.plan_facts(history, &old.compiled);
        facts.complete(&mut content);
        let mut configured = self.compile(content.clone()).await.map_err(unusable)?;
        let mut kept = KeptParts::default();
        if rollback_to.is_some() {
            kept = KeptParts::keep(&mut content, &configured.compiled, &old, copy.as_deref())
                .map_err(failed)?;
        }
        if !kept.is_empty() {
            configured = self.compile(content.clone()).await.map_err(unusable)?;
        }
        let periods = if needs_former_providers(&old, &configured) {
            Box::pin(self.provider_periods()).await?
        } else {
            Vec::new()
        };
        let Comparison { mut plan, digest, removed, last_withdrawal, algorithm_changes } = facts
            .compare(&Change {
                old: &old,
                is_old_in_force: in_force.is_some(),
                copy: copy.as_deref(),
                new: &configured,
                content: &content,
                periods: &periods,
                is_rollback: rollback_to.is_some(),
                matched,
            })?;
        // Success would let the operator believe that a mistake before that revision is undone.
        if let Some(tables) = kept.tables().filter(|_| is_unnamed_rollback && !plan.has_changes) {
            return Err(refused(format!(
                "nothing was changed: the last revision has changed only {tables}, which a rollback \
                 keeps. To go back further, name a revision: `exequatur config history` lists them"
            )));
        }
        kept.add_to(&mut plan);
        let with_port = is_own_file.then(|| with_peer_port(&self.started, &content)).flatten();
        plan.opens_peer_port =
            with_port.as_ref().and_then(|next| next.compiled.settings.listen.peer);
        if with_port.is_some() && self.parts.sealed.store.is_shared() {
            plan.warnings.push("other regions can connect at once, but a further machine of this region only after a restart of this node".to_owned());
        }
        plan.is_own_file = is_own_file;
        if rollback_to.is_none() && with_port.is_none() {
            facts.add_machine_differences(&mut plan, &self.started, &content.region);
        }
        let parent = facts.parent;
        if is_own_file && !plan.has_changes {
            self.matched = parent;
        }
        Ok(ComparedPlan {
            plan,
            content,
            digest,
            configured,
            in_force,
            parent,
            rollback_to,
            removed,
            last_withdrawal,
            is_own_file,
            with_port,
            algorithm_changes,
        })
    }
}

/// Returns what is blocked in a region at `now`.
pub(crate) fn active_blocks(ledger: &Ledger, region: RegionNumber, now: UnixTime) -> ActiveBlocks {
    let Some(owner) = ledger.revocations(region) else { return ActiveBlocks::default() };
    let is_blocked = |(_, row): &(&u32, &CutRow)| row.blocked_until > Some(now);
    let has_subjects = owner
        .subjects
        .iter()
        .chain(owner.accounts.iter())
        .any(|(_, row)| row.blocked_until > Some(now));
    ActiveBlocks {
        has_subjects,
        clients: owner.clients.iter().filter(is_blocked).map(|(number, _)| *number).collect(),
        borders: owner.rules.iter().filter(is_blocked).map(|(number, _)| *number).collect(),
    }
}

/// Returns the latest revision and the minimum revision, if `new` withdraws nothing of the former that a
/// stand-in serves.
///
/// # Errors
/// Says what it withdraws, or why that is unknown.
pub(super) fn last_withdrawal(
    announced: Option<PolicyVersion>,
    in_force: Option<(&RevisionHeader, &LoadedConfig)>,
    new: &LoadedConfig,
) -> Result<(u64, u64), String> {
    if new.compiled.policy.stand_ins.is_empty() {
        return Err("the region has no stand-in".to_owned());
    }
    let is_latest = |(header, old): &(&RevisionHeader, &LoadedConfig)| {
        announced.is_none_or(|own| {
            own.version < header.number
                || own.version == header.number && old.compiled.has_digest(&own.digest.0)
        })
    };
    if let Some((header, old)) = in_force.filter(is_latest) {
        return match StandInCopy::new(&old.content).withdrawn_by(&StandInCopy::new(&new.content)) {
            Some(key) => Err(format!("this may withdraw something with `{key}`")),
            None => Ok((header.number, header.minimum_revision())),
        };
    }
    // After a restore, the digest in the ledger vouches for files that equal the lost revision. It
    // does not cover the CA certificates of providers.
    let mut providers = new.compiled.settings.providers.values();
    let is_covered = providers.all(|provider| provider.ca_file.is_none());
    let equal = announced.filter(|own| is_covered && new.compiled.has_digest(&own.digest.0));
    equal
        .map(|own| (own.version, own.version))
        .ok_or_else(|| "the revision in force is lost, so this may withdraw something".to_owned())
}

/// Returns whether one of `configs` is the revision in force, as far as the ledger knows. It has a digest of
/// that revision, which can vouch for files that equal it.
pub(super) fn is_vouched_for(
    announced: Option<PolicyVersion>,
    configs: &[&CompiledConfig],
) -> bool {
    announced.is_none_or(|own| configs.iter().any(|config| config.has_digest(&own.digest.0)))
}

/// Returns the lost revisions that `new` undoes, if anything shows that. `lost` is the revision in force, which
/// `history` lacks, and `minimum` is the ledger's minimum revision.
pub(super) fn undone_lost(
    lost: PolicyVersion,
    minimum: Option<u64>,
    history: &[RevisionHeader],
    new: &CompiledConfig,
) -> Option<LostRevisions> {
    let values = Fingerprint(new.policy.values.digest());
    let equals = history.iter().rfind(|header| header.values == values).map(|header| header.number);
    // The first revision is a minimum without having withdrawn anything.
    let known = history.last().map_or(1, |header| header.number);
    let has_withdrawn = minimum.is_some_and(|minimum| minimum > known);
    let is_undone = if new.has_digest(&lost.digest.0) {
        // The digest does not cover `[roles]`, so the lost revision may have removed an operator.
        equals.is_some() && new.settings.roles.is_some()
    } else {
        equals.is_some() || has_withdrawn
    };
    is_undone.then_some(LostRevisions { equals, last: lost.version })
}

/// Returns the warning for a history with a gap.
pub(super) fn gap_warning(gap: &str) -> String {
    format!(
        "the history is not complete, so a credential that comes back may not be recognised: {gap}"
    )
}

/// Adds the revisions and the rollback that files with these `values` would undo. `matched` is the last
/// revision that the files are known to have equalled.
pub(super) fn add_undone(
    plan: &mut Plan,
    history: History<'_>,
    values: Fingerprint,
    matched: Option<u64>,
) {
    plan.overwrites = history.overwritten(values, matched);
    plan.undoes_rollback = history.undone_rollback(values, matched);
    if plan.undoes_rollback.is_none() {
        plan.warnings.extend(history.0.last().and_then(rollback_warning));
    }
}

/// Returns the entry for a change after which `stand_in`, which serves the users of `home` now, stops.
pub(super) fn ends_service(
    old: &CompiledConfig,
    new: &CompiledConfig,
    home: &RegionId,
    stand_in: &RegionId,
) -> Option<IrreversibleChange> {
    IrreversibleChange::end_of_stand_in(old, new, home, stand_in)
        .or_else(|| move_during_service(old, new, home, stand_in))
}

/// Returns the entry for a move of `home` or of `stand_in`, which serves its users now, to another
/// jurisdiction. No approval outlasts a move, and moving back does not restore it.
fn move_during_service(
    old: &CompiledConfig,
    new: &CompiledConfig,
    home: &RegionId,
    stand_in: &RegionId,
) -> Option<IrreversibleChange> {
    let named = &new.description.profile.jurisdiction;
    // The policy has the approved jurisdiction. A return to that one only withdraws a proposal.
    let is_move =
        *named != old.description.profile.jurisdiction && *named != new.policy.jurisdiction;
    let is_party = [home, stand_in].contains(&&new.policy.region);
    (is_move && is_party).then(|| IrreversibleChange {
        key: "region.jurisdiction".to_owned(),
        effect: format!(
            "{stand_in} stands in for {home} now, and this ends that once the other regions have approved \
             it: no region serves the users of {home} until it is back in service"
        ),
        advice: Some(format!("bring {home} back first: `exequatur status` names the next step")),
        data: AffectedData::Named,
        counts: Vec::new(),
    })
}

/// Returns a line for each file that a check opens, and for each server that it may call.
fn contacts(compiled: &CompiledConfig) -> BTreeSet<String> {
    let files = compiled.files.iter().filter(|file| file.part == ConfigPart::Revision);
    let files = files.map(|file| format!("opens {} {:?}", file.key, file.path));
    let providers = compiled.settings.providers.values().filter_map(|fetch| {
        let url = fetch.keys.url().filter(|_| fetch.needs_keys)?;
        let token =
            fetch.bearer_token_file.as_ref().map(|file| format!(" with the token in {file:?}"));
        Some(format!("calls {url:?}{}", token.unwrap_or_default()))
    });
    let proxy = compiled.settings.proxy.iter().map(|proxy| {
        let login = proxy
            .credentials_file
            .as_ref()
            .map(|file| format!(" with the credentials in {file:?}"));
        format!("calls the proxy {:?}{}", proxy.url, login.unwrap_or_default())
    });
    let user_apis =
        compiled.policy.providers.values().filter_map(|provider| provider.user_api.as_ref());
    let user_apis = user_apis.flat_map(|api| {
        let (file, receiver) = api.credential_use();
        [format!("calls {:?}", api.url), format!("calls {receiver:?} with the secret in {file:?}")]
    });
    files
        .chain(providers)
        .chain(user_apis)
        .chain(proxy)
        .map(|line| without_queries(&line))
        .collect()
}

/// Returns a warning if the revision in force is a rollback. Files that have changed since may still
/// have the mistake, and only their reviewer can tell.
fn rollback_warning(in_force: &RevisionHeader) -> Option<String> {
    let RevisionHeader { number, reason, changes, rollback_to, .. } = in_force;
    let reason = reason.as_ref().map(|text| format!(" ({text})")).unwrap_or_default();
    rollback_to.map(|_| {
        format!(
            "revision {number} is a rollback{reason}: check that the files no longer have the mistake. \
             Its changes: {}",
            changes.join(", ")
        )
    })
}

/// Adds the differences between two configurations to a plan. Returns the credentials that go.
pub(super) fn add_differences(
    plan: &mut Plan,
    old: Option<&CompiledConfig>,
    new: &CompiledConfig,
    history: History<'_>,
) -> Vec<Fingerprint> {
    plan.difference = Difference::between(old, new);
    for keys in [&mut plan.difference.changed, &mut plan.difference.defaults] {
        keys.retain(|change| ConfigPart::from_key(&change.key) == ConfigPart::Revision);
    }
    // The check reports files that cannot be read.
    plan.difference.unreadable.clear();
    let old = old.map(|old| &old.policy);
    let new = &new.policy;
    let clients = old.into_iter().flat_map(|old| old.clients.keys());
    let removed = clients.filter(|id| !new.clients.contains_key(*id));
    plan.removed_clients = removed.map(ToString::to_string).collect();
    let before = old.map(Credentials::new).unwrap_or_default();
    let after = Credentials::new(new);
    plan.restores = history.restored(&after.without(&before));
    before.without(&after).iter().map(|(fingerprint, _)| *fingerprint).collect()
}
