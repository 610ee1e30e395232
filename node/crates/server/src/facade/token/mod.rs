//! `POST /token`: token exchange (RFC 8693), border grants (RFC 7523), client credentials and
//! refresh tokens (RFC 6749 sections 4.4 and 6). The order of the steps matters for security:
//! collect, decide, record, sign, respond.

mod decision;
mod facts;
mod grant_input;
mod parameters;
mod sessions;
#[cfg(test)]
mod tests;

use exequatur_audit::{AuditRecord, Event, ORDER_MARGIN};
use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    authorization::{Authorization, Origin},
    record::authorization_record,
    requested_grant::{RequestedGrant, precheck},
    signals::unlisted_client,
    single_use::Replay,
    stored_login::Continuation,
    token::{OpaqueToken, OpaqueUse},
};
use exequatur_issuance::{
    audit::{AuditItem, RecordError, RecordedValue},
    issuer::{IssueError, SignedAuthorization},
};
use exequatur_ledger::KeyPurpose;
use exequatur_platform::failpoint;
use exequatur_policy::region_policy::{RegionPolicy, TokenForm};
use http::HeaderMap;

use self::{
    decision::{Decision, decide},
    facts::{gather, proved_key, random_opaque_token},
    grant_input::{PresentedTokens, SubjectToken, examine_refused_grant, gather_tokens},
    parameters::{read_request, render},
};
pub(super) use self::{facts::proofs, grant_input::gather_global_token};
use super::{
    call::{Call, audit_refusal, signing_refusal},
    message::{
        answer::Answer,
        form::Form,
        refused::{RequestRefusal, internal_fault},
    },
    revoke::end_reused,
    state::{Facade, cache::Retention},
};

pub(super) async fn answer(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: &HeaderMap,
    form: &Form,
) -> Result<Answer, RequestRefusal> {
    let is_reused = |answer: &Result<Answer, RequestRefusal>| {
        answer.as_ref().is_err_and(|refused| refused.refusal.id == refusal::REFRESH_TOKEN_REUSED)
    };
    let answer = attempt(call, client, headers, form).await;
    // A node that cannot serve must not spend a further verification on each request.
    if answer.as_ref().is_err_and(|refused| refused.refusal.id.status() < 500) {
        examine_refused_grant(call, form);
    }
    if !is_reused(&answer) {
        return answer;
    }
    // A simultaneous request with the same refresh token may have just succeeded. Then the second
    // attempt returns the same tokens.
    let answer = attempt(call, client, headers, form).await;
    if is_reused(&answer) {
        // A refresh token that is used twice may be stolen, so its login ends (RFC 9700
        // section 4.14.2).
        end_reused(call, form.required("refresh_token")?).await?;
    }
    answer
}

async fn attempt(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: &HeaderMap,
    form: &Form,
) -> Result<Answer, RequestRefusal> {
    render(call, &issue(call, client, Some(headers), form).await?)
}

/// Exchanges the global token of another client's request for a gateway. The gateway passes the new
/// token on to a service, so the token is bound to no key, and there is no refresh token.
pub(super) async fn exchange_for_gateway(
    call: &Call<'_>,
    gateway: &AuthenticatedClient<'_>,
    form: &Form,
) -> Result<SignedAuthorization, RequestRefusal> {
    issue(call, gateway, None, form).await
}

/// Issues a token. `headers` are those of the request if the token is for the client itself.
async fn issue(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: Option<&HeaderMap>,
    form: &Form,
) -> Result<SignedAuthorization, RequestRefusal> {
    let request = read_request(call, client, form).await?;
    let subject = SubjectToken::read(call, client, form, &request.grant_type).await?;
    let regional = subject.as_ref().and_then(SubjectToken::regional);
    let grant = precheck(call.policy(), client, &request, regional)?;
    check_may_issue(call, client, &grant, form)?;

    let proved = proved_key(call, client, headers)?;
    let tokens = gather_tokens(call, client, form, &grant, subject).await?;
    if let PresentedTokens::Tokens(subject, _) = &tokens {
        call.note_subject_token(subject);
    } else if let PresentedTokens::Login(Some(login), ..) = &tokens {
        call.note_login(login.token());
    }
    if headers.is_none() {
        call.note_application(tokens.application(call.policy()));
    }
    // A gateway comes again only when the new token ends, so its global token is not worth caching.
    let is_first_seen = headers.is_some() && tokens.is_first_seen();
    let keeps_login = headers.is_some() && client.client().refresh_for.is_some();
    let presented = sessions::Presented::of(call, &request, &tokens);
    let (facts, indexes) = gather(call, &grant, tokens, proved, keeps_login)?;

    let decided = decide(call, client, &request, grant, facts);
    let Decision { policy, authorization } = sessions::remember(call, presented, decided).await?;
    // A gateway's question has counted only as a check. Its exchange counts after the decision, so
    // that strangers cannot use up the gateway's rate with invalid tokens.
    call.use_rate(client)?;
    // The indexes are assigned before the record is saved. Even a failed save may have reached the
    // database, and two tokens must never share an index.
    indexes.assign(&authorization);

    let (recorded, opaque) = record(call, client, policy, authorization).await?;
    let issued = sign(call, recorded, opaque).await?;
    note(call.facade, &issued.authorization.origin, is_first_seen);
    release(call, client, policy, grant.key_purpose(), issued).await
}

