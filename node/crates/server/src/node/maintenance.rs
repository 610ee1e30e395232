//! Periodic work of a node: writes counts to records, deletes expired data, creates the next status
//! list, and reports the health of each part.

use std::{path::PathBuf, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_issuance::audit::{AuditLog, BATCH_MAX, COUNT_INTERVAL, CountedRefusals, CounterKey};
use exequatur_ledger::{LOGOUTS_PER_REGION_MAX, Ledger, revocation::RevocationStatus};
use exequatur_platform::{
    clock::every,
    error_chain::with_causes,
    failpoint, memory,
    seams::Seams,
    telemetry::{
        health::{Health, HealthCheck},
        metrics::Metrics,
    },
};
use exequatur_providers::{Introspector, IssuerStatus, KeySets, UserApiClient};
use exequatur_revocation::{SharedView, StatusIndexes};
use exequatur_store::Store;
use futures_util::{StreamExt as _, stream};
use prometheus_client::metrics::counter::Counter;

use super::{active::ActiveRevision, status_lists::draw_list};

/// The interval at which health checks run.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which expired rows are deleted.
const PURGE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval at which free memory is returned to the operating system.
const GIVE_BACK_INTERVAL: Duration = Duration::from_secs(2);

/// The health checks of `/readyz`.
pub(super) struct HealthChecks {
    audit: HealthCheck,
    issuers: HealthCheck,
    health: Arc<Health>,
}

impl HealthChecks {
    pub(super) fn register(health: &Arc<Health>) -> Self {
        Self {
            health: Arc::clone(health),
            audit: health.add_check("audit_log"),
            issuers: health.add_check("issuer_keys"),
        }
    }
}

/// The part of the active revision that the periodic work reads.
pub(super) struct RevisionView {
    issuer_keys: Arc<KeySets>,
    introspectors: Vec<Arc<Introspector>>,
    user_apis: Vec<Arc<UserApiClient>>,
}

impl From<&ActiveRevision> for RevisionView {
    fn from(active: &ActiveRevision) -> Self {
        let facade = active.facade.load();
        Self {
            issuer_keys: Arc::clone(&facade.keys),
            introspectors: facade.introspectors(),
            user_apis: facade.user_apis.values().cloned().collect(),
        }
    }
}

/// The parts that need maintenance.
pub(super) struct Maintenance {
    pub(super) audit: AuditLog,
    pub(super) counted: Arc<CountedRefusals>,
    pub(super) revision: Box<dyn Fn() -> RevisionView + Send + Sync>,
    pub(super) revocations: Arc<SharedView>,
    pub(super) indexes: Arc<StatusIndexes>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) store: Arc<dyn Store>,
    pub(super) seams: Seams,
    pub(super) conditions: HealthChecks,
    /// The node's own directory.
    pub(super) directory: PathBuf,
}

impl Maintenance {
    /// Does the periodic work. Never returns.
    pub(super) async fn run(self) {
        // The report must not wait for a database that is silent.
        tokio::join!(self.report(), self.maintain(), self.follow_tokens(), self.purge_store());
    }

    /// Reads new tokens into memory, so that a revocation has few left to read.
    async fn follow_tokens(&self) {
        let mut look = every(LOOK_INTERVAL);
        loop {
            look.tick().await;
            // A revocation reads them itself, and reports a failure.
            let _ = self.store.follow_issued().await;
        }
    }

    /// Deletes expired rows and packs audit records. Under load this takes seconds, so nothing else
    /// waits for it.
    async fn purge_store(&self) {
        let mut purge = every(PURGE_INTERVAL);
        loop {
            purge.tick().await;
            let Some(before) = self.deletable_before() else { continue };
            if let Err(error) = self.store.purge(before).await {
                tracing::warn!(%error, "cannot delete expired rows from the database");
            } else if let Err(error) = self.store.retention().pack(before).await {
                tracing::warn!(%error, "cannot pack audit records");
            }
        }
    }

    async fn report(&self) {
        let mut look = every(LOOK_INTERVAL);
        let mut fetches = FetchCounts::new(&self.metrics);
        let mut counted = (self.revision)().issuer_keys;
        loop {
            look.tick().await;
            let RevisionView { issuer_keys, introspectors, user_apis } = (self.revision)();
            // A new revision replaces the key sets. The last fetches of the old ones are counted
            // first, and the totals of the new ones then become the baseline.
            fetches.update(&counted.status());
            let status = issuer_keys.status();
            if !Arc::ptr_eq(&counted, &issuer_keys) {
                counted = issuer_keys;
                fetches.reported = FetchCounts::totals(&status);
            }
            self.poll(&status, &introspectors);
            self.report_user_apis(&user_apis);
        }
    }

    async fn maintain(&self) {
        let mut look = every(LOOK_INTERVAL);
        let mut count = every(COUNT_INTERVAL);
        let mut purge = every(PURGE_INTERVAL);
        let mut give_back = every(GIVE_BACK_INTERVAL);
        loop {
            tokio::select! {
                _ = look.tick() => self.provide_list().await,
                _ = count.tick() => flush_counts(&self.counted, &self.audit).await,
                _ = purge.tick() => {
                    self.purge().await;
                    let used = logouts_used(&self.revocations.ledger().load().ledger);
                    self.metrics.ledger_logouts_used_ratio.set(used);
                }
                _ = give_back.tick() => memory::release_free_memory(),
            }
        }
    }

