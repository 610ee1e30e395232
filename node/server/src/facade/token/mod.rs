//! `POST /token`: token exchange (RFC 8693), border grants (RFC 7523), client credentials and
//! refresh tokens (RFC 6749 sections 4.4 and 6). The order of the steps matters for security:
//! collect, decide, record, sign, respond.

mod grant_input;
mod parameters;
mod staged;
#[cfg(test)]
mod tests;

use exequatur_audit::{AuditRecord, Event};
use exequatur_core::refusal::{self, Refusal, RefusalId};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    authorization::{Authorization, Origin},
    binding::{ProofFacts, ProvedKey, prove},
    context::{IssueContext, LoginIds, SealingContext},
    record::authorization_record,
    request::ExchangeRequest,
    requested_grant::{RequestedGrant, precheck},
    single_use::Replay,
    stored_login::Continuation,
    token::{OpaqueToken, OpaqueUse, TokenId},
};
use exequatur_issuance::{
    audit::{AuditItem, RecordError},
    issuer::{IssueError, SignedAuthorization},
};
use exequatur_ledger::KeyPurpose;
use exequatur_platform::{entropy::draw, failpoint};
use exequatur_policy::region_policy::TokenForm;
use exequatur_revocation::ReservedIndex;
use exequatur_verify::jose::{Algorithm, KeyId};
use http::HeaderMap;

use self::{
    grant_input::{PresentedTokens, SubjectToken, gather},
    parameters::{parse, render},
    staged::{
        PrecheckedRequest, check_deliverable, decide_staged, note_rules, precheck_staged, select,
    },
};
use super::{
    call::{Call, PROOF, audit_refusal, signing_refusal},
    message::{answer::Answer, form::Form, refused::RequestRefusal},
    revoke::end_reused,
    state::Facade,
};
use crate::rules::Selection;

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
    if !is_reused(&answer) {
        return answer;
    }
    // A simultaneous request with the same refresh token may have just succeeded. Then the second
    // attempt returns the same tokens.
    let answer = attempt(call, client, headers, form).await;
    if is_reused(&answer) {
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
    let request = parse(form)?;
    let subject = SubjectToken::read(call, client, form, &request.grant_type).await?;
    let regional = subject.as_ref().and_then(SubjectToken::regional);
    let rules = &call.facade.rules;
    let next = rules.next();
    let checked = precheck_staged(call, next.as_deref(), client, &request, regional)?;
    // A version that is only compared must not change the answer, not even its error.
    let refusal = checked.refusal.as_ref().filter(|_| rules.other().is_none());
    let issued = issue_checked(call, client, headers, form, &request, subject, &checked).await;
    issued.map_err(|refused| refusal.cloned().map_or(refused, RequestRefusal::from))
}

/// Issues a token for a request that one version of the rules may permit.
async fn issue_checked(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: Option<&HeaderMap>,
    form: &Form,
    request: &ExchangeRequest,
    subject: Option<SubjectToken>,
    checked: &PrecheckedRequest<'_>,
) -> Result<SignedAuthorization, RequestRefusal> {
    let (facade, asked) = (call.facade, checked.asked);
    // Refuse the request if the view cannot be used, before a provider's keys are fetched. This may
    // take long, so the decision judges a newer view.
    asked.freshness(call.policy(), &call.view()).permit()?;
    if let Some(refusal) = facade.issuance_gate.refusal(asked.key_purpose()) {
        facade.count_unserved(&client.client().id, &asked, form.optional("assertion")?);
        return Err(refusal.into());
    }
    let proved = headers.map(|headers| proved_key(call, client, headers)).transpose()?.flatten();
    let sent = gather(call, client, form, &asked, subject).await?;
    let first_seen = sent.is_first_seen();
    let keeps_login = headers.is_some() && client.client().refresh_for.is_some();
    let PermittedRequest { rules, signed_by, authorization } =
        decide(call, client, request, checked, sent, proved.as_ref(), keeps_login)?;
    let is_opaque = authorization.token.form == TokenForm::Opaque;
    let opaque = is_opaque.then(|| random_opaque_token(facade, OpaqueUse::Access)).transpose()?;
    failpoint!("token-record");
    let item = audit_item(call, client, &rules, &authorization, opaque.as_ref())?;
    let issued = record_and_issue(call, authorization, item, opaque).await?;
    note(facade, &issued.authorization.origin, first_seen);
    // This is the last check, so nothing that takes time may follow it.
    match check_deliverable(call, &rules, signed_by, &issued) {
        Ok(()) => {
            failpoint!("token-leave");
            facade.count_issued(&client.client().id);
            Ok(issued)
        }
        Err(refusal) => Err(withheld(call, &issued, refusal).await),
    }
}

