//! Tokens as a request presents them, before the decision.

use std::sync::Arc;

use exequatur_policy::{region_policy::RegionPolicy, trust::Provider};
use exequatur_verify::jose::{JwkSet, JwsError, PublicKey, UnverifiedJws, VerifiableAlgorithm};

use super::{IssuerKeys, VerifiedToken};

/// A presented token with its issuer's keys.
#[derive(Clone, Debug)]
pub struct TokenFacts {
    /// The token.
    pub presented: PresentedToken,
    /// The keys of the issuer that the token claims; `None` if this region does not trust the
    /// issuer.
    pub keys: Option<IssuerKeys>,
}

/// A token as a request presents it.
#[derive(Clone, Debug)]
pub enum PresentedToken {
    /// The parsed token, or the parsing error.
    Read(Result<UnverifiedJws, JwsError>),
    /// The token, if its signature was verified for this request: see [`Self::verified`].
    Verified(Arc<VerifiedToken>),
    /// The token, if the same text was verified before.
    Known(Arc<VerifiedToken>),
    /// The provider's introspection result; `None` if the token is not active.
    Introspected(Option<Arc<VerifiedToken>>),
}

impl PresentedToken {
    /// Returns the issuer that the token claims, for looking up keys.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        match self {
            Self::Read(read) => read.as_ref().ok()?.issuer(),
            Self::Verified(token) | Self::Known(token) => Some(token.issuer()),
            Self::Introspected(token) => Some(token.as_ref()?.issuer()),
        }
    }

    /// Returns the `kid` that the token claims, for looking up keys.
    #[must_use]
    pub fn kid(&self) -> Option<&str> {
        match self {
            Self::Read(read) => read.as_ref().ok()?.kid(),
            Self::Verified(token) | Self::Known(token) => token.kid.as_deref(),
            Self::Introspected(_) => None,
        }
    }

    /// Verifies the signature of a parsed token with its issuer's keys. If no key verifies it, the
    /// token remains [`Self::Read`], and the decision refuses it.
    #[must_use]
    pub fn verified(self, policy: &RegionPolicy, keys: &JwkSet) -> Self {
        match self {
            Self::Read(Ok(jws)) => match signature(policy, &jws, keys) {
                Some((provider, verified_by)) => {
                    Self::Verified(VerifiedToken::read(jws, provider, Some(verified_by)).into())
                }
                None => Self::Read(Ok(jws)),
            },
            other @ (Self::Read(Err(_))
            | Self::Verified(_)
            | Self::Known(_)
            | Self::Introspected(_)) => other,
        }
    }

    /// Returns whether one of the issuer's keys verifies the signature of a parsed token.
    #[must_use]
    pub fn is_signed_by(&self, policy: &RegionPolicy, keys: &JwkSet) -> bool {
        match self {
            Self::Read(Ok(jws)) => signature(policy, jws, keys).is_some(),
            Self::Verified(_) => true,
            Self::Read(Err(_)) | Self::Known(_) | Self::Introspected(_) => false,
        }
    }

    /// Returns whether the region accepts the algorithm of a parsed token. Otherwise, no key of the
    /// issuer can verify the token.
    #[must_use]
    pub fn has_accepted_algorithm(&self, policy: &RegionPolicy) -> bool {
        let Self::Read(Ok(jws)) = self else { return true };
        let provider = jws.issuer().and_then(|issuer| policy.providers.get(issuer));
        provider.is_some_and(|provider| provider.algorithms.contains(&jws.claimed_algorithm()))
    }
}

/// Returns the key that verifies the signature of a provider's token, and the provider.
fn signature<'policy>(
    policy: &'policy RegionPolicy,
    jws: &UnverifiedJws,
    keys: &JwkSet,
) -> Option<(&'policy Provider, (PublicKey, VerifiableAlgorithm))> {
    let provider = policy.providers.get(jws.issuer()?)?;
    let (key, algorithm) = keys.verify(jws, &provider.algorithms).ok()?;
    Some((provider, (key.clone(), algorithm)))
}
