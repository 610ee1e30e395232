//! Decides which change of the federation document a region stages.
//!
//! The ledger activates a document once every active region has staged it, and for a change that needs
//! approval also those that are out of service. A region stages one at a time. Each takes the first of
//! those that it agrees to, in an order that is the same everywhere. So the regions converge, and a change
//! that waits for operators delays none that needs no approval.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_ledger::membership::Applicant;
use serde::{Deserialize, Serialize};

use super::{AgreementFacts, Agreements, PROPOSAL_TTL, Proposal};
use crate::{
    config::CompiledConfig,
    content::Fingerprint,
    federation::{DocumentChange, RegionRoles},
};

/// The facts about changes of the document.
#[derive(Clone, Copy, Debug)]
pub struct ChangeFacts<'a> {
    /// The revision in force, with the document in force.
    pub compiled: &'a CompiledConfig,
    /// What each region has staged in the ledger, if that is one valid change.
    pub staged: &'a BTreeMap<RegionId, DocumentChange>,
    /// The regions that are in service and have a node.
    pub active: &'a BTreeSet<RegionId>,
    /// The regions that are out of service, but have a node and are not revoked.
    pub absent: &'a BTreeSet<RegionId>,
}

/// An operator's decision about a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangeDecision {
    change: DocumentChange,
    pub(super) id: Fingerprint,
    pub(super) approves: bool,
    /// True if this region proposes the change, so that no other one has to stage it first.
    is_own: bool,
    at: UnixTime,
}

/// A change that is not in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenChange {
    /// The region that changes.
    pub region: RegionId,
    /// The change, with its words.
    pub proposal: Proposal,
    /// The other regions whose approval is missing.
    pub waits_for: BTreeSet<RegionId>,
    /// The other regions whose operators have rejected it.
    pub rejected_by: BTreeSet<RegionId>,
    /// The reason why this region cannot stage it.
    pub fault: Option<String>,
}

impl ChangeFacts<'_> {
    const fn here(&self) -> &RegionId {
        &self.compiled.policy.region
    }

    /// Returns the regions out of service that must stage a change.
    fn absent_for(&self, change: &DocumentChange) -> impl Iterator<Item = &RegionId> {
        self.absent
            .iter()
            .filter(|region| change.waits_for_absent(&self.compiled.federation, region))
    }
}

impl Agreements {
    /// Drops decisions that have expired, or whose change is in force or no longer in the file.
    pub(super) fn settle_decisions(&mut self, facts: &AgreementFacts<'_>) {
        let CompiledConfig { federation, policy, description, .. } = facts.compiled;
        self.decisions.retain(|ChangeDecision { change, id, at, .. }| {
            let is_withdrawn = matches!(change, DocumentChange::Profile(region, profile) if *region == policy.region && *profile != description.profile);
            // The id includes the region's present entry, so a decision ends when that entry
            // changes.
            change.id(federation) == *id && facts.now < at.plus(PROPOSAL_TTL) && !is_withdrawn
        });
    }

    fn decision(&self, id: Fingerprint) -> Option<bool> {
        self.decisions.iter().find(|decision| decision.id == id).map(|decision| decision.approves)
    }

    /// Returns the changes that would make the document follow this region's file. A region that is
    /// out of service keeps its entry, because its stand-in depends on it.
    fn own_changes(&self, facts: &ChangeFacts<'_>) -> Vec<DocumentChange> {
        let here = facts.here();
        let own = &facts.compiled.description;
        let mut roles = own.roles.clone();
        // A change of roles needs no approval, so it may name only stand-ins that have agreed, and that
        // the senders of this region's borders have approved.
        let withheld = self.withheld_stand_ins(facts.compiled);
        roles
            .stand_ins
            .retain(|other| self.is_approved_stand_in(facts, other) && !withheld.contains(other));
        let changes = [
            DocumentChange::Profile(here.clone(), own.profile.clone()),
            DocumentChange::Roles(here.clone(), roles),
        ];
        changes.into_iter().filter(|_| facts.active.contains(here)).collect()
    }

    fn is_approved_stand_in(&self, facts: &ChangeFacts<'_>, other: &RegionId) -> bool {
        self.link(facts.compiled, other).is_some_and(|link| link.outgoing().stand_in.is_some())
    }

