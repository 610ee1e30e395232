//! The endpoints at which a provider speaks of its users: `/logout`, `/events` and
//! `/global-token-revocation`. Each reads its format into a [`notice::Notice`], which takes the one
//! way to the audit log, the ledger and other regions.
//!
//! These requests are authenticated only by the provider's signature, so a region can forward them.
//! It sends all of them as a form to `/logout` of the other region.

mod leaver;
mod notice;
mod signal;
mod token;

use exequatur_core::refusal;
use exequatur_exchange::signals::Protocol;
use exequatur_platform::telemetry::metrics::Endpoint;
use futures_util::future::join_all;
use http::{HeaderMap, StatusCode, header::AUTHORIZATION, request::Parts};

pub(super) use self::leaver::check_account;
use super::{
    call::Call,
    message::{answer::Answer, form::Form, refused::RequestRefusal},
    state::forwarded_logouts::FORWARDED,
};

/// Answers with success once the provider's word is durable and in force in this region. The node
/// then sends it to the ledger until that has it. Regions to which the request is forwarded have
/// accepted it as well.
///
/// A provider does not know of a failover, so its word also applies to the users of the regions that
/// this one stands in for now, each by its own policy.
pub(super) async fn answer(
    call: &Call<'_>,
    parts: &Parts,
    body: &[u8],
) -> Result<Answer, RequestRefusal> {
    let homes = call.facade.stand_ins.iter();
    let homes = homes.filter(|home| home.issuance_gate.not_serving_refusal().is_none());
    let calls: Vec<_> =
        homes.map(|home| Call::begin(home, call.endpoint, call.started, parts)).collect();
    let outcomes =
        std::iter::once(call).chain(&calls).map(|it| answer_for(it, &parts.headers, body));
    // A provider repeats a request only after a server error.
    let rank = |outcome: &Result<Answer, RequestRefusal>| match outcome {
        Err(refused) if refused.refusal.id.status() >= 500 => 0,
        Ok(_) => 1,
        Err(_) => 2,
    };
    let worst = join_all(outcomes).await.into_iter().min_by_key(rank);
    worst.ok_or_else(|| refusal::INTERNAL_FAULT.because("no region has answered the provider"))?
}

async fn answer_for(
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
