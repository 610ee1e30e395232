//! The decision about a revocation request (RFC 7009).

use exequatur_core::{
    refusal::{self, RefusalId},
    time::UnixTime,
};
use exequatur_ledger::Revoke;

use super::{NotRevocableError, order::by_index};
use crate::{authenticate::AuthenticatedClient, seal::UnsealError, token::RegionalToken};

/// The decision on a revocation request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RevokeDecision {
    /// Revoke this token.
    Revoke {
        /// The revocation of its index, in the lists of the region that has signed it.
        revocation: Revoke,
        /// The `jti` of the token.
        token_id: String,
    },
    /// The token is unknown or expired: there is nothing to do, and the answer is 200
    /// (RFC 7009 section 2.2).
    Nothing,
    /// The request is refused.
    Refused(RefusalId),
}

/// Returns a token without the white space, quotes, padding and scheme of the place that it was
/// copied from. With them it would be an unknown token, whose revocation succeeds.
#[must_use]
pub fn bare_token(text: &str) -> &str {
    let is_foreign = |c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_';
    let text = text.trim_matches(is_foreign);
    let is_scheme =
        |word: &str| ["bearer", "dpop"].iter().any(|scheme| word.eq_ignore_ascii_case(scheme));
    let token = text.split_once(' ').filter(|(word, _)| is_scheme(word));
    token.map_or(text, |(_, token)| token.trim_start_matches(is_foreign))
}

/// Decides on a revocation request. `token` is the token or border grant with this issuer. One that
/// expired before `past` needs no revocation (see [`past`](super::past)).
#[must_use]
pub fn revoke(
    caller: &AuthenticatedClient<'_>,
    token: Result<&RegionalToken, NotRevocableError>,
    past: UnixTime,
) -> RevokeDecision {
    let token = match token {
        Ok(token) => token,
        Err(NotRevocableError::Unknown) => return RevokeDecision::Nothing,
        // A response of 200 would suggest that the token is revoked.
        Err(NotRevocableError::Elsewhere | NotRevocableError::NoStatus) => {
            return RevokeDecision::Refused(refusal::TOKEN_TYPE_NOT_REVOCABLE);
        }
        Err(NotRevocableError::OtherSide) => {
            return RevokeDecision::Refused(refusal::REVOCATION_ELSEWHERE);
        }
        Err(NotRevocableError::Forged | NotRevocableError::Unconfirmed) => {
            return RevokeDecision::Refused(refusal::TOKEN_UNCONFIRMED);
        }
    };
    // Only the trailer proves the index and the expiry. A forger would name those of another token.
    let signer = match token.sealed().and_then(|_| token.signer().ok_or(UnsealError::Untried)) {
        Ok(signer) => signer,
        Err(_) if token.expires() <= past => return RevokeDecision::Nothing,
        Err(UnsealError::KeyUnknown { .. }) => {
            return RevokeDecision::Refused(refusal::SEAL_KEY_MISSING);
        }
        Err(_) => return RevokeDecision::Refused(refusal::TOKEN_UNCONFIRMED),
    };
    // A client may revoke only its own tokens (RFC 7009 section 2.1).
    if !token.is_issued_to(&caller.client().id) {
        return RevokeDecision::Refused(refusal::TOKEN_OF_ANOTHER_CLIENT);
    }
    if token.expires() <= past {
        return RevokeDecision::Nothing;
    }
    RevokeDecision::Revoke {
        revocation: by_index(signer, token.status(), token.expires()),
        token_id: token.token_id().to_owned(),
    }
}
