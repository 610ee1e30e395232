//! The background tasks of a node, which run while it serves requests.

use std::{path::PathBuf, sync::Arc};

use exequatur_exchange::verified::takes_logouts;
use exequatur_issuance::{
    audit::{StreamParts, audit_streams},
    drills::Drills,
    key_rotation::KeyRotator,
};
use exequatur_membership::RulesFile;
use exequatur_platform::{seams::Seams, telemetry::health::Health};
use exequatur_policy::config::Audit;
use exequatur_revocation::ViewReport;
use exequatur_store::Store;
use tokio::sync::Notify;

use super::{
    maintenance::{Conditions, Maintenance},
    tasks::Tasks,
};
use crate::{
    facade::{Facade, SharedState},
    rules::{RulesWatch, WatchParts},
};

/// The parts of a node from which its tasks are created.
pub(super) struct TaskParts {
    pub(super) facade: Arc<Facade>,
    pub(super) state: SharedState,
    pub(super) store: Arc<dyn Store>,
    pub(super) key_rotator: Arc<KeyRotator>,
    pub(super) health: Arc<Health>,
    pub(super) drills: Arc<Drills>,
    pub(super) seams: Seams,
    /// The settings of the audit log.
    pub(super) audit: Audit,
    /// The directory at which relative paths begin.
    pub(super) directory: PathBuf,
    /// The node's own directory, `cluster.directory`.
    pub(super) node_directory: PathBuf,
    /// The region file, if the node reads it again.
    pub(super) rules: Option<RulesFile>,
    /// The text of the federation file.
    pub(super) federation: String,
    /// Signals that an operator has changed the roll-out of the rules.
    pub(super) rules_changed: Arc<Notify>,
}

/// Creates the tasks that every node runs.
pub(super) fn region_tasks(serving: &TaskParts) -> Tasks {
    let TaskParts { facade, state, store, key_rotator, health, seams, audit, .. } = serving;
    let mut parts = Tasks::default();
    for issuer in std::iter::once(facade).chain(facade.stand_ins()) {
        parts.forever(Arc::clone(issuer).keep_provider_keys_fresh());
    }
    let client_keys = Arc::clone(&state.client_keys);
    parts.forever(async move { client_keys.keep_fresh().await });
    let introspectors = facade.introspectors();
    for introspector in introspectors.clone() {
        parts.forever(async move { introspector.keep_checked().await });
    }
    let maintenance = Maintenance {
        audit: state.audit.clone(),
        counted: Arc::clone(&state.counted),
        issuer_keys: Arc::clone(&state.keys),
        conditions: Conditions::register(health, &introspectors),
        introspectors,
        revocations: Arc::clone(&state.revocations),
        indexes: Arc::clone(&state.indexes),
        metrics: Arc::clone(&state.metrics),
        store: Arc::clone(store),
        seams: seams.clone(),
        keep: audit.keep,
        directory: serving.node_directory.clone(),
    };
    parts.spawn(maintenance.run());
    if store.is_shared() {
        parts.forever(Arc::clone(&state.view_age).watch_pauses());
    }
    if let Some(outbox) = state.outbox.clone() {
        parts.forever(outbox.keep_recording(state.audit.clone()));
    }
    if takes_logouts(facade.policy()) {
        state.refused_logouts.show_in(health.condition("logouts"));
    }
    let key_rotator = Arc::clone(key_rotator);
    parts.forever(async move { key_rotator.run().await });
    let view_report = ViewReport {
        age: Arc::clone(&state.view_age),
        bounds: facade.policy().freshness,
        condition: health.condition("revocation_view"),
        meters: state.metrics.view.clone(),
    };
    parts.spawn(view_report.run());
    if !facade.stand_ins().is_empty() {
        let checks = Arc::clone(facade).report_stand_ins(health.condition("stand_ins"));
        parts.forever(checks);
    }
    copy_audit_log(serving, &mut parts);
    follow_rules(serving, &mut parts);
    parts
}

/// Starts to follow the region's files and the roll-out of its rules.
fn follow_rules(serving: &TaskParts, parts: &mut Tasks) {
    let TaskParts { facade, state, store, health, seams, rules, .. } = serving;
    let Some(file) = rules else { return };
    let watch = RulesWatch::new(WatchParts {
        versions: facade.rules(),
        file: file.clone(),
        federation: serving.federation.clone(),
        store: Arc::clone(store),
        audit: state.audit.clone(),
        clock: Arc::clone(&seams.clock),
        blocking: Arc::clone(&seams.blocking),
        condition: health.condition("rules"),
        changed: Arc::clone(&serving.rules_changed),
    });
    parts.forever(watch.run());
}

/// Starts the copies of the audit log for other systems.
fn copy_audit_log(serving: &TaskParts, parts: &mut Tasks) {
    let TaskParts { facade, state, store, health, seams, audit, directory, .. } = serving;
    if audit.streams.is_empty() {
        return;
    }
    let log = StreamParts {
        store: Arc::clone(store),
        log: state.audit.clone(),
        region: facade.policy().region.clone(),
        clock: Arc::clone(&seams.clock),
        blocking: Arc::clone(&seams.blocking),
        metrics: Arc::clone(&state.metrics),
    };
    let (copiers, report) = audit_streams(&audit.streams, directory, &log);
    for copier in copiers {
        parts.forever(copier.run());
    }
    let condition = health.condition("audit_streams");
    parts.forever(report.run(condition));
}
