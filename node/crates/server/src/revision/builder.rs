//! Prepares what the OAuth endpoints need for a revision: keys, secrets, issuers' keys, documents.
//! A start, a plan and an apply all use [`RevisionBuilder::prepare`], so they find the same faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_control::{
    Approvals, RegionSecrets, SavedRevision, ServedKeys, StartingRevision, expected_homes,
    open_borders, run_blocking, served_copies,
};
use exequatur_core::region::RegionId;
use exequatur_issuance::{
    issuance_gate::HomeCopy,
    key_plan::{RESPONSE_ALGORITHM, RegionKeysError, held_keys},
    keyring::HeldKeys,
    secrets::seal_keys,
};
use exequatur_keystore::{KeyStore, Secrets};
use exequatur_ledger::{FailoverNeeds, KeyPurpose};
use exequatur_membership::{LoadedConfig, SharedFolder, resolve};
use exequatur_platform::{error_chain::with_causes, seams::Seams};
use exequatur_policy::{
    config::{KeyLocation, NodeSettings, ProviderFetch, ServedCopy},
    region_policy::RegionPolicy,
    revision::RevisionContent,
};
use exequatur_providers::{
    BorderClient, DocumentFetcher, DuplicateIssuer, Egress, EgressError, Introspector,
    IntrospectorError, IssuerSource, KeyAges, KeySets, UrlError, UserApiClient,
};
use serde_json::json;
use tokio::sync::watch;

use super::{
    rehearsal::PublishedDocuments, saved_key_sets::SavedKeySets, trusted_files::TrustedFiles,
};
use crate::facade::{AuthorityError, ClientAuthorities, Documents, DocumentsError, ServedRegion};

