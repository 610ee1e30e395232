//! The state that all endpoints share: the policy, the keys, and what they keep in memory.

pub(super) mod arrivals;
pub(super) mod border_traffic;
pub(super) mod cache;
mod continuity;
mod counted_signals;
pub(super) mod documents;
pub(super) mod exchanged_tokens;
mod forgeries;
pub(super) mod forgetting;
pub(super) mod forwarded_logouts;
mod known_signers;
pub(super) mod logout_channels;
mod outages;
mod presence;
pub(super) mod recent_users;
pub(super) mod refusal_log;
mod seen_logins;
mod served_clients;
mod stand_in;
pub(super) mod used_proofs;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    num::NonZeroU32,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use exequatur_admin_api::Recorder;
use exequatur_control::{SecretUses, Trial};
use exequatur_core::{
    refusal::{self, RefusalId},
    region::RegionId,
};
use exequatur_exchange::{seal::SealKeys, signals::all_streams, token::OpaqueOrigin};
use exequatur_issuance::{
    audit::{AuditLog, CountedRefusals, PersonalKeys},
    issuance_gate::IssuanceGate,
    issuer::Issuer,
    keyring::Signers,
    stored_tokens::StoredTokens,
};
use exequatur_ledger::KeySet;
use exequatur_platform::{
    clock::{Clock, every},
    entropy::Entropy,
    rate::{ClientRate, ClientRateLimiter},
    telemetry::metrics::Metrics,
};
use exequatur_policy::{
    client::Rate, region_policy::RegionPolicy, subject::PairwiseKey, trust::Provider,
};
use exequatur_providers::{BorderClient, DocumentFetcher, Introspector, KeySets, UserApiClient};
use exequatur_revocation::{
    Feed, IssuedAt, Outbox, PublishedLists, SharedView, StatusIndexes, ViewAge,
};
use exequatur_store::Store;
use serde_json::Value;
use tokio::sync::Semaphore;

use self::{
    arrivals::ArrivalLog,
    border_traffic::BorderTraffic,
    cache::{CacheMemory, TokenCaches},
    counted_signals::CountedSignals,
    documents::Documents,
    exchanged_tokens::PendingExchanges,
    forwarded_logouts::ForwardedLogouts,
    known_signers::KnownSigners,
    logout_channels::LogoutChannels,
    outages::Outages,
    recent_users::{RecentUsers, UserCount},
    refusal_log::RefusalLog,
    seen_logins::SeenLogins,
    served_clients::ServedClients,
    used_proofs::UsedProofs,
};
use super::message::certificates::ClientAuthorities;

/// The state that the endpoints of a region use, for one revision of the configuration. A request
/// takes it once. The next revision gets another one.
pub struct Facade {
    pub(super) policy: Arc<RegionPolicy>,
    pub(super) pairwise: PairwiseKey,
    pub(super) seal: SealKeys,
    /// The longest `refresh_for`, or `None` if no logins are stored.
    pub(super) longest_login: Option<exequatur_core::time::Ttl>,
    /// See [`ServedRegion::faults`].
    faults: Vec<String>,
    /// See [`ServedRegion::expected_homes`].
    pub(super) expected_homes: BTreeSet<RegionId>,
    /// See [`ServedRegion::keyless_providers`].
    pub(super) keyless_providers: Vec<Provider>,
    pub(super) documents: Documents,
    pub(super) authorities: Arc<ClientAuthorities>,
    pub(super) introspector: Option<Arc<Introspector>>,
    /// The clients for the user APIs of providers, by issuer.
    pub(crate) user_apis: BTreeMap<String, Arc<UserApiClient>>,
    /// The clients' rates of requests that cost a signature or a write to the database.
    pub(super) rates: ClientRateLimiter,
    /// The clients' rates of checks, which cost neither.
    pub(super) check_rates: ClientRateLimiter,
    /// The rates of transmitters, by the issuer of their provider.
    pub(super) transmitter_rates: ClientRateLimiter,
    pub(super) issuance_gate: IssuanceGate,
    /// The keys of global issuers.
    pub(crate) keys: Arc<KeySets>,
    /// The keys that clients publish, by URL.
    pub(crate) client_keys: Arc<KeySets>,
    pub(super) neighbours: Option<Arc<dyn DocumentFetcher>>,
    pub(super) borders: Option<Arc<BorderClient>>,
    /// The requests that gateways cause at other regions.
    pub(super) border_traffic: BorderTraffic,
    /// The candidate for the next revision that is being tried.
    pub(crate) trial: Option<Arc<Trial>>,
    /// Signs tokens and responses.
    pub(super) issuer: Arc<Issuer>,
    pub(super) caches: TokenCaches,
    pub(super) memory: Arc<Memory>,
    pub(crate) shared: SharedState,
    /// The state for other regions' users, who are served here while their region is out of
    /// service.
    pub(super) stand_ins: Vec<Arc<Self>>,
}

