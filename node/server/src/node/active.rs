//! The revision that a node serves. [`ActiveRevision::install`] replaces it for all parts at once.

use std::{sync::Arc, time::Duration};

use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_issuance::{issuance_gate::IssuanceGate, keyring::Signers};
use exequatur_membership::{LoadedConfig, OwnConfiguration};
use exequatur_policy::{
    config::{NodeSettings, StatusLists},
    region_policy::RegionPolicy,
};
use exequatur_revocation::RegisteredClients;
use tokio::sync::watch;

use super::facade::PreparedRevision;
use crate::facade::{ActiveFacade, Facade, ServedRegion, SharedState, Trial};

/// What the parts of a node need of the revision in force. Each part subscribes to its own.
pub(super) struct RevisionSettings {
    pub(super) configured: watch::Sender<Arc<LoadedConfig>>,
    pub(super) node: watch::Sender<Arc<NodeSettings>>,
    pub(super) status_lists: watch::Sender<StatusLists>,
    /// The shortest age at which the view is stale for any request.
    pub(super) max_staleness: watch::Sender<Duration>,
    /// The clients whose tokens stay valid.
    pub(super) clients: watch::Sender<Option<RegisteredClients>>,
    /// What the ledger learns.
    pub(super) announcement: watch::Sender<Option<OwnConfiguration>>,
}

/// The revision that the node serves.
pub(super) struct ActiveRevision {
    pub(super) facade: ActiveFacade,
    pub(super) settings: RevisionSettings,
    parts: FacadeParts,
}

/// The parts of the endpoints' state that no revision changes.
pub(super) struct FacadeParts {
    pub(super) shared: SharedState,
    pub(super) signers: Signers,
    pub(super) issuance_gate: IssuanceGate,
}

impl RevisionSettings {
    /// Creates the settings with which a node starts. One that follows revisions does not know yet
    /// whether they are in force.
    pub(super) fn new(configured: &Arc<LoadedConfig>) -> Self {
        let (policy, settings) = (&configured.compiled.policy, &configured.compiled.settings);
        let is_fixed = configured.source.is_none();
        let numbers = || Arc::new(policy.client_numbers.clone());
        let clients = is_fixed.then(|| RegisteredClients { numbers: numbers(), as_of: None });
        let announcement =
            OwnConfiguration { digest: FixedBytes(policy.own_digest), revision: None };
        Self {
            configured: watch::Sender::new(Arc::clone(configured)),
            node: watch::Sender::new(Arc::new(settings.clone())),
            status_lists: watch::Sender::new(settings.status_list),
            max_staleness: watch::Sender::new(max_staleness(configured)),
            clients: watch::Sender::new(clients),
            announcement: watch::Sender::new(is_fixed.then_some(announcement)),
        }
    }
}

impl ActiveRevision {
    pub(super) fn new(
        prepared: &PreparedRevision,
        settings: RevisionSettings,
        parts: FacadeParts,
    ) -> Self {
        Self { facade: ActiveFacade::new(parts.assemble(prepared, None, None)), settings, parts }
    }

    /// Serves a revision from now on, and tries a candidate beside it.
    pub(super) fn install(&self, prepared: &PreparedRevision, trial: Option<Arc<Trial>>) {
        self.facade.store(self.parts.assemble(prepared, trial, Some(&self.facade.load())));
        let (settings, configured) = (&self.settings, &prepared.configured);
        let node = &configured.compiled.settings;
        send_if_changed(&settings.node, Arc::new(node.clone()));
        send_if_changed(&settings.status_lists, node.status_list);
        send_if_changed(&settings.max_staleness, max_staleness(configured));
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
            let earlier = known.find(|it| it.policy().region == served.policy.region);
            Arc::new(build(served, self.issuance_gate.standing_in_for(&served.policy), earlier))
        };
        let stand_ins = prepared.stand_ins.iter().map(stand_in).collect();
        build(&prepared.own, self.issuance_gate.clone(), earlier).with(stand_ins, trial)
    }
}

/// Replaces a value, and wakes its subscribers only if it is another one.
pub(super) fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
    }
}

fn max_staleness(configured: &LoadedConfig) -> Duration {
    let compiled = &configured.compiled;
    let others = compiled.stand_ins.iter().map(RegionPolicy::staleness_min);
    Duration::from_secs(others.fold(compiled.policy.staleness_min(), Ttl::min).seconds().into())
}
