//! Compares a source with the revision in force and checks it, and answers operators' other questions.

use std::{sync::Arc, time::Duration};

use exequatur_cluster::consensus::control::ControlError;
use exequatur_membership::LoadedConfig;
use exequatur_operator::{
    ManageRequest,
    manage::{Plan, RevisionList, SecretUses, ShownRevision, Source},
};
use exequatur_platform::{clock::within, error_chain::with_causes};
use exequatur_policy::{
    agreement::Terms,
    change::Summary,
    client::{ClientAuth, ClientId},
    config::{ConfigPart, with_machine_settings},
    region_policy::RegionPolicy,
    revision::{
        Credentials, Fingerprint, History, RevisionContent, RevisionHeader, secret_fingerprint,
    },
};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{
    Candidate, Revisions,
    files::{machine_changes_in, with_peer_port},
};
use crate::node::check_files;

/// The time that a check waits for the keys of providers.
const PROVIDERS_MAX: Duration = Duration::from_secs(2);
/// The number of hexadecimal digits in the id of a plan.
const ID_DIGITS: usize = 16;

/// A plan, with what an apply needs of it.
pub(super) struct CheckedPlan {
    pub(super) plan: Plan,
    pub(super) candidate: Arc<Candidate>,
    /// The policy of the revision in force, if this machine can compile it.
    pub(super) in_force: Option<Arc<RegionPolicy>>,
    /// The header of that revision, if it is genuine.
    pub(super) parent: Option<Fingerprint>,
    /// The earlier revision that is the source.
    pub(super) rollback_to: Option<u64>,
    /// The credentials that go.
    pub(super) removed: Vec<Fingerprint>,
    /// True if the source is this machine's own region file.
    pub(super) is_own_file: bool,
    /// The machine settings of that file, if they open the peer port.
    pub(super) with_port: Option<LoadedConfig>,
}

/// Returns the error for a request that the rules do not permit.
pub(super) fn refused(text: impl Into<String>) -> ControlError {
    ControlError::Configuration(text.into())
}

/// Returns the error for a request that the node cannot do now.
pub(super) fn failed(error: impl std::error::Error + 'static) -> ControlError {
    ControlError::Local(with_causes(&error))
}

impl Revisions {
    /// Answers an operator's request.
    pub(super) async fn answer(
        &mut self,
        operator: &str,
        request: ManageRequest,
    ) -> Result<Value, ControlError> {
        self.poll().await.map_err(|error| {
            ControlError::Local(format!(
                "nothing was done, because the database cannot be read: {error}"
            ))
        })?;
        Ok(match request {
            ManageRequest::Apply(request) => json!(Box::pin(self.apply(operator, *request)).await?),
            ManageRequest::History => json!(self.history().await?),
            ManageRequest::Plan(source) => json!(self.plan(source).await?.plan),
            ManageRequest::SecretUses(client) => json!(self.secret_uses(&client).await?),
            ManageRequest::Show(number) => json!(self.show(number).await?),
            ManageRequest::Withdraw(reason) => json!(self.withdraw(operator, reason).await?),
            ManageRequest::Agreements
            | ManageRequest::Blocks
            | ManageRequest::Decide(_)
            | ManageRequest::DrillCall(_)
            | ManageRequest::Federation
            | ManageRequest::Hold(_)
            | ManageRequest::Holds
            | ManageRequest::Invite(_)
            | ManageRequest::Overview
            | ManageRequest::Probe
            | ManageRequest::Removal(_)
            | ManageRequest::Request(..)
            | ManageRequest::Subject(_)
            | ManageRequest::WithdrawInvite(_) => {
                return Err(refused("the request is not about a revision"));
            }
        })
    }

    pub(super) async fn history(&mut self) -> Result<RevisionList, ControlError> {
        let head = self.head.as_ref().map(|(_, head)| head.revision);
        let (revisions, gap) = self.archive.history(head).await.map_err(failed)?;
        let gap = gap.or_else(|| {
            self.state.fault.clone().filter(|_| self.is_behind_ledger || revisions.is_empty())
        });
        Ok(RevisionList { revisions, gap })
    }

