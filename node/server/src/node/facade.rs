//! Prepares what the OAuth endpoints need for a revision: keys, secrets, issuers' keys, documents.
//! A start, a plan and an apply all use [`RevisionBuilder::prepare`], so they find the same faults.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_exchange::seal::SealKeys;
use exequatur_issuance::{
    key_plan::{RESPONSE_ALGORITHM, RegionKeysError, held_keys},
    keyring::HeldKeys,
    secrets::{PAIRWISE, seal_keys, stand_in_keys},
};
use exequatur_keystore::KeyStore;
use exequatur_ledger::KeyPurpose;
use exequatur_membership::{LoadedConfig, resolve};
use exequatur_platform::clock::Clock;
use exequatur_policy::{
    config::{CompiledConfig, KeyLocation, NodeSettings, UpstreamFetch},
    region_policy::RegionPolicy,
    subject::PairwiseKey,
};
use exequatur_providers::{
    DocumentFetcher, DuplicateIssuer, Egress, EgressError, Introspector, IssuerSource, KeyAges,
    KeySets,
};

use super::{Machine, StartError};
use crate::facade::{ClientAuthorities, Documents, ServedRegion};

type Fetchers = dyn Fn(&Egress<'_>) -> Result<Arc<dyn DocumentFetcher>, EgressError> + Send + Sync;

/// Prepares revisions on this machine.
pub(super) struct RevisionBuilder {
    keys: Arc<dyn KeyStore>,
    fetchers: Box<Fetchers>,
    clock: Arc<dyn Clock>,
}

/// The parts of a revision that can be faulty. They need no database, and serve nothing yet.
pub(super) struct PreparedRevision {
    pub(super) configured: Arc<LoadedConfig>,
    pub(super) own: ServedRegion,
    /// The parts for other regions' users.
    pub(super) stand_ins: Vec<ServedRegion>,
    pub(super) held: HeldKeys,
}

/// A revision that is being prepared, and the one that it follows.
struct Preparation<'p> {
    builder: &'p RevisionBuilder,
    configured: &'p LoadedConfig,
    earlier: Option<&'p PreparedRevision>,
    held: &'p HeldKeys,
}

impl PreparedRevision {
    /// Returns the parts for the users of this region, and then those for other regions' users.
    pub(super) fn served(&self) -> impl Iterator<Item = &ServedRegion> {
        std::iter::once(&self.own).chain(&self.stand_ins)
    }
}

impl RevisionBuilder {
    pub(super) fn new<M: Machine>(keys: Arc<dyn KeyStore>, machine: &Arc<M>) -> Self {
        let (clock, machine) = (Arc::clone(&machine.seams().clock), Arc::clone(machine));
        Self { keys, fetchers: Box::new(move |egress| machine.fetcher(egress)), clock }
    }

    /// Prepares a revision. This reads files and the key store, and changes nothing. It takes over
    /// the cached keys of `earlier`, the revision that the node serves.
    pub(super) fn prepare(
        &self,
        configured: LoadedConfig,
        earlier: Option<&PreparedRevision>,
    ) -> Result<PreparedRevision, StartError> {
        let CompiledConfig { policy, settings, stand_ins, .. } = &configured.compiled;
        let keys = self.keys.as_ref();
        // Load keys before secrets: if both are missing, the error then names what `init` creates
        // first.
        let held = held_keys(keys, settings)?;
        let pairwise = keys
            .secret(PAIRWISE)?
            .map(|secret| PairwiseKey::new(secret.expose()))
            .ok_or(RegionKeysError::SecretMissing { name: PAIRWISE })?;
        let mut seal = seal_keys(keys, policy)?;
        // A new version of a secret takes effect with a restart, once every machine has it.
        if let Some(SealKeys { digest, own, to, from, .. }) = earlier.map(|it| it.own.seal.clone())
        {
            (seal.digest, seal.own) = (digest, own);
            seal.to.extend(to);
            seal.from.extend(from);
        }
        let preparation =
            Preparation { builder: self, configured: &configured, earlier, held: &held };
        let client_keys = Arc::new(preparation.client_keys()?);
        let other = |home: &RegionPolicy| {
            let secrets = match preparation.earlier_for(home) {
                Some(known) => (known.pairwise.clone(), known.seal.clone()),
                None => stand_in_keys(keys, &seal, home)?,
            };
            preparation.served_region(home, secrets, &client_keys)
        };
        let stand_ins = stand_ins.iter().map(other).collect::<Result<_, StartError>>()?;
        let own = preparation.served_region(policy, (pairwise, seal), &client_keys)?;
        Ok(PreparedRevision { configured: Arc::new(configured), own, stand_ins, held })
    }
}

