//! The background tasks of a node, which run while it serves requests.

use std::sync::Arc;

use exequatur_admin_api::Recorder;
use exequatur_archiver::BucketProbes;
use exequatur_consensus::consensus::Consensus;
use exequatur_issuance::{
    audit::{StreamParts, audit_streams},
    drills::Drills,
    key_rotation::KeyRotator,
};
use exequatur_membership::{LoadedConfig, resolve};
use exequatur_platform::{
    seams::Seams,
    telemetry::health::{Health, HealthCheck},
};
use exequatur_policy::{config::AuditStream, machine::MachineName, trust::Upstream};
use exequatur_privacy::{index_own_log, measure_index, review_index};
use exequatur_revocation::ViewReport;
use exequatur_store::{Store, TrustedHeads};

use super::{
    active::ActiveRevision,
    maintenance::{HealthChecks, Maintenance, RevisionView},
    retention::apply_periods,
    tasks::Tasks,
};
use crate::facade::{SharedState, forget_personal_data};

/// The parts of a node from which its tasks are created.
#[derive(Clone)]
pub(super) struct TaskParts {
    /// The name of the machine.
    pub(super) name: Option<MachineName>,
    pub(super) active: Arc<ActiveRevision>,
    pub(super) state: SharedState,
    pub(super) store: Arc<dyn Store>,
    /// The heads against which rows of the audit logs are proven.
    pub(super) heads: Arc<dyn TrustedHeads>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) key_rotator: Arc<KeyRotator>,
    pub(super) health: Arc<Health>,
    pub(super) drills: Arc<Drills>,
    pub(super) bucket_probes: Arc<BucketProbes>,
    pub(super) seams: Seams,
}

impl TaskParts {
    /// Returns the recorder of operators' actions.
    pub(super) fn recorder(&self) -> Recorder {
        let SharedState { audit, clock, entropy, outbox, .. } = &self.state;
        Recorder::new(audit.clone(), Arc::clone(clock), Arc::clone(entropy), outbox.clone())
    }
}

/// Creates the tasks that every node runs.
pub(super) fn region_tasks(serving: &TaskParts) -> Tasks {
    let TaskParts { active, state, store, key_rotator, health, seams, .. } = serving;
    let configured = Arc::clone(&active.settings.configured.borrow());
    let mut parts = Tasks::default();
    parts.spawn(follow_revisions(serving.clone(), health.add_check("revocation_view")));
    let maintenance = Maintenance {
        audit: state.audit.clone(),
        counted: Arc::clone(&state.counted),
        revision: Box::new({
            let active = Arc::clone(active);
            move || RevisionView::from(&*active)
        }),
        conditions: HealthChecks::register(health),
        revocations: Arc::clone(&state.revocations),
        indexes: Arc::clone(&state.indexes),
        metrics: Arc::clone(&state.metrics),
        store: Arc::clone(store),
        seams: seams.clone(),
        directory: resolve(&configured.directory, &configured.compiled.settings.cluster.directory),
    };
    parts.spawn(maintenance.run());
    let endpoints = active.facade.clone();
    parts.forever(forget_personal_data(Arc::clone(store), move || endpoints.load()));
    parts.forever(apply_periods(serving.clone()));
    parts.forever(index_own_log(store.log(), state.audit.clone(), serving.custodian_source()));
    parts.forever(review_index(Arc::clone(&serving.seams.clock), serving.custodian_source()));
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
async fn follow_revisions(serving: TaskParts, view: HealthCheck) {
    let mut revisions = serving.active.settings.configured.subscribe();
    let mut streams: Vec<AuditStream> = Vec::new();
    let mut copiers = Tasks::default();
    loop {
        let configured = Arc::clone(&revisions.borrow_and_update());
        let mut tasks = revision_tasks(&serving, &view);
        // A change of the approvals builds the revision again, and so ends this round too.
        let approved = serving.approved_audit().map(|audit| audit.streams).unwrap_or_default();
        if streams != approved {
            streams = approved;
            copiers.shutdown().await;
            copiers = copy_audit_log(&serving, &configured, &streams);
        }
        tokio::select! {
            biased;
            () = tasks.any_ended() => return,
            () = copiers.any_ended(), if !streams.is_empty() => return,
            Ok(()) = revisions.changed() => tasks.shutdown().await,
        }
    }
}

fn revision_tasks(serving: &TaskParts, view: &HealthCheck) -> Tasks {
    let TaskParts { active, state, store, health, .. } = serving;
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
    let has_logouts = facade.policy().upstreams.values().any(Upstream::reports_logouts);
    state.logout_channels.show_in(health.optional_check("logouts", has_logouts));
    if has_logouts {
        parts.forever(Arc::clone(&facade).check_logout_channels());
    }
    let view_report = ViewReport {
        age: Arc::clone(&state.view_age),
        bounds: facade.policy().freshness,
        has_database_server: store.is_shared(),
        health_check: view.clone(),
        meters: state.metrics.view.clone(),
    };
    parts.spawn(view_report.run());
    let has_homes = !active.settings.configured.borrow().compiled.homes.is_empty();
    if let Some(health_check) = health.optional_check("stand_ins", has_homes) {
        parts.forever(facade.report_stand_ins(health_check));
    }
    let archiver = serving.archiver();
    let has_buckets = archiver.archives.iter().any(|archive| archive.to.bucket().is_some());
    if let Some(health_check) = health.optional_check("audit_buckets", has_buckets) {
        let probes = Arc::clone(&serving.bucket_probes);
        parts.forever(serving.archiver().probe_buckets(probes, health_check));
    }
    if let Some(health_check) =
        health.optional_check("audit_archives", !archiver.archives.is_empty())
    {
        parts.forever(archiver.run(health_check));
    }
    parts
}

/// Starts the copies of the audit log for other systems.
fn copy_audit_log(
    serving: &TaskParts,
    configured: &LoadedConfig,
    streams: &[AuditStream],
) -> Tasks {
    let TaskParts { state, store, health, seams, .. } = serving;
    let mut parts = Tasks::default();
    let Some(health_check) = health.optional_check("audit_streams", !streams.is_empty()) else {
        return parts;
    };
    let log = StreamParts {
        store: Arc::clone(store),
        log: state.audit.clone(),
        heads: Arc::clone(&serving.heads),
        region: configured.compiled.policy.region.clone(),
        clock: Arc::clone(&seams.clock),
        blocking: Arc::clone(&seams.blocking),
        metrics: Arc::clone(&state.metrics),
    };
    let (copiers, report) = audit_streams(streams, &configured.directory, &log);
    for copier in copiers {
        parts.forever(copier.run());
    }
    parts.forever(report.run(health_check));
    parts
}
