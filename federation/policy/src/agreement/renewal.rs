//! Carries approvals over to the new identity key of a region that has lost its key store.
//!
//! An approval is bound to both identity keys, so it ends with either. A region renews its *own* approvals
//! only for a key that its own operator has named: another region's by its fingerprint, and its own by
//! recovering. Neither the document nor a statement renews anything, so a region that was out of service
//! during the admission sends no secret to a key that only others have checked.

use std::collections::BTreeSet;

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_ledger::{IdentityKey, membership::fingerprint};
use serde::{Deserialize, Serialize};

use super::{
    AgreementFacts, Agreements, ChangeFacts, Link, OpenChange, PROPOSAL_TTL, Progress, Proposal,
    StandIns,
};
use crate::{
    config::CompiledConfig,
    content::Fingerprint,
    federation::{DocumentChange, FederationDocument, RegionDescription},
    terms::Terms,
};

/// What the approval of a region's new identity key renews.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Renewal {
    /// Borders and stand-ins, in both directions.
    All,
    /// The same, except that this region does not stand in for that one.
    WithoutStandIn,
    /// Nothing: the region is only admitted.
    Nothing,
}

/// An operator's approval of a region's next identity key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyApproval {
    region: RegionId,
    /// The key that it replaces, as a binding has it.
    old: String,
    /// The fingerprint of the new key.
    fingerprint: String,
    renewal: Renewal,
    /// The id of the [proposal](Agreements::key_proposal), if the operator was ahead of the request.
    ahead: Option<Fingerprint>,
    at: UnixTime,
}

impl Renewal {
    /// Returns what is renewed of a link: what this region sends, and what it receives.
    fn terms(self, link: &Link) -> (Terms, Terms) {
        let (sends, receives) = link.own_approvals();
        match self {
            Self::All => (sends, receives),
            Self::WithoutStandIn => (sends, Terms { stand_in: None, ..receives }),
            Self::Nothing => (Terms::default(), Terms::default()),
        }
    }
}

impl KeyApproval {
    /// Returns whether the approved key is all that has changed about a link. The binding also has both
    /// jurisdictions and the other key.
    fn renews(&self, compiled: &CompiledConfig, other: &RegionId, link: &Link) -> bool {
        let admitted = identity(&compiled.federation, &self.region);
        admitted.is_some_and(|key| fingerprint(&key) == self.fingerprint)
            && compiled.binding_with(other, Some((&self.region, &self.old))) == Some(link.binding)
    }

    fn is_for(&self, change: &DocumentChange) -> bool {
        *change.region() == self.region && change.fingerprint().as_ref() == Some(&self.fingerprint)
    }
}

fn identity(document: &FederationDocument, region: &RegionId) -> Option<IdentityKey> {
    document.regions.get(region)?.identity
}

/// Returns the present and the next description of a region, if a change gives it another identity key.
fn readmission<'a>(
    document: &'a FederationDocument,
    change: &'a DocumentChange,
) -> Option<(&'a RegionDescription, &'a RegionDescription)> {
    let DocumentChange::Admit(region, new) = change else { return None };
    let known = document.regions.get(region).filter(|known| known.identity.is_some())?;
    Some((known, &**new))
}

/// Returns the id of the proposal that a region gets the key with this fingerprint, and keeps the rest.
fn key_proposal_id(document: &FederationDocument, region: &RegionId, key: &str) -> Fingerprint {
    Fingerprint::of_json(&(
        "identity key",
        &document.name,
        region,
        document.regions.get(region),
        key,
    ))
}

/// Returns a typed fingerprint as [`fingerprint`] writes it, or `None` if it has another form.
fn parse_fingerprint(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let is_group = |group: &str| group.len() == 4 && group.bytes().all(|c| c.is_ascii_hexdigit());
    (text.split('-').count() == 8 && text.split('-').all(is_group)).then_some(text)
}

