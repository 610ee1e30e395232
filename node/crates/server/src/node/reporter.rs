//! Collects the overview that `exequatur status` and the status page show.

use std::sync::Arc;

use exequatur_admin_api::model::{ArchiveOverview, Overview};
use exequatur_archiver::BucketProbes;
use exequatur_control::{AgreementKeeper, recovery::backup::BackupWatch};
use exequatur_privacy::Eraser;

use super::{
    inventory::{borders, signing_keys},
    overview::FederationWatch,
};
use crate::revision::ActiveRevision;

/// The parts that contribute to an overview.
pub(super) struct Reporter {
    pub(super) active: Arc<ActiveRevision>,
    pub(super) federation: Arc<FederationWatch>,
    pub(super) agreements: Arc<AgreementKeeper>,
    pub(super) backups: Arc<BackupWatch>,
    pub(super) bucket_probes: Arc<BucketProbes>,
    pub(super) eraser: Arc<Eraser>,
}

impl Reporter {
    /// Asks every node, and returns what works.
    pub(super) async fn overview(&self) -> Overview {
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
            provider_subjects_until: (served.own.policy.resources.values())
                .filter_map(|resource| Some((resource.id.clone(), resource.migration_end()?)))
                .collect(),
            signing_keys: signing_keys(&served, &state.revocations.ledger().load().ledger),
            last_drill: federation.drills.last_outcome(),
            backup: backups.overview(),
            archives: self.archives(),
            erasures: eraser.overview(),
        }
    }

    fn archives(&self) -> Vec<ArchiveOverview> {
        let configured = Arc::clone(&self.active.settings.configured.borrow());
        let archives = configured.compiled.settings.audit.archives.iter();
        archives
            .map(|archive| ArchiveOverview {
                name: archive.name.clone(),
                is_bucket: archive.to.bucket().is_some(),
                probe: self.bucket_probes.of(archive),
            })
            .collect()
    }
}