/// The state that outlasts a revision. Otherwise each `apply` would forget the used proofs, and so
/// permit their replay.
#[derive(Default)]
pub(super) struct Memory {
    /// The proofs of possession in requests to services.
    pub(super) proofs: UsedProofs,
    /// The providers whose tokens name no session.
    pub(super) logins: SeenLogins,
    /// The logout tokens that were forwarded to other regions.
    pub(super) forwarded_logouts: ForwardedLogouts,
    /// The tokens of transmitters that have counted against their rate.
    pub(super) counted_signals: CountedSignals,
    /// The faults that refuse requests now.
    pub(super) outages: Outages,
    /// The causes of refusals.
    pub(super) refusal_log: RefusalLog,
    /// The users who have asked recently.
    pub(super) users: RecentUsers,
    /// The keys that have last verified the tokens of each provider.
    pub(super) signers: KnownSigners,
    /// The figures of clients during a drill of their region.
    pub(super) served: ServedClients,
    /// The requests that have reached a stand-in.
    pub(super) arrivals: ArrivalLog,
    /// The room for requests that wait for the ledger to bring their token's key.
    pub(super) key_waits: KeyWaits,
    /// The state of the latest revision, for requests and responses that outlast theirs. The
    /// reference is weak, because that state owns this value.
    pub(super) latest: ArcSwap<Weak<Facade>>,
}

/// Anyone can make up a token with an unknown key, so such requests get only a quarter of the room
/// for simultaneous requests.
pub(super) struct KeyWaits(pub(super) Semaphore);

impl Default for KeyWaits {
    fn default() -> Self {
        Self(Semaphore::new(256))
    }
}

/// The policy of a region whose users are served, and the parts that belong to it.
#[derive(Clone)]
pub(crate) struct ServedRegion {
    pub(crate) policy: Arc<RegionPolicy>,
    /// The key for pseudonyms.
    pub(crate) pairwise: PairwiseKey,
    /// The keys that encrypt data in tokens.
    pub(crate) seal: SealKeys,
    /// For another region, the parts of its copy that are not served. For this one, the regions that
    /// it should stand in for, and cannot.
    pub(crate) faults: Vec<String>,
    /// For this region, [the regions](exequatur_control::expected_homes) for which it expects to be a
    /// stand-in.
    pub(crate) expected_homes: BTreeSet<RegionId>,
    /// For another region, its approved providers for which this region has no keys, because
    /// `[[stand_in]]` is incomplete. The policy lacks them.
    pub(crate) keyless_providers: Vec<Provider>,
    pub(crate) documents: Documents,
    /// The certificate authorities of clients.
    pub(crate) authorities: Arc<ClientAuthorities>,
    /// The client that introspects opaque tokens at their provider.
    pub(crate) introspector: Option<Arc<Introspector>>,
    /// The clients for the user APIs of providers, by issuer.
    pub(crate) user_apis: BTreeMap<String, Arc<UserApiClient>>,
    /// The keys of global issuers. Each region whose users are served has its own.
    pub(crate) keys: Arc<KeySets>,
    /// The keys that clients publish, by URL.
    pub(crate) client_keys: Arc<KeySets>,
    /// The HTTP client for other regions, which forwards logouts.
    pub(crate) neighbours: Option<Arc<dyn DocumentFetcher>>,
    /// The client that redeems border grants, if a gateway has a route with a border.
    pub(crate) borders: Option<Arc<BorderClient>>,
}

