//! The decision about a revocation request (RFC 7009).

use exequatur_core::{
    issuer::STAND_IN_PATH,
    oauth::TYP_ACCESS_TOKEN,
    refusal::{self, RefusalId},
    time::UnixTime,
};
use exequatur_policy::region_policy::RegionPolicy;
use exequatur_verify::{jose::UnverifiedJws, status_list::StatusReference};

use crate::{
    authenticate::AuthenticatedClient,
    token::{OpaqueOrigin, RegionalToken},
};

/// One revoked token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The status list index of the token.
    pub status: StatusReference,
    /// The expiry time of the token.
    pub expires: UnixTime,
}

/// The decision on a revocation request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RevokeDecision {
    /// Revoke this token.
    Revoke {
        /// The index and the expiry time of the token.
        revocation: Revocation,
        /// The `jti` of the token.
        token_id: String,
    },
    /// The token is unknown or expired: there is nothing to do, and the answer is 200
    /// (RFC 7009 section 2.2).
    Nothing,
    /// The request is refused.
    Refused(RefusalId),
}

/// The reason why a text is not a token that this issuer can revoke.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Unrevocable {
    #[error("another region or a provider may have issued the token: revoke it there")]
    Elsewhere,
    #[error(
        "the token has no `status`, like an assertion for a server outside the federation: it is valid \
         until it expires, and only that server can end what it issued for it"
    )]
    NoStatus,
    #[error(
        "the token may be one of this region, but the database does not confirm it: revoke its \
         subject or its client"
    )]
    Unconfirmed,
    #[error(
        "this region knows no such token: it has expired, was altered, or was issued elsewhere. Check \
         that the value is the whole token"
    )]
    Unknown,
}

impl Unrevocable {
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
            if policy.upstreams.contains_key(issuer) || is_other_region(policy, issuer) {
                return Some(Self::Elsewhere);
            }
            let may_have_status =
                jws.payload().contains_key("status") || jws.typ() == Some(TYP_ACCESS_TOKEN);
            return (issuer == policy.issuer && !may_have_status).then_some(Self::NoStatus);
        }
        let is_elsewhere = match OpaqueOrigin::read(text) {
            Some(origin) => {
                let is_known = |region| policy.region_numbers.values().any(|it| *it == region);
                origin != own && is_known(origin.region) && is_known(origin.home)
            }
            // The opaque tokens of a provider have no known form.
            None => policy.introspected_upstream().is_some(),
        };
        is_elsewhere.then_some(Self::Elsewhere)
    }
}

/// Returns a token without the white space, quotes, padding and scheme of the place that it was
/// copied from. With them it would be an unknown token, whose revocation succeeds.
#[must_use]
pub fn bare_token(text: &str) -> &str {
    let is_foreign = |c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_';
    let text = text.trim_matches(is_foreign);
    let is_scheme = |word: &str| ["bearer", "dpop"].iter().any(|it| word.eq_ignore_ascii_case(it));
    let token = text.split_once(' ').filter(|(word, _)| is_scheme(word));
    token.map_or(text, |(_, token)| token.trim_start_matches(is_foreign))
}

/// Decides on a revocation request. `token` is the token or border grant of this region. One that
/// expired before `past` needs no revocation (see [`past`](super::past)).
#[must_use]
pub fn revoke(
    caller: &AuthenticatedClient<'_>,
    token: Result<&RegionalToken, Unrevocable>,
    past: UnixTime,
) -> RevokeDecision {
    let token = match token {
        Ok(token) => token,
        Err(Unrevocable::Unknown) => return RevokeDecision::Nothing,
        // A response of 200 would suggest that the token is revoked.
        Err(Unrevocable::Elsewhere | Unrevocable::NoStatus) => {
            return RevokeDecision::Refused(refusal::TOKEN_TYPE_NOT_REVOCABLE);
        }
        Err(Unrevocable::Unconfirmed) => {
            return RevokeDecision::Refused(refusal::TOKEN_UNCONFIRMED);
        }
    };
    if !token.is_of(&caller.client().id) {
        return RevokeDecision::Refused(refusal::TOKEN_OF_ANOTHER_CLIENT);
    }
    if token.expires() <= past {
        return RevokeDecision::Nothing;
    }
    RevokeDecision::Revoke {
        revocation: Revocation { status: token.status(), expires: token.expires() },
        token_id: token.token_id().to_owned(),
    }
}

/// Returns whether `issuer` is another region of the federation, or a region that stands in for
/// another. Only these regions can revoke their tokens.
pub(crate) fn is_other_region(policy: &RegionPolicy, issuer: &str) -> bool {
    let of = |region: &String| {
        let rest = issuer.strip_prefix(region.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(STAND_IN_PATH))
    };
    issuer != policy.issuer && policy.region_issuers.values().any(of)
}
