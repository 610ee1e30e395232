//! Readiness: named health checks, each with the reason why it fails.
//!
//! A health check starts as not ready, so that a part that never reports keeps the node out of
//! rotation. A node that can still serve some requests stays in rotation unless other nodes replace
//! it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::telemetry::metrics::HealthCheckMeters;

/// The reason of a health check that has not been reported yet.
const NOT_YET_REPORTED: &str = "has not reported yet";

/// The requests that a node can serve. Each value includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// The node starts or stops.
    Nothing,
    /// Keys, metadata and the last status lists.
    Documents,
    /// Questions about tokens.
    Introspection,
    /// Requests for tokens.
    Tokens,
}

/// The health checks of a node.
#[derive(Debug, Default)]
pub struct Health {
    checks: Arc<RwLock<States>>,
    meters: HealthCheckMeters,
    /// True if the node should get requests although it cannot serve all of them.
    is_needed: AtomicBool,
    restart_reason: RwLock<Option<&'static str>>,
}

/// The handle that a part of the node uses to report its health check.
#[derive(Clone, Debug)]
pub struct HealthCheck {
    name: &'static str,
    checks: Arc<RwLock<States>>,
    meters: HealthCheckMeters,
}

/// The response of `/readyz`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Readiness {
    /// True if the node should get requests: all health checks pass, or no other node replaces it.
    pub ready: bool,
    /// Every health check, ordered by name.
    pub checks: Vec<HealthCheckState>,
}

/// A health check in the response of `/readyz`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct HealthCheckState {
    /// The health check's name.
    pub name: &'static str,
    /// True if the health check passes.
    pub ready: bool,
    /// The reason why the health check fails or is degraded: text for operators, without personal
    /// data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Reason,
}

/// A health check that fails, or is degraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HealthFault")]
pub struct Fault {
    /// The health check's name.
    pub name: String,
    /// True if the health check passes, and only degraded.
    pub is_met: bool,
    /// The text for operators.
    pub reason: String,
    /// The time for which the fault has lasted, in seconds.
    pub seconds: u64,
}

/// The state of each health check, with the time at which it began.
type States = BTreeMap<&'static str, (State, Instant)>;

/// The problem of a health check, or `None` if there is no problem.
type Reason = Option<Cow<'static, str>>;

/// The state of a health check, with its problem.
#[derive(Debug, PartialEq, Eq)]
struct State {
    is_met: bool,
    capability: Capability,
    reason: Reason,
}

impl Health {
    /// Creates a registry without health checks.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a registry that also shows its health checks as metrics.
    #[must_use]
    pub fn metered(meters: HealthCheckMeters) -> Self {
        Self { meters, ..Self::default() }
    }

    /// Adds a health check that is not ready at first. If the name already exists, its state is
    /// reset.
    #[must_use]
    pub fn add_check(&self, name: &'static str) -> HealthCheck {
        let checks = Arc::clone(&self.checks);
        let meters = self.meters.clone();
        let check = HealthCheck { name, checks, meters };
        // A warning in the log at every start would be useless.
        check.set(State::new(Capability::Nothing, Some(NOT_YET_REPORTED.into())));
        check
    }

    /// Adds or removes a health check that only some configurations have. It passes at first, so
    /// that a running node stays in rotation. One that exists keeps its state.
    #[must_use]
    pub fn optional_check(&self, name: &'static str, exists: bool) -> Option<HealthCheck> {
        let checks = Arc::clone(&self.checks);
        let meters = self.meters.clone();
        let check = HealthCheck { name, checks, meters };
        let mut checks = self.checks.write().unwrap_or_else(PoisonError::into_inner);
        if !exists {
            checks.remove(name);
            self.meters.remove(name);
        } else if !checks.contains_key(name) {
            drop(checks);
            check.show(None);
        }
        exists.then_some(check)
    }

    /// Returns the health checks that fail or are degraded, ordered by name.
    #[must_use]
    pub fn faults(&self) -> Vec<Fault> {
        let checks = self.checks.read().unwrap_or_else(PoisonError::into_inner);
        let faults = checks.iter().filter_map(|(name, (state, since))| {
            Some(Fault {
                name: (*name).to_owned(),
                is_met: state.is_met,
                reason: state.reason.as_ref()?.to_string(),
                seconds: since.elapsed().as_secs(),
            })
        });
        faults.collect()
    }

