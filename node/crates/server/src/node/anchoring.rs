//! The tasks that anchor this node's audit log, save its final checkpoints, and cosign the logs of
//! other regions.

use std::sync::Arc;

use exequatur_audit::Continuity;
use exequatur_consensus::consensus::Consensus;
use exequatur_evidence::{
    anchors::{Sealer, SealerParts},
    checkpoints::HeadKeeper,
    witness::Witness,
};
use exequatur_issuance::{audit::AuditLog, keyring::Signers};
use exequatur_platform::seams::Seams;
use exequatur_store::{Store, StoreError};

use super::tasks::Tasks;

/// Anchors this node's log and cosigns the logs of other regions.
pub(super) struct AnchorTask {
    sealer: Sealer,
    keeper: HeadKeeper,
    witness: Witness,
}

impl AnchorTask {
    /// Creates the tasks, and compares the log with the federation's anchor.
    pub(super) async fn open(
        consensus: &Arc<Consensus>,
        signers: &Signers,
        store: &Arc<dyn Store>,
        log: &AuditLog,
        seams: &Seams,
    ) -> Result<(Self, Continuity), StoreError> {
        let parts = SealerParts {
            consensus: Arc::clone(consensus),
            store: Arc::clone(store),
            log: log.clone(),
            signers: signers.clone(),
            clock: Arc::clone(&seams.clock),
        };
        let keeper = HeadKeeper {
            consensus: Arc::clone(consensus),
            store: Arc::clone(store),
            log: log.clone(),
        };
        let witness = Witness {
            consensus: Arc::clone(consensus),
            signers: signers.clone(),
            clock: Arc::clone(&seams.clock),
        };
        let (sealer, continuity) = Sealer::open(parts).await?;
        Ok((Self { sealer, keeper, witness }, continuity))
    }

    /// Starts the tasks, which run until the node stops.
    pub(super) fn run(self, parts: &mut Tasks) {
        parts.forever(self.sealer.run());
        parts.forever(self.keeper.run());
        parts.forever(self.witness.run());
    }
}
