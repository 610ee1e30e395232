//! The tasks that concern the ledger: the node proposes required commands, sends revocations,
//! and anchors its audit log.

use std::sync::Arc;

use exequatur_consensus::consensus::Consensus;
use exequatur_issuance::{
    drills::Drills,
    issuance_gate::IssuanceGate,
    key_rotation::KeyRotator,
    key_store_watch::{KEY_STORE, KeyStoreWatch},
    keyring::KeyRing,
};
use exequatur_ledger::PolicyVersion;
use exequatur_membership::{ClusterPart, HealthExchange, Registry, RequiredProposals};
use exequatur_platform::{seams::Seams, telemetry::health::Health};
use exequatur_revocation::OutboxSender;

use super::{anchoring::AnchorTask, recovery, tasks::Tasks};
use crate::revision::ActiveRevision;

/// The parts for these tasks before the node serves requests.
pub(super) struct Member {
    /// The federation's conditions for issuing tokens.
    issuance_gate: IssuanceGate,
    anchoring: AnchorTask,
    sender: OutboxSender,
    registry: Arc<Registry>,
    consensus: Arc<Consensus>,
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
        sender: OutboxSender,
        cluster: &ClusterPart,
    ) -> Self {
        let registry = Arc::clone(&cluster.registry);
        let consensus = Arc::clone(&cluster.consensus);
        Self { issuance_gate, anchoring, sender, registry, consensus }
    }

    /// Starts the tasks.
    pub(super) fn serve(
        self,
        parts: &mut Tasks,
        active: &Arc<ActiveRevision>,
        key_rotator: &Arc<KeyRotator>,
        drills: &Arc<Drills>,
        health: &Arc<Health>,
        seams: &Seams,
    ) {
        let consensus = &self.consensus;
        let state = active.shared();
        let store = &state.store;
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
        // The ledger of a rehearsal lacks the keys of the real region, whose key store it may use.
        if !active.is_rehearsal() {
            let rotator = Arc::clone(key_rotator);
            let consensus = Arc::clone(consensus);
            let age = Arc::clone(&state.view_age);
            parts.forever(async move {
                rotator.keep_failover_keys(&consensus, &|| age.facts().age()).await
            });
        }
        parts.spawn(self.issuance_gate.report(health.add_check("issuance")));
        parts.spawn(Arc::clone(&active.documents).run(Arc::clone(store)));
        parts.forever(Arc::clone(active).follow(health.add_check("federation_document")));
        self.anchoring.run(parts);
        let age = Arc::clone(&state.view_age);
        parts.spawn(self.registry.watch(Arc::clone(store), Arc::clone(consensus), age));
        parts.spawn(self.sender.run(health.add_check("revocations"), Arc::clone(&state.view_age)));
        if state.view_age.is_withheld() {
            parts.forever(recovery::connect(state, health, consensus).run());
        }
        exchange_health(parts, active, consensus, key_rotator, health, seams);
    }
}

/// Exchanges health with other nodes, and watches the key store, which their questions test.
fn exchange_health(
    parts: &mut Tasks,
    active: &ActiveRevision,
    consensus: &Arc<Consensus>,
    key_rotator: &Arc<KeyRotator>,
    health: &Arc<Health>,
    seams: &Seams,
) {
    let state = active.shared();
    let facade = active.facade.clone();
    let key_store = KeyStoreWatch {
        keys: Arc::clone(&key_rotator.store),
        rotator: Arc::clone(key_rotator),
        secrets: active.builder.secrets.clone(),
        // All revisions share one issuer.
        issuer: facade.load().issuer(),
        takes_part_in_failover: Box::new(move || facade.load().takes_part_in_failover()),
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
