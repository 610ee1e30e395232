//! The tasks that concern the ledger: the node proposes required commands, sends revocations,
//! anchors its audit log, and serves operators.

use std::sync::Arc;

use exequatur_admin_api::{AdminListener, RoleSource};
use exequatur_audit::Event;
use exequatur_consensus::consensus::{Consensus, StandInResponder};
use exequatur_control::RegionControl;
use exequatur_drill::{DrillRunner, DrillWatch};
use exequatur_issuance::{drills::Drills, issuance_gate::IssuanceGate, keyring::KeyRing};
use exequatur_ledger::PolicyVersion;
use exequatur_membership::{ClusterPart, HealthExchange, Registry, RequiredProposals};
use exequatur_platform::seams::Seams;
use exequatur_platform::telemetry::operations::operations_router;
use exequatur_revocation::OutboxSender;
use tokio::sync::watch;

use super::{
    ConfigurationTasks, admin_api,
    anchoring::AnchorTask,
    background_tasks::TaskParts,
    backup_watch::BackupWatch,
    checkpoint_watch::watch_checkpoints,
    failover,
    heartbeat::HeartbeatParts,
    key_store_watch::{KEY_STORE, KeyStoreWatch},
    overview::FederationWatch,
    recovery, reports,
    status_page::StatusPage,
    tasks::Tasks,
};
use crate::{admin::NodeView, facade::Neighbours};

/// The parts for these tasks before the node serves requests.
pub(super) struct Member {
    /// The federation's conditions for issuing tokens.
    issuance_gate: IssuanceGate,
    anchoring: AnchorTask,
    heartbeat: HeartbeatParts,
    sender: OutboxSender,
    admin: Vec<AdminListener>,
    registry: Arc<Registry>,
}

/// Returns the conditions under which the federation lets this node issue tokens.
pub(super) fn gate_of_member(
    consensus: &Consensus,
    policy: &PolicyVersion,
    keys: &Arc<KeyRing>,
    seams: &Seams,
    drills: &Arc<Drills>,
) -> IssuanceGate {
    let shared = consensus.shared();
    let region = consensus.own().region;
    let keys = Arc::clone(keys);
    let clock = Arc::clone(&seams.clock);
    let drills = Arc::clone(drills);
    IssuanceGate::for_member(shared, region, keys, policy.digest, clock, drills)
}

impl Member {
    pub(super) fn new(
        issuance_gate: IssuanceGate,
        anchoring: AnchorTask,
        heartbeat: HeartbeatParts,
        sender: OutboxSender,
        admin: Vec<AdminListener>,
        cluster: &ClusterPart,
    ) -> Self {
        let registry = Arc::clone(&cluster.registry);
        Self { issuance_gate, anchoring, heartbeat, sender, admin, registry }
    }

    /// Returns the event about the operators' CA of the start, if operators connect over TCP.
    pub(super) fn operators_authorities(&self) -> Vec<Event> {
        self.admin.iter().filter_map(AdminListener::authorities_event).collect()
    }