    /// Returns the stand-ins that the document gives this region, although its file or the approvals no
    /// longer do. `withdrawn` has those that the ledger knows as such. Out of service, only the file
    /// withdraws one: a region that has lost its database must not lose the stand-in that serves it too.
    #[must_use]
    pub fn withdrawn_stand_ins(
        &self,
        facts: &ChangeFacts<'_>,
        withdrawn: &BTreeSet<RegionNumber>,
    ) -> BTreeSet<RegionNumber> {
        let CompiledConfig { federation, description, .. } = facts.compiled;
        let declared =
            federation.regions.get(facts.here()).into_iter().flat_map(|own| &own.roles.stand_ins);
        let declared =
            declared.filter_map(|name| Some((name, federation.regions.get(name)?.number)));
        let is_kept = |name: &RegionId, number: &RegionNumber| {
            let is_away = !facts.active.contains(facts.here());
            let link = self.link(facts.compiled, name);
            description.roles.stand_ins.contains(name)
                && !link.is_some_and(|link| link.is_past_last_day(facts.compiled, name))
                && (self.is_approved_stand_in(facts, name)
                    || is_away && !withdrawn.contains(number))
        };
        declared.filter(|(name, number)| !is_kept(name, number)).map(|(_, number)| number).collect()
    }

    /// Returns whether another region may propose a change. A region may change only its own
    /// profile and roles, and may name this region as its stand-in only with this region's
    /// approval.
    fn may_propose(&self, facts: &ChangeFacts<'_>, by: &RegionId, change: &DocumentChange) -> bool {
        let names_here = |roles: &RegionRoles| roles.stand_ins.contains(facts.here());
        match change {
            DocumentChange::Admit(..) | DocumentChange::Remove(_) => true,
            DocumentChange::Profile(region, _) => region == by,
            DocumentChange::Roles(region, roles) => {
                let is_listed = facts
                    .compiled
                    .federation
                    .regions
                    .get(by)
                    .is_some_and(|region| names_here(&region.roles));
                let link = self.link(facts.compiled, by);
                let has_approved =
                    link.is_some_and(|link| link.approved().receives.stand_in.is_some());
                region == by && (!names_here(roles) || is_listed || has_approved)
            }
        }
    }

    /// Returns all changes that are proposed, in the order in which they are staged.
    pub(super) fn proposed_changes(&self, facts: &ChangeFacts<'_>) -> Vec<DocumentChange> {
        let document = &facts.compiled.federation;
        let others = facts
            .staged
            .iter()
            .filter(|(by, change)| *by != facts.here() && self.may_propose(facts, by, change));
        let decided = self
            .decisions
            .iter()
            .filter(|decision| decision.is_own && decision.approves)
            .map(|decision| &decision.change);
        let mut changes = self.own_changes(facts);
        changes.extend(decided.chain(others.map(|(_, change)| change)).cloned());
        changes.retain(|change| change.apply(document) != Ok(None));
        // All regions must choose the same change, so the order depends only on the ledger and the
        // change. Those that need no approval come first. A change that waits for a lost region must not
        // keep the regions from staging that region's re-admission.
        changes.sort_by_cached_key(|change| {
            (change.needs_approval(document), facts.absent_for(change).count(), change.id(document))
        });
        changes.dedup();
        changes
    }

    /// Returns whether a change waits for an operator of this region. A region that gives up users
    /// needs no approval of other regions, but that of its own operator: a wrong file would
    /// otherwise lose them until all regions approve.
    fn lacks_approval(&self, facts: &ChangeFacts<'_>, change: &DocumentChange) -> bool {
        let document = &facts.compiled.federation;
        let is_own = matches!(change, DocumentChange::Profile(region, _) if region == facts.here());
        let needs = change.needs_approval_of(document, facts.here())
            || is_own && document.regions.len() > 1;
        needs
            && self.decision(change.id(document)) != Some(true)
            && !self.is_approved_ahead(document, change)
    }

    /// Returns the change that this region stages.
    #[must_use]
    pub fn change_to_stage(&self, facts: &ChangeFacts<'_>) -> Option<DocumentChange> {
        let is_valid = |change: &DocumentChange| change.apply(&facts.compiled.federation).is_ok();
        self.proposed_changes(facts)
            .into_iter()
            .find(|change| is_valid(change) && !self.lacks_approval(facts, change))
    }