    /// Returns the requests that all health checks allow. A node without health checks serves
    /// nothing.
    #[must_use]
    pub fn capability(&self) -> Capability {
        capability(&self.checks.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records whether other nodes replace this one while it cannot issue tokens. At first they do.
    pub fn set_replaced(&self, is_replaced: bool) {
        let was_needed = self.is_needed.swap(!is_replaced, Ordering::Relaxed);
        let has_fault = ![Capability::Nothing, Capability::Tokens].contains(&self.capability());
        if has_fault && was_needed && is_replaced {
            tracing::warn!("the node leaves rotation: another node of the region can serve more");
        } else if has_fault && !was_needed && !is_replaced {
            tracing::warn!(
                "the node enters rotation: no node of the region is known to serve more"
            );
        }
    }

    /// Sets the reason why only a restart repairs the node. While there is one, `/livez` fails.
    pub fn set_restart_reason(&self, reason: Option<&'static str>) {
        *self.restart_reason.write().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    /// Returns the reason why only a restart repairs the node, if there is one.
    #[must_use]
    pub fn restart_reason(&self) -> Option<&'static str> {
        *self.restart_reason.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current state of all health checks.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        let checks = self.checks.read().unwrap_or_else(PoisonError::into_inner);
        let ready = match capability(&checks) {
            Capability::Nothing => false,
            Capability::Documents | Capability::Introspection => {
                self.is_needed.load(Ordering::Relaxed)
            }
            Capability::Tokens => true,
        };
        let checks: Vec<_> = checks
            .iter()
            .map(|(name, (state, _))| HealthCheckState {
                name,
                ready: state.is_met,
                reason: state.reason.clone(),
            })
            .collect();
        Readiness { ready, checks }
    }
}

fn capability(checks: &States) -> Capability {
    checks.values().map(|(state, _)| state.capability).min().unwrap_or(Capability::Nothing)
}

impl State {
    fn new(capability: Capability, reason: Reason) -> Self {
        Self { is_met: capability == Capability::Tokens, capability, reason }
    }
}

impl HealthCheck {
    /// Reports that the health check passes.
    pub fn ready(&self) {
        self.report(State::new(Capability::Tokens, None));
    }

    /// Reports that the health check passes, but that an operator should look at `reason`.
    pub fn degraded(&self, reason: impl Into<Cow<'static, str>>) {
        self.report(State::new(Capability::Tokens, Some(reason.into())));
    }

    /// Reports that the health check fails, so that some users get no tokens. The node stays in
    /// rotation for the others.
    pub fn fails_for_some(&self, reason: impl Into<Cow<'static, str>>) {
        self.report(State { is_met: false, ..State::new(Capability::Tokens, Some(reason.into())) });
    }

    /// Reports that the health check fails, so that the node issues no tokens.
    pub fn cannot_issue(&self, reason: impl Into<Cow<'static, str>>) {
        self.report(State::new(Capability::Introspection, Some(reason.into())));
    }

    /// Reports that the health check fails, so that the node neither issues nor introspects tokens.
    pub fn cannot_introspect(&self, reason: impl Into<Cow<'static, str>>) {
        self.report(State::new(Capability::Documents, Some(reason.into())));
    }

    /// Reports that the health check fails, and that the node must get no requests, whatever other
    /// nodes can do. This is for a node that starts or stops.
    pub fn not_ready(&self, reason: impl Into<Cow<'static, str>>) {
        self.report(State::new(Capability::Nothing, Some(reason.into())));
    }

    /// Reports that the health check passes, with `reason` if an operator should look at it. Writes
    /// no log line, for callers that log each problem by itself.
    pub fn show(&self, reason: Option<String>) {
        self.set(State::new(Capability::Tokens, reason.map(Cow::from)));
    }

    fn report(&self, state: State) {
        let checks = self.checks.read().unwrap_or_else(PoisonError::into_inner);
        if checks.get(self.name).is_some_and(|(known, _)| *known == state) {
            return;
        }
        drop(checks);
        let check = self.name;
        match (&state.reason, state.is_met) {
            (None, _) => tracing::info!(check, "health check passes"),
            (Some(reason), true) => {
                tracing::warn!(check, %reason, "health check passes with a warning");
            }
            (Some(reason), false) => tracing::warn!(check, %reason, "health check fails"),
        }
        self.set(state);
    }

    fn set(&self, state: State) {
        self.meters.set(self.name, state.is_met, state.is_met && state.reason.is_some());
        let mut checks = self.checks.write().unwrap_or_else(PoisonError::into_inner);
        // The text of a fault may change while it lasts.
        let continues = |(known, _): &&(State, Instant)| {
            (known.is_met, known.reason.is_some()) == (state.is_met, state.reason.is_some())
        };
        let since = checks.get(self.name).filter(continues).map(|(_, since)| *since);
        checks.insert(self.name, (state, since.unwrap_or_else(Instant::now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn a_node_without_checks_is_not_ready() {
        assert!(!Health::new().readiness().ready);
    }

    #[test]
    fn unreported_check_keeps_the_node_unready() {
        let health = Health::new();
        let store = health.add_check("store");
        let _hsm = health.add_check("hsm");
        store.ready();
        let readiness = health.readiness();
        assert!(!readiness.ready);
        let hsm = &readiness.checks[0];
        assert_eq!((hsm.name, hsm.reason.as_deref()), ("hsm", Some(NOT_YET_REPORTED)));
        assert!(readiness.checks[1].ready);
    }

    #[test]
    fn checks_are_metrics() {
        let metrics = Metrics::new();
        let health = Health::metered(metrics.health_checks.clone());
        let store = health.add_check("store");
        type Report = fn(&HealthCheck);
        let reports: [(Report, u8, u8); 4] = [
            (HealthCheck::ready, 1, 0),
            (|store| store.degraded("slow"), 1, 1),
            (|store| store.not_ready("disk full"), 0, 0),
            (|store| store.show(Some("slow".to_owned())), 1, 1),
        ];
        for (report, ready, degraded) in reports {
            report(&store);
            let text = metrics.text().unwrap();
            for (name, value) in [("ready", ready), ("degraded", degraded)] {
                let line = format!(r#"exequatur_health_check_{name}{{check="store"}} {value}"#);
                assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
            }
        }
    }

    #[test]
    fn irreplaceable_node_stays_in_rotation_and_shows_its_fault() {
        let health = Health::new();
        let store = health.add_check("store");
        let consensus = health.add_check("consensus");
        consensus.ready();
        store.cannot_issue("disk full");
        assert!(!health.readiness().ready);
        health.set_replaced(false);
        let readiness = health.readiness();
        assert!(readiness.ready && !readiness.checks[1].ready);
        consensus.not_ready("drained");
        assert!(!health.readiness().ready);
    }

    #[test]
    fn a_check_can_fail_and_come_back() {
        let health = Health::new();
        let store = health.add_check("store");
        store.ready();
        assert!(health.readiness().ready);
        store.not_ready("disk full");
        assert!(!health.readiness().ready);
        store.ready();
        assert!(health.readiness().ready);
    }
}
