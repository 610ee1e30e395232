//! The revision that a node serves. [`ActiveRevision::install`] replaces it for all parts at once,
//! and [`ActiveRevision::follow`] builds it again when the federation changes.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_control::Trial;
use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_issuance::{issuance_gate::IssuanceGate, keyring::Signers};
use exequatur_membership::{DocumentFollower, KnownDocument, LoadedConfig, OwnConfiguration};
use exequatur_platform::telemetry::health::HealthCheck;
use exequatur_policy::config::{Audit, NodeSettings, StatusLists};
use exequatur_revocation::{RegisteredBorders, RegisteredClients};
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

use super::builder::{PreparedRevision, RevisionBuilder};
use crate::facade::{ActiveFacade, Facade, ServedRegion, SharedState};

/// The pause before a revision that could not be built is tried again.
const BUILD_AGAIN: Duration = Duration::from_secs(2);

/// What the parts of a node need of the revision in force. Each part subscribes to its own.
pub(crate) struct RevisionSettings {
    pub(crate) configured: watch::Sender<Arc<LoadedConfig>>,
    pub(crate) node: watch::Sender<Arc<NodeSettings>>,
    pub(crate) status_lists: watch::Sender<StatusLists>,
    /// The shortest age at which the view is stale for any request.
    pub(crate) max_staleness: watch::Sender<Duration>,
    /// The clients and borders whose tokens stay valid.
    pub(crate) clients: watch::Sender<Option<RegisteredClients>>,
    /// The configuration that the node announces in the ledger.
    pub(crate) announcement: watch::Sender<Option<OwnConfiguration>>,
}

/// The revision that the node serves.
pub(crate) struct ActiveRevision {
    pub(crate) facade: ActiveFacade,
    pub(crate) settings: RevisionSettings,
    pub(crate) builder: Arc<RevisionBuilder>,
    pub(crate) documents: Arc<DocumentFollower>,
    parts: FacadeParts,
    installed: Mutex<Installed>,
}

/// A revision, and a candidate that is tried with it.
#[derive(Clone)]
pub(crate) struct Installed {
    pub(crate) revision: Arc<PreparedRevision>,
    pub(crate) trial: Option<(Arc<PreparedRevision>, Arc<Trial>)>,
}

/// The parts of the endpoints' state that no revision changes.
pub(crate) struct FacadeParts {
    pub(crate) shared: SharedState,
    pub(crate) signers: Signers,
    pub(crate) issuance_gate: IssuanceGate,
}

impl RevisionSettings {
    /// Creates the settings with which a node starts. One that follows revisions does not know yet
    /// whether they are in force.
    pub(crate) fn new(revision: &PreparedRevision) -> Self {
        let configured = &revision.configured;
        let policy = &configured.compiled.policy;
        let settings = &configured.compiled.settings;
        let is_fixed = configured.source.is_none();
        let clients = is_fixed.then(|| RegisteredClients {
            numbers: Arc::new(policy.client_numbers.clone()),
            borders: RegisteredBorders::of(policy),
            as_of: None,
        });
        let announcement =
            OwnConfiguration { digest: FixedBytes(policy.own_digest), revision: None, label: None };
        Self {
            configured: watch::Sender::new(Arc::clone(configured)),
            node: watch::Sender::new(Arc::new(settings.clone())),
            status_lists: watch::Sender::new(settings.status_list),
            max_staleness: watch::Sender::new(max_staleness(revision)),
            clients: watch::Sender::new(clients),
            announcement: watch::Sender::new(is_fixed.then_some(announcement)),
        }
    }
}

impl ActiveRevision {
    pub(crate) fn new(
        revision: Arc<PreparedRevision>,
        settings: RevisionSettings,
        parts: FacadeParts,
        builder: Arc<RevisionBuilder>,
        documents: Arc<DocumentFollower>,
    ) -> Self {
        parts.signers.ring().set_failover_needs(revision.failover_needs.clone());
        let facade = ActiveFacade::new(parts.assemble(&revision, None, None));
        let installed = Mutex::new(Installed { revision, trial: None });
        Self { facade, settings, builder, documents, parts, installed }
    }

    /// Returns the state that the endpoints of all revisions share.
    pub(crate) const fn shared(&self) -> &SharedState {
        &self.parts.shared
    }

    /// Returns `[audit]` of the revision in force, as other regions have approved it for the records of
    /// their users. Returns `None` until the node has read those approvals.
    pub(crate) fn approved_audit(&self) -> Option<Audit> {
        let approvals = Arc::clone(&self.builder.approvals.borrow());
        let configured = Arc::clone(&self.settings.configured.borrow());
        let mut audit = (!approvals.is_unread)
            .then(|| configured.compiled.approved_audit(&approvals.hosted))?;
        if self.is_rehearsal() {
            // Folders and files too: one may be a mount, and a collector may read the other.
            audit.archives.clear();
            audit.streams.clear();
        }
        Some(audit)
    }

    /// Returns whether this node is the copy of a rehearsal.
    pub(crate) fn is_rehearsal(&self) -> bool {
        self.builder.is_rehearsal
    }

    /// Returns the revision that is served, as it was built last.
    pub(crate) async fn prepared(&self) -> Arc<PreparedRevision> {
        Arc::clone(&self.installed.lock().await.revision)
    }