/// A permitted request.
struct PermittedRequest {
    /// The version of the rules that permitted it.
    rules: Selection,
    signed_by: KeyPurpose,
    authorization: Box<Authorization>,
}

/// Collects the remaining facts of a request, and decides it. Nothing here waits, so the views that
/// it reads are released before the record is saved.
fn decide(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    request: &ExchangeRequest,
    checked: &PrecheckedRequest<'_>,
    sent: PresentedTokens,
    proved: Option<&ProvedKey>,
    keeps_login: bool,
) -> Result<PermittedRequest, RequestRefusal> {
    let (facade, shared, asked) = (call.facade, call.shared, checked.asked);
    // Read the age of the view first, then the ledger position for the new token, then the
    // revocations. A revocation that arrives in between has a later position than the token, and so
    // applies to it.
    let view = call.view();
    let position = shared.issued_at.now();
    let revocations = shared.revocations.current();
    let ledger = shared.revocations.ledger().load();
    let grant_input = sent.grant_input(&ledger.ledger);
    let rules = select(call, client, &grant_input)?;
    let selected = if rules.is_installed {
        checked.refusal.clone().map_or(Ok(asked), Err)
    } else {
        precheck(&rules.policy, client, request, grant_input.regional().as_ref())
    };
    // If the selected version refuses the request, the other one still decides it for comparison.
    let asked = *selected.as_ref().unwrap_or(&asked);
    let signed_by = asked.key_purpose();
    let (key, algorithm) = signing_key(facade, &asked)?;
    let status = shared.indexes.reserve().map_err(|_| refusal::INTERNAL_FAULT)?;
    let login = keeps_login.then(|| draw_login(facade)).transpose()?;
    let context = IssueContext {
        policy: &rules.policy,
        client,
        scope: request.scope.as_deref(),
        details: request.authorization_details.as_deref(),
        now: call.now,
        token_id: TokenId::new(draw(shared.entropy.as_ref()).map_err(|_| refusal::INTERNAL_FAULT)?),
        status: status.reference(),
        login: login.as_ref().map(|(index, refresh_tokens)| LoginIds {
            reference: index.reference(),
            refresh_tokens,
        }),
        view,
        network: call.network,
        proved,
        key: &key,
        algorithm,
        pairwise: &facade.pairwise,
        sealing: SealingContext { keys: &facade.seal, position },
        revocations: &revocations,
    };
    let decided = decide_staged(call, &rules, request, selected, grant_input, context);
    count_unreadable(facade, &decided);
    let mut authorization = Box::new(decided?);
    note_rules(&rules, &mut authorization);
    if let Some(refusal) = facade.issuance_gate.not_serving_refusal() {
        return Err(refusal.into());
    }
    assign(status, login, &authorization);
    Ok(PermittedRequest { rules, signed_by, authorization })
}

/// Counts the claims that a decision could not read.
fn count_unreadable(facade: &Facade, decided: &Result<Authorization, Refusal>) {
    let count = |claim: &str| facade.shared.metrics.count_unreadable_claim(claim, decided.is_err());
    match decided {
        Ok(authorization) => authorization.unreadable.iter().for_each(|claim| count(claim)),
        Err(refusal) => refusal.unreadable_claim().into_iter().for_each(count),
    }
}

/// Returns the key that will sign the requested token.
fn signing_key(
    facade: &Facade,
    asked: &RequestedGrant<'_>,
) -> Result<(KeyId, Algorithm), RefusalId> {
    let (keys, purpose) = (facade.issuer.keys(), asked.key_purpose());
    let signing = if asked.is_for_external_server() {
        keys.signing_kept(purpose)
    } else {
        keys.signing(purpose)
    };
    signing.ok_or(refusal::SIGNING_KEY_WAITS)
}

/// Counts a token by its origin, and caches the global token that it was issued for.
fn note(facade: &Facade, origin: &Origin, first_seen: bool) {
    match origin {
        Origin::Exchange(exchanged) => {
            facade.logins.note(exchanged);
            if first_seen {
                let token = &exchanged.subject_token;
                facade.subjects.keep(token.digest(), token);
            }
        }
        Origin::Call(_) => {
            facade.shared.metrics.calls.inc();
        }
        Origin::Grant(_) | Origin::Own => {}
    }
}

/// The identifiers under which a login is stored, if the token begins one.
type ReservedLoginIds<'f> = (ReservedIndex<'f>, [OpaqueToken; 2]);

fn draw_login(facade: &Facade) -> Result<ReservedLoginIds<'_>, RefusalId> {
    let index = facade.shared.indexes.reserve().map_err(|_| refusal::INTERNAL_FAULT)?;
    let token = || random_opaque_token(facade, OpaqueUse::Refresh);
    Ok((index, [token()?, token()?]))
}

