//! `POST /revoke` (RFC 7009). The response is 200 only if the revocation is committed to the ledger.
//! Otherwise it is 503, and the node continues to send the revocation.

pub(super) mod operator;
mod revocable;

use exequatur_audit::{AuditRecord, Event};
use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    revocation::{RevokeDecision, revoke},
    stored_login::StoredLogin,
};
use exequatur_issuance::audit::AuditItem;
use exequatur_ledger::Revoke;
use exequatur_platform::failpoint;
use exequatur_revocation::{Draft, Outbox, Requester, SendOutcome};
use exequatur_verify::jose::base64url;
use tokio::time::Instant;

use self::revocable::{RevocableText, find_revocable};
use super::{
    call::{Call, audit_refusal},
    lookup::find_login,
    message::{
        answer::Answer,
        form::Form,
        refused::{RequestRefusal, internal_fault},
    },
};

pub(super) async fn answer(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    form: &Form,
) -> Result<Answer, RequestRefusal> {
    // The parameter `token_type_hint` is ignored, because a wrong hint must not change the result
    // (RFC 7009 section 2.1).
    let text = form.required("token")?;
    let found = find_revocable(call.facade, text, &call.forgery).await?;
    let token = match &found {
        RevocableText::Login(login) => return end_login(call, client, login).await,
        RevocableText::Token(token) => Ok(token.as_ref()),
        RevocableText::Nothing(reason) => Err(*reason),
    };
    failpoint!(
        "other-side-not-revoked",
        if token.is_ok_and(|token| token.signer().is_some_and(|of| of != call.facade.seal.region))
            => Ok(Answer::Status(http::StatusCode::OK))
    );
    // A token that has expired by this machine's clock may still be valid by the other regions'
    // clocks.
    let past = call.shared.revocations.past(call.now);
    match revoke(client, token, past) {
        RevokeDecision::Revoke { revocation, token_id } => {
            let event = Event::TokenRevoked {
                token_id,
                client: client.client().id.clone().into(),
                reused: false,
            };
            send(call, client, revocation, item(call, client, event)?).await
        }
        // An unknown or expired token is no error (RFC 7009 section 2.2).
        RevokeDecision::Nothing => {
            call.save_replay(client).await?;
            Ok(Answer::Status(http::StatusCode::OK))
        }
        RevokeDecision::Refused(id) => Err(id.into()),
    }
}

/// Ends the login of a refresh token, and with the login every token that was derived from it (RFC
/// 7009 section 2.1).
async fn end_login(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    login: &StoredLogin,
) -> Result<Answer, RequestRefusal> {
    // A client may revoke only its own tokens (RFC 7009 section 2.1).
    if *login.client() != client.client().id {
        return Err(refusal::TOKEN_OF_ANOTHER_CLIENT.into());
    }
    let revocation = outbox(call)?.token_revocation(login.revocation());
    send(call, client, revocation, item(call, client, login_ended_event(login, false))?).await
}

fn login_ended_event(login: &StoredLogin, reused: bool) -> Event {
    let parent_sha256 = base64url(login.parent());
    Event::LoginEnded { client: login.client().clone().into(), parent_sha256, reused }
}

/// Ends the login of a refresh token that was used twice. One of the two senders may have stolen
/// the token, and the region cannot tell which (RFC 9700 section 4.14.2).
pub(super) async fn end_reused(call: &Call<'_>, refresh_token: &str) -> Result<(), RequestRefusal> {
    let Some(login) = find_login(call.facade, refresh_token).await? else { return Ok(()) };
    let record =
        AuditRecord::new(call.now, Some(call.request_id.clone()), login_ended_event(&login, true));
    let item =
        AuditItem::from_record(&record).map_err(internal_fault("encode the audit record"))?;
    let outbox = outbox(call)?;
    let draft = outbox.draft(vec![outbox.token_revocation(login.revocation())]);
    let draft = draft.map_err(internal_fault("draft the revocation"))?;
    call.shared.audit.record(draft.attach(item)).await.map_err(|e| audit_refusal(&e))?;
    let mut delivery = outbox.deliver(&draft);
    delivery.propose().await;
    // The outcome does not change the response, which is a refusal. The rows are saved, so the
    // outbox sends them until the federation has decided.
    delivery.end(Instant::now()).await;
    Ok(())
}

fn outbox<'f>(call: &Call<'f>) -> Result<&'f Outbox, Refusal> {
    let missing = || refusal::INTERNAL_FAULT.because("the node has no outbox for revocations");
    call.shared.outbox.as_ref().ok_or_else(missing)
}

/// Returns the audit record of a revocation, with the replay entry of the client's assertion.
fn item(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    event: Event,
) -> Result<AuditItem, RequestRefusal> {
    let record = AuditRecord::new(call.now, Some(call.request_id.clone()), event);
    let item =
        AuditItem::from_record(&record).map_err(internal_fault("encode the audit record"))?;
    Ok(match client.replay() {
        Some(replay) => item.once(replay),
        None => item,
    })
}

/// Saves the record of a revocation, and returns the time at which it was saved.
async fn record(call: &Call<'_>, item: AuditItem) -> Result<Instant, RequestRefusal> {
    call.shared.audit.record(item).await.map_err(|e| audit_refusal(&e))?;
    call.assertion_is_used();
    Ok(Instant::now())
}

/// Saves the revocation and proposes it to the federation.
async fn send(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    revocation: Revoke,
    item: AuditItem,
) -> Result<Answer, RequestRefusal> {
    let outbox = outbox(call)?;
    let draft = outbox.draft(vec![revocation]);
    let draft = draft.map_err(internal_fault("draft the revocation"))?;
    let item = draft.attach(item);
    // If the client used an assertion, save the record first: a repeated assertion must not cause a
    // proposal.
    let once = client.replay().is_some();
    let early = if once { Some(record(call, item.clone()).await?) } else { None };
    failpoint!("revoke-save");
    let sent = if let Some(saved) = early {
        let mut delivery = outbox.deliver(&draft);
        delivery.propose().await;
        delivery.end(saved).await
    } else {
        // Otherwise the record and the proposal run concurrently, so that the revocation also works
        // while the database fails.
        let audit = &call.shared.audit;
        let age = &call.shared.view_age;
        let sent = Box::pin(outbox.send(&draft, item, Requester::Client, audit, age)).await;
        sent.map_err(|e| audit_refusal(&e))?
    };
    outcome(call, outbox, &draft, sent)
}

/// Returns the response for an outcome. Only a committed revocation is a success, because a client
/// that gets status 200 does not repeat its request.
fn outcome(
    call: &Call<'_>,
    outbox: &Outbox,
    draft: &Draft,
    sent: SendOutcome,
) -> Result<Answer, RequestRefusal> {
    failpoint!("revoke-answer");
    failpoint!("revoke-answered-early", Ok(Answer::Receipt(draft.receipt())));
    match sent {
        SendOutcome::Committed => {
            call.shared.metrics.revocations.inc();
            Ok(Answer::Receipt(draft.receipt()))
        }
        SendOutcome::Refused(_) => Err(refusal::REVOCATION_REFUSED.into()),
        // With a shared database the revocation is already in force on all nodes of the region, and
        // otherwise only on this one. The two refusals say so.
        SendOutcome::Unknown if outbox.is_shared() => Err(refusal::REVOCATION_PENDING.into()),
        SendOutcome::Unknown => Err(refusal::REVOCATION_PENDING_HERE.into()),
        SendOutcome::Unsaved => Err(refusal::AUDIT_UNAVAILABLE.into()),
    }
}
