//! The operators' access to the task that follows revisions.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_admin_api::{
    AdminError, Cause, RecordedAction,
    model::{
        ApplyOutcome, ApplyRequest, ConfigurationOverview, Plan, RevisionList, SecretUses,
        ShownCandidate, ShownRevision, Source,
    },
};
use exequatur_policy::{
    operator::Roles,
    revision::{ProviderPeriod, WeakeningConsent},
};
use futures_util::future::BoxFuture;
use tokio::sync::{oneshot, watch};

use super::{
    NotedMachine, PlanBasis, Revisions,
    queue::{Entrance, Job, Lane, unless},
    roles::{unknown_roles, without_foreign_path},
};

/// Passes requests to the task. It is cheap to clone.
///
/// Every request fails if the database cannot be read, or if too many of its kind are waiting.
#[derive(Clone)]
pub struct RevisionsHandle {
    pub(super) requests: Entrance<Job>,
    pub(super) overview: watch::Receiver<ConfigurationOverview>,
    pub(super) roles: watch::Receiver<Option<Arc<Roles>>>,
    pub(super) noted: watch::Receiver<BTreeMap<String, NotedMachine>>,
}

impl RevisionsHandle {
    /// Returns what the node has loaded, as of the last half second. A trial has only the figures of this
    /// machine.
    #[must_use]
    pub fn overview(&self) -> ConfigurationOverview {
        self.overview.borrow().clone()
    }

    /// Returns the roles of the revision in force, never those of a candidate. This needs no database, so
    /// operators can revoke while it is down.
    ///
    /// # Errors
    /// The machine knows that it lacks the revision in force.
    pub fn roles(&self) -> Result<Arc<Roles>, AdminError> {
        self.roles.borrow().clone().ok_or_else(unknown_roles)
    }

    /// Returns what the notes say of the region's machines, by node id.
    #[must_use]
    pub fn machines(&self) -> BTreeMap<String, NotedMachine> {
        self.noted.borrow().clone()
    }