/// Assigns the status list indexes that an authorization uses. The others become free again.
fn assign(
    status: ReservedIndex<'_>,
    login: Option<ReservedLoginIds<'_>>,
    authorization: &Authorization,
) {
    let reserved = std::iter::once(status).chain(login.map(|(index, _)| index));
    let used = reserved.filter(|index| authorization.uses(index.reference()));
    used.for_each(ReservedIndex::assign);
}

fn random_opaque_token(facade: &Facade, used: OpaqueUse) -> Result<OpaqueToken, RefusalId> {
    let bytes = draw(facade.shared.entropy.as_ref()).map_err(|_| refusal::INTERNAL_FAULT)?;
    Ok(OpaqueToken::new(used, &facade.opaque_origin().mark(bytes)))
}

/// Returns the key that the request proves with DPoP, or the key of the client's certificate.
fn proved_key(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: &HeaderMap,
) -> Result<Option<ProvedKey>, RequestRefusal> {
    let certificate = client.proved();
    if !headers.contains_key(PROOF) {
        return Ok(certificate);
    }
    // The proof names the URL to which the client sent the request.
    let endpoint = certificate.as_ref().and_then(|_| call.policy().certificate_token_endpoint());
    let facts = ProofFacts {
        method: "POST",
        uri: &endpoint.unwrap_or_else(|| call.policy().token_endpoint()),
        now: call.now,
        nonces: &call.facade.seal.digest,
    };
    Ok(prove(&proofs(headers)?, &facts)?.or(certificate))
}

/// Returns the proofs of possession in a request.
pub(super) fn proofs(headers: &HeaderMap) -> Result<Vec<&str>, Refusal> {
    let proofs: Result<_, _> = headers.get_all(PROOF).iter().map(|proof| proof.to_str()).collect();
    proofs.map_err(|_| {
        refusal::PROOF_INVALID.because("the `DPoP` header contains other characters than a JWT")
    })
}

/// Returns the record of a token with all data that is saved with it, unless its signer is
/// overloaded.
fn audit_item(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    rules: &Selection,
    authorization: &Authorization,
    opaque: Option<&OpaqueToken>,
) -> Result<AuditItem, RequestRefusal> {
    let (facade, shared) = (call.facade, call.shared);
    if opaque.is_none() && facade.issuer.is_overloaded(authorization) {
        return Err(refusal::OVERLOADED.into());
    }
    let client = &client.client().id;
    let record = authorization_record(&rules.policy, client, authorization, &call.request_id);
    let stored = shared.stored_tokens.seal(&authorization.token, opaque);
    let login = match &authorization.continuation {
        Some(Continuation { refresh_token, login: Some(login) }) => {
            shared.stored_tokens.seal_login(login, refresh_token).map(Some)
        }
        _ => Ok(None),
    };
    let subject = shared.stored_tokens.seal_subject(authorization, opaque);
    let stored = stored.and_then(|stored| Ok(stored.into_iter().chain(login?).chain(subject?)));
    let stored = stored.map_err(|_| refusal::INTERNAL_FAULT)?;
    let item = AuditItem::from_record(&record).map_err(|_| refusal::INTERNAL_FAULT)?;
    let mut item = item.storing(stored).issuing(authorization);
    for replay in &authorization.replays {
        item = item.once(*replay);
    }
    Ok(item)
}

async fn record_and_issue(
    call: &Call<'_>,
    authorization: Box<Authorization>,
    item: AuditItem,
    opaque: Option<OpaqueToken>,
) -> Result<SignedAuthorization, RequestRefusal> {
    let (facade, shared) = (call.facade, call.shared);
    let replays = authorization.replays.clone();
    let recorded = shared.audit.record_authorization(authorization, item).await;
    let recorded = match recorded {
        Ok(recorded) => recorded,
        Err(RecordError::Replayed { key }) => {
            let used = replays.iter().find(|replay| replay.key == key);
            let refused = used.map_or_else(|| refusal::INTERNAL_FAULT.into(), Replay::refused);
            return Err(refused.into());
        }
        Err(error) => return Err(audit_refusal(&error)),
    };
    call.assertion_is_used();
    match facade.issuer.issue(recorded, opaque).await {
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

/// Records that a signed token was not delivered, because the view had become stale.
async fn withheld(
    call: &Call<'_>,
    issued: &SignedAuthorization,
    refusal: Refusal,
) -> RequestRefusal {
    let event = Event::TokenWithheld {
        token_id: issued.authorization.token.id.to_string(),
        error_id: refusal.id.as_str(),
    };
    record_undelivered(call, event, &issued.authorization, refusal.into()).await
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
    let (audit, now) = (&call.shared.audit, call.shared.clock.now());
    let record = AuditRecord::new(now, Some(call.request_id.clone()), event);
    let Ok(item) = AuditItem::from_record(&record) else { return refusal::INTERNAL_FAULT.into() };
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