    /// Returns the content of a revision in a history.
    async fn content(
        &self,
        history: &[RevisionHeader],
        number: u64,
    ) -> Result<RevisionContent, ControlError> {
        let header = history.iter().find(|header| header.number == number).ok_or_else(|| {
            refused(format!("there is no revision {number}: `exequatur config history` lists them"))
        })?;
        if header.content == self.served.digest {
            return Ok(self.served.content.clone());
        }
        let content = self.archive.content(header.content).await;
        content.map_err(|error| {
            ControlError::Local(format!("revision {number} cannot be read: {error}"))
        })
    }

    async fn show(&mut self, number: Option<u64>) -> Result<ShownRevision, ControlError> {
        let history = self.history().await?;
        let revision = number.or(history.revisions.last().map(|header| header.number));
        let revision = revision.ok_or_else(|| refused(history.gap.unwrap_or_default()))?;
        let mut content = self.content(&history.revisions, revision).await?;
        content.region =
            with_machine_settings(&content.region, &self.started.content.region).map_err(failed)?;
        Ok(ShownRevision { revision, content })
    }

    async fn secret_uses(&mut self, client: &str) -> Result<SecretUses, ControlError> {
        // Each answer comes in a new note, which has the latest uses.
        let (_, silent_nodes) = self.check_everywhere(self.served.digest).await?;
        let found = self.served.prepared.own.policy.clients.get(&ClientId::new(client));
        let Some(ClientAuth::Secret { hashes, .. }) = found.map(|client| &client.auth) else {
            return Err(refused(format!(
                "the revision in force has no client `{client}` with a secret"
            )));
        };
        let uses = &self.parts.serving.state.secret_uses;
        uses.extend(self.machines.secret_uses());
        let uses = uses.all();
        let last_used = hashes.iter().map(|hash| uses.get(&secret_fingerprint(hash)).copied());
        Ok(SecretUses { last_used: last_used.collect(), silent_nodes })
    }

    /// Checks that this machine can serve a content. Returns warnings.
    pub(super) async fn check(&mut self, content: RevisionContent) -> Result<Vec<String>, String> {
        let candidate = self.prepare(content).await?;
        let configured = &candidate.prepared.configured;
        let mut warnings = Vec::new();
        for fault in check_files(configured, self.parts.serving.state.clock.now()).await {
            let named = configured
                .compiled
                .files
                .iter()
                .find(|file| file.path == fault.value && file.key == fault.key);
            if named.is_none_or(|file| file.part == ConfigPart::Revision) {
                return Err(fault.message);
            }
            warnings.push(format!("the node would not start again: {}", fault.message));
        }
        let providers = || candidate.prepared.served().map(|served| &served.keys);
        let new = providers().filter(|keys| keys.status().iter().any(|issuer| issuer.fetches == 0));
        let _ = within(PROVIDERS_MAX, join_all(new.map(|keys| keys.refresh_due()))).await;
        let unusable = providers().flat_map(|keys| keys.status()).filter(|issuer| !issuer.usable);
        warnings.extend(unusable.map(|issuer| issuer.to_string()));
        let before = &self.served.prepared.configured.compiled.settings.audit;
        warnings.extend(configured.compiled.settings.audit.shortened_periods(before));
        self.checked = candidate;
        Ok(warnings)
    }

    /// Returns the policy of the revision in force, unless this machine cannot even compile it.
    async fn policy_in_force(&self, history: &[RevisionHeader]) -> Option<Arc<RegionPolicy>> {
        let header = history.last()?;
        if header.content == self.served.digest {
            return Some(Arc::new(self.served.prepared.configured.compiled.policy.clone()));
        }
        let (content, started) =
            (self.archive.content(header.content).await.ok()?, Arc::clone(&self.started));
        let compiled = self.run_blocking(move || started.with_revision(&content)).await;
        Some(Arc::new(compiled.ok()?.compiled.policy))
    }

    /// Returns the revision for a rollback that names none. After a trial, the operator may mean its
    /// candidate, and not know that it was withdrawn.
    fn previous(&self, history: &[RevisionHeader]) -> Result<u64, ControlError> {
        let previous = history.iter().rev().nth(1).map(|header| header.number);
        let trial = self.head.as_ref().and_then(|(_, head)| head.trial.as_ref());
        match (trial.and_then(|trial| trial.withdrawn.as_ref()), previous) {
            (Some(why), _) => Err(refused(format!(
                "nothing was changed: the candidate is already withdrawn ({why}). To go back to an \
                 earlier revision, name it: `exequatur config history` lists them"
            ))),
            (None, previous) => previous.ok_or_else(|| refused("there is no earlier revision")),
        }
    }