/// Counts a request that a silent drill refuses, if the region would have considered it.
pub(super) async fn count_unserved(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    form: &Form,
) -> Result<(), RequestRefusal> {
    let request = read_request(call, client, form).await?;
    let subject = SubjectToken::read(call, client, form, &request.grant_type).await?;
    let regional = subject.as_ref().and_then(SubjectToken::regional);
    let grant = precheck(call.policy(), client, &request, regional)?;
    call.facade.count_unserved(&client.client().id, &grant, form.optional("assertion")?);
    Ok(())
}

/// Refuses a request before a provider's keys are fetched, if the node could issue nothing now. The
/// fetch may take long, so the decision judges a newer view.
fn check_may_issue(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    grant: &RequestedGrant<'_>,
    form: &Form,
) -> Result<(), RequestRefusal> {
    grant.freshness(call.policy(), &call.view()).permit()?;
    let gate = &call.facade.issuance_gate;
    let Some(refusal) = gate.not_serving_refusal().or_else(|| gate.refusal(grant.key_purpose()))
    else {
        return Ok(());
    };
    call.facade.count_unserved(&client.client().id, grant, form.optional("assertion")?);
    Err(refusal.into())
}

/// Returns a signed token unless the view of revocations has become stale, or the region was taken
/// out of service. This is the last check, so nothing that takes time may follow it.
async fn release(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    policy: &RegionPolicy,
    signed_by: KeyPurpose,
    issued: SignedAuthorization,
) -> Result<SignedAuthorization, RequestRefusal> {
    let gate = &call.facade.issuance_gate;
    let stale = issued.authorization.check_freshness(policy, &call.view()).err();
    let closed = || gate.refusal(signed_by).or_else(|| gate.not_serving_refusal());
    if let Some(refusal) = stale.or_else(|| closed().map(Refusal::from)) {
        return Err(withheld(call, &issued.authorization, refusal).await);
    }
    failpoint!("token-leave");
    call.facade.count_issued(&client.client().id);
    Ok(issued)
}

/// Counts a token by its origin, and caches the global token that it was issued for.
fn note(facade: &Facade, origin: &Origin, first_seen: bool) {
    match origin {
        Origin::Exchange(exchanged) => {
            facade.memory.logins.note(exchanged);
            if let Some(client) = unlisted_client(&facade.policy, exchanged) {
                let now = facade.shared.clock.now();
                facade.shared.logout_channels.contacts().note_unlisted(
                    &facade.policy,
                    &exchanged.provider,
                    client,
                    now,
                );
            }
            if first_seen {
                let token = &exchanged.subject_token;
                let cache = &facade.caches.subjects;
                let retention =
                    Retention::of_verified(facade.shared.clock.now(), false, cache.generation());
                cache.keep_if_reused(token.digest(), token, retention);
            }
        }
        Origin::Call(_) => {
            facade.shared.metrics.calls.inc();
        }
        Origin::Grant(_) | Origin::Own => {}
    }
}

/// Returns the record of a token with all data that is saved with it, unless its signer is
/// overloaded.
fn audit_item(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    policy: &RegionPolicy,
    authorization: &Authorization,
    opaque: Option<&OpaqueToken>,
) -> Result<AuditItem, RequestRefusal> {
    let facade = call.facade;
    let shared = call.shared;
    // The overload is checked before the record, so that a refused request leaves no authorization
    // in the log. An opaque token needs no signature.
    if opaque.is_none() && facade.issuer.sheds(authorization) {
        return Err(refusal::OVERLOADED.into());
    }
    let client = &client.client().id;
    let record = authorization_record(policy, client, authorization, &call.request_id);
    let stored = shared.stored_tokens.seal(&authorization.token, opaque, &record);
    let login = match &authorization.continuation {
        Some(Continuation { refresh_token, login: Some(login) }) => {
            shared.stored_tokens.seal_login(login, refresh_token, &record).map(Some)
        }
        _ => Ok(None),
    };
    let subject = shared.stored_tokens.seal_subject(authorization, opaque, &record);
    let stored = stored.and_then(|stored| Ok(stored.into_iter().chain(login?).chain(subject?)));
    let stored = stored.map_err(internal_fault("seal the stored data of the token"))?;
    let item =
        AuditItem::from_record(&record).map_err(internal_fault("encode the audit record"))?;
    let mut item = item.storing(stored).issuing(authorization);
    failpoint!("stand-in-forgets-values", if policy.home_elsewhere().is_some() => Ok(item.clone()));
    // The replay entries are in the record's transaction, so only one of two simultaneous requests
    // with the same value gets a token.
    for replay in &authorization.replays {
        item = item.once(*replay);
    }
    failpoint!("stand-in-not-recorded", if policy.home_elsewhere().is_some() => {
        let event = Event::ClientAuthenticated { client: client.clone().into(), endpoint: "token" };
        let other = AuditItem::from_record(&AuditRecord::new(call.now, None, event));
        Ok(AuditItem { record: other.unwrap_or_default().record, personal: None, ..item.clone() })
    });
    Ok(item)
}