    /// Returns the changes that are not in force.
    #[must_use]
    pub fn open_changes(&self, facts: &ChangeFacts<'_>) -> Vec<OpenChange> {
        self.proposed_changes(facts).iter().map(|change| self.open_change(facts, change)).collect()
    }

    /// Returns the state of a change, also of one that is not proposed yet.
    #[must_use]
    pub fn open_change(&self, facts: &ChangeFacts<'_>, change: &DocumentChange) -> OpenChange {
        let document = &facts.compiled.federation;
        let id = change.id(document);
        let mut words = change.describe(document);
        words.extend(
            change.fingerprint().map(|fingerprint| format!("its fingerprint is {fingerprint}")),
        );
        let is_rejected = self.decision(id) == Some(false);
        let is_other = |region: &&RegionId| *region != facts.here();
        let approvers =
            facts.active.iter().filter(|region| change.needs_approval_of(document, region));
        let approvers = approvers.chain(facts.absent_for(change)).filter(is_other);
        let others = facts.active.iter().chain(facts.absent_for(change)).filter(is_other);
        let has_rejected = |region: &&RegionId| {
            let theirs = self.link(facts.compiled, region).and_then(|link| link.theirs());
            theirs.is_some_and(|theirs| theirs.rejected_changes.contains(&id))
        };
        let needs_approval = self.lacks_approval(facts, change);
        let first = self.change_to_stage(facts).filter(|first| first != change && !needs_approval);
        let first =
            first.map(|first| format!("another change of `{}` comes first", first.region()));
        OpenChange {
            region: change.region().clone(),
            proposal: Proposal {
                id,
                outgoing: None,
                incoming: None,
                keeping: None,
                stand_ins: BTreeMap::new(),
                breach: None,
                is_approved: !needs_approval,
                is_rejected,
                words,
            },
            waits_for: approvers
                .filter(|region| facts.staged.get(*region) != Some(change))
                .cloned()
                .collect(),
            rejected_by: others.filter(has_rejected).cloned().collect(),
            fault: change.apply(document).err().map(|error| error.to_string()).or(first),
        }
    }

    /// Returns the change with this id that some region proposes, or that a request to join asks for.
    #[must_use]
    pub fn find_change(&self, facts: &ChangeFacts<'_>, id: Fingerprint) -> Option<DocumentChange> {
        let mut changes = self.proposed_changes(facts).into_iter().chain(self.requests().cloned());
        changes.find(|change| change.id(&facts.compiled.federation) == id)
    }

    /// Approves or rejects a change. `proposes` is true if no other region has to stage it first.
    /// The rejection of this region's own proposal withdraws it.
    ///
    /// # Errors
    /// The document would not be valid with the change.
    pub fn decide_change(
        &mut self,
        facts: &AgreementFacts<'_>,
        change: &DocumentChange,
        proposes: bool,
        approves: bool,
    ) -> Result<(), String> {
        let document = &facts.compiled.federation;
        let id = change.id(document);
        if approves {
            change.apply(document).map_err(|error| error.to_string())?;
        } else {
            // The other regions learn of a rejection from this region's statements, which need a
            // link.
            for other in
                document.regions.keys().filter(|region| **region != facts.compiled.policy.region)
            {
                self.open_link(facts.compiled, other)?;
            }
        }
        let is_own = proposes || self.requests().any(|request| request == change);
        if is_own && !approves {
            self.withdraw_invite(change.region());
        }
        self.withdraw_key_of(change);
        self.decisions.retain(|decision| decision.id != id);
        self.decisions.push(ChangeDecision {
            change: change.clone(),
            id,
            approves,
            is_own,
            at: facts.now,
        });
        Ok(())
    }

    /// Returns whether the operators have approved that a region joins with the key of this request.
    #[must_use]
    pub fn has_approved_request(&self, applicant: &Applicant) -> bool {
        let is_its = |change: &DocumentChange| matches!(change, DocumentChange::Admit(_, new) if new.identity == Some(applicant.identity));
        self.decisions.iter().any(|decision| decision.approves && is_its(&decision.change))
    }

    /// Returns whether the operators have approved or rejected a change.
    pub(super) fn has_decided(&self, facts: &ChangeFacts<'_>, change: &DocumentChange) -> bool {
        self.decision(change.id(&facts.compiled.federation)).is_some()
    }
}