    fn poll(&self, status: &[IssuerStatus], introspectors: &[Arc<Introspector>]) {
        let audit = &self.audit;
        match (audit.halted(), audit.fault()) {
            (None, None) => self.conditions.audit.ready(),
            (Some(halt), _) => self.conditions.audit.cannot_issue(halt.to_string()),
            (None, Some(trouble)) => self.conditions.audit.cannot_issue(trouble.to_string()),
        }
        report_keys(&self.conditions.issuers, status);
        let introspects = !introspectors.is_empty();
        if let Some(health_check) =
            &self.conditions.health.optional_check("introspection", introspects)
        {
            let faults = introspectors.iter().filter_map(|introspector| introspector.fault());
            report_providers(health_check, &faults.collect::<Vec<_>>());
        }
    }

    fn report_user_apis(&self, apis: &[Arc<UserApiClient>]) {
        let Some(health_check) =
            self.conditions.health.optional_check("user_api", !apis.is_empty())
        else {
            return;
        };
        let faults: Vec<String> = apis.iter().filter_map(|api| api.fault()).collect();
        if faults.is_empty() {
            health_check.ready();
        } else if apis.iter().any(|api| api.refuses_refreshes()) {
            health_check.fails_for_some(faults.join("; "));
        } else {
            health_check.degraded(faults.join("; "));
        }
    }

    async fn provide_list(&self) {
        let view = self.revocations.current();
        let now = self.seams.clock.now();
        self.indexes.retire(|list| view.list(list, now) != RevocationStatus::Free);
        if !self.indexes.wants_next(now) {
            return;
        }
        failpoint!("list-draw");
        match draw_list(self.store.as_ref(), self.directory.clone(), &self.seams).await {
            Ok(list) => self.indexes.provide(list),
            Err(error) => {
                tracing::warn!(
                    error = with_causes(&error),
                    "cannot save the next status list: the node tries again"
                );
            }
        }
    }

    async fn purge(&self) {
        if let Some(before) = self.deletable_before() {
            self.revocations.purge(before);
        }
        for list in self.indexes.in_use() {
            let now = self.seams.clock.now();
            if let Err(error) = self.store.use_status_list(list.bits(), now).await {
                tracing::warn!(%error,
                    "cannot record in the database that a status list is in use");
            }
        }
    }

    /// Returns the time before which expired data may be deleted; `None` while the regions' clocks
    /// differ.
    fn deletable_before(&self) -> Option<UnixTime> {
        self.revocations.deletable_before(self.seams.clock.now())
    }
}

/// Returns the used share of the space for logouts, of the region with the most logouts.
fn logouts_used(ledger: &Ledger) -> f64 {
    let of = |region| ledger.revocations(region).map_or(0, |owner| owner.ended_logins);
    let most = ledger.regions().map(|(region, _)| of(region)).max().unwrap_or_default();
    let [most, limit] = [most, LOGOUTS_PER_REGION_MAX]
        .map(|logouts| f64::from(u32::try_from(logouts).unwrap_or(u32::MAX)));
    most / limit
}

/// Reports the faults of providers. A provider that is down affects only its own users. Other
/// providers, introspection and revocation continue, so the node stays in rotation.
fn report_providers(health_check: &HealthCheck, faults: &[String]) {
    if faults.is_empty() {
        health_check.ready();
    } else {
        health_check.degraded(faults.join("; "));
    }
}

/// Reports the keys of providers. Without usable keys, every token of a provider is refused.
fn report_keys(health_check: &HealthCheck, status: &[IssuerStatus]) {
    let amiss = status.iter().filter(|issuer| issuer.last_error.is_some());
    let faults: Vec<String> = amiss.clone().map(ToString::to_string).collect();
    let pending = status.iter().find(|issuer| issuer.age_seconds.is_none());
    if amiss.clone().any(|issuer| !issuer.usable) {
        health_check.fails_for_some(faults.join("; "));
    } else if let (Some(issuer), true) = (pending, faults.is_empty()) {
        health_check.show(Some(issuer.to_string()));
    } else {
        report_providers(health_check, &faults);
    }
}

/// Counts fetches from global issuers by outcome. The issuers return totals, but the metrics need
/// increments.
struct FetchCounts {
    counters: [Counter; 3],
    reported: [u64; 3],
}

impl FetchCounts {
    fn new(metrics: &Metrics) -> Self {
        let counters = ["ok", "failed", "set_refused"].map(|o| metrics.upstream_fetches(o));
        Self { counters, reported: [0; 3] }
    }

    fn totals(status: &[IssuerStatus]) -> [u64; 3] {
        let total = |of: fn(&IssuerStatus) -> u64| status.iter().map(of).sum::<u64>();
        let fetches = total(|s| s.fetches);
        let failures = total(|s| s.failures);
        [fetches.saturating_sub(failures), failures, total(|s| s.sets_refused)]
    }

    fn update(&mut self, status: &[IssuerStatus]) {
        let totals = Self::totals(status);
        for ((counter, reported), total) in self.counters.iter().zip(&mut self.reported).zip(totals)
        {
            // A fetch in progress counts as successful until it fails.
            counter.inc_by(total.saturating_sub(*reported));
            *reported = total.max(*reported);
        }
    }
}

/// Records the events counted since the last call. Counts that cannot be recorded are kept.
///
/// A count is taken just before its record is queued, and queued records are saved, so a node that
/// is stopped in between loses no count. If it is unknown whether a record was saved, its count may
/// be recorded twice.
pub(super) async fn flush_counts(counted: &CountedRefusals, audit: &AuditLog) {
    // Record many counts concurrently, so that they share transactions.
    let kinds = stream::iter(counted.kinds());
    kinds.for_each_concurrent(BATCH_MAX, |kind| flush_count(counted, audit, kind)).await;
}

async fn flush_count(counted: &CountedRefusals, audit: &AuditLog, kind: CounterKey) {
    let Some(row) = counted.take(&kind) else { return };
    if audit.record_only(&row.to_record()).await.is_err() {
        counted.restore(row);
    }
}

#[cfg(test)]
mod tests;
