//! The endpoints at which a provider reports logouts and changes of accounts: `/logout`, `/events`
//! and `/global-token-revocation`. Each one translates its format into a [`notice::Notice`], so
//! that all share one path to the audit log, the ledger and other regions.
//!
//! These requests are authenticated only by the provider's signature, so a region can forward them.
//! It sends all of them as a form to `/logout` of the other region.

mod leaver;
mod notice;
mod signal;
mod stand_in;
mod token;

use exequatur_core::refusal;
use exequatur_exchange::signals::Protocol;
use exequatur_platform::telemetry::metrics::Endpoint;
use futures_util::future::{join, join_all};
use http::{HeaderMap, StatusCode, header::AUTHORIZATION, request::Parts};

pub(super) use self::leaver::check_account;
use super::{
    call::Call,
    message::{answer::Answer, form::Form, refused::RequestRefusal},
    state::forwarded_logouts::FORWARDED,
};

/// Answers with success once the revocations are in force in every region, and the regions to which
/// the request is forwarded have accepted it. After status 503, they may be in force all the same.
///
/// A provider does not know of a failover. So its request also applies to the users of the regions
/// for which this one is the stand-in, under each region's own policy, whether or not that region
/// is in service.
pub(super) async fn answer(
    call: &Call<'_>,
    parts: &Parts,
    body: &[u8],
) -> Result<Answer, RequestRefusal> {
    let homes = stand_in::homes(call.facade);
    let calls: Vec<_> =
        homes.map(|home| Call::begin(home, call.endpoint, call.started, parts)).collect();
    let for_homes = join_all(calls.iter().map(|home| answer_for(home, &parts.headers, body)));
    let (own, for_homes) = join(answer_for(call, &parts.headers, body), for_homes).await;
    let tried: Vec<_> = calls.iter().map(|home| home.policy().region_number).collect();
    conclude(own, for_homes, stand_in::check_copies(call.facade, &tried))
}

type Outcome = Result<Answer, RequestRefusal>;

/// Returns the answer for all regions. A missing copy also outweighs a final refusal, because a token
/// that is not meant for this region's users may be meant for those of the missing region.
fn conclude(own: Outcome, for_homes: Vec<Outcome>, copies: Result<(), RequestRefusal>) -> Outcome {
    for_homes.into_iter().chain(copies.err().map(Err)).fold(own, combine)
}

/// Adds the outcome for the users of another region. A token need not be meant for all regions, so one
/// that is accepted for any of them is a success, unless the provider must send it again.
fn combine(so_far: Outcome, for_home: Outcome) -> Outcome {
    // The lowest rank wins. A temporary failure outranks a success, because only then can the
    // provider learn that some users were not logged out.
    let rank = |outcome: &Outcome| match outcome.as_ref().map_err(|refused| refused.refusal.id) {
        // The home region has the duty, and answers.
        Err(id) if id == refusal::STAND_IN_NOT_ASKED => 3,
        Err(id) if id.status() >= 500 || id == refusal::RATE_LIMITED => 0,
        Ok(_) => 1,
        Err(_) => 2,
    };
    if rank(&for_home) < rank(&so_far) { for_home } else { so_far }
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
        // RFC 8935 section 2.2 requires status 202.
        return Ok(Answer::Status(StatusCode::ACCEPTED));
    }
    if call.endpoint == Endpoint::GlobalRevocation {
        let token = bearer_token(headers).unwrap_or_default();
        signal::accept(call, Protocol::GlobalRevocation(text), token, false).await?;
        return Ok(Answer::Status(StatusCode::NO_CONTENT));
    }
    let form = Form::parse(headers, body)?;
    // A request that another region has forwarded is not forwarded again, so regions that forward
    // to each other form no loop.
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

#[cfg(test)]
mod tests {
    use exequatur_core::refusal::RefusalId;

    use super::*;

    #[test]
    fn a_success_never_hides_that_the_provider_must_send_the_token_again() {
        let outcome = |id: Option<RefusalId>| -> Outcome {
            id.map_or(Ok(Answer::Status(StatusCode::OK)), |id| Err(id.into()))
        };
        let combined = |own, for_home| {
            combine(outcome(own), outcome(for_home)).err().map(|refused| refused.refusal.id)
        };
        let unfit = Some(refusal::LOGOUT_TOKEN_UNACCEPTABLE);
        for again in [refusal::REVOCATION_PENDING, refusal::RATE_LIMITED].map(Some) {
            for other in [None, unfit] {
                assert_eq!([combined(again, other), combined(other, again)], [again; 2]);
            }
        }
        assert_eq!([combined(None, unfit), combined(unfit, None)], [None; 2]);
        let left = Some(refusal::STAND_IN_NOT_ASKED);
        assert_eq!([combined(None, left), combined(unfit, left)], [None, unfit]);
    }

    #[test]
    fn a_missing_copy_outweighs_a_success_and_a_final_refusal() {
        let outcomes: [Outcome; 3] = [
            Ok(Answer::Status(StatusCode::OK)),
            Err(refusal::LOGOUT_TOKEN_UNACCEPTABLE.into()),
            Err(refusal::NOT_FOUND.into()),
        ];
        for own in outcomes {
            let answer = conclude(own, Vec::new(), Err(refusal::STAND_IN_OUTDATED.into()));
            let id = answer.err().map(|refused| refused.refusal.id);
            assert_eq!(id, Some(refusal::STAND_IN_OUTDATED));
        }
    }
}
