//! Answers operators' requests about the region's configuration and the state of the federation.

use std::sync::Arc;

use exequatur_cluster::consensus::control::{ActionFuture, ControlError};
use exequatur_control::{RegionControl, RevisionsHandle};
use exequatur_core::time::UnixTime;
use exequatur_ledger::{CutRow, Ledger};
use exequatur_operator::{
    AdminError, Cause, Intent, ManageRequest, Manager, RecordedAction,
    manage::{Block, Blocks, HoldChange, Overview, Plan, Probe, Source},
};
use exequatur_policy::{
    change::{AffectedData, Count},
    client::ClientId,
    operator::{Operator, Permission},
    region_policy::RegionPolicy,
    revision::{Provider, ProviderHistory, ProviderPeriod},
};
use exequatur_verify::jose::base64url;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{
    background_tasks::TaskParts,
    inventory::{borders, signing_keys},
    overview::FederationWatch,
    retention::control_error,
    subjects::SubjectService,
};

/// Answers what needs no database itself, and passes the rest to the task that follows revisions.
pub(super) struct NodeManager {
    pub(super) serving: TaskParts,
    pub(super) federation: Arc<FederationWatch>,
    pub(super) control: RegionControl,
    pub(super) subjects: Arc<SubjectService>,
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
                ManageRequest::Agreements => {
                    json!(self.control.agreements().open_agreements().await)
                }
                ManageRequest::Apply(request) => {
                    let reason = request.reason.clone();
                    json!(
                        self.act(operator, "apply", reason, |action| async move {
                            self.control.apply(&action, *request).await
                        })
                        .await?
                    )
                }
                ManageRequest::Decide(decision) => {
                    json!(
                        self.act(operator, "approve", None, |action| async move {
                            self.control.agreements().decide(&action, &decision).await
                        })
                        .await?
                    )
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
                    &self
                        .act(operator, "approve", None, |action| async move {
                            self.control.agreements().invite(&action, &region).await
                        })
                        .await?
                        .seal()
                )),
                ManageRequest::Removal(region) => {
                    json!(self.control.agreements().removal(&region).map_err(old_error)?)
                }
                ManageRequest::Request(region, fingerprint) => {
                    json!(
                        self.control
                            .agreements()
                            .request(&region, &fingerprint)
                            .await
                            .map_err(old_error)?
                    )
                }
                ManageRequest::WithdrawInvite(region) => {
                    json!(
                        self.act(operator, "approve", None, |action| async move {
                            self.control.agreements().withdraw_invite(&action, &region).await
                        })
                        .await?
                    )
                }
                ManageRequest::Overview => json!(self.overview().await),
                ManageRequest::Probe => json!(Probe {
                    ready: health.readiness().ready,
                    restart_reason: health.restart_reason().map(str::to_owned),
                    faults: health.faults(),
                }),
                ManageRequest::Plan(source) => json!(self.plan(operator, source).await?),
                ManageRequest::Providers => json!(self.providers().await?),
                ManageRequest::History => {
                    json!(self.revisions()?.history().await.map_err(old_error)?)
                }
                ManageRequest::SecretUses(client) => {
                    json!(self.revisions()?.secret_uses(client).await.map_err(old_error)?)
                }
                ManageRequest::Show(number) => {
                    json!(self.revisions()?.show(number).await.map_err(old_error)?)
                }
                ManageRequest::ShowCandidate(id) => {
                    json!(self.revisions()?.show_candidate(id).await.map_err(old_error)?)
                }
                ManageRequest::Withdraw(reason) => {
                    let revisions = self.revisions()?;
                    json!(
                        self.act(operator, "apply", reason.clone(), |action| async move {
                            revisions.withdraw(&action, reason).await
                        })
                        .await?
                    )
                }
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
            agreements: self.control.agreements().open_agreements().await,
            configuration: self.control.revisions().ok().map(RevisionsHandle::overview),
            transmitters: state.logout_channels.transmitters(&served.own.policy),
            logout_clients: state.logout_channels.logout_clients(&served.own.policy),
            borders: borders(&served, &state.revocations.current(), state.clock.now()),
            signing_keys: signing_keys(&served, &state.revocations.ledger().load().ledger),
            last_drill: drills.last_outcome(),
        }
    }

    fn revisions(&self) -> Result<&RevisionsHandle, ControlError> {
        self.control.revisions().map_err(old_error)
    }

    async fn act<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        operator: &Operator,
        action: &'static str,
        reason: Option<String>,
        effect: impl FnOnce(RecordedAction) -> F,
    ) -> Result<T, ControlError> {
        let intent = Intent { reason, ..Intent::new(action, None) };
        Box::pin(self.serving.recorder().act(operator, intent, effect)).await.map_err(old_error)
    }

    /// Returns a plan with the amounts of data that it would affect for good. Counting takes time, so the
    /// task that follows revisions does not do it.
    async fn plan(&self, operator: &Operator, source: Source) -> Result<Plan, ControlError> {
        let revisions = self.revisions()?;
        let mut plan = if operator.may(Permission::Deploy) {
            let check = |action| async move { revisions.check(&action, source).await };
            self.act(operator, "plan", None, check).await?
        } else {
            revisions.compare(source).await.map_err(old_error)?
        };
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

    async fn providers(&self) -> Result<ProviderHistory, ControlError> {
        let custodian = self.serving.custodian()?;
        let periods = if let Ok(revisions) = self.control.revisions() {
            revisions.provider_periods().await.map_err(old_error)?
        } else {
            let providers = Some(Provider::of_policy(self.serving.active.facade.load().policy()));
            vec![ProviderPeriod { revision: 1, until: None, providers }]
        };
        let erased_before = custodian.erased_before().await.map_err(control_error)?;
        Ok(ProviderHistory { periods, erased_before })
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

fn old_error(AdminError { cause, message }: AdminError) -> ControlError {
    if cause == Cause::Refused {
        ControlError::Configuration(message)
    } else {
        ControlError::Local(message)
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
