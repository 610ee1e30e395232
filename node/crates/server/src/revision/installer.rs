//! Connects the region's revisions and agreements to the parts that serve requests.

use std::{
    any::Any,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_control::{Approvals, Installer, Prepared, ServedRevision, Standing, Trial};
use exequatur_core::region::RegionId;
use exequatur_ledger::KeyPurpose;
use exequatur_membership::{LoadedConfig, OwnConfiguration, PeerPort};
use exequatur_platform::{clock::within, error_chain::with_causes};
use exequatur_policy::{
    config::ConfigPart, federation::FederationDocument, region_policy::RegionPolicy,
};
use exequatur_revocation::{RegisteredBorders, RegisteredClients};
use futures_util::future::{BoxFuture, join, join_all};
use tokio::sync::watch;

use super::{
    active::{ActiveRevision, Installed, send_if_changed},
    builder::PreparedRevision,
    named_files::check_files,
};

/// The time that a check waits for the keys of providers.
const PROVIDERS_MAX: Duration = Duration::from_secs(2);

/// Prepares and installs revisions in a node.
pub(crate) struct NodeInstaller {
    pub(crate) active: Arc<ActiveRevision>,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) port: PeerPort,
}

impl Prepared for PreparedRevision {
    fn configured(&self) -> &Arc<LoadedConfig> {
        &self.configured
    }

    fn policy(&self) -> &Arc<RegionPolicy> {
        &self.own.policy
    }
}

/// Returns the parts of a revision that this module has prepared.
fn parts_of(prepared: Arc<dyn Prepared>) -> Result<Arc<PreparedRevision>, String> {
    let prepared: Arc<dyn Any + Send + Sync> = prepared;
    prepared.downcast().map_err(|_| "this node has not prepared the revision".to_owned())
}

/// Asks the providers of a revision whose keys the node has not fetched yet. Returns warnings.
async fn try_providers(prepared: &PreparedRevision) -> Vec<String> {
    let providers = || prepared.served().map(|served| &served.keys);
    let new = providers().filter(|keys| keys.status().iter().any(|issuer| issuer.fetches == 0));
    let keys = within(PROVIDERS_MAX, join_all(new.map(|keys| keys.refresh_due())));
    let user_apis = &prepared.own.user_apis;
    // The results are read below from the state of each provider.
    let _ = join(keys, join_all(user_apis.values().map(|api| api.check()))).await;
    let unusable = providers().flat_map(|keys| keys.status()).filter(|issuer| !issuer.usable);
    let faults = user_apis.values().filter_map(|api| api.fault());
    faults.chain(unusable.map(|issuer| issuer.to_string())).collect()
}

impl Installer for NodeInstaller {
    fn prepare(
        &self,
        configured: LoadedConfig,
        earlier: Arc<dyn Prepared>,
    ) -> BoxFuture<'_, Result<Arc<dyn Prepared>, String>> {
        Box::pin(async move {
            let builder = Arc::clone(&self.active.builder);
            let earlier = parts_of(earlier)?;
            let prepared = self.active.builder.run_blocking(move || {
                builder.prepare(configured, Some(&earlier)).map_err(|error| with_causes(&error))
            });
            let prepared: Arc<dyn Prepared> = Arc::new(prepared.await?);
            Ok(prepared)
        })
    }

    fn check(
        &self,
        configured: LoadedConfig,
        earlier: Arc<dyn Prepared>,
    ) -> BoxFuture<'_, Result<(Arc<dyn Prepared>, Vec<String>), String>> {
        Box::pin(async move {
            let builder = Arc::clone(&self.active.builder);
            let earlier = parts_of(earlier)?;
            let prepared = self.active.builder.run_blocking(move || {
                builder.prepare(configured, Some(&earlier)).map_err(|error| with_causes(&error))
            });
            let prepared = Arc::new(prepared.await?);
            let mut warnings = Vec::new();
            for fault in check_files(&prepared.configured, self.active.shared().clock.now()).await {
                let mut files = prepared.configured.compiled.files.iter();
                let named = files.find(|file| file.path == fault.value && file.key == fault.key);
                // A revision cannot repair a file of the machine settings, so a fault in one is
                // only a warning.
                if named.is_none_or(|file| file.part == ConfigPart::Revision) {
                    return Err(fault.message);
                }
                warnings.push(format!("the node would not start again: {}", fault.message));
            }
            warnings.extend(try_providers(&prepared).await);
            let prepared: Arc<dyn Prepared> = prepared;
            Ok((prepared, warnings))
        })
    }

    fn install(
        &self,
        number: u64,
        revision: Arc<dyn Prepared>,
        trial: Option<(Arc<dyn Prepared>, Arc<Trial>)>,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let trial = match trial {
                Some((candidate, trial)) => Some((parts_of(candidate)?, trial)),
                None => None,
            };
            self.active.install(Installed { revision: parts_of(revision)?, trial }).await?;
            self.active
                .shared()
                .metrics
                .regions
                .revision
                .set(number.try_into().unwrap_or(i64::MAX));
            Ok(())
        })
    }

    fn installed(&self) -> BoxFuture<'_, (Arc<FederationDocument>, Arc<dyn Prepared>)> {
        Box::pin(async move {
            let document = Arc::clone(&self.active.documents.known().borrow().applied.document);
            let prepared: Arc<dyn Prepared> = self.active.prepared().await;
            (document, prepared)
        })
    }

    fn key_purposes(&self) -> Vec<KeyPurpose> {
        let keys = self.active.facade.load().issuer().keys().list();
        keys.into_iter().map(|(purpose, _, _)| purpose).collect()
    }

    fn current_approvals(&self) -> Arc<Approvals> {
        Arc::clone(&self.active.builder.approvals.borrow())
    }

    fn set_standing(&self, standing: Option<Standing>) {
        let settings = &self.active.settings;
        self.active.shared().lacks_revision.store(standing.is_none(), Ordering::Relaxed);
        let announcement = standing.as_ref().map(|standing| standing.announcement);
        send_if_changed(&settings.announcement, announcement);
        if let Some(Standing { clients: numbers, read_at: as_of @ Some(_), .. }) = standing {
            // A node has a standing only for the revision that it has installed.
            let borders = RegisteredBorders::of(&settings.configured.borrow().compiled.policy);
            settings.clients.send_replace(Some(RegisteredClients { numbers, borders, as_of }));
        }
    }

    fn begin_pointer_read(&self) -> Box<dyn FnOnce() + Send> {
        Box::new(self.active.shared().view_age.begin_revision_read())
    }

    fn open_peer_port<'a>(
        &'a self,
        configured: &'a LoadedConfig,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.port.open(configured, self.active.shared().store.as_ref(), &self.consensus))
    }
}

impl ServedRevision for ActiveRevision {
    fn configured(&self) -> watch::Receiver<Arc<LoadedConfig>> {
        self.settings.configured.subscribe()
    }

    fn announcement(&self) -> watch::Receiver<Option<OwnConfiguration>> {
        self.settings.announcement.subscribe()
    }

    fn approvals(&self) -> &watch::Sender<Arc<Approvals>> {
        &self.builder.approvals
    }

    fn installed(&self) -> BoxFuture<'_, (Arc<LoadedConfig>, Arc<Approvals>)> {
        Box::pin(async move {
            let prepared = self.prepared().await;
            (Arc::clone(&prepared.configured), Arc::clone(&prepared.approvals))
        })
    }

    fn copy_faults<'a>(&'a self, home: &'a RegionId) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move { self.prepared().await.copy_faults(home) })
    }

    fn follow_approvals(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.rebuild())
    }
}
