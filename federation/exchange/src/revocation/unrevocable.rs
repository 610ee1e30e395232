//! Texts that are no token that this region can revoke.

use exequatur_core::oauth::TYP_ACCESS_TOKEN;
use exequatur_policy::region_policy::RegionPolicy;
use exequatur_verify::jose::UnverifiedJws;

use crate::token::{OpaqueOrigin, PRIVATE_STATUS_CLAIM};

/// The reason why a text is not a token that this issuer can revoke.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum NotRevocableError {
    #[error("another region or a provider may have issued the token: revoke it there")]
    Elsewhere,
    #[error(
        "the token is forged: it has a valid signature, but no node has issued it. Revoke the key that \
         `exequatur status` names"
    )]
    Forged,
    #[error(
        "the token has no `status`, like an assertion for a server outside the federation: it is valid \
         until it expires, and only that server can end what it issued for it"
    )]
    NoStatus,
    #[error(
        "only the other side of a failover can end this token: run the command in the region that has \
         issued it, or revoke its session, its subject or its client"
    )]
    OtherSide,
    #[error(
        "the token may be one of this region, but neither its trailer nor the database confirms it: revoke its \
         subject or its client"
    )]
    Unconfirmed,
    #[error(
        "this region knows no such token: it has expired, was altered, or was issued elsewhere. Check \
         that the value is the whole token"
    )]
    Unknown,
}

impl NotRevocableError {
    /// Returns why a text cannot be revoked by the issuer `own`, as far as its form tells. `read` is
    /// the parsed text. Nothing is verified.
    #[must_use]
    pub fn by_form(
        policy: &RegionPolicy,
        own: OpaqueOrigin,
        text: &str,
        read: Option<&UnverifiedJws>,
    ) -> Option<Self> {
        if let Some(jws) = read {
            let issuer = jws.issuer()?;
            if policy.providers.contains_key(issuer) || is_other_region(policy, issuer) {
                return Some(Self::Elsewhere);
            }
            let has = |claim| jws.payload().contains_key(claim);
            let may_have_status =
                has("status") || has(PRIVATE_STATUS_CLAIM) || jws.typ() == Some(TYP_ACCESS_TOKEN);
            return (issuer == policy.issuer && !may_have_status).then_some(Self::NoStatus);
        }
        let Some(origin) = OpaqueOrigin::read(text) else {
            // The opaque tokens of a provider have no known form.
            return policy.introspected_provider().map(|_| Self::Elsewhere);
        };
        let is_known = |region| policy.region_numbers.values().any(|number| *number == region);
        let reason = if origin.home == own.home { Self::OtherSide } else { Self::Elsewhere };
        (origin != own && is_known(origin.region) && is_known(origin.home)).then_some(reason)
    }
}

/// Returns whether `issuer` is another region of the federation.
pub(crate) fn is_other_region(policy: &RegionPolicy, issuer: &str) -> bool {
    issuer != policy.issuer && policy.region_issuers.values().any(|region| region == issuer)
}