/// Makes the record of a token durable. Also returns the token's text if it is opaque.
async fn record(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    policy: &RegionPolicy,
    authorization: Box<Authorization>,
) -> Result<(RecordedValue<Box<Authorization>>, Option<OpaqueToken>), RequestRefusal> {
    let is_opaque = authorization.token.form == TokenForm::Opaque;
    let opaque =
        is_opaque.then(|| random_opaque_token(call.facade, OpaqueUse::Access)).transpose()?;
    failpoint!("token-record");
    let item = audit_item(call, client, policy, &authorization, opaque.as_ref())?;
    let replays = authorization.replays.clone();
    match call.shared.audit.record_authorization(authorization, item).await {
        Ok(recorded) => {
            call.assertion_is_used();
            // A verifier takes a record that is later by the margin as proof that no token follows with
            // this time. The request's time limit misses a suspended machine, and a clock that is set.
            if call.shared.clock.now() > call.now.plus(ORDER_MARGIN) {
                let late = refusal::AUDIT_UNAVAILABLE
                    .because("the record of the token was saved too long after the decision");
                return Err(withheld(call, &recorded, late).await);
            }
            Ok((recorded, opaque))
        }
        Err(RecordError::Replayed { key }) => {
            // The key says which single-use value was used before: the client's assertion, a proof,
            // a grant or a refresh token. Each has its own refusal.
            let used = replays.iter().find(|replay| replay.key == key);
            let unknown = || {
                refusal::INTERNAL_FAULT
                    .because("the audit log reports the reuse of a value that the request lacks")
            };
            Err(used.map_or_else(unknown, Replay::refused).into())
        }
        Err(error) => Err(audit_refusal(&error)),
    }
}

async fn sign(
    call: &Call<'_>,
    recorded: RecordedValue<Box<Authorization>>,
    opaque: Option<OpaqueToken>,
) -> Result<SignedAuthorization, RequestRefusal> {
    match call.facade.issuer.issue(recorded, opaque).await {
        Ok(issued) => Ok(issued),
        Err((authorization, error)) => Err(signing_failed(call, &authorization, &error).await),
    }
}

/// Records that a token was not delivered, because it could not be signed.
async fn signing_failed(
    call: &Call<'_>,
    authorization: &Authorization,
    error: &IssueError,
) -> RequestRefusal {
    let event = Event::SigningFailed {
        token_id: authorization.token.id.to_string(),
        kid: authorization.key.clone(),
    };
    let refused = RequestRefusal::because(signing_refusal(error), error);
    record_undelivered(call, event, authorization, refused).await
}

/// Records that a token was not delivered, because the view had become stale or its record was late.
async fn withheld(
    call: &Call<'_>,
    authorization: &Authorization,
    refusal: Refusal,
) -> RequestRefusal {
    let event = Event::TokenWithheld {
        token_id: authorization.token.id.to_string(),
        error_id: refusal.id.as_str(),
    };
    record_undelivered(call, event, authorization, refusal.into()).await
}

/// Records that a token was not delivered, although the log contains its authorization, and makes
/// the border grant or refresh token of the request valid again. Returns `refused`, or the fault of
/// the audit log.
async fn record_undelivered(
    call: &Call<'_>,
    event: Event,
    authorization: &Authorization,
    refused: RequestRefusal,
) -> RequestRefusal {
    let audit = &call.shared.audit;
    let now = call.shared.clock.now();
    let record = AuditRecord::new(now, Some(call.request_id.clone()), event);
    let item = match AuditItem::from_record(&record) {
        Ok(item) => item,
        Err(error) => return internal_fault("encode the audit record")(error).into(),
    };
    let saved = match audit.record(item.clone().taking_back(authorization)).await {
        // Another request has returned the next refresh token in the meantime, so it stays valid.
        Err(RecordError::Replayed { .. }) => audit.record(item).await,
        saved => saved,
    };
    match saved {
        Ok(_) => refused,
        Err(error) => audit_refusal(&error),
    }
}
