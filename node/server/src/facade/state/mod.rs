//! The state that all endpoints share: the policy, the keys, and what they keep in memory.

mod cache;
pub(super) mod documents;
pub(super) mod forwarded_logouts;
pub(super) mod logout_faults;
mod outages;
pub(super) mod refusal_log;
mod seen_logins;
mod stand_in;
pub(super) mod swapped_tokens;
pub(super) mod used_proofs;

use std::sync::Arc;

use exequatur_exchange::{
    foreign::ForeignToken,
    seal::SealKeys,
    token::{OpaqueOrigin, RegionalToken},
    verified::VerifiedToken,
};
use exequatur_issuance::{
    audit::{AuditLog, CountedRefusals},
    issuance_gate::IssuanceGate,
    issuer::Issuer,
    keyring::Signers,
    stored_tokens::StoredTokens,
};
use exequatur_platform::{
    clock::Clock, entropy::Entropy, rate::ClientRateLimiter, telemetry::metrics::Metrics,
};
use exequatur_policy::{region_policy::RegionPolicy, subject::PairwiseKey};
use exequatur_providers::{DocumentFetcher, Introspector, KeySets};
use exequatur_revocation::{
    Feed, IssuedAt, Outbox, PublishedLists, SharedView, StatusIndexes, ViewAge,
};
use exequatur_store::Store;

use self::{
    cache::TokenCache, documents::Documents, forwarded_logouts::ForwardedLogouts,
    logout_faults::RefusedLogouts, outages::Outages, refusal_log::RefusalLog,
    seen_logins::SeenLogins, stand_in::ServedClients, swapped_tokens::SwappedTokens,
    used_proofs::UsedProofs,
};
use super::message::certificates::ClientAuthorities;
use crate::rules::RuleVersions;

/// The state that the endpoints of a region use.
pub struct Facade {
    pub(super) policy: Arc<RegionPolicy>,
    pub(super) pairwise: PairwiseKey,
    pub(super) seal: SealKeys,
    pub(super) documents: Documents,
    pub(super) authorities: ClientAuthorities,
    pub(super) introspector: Option<Arc<Introspector>>,
    pub(super) rates: ClientRateLimiter,
    pub(super) issuance_gate: IssuanceGate,
    /// The versions of the region's rules.
    pub(super) rules: Arc<RuleVersions>,
    /// Signs tokens and responses.
    pub(super) issuer: Issuer,
    /// A cache of verified global tokens.
    pub(super) subjects: TokenCache<VerifiedToken>,
    /// A cache of verified tokens of this region.
    pub(super) tokens: TokenCache<RegionalToken>,
    /// A cache of verified tokens of other regions.
    pub(super) foreign: TokenCache<ForeignToken>,
    /// The regional tokens that gateways got for the global tokens of others.
    pub(super) swapped: SwappedTokens,
    /// The proofs of possession in requests to services.
    pub(super) proofs: UsedProofs,
    /// The providers whose tokens name no session.
    pub(super) logins: SeenLogins,
    /// The logout tokens that were forwarded to other regions.
    pub(super) forwarded_logouts: ForwardedLogouts,
    /// The faults that refuse requests now.
    pub(super) outages: Outages,
    /// The causes of refusals.
    pub(super) refusal_log: RefusalLog,
    /// The figures of clients during a drill of their region.
    pub(super) served: ServedClients,
    pub(super) shared: SharedState,
    /// The state for other regions' users, who are served here while their region is out of
    /// service.
    pub(super) stand_ins: Vec<Arc<Self>>,
}

/// The policy of a region whose users are served, and the parts that belong to it.
pub(crate) struct ServedRegion {
    pub(crate) policy: Arc<RegionPolicy>,
    /// The key for pseudonyms.
    pub(crate) pairwise: PairwiseKey,
    /// The keys that encrypt data in tokens.
    pub(crate) seal: SealKeys,
    pub(crate) documents: Documents,
    /// The certificate authorities of clients.
    pub(crate) authorities: ClientAuthorities,
    /// The client that introspects opaque tokens at their provider.
    pub(crate) introspector: Option<Arc<Introspector>>,
    /// The rate limits of clients.
    pub(crate) rates: ClientRateLimiter,
}