impl Agreements {
    /// Renews the links whose new identity key is in force and approved, and drops the approvals of
    /// keys that are used or have expired.
    pub(super) fn renew_links(&mut self, facts: &AgreementFacts<'_>) {
        let compiled = facts.compiled;
        for (other, link) in &mut self.links {
            let Some(binding) = compiled.binding(other).filter(|now| *now != link.binding) else {
                continue;
            };
            let found = self.key_approvals.iter().find(|key| key.renews(compiled, other, link));
            let Some(approval) = found else { continue };
            let (sends, receives) = approval.renewal.terms(link);
            if !sends.is_empty() || !receives.is_empty() {
                *link = link.renewed(binding, sends, receives, facts.now);
            }
        }
        // A region settles only as a member, and so after the admission of its own key.
        self.key_approvals.retain(|approval| {
            let present = identity(&compiled.federation, &approval.region);
            approval.region != compiled.policy.region
                && present.is_some_and(|key| key.to_string() == approval.old)
                && facts.now < approval.at.plus(PROPOSAL_TTL)
        });
    }

    /// Lets what this region, `here`, has approved under its key `old` hold once `new` is admitted. No
    /// machine of the region runs. Returns the regions with which it has approved anything.
    pub fn renew_own(
        &mut self,
        here: &RegionId,
        old: IdentityKey,
        new: IdentityKey,
    ) -> Vec<RegionId> {
        let approval = KeyApproval {
            region: here.clone(),
            old: old.to_string(),
            fingerprint: fingerprint(&new),
            renewal: Renewal::All,
            ahead: None,
            at: UnixTime::default(),
        };
        if !self.key_approvals.contains(&approval) {
            self.key_approvals.push(approval);
        }
        // The lost machines may have had a revision or a secret that the recovered ones never get.
        self.basis = Progress::default();
        let has_approvals = |link: &Link| {
            let (sends, receives) = link.own_approvals();
            !sends.is_empty() || !receives.is_empty()
        };
        let approved = self.links.iter().filter(|(_, link)| has_approvals(link));
        approved.map(|(other, _)| other.clone()).collect()
    }

    /// Adds to the approval of a change what it renews, if the change gives a region another key.
    pub fn renew_with(
        &mut self,
        facts: &AgreementFacts<'_>,
        change: &DocumentChange,
        renewal: Renewal,
    ) {
        if let Some(key) = change.fingerprint() {
            self.approve_key(facts, change.region(), key, renewal, None);
        }
    }

    fn approve_key(
        &mut self,
        facts: &AgreementFacts<'_>,
        region: &RegionId,
        fingerprint: String,
        renewal: Renewal,
        ahead: Option<Fingerprint>,
    ) {
        let old = identity(&facts.compiled.federation, region);
        let Some(old) = old.map(|key| key.to_string()) else { return };
        // An operator who corrects a fingerprint does not mean both.
        self.key_approvals.retain(|earlier| {
            earlier.region != *region
                || earlier.ahead.is_none() && earlier.fingerprint != fingerprint
        });
        let region = region.clone();
        let approval = KeyApproval { region, old, fingerprint, renewal, ahead, at: facts.now };
        self.key_approvals.push(approval);
    }

    /// Withdraws the approval of the key that a change admits.
    pub(super) fn withdraw_key_of(&mut self, change: &DocumentChange) {
        self.key_approvals.retain(|approval| !approval.is_for(change));
    }

    /// Returns what operators have decided to renew with a change.
    #[must_use]
    pub fn renewal_of(&self, change: &DocumentChange) -> Renewal {
        let found = self.key_approvals.iter().find(|approval| approval.is_for(change));
        found.map_or(Renewal::Nothing, |approval| approval.renewal)
    }

    /// Removes the role of a stand-in from the approvals that wait for an admission, for each
    /// region whose stand-in `was_ended` since.
    pub fn limit_renewals(&mut self, was_ended: impl Fn(&RegionId) -> bool) {
        for approval in &mut self.key_approvals {
            if approval.renewal == Renewal::All && was_ended(&approval.region) {
                approval.renewal = Renewal::WithoutStandIn;
            }
        }
    }

