//! Answers operators' requests about the region's configuration and the state of the federation.

use std::sync::Arc;

use exequatur_cluster::consensus::control::{ActionFuture, ControlError};
use exequatur_core::time::UnixTime;
use exequatur_ledger::{CutRow, Ledger};
use exequatur_operator::{
    ManageRequest, Manager,
    manage::{ApplyOutcome, Block, Blocks, HoldChange, Overview, Plan, Probe},
};
use exequatur_policy::{
    change::{AffectedData, Count},
    client::ClientId,
    operator::{Operator, Permission},
    region_policy::RegionPolicy,
    revision::{Provider, ProviderHistory, ProviderPeriod},
};
use exequatur_verify::jose::base64url;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{
    AgreementKeeper,
    background_tasks::TaskParts,
    inventory::{borders, signing_keys},
    overview::FederationWatch,
    retention::control_error,
    revisions::RevisionsHandle,
    subjects::SubjectService,
};

/// Answers what needs no database itself, and passes the rest to the task that follows revisions.
pub(super) struct NodeManager {
    pub(super) serving: TaskParts,
    pub(super) federation: Arc<FederationWatch>,
    pub(super) agreements: Arc<AgreementKeeper>,
    pub(super) subjects: Arc<SubjectService>,
    pub(super) revisions: Option<RevisionsHandle>,
    /// Is held while the database is read for the counts in a viewer's plan.
    pub(super) viewer_counts: Mutex<()>,
}

impl Manager for NodeManager {
    fn answer<'a>(
        &'a self,
        operator: &'a Operator,
        request: ManageRequest,
    ) -> ActionFuture<'a, Value> {
        let TaskParts { active, health, drills, .. } = &self.serving;
        Box::pin(async move {
            Ok(match request {
                ManageRequest::Agreements => json!(self.agreements.open_agreements().await),
                ManageRequest::Apply(_) => json!(self.apply(operator, request).await?),
                ManageRequest::Decide(decision) => {
                    json!(self.agreements.decide(operator.name(), &decision).await?)
                }
                ManageRequest::Blocks => json!(self.blocks()),
                ManageRequest::DrillCall(call) => json!(drills.add_probe_call(call)),
                ManageRequest::Federation => {
                    json!(active.settings.configured.borrow().compiled.federation)
                }
                ManageRequest::Hold(change) => json!(self.set_hold(operator.name(), change).await?),
                ManageRequest::Holds => {
                    json!(self.serving.custodian()?.holds().await.map_err(control_error)?.by_name)
                }
                ManageRequest::Subject(request) => {
                    json!(self.subjects.serve(operator.name(), *request).await?)
                }
                ManageRequest::Invite(region) => json!(base64url(
                    &self.agreements.invite(operator.name(), &region).await?.seal()
                )),
                ManageRequest::Removal(region) => json!(self.agreements.removal(&region)?),
                ManageRequest::Request(region, fingerprint) => {
                    json!(self.agreements.request(&region, &fingerprint).await?)
                }
                ManageRequest::WithdrawInvite(region) => {
                    json!(self.agreements.withdraw_invite(operator.name(), &region).await?)
                }
                ManageRequest::Overview => json!(self.overview().await),
                ManageRequest::Probe => json!(Probe {
                    ready: health.readiness().ready,
                    restart_reason: health.restart_reason().map(str::to_owned),
                    faults: health.faults(),
                }),
                ManageRequest::Plan(_) => json!(self.plan(operator, request).await?),
                ManageRequest::Providers => json!(self.providers(operator).await?),
                ManageRequest::History
                | ManageRequest::SecretUses(_)
                | ManageRequest::Show(_)
                | ManageRequest::ShowCandidate(_)
                | ManageRequest::Withdraw(_) => self.revisions()?.ask(operator, request).await?,
            })
        })
    }
}