impl Preparation<'_> {
    fn earlier_for(&self, policy: &RegionPolicy) -> Option<&ServedRegion> {
        self.earlier?.served().find(|served| served.policy.region == policy.region)
    }

    /// Prepares the parts for the users of a region: this one, or one that it stands in for.
    fn served_region(
        &self,
        policy: &RegionPolicy,
        (pairwise, seal): (PairwiseKey, SealKeys),
        client_keys: &Arc<KeySets>,
    ) -> Result<ServedRegion, StartError> {
        let NodeSettings { keys, status_list, .. } = &self.configured.compiled.settings;
        let (answers, publish_every) = (RESPONSE_ALGORITHM, status_list.publish_every);
        // After a change of `keys.access_token.algorithm`, the previous keys still sign for a while.
        let signing = self.held.algorithms(KeyPurpose::AccessToken).chain([keys.algorithm]);
        let signing = signing.chain(policy.resources.values().filter_map(|r| r.algorithm));
        let signing = signing.collect::<BTreeSet<_>>();
        let documents = Documents::new(policy, &signing, answers, keys.delegated, publish_every)?;
        let forwards = policy.upstreams.values().any(|it| !it.forward_logouts.is_empty());
        Ok(ServedRegion {
            introspector: self.introspector(policy)?,
            documents: Documents { certificates: keys.certificates, ..documents },
            authorities: Arc::new(ClientAuthorities::load(policy)?),
            keys: Arc::new(self.issuer_keys(policy)?),
            client_keys: Arc::clone(client_keys),
            neighbours: forwards.then(|| self.fetcher(None)).transpose()?,
            policy: Arc::new(policy.clone()),
            pairwise,
            seal,
        })
    }

    fn fetcher(
        &self,
        upstream: Option<&UpstreamFetch>,
    ) -> Result<Arc<dyn DocumentFetcher>, EgressError> {
        let egress = egress(self.configured);
        (self.builder.fetchers)(&upstream.map_or(egress, |upstream| Egress {
            ca_pem: authorities(upstream, self.configured),
            ..egress.for_upstream(upstream)
        }))
    }

    fn issuer_keys(&self, policy: &RegionPolicy) -> Result<KeySets, StartError> {
        let mut sources = Vec::new();
        // Providers with an introspection endpoint need no signing keys.
        let signing =
            upstreams(policy, self.configured).filter(|(_, it)| it.introspection.is_none());
        for (issuer, fetch) in signing {
            let fetcher = self.fetcher(Some(fetch))?;
            sources.push(IssuerSource::new(
                issuer,
                &fetch.keys,
                &self.configured.directory,
                fetcher,
            )?);
        }
        let source = |configured, issuer: &str| {
            let (_, fetch) = upstreams(policy, configured).find(|(known, _)| *known == issuer)?;
            Some((fetch, authorities(fetch, configured)))
        };
        let is_unchanged = |issuer: &str| {
            self.earlier.is_some_and(|it| {
                source(&*it.configured, issuer) == source(self.configured, issuer)
            })
        };
        let earlier = self.earlier_for(policy).map(|served| &*served.keys);
        Ok(self.key_sets(sources, KeyAges::STANDARD, earlier, is_unchanged)?)
    }

    /// Creates the cache for keys that clients publish, with each URL only once.
    fn client_keys(&self) -> Result<KeySets, StartError> {
        let CompiledConfig { policy, stand_ins, .. } = &self.configured.compiled;
        let published = std::iter::once(policy)
            .chain(stand_ins)
            .flat_map(|policy| policy.clients.keys().filter_map(|id| policy.published_keys(id)));
        let mut sources = Vec::new();
        for address in published.collect::<BTreeSet<&str>>() {
            let (keys, fetcher) = (KeyLocation::Url(address.to_owned()), self.fetcher(None)?);
            sources.push(IssuerSource::new(address, &keys, &self.configured.directory, fetcher)?);
        }
        let earlier = self.earlier.map(|it| &*it.own.client_keys);
        Ok(self.key_sets(sources, KeyAges::OF_CLIENTS, earlier, |_| true)?)
    }

    fn key_sets(
        &self,
        sources: Vec<IssuerSource>,
        ages: KeyAges,
        earlier: Option<&KeySets>,
        is_unchanged: impl Fn(&str) -> bool,
    ) -> Result<KeySets, DuplicateIssuer> {
        let proxy = &self.configured.compiled.settings.proxy;
        let keeps_proxy =
            self.earlier.is_some_and(|it| it.configured.compiled.settings.proxy == *proxy);
        match earlier.filter(|_| keeps_proxy) {
            Some(earlier) => earlier.successor(sources, ages, is_unchanged),
            None => KeySets::new(sources, ages, Arc::clone(&self.builder.clock)),
        }
    }

    /// Creates the introspection client for the provider whose tokens need introspection, if there is
    /// one.
    fn introspector(&self, policy: &RegionPolicy) -> Result<Option<Arc<Introspector>>, StartError> {
        let mut fetches = upstreams(policy, self.configured);
        let found = fetches.find_map(|(_, fetch)| Some((fetch, fetch.introspection.as_ref()?)));
        let Some((fetch, asked)) = found else { return Ok(None) };
        let secret = resolve(&self.configured.directory, &asked.secret_file);
        let (fetcher, clock) = (self.fetcher(Some(fetch))?, Arc::clone(&self.builder.clock));
        Ok(Some(Arc::new(Introspector::new(&fetch.name, asked, &secret, fetcher, clock)?)))
    }
}

/// Returns the content of a provider's `ca_file`, if the revision has it.
fn authorities<'c>(fetch: &UpstreamFetch, configured: &'c LoadedConfig) -> Option<&'c str> {
    configured.content.files.get(fetch.ca_file.as_ref()?).map(String::as_str)
}

/// Returns the providers of this region, or of one that it stands in for, by issuer.
fn upstreams<'c>(
    policy: &RegionPolicy,
    configured: &'c LoadedConfig,
) -> impl Iterator<Item = (&'c String, &'c UpstreamFetch)> + use<'c> {
    let settings = &configured.compiled.settings;
    let upstreams = if policy.region == configured.compiled.policy.region {
        Some(&settings.upstreams)
    } else {
        settings.stand_in_upstreams.get(&policy.region)
    };
    upstreams.into_iter().flatten()
}

/// Returns the settings for requests to a server that has none of its own.
#[must_use]
pub fn egress(configured: &LoadedConfig) -> Egress<'_> {
    let (directory, proxy) = (&configured.directory, configured.compiled.settings.proxy.as_ref());
    Egress { directory, proxy, ca_file: None, ca_pem: None, bearer_token: None }
}
