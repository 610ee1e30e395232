//! Takes a provider's verified logout or security event to the audit log, the ledger and other
//! regions.

use std::time::Duration;

use exequatur_audit::{AuditRecord, Event};
use exequatur_core::refusal;
use exequatur_exchange::{
    revocation::{Present, RevocationTarget, order_abroad},
    single_use::Replay,
};
use exequatur_issuance::audit::{AuditItem, RecordError};
use exequatur_ledger::Revoke;
use exequatur_platform::{
    clock::within,
    failpoint,
    telemetry::spans::{DatabaseOperation, Span},
};
use exequatur_policy::trust::Provider;
use exequatur_revocation::{Draft, Outbox, SendOutcome, entries_abroad};
use futures_util::future::{join, join_all};
use tokio::time::Instant;

use super::stand_in::{check_duty, is_for_home};
use crate::facade::{
    call::{Call, audit_refusal},
    message::refused::{RequestRefusal, internal_fault},
    state::Facade,
};

/// The maximum time for looking up the tokens of a login.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// The time for which a saved security event waits for the ledger. Keycloak waits one second.
const SIGNAL_WAIT_MAX: Duration = Duration::from_millis(700);

/// What a provider has said about a user, verified and translated into revocations.
pub(super) struct Notice<'a> {
    pub(super) provider: &'a Provider,
    /// The kind of target, and the type of the security event, for the audit record.
    pub(super) kind: &'static str,
    pub(super) signal: Option<&'static str>,
    /// The sessions or users that are logged out, and the revocations for them.
    pub(super) targets: Vec<RevocationTarget<'a>>,
    pub(super) revocations: Vec<Revoke>,
    /// The replay entry of the token. A token that is sent again is acknowledged, and causes no
    /// second revocation.
    pub(super) replay: Replay,
    /// The key of an earlier replay entry that is deleted when this notice is saved, so that its
    /// event counts as new again.
    pub(super) outdated_replay: Option<[u8; 32]>,
    /// The replay entry of a single-use credential. Another notice with the same credential is
    /// refused.
    pub(super) credential: Option<Replay>,
    /// The form for the regions of `forward_logouts`, if they get one.
    pub(super) forward: Option<Vec<(&'static str, &'a str)>>,
}

/// Returns the bounds of the current time, against which the times in a notice are judged.
pub(super) fn present(call: &Call<'_>) -> Present {
    call.shared.revocations.present(call.view().age(), call.now)
}

