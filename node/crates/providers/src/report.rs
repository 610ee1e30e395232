//! Reports the state of identity providers in health checks and metrics.

use std::sync::Arc;

use exequatur_platform::telemetry::{
    health::{Health, HealthCheck},
    metrics::Metrics,
};
use prometheus_client::metrics::counter::Counter;

use crate::{Introspector, IssuerStatus, KeySets, UserApiClient};

/// The clients for the providers of one revision.
pub struct ProviderClients {
    /// The keys of global issuers.
    pub issuer_keys: Arc<KeySets>,
    /// The clients that introspect opaque tokens.
    pub introspectors: Vec<Arc<Introspector>>,
    /// The clients for user APIs.
    pub user_apis: Vec<Arc<UserApiClient>>,
}

/// Keeps the health checks `issuer_keys`, `introspection` and `user_api`, and counts the fetches of keys.
pub struct ProviderReport {
    health: Arc<Health>,
    issuers: HealthCheck,
    fetches: FetchCounts,
    /// The key sets whose fetches are counted.
    counted: Arc<KeySets>,
}

impl ProviderReport {
    /// Adds the health check `issuer_keys`. The others exist only while a revision needs them.
    #[must_use]
    pub fn new(issuer_keys: Arc<KeySets>, health: Arc<Health>, metrics: &Metrics) -> Self {
        let issuers = health.add_check("issuer_keys");
        Self { health, issuers, fetches: FetchCounts::new(metrics), counted: issuer_keys }
    }

    /// Reports the state of the clients of the revision in force. This asks no provider.
    pub fn update(&mut self, clients: ProviderClients) {
        let ProviderClients { issuer_keys, introspectors, user_apis } = clients;
        // A new revision replaces the key sets. The last fetches of the old ones are counted
        // first, and the totals of the new ones then become the baseline.
        self.fetches.update(&self.counted.status());
        let status = issuer_keys.status();
        if !Arc::ptr_eq(&self.counted, &issuer_keys) {
            self.counted = issuer_keys;
            self.fetches.reported = FetchCounts::totals(&status);
        }
        report_keys(&self.issuers, &status);
        let introspects = !introspectors.is_empty();
        if let Some(health_check) = &self.health.optional_check("introspection", introspects) {
            let faults = introspectors.iter().filter_map(|introspector| introspector.fault());
            report_providers(health_check, &faults.collect::<Vec<_>>());
        }
        self.report_user_apis(&user_apis);
    }

    fn report_user_apis(&self, apis: &[Arc<UserApiClient>]) {
        let Some(health_check) = self.health.optional_check("user_api", !apis.is_empty()) else {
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
        let counters = ["ok", "failed", "set_refused"].map(|o| metrics.provider_fetches(o));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_without_keys_fails_its_health_check_and_the_node_stays_in_rotation() {
        let error = Some(Arc::new(crate::RefreshError::Paused));
        for (age_seconds, usable, last_error, is_met, has_reason) in [
            (None, false, None, true, true),
            (None, false, error.clone(), false, true),
            (Some(1), true, None, true, false),
            (Some(700), true, error.clone(), true, true),
            (Some(90_000), false, error, false, true),
        ] {
            let health = Health::new();
            let issuer = "https://login.example".to_owned();
            let keys = 1;
            let fetches = 1;
            let failures = 0;
            let sets_refused = 0;
            let status = IssuerStatus {
                issuer,
                keys,
                age_seconds,
                usable,
                fetches,
                failures,
                sets_refused,
                last_error,
            };
            report_keys(&health.add_check("issuer_keys"), std::slice::from_ref(&status));
            let readiness = health.readiness();
            let shown = &readiness.checks[0];
            assert!(readiness.ready, "{status}");
            assert_eq!((shown.ready, shown.reason.is_some()), (is_met, has_reason), "{status}");
        }
    }
}
