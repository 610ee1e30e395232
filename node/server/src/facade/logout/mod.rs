//! The endpoints at which a provider speaks of its users: `/logout`, `/events` and
//! `/global-token-revocation`. Each reads its format into a [`notice::Notice`], which takes the one
//! way to the audit log, the ledger and other regions.
//!
//! These requests are authenticated only by the provider's signature, so a region can forward them.
//! It sends all of them as a form to `/logout` of the other region.

mod notice;
mod signal;
mod token;

use exequatur_exchange::signals::Protocol;
use exequatur_platform::telemetry::metrics::Endpoint;
use http::{HeaderMap, StatusCode, header::AUTHORIZATION};

use super::{
    call::Call,
    message::{answer::Answer, form::Form, refused::RequestRefusal},
    state::forwarded_logouts::FORWARDED,
};

/// Answers with success once the provider's word is durable and in force in this region. The node
/// then sends it to the ledger until that has it. Regions to which the request is forwarded have
/// accepted it as well.
pub(super) async fn answer(
    call: &Call<'_>,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Answer, RequestRefusal> {
    let text = str::from_utf8(body).unwrap_or_default();
    if call.endpoint == Endpoint::SecurityEvents {
        // Okta's SDK for Python 3.4.6 sends a JSON string, so the media type is not checked.
        let token = text.trim().trim_matches('"');
        signal::accept(call, Protocol::SecurityEvent, token, false).await?;
        return Ok(Answer::Status(StatusCode::ACCEPTED));
    }
    if call.endpoint == Endpoint::GlobalRevocation {
        let token = bearer_token(headers).unwrap_or_default();
        signal::accept(call, Protocol::GlobalRevocation(text), token, false).await?;
        return Ok(Answer::Status(StatusCode::NO_CONTENT));
    }
    let form = Form::parse(headers, body)?;
    let is_forwarded = form.optional(FORWARDED)?.is_some();
    match form.optional(signal::TOKEN)?.filter(|_| is_forwarded) {
        Some(token) => {
            let body = form.optional(signal::BODY)?;
            let protocol = body.map_or(Protocol::SecurityEvent, Protocol::GlobalRevocation);
            signal::accept(call, protocol, token, true).await?;
        }
        None => token::accept(call, &form, is_forwarded).await?,
    }
    Ok(Answer::Status(StatusCode::OK))
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
