//! `POST /logout`: receives logout tokens from a global provider (OpenID Connect Back-Channel
//! Logout 1.0 section 2.5). A logout token is authenticated only by its signature, so a region may
//! forward it to others.

use std::{collections::BTreeMap, time::Duration};

use exequatur_audit::{AuditRecord, Event};
use exequatur_core::{
    refusal::{self, Refusal},
    region::RegionId,
};
use exequatur_exchange::{
    revocation::{self, RevocationMode},
    verified::{Logout, LogoutFault, PresentedToken, RefusedLogout, logged_out, takes_logouts},
};
use exequatur_issuance::audit::{AuditItem, RecordError};
use exequatur_ledger::Revoke;
use exequatur_platform::clock::within;
use exequatur_revocation::{Draft, Outbox, SendOutcome, entries_abroad};
use exequatur_verify::jose::UnverifiedJws;
use futures_util::future::join;
use tokio::time::Instant;

use super::{
    call::{Call, audit_refusal},
    issuer_keys::issuer_keys,
    message::{answer::Answer, form::Form, refused::RequestRefusal},
    state::forwarded_logouts::FORWARDED,
};

/// The maximum time for looking up the tokens of a login.
const LOOK_MAX: Duration = Duration::from_secs(1);

/// Responds with status 200 once the logout is durable and in force in this region. The node then
/// sends it to the other regions until they have accepted it. Regions to which the token itself is
/// forwarded have accepted it as well.
pub(super) async fn answer(call: &Call<'_>, form: &Form) -> Result<Answer, RequestRefusal> {
    let (facade, shared) = (call.facade, call.shared);
    let outbox = shared.outbox.as_ref().filter(|_| takes_logouts(call.policy()));
    let closed = || refusal::NOT_FOUND.because("no `[[upstream]]` has a `logout_audience`");
    let outbox = outbox.ok_or_else(closed)?;
    let token = form.required("logout_token")?;
    let is_first = form.optional(FORWARDED)?.is_none();
    let presented = PresentedToken::Read(UnverifiedJws::parse(token));
    let keys = issuer_keys(call, &presented).await?;
    let PresentedToken::Read(read) = presented else { return Err(refusal::INTERNAL_FAULT.into()) };
    let present = shared.revocations.present(shared.view_age.facts().age(), call.now);
    let logout = logged_out(call.policy(), read, keys.as_ref(), present)
        .map_err(|refused| report_and_refuse(call, refused))?;
    // Until this region is asked to stand in, only the home region may end its users' logins.
    if let Some(refusal) = facade.issuance_gate.not_serving_refusal() {
        return Err(refusal.into());
    }
    let named = logout.named();
    let mode = RevocationMode::Cutoff;
    let revocations = revocation::order(call.policy(), &facade.seal, named, mode, present);
    let mut revocations = revocations.map_err(|_| refusal::INTERNAL_FAULT)?;
    let abroad = remote_revocations(call, outbox, &revocations).await;
    revocations.extend(abroad);
    let draft = outbox.draft(revocations).map_err(|_| refusal::INTERNAL_FAULT)?;
    let nowhere = BTreeMap::new();
    let receivers = if is_first { &logout.upstream().forward_logouts } else { &nowhere };
    let event = Event::ProviderRevoked {
        upstream: logout.upstream().name.clone(),
        kind: named.kind(),
        receipt: draft.receipt(),
        to: receivers.keys().cloned().collect(),
    };
    let record = AuditRecord::new(call.now, Some(call.request_id.clone()), event);
    let item = AuditItem::from_record(&record).map_err(|_| refusal::INTERNAL_FAULT)?;
    let forward = forward(call, receivers, token, logout.replay.key);
    let item = draft.attach(item).once(logout.replay);
    // Save the record first: a repeated token must not cause another proposal.
    let saved = shared.audit.record(item.clone()).await;
    // The provider did not receive the first response, or another region did not receive the token.
    if let Err(RecordError::Replayed { .. }) = saved {
        forward.await?;
        return Ok(Answer::Empty);
    }
    report_accepted(call, &logout);
    // Run both concurrently, because many providers send a logout token only once.
    let (sent, forwarded) = join(deliver(call, outbox, &draft, &item, saved.err()), forward).await;
    sent?;
    shared.metrics.revocations.inc();
    forwarded?;
    Ok(Answer::Empty)
}