    /// Says what the approval of a change renews, and which secrets the new key then gets. The result is
    /// empty unless the change gives a region another identity key.
    #[must_use]
    pub fn describe_renewal(
        &self,
        compiled: &CompiledConfig,
        change: &DocumentChange,
        renewal: Renewal,
    ) -> Vec<String> {
        match readmission(&compiled.federation, change) {
            None => Vec::new(),
            Some((known, new)) if known.profile.jurisdiction != new.profile.jurisdiction => {
                vec!["nothing is renewed, because its jurisdiction changes".to_owned()]
            }
            Some(_) => self.renewal_words(compiled, change.region(), renewal),
        }
    }

    fn renewal_words(
        &self,
        compiled: &CompiledConfig,
        region: &RegionId,
        renewal: Renewal,
    ) -> Vec<String> {
        let policy = &compiled.policy;
        let here = &policy.region;
        let again = "its borders and stand-ins need new approvals at both ends";
        if renewal == Renewal::Nothing {
            return vec![format!("nothing is renewed: {again}")];
        }
        let link = self.link(compiled, region);
        let (sends, receives) = link.map(|link| renewal.terms(link)).unwrap_or_default();
        let mut words = Vec::new();
        if sends.is_empty() && receives.is_empty() {
            words.push(format!("{here} renews no border and no stand-in with {region}"));
        } else {
            words.push(format!(
                "{here} renews for the new key what it has approved for the old one:"
            ));
            let sent = sends.describe(here, region, policy);
            let received = receives.describe(region, here, policy);
            words.extend(sent.iter().chain(&received).map(|line| format!("  {line}")));
        }
        let stood_in = link.is_some_and(|link| link.own_approvals().1.stand_in.is_some());
        if stood_in && renewal == Renewal::WithoutStandIn {
            words.push(format!(
                "standing in for {region} is not renewed, because it is revoked and no stand-in serves it"
            ));
        }
        if sends.has_border() {
            words.push(format!("the new key gets new border keys of {here}"));
        }
        if sends.stand_in.is_some() {
            words.push(format!(
                "the new key gets the pseudonym secret, the digest secrets and a copy of the rules of {here}"
            ));
        }
        if sends.is_empty() {
            words.push(format!("the new key gets no secret of {here}"));
        }
        words
    }

    /// Returns the admission of a region with this fingerprint, if it was requested with an invite of this
    /// region, or another region has staged it.
    #[must_use]
    pub fn admission(
        &self,
        facts: &ChangeFacts<'_>,
        region: &RegionId,
        fingerprint: &str,
    ) -> Option<DocumentChange> {
        let key = parse_fingerprint(fingerprint)?;
        let has_key = |change: &DocumentChange| {
            change.region() == region && change.fingerprint().as_ref() == Some(&key)
        };
        let requested = self.request(region, &key).cloned();
        requested.or_else(|| self.proposed_changes(facts).into_iter().find(has_key))
    }

    /// Returns the proposal that a region returns with the key of this fingerprint, and is otherwise as the
    /// document has it. Only the inviting region gets the request, so the others could not show it before
    /// that one has approved. With this proposal, their operators need not wait.
    ///
    /// Returns `None` if the region cannot be approved ahead of its request, or if this region knows that
    /// the request has another key.
    #[must_use]
    pub fn key_proposal(
        &self,
        facts: &ChangeFacts<'_>,
        region: &RegionId,
        fingerprint: &str,
        renewal: Renewal,
    ) -> Option<Proposal> {
        let compiled = facts.compiled;
        let here = &compiled.policy.region;
        let key = parse_fingerprint(fingerprint)?;
        let has_other_key = |change: &DocumentChange| {
            change.region() == region && change.fingerprint().is_some_and(|other| other != key)
        };
        let is_absent = identity(&compiled.federation, region).is_some()
            && region != here
            && !facts.active.contains(region);
        let is_invited_elsewhere =
            !self.has_invited(region) && facts.active.iter().any(|other| other != here);
        let is_possible =
            is_absent && is_invited_elsewhere && !facts.staged.values().any(has_other_key);
        is_possible.then(|| self.describe_key(compiled, region, &key, renewal))
    }

