//! The OAuth endpoints. This module parses requests, collects the data for a decision, calls
//! `exequatur_exchange` for the decision, records it, carries it out, and writes the response. It
//! contains no policy, no key and no SQL.
//!
//! All endpoints share one pipeline, so that no endpoint can omit a common step: parse the form,
//! authenticate the client, apply its rate limit and its block, then run the endpoint.

#[cfg(test)]
mod allocations_test;
mod answer;
#[cfg(test)]
mod blocked_test;
mod cache;
mod certificates;
mod credentials;
mod ext_authz;
#[cfg(test)]
mod faults_test;
pub mod form;
mod forwarded_logouts;
#[cfg(test)]
mod freshness_test;
#[cfg(test)]
mod gateway_test;
mod grant_input;
#[cfg(test)]
mod interrupted_test;
mod introspect;
#[cfg(test)]
mod junk_test;
mod logins;
mod logout;
mod metadata;
mod neighbours;
mod operator;
mod outages;
mod pipeline;
#[cfg(test)]
mod refresh_test;
mod refusal;
mod refusal_log;
mod refused;
mod refused_logouts;
pub mod request_id;
mod revocable;
mod revocations;
mod revoke;
mod router;
pub mod stack;
mod staged;
#[cfg(test)]
mod staged_test;
mod stand_in;
mod status_list;
mod swapped_tokens;
mod token;
mod token_message;
mod used_proofs;
mod verify;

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
use exequatur_providers::{Fetch, Introspector, KeySets};
use exequatur_revocation::{
    Feed, IssuedAt, Outbox, PublishedLists, SharedView, StatusIndexes, ViewAge,
};
use exequatur_store::Store;

use self::{
    cache::TokenCache, forwarded_logouts::ForwardedLogouts, logins::SeenLogins, outages::Outages,
    refusal_log::RefusalLog, refused_logouts::RefusedLogouts, stand_in::ServedClients,
    swapped_tokens::SwappedTokens, used_proofs::UsedProofs,
};

use crate::rules::RuleVersions;

pub use certificates::{AuthorityError, ClientAuthorities};
pub use metadata::{Documents, DocumentsError};
pub(crate) use neighbours::Neighbours;
pub use refusal::ErrorBody;
pub use router::{keys_router, router, unserved};

/// The state that the endpoints of a region use.
pub struct Facade {
    policy: Arc<RegionPolicy>,
    pairwise: PairwiseKey,
    seal: SealKeys,
    documents: Documents,
    authorities: ClientAuthorities,
    introspector: Option<Arc<Introspector>>,
    rates: ClientRateLimiter,
    issuance_gate: IssuanceGate,
    /// The versions of the region's rules.
    rules: Arc<RuleVersions>,
    /// Signs tokens and responses.
    issuer: Issuer,
    /// A cache of verified global tokens.
    subjects: TokenCache<VerifiedToken>,
    /// A cache of verified tokens of this region.
    tokens: TokenCache<RegionalToken>,
    /// A cache of verified tokens of other regions.
    foreign: TokenCache<ForeignToken>,
    /// The regional tokens that gateways got for the global tokens of others.
    swapped: SwappedTokens,
    /// The proofs of possession in requests to services.
    proofs: UsedProofs,
    /// The providers whose tokens name no session.
    logins: SeenLogins,
    /// The logout tokens that were forwarded to other regions.
    forwarded_logouts: ForwardedLogouts,
    /// The faults that refuse requests now.
    outages: Outages,
    /// The causes of refusals.
    refusal_log: RefusalLog,
    /// The figures of clients during a drill of their region.
    served: ServedClients,
    shared: SharedState,
    /// The state for other regions' users, who are served here while their region is out of
    /// service.
    stand_ins: Vec<Arc<Self>>,
}

/// The policy of a region whose users are served, and the parts that belong to it.
pub(crate) struct Served {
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
    pub(crate) neighbours: Option<Arc<dyn Fetch>>,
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
        served: Served,
        issuance_gate: IssuanceGate,
        signers: Signers,
        shared: SharedState,
        stand_ins: Vec<Arc<Self>>,
    ) -> Self {
        let Served { policy, pairwise, seal, documents, authorities, introspector, rates } = served;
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
    fn opaque_origin(&self) -> OpaqueOrigin {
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