    pub(super) async fn plan(&mut self, source: Source) -> Result<CheckedPlan, ControlError> {
        let RevisionList { revisions, gap } = self.history().await?;
        let latest = revisions.last();
        let (content, rollback_to, is_own_file) = match source {
            Source::Files { content, path } => {
                let own = || self.source.path.canonicalize().ok();
                (content, None, path.is_some_and(|path| Some(path) == own()))
            }
            Source::Revision(number) => {
                let number = number.map_or_else(|| self.previous(&revisions), Ok)?;
                (self.content(&revisions, number).await?, Some(number), false)
            }
        };
        let checked = self.check(content).await;
        let warnings =
            checked.map_err(|fault| refused(format!("this machine cannot apply it: {fault}")))?;
        let (candidate, in_force) =
            (Arc::clone(&self.checked), self.policy_in_force(&revisions).await);
        let values = Fingerprint(candidate.prepared.own.policy.values.digest());
        let has_changes = self.state.fault.is_some() || latest.is_none_or(|it| it.values != values);
        let (note, head) = self.head.clone().unzip();
        let parent = latest.and(head.as_ref()).map(|head| head.revision);
        let mut plan = Plan {
            proposes: Terms::proposed(
                &self.served.prepared.configured.compiled,
                &candidate.prepared.configured.compiled,
                self.parts.consensus.ledger().has_feature(exequatur_ledger::Feature::LoginsInTerms),
            ),
            id: Fingerprint::new(format!("{} {note:?} {parent:?}", candidate.digest).as_bytes())
                .to_string(),
            revision: latest.map(|header| header.number),
            has_changes,
            ends_trial: head.is_some_and(|head| head.running_trial().is_some()),
            warnings,
            ..Plan::default()
        };
        plan.id.truncate(ID_DIGITS);
        plan.warnings.extend(gap.map(|gap| format!("the history is not complete, so a credential that comes back may not be recognised: {gap}")));
        let with_port =
            is_own_file.then(|| with_peer_port(&self.started, &candidate.content)).flatten();
        plan.opens_peer_port = with_port.as_ref().and_then(|it| it.compiled.settings.listen.peer);
        if with_port.is_some() && self.parts.serving.store.is_shared() {
            plan.warnings.push("other regions can connect at once, but a further machine of this region only after a restart of this node".to_owned());
        }
        if is_own_file && with_port.is_none() {
            plan.needs_restart = machine_changes_in(&self.started, &candidate.content.region);
        }
        if is_own_file {
            self.matched = if has_changes { self.matched } else { parent };
        }
        if has_changes && rollback_to.is_none() {
            let matched = match self.matched.filter(|_| is_own_file) {
                Some(header) => {
                    self.archive.header(header).await.ok().filter(|it| revisions.contains(it))
                }
                None => None,
            };
            plan.overwrites = History(&revisions).overwritten(values, matched.map(|it| it.number));
        }
        let removed = compare(&mut plan, in_force.as_deref(), &candidate, History(&revisions));
        Ok(CheckedPlan {
            plan,
            candidate,
            in_force,
            parent,
            rollback_to,
            removed,
            is_own_file,
            with_port,
        })
    }
}

/// Adds the differences between two policies to a plan. Returns the credentials that go.
fn compare(
    plan: &mut Plan,
    old: Option<&RegionPolicy>,
    candidate: &Candidate,
    history: History<'_>,
) -> Vec<Fingerprint> {
    let new = &candidate.prepared.configured.compiled.policy;
    plan.difference = old.map(Summary::new).unwrap_or_default().difference(&Summary::new(new));
    plan.difference.changed.retain(|it| ConfigPart::from_key(&it.key) == ConfigPart::Revision);
    // The check has reported files that cannot be read.
    plan.difference.unreadable.clear();
    let clients = old.into_iter().flat_map(|old| old.clients.keys());
    let removed = clients.filter(|id| !new.clients.contains_key(*id));
    plan.removed_clients = removed.map(ToString::to_string).collect();
    let (before, after) = (old.map(Credentials::new).unwrap_or_default(), Credentials::new(new));
    plan.restores = history.restored(&after.without(&before));
    before.without(&after).iter().map(|(fingerprint, _)| *fingerprint).collect()
}