    /// Starts all tasks. The admin API runs until `stopped`. Returns the routes of the
    /// operations listener.
    pub(super) fn serve(
        self,
        parts: &mut Tasks,
        serving: &TaskParts,
        consensus: &Arc<Consensus>,
        ConfigurationTasks { revisions, control }: ConfigurationTasks,
        stopped: &watch::Receiver<bool>,
    ) -> axum::Router {
        let TaskParts { active, state, store, key_rotator, health, drills, .. } = serving;
        parts.spawn(ClusterPart::report(Arc::clone(consensus), health.add_check("consensus")));
        let required_proposals = RequiredProposals {
            consensus: Arc::clone(consensus),
            clock: Arc::clone(&state.clock),
            rotator: Arc::clone(key_rotator),
            configuration: active.settings.announcement.subscribe(),
            drills: Arc::clone(drills),
            audit: state.audit.clone(),
        };
        parts.spawn(required_proposals.run());
        parts.spawn(self.issuance_gate.report(health.add_check("issuance")));
        parts.spawn(Arc::clone(&active.documents).run(Arc::clone(store)));
        parts.forever(Arc::clone(active).follow(health.add_check("federation_document")));
        self.anchoring.run(parts);
        let age = Arc::clone(&state.view_age);
        parts.spawn(self.registry.watch(Arc::clone(store), Arc::clone(consensus), age));
        parts.spawn(self.sender.run(health.add_check("revocations"), Arc::clone(&state.view_age)));
        if state.view_age.is_withheld() {
            parts.forever(recovery::connect(serving, consensus).run());
        }
        exchange_health(parts, serving, consensus);
        let federation =
            FederationWatch::new(serving, Arc::clone(consensus), control.revisions().ok().cloned());
        answer_neighbours(parts, serving, consensus, Arc::clone(&federation));
        let agreements = Arc::clone(control.agreements());
        reports::connect(consensus, &agreements, &federation);
        let roles = role_source(serving, &control);
        let failover = failover::connect(serving, consensus, &federation);
        parts.forever(Arc::clone(&failover).run());
        let backups = BackupWatch::new(serving);
        parts.forever(Arc::clone(&backups).run());
        let admin = admin_api::connect(
            serving,
            consensus,
            control,
            Arc::clone(&federation),
            failover,
            backups,
            super::erasures::start(parts, serving),
        );
        parts.forever(admin.key_history.clone().run());
        parts.forever(self.heartbeat.connect(serving, admin.key_history.clone()).run());
        let runner = DrillRunner {
            region: Arc::<NodeView>::clone(&admin.view),
            drills: Arc::clone(drills),
            consensus: Arc::clone(consensus),
            audit: state.audit.clone(),
            store: Arc::clone(store),
            machines: Arc::<FederationWatch>::clone(&federation),
            clock: Arc::clone(&state.clock),
        };
        parts.forever(DrillWatch::beside(&runner, Arc::clone(&state.metrics)).run());
        parts.forever(runner.run());
        parts.forever(federation.run());
        parts.forever(watch_checkpoints(serving.clone(), Arc::clone(consensus)));
        parts.forever(agreements.run());
        let page = StatusPage::new(Arc::clone(&state.clock), Arc::clone(&state.metrics));
        parts.forever(
            Arc::clone(&page).observe(Arc::clone(&admin.view), Arc::clone(&admin.overview)),
        );
        parts.spawn(keep_alive(Arc::clone(&admin.subjects)));
        if let Some(revisions) = revisions {
            parts.forever(revisions.run());
        }
        parts.forever(Arc::clone(&admin.recheck).run());
        admin_api::serve(parts, serving, &admin, self.admin, roles, stopped);
        operations_router(Arc::clone(health), Arc::clone(&state.metrics)).merge(page.router())
    }
}

/// Returns the roles of the revision in force. A node without revisions keeps those of its start.
fn role_source(serving: &TaskParts, control: &RegionControl) -> RoleSource {
    if let Ok(revisions) = control.revisions().cloned() {
        return Arc::new(move || revisions.roles());
    }
    let roles = serving.active.settings.configured.borrow().compiled.settings.effective_roles();
    let roles = Arc::new(roles);
    Arc::new(move || Ok(Arc::clone(&roles)))
}

/// Exchanges health with other nodes, and watches the key store, which their questions test.
fn exchange_health(parts: &mut Tasks, serving: &TaskParts, consensus: &Arc<Consensus>) {
    let TaskParts { active, state, key_rotator, health, seams, .. } = serving;
    let key_store = KeyStoreWatch {
        keys: Arc::clone(&key_rotator.store),
        rotator: Arc::clone(key_rotator),
        secrets: active.builder.secrets.clone(),
        facade: active.facade.clone(),
        blocking: Arc::clone(&seams.blocking),
        health_check: health.add_check(KEY_STORE),
        asked: Arc::default(),
    };
    let exchange = HealthExchange {
        consensus: Arc::clone(consensus),
        health: Arc::clone(health),
        age: Arc::clone(&state.view_age),
        asked: Arc::clone(&key_store.asked),
    };
    parts.forever(key_store.run());
    parts.forever(exchange.run());
}

/// Answers other regions' questions about their users, and this region's about its drill, until the
/// node stops.
fn answer_neighbours(
    parts: &mut Tasks,
    serving: &TaskParts,
    consensus: &Consensus,
    federation: Arc<FederationWatch>,
) {
    let facade = serving.active.facade.clone();
    let drills = Arc::clone(&serving.drills);
    let is_lost = Box::new(move |region| federation.is_lost(region));
    let answers: Arc<dyn StandInResponder> = Arc::new(Neighbours::new(facade, drills, is_lost));
    consensus.answer_with(&answers);
    parts.spawn(keep_alive(answers));
}

/// Keeps a responder for other regions alive until the node stops. Consensus has only a weak
/// reference to it.
async fn keep_alive<T: ?Sized>(responder: Arc<T>) {
    std::future::pending::<()>().await;
    drop(responder);
}
