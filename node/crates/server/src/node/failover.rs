//! Connects the [failover](Failover) to the parts of the node.

use std::sync::Arc;

use exequatur_admin_api::model::NodeSummary;
use exequatur_consensus::consensus::{Consensus, control::ControlError};
use exequatur_control::{Failover, FailoverNode, LedgerReader, issuance_obstacle};
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_issuance::audit::AuditLog;
use exequatur_ledger::{Bearer, Command, Ledger, membership::NodeId};
use exequatur_platform::{clock::Clock, telemetry::health::Health};
use futures_util::future::BoxFuture;

use crate::{facade::SharedState, status::FederationWatch};

struct ServingNode {
    audit: AuditLog,
    clock: Arc<dyn Clock>,
    health: Arc<Health>,
    consensus: Arc<Consensus>,
    federation: Arc<FederationWatch>,
}

/// Creates the failover of a node. Its questions fill the contacts of `federation`.
pub(super) fn connect(
    state: &SharedState,
    health: &Arc<Health>,
    consensus: &Arc<Consensus>,
    federation: &Arc<FederationWatch>,
) -> Arc<Failover> {
    let node = ServingNode {
        audit: state.audit.clone(),
        clock: Arc::clone(&state.clock),
        health: Arc::clone(health),
        consensus: Arc::clone(consensus),
        federation: Arc::clone(federation),
    };
    let contacts = Arc::clone(&federation.contacts);
    let clock = Arc::clone(&state.clock);
    Failover::new(Arc::new(node), contacts, state.recorder(), clock)
}

impl LedgerReader for ServingNode {
    fn own(&self) -> Bearer {
        self.consensus.own()
    }

    fn ledger(&self) -> Ledger {
        self.consensus.ledger()
    }

    fn has_quorum_without(&self, region: RegionNumber) -> bool {
        self.consensus.has_quorum_without(region, |_| true)
    }
}

impl FailoverNode for ServingNode {
    fn region_name(&self, region: RegionNumber) -> String {
        self.consensus.region_name(region)
    }

    fn region_number(&self, name: &RegionId) -> Result<RegionNumber, ControlError> {
        self.consensus.region_number(name)
    }

    fn ask(&self, region: RegionNumber, node: NodeId) -> BoxFuture<'_, Option<NodeSummary>> {
        Box::pin(async move { Some(self.federation.ask(region, node, false).await?.summary) })
    }

    fn decide(&self, command: Command) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(self.consensus.decide(command))
    }

    fn issuance_obstacle(&self) -> Option<String> {
        issuance_obstacle(&self.audit, &self.health, &self.consensus, self.clock.as_ref())
    }
}
