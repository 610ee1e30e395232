//! Answers the question "why was I refused?" for the developer of an application behind a gateway.
//!
//! The error catalogue speaks to operators, and to clients that exchange tokens themselves. This
//! developer has sent the provider's token to an API, and knows neither subject tokens nor region files.

use exequatur_core::refusal::{self, RefusalId};
use exequatur_policy::{client::id_number, region_policy::RegionPolicy};
use serde_json::Value;

use super::Denial;
use crate::{
    token::RegionalToken,
    verified::{VerifiedToken, subject_at_home},
};

/// The sentences for the refusals that a developer can act on, or must explain to a user.
const SENTENCES: [(&[RefusalId], &str); 17] = [
    (
        &[refusal::ACCESS_TOKEN_MISSING],
        "The request has no access token. Send it in the header `Authorization: Bearer TOKEN`. Behind \
         oauth2-proxy, that proxy must send it (`pass_access_token`).",
    ),
    (
        &[refusal::SUBJECT_TOKEN_MALFORMED, refusal::SUBJECT_TOKEN_WHITE_SPACE],
        "The token cannot be read. Send the access token exactly as the identity provider issued it.",
    ),
    (
        &[refusal::SUBJECT_TOKEN_TOO_LARGE],
        "The token has more than 16 KiB, 2,000 JSON values or 16 levels, or more than 256 bytes in `kid` \
         or `typ`. Ask the identity provider's operators to put less into it.",
    ),
    (
        &[refusal::SUBJECT_TOKEN_ALGORITHM, refusal::SUBJECT_TOKEN_KIND],
        "This kind of token is not accepted. Send the access token, not the ID token or the refresh token.",
    ),
    (
        &[refusal::SUBJECT_TOKEN_UNTRUSTED],
        "The token is altered, or not from an identity provider that this API trusts. Compare its `iss` \
         with the provider of this environment.",
    ),
    (
        &[refusal::SUBJECT_TOKEN_EXPIRED],
        "The token has expired. Get a new one, and repeat the request.",
    ),
    (
        &[refusal::SUBJECT_TOKEN_AUDIENCE],
        "The token is not for this API. Request it with the API's audience or scope.",
    ),
    (
        &[refusal::REQUESTER_NOT_ALLOWED],
        "The gateway does not accept tokens of this application. Send its client id and this request id \
         to the gateway's operators.",
    ),
    (
        &[refusal::ACCESS_TOKEN_INVALID],
        "The token is expired, revoked, altered, or for another service. Get a new one, and repeat the \
         request.",
    ),
    (&[refusal::LOGIN_REVOKED], "The user's login has ended. Let the user log in again."),
    (
        &[refusal::ACCESS_TOKEN_SCOPE, refusal::SCOPE_NOT_ALLOWED],
        "The token lacks a scope that this API requires. Request the API's scopes at the login.",
    ),
    (
        &[refusal::ACCESS_TOKEN_ROLE],
        "The user lacks a role that this API requires. A new token helps only after the user has got it.",
    ),
    (
        &[refusal::SUBJECT_BLOCKED],
        "The user is blocked. A new login does not help: the user must ask your support.",
    ),
    (
        &[refusal::HOME_REGION_ELSEWHERE],
        "The user belongs to another region. Send the request to the API host of that region, which \
         `home_issuer` identifies.",
    ),
    (
        &[refusal::HOME_REGION_UNKNOWN],
        "The token does not say which region the user belongs to. Ask the identity provider's operators \
         to complete the user's account.",
    ),
    (
        &[refusal::SUBJECT_TOKEN_CLAIMS],
        "The user's token lacks a required claim, has too many groups or roles, or has a claim that \
         cannot be passed on. Send this request id to the gateway's operators.",
    ),
    (
        &[
            refusal::PURPOSE_NOT_ALLOWED,
            refusal::BORDER_EXPIRED,
            refusal::BORDER_NOT_ALLOWED,
            refusal::BORDER_SUSPENDED,
        ],
        "This API is in another region, and the user's data may not go there. Send this request id to the \
         gateway's operators.",
    ),
];

/// Returns what failed and what the application's developer can do. `description` is the error's text for
/// clients, which stays where there is no better one.
#[must_use]
pub fn advice(id: RefusalId, description: &str) -> String {
    if let Some((_, sentence)) = SENTENCES.iter().find(|(ids, _)| ids.contains(&id)) {
        return (*sentence).to_owned();
    }
    let next = match Denial::from_refusal(id) {
        Denial::Unauthorized(_) => {
            "If a new token is refused too, send this request id to the gateway's operators."
        }
        Denial::Forbidden => {
            "A new token does not help. The gateway's operators can look up this request id."
        }
        Denial::Unavailable => "Keep the token, and repeat the request after `Retry-After`.",
        Denial::Misconfigured => {
            "The gateway's configuration is at fault, not the request. Send this request id to its operators."
        }
    };
    format!("{description} {next}")
}

/// Returns a number for the application that got a global token, so that each application has its own
/// limit on logged refusals. The signature must be verified, or a stranger could invent applications to
/// fill the log. The token of another region's user is not read.
#[must_use]
pub fn application_of_global(policy: &RegionPolicy, token: &VerifiedToken) -> Option<u32> {
    subject_at_home(policy, token.issuer(), token.claims(), false)?;
    let provider = policy.providers.get(token.issuer())?;
    token.claims().first_text(&provider.profile.client).map(id_number)
}

/// Returns that number for a token of this region.
pub(crate) fn application_of_regional(token: &RegionalToken) -> u32 {
    let application = token.payload().get("azp").and_then(Value::as_str);
    id_number(application.unwrap_or_else(|| token.client_id()))
}