/// The state that the endpoints share with the tasks of the node, and with the endpoints for other
/// regions' users.
#[derive(Clone)]
pub(crate) struct SharedState {
    /// The audit log. Every decision is recorded there before it takes effect.
    pub(crate) audit: AuditLog,
    /// The refusals of unauthenticated requests, which are recorded as counts.
    pub(crate) counted: Arc<CountedRefusals>,
    /// The keys of global issuers. Each region whose users are served has its own.
    pub(crate) keys: Arc<KeySets>,
    /// The keys that clients publish, by URL.
    pub(crate) client_keys: Arc<KeySets>,
    /// Stored data of tokens.
    pub(crate) stored_tokens: Arc<StoredTokens>,
    /// The region's database, which contains the tokens that a logout ends.
    pub(crate) store: Arc<dyn Store>,
    /// The source of the time of issue in new tokens.
    pub(crate) issued_at: IssuedAt,
    pub(crate) revocations: Arc<SharedView>,
    pub(crate) view_age: Arc<ViewAge>,
    /// Sends revocations to the federation; `None` in tests that start no consensus.
    pub(crate) outbox: Option<Outbox>,
    /// The faults of providers' logout tokens.
    pub(crate) refused_logouts: Arc<RefusedLogouts>,
    /// The HTTP client for other regions, which forwards logouts.
    pub(crate) neighbours: Option<Arc<dyn DocumentFetcher>>,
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

    /// Creates the state for the users of one region. `issuance_gate` contains the federation's
    /// conditions for issuing tokens to them.
    pub(crate) fn new(
        served: ServedRegion,
        issuance_gate: IssuanceGate,
        signers: Signers,
        shared: SharedState,
        stand_ins: Vec<Arc<Self>>,
    ) -> Self {
        let ServedRegion { policy, pairwise, seal, documents, authorities, introspector, rates } =
            served;
        let SharedState { metrics, clock, .. } = &shared;
        Self {
            rules: Arc::new(RuleVersions::new(Arc::clone(&policy))),
            policy,
            pairwise,
            seal,
            documents,
            authorities,
            introspector,
            rates,
            issuance_gate,
            issuer: Issuer::new(signers, metrics.signer.clone(), Arc::clone(clock)),
            subjects: TokenCache::new(metrics.cache("subject_tokens")),
            tokens: TokenCache::new(metrics.cache("regional_tokens")),
            foreign: TokenCache::new(metrics.cache("foreign_tokens")),
            swapped: SwappedTokens::new(metrics.cache("swapped_tokens")),
            proofs: UsedProofs::default(),
            logins: SeenLogins::default(),
            forwarded_logouts: ForwardedLogouts::default(),
            outages: Outages::default(),
            refusal_log: RefusalLog::default(),
            served: ServedClients::default(),
            shared,
            stand_ins,
        }
    }

    /// Returns the part that signs.
    pub(crate) const fn issuer(&self) -> &Issuer {
        &self.issuer
    }

    /// Returns the region's policy.
    pub(crate) fn policy(&self) -> &RegionPolicy {
        &self.policy
    }

    /// Returns what the opaque tokens of these endpoints name as their issuer.
    pub(super) fn opaque_origin(&self) -> OpaqueOrigin {
        OpaqueOrigin { region: self.seal.region, home: self.policy.region_number }
    }

    /// Returns the versions of the region's rules.
    pub(crate) fn rules(&self) -> Arc<RuleVersions> {
        Arc::clone(&self.rules)
    }

    /// Returns the clients that introspect opaque tokens, including those for other regions' users.
    pub(crate) fn introspectors(&self) -> Vec<Arc<Introspector>> {
        let others = self.stand_ins.iter().filter_map(|other| other.introspector.as_ref());
        self.introspector.iter().chain(others).cloned().collect()
    }
}