    fn describe_key(
        &self,
        compiled: &CompiledConfig,
        region: &RegionId,
        key: &str,
        renewal: Renewal,
    ) -> Proposal {
        let id = key_proposal_id(&compiled.federation, region, key);
        let mut words = vec![
            format!("{region} gets another identity key, with the fingerprint {key}"),
            "this region has not seen its request yet. The approval counts only for a request with \
             this fingerprint and with the present jurisdiction, issuer, users, stand-ins and CA"
                .to_owned(),
        ];
        words.extend(self.renewal_words(compiled, region, renewal));
        Proposal {
            id,
            outgoing: None,
            incoming: None,
            keeping: None,
            stand_ins: StandIns::new(),
            breach: None,
            is_approved: self.key_approvals.iter().any(|approval| approval.ahead == Some(id)),
            is_rejected: false,
            words,
        }
    }

    /// Approves the [proposal of a key](Self::key_proposal) with this id.
    ///
    /// # Errors
    /// The document has changed the region since the proposal was shown.
    pub fn approve_ahead(
        &mut self,
        facts: &AgreementFacts<'_>,
        region: &RegionId,
        fingerprint: &str,
        id: Fingerprint,
        renewal: Renewal,
    ) -> Result<(), String> {
        let key = parse_fingerprint(fingerprint)
            .filter(|key| key_proposal_id(&facts.compiled.federation, region, key) == id)
            .ok_or("the federation has changed meanwhile: run `exequatur approve`")?;
        self.approve_key(facts, region, key, renewal, Some(id));
        Ok(())
    }

    /// Withdraws the approval of the [proposal of a key](Self::key_proposal) with this id, if there is one.
    pub fn withdraw_ahead(&mut self, id: Fingerprint) {
        self.key_approvals.retain(|approval| approval.ahead != Some(id));
    }

    /// Returns whether operators have approved a change by the [proposal of its key](Self::key_proposal).
    pub(super) fn is_approved_ahead(
        &self,
        document: &FederationDocument,
        change: &DocumentChange,
    ) -> bool {
        let Some((known, new)) = readmission(document, change) else { return false };
        // The operator has seen only a fingerprint, so the request may change nothing else that
        // grants trust.
        let keeps_the_rest = known.profile == new.profile
            && known.roles.stand_ins == new.roles.stand_ins
            && known.roles.gateway == new.roles.gateway
            && known.roles.ca == new.roles.ca;
        let covers = |approval: &KeyApproval| {
            let id = key_proposal_id(document, &approval.region, &approval.fingerprint);
            approval.is_for(change) && approval.ahead == Some(id)
        };
        keeps_the_rest && self.key_approvals.iter().any(covers)
    }

    /// Returns the keys that are approved here, and whose request no region has staged.
    #[must_use]
    pub fn awaited_keys(&self, facts: &ChangeFacts<'_>) -> Vec<OpenChange> {
        let here = &facts.compiled.policy.region;
        let open = |approval: &KeyApproval| {
            let KeyApproval { region, fingerprint, renewal, .. } = approval;
            let proposal = self.describe_key(facts.compiled, region, fingerprint, *renewal);
            let is_staged = facts.staged.values().any(|change| approval.is_for(change));
            (proposal.is_approved && !is_staged).then(|| OpenChange {
                region: region.clone(),
                proposal,
                waits_for: (facts.active | facts.absent)
                    .into_iter()
                    .filter(|other| other != here && other != region)
                    .collect(),
                rejected_by: BTreeSet::new(),
                fault: None,
            })
        };
        self.key_approvals.iter().filter_map(open).collect()
    }
}
