//! The regions that this one has invited, and their requests to join.
//!
//! Anyone who has read an invite can send a request. So a region stores several requests, and never
//! shows their fingerprints: an operator gets the right one from the new region, and selects the
//! request with it.

use exequatur_core::{
    issuer::tiebreaker_issuer,
    region::{Jurisdiction, RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::membership::{Applicant, NewRegion};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{AgreementFacts, Agreements, ChangeFacts};
use crate::{
    config::CompiledConfig,
    federation::{
        DocumentChange, FederationDocument, RegionDescription, RegionProfile, Users, printable,
    },
    url::RemoteUrl,
};

/// The lifetime of an invite, which an operator has to carry to another region.
pub const INVITE_TTL: Ttl = Ttl::from_seconds(86_400);
/// The maximum number of requests for one invite.
const REQUESTS_MAX: usize = 4;

/// The region that an operator invites.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InvitedRegion {
    /// Its name.
    pub name: RegionId,
    /// Its jurisdiction.
    pub jurisdiction: Jurisdiction,
    /// `iss` of the tokens that it issues. A tiebreaker has none.
    #[serde(default)]
    pub issuer: String,
    /// The value that its users have in the claim for the home region. A tiebreaker has none.
    #[serde(default)]
    pub users: String,
    /// True if it only votes and witnesses.
    #[serde(default)]
    pub tiebreaker: bool,
}

impl InvitedRegion {
    /// Returns a region as the document has it, or `None` if it has never joined.
    #[must_use]
    pub fn returning(document: &FederationDocument, name: &RegionId) -> Option<Self> {
        let known = document.regions.get(name).filter(|known| known.identity.is_some())?;
        let RegionProfile { jurisdiction, issuer, users, tiebreaker, .. } = &known.profile;
        // It keeps all its users, whichever value the invite has. One of its own gives it no further ones.
        let value = users.values().find_map(|users| match users {
            Users::Claim { values, .. } => values.first().cloned(),
            Users::All => None,
        });
        let unless_tiebreaker = |text: String| if *tiebreaker { String::new() } else { text };
        Some(Self {
            name: name.clone(),
            jurisdiction: jurisdiction.clone(),
            issuer: unless_tiebreaker(issuer.clone()),
            users: unless_tiebreaker(value.unwrap_or_else(|| name.to_string())),
            tiebreaker: *tiebreaker,
        })
    }

    /// Returns the issuer that the federation document gets for the region.
    fn checked_issuer(&self) -> Result<String, String> {
        let Self { name, issuer, users, tiebreaker, .. } = self;
        let reserved = tiebreaker_issuer(name.as_str());
        if *tiebreaker {
            let is_bare = issuer.is_empty() && users.is_empty();
            let fault = "a tiebreaker has no issuer and no users: leave both out";
            return is_bare.then_some(reserved).ok_or_else(|| fault.to_owned());
        }
        if RemoteUrl::issuer(issuer).is_err() || issuer.ends_with('/') || *issuer == reserved {
            return Err(format!(
                "{issuer:?} is not a valid issuer: expected an https URL without a trailing slash"
            ));
        }
        if users.is_empty() {
            return Err(format!("the users of `{name}` have no value: name one with --users"));
        }
        Ok(issuer.clone())
    }
}

/// An invite that has not led to an admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OpenInvite {
    region: NewRegion,
    expires_at: UnixTime,
    /// The admissions that were requested with it.
    requests: Vec<DocumentChange>,
}

impl OpenInvite {
    pub(super) fn is_open(&self, region: &RegionId, facts: &AgreementFacts<'_>) -> bool {
        facts.now < self.expires_at && !self.is_used(region, facts.compiled)
    }

    /// Drops the requests whose users no longer pass the check against the document.
    pub(super) fn settle(&mut self, document: &FederationDocument) {
        self.requests.retain(|request| check_users(request, &self.region.users, document).is_ok());
    }

    /// Returns whether the document has the region with the key of one of the requests.
    fn is_used(&self, region: &RegionId, compiled: &CompiledConfig) -> bool {
        let known =
            compiled.federation.regions.get(region).and_then(|description| description.identity);
        self.requests
            .iter()
            .any(|change| matches!(change, DocumentChange::Admit(_, new) if new.identity == known))
    }
}

