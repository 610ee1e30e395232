//! Collects the overview that `exequatur status` and the status page show.

use std::sync::Arc;

use exequatur_admin_api::model::{ArchiveOverview, Overview};
use exequatur_control::{AgreementKeeper, recovery::backup::BackupWatch};
use exequatur_evidence::archives::BucketProbes;
use exequatur_privacy::Eraser;

use super::{
    federation::FederationWatch,
    inventory::{borders, signing_keys, stand_in_ends},
};
use crate::revision::ActiveRevision;

/// The parts that contribute to an overview.
pub(crate) struct Reporter {
    pub(crate) active: Arc<ActiveRevision>,
    pub(crate) federation: Arc<FederationWatch>,
    pub(crate) agreements: Arc<AgreementKeeper>,
    pub(crate) backups: Arc<BackupWatch>,
    pub(crate) bucket_probes: Arc<BucketProbes>,
    pub(crate) eraser: Arc<Eraser>,
}

impl Reporter {
    /// Asks every node, and returns what works.
    pub(crate) async fn overview(&self) -> Overview {
        let Self { active, federation, backups, eraser, .. } = self;
        let state = active.shared();
        let (regions, configuration) = federation.observe().await;
        let served = active.prepared().await;
        // An operator who has just tried a channel must not see the verdict of a second ago.
        state.logout_channels.check(&served.own.policy, state.clock.now());
        Overview {
            regions,
            faults: federation.health.faults(),
            agreements: self.agreements.open_agreements().await,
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
            stand_in_ends: stand_in_ends(&served),
            provider_subjects_until: (served.own.policy.resources.values())
                .filter_map(|resource| Some((resource.id.clone(), resource.migration_end()?)))
                .collect(),
            signing_keys: signing_keys(&served, &state.revocations.ledger().load().ledger),
            last_drill: federation.drills.last_outcome(),
            balancer_proofs: federation.drills.balancer_proofs(),
            backup: backups.overview(),
            archives: self.archives(),
            erasures: eraser.overview(),
            traffic: federation.traffic(),
        }
    }

    fn archives(&self) -> Vec<ArchiveOverview> {
        let configured = Arc::clone(&self.active.settings.configured.borrow());
        let archives = configured.compiled.settings.audit.archives.iter();
        archives
            .filter(|_| !self.active.is_rehearsal())
            .map(|archive| ArchiveOverview {
                name: archive.name.clone(),
                is_bucket: archive.to.bucket().is_some(),
                probe: self.bucket_probes.of(archive),
            })
            .collect()
    }
}