    /// Serves a revision from now on.
    ///
    /// # Errors
    /// The federation has changed since it was prepared, and it cannot be built again.
    pub(crate) async fn install(&self, next: Installed) -> Result<(), String> {
        let mut installed = self.installed.lock().await;
        *installed = self.serve(next).await?;
        Ok(())
    }

    /// Builds the revision again, if the document or the approvals have changed.
    pub(crate) async fn rebuild(&self) -> Result<(), String> {
        let mut installed = self.installed.lock().await;
        *installed = self.serve(installed.clone()).await?;
        Ok(())
    }

    /// Builds the revision again after each change of the federation. Never returns.
    pub(crate) async fn follow(self: Arc<Self>, health_check: HealthCheck) -> Infallible {
        let mut documents = self.documents.known();
        let mut approvals = self.builder.approvals.subscribe();
        loop {
            // Both are marked before the rebuild, so that a change during it causes another one.
            documents.mark_unchanged();
            approvals.mark_unchanged();
            if let Err(cause) = self.rebuild().await {
                health_check.degraded(format!("the node cannot follow a change of the federation document or of approvals: {cause}"));
                sleep(BUILD_AGAIN).await;
            } else {
                health_check.ready();
                // The senders live as long as `self`.
                tokio::select! {
                    biased;
                    _ = documents.changed() => {}
                    _ = approvals.changed() => {}
                }
            }
        }
    }

    async fn serve(&self, Installed { revision, trial }: Installed) -> Result<Installed, String> {
        let known = self.documents.known().borrow().clone();
        let revision = self.under(&revision, &known.applied).await?;
        let mut tried = None;
        if let Some((candidate, trial)) = trial {
            let candidate = self.under(&candidate, &known.applied).await?;
            let trial = Arc::new(trial.with_candidate(Arc::clone(&candidate.own.policy)));
            tried = Some((candidate, trial));
        }
        let earlier = self.facade.load();
        let staged = known.next;
        let facade = self.parts.assemble(
            &revision,
            tried.as_ref().map(|(_, trial)| Arc::clone(trial)),
            Some(&earlier),
        );
        // The endpoints for a staged document are built in advance, so that they are ready when the
        // ledger activates it.
        let mut next = None;
        if let Some(document) = &staged
            && let Ok(prepared) = self.under(&revision, document).await
        {
            next =
                Some((document.policy.digest, self.parts.assemble(&prepared, None, Some(&facade))));
        }
        let next_digest = next.as_ref().map(|(digest, _)| *digest);
        self.parts.signers.ring().set_failover_needs(revision.failover_needs.clone());
        self.facade.store(facade, next);
        for replaced in earlier.stand_ins() {
            replaced.issuance_gate().let_requests_finish();
        }
        self.parts.issuance_gate.set_policies(known.applied.policy.digest, next_digest);
        self.publish(&revision);
        self.documents.set_prepared(staged.map(|staged| staged.policy.digest));
        Ok(Installed { revision, trial: tried })
    }

    /// Returns the revision for this federation document and the current approvals. It is built
    /// again only if either has changed.
    async fn under(
        &self,
        revision: &Arc<PreparedRevision>,
        known: &KnownDocument,
    ) -> Result<Arc<PreparedRevision>, String> {
        let configured = &revision.configured;
        if configured.compiled.federation == *known.document {
            let is_current = Arc::ptr_eq(&revision.approvals, &self.builder.approvals.borrow());
            return if is_current {
                Ok(Arc::clone(revision))
            } else {
                self.builder.rebuild(revision).await
            };
        }
        self.builder
            .build(
                Arc::new(configured.with_document(&known.document)),
                configured.content.clone(),
                revision,
            )
            .await
    }

    fn publish(&self, revision: &PreparedRevision) {
        let settings = &self.settings;
        let configured = &revision.configured;
        let node = &configured.compiled.settings;
        send_if_changed(&settings.node, Arc::new(node.clone()));
        send_if_changed(&settings.status_lists, node.status_list);
        send_if_changed(&settings.max_staleness, max_staleness(revision));
        settings.configured.send_replace(Arc::clone(configured));
    }
}

impl FacadeParts {
    fn assemble(
        &self,
        prepared: &PreparedRevision,
        trial: Option<Arc<Trial>>,
        earlier: Option<&Facade>,
    ) -> Facade {
        let build = |served: &ServedRegion, gate, earlier| {
            Facade::new(served.clone(), gate, self.signers.clone(), self.shared.clone(), earlier)
        };
        let stand_in = |served: &ServedRegion| {
            let mut known = earlier.into_iter().flat_map(Facade::stand_ins).map(Arc::as_ref);
            let earlier = known.find(|stand_in| stand_in.policy().region == served.policy.region);
            let copy = prepared.copies.get(&served.policy.region)?;
            let facade = build(served, self.issuance_gate.standing_in_for(*copy), earlier);
            Some(Arc::new(facade.continuing(earlier)))
        };
        let stand_ins = prepared.stand_ins.iter().filter_map(stand_in).collect();
        let facade = build(&prepared.own, self.issuance_gate.clone(), earlier);
        facade.with(stand_ins, trial).continuing(earlier)
    }
}

/// Replaces a value, and wakes its subscribers only if the value has changed.
pub(crate) fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
    }
}

fn max_staleness(revision: &PreparedRevision) -> Duration {
    let all = revision.served().map(|served| served.policy.staleness_min());
    Duration::from_secs(all.fold(revision.own.policy.staleness_min(), Ttl::min).seconds().into())
}