/// Sends a logout to the federation. `fault` is the reason why its record is not saved. Then the
/// logout takes effect although its token may have been used before.
async fn deliver(
    call: &Call<'_>,
    outbox: &Outbox,
    draft: &Draft,
    item: &AuditItem,
    fault: Option<RecordError>,
) -> Result<(), RequestRefusal> {
    let sent = if let Some(fault) = fault {
        let sent = outbox.send_unrecorded(draft, item, &call.shared.view_age).await;
        sent.filter(|sent| *sent != SendOutcome::Unsaved).ok_or_else(|| audit_refusal(&fault))?
    } else {
        let (saved, mut delivery) = (Instant::now(), outbox.deliver(draft));
        delivery.propose().await;
        delivery.end(saved).await
    };
    if let SendOutcome::Refused(_) = sent {
        Err(refusal::REVOCATION_REFUSED.into())
    } else {
        Ok(())
    }
}

/// Returns the revocations of the login's tokens that other regions accept. If the database does
/// not answer in time, the node adds them afterwards.
async fn remote_revocations(call: &Call<'_>, outbox: &Outbox, ended: &[Revoke]) -> Vec<Revoke> {
    let past = call.shared.revocations.past(call.now);
    let entries = entries_abroad(call.shared.store.as_ref(), ended, past);
    match within(LOOK_MAX, entries).await {
        Ok(Ok(entries)) => {
            entries.into_iter().map(|entry| outbox.token_revocation(entry)).collect()
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot look up the tokens of a login that has ended");
            Vec::new()
        }
        Err(_late) => Vec::new(),
    }
}

/// Reports the faults of an accepted logout token in place of the provider's earlier ones.
fn report_accepted(call: &Call<'_>, logout: &Logout<'_>) {
    let (facade, reported) = (call.facade, &call.shared.refused_logouts);
    reported.clear(logout.upstream());
    let is_in_step = facade.issuance_gate.is_in_step();
    let faults = logout.faults.iter().filter(|fault| is_in_step || !fault.depends_on_clock());
    let may_escape = facade.memory.logins.may_escape(logout).then_some(LogoutFault::SessionOnly);
    faults.copied().chain(may_escape).for_each(|fault| reported.add(logout.upstream(), fault));
}

/// Returns the refusal of a logout token. Reports a fault that an operator must repair.
fn report_and_refuse(call: &Call<'_>, refused: RefusedLogout<'_>) -> Refusal {
    let RefusedLogout { refusal, fault } = refused;
    let Some((upstream, fault)) = fault else { return refusal };
    let id = refusal.id;
    let refusal = if fault.depends_on_clock() { call.judged_by_clock(refusal) } else { refusal };
    if refusal.id == id {
        call.shared.refused_logouts.add(upstream, fault);
    }
    refusal
}

/// Forwards the token to other regions in the same request that the provider sends.
async fn forward(
    call: &Call<'_>,
    receivers: &BTreeMap<RegionId, String>,
    token: &str,
    key: [u8; 32],
) -> Result<(), RequestRefusal> {
    let Some(fetch) = call.facade.neighbours.as_deref() else { return Ok(()) };
    let (clock, forwarded) = (call.shared.clock.as_ref(), &call.facade.memory.forwarded_logouts);
    forwarded.forward(fetch, clock, receivers, token, key).await.map_err(|wait| {
        let seconds = u32::try_from(wait.as_secs() + 1).unwrap_or(u32::MAX);
        RequestRefusal::until(refusal::LOGOUT_NOT_FORWARDED, seconds)
    })
}
