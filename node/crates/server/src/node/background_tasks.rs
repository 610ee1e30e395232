//! The background tasks of a node, which run while it serves requests.

use std::sync::Arc;

use exequatur_consensus::consensus::Consensus;
use exequatur_evidence::{
    archives::BucketProbes,
    retention::apply_periods,
    streams::{StreamParts, audit_streams},
};
use exequatur_issuance::key_rotation::KeyRotator;
use exequatur_membership::LoadedConfig;
use exequatur_platform::{
    seams::Seams,
    telemetry::health::{Health, HealthCheck},
};
use exequatur_policy::{config::AuditStream, trust::Provider};
use exequatur_privacy::{index_own_log, measure_index, review_index};
use exequatur_revocation::ViewReport;
use exequatur_store::{Store, watch_notes};

use super::{
    maintenance,
    retention::{ActiveRetention, ArchiverSource, archivers, custodians, trusted_heads},
    tasks::Tasks,
};
use crate::{facade::forget_personal_data, revision::ActiveRevision};

/// Creates the tasks that every node runs.
pub(super) fn region_tasks(
    active: &Arc<ActiveRevision>,
    consensus: &Arc<Consensus>,
    key_rotator: &Arc<KeyRotator>,
    bucket_probes: &Arc<BucketProbes>,
    health: &Arc<Health>,
    seams: &Seams,
) -> Tasks {
    let state = active.shared();
    let store = &state.store;
    let custodians = custodians(active);
    let archivers = archivers(active, consensus);
    let configured = Arc::clone(&active.settings.configured.borrow());
    let mut parts = Tasks::default();
    let log = StreamParts {
        store: Arc::clone(store),
        log: state.audit.clone(),
        heads: trusted_heads(consensus, &state.audit),
        region: configured.compiled.policy.region.clone(),
        clock: Arc::clone(&seams.clock),
        blocking: Arc::clone(&seams.blocking),
        metrics: Arc::clone(&state.metrics),
    };
    parts.spawn(follow_revisions(
        Arc::clone(active),
        Arc::clone(&archivers),
        Arc::clone(bucket_probes),
        log,
        Arc::clone(health),
        health.add_check("revocation_view"),
    ));
    maintenance::start(&mut parts, active, health, seams);
    parts.forever(watch_notes(Arc::<dyn Store>::clone(store)));
    let endpoints = active.facade.clone();
    parts.forever(forget_personal_data(Arc::clone(store), move || endpoints.load()));
    let retention = ActiveRetention {
        active: Arc::clone(active),
        custodians: Arc::clone(&custodians),
        archivers,
    };
    parts.forever(apply_periods(Box::new(retention), Arc::clone(&state.clock), Arc::clone(health)));
    parts.forever(index_own_log(Arc::clone(store), state.audit.clone(), Arc::clone(&custodians)));
    parts.forever(review_index(Arc::clone(&state.clock), custodians));
    parts.forever(measure_index(Arc::clone(store), Arc::clone(&state.metrics)));
    if store.is_shared() {
        parts.forever(Arc::clone(&state.view_age).watch_pauses());
    }
    if let Some(outbox) = state.outbox.clone() {
        parts.forever(outbox.keep_recording(state.audit.clone()));
    }
    let key_rotator = Arc::clone(key_rotator);
    parts.forever(async move { key_rotator.run().await });
    parts
}

/// Runs the tasks of the revision in force, and replaces them with those of the next one. Returns
/// if one of them ends.
async fn follow_revisions(
    active: Arc<ActiveRevision>,
    archivers: ArchiverSource,
    bucket_probes: Arc<BucketProbes>,
    log: StreamParts,
    health: Arc<Health>,
    view: HealthCheck,
) {
    let mut revisions = active.settings.configured.subscribe();
    let mut streams: Vec<AuditStream> = Vec::new();
    let mut copiers = Tasks::default();
    loop {
        let configured = Arc::clone(&revisions.borrow_and_update());
        let mut tasks = revision_tasks(&active, &health, &view);
        archive_audit_logs(&mut tasks, &archivers, &bucket_probes, &health);
        // A change of the approvals builds the revision again, and so ends this round too.
        let approved = active.approved_audit().map(|audit| audit.streams).unwrap_or_default();
        if streams != approved {
            streams = approved;
            copiers.shutdown().await;
            copiers = copy_audit_log(&log, &health, &configured, &streams);
        }
        tokio::select! {
            biased;
            () = tasks.any_ended() => return,
            () = copiers.any_ended(), if !streams.is_empty() => return,
            Ok(()) = revisions.changed() => tasks.shutdown().await,
        }
    }
}

fn revision_tasks(active: &ActiveRevision, health: &Health, view: &HealthCheck) -> Tasks {
    let state = active.shared();
    let facade = active.facade.load();
    let mut parts = Tasks::default();
    for issuer in std::iter::once(&facade).chain(facade.stand_ins()) {
        parts.forever(Arc::clone(issuer).keep_provider_keys_fresh());
    }
    let client_keys = Arc::clone(&facade.client_keys);
    parts.forever(async move { client_keys.keep_fresh().await });
    for introspector in facade.introspectors() {
        parts.forever(async move { introspector.keep_checked().await });
    }
    for api in facade.user_apis.values().map(Arc::clone) {
        parts.forever(async move { api.keep_checked().await });
    }
    if let Some(trial) = &facade.trial {
        parts.forever(Arc::clone(trial).run());
    }
    let has_logouts = facade.policy().providers.values().any(Provider::reports_logouts);
    state.logout_channels.show_in(health.optional_check("logouts", has_logouts));
    if has_logouts {
        parts.forever(Arc::clone(&facade).check_logout_channels());
    }
    let view_report = ViewReport {
        age: Arc::clone(&state.view_age),
        bounds: facade.policy().freshness,
        has_database_server: state.store.is_shared(),
        health_check: view.clone(),
        meters: state.metrics.view.clone(),
    };
    parts.spawn(view_report.run());
    let has_homes = !active.settings.configured.borrow().compiled.homes.is_empty();
    if let Some(health_check) = health.optional_check("stand_ins", has_homes) {
        parts.forever(facade.report_stand_ins(health_check));
    }
    parts
}

/// Starts the copies of the audit logs to the archives, and the tests of their buckets.
fn archive_audit_logs(
    parts: &mut Tasks,
    archivers: &ArchiverSource,
    probes: &Arc<BucketProbes>,
    health: &Health,
) {
    let archiver = archivers();
    let has_buckets = archiver.archives.iter().any(|archive| archive.to.bucket().is_some());
    if let Some(health_check) = health.optional_check("audit_buckets", has_buckets) {
        parts.forever(archivers().probe_buckets(Arc::clone(probes), health_check));
    }
    if let Some(health_check) =
        health.optional_check("audit_archives", !archiver.archives.is_empty())
    {
        parts.forever(archiver.run(health_check));
    }
}

/// Starts the copies of the audit log for other systems.
fn copy_audit_log(
    log: &StreamParts,
    health: &Health,
    configured: &LoadedConfig,
    streams: &[AuditStream],
) -> Tasks {
    let mut parts = Tasks::default();
    let Some(health_check) = health.optional_check("audit_streams", !streams.is_empty()) else {
        return parts;
    };
    let (copiers, report) = audit_streams(streams, &configured.folders.streams, log);
    for copier in copiers {
        parts.forever(copier.run());
    }
    parts.forever(report.run(health_check));
    parts
}
