//! Connects the admin API to the parts of the node, and supervises its tasks.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminEndpoint, AdminListenError, AdminListener, AdminService, RoleSource, ServiceParts,
};
use exequatur_control::{Failover, RegionControl};
use exequatur_evidence::{
    key_history::KeyHistoryKeeper,
    reading::AuditLogs,
    recheck::{CheckpointKeySource, Recheck, RecheckParts},
};
use exequatur_issuance::key_rotation::KeyRotator;
use exequatur_membership::{LoadedConfig, admin_socket, resolve};
use exequatur_platform::{net::certificate::PairFiles, seams::Seams, telemetry::metrics::Metrics};
use exequatur_privacy::SubjectService;
use tokio::sync::watch;

use super::{
    machine::Machine,
    retention::{custodians, trusted_heads},
    tasks::Tasks,
};
use crate::{
    admin::{self, AdminParts, KeyStoreAccess, NodeView, OverviewSource, Revoker},
    facade::SharedState,
    status::{FederationWatch, Reporter},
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
    reporter: &Arc<Reporter>,
    control: RegionControl,
    failover: Arc<Failover>,
    key_rotator: &Arc<KeyRotator>,
    seams: &Seams,
) -> AdminParts {
    let Reporter { active, federation, eraser, .. } = &**reporter;
    let FederationWatch { consensus, drills, health, .. } = &**federation;
    let federation = Arc::clone(federation);
    let eraser = Arc::clone(eraser);
    let state = active.shared();
    let heads = trusted_heads(consensus, &state.audit);
    let custodian = custodians(active);
    let overview: OverviewSource = Arc::new({
        let reporter = Arc::clone(reporter);
        move || {
            let reporter = Arc::clone(&reporter);
            Box::pin(async move { reporter.overview().await })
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
    let documents = active.documents.known();
    let key_history = KeyHistoryKeeper {
        region: active.facade.load().policy().region.clone(),
        consensus: Arc::clone(consensus),
        region_names: Arc::new(move || documents.borrow().region_names()),
        store: Arc::clone(&state.store),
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
        key_store: KeyStoreAccess::new(Arc::clone(&key_rotator.store), seams.clone()),
        logs: Arc::new(AuditLogs::new(
            Arc::clone(&state.store),
            state.audit.clone(),
            Arc::clone(&heads),
            Arc::clone(&state.clock),
        )),
        overview,
        pending_revocations: Arc::new(move || federation.summary().pending_revocations),
        recheck: Arc::new(Recheck::new(RecheckParts {
            node: consensus.own().node.to_string(),
            store: Arc::clone(&state.store),
            log: state.audit.clone(),
            heads: Arc::clone(&heads),
            keys: checkpoint_keys(key_history),
            clock: Arc::clone(&state.clock),
            directory,
            blocking: Arc::clone(&seams.blocking),
            health_check: health.add_check("audit_check"),
            meters: state.metrics.audit_check.clone(),
        })),
        revoker: Revoker {
            facade: active.facade.clone(),
            consensus: Arc::clone(consensus),
            key_rotator: Arc::clone(key_rotator),
            store: Arc::clone(&state.store),
        },
        subjects: SubjectService::new(
            active.facade.policy_source(),
            Arc::clone(&custodian),
            Arc::clone(consensus),
            state.recorder(),
        ),
        custodian,
        view: Arc::new(view),
    }
}

/// Serves the API until `stopped`. Its tasks do not end before the other tasks of the node.
pub(super) fn serve(
    tasks: &mut Tasks,
    state: &SharedState,
    parts: &AdminParts,
    listeners: Vec<AdminListener>,
    roles: RoleSource,
    stopped: &watch::Receiver<bool>,
) {
    let service_parts = ServiceParts {
        recorder: state.recorder(),
        counted: Arc::clone(&state.counted),
        clock: Arc::clone(&state.clock),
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

/// Opens the listeners of the admin API: the socket in the state directory, and the address
/// for other machines if there is one.
pub(super) async fn listen<M: Machine>(
    configured: &LoadedConfig,
    machine: &M,
    metrics: &Arc<Metrics>,
) -> Result<Vec<AdminListener>, AdminListenError> {
    let settings = &configured.compiled.settings;
    let directory = &configured.directory;
    let remote = settings.listen.admin.zip(settings.admin.as_ref());
    let remote = remote.map(|(address, admin)| AdminEndpoint::Tcp {
        address,
        certificate: PairFiles {
            certificates: resolve(directory, &admin.tls.certificate),
            key: resolve(directory, &admin.tls.private_key),
        },
        client_ca: resolve(directory, &admin.client_ca),
    });
    let mut listeners = Vec::new();
    for endpoint in
        std::iter::once(AdminEndpoint::Unix(admin_socket(&configured.state))).chain(remote)
    {
        listeners.push(machine.listen_for_operators(endpoint, metrics).await?);
    }
    Ok(listeners)
}