    /// Returns what another program needs to compare files with the revision in force.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn plan_basis(&self) -> Result<PlanBasis, AdminError> {
        self.read(Lane::Reads, |task| Box::pin(task.plan_basis())).await
    }

    /// Compares a source with the revision in force, and checks that this machine can serve it. The files
    /// that this opens and the servers that it calls are recorded first.
    ///
    /// # Errors
    /// The source does not compile, or this machine cannot serve it.
    pub async fn check(&self, action: &RecordedAction, source: Source) -> Result<Plan, AdminError> {
        // `config rollback` begins with the plan for an earlier revision.
        let lane =
            if matches!(source, Source::Revision(_)) { Lane::Rollbacks } else { Lane::Checks };
        let source = without_foreign_path(source, action.operator());
        let action = action.clone();
        self.read(lane, |task| Box::pin(async move { Box::pin(task.plan(&action, source)).await }))
            .await
    }

    /// Puts a revision in force, or tries it. [`RegionControl::apply`](crate::RegionControl::apply) adds
    /// what that means for other regions.
    pub(crate) async fn apply(
        &self,
        action: &RecordedAction,
        request: ApplyRequest,
    ) -> Result<ApplyOutcome, AdminError> {
        let source = without_foreign_path(request.source, action.operator());
        let request = ApplyRequest { source, ..request };
        let is_rollback = matches!(request.source, Source::Revision(_));
        let lane = if is_rollback { Lane::Rollbacks } else { Lane::Changes };
        let action = action.clone();
        self.ask(lane, |task| Box::pin(async move { Box::pin(task.apply(&action, request)).await }))
            .await
    }

    /// Withdraws the candidate that is being tried. Returns `None` if there is none.
    ///
    /// # Errors
    /// The node cannot record or save the change.
    pub async fn withdraw(
        &self,
        action: &RecordedAction,
        reason: Option<String>,
    ) -> Result<Option<ApplyOutcome>, AdminError> {
        let action = action.clone();
        self.ask(Lane::Rollbacks, |task| {
            Box::pin(async move { task.withdraw(&action, reason).await })
        })
        .await
    }

    /// Consents to a change of the revision `seen` that has exactly these weakenings.
    ///
    /// # Errors
    /// Another revision is in force, or the node cannot record or save the consent.
    pub async fn weaken(
        &self,
        action: &RecordedAction,
        seen: u64,
        weakenings: Vec<String>,
    ) -> Result<WeakeningConsent, AdminError> {
        let action = action.clone();
        self.ask(Lane::Changes, move |task| {
            Box::pin(async move { task.weaken(&action, seen, &weakenings).await })
        })
        .await
    }

    /// Returns the revisions and candidates, the oldest first.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn history(&self) -> Result<RevisionList, AdminError> {
        self.read(Lane::Reads, |task| Box::pin(task.history_with_candidates())).await
    }

    /// Returns a revision with its files, by default the one in force.
    ///
    /// # Errors
    /// There is no such revision, or the database has lost it.
    pub async fn show(&self, number: Option<u64>) -> Result<ShownRevision, AdminError> {
        self.read(Lane::Reads, move |task| Box::pin(task.show(number))).await
    }

    /// Returns the candidate whose id begins with `prefix`, by default the last one.
    ///
    /// # Errors
    /// There is not exactly one such candidate, or the database has lost it.
    pub async fn show_candidate(
        &self,
        prefix: Option<String>,
    ) -> Result<ShownCandidate, AdminError> {
        self.read(Lane::Reads, |task| {
            Box::pin(async move { task.show_candidate(prefix.as_deref()).await })
        })
        .await
    }

    /// Returns the providers of all revisions, those in force first.
    ///
    /// # Errors
    /// The database does not answer.
    pub async fn provider_periods(&self) -> Result<Vec<ProviderPeriod>, AdminError> {
        self.read(Lane::Reads, |task| Box::pin(task.provider_periods())).await
    }

    /// Returns when the secrets of a client were last used. To learn that, the node makes every machine
    /// check the revision in force.
    ///
    /// # Errors
    /// The revision in force has no such client with a secret.
    pub async fn secret_uses(&self, client: String) -> Result<SecretUses, AdminError> {
        self.read(Lane::Checks, |task| Box::pin(async move { task.secret_uses(&client).await }))
            .await
    }

    /// Lets the task do work that changes nothing. If that gives way to a rollback, it is done again.
    async fn read<T: Send + 'static>(
        &self,
        lane: Lane,
        work: impl FnOnce(&mut Revisions) -> BoxFuture<'_, Result<T, AdminError>>
        + Clone
        + Send
        + 'static,
    ) -> Result<T, AdminError> {
        loop {
            let attempt = self.ask(lane, work.clone());
            match attempt.await {
                Err(AdminError { cause: Cause::InProgress, .. }) => {}
                result => return result,
            }
        }
    }

    /// Lets the task do some work with a fresh revision pointer. Once the work has begun, the task
    /// completes it even if the operator goes away.
    async fn ask<T: Send + 'static>(
        &self,
        lane: Lane,
        work: impl FnOnce(&mut Revisions) -> BoxFuture<'_, Result<T, AdminError>> + Send + 'static,
    ) -> Result<T, AdminError> {
        let (answer, answered) = oneshot::channel();
        let job: Job = Box::new(move |task| {
            Box::pin(async move {
                // The operator may have gone before the request began. It must not take effect then.
                if answer.is_closed() {
                    return;
                }
                let result = match task.refresh().await {
                    // Other work loads revisions while it waits, so it chooses where it gives way.
                    Ok(()) if lane == Lane::Reads => {
                        unless(task.overtaken(), work(task)).await.flatten()
                    }
                    Ok(()) => work(task).await,
                    Err(error) => Err(error),
                };
                let _ = answer.send(result); // The audit log has the outcome of a change.
            })
        });
        if !self.requests.add(lane, job) {
            let busy = "too many requests about the configuration are waiting: try again later";
            return Err(AdminError::new(Cause::Overloaded, busy));
        }
        let stops = "the node stops: `exequatur status` on another machine shows what is in force";
        answered.await.map_err(|_| AdminError::local(stops))?
    }
}
