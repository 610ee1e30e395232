//! Renews agreements for a new identity key: with an operator's approval in the other regions, and without
//! a running node in the region that is recovered.

use exequatur_admin_api::{AdminError, RecordedAction, model::Decision};
use exequatur_core::region::RegionId;
use exequatur_ledger::{IdentityKey, Ledger};
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::{
    agreement::{Agreements, Proposal, Renewal},
    federation::FederationDocument,
};
use exequatur_store::{Note as _, Versioned};

use super::{AgreementKeeper, AgreementsNote, NOTE_MAX, note_id, operators::describe};
use crate::sealed_store::{SealedStore, with_deadline};

/// The reason why a recovered region's approvals were not renewed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// The region can run all the same, but has no approvals.
    #[error(
        "the agreements in the database do not open with the region's secrets: once the region runs, \
         approve its borders and stand-ins again with `exequatur approve`"
    )]
    Unreadable,
    /// A node of the region writes them.
    #[error(
        "the agreements have changed meanwhile: stop all nodes of the region, and repeat the command"
    )]
    Changed,
    /// The database or the machine has failed, for this reason.
    #[error("the agreements cannot be renewed now: {0}")]
    Unavailable(String),
}

fn unavailable(error: &(dyn std::error::Error + 'static)) -> RenewalError {
    RenewalError::Unavailable(with_causes(error))
}

/// Lets the approvals that `region` has made under its identity key `old` hold for the key `new`, from its
/// admission on. No node of the region runs. A repeated call changes nothing. If it is not known under
/// which key the agreements in the database were made, call it for each candidate.
///
/// The first node narrows the approvals to the revision in force.
/// Returns the regions with which anything is approved.
///
/// # Errors
/// The agreements cannot be read or saved.
pub async fn renew_own_agreements(
    sealed: &SealedStore,
    region: &RegionId,
    old: IdentityKey,
    new: IdentityKey,
) -> Result<Vec<RegionId>, RenewalError> {
    let cell = AgreementsNote::of_region(&*sealed.store);
    let stored = with_deadline(NOTE_MAX, cell.get()).await;
    let Some(stored) = stored.map_err(|error| unavailable(&error))? else {
        return Ok(Vec::new());
    };
    let bytes =
        sealed.open(note_id(stored.revision), &stored.value.0).ok_or(RenewalError::Unreadable)?;
    let before: Agreements = serde_json::from_slice(&bytes).map_err(|error| unavailable(&error))?;
    let mut next = before.clone();
    let regions = next.renew_own(region, old, new);
    if next == before {
        return Ok(regions);
    }
    let revision = stored.revision.saturating_add(1);
    let bytes = serde_json::to_vec(&next).map_err(|error| unavailable(&error))?;
    let value = sealed.seal(note_id(revision), &bytes).map_err(|error| unavailable(&error))?;
    let note = Versioned { revision, value: AgreementsNote(value) };
    let is_saved = with_deadline(NOTE_MAX, cell.replace(stored.revision, &note)).await;
    is_saved.map_err(|error| unavailable(&error))?.then_some(regions).ok_or(RenewalError::Changed)
}

/// Returns whether a region is revoked, and no stand-in serves it. `revoke region --end-stand-in` leaves
/// this state, and says that its operators distrust the region's rules, which a backup may have too.
pub(super) fn has_ended_stand_in(
    ledger: &Ledger,
    document: &FederationDocument,
    region: &RegionId,
) -> bool {
    let row = document.regions.get(region).and_then(|known| ledger.region(known.number));
    row.is_some_and(|row| row.revoked && row.stand_in.is_none())
}

impl AgreementKeeper {
    /// Returns what an approval of a new identity key of `region` renews now.
    pub(super) fn renewal(&self, region: &RegionId, without_renewal: bool) -> Renewal {
        let configured = self.configured();
        let document = &configured.compiled.federation;
        if without_renewal {
            Renewal::Nothing
        } else if has_ended_stand_in(&self.federation.ledger(), document, region) {
            Renewal::WithoutStandIn
        } else {
            Renewal::All
        }
    }

    /// Returns the proposal that a decision names, if that is about a key whose request has not arrived.
    pub(super) fn key_proposal(&self, decision: &Decision) -> Option<Proposal> {
        let Decision { region, id, approves, .. } = decision;
        let agreements = self.agreements();
        let view = self.federation_view();
        let renewal = self.renewal(region, decision.without_renewal);
        let named = decision.fingerprint.as_ref().and_then(|fingerprint| {
            agreements.key_proposal(&view.facts(), region, fingerprint, renewal)
        });
        let approved = agreements.awaited_keys(&view.facts()).into_iter();
        let approved = approved.filter(|open| !*approves && open.region == *region);
        named.into_iter().chain(approved.map(|open| open.proposal)).find(|found| found.id == *id)
    }

    /// Records and carries out a decision about such a proposal.
    pub(super) async fn decide_key(
        &self,
        action: &RecordedAction,
        decision: &Decision,
        proposal: &Proposal,
    ) -> Result<(), AdminError> {
        let Decision { region, id, approves, .. } = decision;
        let renewal = self.renewal(region, decision.without_renewal);
        let verb = if *approves { "approval" } else { "rejection" };
        describe(action, format!("{verb} of {id} about {region}"), &proposal.words).await?;
        self.change(|agreements, facts| match &decision.fingerprint {
            Some(key) if *approves => agreements.approve_ahead(facts, region, key, *id, renewal),
            Some(_) | None => {
                agreements.withdraw_ahead(*id);
                Ok(())
            }
        })
        .await
    }
}
