//! Connects the [end of a recovery](RecoveryFinisher) to the parts of the node.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_consensus::consensus::{Consensus, control::ControlError};
use exequatur_control::{LedgerReader, RecoveryFinisher, RecoveryNode};
use exequatur_core::region::RegionNumber;
use exequatur_issuance::audit::{AuditFault, AuditLog};
use exequatur_ledger::{Bearer, Command, Ledger};
use exequatur_platform::telemetry::health::Health;
use exequatur_revocation::ViewAge;
use futures_util::future::BoxFuture;

use crate::facade::SharedState;

struct RecoveringNode {
    consensus: Arc<Consensus>,
    audit: AuditLog,
    view_age: Arc<ViewAge>,
}

/// Creates the finisher of a node whose view of revocations is [withheld](ViewAge::withhold).
pub(super) fn connect(
    state: &SharedState,
    health: &Health,
    consensus: &Arc<Consensus>,
) -> RecoveryFinisher {
    let node = RecoveringNode {
        consensus: Arc::clone(consensus),
        audit: state.audit.clone(),
        view_age: Arc::clone(&state.view_age),
    };
    RecoveryFinisher::new(
        Arc::new(node),
        Arc::clone(&state.store),
        state.audit.clone(),
        Arc::clone(&state.clock),
        health.add_check("recovery"),
    )
}

impl LedgerReader for RecoveringNode {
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

impl RecoveryNode for RecoveringNode {
    fn decide(&self, command: Command) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(self.consensus.decide(command))
    }

    fn record_losses(&self, sizes: BTreeMap<u64, u64>) -> BoxFuture<'_, Result<(), AuditFault>> {
        Box::pin(self.audit.record_recovered_losses(sizes))
    }

    fn begin_serving(&self) -> bool {
        self.view_age.release()
    }
}