impl NodeManager {
    /// Asks every node, and returns what works.
    pub(super) async fn overview(&self) -> Overview {
        let TaskParts { active, health, drills, state, .. } = &self.serving;
        let (regions, served) = (self.federation.regions().await, active.prepared().await);
        // An operator who has just tried a channel must not see the verdict of a second ago.
        state.logout_channels.check(&served.own.policy, state.clock.now());
        Overview {
            regions,
            faults: health.faults(),
            agreements: self.agreements.open_agreements().await,
            configuration: self.revisions.as_ref().map(RevisionsHandle::overview),
            transmitters: state.logout_channels.transmitters(&served.own.policy),
            logout_clients: state.logout_channels.logout_clients(&served.own.policy),
            borders: borders(&served, &state.revocations.current(), state.clock.now()),
            signing_keys: signing_keys(&served, &state.revocations.ledger().load().ledger),
            last_drill: drills.last_outcome(),
        }
    }

    fn revisions(&self) -> Result<&RevisionsHandle, ControlError> {
        let fixed = "this node is part of another program, and has no revisions";
        self.revisions.as_ref().ok_or_else(|| ControlError::Configuration(fixed.to_owned()))
    }

    async fn ask_revisions<T: DeserializeOwned>(
        &self,
        operator: &Operator,
        request: ManageRequest,
    ) -> Result<T, ControlError> {
        let answer = self.revisions()?.ask(operator, request).await?;
        serde_json::from_value(answer).map_err(|error| ControlError::Local(error.to_string()))
    }

    /// Returns a plan with the amounts of data that it would affect for good. Counting takes time, so the
    /// task that follows revisions does not do it.
    async fn plan(
        &self,
        operator: &Operator,
        request: ManageRequest,
    ) -> Result<Plan, ControlError> {
        let mut plan: Plan = self.ask_revisions(operator, request).await?;
        if plan.irreversible.is_empty() {
            return Ok(plan);
        }
        let affected: Vec<_> = plan.irreversible.iter().map(|change| &change.data).collect();
        let stored = async {
            // Viewers take turns, so that their plans cannot keep the database from saving records.
            let is_viewer = !operator.may(Permission::Deploy);
            let turn = is_viewer.then(|| self.viewer_counts.try_lock()).transpose();
            let Ok(_turn) = turn else {
                let busy = "the node is counting for another viewer: try again in a few seconds";
                return Err(ControlError::Local(busy.to_owned()));
            };
            self.serving.custodian()?.count(&affected).await.map_err(control_error)
        };
        let stored = stored.await.unwrap_or_else(|error| {
            plan.warnings.push(format!("records and stored logins were not counted: {error}"));
            Vec::new()
        });
        let revocations = self.count_revocations();
        let mut stored = stored.into_iter();
        for change in &mut plan.irreversible {
            if matches!(change.data, AffectedData::Users { .. }) {
                change.counts.clone_from(&revocations);
            }
            change.counts.extend(stored.next().unwrap_or_default());
        }
        Ok(plan)
    }

    /// Counts the revocations of the region's users. The ledger has only digests of them, which do not
    /// show the provider.
    fn count_revocations(&self) -> Vec<Count> {
        let TaskParts { active, state, .. } = &self.serving;
        let view = state.revocations.ledger().load();
        let now = state.clock.now();
        let is_blocked = |row: &CutRow| row.blocked_until > Some(now);
        let numbers =
            view.ledger.revocations(active.facade.load().policy().region_number).map(|owner| {
                [
                    owner.subjects.iter().filter(|(_, row)| is_blocked(row)).count() as u64,
                    owner.accounts.iter().filter(|(_, row)| is_blocked(row)).count() as u64,
                    owner.ended_logins,
                ]
            });
        let count = |(what, number): (&str, u64)| Count {
            what: format!("{what}, of all providers"),
            number,
            is_complete: true,
        };
        let names = ["blocks of users", "disabled accounts", "logouts"];
        names.into_iter().zip(numbers.unwrap_or_default()).map(count).collect()
    }