impl Notice<'_> {
    /// Records, sends and forwards the notice. Calls `if_new` unless it is a repetition.
    pub(super) async fn carry_out(
        &self,
        call: &Call<'_>,
        if_new: impl FnOnce(),
    ) -> Result<(), RequestRefusal> {
        // A provider, or an attacker with its key, must not fill the ledger's tables: operators
        // need room for their own revocations.
        call.shared.revocations.current().check_room_for_provider(&self.revocations)?;
        let outbox = call.shared.outbox.as_ref().ok_or(refusal::NOT_FOUND)?;
        check_duty(call)?;
        let (abroad, sessions) =
            join(self.remote_revocations(call, outbox), self.session_revocations(call)).await;
        let draft = outbox.draft([self.revocations.as_slice(), &abroad?, &sessions].concat());
        let draft = draft.map_err(internal_fault("draft the revocation"))?;
        let item = self.audit_item(call, &draft)?;
        // Save the record first: a repeated token must not cause another proposal.
        let fault = call.shared.audit.record(item.clone()).await.err();
        if let Some(RecordError::Replayed { key }) = fault {
            if let Some(credential) = self.credential.filter(|credential| credential.key == key) {
                return Err(credential.refused().into());
            }
            // The provider did not get the first answer, or another region did not get the token.
            let forwarded = self.forward(call).await;
            self.check_released(call).and(forwarded)?;
            return self.check_repetition(call, outbox).await;
        }
        if_new();
        // Run both concurrently, because many providers send a token only once.
        let sending = self.deliver(call, outbox, &draft, &item, fault);
        let (sent, forwarded) = join(sending, self.forward(call)).await;
        let is_committed = sent?;
        call.shared.metrics.revocations.inc();
        self.check_released(call).and(forwarded)?;
        if is_committed || !needs_ledger(call.facade) {
            Ok(())
        } else {
            Err(refusal::REVOCATION_PENDING.into())
        }
    }

    /// Checks that the ledger has what the first request with this token has saved.
    async fn check_repetition(
        &self,
        call: &Call<'_>,
        outbox: &Outbox,
    ) -> Result<(), RequestRefusal> {
        let view = call.shared.revocations.current();
        if !needs_ledger(call.facade)
            || self.revocations.iter().all(|revoke| view.has_committed(revoke))
        {
            return Ok(());
        }
        // Another machine may have got the first request a moment ago.
        outbox.wait_for_other_nodes().await;
        Ok(call.shared.revocations.current().check_delivered(&self.revocations)?)
    }

    /// Returns the revocations of the sessions of the persons whose logins end.
    async fn session_revocations(&self, call: &Call<'_>) -> Vec<Revoke> {
        let found = self
            .targets
            .iter()
            .map(|target| call.facade.end_sessions(target, &self.revocations, LOOK_MAX));
        let mut all = Vec::new();
        // Several events of one token may name the same person.
        for revoke in join_all(found).await.into_iter().flatten().flat_map(|(ended, _)| ended) {
            if !all.contains(&revoke) {
                all.push(revoke);
            }
        }
        // The person's logout matters more than these, and this region refuses the sessions without them.
        let room = call.shared.revocations.current().check_room_for_provider(&all);
        if room.is_ok() { all } else { Vec::new() }
    }

    /// Returns the revocations of the login's tokens that other regions accept: their entries in
    /// status lists, or their digests if the database does not answer in time.
    async fn remote_revocations(
        &self,
        call: &Call<'_>,
        outbox: &Outbox,
    ) -> Result<Vec<Revoke>, RequestRefusal> {
        // A stand-in sends no token across a border, and its revocations have these digests already.
        if self.revocations.is_empty() || is_for_home(call.facade) {
            return Ok(Vec::new());
        }
        let past = call.shared.revocations.past(call.now);
        let entries = entries_abroad(call.shared.store.as_ref(), &self.revocations, past);
        let span = Span::database(DatabaseOperation::FindIssuedTokens);
        let entries = within(LOOK_MAX, entries).await;
        span.end_within(&entries);
        match entries {
            Ok(Ok(entries)) => {
                return Ok(entries
                    .into_iter()
                    .map(|entry| outbox.token_revocation(entry))
                    .collect());
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot look up the tokens of a login that has ended");
            }
            Err(_late) => {}
        }
        // The logout must not fail with the database. The digests end the same tokens in other
        // regions, and need no lookup.
        let now = present(call).latest;
        let mut digests = Vec::new();
        for target in &self.targets {
            let rows = order_abroad(call.policy(), &call.facade.seal, *target, now);
            digests.extend(rows.map_err(internal_fault("determine what to revoke"))?);
        }
        Ok(digests)
    }

    fn audit_item(&self, call: &Call<'_>, draft: &Draft) -> Result<AuditItem, RequestRefusal> {
        let receivers = self.provider.forward_logouts.keys().filter(|_| self.forward.is_some());
        let event = Event::ProviderRevoked {
            provider: self.provider.name.clone(),
            kind: self.kind,
            signal: self.signal,
            home: call.policy().home_elsewhere().cloned(),
            receipt: draft.receipt(),
            to: receivers.cloned().collect(),
        };
        let record = AuditRecord::new(call.now, Some(call.request_id.clone()), event);
        let item =
            AuditItem::from_record(&record).map_err(internal_fault("encode the audit record"))?;
        let item = item.forgetting(self.outdated_replay);
        // The log reports the first entry that it has, so a repetition is not taken for a misuse.
        Ok(self.credential.into_iter().fold(draft.attach(item).once(self.replay), AuditItem::once))
    }

    /// Sends the revocations to the federation, and returns whether it has accepted them. `fault`
    /// is the reason why their audit record is not saved. They then take effect without a replay
    /// check, so that a logout does not depend on the database.
    async fn deliver(
        &self,
        call: &Call<'_>,
        outbox: &Outbox,
        draft: &Draft,
        item: &AuditItem,
        fault: Option<RecordError>,
    ) -> Result<bool, RequestRefusal> {
        let sent = match fault {
            _ if self.revocations.is_empty() => return Ok(true),
            // A release grants access, so it needs its record first, like a token.
            Some(fault) if self.revocations.iter().any(Revoke::is_lift) => {
                return Err(audit_refusal(&fault));
            }
            Some(fault) => {
                let sent = outbox.send_unrecorded(draft, item, &call.shared.view_age).await;
                sent.filter(|outcome| *outcome != SendOutcome::Unsaved)
                    .ok_or_else(|| audit_refusal(&fault))?
            }
            None => {
                let saved = Instant::now();
                let mut delivery = outbox.deliver(draft);
                if self.signal.is_some() {
                    delivery = delivery.within(SIGNAL_WAIT_MAX);
                }
                delivery.propose().await;
                delivery.end(saved).await
            }
        };
        if let SendOutcome::Refused(_) = sent {
            Err(refusal::REVOCATION_REFUSED.into())
        } else {
            Ok(sent == SendOutcome::Committed)
        }
    }

    /// Checks that the ledger has the lifts of blocks. Unlike revocations, they have no effect
    /// until then.
    fn check_released(&self, call: &Call<'_>) -> Result<(), RequestRefusal> {
        let view = call.shared.revocations.current();
        let waits = self
            .revocations
            .iter()
            .any(|revocation| revocation.is_lift() && !view.has_reached(revocation));
        if waits { Err(refusal::RELEASE_PENDING.into()) } else { Ok(()) }
    }

    /// Forwards the token to other regions while the provider waits. The token is not stored, so a
    /// failure becomes a refusal that asks the provider to send it again.
    async fn forward(&self, call: &Call<'_>) -> Result<(), RequestRefusal> {
        let Some((fetch, form)) = call.facade.neighbours.as_deref().zip(self.forward.as_ref())
        else {
            return Ok(());
        };
        let clock = call.shared.clock.as_ref();
        let to = &self.provider.forward_logouts;
        let attempts = &call.facade.memory.forwarded_logouts;
        attempts.forward(fetch, clock, to, form, self.replay.key).await.map_err(|wait| {
            // Round up, so that the next attempt does not come too early.
            let seconds = u32::try_from(wait.as_secs() + 1).unwrap_or(u32::MAX);
            RequestRefusal::until(refusal::LOGOUT_NOT_FORWARDED, seconds)
        })
    }
}

/// Returns whether a success must wait for the ledger. Until that has a logout, other regions have a
/// fresh view without it, and a stand-in would serve the user if this region were lost.
///
/// A new or recovered node listens while it still receives the ledger. Its copy is empty at first, and
/// then lacks the regions that joined later, so that copy alone cannot show that there are no others.
fn needs_ledger(facade: &Facade) -> bool {
    failpoint!("logout-answered-early", false);
    let revocations = &facade.shared.revocations;
    let has_ledger = revocations.ledger().load().ledger.region(facade.seal.region).is_some();
    !has_ledger
        || facade.policy.region_numbers.len() > 1
        || revocations.current().has_other_regions()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facade::tests::lab::{Lab, policy};

    #[tokio::test]
    async fn a_node_with_an_empty_ledger_does_not_take_its_region_for_the_only_one() {
        let mut lab = Lab::start().await;
        assert!(!lab.facade.shared.revocations.current().has_other_regions());
        assert!(needs_ledger(&lab.facade));

        // The document from an old backup may lack the other regions too.
        let mut alone = policy();
        let own = alone.region_number;
        alone.region_numbers.retain(|_, number| *number == own);
        lab.install(alone, None);
        assert!(needs_ledger(&lab.facade));
    }
}