/// The state that the endpoints share with the tasks of the node, and with the endpoints for other
/// regions' users.
#[derive(Clone)]
pub(crate) struct SharedState {
    /// The audit log. Every decision is recorded there before it takes effect.
    pub(crate) audit: AuditLog,
    /// The refusals of unauthenticated requests, which are recorded as counts.
    pub(crate) counted: Arc<CountedRefusals>,
    /// The keys that have signed forged tokens.
    pub(crate) forgeries: Arc<forgeries::Forgeries>,
    /// True while the node has not loaded the revision in force.
    pub(crate) lacks_revision: Arc<AtomicBool>,
    pub(crate) secret_uses: Arc<SecretUses>,
    /// Stored data of tokens.
    pub(crate) stored_tokens: Arc<StoredTokens>,
    /// The region's database, which contains the tokens that a logout ends.
    pub(crate) store: Arc<dyn Store>,
    /// The source of the time of issue in new tokens.
    pub(crate) issued_at: IssuedAt,
    pub(crate) revocations: Arc<SharedView>,
    pub(crate) view_age: Arc<ViewAge>,
    pub(crate) presence: Arc<presence::Presence>,
    /// The memory for the cached tokens of all regions whose users are served.
    pub(crate) cache_memory: Arc<CacheMemory>,
    /// The requests of gateways that wait for a token.
    pub(crate) pending_exchanges: Arc<PendingExchanges>,
    /// Sends revocations to the federation; `None` in tests that start no consensus.
    pub(crate) outbox: Option<Outbox>,
    /// Whether the logouts of providers arrive.
    pub(crate) logout_channels: Arc<LogoutChannels>,
    /// Assigns status list indexes to new tokens.
    pub(crate) indexes: Arc<StatusIndexes>,
    pub(crate) lists: Arc<PublishedLists>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

impl Facade {
    pub(crate) fn issuance_gate(&self) -> IssuanceGate {
        self.issuance_gate.clone()
    }

    /// Creates the state for the users of one region. `issuance_gate` checks whether the federation
    /// lets the region issue tokens to them. `earlier` is the state of the revision before.
    pub(crate) fn new(
        served: ServedRegion,
        issuance_gate: IssuanceGate,
        signers: Signers,
        shared: SharedState,
        earlier: Option<&Self>,
    ) -> Self {
        let SharedState { metrics, clock, .. } = &shared;
        let clients = served.policy.clients.iter().map(|(id, client)| (id.as_str(), client.rate));
        let mut rates = rate_limiter(clients, clock);
        let clients = served.policy.clients.iter();
        let mut check_rates =
            rate_limiter(clients.map(|(id, client)| (id.as_str(), client.check_rate)), clock);
        let transmitters = all_streams(&served.policy)
            .map(|stream| (stream.provider.issuer.as_str(), stream.transmitter.rate));
        let mut transmitter_rates = rate_limiter(transmitters, clock);
        let (issuer, memory) = if let Some(earlier) = earlier {
            // The limiters continue, so that a new revision does not grant each client another
            // burst.
            rates = rates.continuing(&earlier.rates);
            check_rates = check_rates.continuing(&earlier.check_rates);
            transmitter_rates = transmitter_rates.continuing(&earlier.transmitter_rates);
            (Arc::clone(&earlier.issuer), Arc::clone(&earlier.memory))
        } else {
            let issuer = Issuer::new(signers, metrics.signer.clone(), Arc::clone(clock));
            (Arc::new(issuer), Arc::default())
        };
        let logins = served.policy.clients.values().filter_map(|client| client.refresh_for);
        Self {
            longest_login: logins.max().filter(|_| served.policy.home_elsewhere().is_none()),
            policy: served.policy,
            pairwise: served.pairwise,
            seal: served.seal,
            faults: served.faults,
            expected_homes: served.expected_homes,
            keyless_providers: served.keyless_providers,
            documents: served.documents,
            authorities: served.authorities,
            introspector: served.introspector,
            user_apis: served.user_apis,
            keys: served.keys,
            client_keys: served.client_keys,
            neighbours: served.neighbours,
            borders: served.borders,
            border_traffic: BorderTraffic::default(),
            trial: None,
            rates,
            check_rates,
            transmitter_rates,
            issuance_gate,
            issuer,
            caches: shared.cache_memory.partition(metrics),
            memory,
            shared,
            stand_ins: Vec::new(),
        }
    }

    /// Adds the states for the users of other regions, and a candidate that is being tried.
    pub(crate) fn with(self, stand_ins: Vec<Arc<Self>>, trial: Option<Arc<Trial>>) -> Self {
        Self { stand_ins, trial, ..self }
    }

    /// Takes over the cached tokens of the revision before, if they are what this one would issue and
    /// accept. Otherwise the caches stay empty. The state must be complete, with its candidate.
    pub(crate) fn continuing(mut self, earlier: Option<&Self>) -> Self {
        if let Some(earlier) = earlier.filter(|earlier| self.keeps_tokens_of(earlier)) {
            self.caches = earlier.caches.clone();
        }
        self
    }

