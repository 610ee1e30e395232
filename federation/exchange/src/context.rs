//! The facts that every check and every grant reads.

use exequatur_core::{refusal::RefusalId, time::UnixTime};
use exequatur_ledger::{
    LedgerPosition,
    freshness::{self, Bounds, DataScope, Freshness, ViewFacts},
    revocation::RevocationView,
};
use exequatur_policy::{
    conditions::CallerAddress,
    region_policy::{RegionPolicy, Resource},
    subject::PairwiseKey,
};
use exequatur_verify::{
    jose::{Algorithm, BACKDATING, KeyId},
    status_list::StatusReference,
};

use crate::{
    authenticate::AuthenticatedClient,
    binding::ProvedKey,
    seal::SealKeys,
    token::{OpaqueToken, STAND_IN_TTL_MAX, TokenId},
};

/// The facts with which a request is decided, apart from the presented tokens. They are borrowed
/// until the token is built.
#[derive(Clone, Copy, Debug)]
pub struct IssueContext<'a> {
    /// The region's policy.
    pub policy: &'a RegionPolicy,
    /// The client that sent the request.
    pub client: &'a AuthenticatedClient<'a>,
    /// The requested scopes.
    pub scope: Option<&'a str>,
    /// The requested authorization details.
    pub details: Option<&'a str>,
    /// The time of the decision.
    pub now: UnixTime,
    /// The `jti` of the token.
    pub token_id: TokenId,
    /// The token's status list index.
    pub status: StatusReference,
    /// The random values for a stored login; `None` if the client gets no refresh tokens.
    pub login: Option<LoginIds<'a>>,
    /// The age of the view of revocations.
    pub view: ViewFacts,
    /// The address from which the client sent the request; `None` if it is unknown.
    pub network: Option<CallerAddress>,
    /// The key that the client proved. The token is bound to it.
    pub proved: Option<&'a ProvedKey>,
    /// The id of the signing key: see
    /// [`RequestedGrant::key_purpose`](crate::requested_grant::RequestedGrant::key_purpose).
    pub key: &'a KeyId,
    /// The algorithm of the signing key.
    pub algorithm: Algorithm,
    /// The key for pseudonyms.
    pub pairwise: &'a PairwiseKey,
    /// The keys and the ledger position with which the token is sealed.
    pub sealing: SealingContext<'a>,
    /// The view of revocations, which must be read after the ledger position in `sealing`.
    pub revocations: &'a RevocationView,
}

/// The keys and the ledger position with which a token is sealed.
#[derive(Clone, Copy, Debug)]
pub struct SealingContext<'a> {
    /// The region's keys, with one for each region that may be asked about the token.
    pub keys: &'a SealKeys,
    /// The position of the ledger by which the request is judged.
    pub position: LedgerPosition,
}

/// The random values for a login, in case one is stored.
#[derive(Clone, Copy, Debug)]
pub struct LoginIds<'a> {
    /// The status list index of a new login.
    pub reference: StatusReference,
    /// The first two refresh tokens of a new login. For a stored login, the first element is the
    /// token after the next one.
    pub refresh_tokens: &'a [OpaqueToken; 2],
}

impl IssueContext<'_> {
    /// Checks that the view of revocations is fresh enough. The node has already done so with an
    /// earlier view, but reading the tokens and their issuers' keys may have taken long.
    pub(crate) fn check_freshness(
        &self,
        bounds: &Bounds,
        data_scope: DataScope,
    ) -> Result<Freshness, RefusalId> {
        let freshness = freshness::judge(bounds, data_scope, &self.view);
        freshness.permit().map(|()| freshness)
    }

    /// Returns the latest expiry time of an access token, which is soon if the view of revocations
    /// is stale.
    pub(crate) fn expiry(&self, resource: &Resource, freshness: Freshness) -> UnixTime {
        let ttl = resource.ttl.unwrap_or(self.policy.access_token_ttl);
        // The policy keeps the longer lifetime: a stand-in's revocations cover the home region's tokens.
        let expires = self.now.plus(freshness.ttl_max().map_or(ttl, |ttl_max| ttl.min(ttl_max)));
        if self.policy.home_elsewhere().is_none() {
            return expires;
        }
        // Regions count the limit from `iat`.
        expires.min(self.now.minus(BACKDATING).plus(STAND_IN_TTL_MAX))
    }
}
