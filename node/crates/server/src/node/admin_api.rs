//! Connects the admin API to the parts of the node, and supervises its tasks.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminListener, AdminService, RoleSource, ServiceParts,
    model::{ArchiveOverview, Overview},
};
use exequatur_consensus::consensus::Consensus;
use exequatur_control::{Failover, RegionControl};
use exequatur_issuance::audit::{CheckpointKeySource, Recheck, RecheckParts};
use exequatur_membership::{evidence_keys::KeyHistoryKeeper, resolve};
use exequatur_privacy::{Eraser, SubjectService};
use exequatur_store::CHECK_NOTE_PREFIX;
use tokio::sync::watch;

use super::{
    background_tasks::TaskParts,
    backup_watch::BackupWatch,
    inventory::{borders, signing_keys},
    overview::FederationWatch,
    tasks::Tasks,
};
use crate::admin::{
    self, AdminParts, AuditLogs, KeyStoreAccess, NodeView, OverviewSource, revocations::Revoker,
};

fn checkpoint_keys(keeper: KeyHistoryKeeper) -> CheckpointKeySource {
    Box::new(move || {
        let keeper = keeper.clone();
        Box::pin(async move {
            // The keeper's own task warns if the history cannot be read.
            let history = keeper.current().await.ok()?;
            Some(history.checkpoint_keys(keeper.region.as_str()))
        })
    })
}

/// Selects what the handlers need. Other regions' requests about a person are answered as long as the
/// result exists.
pub(super) fn connect(
    serving: &TaskParts,
    consensus: &Arc<Consensus>,
    control: RegionControl,
    federation: Arc<FederationWatch>,
    failover: Arc<Failover>,
    backups: Arc<BackupWatch>,
    eraser: Arc<Eraser>,
) -> AdminParts {
    let TaskParts { active, state, health, drills, .. } = serving;
    let custodian = serving.custodian_source();
    let overview: OverviewSource = Arc::new({
        let sources = Arc::new((
            serving.clone(),
            Arc::clone(&federation),
            control.clone(),
            backups,
            Arc::clone(&eraser),
        ));
        move || {
            let sources = Arc::clone(&sources);
            Box::pin(async move {
                overview(&sources.0, &sources.1, &sources.2, &sources.3, &sources.4).await
            })
        }
    });
    let view = NodeView {
        consensus: Arc::clone(consensus),
        view_age: Arc::clone(&state.view_age),
        drills: Arc::clone(drills),
        facade: active.facade.clone(),
    };
    let configured = Arc::clone(&active.settings.configured.borrow());
    let directory = resolve(&configured.directory, &configured.compiled.settings.cluster.directory);
    let key_history = KeyHistoryKeeper {
        region: active.facade.load().policy().region.clone(),
        consensus: Arc::clone(consensus),
        documents: active.documents.known(),
        store: Arc::clone(&serving.store),
    };
    AdminParts {
        audit: state.audit.clone(),
        configured: active.settings.configured.subscribe(),
        consensus: Arc::clone(consensus),
        control,
        drills: Arc::clone(drills),
        eraser,
        facade: active.facade.clone(),
        failover,
        health: Arc::clone(health),
        key_history: key_history.clone(),
        key_store: KeyStoreAccess::new(
            Arc::clone(&serving.key_rotator.store),
            serving.seams.clone(),
        ),
        logs: Arc::new(AuditLogs::new(
            Arc::clone(&serving.store),
            state.audit.clone(),
            Arc::clone(&serving.heads),
            active.facade.clone(),
            Arc::clone(&state.clock),
        )),
        overview,
        pending_revocations: Arc::new(move || federation.summary().pending_revocations),
        recheck: Arc::new(Recheck::new(RecheckParts {
            note: format!("{CHECK_NOTE_PREFIX}{}", consensus.own().node).into_bytes(),
            store: Arc::clone(&serving.store),
            log: state.audit.clone(),
            heads: Arc::clone(&serving.heads),
            keys: checkpoint_keys(key_history),
            clock: Arc::clone(&state.clock),
            directory,
            blocking: Arc::clone(&serving.seams.blocking),
            health_check: health.add_check("audit_check"),
            meters: state.metrics.audit_check.clone(),
        })),
        revoker: Revoker {
            facade: active.facade.clone(),
            consensus: Arc::clone(consensus),
            key_rotator: Arc::clone(&serving.key_rotator),
            store: Arc::clone(&serving.store),
        },
        subjects: SubjectService::new(
            active.facade.policy_source(),
            Arc::clone(&custodian),
            Arc::clone(consensus),
            serving.recorder(),
        ),
        custodian,
        view: Arc::new(view),
    }
}

/// Asks every node, and returns what works.
async fn overview(
    serving: &TaskParts,
    federation: &FederationWatch,
    control: &RegionControl,
    backups: &BackupWatch,
    eraser: &Eraser,
) -> Overview {
    let TaskParts { active, health, drills, state, .. } = serving;
    let (regions, configuration) = federation.observe().await;
    let served = active.prepared().await;
    // An operator who has just tried a channel must not see the verdict of a second ago.
    state.logout_channels.check(&served.own.policy, state.clock.now());
    Overview {
        regions,
        faults: health.faults(),
        agreements: control.agreements().open_agreements().await,
        configuration,
        transmitters: served
            .served()
            .flat_map(|region| state.logout_channels.transmitters(&region.policy))
            .collect(),
        logout_clients: served
            .served()
            .flat_map(|region| state.logout_channels.logout_clients(&region.policy))
            .collect(),
        borders: borders(&served, &state.revocations.current(), state.clock.now()),
        provider_subjects_until: (served.own.policy.resources.values())
            .filter_map(|resource| Some((resource.id.clone(), resource.migration_end()?)))
            .collect(),
        signing_keys: signing_keys(&served, &state.revocations.ledger().load().ledger),
        last_drill: drills.last_outcome(),
        backup: backups.overview(),
        archives: archives(serving),
        erasures: eraser.overview(),
    }
}

fn archives(serving: &TaskParts) -> Vec<ArchiveOverview> {
    let configured = Arc::clone(&serving.active.settings.configured.borrow());
    let archives = configured.compiled.settings.audit.archives.iter();
    archives
        .map(|archive| ArchiveOverview {
            name: archive.name.clone(),
            is_bucket: archive.to.bucket().is_some(),
            probe: serving.bucket_probes.of(archive),
        })
        .collect()
}

/// Serves the API until `stopped`. Its tasks do not end before the other tasks of the node.
pub(super) fn serve(
    tasks: &mut Tasks,
    serving: &TaskParts,
    parts: &AdminParts,
    listeners: Vec<AdminListener>,
    roles: RoleSource,
    stopped: &watch::Receiver<bool>,
) {
    let service_parts = ServiceParts {
        recorder: serving.recorder(),
        counted: Arc::clone(&serving.state.counted),
        clock: Arc::clone(&serving.state.clock),
        roles,
    };
    let (service, worker) = AdminService::new(admin::api(), parts, service_parts);
    tasks.spawn(async move {
        worker.run().await;
        // The worker ends with the listener when the node stops. The task must not end before the
        // others.
        std::future::pending::<()>().await;
    });
    for listener in listeners {
        let service = service.clone();
        let mut stopped = stopped.clone();
        tasks.spawn(async move {
            let stop = async move {
                // An error means that the node has been dropped, which also ends the service.
                let _ = stopped.wait_for(|stopped| *stopped).await;
            };
            Box::pin(listener.serve(service, stop)).await;
            // The listener has ended because the node is stopping. The task must not end before the
            // others.
            std::future::pending::<()>().await;
        });
    }
}