    /// Checks that this is the state of the revision in force, as far as the node knows. An earlier
    /// one may have a client that was removed since.
    pub(crate) fn check_revision(&self) -> Result<(), RefusalId> {
        let lacks = self.shared.lacks_revision.load(Ordering::Relaxed);
        if lacks { Err(refusal::REVISION_MISSING) } else { Ok(()) }
    }

    /// Counts the recent users of this issuer.
    pub(crate) fn count_users(&self) -> UserCount {
        self.memory.users.count(&self.policy.digest, self.shared.clock.monotonic())
    }

    /// Returns the keys that encrypt the region's own data.
    pub(crate) const fn personal_keys(&self) -> &PersonalKeys {
        &self.seal.own
    }

    /// Returns the issuer, which signs tokens and responses.
    pub(crate) fn issuer(&self) -> Arc<Issuer> {
        Arc::clone(&self.issuer)
    }

    /// Returns the public keys of one of the issuer's JWK sets.
    pub(crate) fn jwks(&self, set: KeySet) -> Vec<Value> {
        self.documents.jwks(self.issuer.keys().published(self.policy.region_number, set))
    }

    /// Returns the key for the pseudonyms of the region's users.
    pub(crate) const fn pairwise(&self) -> &PairwiseKey {
        &self.pairwise
    }

    /// Returns the region's policy.
    pub(crate) fn policy(&self) -> &RegionPolicy {
        &self.policy
    }

    /// Returns whether the region has a stand-in, or is one.
    pub(crate) fn takes_part_in_failover(&self) -> bool {
        !self.policy.stand_ins.is_empty() || !self.stand_ins.is_empty()
    }

    /// Returns the region's policy, and then those of the regions that it stands in for.
    pub(crate) fn served_policies(&self) -> impl Iterator<Item = &RegionPolicy> {
        std::iter::once(self.policy()).chain(self.stand_ins.iter().map(|other| other.policy()))
    }

    /// Returns a shared reference to the region's policy, which can outlive this state.
    pub(crate) fn shared_policy(&self) -> Arc<RegionPolicy> {
        Arc::clone(&self.policy)
    }

    /// Returns what the opaque tokens of these endpoints name as their issuer.
    pub(super) fn opaque_origin(&self) -> OpaqueOrigin {
        OpaqueOrigin { region: self.seal.region, home: self.policy.region_number }
    }

    /// Judges once a second whether logouts arrive. Never returns.
    pub(crate) async fn check_logout_channels(self: Arc<Self>) -> Infallible {
        let mut due = every(Duration::from_secs(1));
        loop {
            due.tick().await;
            self.shared.logout_channels.check(&self.policy, self.shared.clock.now());
        }
    }

    /// Returns the clients that introspect opaque tokens, including those for other regions' users.
    pub(crate) fn introspectors(&self) -> Vec<Arc<Introspector>> {
        let others = self.stand_ins.iter().filter_map(|other| other.introspector.as_ref());
        self.introspector.iter().chain(others).cloned().collect()
    }
}

impl SharedState {
    /// Returns the recorder of operators' actions.
    pub(crate) fn recorder(&self) -> Recorder {
        let Self { audit, clock, entropy, outbox, .. } = self;
        let backlog = outbox.clone().map(|outbox| Arc::new(outbox) as _);
        Recorder::new(audit.clone(), Arc::clone(clock), Arc::clone(entropy), backlog)
    }
}

impl Memory {
    /// Returns the state that has replaced the region's first one, if any has.
    pub(super) fn latest(&self) -> Option<Arc<Facade>> {
        self.latest.load().upgrade()
    }
}

impl Facade {
    /// Makes this the latest state of its region, and of those that it stands in for.
    pub(crate) fn supersede(self: &Arc<Self>) {
        for facade in std::iter::once(self).chain(&self.stand_ins) {
            facade.memory.latest.store(Arc::new(Arc::downgrade(facade)));
        }
    }
}

fn rate_limiter<'a>(
    rates: impl Iterator<Item = (&'a str, Rate)>,
    clock: &Arc<dyn Clock>,
) -> ClientRateLimiter {
    let at_least_one = |number| NonZeroU32::new(number).unwrap_or(NonZeroU32::MIN);
    let rates = rates.map(|(name, rate)| {
        let [per_second, burst] = [rate.per_second, rate.burst].map(at_least_one);
        (name.to_owned(), ClientRate { per_second, burst })
    });
    ClientRateLimiter::new(rates, Arc::clone(clock))
}