/// Checks that a request asks only for the users with the `invited` value. A region that returns may
/// also keep those that the document gives it.
fn check_users(
    request: &DocumentChange,
    invited: &str,
    document: &FederationDocument,
) -> Result<(), String> {
    let DocumentChange::Admit(name, new) = request else { return Ok(()) };
    for (provider, asked) in &new.profile.users {
        let known = document.regions.get(name).and_then(|known| known.profile.users.get(provider));
        let Some(further) = asked.without_value(invited) else { continue };
        if known.and_then(|known| known.intersect(&further)).as_ref() != Some(&further) {
            return Err(printable(&format!(
                "the invite is for the users with the value {invited:?}, but the region file also has {}: \
                 join without them, then add them to `home_region` and run `exequatur apply`, which asks \
                 all regions",
                further.describe(provider)
            )));
        }
    }
    Ok(())
}

impl Agreements {
    /// Returns the entry of an invite for a region.
    ///
    /// # Errors
    /// Returns the reason why the region could not join, with the next step.
    pub fn check_invite(
        &self,
        facts: &ChangeFacts<'_>,
        invited: &InvitedRegion,
    ) -> Result<NewRegion, String> {
        let InvitedRegion { name, jurisdiction, users, tiebreaker, .. } = invited;
        let document = &facts.compiled.federation;
        // An invite for an existing name replaces that region's identity key.
        if *name == facts.compiled.policy.region || facts.active.contains(name) {
            return Err(format!(
                "`{name}` is a region in service: choose another name. If it has lost its keys, run \
                 `exequatur region evacuate {name}` first"
            ));
        }
        if *tiebreaker && document.regions.contains_key(name) && !document.is_tiebreaker(name) {
            return Err(format!(
                "`{name}` has been a region for users, and cannot become a tiebreaker: choose another name"
            ));
        }
        let issuer = invited.checked_issuer()?;
        for (other, region) in document.regions.iter().filter(|(other, _)| *other != name) {
            if region.profile.issuer == issuer {
                return Err(format!(
                    "the issuer `{issuer}` belongs to `{other}`: choose another one"
                ));
            }
            if region.profile.users.values().any(|theirs| theirs.has_value(users)) {
                return Err(format!(
                    "users with the value {users:?} belong to `{other}`: choose another one with --users"
                ));
            }
        }
        let number = self.number_for(facts, name).ok_or("no region number is left")?;
        let name = name.to_string();
        let jurisdiction = jurisdiction.to_string();
        Ok(NewRegion { name, number, jurisdiction, issuer, users: users.clone() })
    }

    /// Returns the number of a region, or else one that neither the document nor an invite has.
    fn number_for(&self, facts: &ChangeFacts<'_>, name: &RegionId) -> Option<RegionNumber> {
        let document = &facts.compiled.federation;
        let others = self
            .invites
            .iter()
            .filter(|(other, _)| *other != name)
            .map(|(_, invite)| invite.region.number);
        let joining = facts.staged.values().filter_map(|change| {
            let DocumentChange::Admit(_, new) = change else { return None };
            Some(new.number)
        });
        document
            .regions
            .get(name)
            .map(|known| known.number)
            .or_else(|| document.next_number(others.chain(joining)))
    }

    /// Keeps an invite in place of an earlier one for the region, which is then no longer valid.
    pub fn invite(&mut self, name: &RegionId, region: NewRegion, expires_at: UnixTime) {
        self.invites.insert(name.clone(), OpenInvite { region, expires_at, requests: Vec::new() });
    }

    /// Returns whether this region has written such an invite, and it is not used, replaced or withdrawn.
    #[must_use]
    pub fn has_invite(&self, region: &NewRegion, expires_at: UnixTime) -> bool {
        self.invites.values().any(|open| open.region == *region && open.expires_at == expires_at)
    }

    /// Returns whether this region has an open invite for another one.
    #[must_use]
    pub fn has_invited(&self, name: &RegionId) -> bool {
        self.invites.contains_key(name)
    }

