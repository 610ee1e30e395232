//! A border at the gateway: the home region issues a border grant, and redeems it in the gateway's name at
//! the region of the service. Both regions decide and record as they do for any other client.
//!
//! The gateway uses the other region's token for many requests, so the home region judges it again for
//! each. That needs no call: revocations and keys of all regions are in the ledger.

use std::sync::Arc;

use exequatur_core::{
    refusal::{self, Refusal, RefusalId},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_ledger::{
    KeyThumbprint, Ledger,
    freshness::{self, DataScope, ViewFacts},
    revocation::{RevocableToken, RevocationView},
    trailer::{ClientReference, Trailer},
};
use exequatur_policy::{region_policy::RegionPolicy, url::is_same_resource};
use exequatur_verify::{jose::UnverifiedJws, status_list::StatusReference};

use super::{CheckedRequirements, Denial, Reuse};
use crate::{
    authorization::Authorization,
    foreign::{ForeignToken, ForeignTokenError, KEY_ENDED},
    introspection::{ActiveClaims, EXPIRED, Introspection, REVOKED},
    token::TokenKind,
};

/// The token that another region has issued for a border grant of this one.
#[derive(Clone)]
pub struct BorderToken {
    claims: Arc<ActiveClaims>,
    /// The region that has issued the token, its key, and the token's index in its lists.
    source: RegionNumber,
    kid: KeyThumbprint,
    status: StatusReference,
    /// What this region knows of the trailer that the other one has sealed for itself: its client, and a
    /// position that is not later than the token's.
    trailer: Trailer,
    grant_status: StatusReference,
    grant_trailer: Trailer,
    /// The end of the token, or the earlier one that the grant allows.
    expires: UnixTime,
    reuse: Reuse,
}

impl BorderToken {
    /// Verifies the token that the region of the service has returned for `grant`.
    ///
    /// # Errors
    /// Returns [`refusal::BORDER_MISCONFIGURED`] unless `text` is a JWT of that region for that service,
    /// and [`refusal::REGION_KEY_UNKNOWN`] if its key may be newer than this node's ledger.
    pub fn accept(
        text: &str,
        grant: &Authorization,
        requirements: &CheckedRequirements<'_>,
        policy: &RegionPolicy,
        ledger: &Ledger,
        now: UnixTime,
    ) -> Result<Self, Refusal> {
        let unusable = |why: &str| {
            refusal::BORDER_MISCONFIGURED.because(format!("the other region's token {why}"))
        };
        let TokenKind::BorderGrant { until, .. } = grant.token.kind else {
            return Err(refusal::INTERNAL_FAULT.because("the exchange has issued no border grant"));
        };
        let jws = UnverifiedJws::parse(text).map_err(|_| {
            unusable("is no JWT, so it names no subject: its resource needs token = \"jwt\"")
        })?;
        if jws.issuer() != Some(requirements.issuer) {
            return Err(unusable("has another `iss` than that region"));
        }
        let token =
            ForeignToken::verify(&jws, policy, ledger, now).map_err(|error| match error {
                ForeignTokenError::KeyUnknown => refusal::REGION_KEY_UNKNOWN.into(),
                ForeignTokenError::Forged(_) | ForeignTokenError::NoToken(_) => {
                    unusable(&format!("is not valid: {error}"))
                }
            })?;
        let audience = token.token().audience();
        if audience != requirements.resource {
            return Err(unusable(if is_same_resource(audience, requirements.resource) {
                "has `aud` in another notation: write the route's `resource` exactly as its `id` there"
            } else {
                "has another `aud` than the route's `resource`"
            }));
        }
        let client =
            ClientReference { region: Some(token.source()), number: grant.token.client.number() };
        let expires = token.token().expires().min(until);
        Ok(Self {
            claims: Arc::new(ActiveClaims::of(token.token())),
            source: token.source(),
            kid: token.kid(),
            status: token.token().status(),
            trailer: Trailer { position: grant.trailer.position, client, ..Trailer::default() },
            grant_status: grant.token.status,
            grant_trailer: grant.trailer.clone(),
            expires,
            reuse: Reuse::before(expires, grant),
        })
    }

    /// Returns the period in which a gateway uses the token for requests with the same global token.
    #[must_use]
    pub const fn reuse(&self) -> Reuse {
        self.reuse
    }

    /// Returns the memory that the value takes, in bytes, without the allocator's overhead.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.claims.bytes()
    }

    /// Judges the token by the revocations of both regions. `view` is the age of `revocations`.
    ///
    /// # Errors
    /// The view is too old for border traffic, or one of the two regions is out of service.
    pub fn judge(
        &self,
        policy: &RegionPolicy,
        ledger: &Ledger,
        revocations: &RevocationView,
        view: &ViewFacts,
        now: UnixTime,
    ) -> Result<Introspection, Refusal> {
        freshness::judge(&policy.freshness, DataScope::Border, view).permit()?;
        if !revocations.serves(policy.region_number) {
            return Err(refusal::REGION_OUT_OF_SERVICE.into());
        }
        if !revocations.serves(self.source) {
            return Err(refusal::TARGET_REGION_CLOSED.into());
        }
        // The grant stands for the user, the login, the gateway and the border.
        let grant = RevocableToken::from_trailer(self.grant_status, &self.grant_trailer);
        let token = RevocableToken::from_trailer(self.status, &self.trailer);
        let token = RevocableToken { issuer: Some(self.source), ..token };
        Ok(if ledger.verifying_key(self.source, self.kid, now).is_none() {
            Introspection::inactive(KEY_ENDED)
        } else if revocations.is_revoked(&grant, now) || revocations.is_revoked(&token, now) {
            Introspection::inactive(REVOKED)
        } else if self.expires <= now {
            Introspection::inactive(EXPIRED)
        } else {
            Introspection::active(&self.claims)
        })
    }
}

impl std::fmt::Debug for BorderToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BorderToken(redacted)")
    }
}

/// Returns the refusal for a gateway whose grant the other region has not redeemed. `said` is that region's
/// error id. Without a known one, something else may have answered, such as a balancer.
#[must_use]
pub fn refusal_of_receiver(said: Option<RefusalId>) -> RefusalId {
    const OF_BORDER: [RefusalId; 3] =
        [refusal::CLIENT_BLOCKED, refusal::GRANT_UNACCEPTABLE, refusal::INBOUND_BORDER_NOT_ALLOWED];
    match said.map(|id| (id, Denial::from_refusal(id))) {
        None | Some((_, Denial::Unavailable)) => refusal::BORDER_UNAVAILABLE,
        Some((_, Denial::Forbidden | Denial::Unauthorized(_))) => refusal::BORDER_REFUSED,
        Some((id, Denial::Misconfigured)) if OF_BORDER.contains(&id) => refusal::BORDER_REFUSED,
        Some((_, Denial::Misconfigured)) => refusal::BORDER_MISCONFIGURED,
    }
}