    async fn providers(&self, operator: &Operator) -> Result<ProviderHistory, ControlError> {
        let custodian = self.serving.custodian()?;
        let periods = if self.revisions.is_some() {
            self.ask_revisions(operator, ManageRequest::Providers).await?
        } else {
            let providers = Some(Provider::of_policy(self.serving.active.facade.load().policy()));
            vec![ProviderPeriod { revision: 1, until: None, providers }]
        };
        let erased_before = custodian.erased_before().await.map_err(control_error)?;
        Ok(ProviderHistory { periods, erased_before })
    }

    /// Applies a revision. The operator thereby approves what it sends to other regions.
    async fn apply(
        &self,
        operator: &Operator,
        request: ManageRequest,
    ) -> Result<ApplyOutcome, ControlError> {
        let (revisions, mut regions) = (self.revisions()?, self.agreements.approved_regions());
        let before = revisions.overview().revision.map(|header| header.number);
        let mut outcome: ApplyOutcome = self.ask_revisions(operator, request).await?;
        // The plan has not shown the changes of a revision in between.
        regions.retain(|_| before.is_some_and(|before| before + 1 == outcome.revision));
        self.agreements.complete_apply(operator.name(), &regions, &mut outcome).await;
        Ok(outcome)
    }

    /// Returns false if the hold names a client that no served region has now.
    async fn set_hold(&self, operator: &str, change: HoldChange) -> Result<bool, ControlError> {
        let (HoldChange { name, hold, reason }, facade) =
            (change, self.serving.active.facade.load());
        let client = hold.as_ref().and_then(|hold| hold.client.as_deref()).map(ClientId::new);
        self.serving
            .custodian()?
            .set_hold(operator, &name, hold, reason)
            .await
            .map_err(control_error)?;
        let mut served = std::iter::once(&facade).chain(facade.stand_ins());
        Ok(client.is_none_or(|id| served.any(|it| it.policy().clients.contains_key(&id))))
    }

    fn blocks(&self) -> Blocks {
        let TaskParts { active, state, .. } = &self.serving;
        let (facade, view) = (active.facade.load(), state.revocations.ledger().load());
        let served = std::iter::once(&facade).chain(facade.stand_ins());
        let (policies, now) = (served.map(|it| it.policy()), state.clock.now());
        let disabled = policies.clone().filter_map(|policy| {
            let accounts = view.ledger.revocations(policy.region_number)?.accounts.iter();
            let count = accounts.filter(|(_, row)| row.blocked_until > Some(now)).count() as u64;
            (count > 0).then(|| (policy.region.to_string(), count))
        });
        Blocks {
            disabled_accounts: disabled.collect(),
            blocks: policies.flat_map(|policy| blocks(&view.ledger, policy, now)).collect(),
            pending: self.federation.summary().pending_revocations,
        }
    }
}

/// Returns the blocks that a ledger has of a region.
fn blocks(ledger: &Ledger, policy: &RegionPolicy, now: UnixTime) -> Vec<Block> {
    let Some(owner) = ledger.revocations(policy.region_number) else { return Vec::new() };
    let block = |kind: &str, row: &CutRow, name: &dyn Fn() -> Option<String>| {
        let until = row.blocked_until.filter(|until| *until > now)?;
        Some(Block {
            region: policy.region.to_string(),
            kind: kind.to_owned(),
            name: name(),
            until,
        })
    };
    let clients = owner.clients.iter().filter_map(|(number, row)| {
        let id = || policy.clients.keys().find(|id| id.number() == *number);
        block("client", row, &|| id().map(ToString::to_string))
    });
    let transfers = owner.rules.iter().filter_map(|(number, row)| {
        let rule = || policy.transfers.values().find(|rule| rule.number() == *number);
        block("transfer", row, &|| rule().map(|rule| rule.id.clone()))
    });
    let subjects = owner.subjects.iter().filter_map(|(_, row)| block("subject", row, &|| None));
    clients.chain(transfers).chain(subjects).collect()
}