    /// Returns the regions that are invited to return with a new identity key, and have sent no request.
    #[must_use]
    pub fn invited_to_return(&self, facts: &ChangeFacts<'_>) -> Vec<RegionId> {
        let is_absent = |name: &RegionId| {
            facts
                .compiled
                .federation
                .regions
                .get(name)
                .is_some_and(|known| known.identity.is_some())
                && !facts.active.contains(name)
        };
        let unanswered = self.invites.iter().filter(|(_, invite)| invite.requests.is_empty());
        unanswered.map(|(name, _)| name.clone()).filter(is_absent).collect()
    }

    /// Ends the invite for a region. Returns whether there was one.
    pub fn withdraw_invite(&mut self, name: &RegionId) -> bool {
        self.invites.remove(name).is_some()
    }

    /// Keeps a request whose signatures the caller has verified.
    ///
    /// # Errors
    /// Returns the reason why the region cannot join with it, with the next step.
    pub fn receive_request(
        &mut self,
        compiled: &CompiledConfig,
        applicant: &Applicant,
    ) -> Result<(), String> {
        let again = "ask for another one, and run `exequatur init --invite FILE` with it";
        let is_answered = |invite: &OpenInvite| {
            (&invite.region, invite.expires_at) == (&applicant.region, applicant.expires_at)
        };
        let found = self.invites.iter_mut().find(|(_, invite)| is_answered(invite));
        let (name, invite) =
            found.ok_or_else(|| format!("the invite was used, replaced or withdrawn: {again}"))?;
        let described = serde_json::from_str::<RegionDescription>(&applicant.description);
        let mut new =
            described.map_err(|_| "this release cannot read the description of the region")?;
        let NewRegion { number, jurisdiction, issuer, .. } = &invite.region;
        if new.profile.tiebreaker != invite.region.is_tiebreaker() {
            return Err(format!(
                "the invite is for {}, but the region file is not: remove the file, and run \
                 `exequatur init --invite FILE` again",
                if new.profile.tiebreaker { "a region with users" } else { "a tiebreaker" }
            ));
        }
        if (new.profile.jurisdiction.as_str(), &new.profile.issuer) != (jurisdiction, issuer) {
            return Err(format!(
                "the region file must have the jurisdiction {jurisdiction} and the issuer {issuer} of the invite"
            ));
        }
        // The applicant has written the description. The number must be that of the invite, and the
        // key the one whose signature was verified.
        new.number = *number;
        new.identity = Some(applicant.identity);
        // A stand-in that serves the users of a lost region goes on until that returns. It gets nothing
        // from the new key unless its operator approves that key.
        let known = compiled.federation.regions.get(name);
        let kept = known.filter(|known| known.profile.jurisdiction == new.profile.jurisdiction);
        new.roles.stand_ins = kept.map(|known| known.roles.stand_ins.clone()).unwrap_or_default();
        let request = DocumentChange::Admit(name.clone(), Box::new(new));
        request.apply(&compiled.federation).map_err(|error| error.to_string())?;
        check_users(&request, &invite.region.users, &compiled.federation)?;
        // A repeated request replaces its earlier form. A request with another key replaces none,
        // so the thief of an invite cannot remove the true request.
        match invite.requests.iter().position(|known| known.fingerprint() == request.fingerprint())
        {
            Some(place) => drop(invite.requests.splice(place..=place, [request])),
            None if invite.requests.len() < REQUESTS_MAX => invite.requests.push(request),
            None => {
                return Err(format!(
                    "{REQUESTS_MAX} other regions have answered this invite, so it may be stolen: {again}"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &DocumentChange> {
        self.invites.values().flat_map(|invite| &invite.requests)
    }

    /// Returns the regions that ask to join, and about which no operator has decided.
    #[must_use]
    pub fn applicants(&self, facts: &ChangeFacts<'_>) -> Vec<RegionId> {
        let waits = |invite: &OpenInvite| {
            !invite.requests.is_empty()
                && !invite.requests.iter().any(|request| self.has_decided(facts, request))
        };
        self.invites
            .iter()
            .filter(|(name, invite)| waits(invite) && !invite.is_used(name, facts.compiled))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the request of a region that has this fingerprint.
    #[must_use]
    pub fn request(&self, region: &RegionId, fingerprint: &str) -> Option<&DocumentChange> {
        let has_fingerprint = |change: &&DocumentChange| {
            change.fingerprint().is_some_and(|known| known.eq_ignore_ascii_case(fingerprint.trim()))
        };
        self.invites.get(region)?.requests.iter().find(has_fingerprint)
    }
}