type Fetchers = dyn Fn(&Egress<'_>) -> Result<Arc<dyn DocumentFetcher>, EgressError> + Send + Sync;

/// The reason why this machine cannot serve a revision.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum PrepareError {
    #[error(transparent)]
    ClientAuthority(#[from] AuthorityError),
    #[error(transparent)]
    Documents(#[from] DocumentsError),
    #[error(transparent)]
    Egress(#[from] EgressError),
    #[error(transparent)]
    Folder(#[from] SharedFolder),
    #[error(transparent)]
    Introspector(#[from] IntrospectorError),
    #[error(transparent)]
    Issuers(#[from] DuplicateIssuer),
    #[error(transparent)]
    Keys(#[from] RegionKeysError),
    #[error(
        "the revision lacks the certificates of `{}` (`ca_file`): put that file where the command reads \
         the region file, with PEM certificates and without a private key",
        .0.escape_debug()
    )]
    MissingAuthorities(String),
    #[error(transparent)]
    Url(#[from] UrlError),
}

/// Prepares revisions on this machine.
pub(crate) struct RevisionBuilder {
    pub(crate) keys: Arc<dyn KeyStore>,
    /// The secrets of the start. A new version takes effect with a restart.
    pub(crate) secrets: Secrets,
    fetchers: Box<Fetchers>,
    pub(crate) trusted_files: Arc<TrustedFiles>,
    pub(crate) saved_key_sets: Arc<SavedKeySets>,
    pub(crate) seams: Seams,
    /// What other regions have approved, which limits each revision.
    pub(crate) approvals: watch::Sender<Arc<Approvals>>,
    /// True on the copy of a rehearsal, where no revision writes to another machine.
    pub(crate) is_rehearsal: bool,
}

/// The parts of a revision that can be faulty. They need no database, and serve nothing yet.
pub(crate) struct PreparedRevision {
    pub(crate) configured: Arc<LoadedConfig>,
    pub(crate) own: ServedRegion,
    /// The parts for other regions' users.
    pub(crate) stand_ins: Vec<ServedRegion>,
    /// The copies that these parts were made from, by their home regions.
    pub(crate) copies: BTreeMap<RegionId, HomeCopy>,
    /// The failover keys that those parts sign with.
    pub(crate) failover_needs: FailoverNeeds,
    pub(crate) held: HeldKeys,
    pub(crate) secrets: Arc<RegionSecrets>,
    /// The approvals with which it was prepared.
    pub(crate) approvals: Arc<Approvals>,
    /// The providers of each region whose users are served.
    providers: BTreeMap<RegionId, Providers>,
}

/// The providers of a region by issuer, and the texts of the files that their `ca_file` names.
struct Providers {
    fetches: BTreeMap<String, ProviderFetch>,
    files: BTreeMap<String, String>,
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
    pub(crate) fn served(&self) -> impl Iterator<Item = &ServedRegion> {
        std::iter::once(&self.own).chain(&self.stand_ins)
    }

    /// Returns why the copy of a region is not served, or parts of it.
    pub(crate) fn copy_faults(&self, home: &RegionId) -> Vec<String> {
        if let Some(served) = self.stand_ins.iter().find(|served| served.policy.region == *home) {
            return served.faults.clone();
        }
        let prefix = format!("`{home}`: ");
        let faults = self.own.faults.iter().filter_map(|fault| fault.strip_prefix(&prefix));
        faults.map(str::to_owned).collect()
    }
}

impl RevisionBuilder {
    /// Creates a builder. `fetchers` creates the clients for other servers.
    pub(crate) fn new(
        keys: Arc<dyn KeyStore>,
        secrets: Secrets,
        fetchers: Box<Fetchers>,
        seams: Seams,
    ) -> Self {
        let trusted_files = Arc::new(TrustedFiles::new(Arc::clone(&seams.clock)));
        let saved_key_sets =
            Arc::new(SavedKeySets::new(Arc::clone(&seams.clock), Arc::clone(&seams.blocking)));
        Self {
            keys,
            secrets,
            fetchers,
            trusted_files,
            saved_key_sets,
            seams,
            approvals: watch::Sender::default(),
            is_rehearsal: false,
        }
    }

    /// Returns the builder for the copy of a rehearsal.
    pub(crate) fn for_rehearsal(self) -> Self {
        let open = self.fetchers;
        let fetchers: Box<Fetchers> =
            Box::new(move |egress| Ok(Arc::new(PublishedDocuments(open(egress)?))));
        Self { fetchers, is_rehearsal: true, ..self }
    }

    /// Compiles and prepares a content, with the machine settings and the document of `machine`.
    pub(crate) async fn build(
        self: &Arc<Self>,
        machine: Arc<LoadedConfig>,
        content: RevisionContent,
        earlier: &Arc<PreparedRevision>,
    ) -> Result<Arc<PreparedRevision>, String> {
        let builder = Arc::clone(self);
        let earlier = Arc::clone(earlier);
        self.run_blocking(move || {
            let prepared = builder.prepare(machine.with_revision(&content)?, Some(&earlier));
            prepared.map(Arc::new).map_err(|error| with_causes(&error))
        })
        .await
    }

    /// Runs work that uses the key store or files.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        run_blocking(&self.seams.blocking, work).await
    }

    /// Prepares a revision. This reads files and the key store, and changes nothing. It takes over
    /// the cached keys of `earlier`, the revision that the node serves.
    pub(crate) fn prepare(
        &self,
        configured: LoadedConfig,
        earlier: Option<&PreparedRevision>,
    ) -> Result<PreparedRevision, PrepareError> {
        // This comes first, because the preparation reads files in the folders.
        configured.check_folders_apart()?;
        if let Some(file) = configured.missing_authorities() {
            return Err(PrepareError::MissingAuthorities(file.path.clone()));
        }
        let compiled = &configured.compiled;
        let keys = self.keys.as_ref();
        let held = held_keys(keys, &compiled.settings)?;
        let secrets = Arc::new(RegionSecrets::read(&self.secrets)?);
        let mut seal = seal_keys(&self.secrets, compiled.policy.region_number)?;
        let approvals = Arc::clone(&self.approvals.borrow());
        let preparation =
            Preparation { builder: self, configured: &configured, earlier, held: &held };
        let (copies, mut faults) = served_copies(compiled, &approvals, &seal);
        let home_copies = copies
            .iter()
            .map(|(copy, _, identity)| (copy.policy.region.clone(), *identity))
            .collect();
        let failover_needs =
            copies.iter().map(|(copy, _, identity)| (identity.home, copy.algorithms())).collect();
        let policy = open_borders(compiled, &approvals, &secrets, &mut seal);
        let client_keys =
            Arc::new(preparation.client_keys(copies.iter().map(|(copy, ..)| &copy.policy))?);
        let own_providers = Providers {
            fetches: compiled.settings.providers.clone(),
            files: configured.content.files.clone(),
        };
        let own = preparation.served_region(
            policy,
            &own_providers,
            (secrets.pairwise(), seal),
            &client_keys,
        )?;
        let mut providers = BTreeMap::from([(own.policy.region.clone(), own_providers)]);
        let mut stand_ins = Vec::new();
        for (copy, secrets, _) in copies {
            let ServedCopy {
                policy,
                providers: fetches,
                files,
                faults: left_out,
                keyless_providers,
                certificates,
                ..
            } = copy;
            let home = policy.region.clone();
            let theirs = Providers { fetches, files };
            // What another region has sent must not prevent a revision of this one.
            match preparation.served_region(policy, &theirs, secrets, &client_keys) {
                Ok(served) => {
                    // Services must get the same key set from both sides.
                    let documents = Documents { certificates, ..served.documents.clone() };
                    stand_ins.push(ServedRegion {
                        faults: left_out,
                        keyless_providers,
                        documents,
                        ..served
                    });
                }
                Err(error) => {
                    faults.push(format!("`{home}`: {}", with_causes(&error).escape_debug()));
                }
            }
            providers.insert(home, theirs);
        }
        let own =
            ServedRegion { faults, expected_homes: expected_homes(compiled, &approvals), ..own };
        Ok(PreparedRevision {
            configured: Arc::new(configured),
            own,
            stand_ins,
            copies: home_copies,
            failover_needs,
            held,
            secrets,
            approvals,
            providers,
        })
    }

    /// Prepares a revision again, with the present approvals.
    pub(crate) async fn rebuild(
        self: &Arc<Self>,
        revision: &Arc<PreparedRevision>,
    ) -> Result<Arc<PreparedRevision>, String> {
        let builder = Arc::clone(self);
        let revision = Arc::clone(revision);
        self.run_blocking(move || {
            let prepared =
                builder.prepare(LoadedConfig::clone(&revision.configured), Some(&revision));
            prepared.map(Arc::new).map_err(|error| with_causes(&error))
        })
        .await
    }
}

impl Preparation<'_> {
    fn earlier_for(&self, policy: &RegionPolicy) -> Option<&ServedRegion> {
        self.earlier?.served().find(|served| served.policy.region == policy.region)
    }

    /// Prepares the parts for the users of a region: this one, or one that it stands in for.
    fn served_region(
        &self,
        policy: RegionPolicy,
        providers: &Providers,
        (pairwise, seal): ServedKeys,
        client_keys: &Arc<KeySets>,
    ) -> Result<ServedRegion, PrepareError> {
        let shared = Arc::new(policy);
        let policy = &*shared;
        let NodeSettings { keys, status_list, .. } = &self.configured.compiled.settings;
        let answers = RESPONSE_ALGORITHM;
        let publish_every = status_list.publish_every;
        // After a change of `keys.access_token.algorithm`, the previous keys still sign for a while.
        let signing = self.held.algorithms(KeyPurpose::AccessToken).chain([keys.algorithm]);
        let signing = signing.chain(policy.resources.values().filter_map(|r| r.algorithm));
        let signing = signing.collect::<BTreeSet<_>>();
        let documents = Documents::new(policy, &signing, answers, keys.delegated, publish_every)?;
        let forwards =
            policy.providers.values().any(|provider| !provider.forward_logouts.is_empty());
        Ok(ServedRegion {
            introspector: self.introspector(policy, providers)?,
            user_apis: self.user_apis(policy, providers)?,
            documents: Documents { certificates: keys.certificates, ..documents },
            authorities: Arc::new(ClientAuthorities::load(policy)?),
            keys: Arc::new(self.issuer_keys(policy, providers)?),
            client_keys: Arc::clone(client_keys),
            neighbours: forwards.then(|| self.fetcher(None)).transpose()?,
            borders: self.border_client(policy)?,
            policy: Arc::clone(&shared),
            faults: Vec::new(),
            expected_homes: BTreeSet::new(),
            keyless_providers: Vec::new(),
            pairwise,
            seal,
        })
    }

    fn border_client(
        &self,
        policy: &RegionPolicy,
    ) -> Result<Option<Arc<BorderClient>>, EgressError> {
        let mut routes = policy.clients.values().flat_map(|client| &client.routes);
        let crosses = routes.any(|route| route.requirements.border.is_some());
        if !crosses || policy.home_elsewhere().is_some() {
            return Ok(None);
        }
        let secrets = self.configured.folders.secrets.clone();
        Ok(Some(Arc::new(BorderClient::new(self.fetcher(None)?, secrets))))
    }

    fn fetcher(
        &self,
        provider: Option<(&ProviderFetch, &Providers)>,
    ) -> Result<Arc<dyn DocumentFetcher>, EgressError> {
        let egress = egress(self.configured);
        let Some((provider, providers)) = provider else { return (self.builder.fetchers)(&egress) };
        // A `ca_file` that the revision or the copy lacks has no certificates. It is never read from the disk.
        let ca_pem = Some(providers.authorities(provider).unwrap_or_default());
        (self.builder.fetchers)(&Egress { ca_pem, ..egress.for_provider(provider) })
    }

    fn issuer_keys(
        &self,
        policy: &RegionPolicy,
        providers: &Providers,
    ) -> Result<KeySets, PrepareError> {
        let mut sources = Vec::new();
        let signing = providers.fetches.iter().filter(|(_, fetch)| fetch.needs_keys);
        for (issuer, fetch) in signing {
            let fetcher = self.fetcher(Some((fetch, providers)))?;
            let source =
                IssuerSource::new(issuer, &fetch.keys, &self.configured.folders.secrets, fetcher)?;
            // Keys from another address, or under other authorities, were trusted by another revision.
            let origin = (fetch.keys.url(), &fetch.ca_file, providers.authorities(fetch));
            let owner = format!("provider {} {issuer}", policy.region);
            let saved = self.builder.saved_key_sets.slot(owner, &json!(origin).to_string());
            let source = source.with_saved_keys(saved);
            sources.push(
                source.with_recorder(Arc::<TrustedFiles>::clone(&self.builder.trusted_files)),
            );
        }
        let before = self.earlier.and_then(|earlier| earlier.providers.get(&policy.region));
        let is_unchanged = |issuer: &str| {
            before.is_some_and(|before| before.source(issuer) == providers.source(issuer))
        };
        let earlier = self.earlier_for(policy).map(|served| &*served.keys);
        Ok(self.key_sets(sources, KeyAges::STANDARD, earlier, is_unchanged)?)
    }

    /// Creates the cache for keys that clients publish, with each URL only once.
    fn client_keys<'a>(
        &'a self,
        stand_ins: impl Iterator<Item = &'a RegionPolicy>,
    ) -> Result<KeySets, PrepareError> {
        let published = std::iter::once(&self.configured.compiled.policy)
            .chain(stand_ins)
            .flat_map(|policy| policy.clients.keys().filter_map(|id| policy.published_keys(id)));
        let mut sources = Vec::new();
        for address in published.collect::<BTreeSet<&str>>() {
            let keys = KeyLocation::Url(address.to_owned());
            let fetcher = self.fetcher(None)?;
            let source =
                IssuerSource::new(address, &keys, &self.configured.folders.secrets, fetcher)?;
            let saved = self.builder.saved_key_sets.slot(format!("client {address}"), address);
            sources.push(source.with_saved_keys(saved));
        }
        let earlier = self.earlier.map(|earlier| &*earlier.own.client_keys);
        Ok(self.key_sets(sources, KeyAges::OF_CLIENTS, earlier, |_| true)?)
    }

    fn key_sets(
        &self,
        sources: Vec<IssuerSource>,
        ages: KeyAges,
        earlier: Option<&KeySets>,
        is_unchanged: impl Fn(&str) -> bool,
    ) -> Result<KeySets, DuplicateIssuer> {
        // The cached key sets fetch through the earlier proxy, so they are kept only if it is
        // unchanged.
        match earlier.filter(|_| self.keeps_proxy()) {
            Some(earlier) => earlier.successor(sources, ages, is_unchanged),
            None => KeySets::new(sources, ages, Arc::clone(&self.builder.seams.clock)),
        }
    }

    fn keeps_proxy(&self) -> bool {
        let proxy = &self.configured.compiled.settings.proxy;
        self.earlier.is_some_and(|earlier| earlier.configured.compiled.settings.proxy == *proxy)
    }

    /// Creates the clients for user APIs. One with the same settings as before is kept with its answers, so
    /// that an `apply` does not ask about every user again.
    fn user_apis(
        &self,
        policy: &RegionPolicy,
        providers: &Providers,
    ) -> Result<BTreeMap<String, Arc<UserApiClient>>, PrepareError> {
        let before = self.earlier.and_then(|earlier| earlier.providers.get(&policy.region));
        let mut clients = BTreeMap::new();
        for (issuer, provider) in
            policy.providers.iter().filter(|(iss, provider)| **iss == provider.issuer)
        {
            let Some(api) = &provider.user_api else { continue };
            let keeps_route = self.keeps_proxy()
                && before.is_some_and(|before| before.source(issuer) == providers.source(issuer));
            let earlier = self.earlier_for(policy).and_then(|served| served.user_apis.get(issuer));
            let client = match earlier.filter(|client| keeps_route && client.is_for(provider)) {
                Some(client) => Arc::clone(client),
                None => {
                    let fetcher =
                        self.fetcher(providers.fetches.get(issuer).zip(Some(providers)))?;
                    let clock = Arc::clone(&self.builder.seams.clock);
                    Arc::new(UserApiClient::new(
                        provider,
                        api,
                        &self.configured.folders.secrets,
                        fetcher,
                        clock,
                    ))
                }
            };
            clients.insert(issuer.clone(), client);
        }
        Ok(clients)
    }

    /// Creates the introspection client for the provider whose tokens need introspection, if there is
    /// one. Another build of the same revision keeps the client, so that refused credentials are not
    /// tried again at once.
    fn introspector(
        &self,
        policy: &RegionPolicy,
        providers: &Providers,
    ) -> Result<Option<Arc<Introspector>>, PrepareError> {
        let mut fetches = providers.fetches.iter();
        let found = fetches.find_map(|(_, fetch)| Some((fetch, fetch.introspection.as_ref()?)));
        let Some((fetch, asked)) = found else { return Ok(None) };
        let same =
            self.earlier.filter(|earlier| earlier.configured.content == self.configured.content);
        let before = same.and_then(|earlier| earlier.providers.get(&policy.region));
        if before.is_some_and(|before| {
            before.fetches == providers.fetches && before.files == providers.files
        }) && let Some(kept) =
            self.earlier_for(policy).and_then(|earlier| earlier.introspector.clone())
        {
            return Ok(Some(kept));
        }
        let secret = resolve(&self.configured.folders.secrets, &asked.secret_file);
        let fetcher = self.fetcher(Some((fetch, providers)))?;
        let clock = Arc::clone(&self.builder.seams.clock);
        Ok(Some(Arc::new(Introspector::new(&fetch.name, asked, &secret, fetcher, clock)?)))
    }
}

impl Providers {
    /// Returns the content of a provider's `ca_file`, if the revision or the copy has it.
    fn authorities(&self, fetch: &ProviderFetch) -> Option<&str> {
        self.files.get(fetch.ca_file.as_ref()?).map(String::as_str)
    }

    /// Returns all that decides where the keys of a provider come from.
    fn source(&self, issuer: &str) -> Option<(&ProviderFetch, Option<&str>)> {
        self.fetches.get(issuer).map(|fetch| (fetch, self.authorities(fetch)))
    }
}

/// Prepares the machine's copy of the revision in force, so that files which were never applied
/// cannot prevent a start. Without a usable copy, it prepares the files.
pub(crate) fn prepare_start(
    files: LoadedConfig,
    builder: &RevisionBuilder,
) -> Result<(Arc<PreparedRevision>, StartingRevision), PrepareError> {
    let saved = files.source.as_ref().and_then(|_| SavedRevision::read(&files.state));
    let copy = saved.as_ref().and_then(|saved| {
        let prepared = builder.prepare(files.with_revision(&saved.content).ok()?, None).ok()?;
        Some((prepared, saved.content.clone()))
    });
    let (prepared, content) = match copy {
        Some(copy) => copy,
        None => (builder.prepare(files.clone(), None)?, files.content.clone()),
    };
    let prepared = Arc::new(prepared);
    Ok((Arc::clone(&prepared), StartingRevision { prepared, content, files, saved }))
}

/// Returns the settings for requests to a server that has none of its own.
#[must_use]
pub fn egress(configured: &LoadedConfig) -> Egress<'_> {
    let directory = &configured.folders.secrets;
    let proxy = configured.compiled.settings.proxy.as_ref();
    Egress { directory, proxy, ca_file: None, ca_pem: None, bearer_token: None }
}
