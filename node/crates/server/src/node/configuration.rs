//! Builds the tasks that follow what the node serves: revisions and agreements.

use std::sync::Arc;

use exequatur_consensus::consensus::Consensus;
use exequatur_control::{
    AgreementKeeper, AgreementParts, ClusterFederation, Observations, RegionControl, RegionSecrets,
    RevisionParts, Revisions, SealedStore, SealingKeys, StartingRevision,
};
use exequatur_issuance::drills::Drills;
use exequatur_membership::ClusterPart;
use exequatur_platform::telemetry::health::Health;
use exequatur_policy::machine::MachineName;

use crate::revision::{ActiveRevision, NodeInstaller};

/// The tasks that follow what the node serves.
pub(super) struct ConfigurationTasks {
    /// Follows the revisions of the region, unless the node is part of another program.
    pub(super) revisions: Option<Box<Revisions>>,
    pub(super) control: RegionControl,
}

impl ConfigurationTasks {
    pub(super) fn new(
        starting: StartingRevision,
        name: Option<MachineName>,
        active: &Arc<ActiveRevision>,
        cluster: &ClusterPart,
        (keys, secrets): (SealingKeys, Arc<RegionSecrets>),
        drills: &Arc<Drills>,
        health: &Arc<Health>,
    ) -> Self {
        let state = active.shared();
        let store = &state.store;
        let seams = &active.builder.seams;
        let sealed = SealedStore::new(Arc::clone(store), Arc::clone(&seams.entropy), keys);
        let federation = Arc::new(ClusterFederation::new(cluster, Arc::clone(store)));
        let agreements = AgreementKeeper::new(AgreementParts {
            served: Arc::<ActiveRevision>::clone(active),
            federation: Arc::<ClusterFederation>::clone(&federation),
            sealed: sealed.clone(),
            secrets,
            audit: state.audit.clone(),
            recorder: state.recorder(),
            seams: seams.clone(),
        });
        let installer = Arc::new(NodeInstaller {
            active: Arc::clone(active),
            consensus: Arc::clone(&cluster.consensus),
            port: cluster.port.clone(),
        });
        let parts = RevisionParts {
            name,
            installer,
            ledger: federation,
            sealed,
            audit: state.audit.clone(),
            recorder: state.recorder(),
            observations: Observations {
                secret_uses: Arc::clone(&state.secret_uses),
                contacts: state.logout_channels.shared_contacts(),
                drills: Arc::clone(drills),
            },
            seams: seams.clone(),
        };
        let revisions = Revisions::new(starting, parts, health).map(Box::new);
        let handle = revisions.as_ref().map(|revisions| revisions.handle());
        Self { revisions, control: RegionControl::new(handle, agreements) }
    }

    /// Loads what is in force, and returns the number of the revision.
    pub(super) async fn begin(&mut self, consensus: &Consensus) -> Option<u64> {
        let agreements = self.control.agreements();
        Box::pin(agreements.begin()).await;
        consensus.agree_with(Arc::<AgreementKeeper>::downgrade(agreements));
        let revisions = self.revisions.as_mut()?;
        // Without the database, the check of the tokens that follows ends the start.
        let _ = Box::pin(revisions.poll()).await;
        revisions.number()
    }
}
