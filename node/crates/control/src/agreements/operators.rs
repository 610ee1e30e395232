//! Shows operators what is not settled, and takes their decisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_admin_api::{
    AdminError, Intent, RecordedAction,
    model::{ApplyOutcome, Decision, OpenAgreement, Subject},
};
use exequatur_audit::Action;
use exequatur_core::{region::RegionId, shell::word};
use exequatur_platform::{clock::within, sync::lock};
use exequatur_policy::{
    agreement::{Awaited, Link, OpenChange, Proposal, Renewal, Terms},
    federation::DocumentChange,
};

use super::{AgreementKeeper, Approvals, changes::describe_outage};

/// The time for which an apply waits until the ledger has the withdrawal of a stand-in.
const WITHDRAWAL_MAX: Duration = Duration::from_secs(5);

impl AgreementKeeper {
    /// Returns what is not settled with other regions: requests to join, changes of the document, borders.
    pub async fn open_agreements(&self) -> Vec<OpenAgreement> {
        let mut open = self.open_changes();
        for change in &mut open {
            if let Some(proposal) = &mut change.proposal {
                Box::pin(self.add_closings(proposal)).await;
            }
        }
        open.extend(self.open_borders().await);
        open
    }

    fn open_changes(&self) -> Vec<OpenAgreement> {
        if !self.has_peers() {
            return Vec::new();
        }
        let agreements = self.agreements();
        let view = self.federation_view();
        let unproposed = |subject: Subject, region: RegionId| OpenAgreement {
            region,
            subject,
            proposal: None,
            awaited: None,
            waits_for: BTreeSet::new(),
            absent: BTreeMap::new(),
            fault: None,
            ends_service_of: BTreeSet::new(),
            awaits_only_keeping: false,
            awaited_stand_ins: BTreeSet::new(),
        };
        let document = &view.configured.compiled.federation;
        let change = |OpenChange { region, mut proposal, waits_for, rejected_by, fault }| {
            let found = agreements.find_change(&view.facts(), proposal.id);
            let mut ends_service_of = BTreeSet::new();
            if let Some(change) = &found {
                let renewal = if proposal.is_approved {
                    agreements.renewal_of(change)
                } else {
                    self.renewal(change.region(), false)
                };
                let compiled = &view.configured.compiled;
                proposal.words.extend(agreements.describe_renewal(compiled, change, renewal));
                self.describe_service(document, change, &mut proposal.words);
                ends_service_of = self.ends_service_of(document, change);
            }
            proposal.words.extend(ends_service_of.iter().map(describe_outage));
            let (awaited, waits_for) = match (rejected_by.is_empty(), waits_for.is_empty()) {
                (false, _) => (Some(Awaited::Rejected), rejected_by),
                (true, false) => (Some(Awaited::Approval), waits_for),
                (true, true) => (proposal.is_approved.then_some(Awaited::Delivery), waits_for),
            };
            let fault = fault
                .or_else(|| lock(&self.staging).fault.clone().filter(|_| proposal.is_approved));
            OpenAgreement {
                region,
                subject: Subject::Document,
                proposal: Some(proposal),
                awaited,
                absent: self.absent_nodes(&view, &waits_for),
                waits_for,
                fault,
                ends_service_of,
                awaits_only_keeping: false,
                awaited_stand_ins: BTreeSet::new(),
            }
        };
        let facts = view.facts();
        let invites = agreements.invited_to_return(&facts).into_iter();
        let invites = invites.map(|region| unproposed(Subject::Invite, region));
        let requests = agreements.applicants(&facts).into_iter();
        let requests = requests.map(|region| unproposed(Subject::Request, region));
        let changes =
            agreements.open_changes(&facts).into_iter().chain(agreements.awaited_keys(&facts));
        invites.chain(requests).chain(changes.map(change)).collect()
    }

    async fn open_borders(&self) -> Vec<OpenAgreement> {
        let agreements = self.agreements();
        let (configured, approvals) = self.served.installed().await;
        let compiled = &configured.compiled;
        let open = |region: &RegionId| {
            let proposal = agreements.proposal(compiled, region);
            let link = agreements.link(compiled, region);
            let is_on_its_way = |link| {
                self.confirmation(region, link).is_none() || !is_served(&approvals, region, link)
            };
            let awaited = link.and_then(|link| {
                let approval =
                    link.awaited().or_else(|| link.awaited_for_stand_ins(compiled, region));
                approval.or_else(|| is_on_its_way(link).then_some(Awaited::Delivery))
            });
            let stand_ins = link.filter(|link| link.awaited().is_none());
            let stand_ins = stand_ins.map(|link| link.awaited_stand_ins(compiled, region));
            let untold =
                lock(&self.contacts).get(region).and_then(|contact| contact.outcome.clone().err());
            let fault = lock(&self.fault).clone().or(untold);
            (proposal.is_some() || awaited.is_some()).then(|| OpenAgreement {
                region: region.clone(),
                subject: Subject::Border,
                proposal,
                awaited,
                waits_for: BTreeSet::from_iter(awaited.map(|_| region.clone())),
                absent: BTreeMap::new(),
                fault,
                ends_service_of: BTreeSet::new(),
                awaits_only_keeping: link.is_some_and(Link::awaits_only_keeping),
                awaited_stand_ins: stand_ins.unwrap_or_default().into_keys().collect(),
            })
        };
        compiled.federation.regions.keys().filter_map(open).collect()
    }

    /// Records and carries out an operator's decision.
    ///
    /// # Errors
    /// The proposal has changed, the region's file does not consent to it, it would end a stand-in that
    /// serves although the operator has not allowed that, or the node cannot record or save the decision.
    pub async fn decide(
        &self,
        action: &RecordedAction,
        decision: &Decision,
    ) -> Result<(), AdminError> {
        let Decision { region, id, approves, allow_irreversible, without_renewal, .. } = decision;
        if let Some(proposal) = self.key_proposal(decision) {
            return Box::pin(self.decide_key(action, decision, &proposal)).await;
        }
        let view = self.federation_view();
        let removal = DocumentChange::Remove(region.clone());
        let proposes =
            removal.id(&view.configured.compiled.federation) == *id && self.removal(region).is_ok();
        let change = self.agreements().find_change(&view.facts(), *id);
        if let Some(change) =
            change.or(proposes.then_some(removal)).filter(|change| change.region() == region)
        {
            let homes = self.ends_service_of(&view.configured.compiled.federation, &change);
            if let Some(home) = homes.first().filter(|_| *approves && !*allow_irreversible) {
                return Err(AdminError::refused(format!(
                    "nothing was changed, because {}. Bring {home} back first. To do it all the same, \
                     repeat the command with --allow-irreversible",
                    describe_outage(home)
                )));
            }
            let renewal = self.renewal(region, *without_renewal);
            return self.decide_change(action, &change, *approves, renewal).await;
        }
        let checked =
            self.agreements().check_decision(&self.configured().compiled, region, *id, *approves);
        let Proposal { words, .. } = checked.map_err(AdminError::refused)?;
        let target =
            format!("{} of {id} with {region}", if *approves { "approval" } else { "rejection" });
        let decided =
            self.change(|agreements, facts| agreements.decide(facts, region, *id, *approves));
        // `decided` is a future and has not run yet, so the record precedes the effect.
        describe(action, target, &words).await?;
        decided.await
    }

    async fn decide_change(
        &self,
        action: &RecordedAction,
        change: &DocumentChange,
        approves: bool,
        renewal: Renewal,
    ) -> Result<(), AdminError> {
        let view = self.federation_view();
        let facts = view.facts();
        let document = &view.configured.compiled.federation;
        if approves && let Ok(Some(next)) = change.apply(document) {
            self.check_revision(&next).await.map_err(AdminError::refused)?;
        }
        let Proposal { id, mut words, .. } = self.agreements().open_change(&facts, change).proposal;
        self.describe_service(document, change, &mut words);
        words.extend(self.agreements().describe_renewal(facts.compiled, change, renewal));
        words.extend(self.ends_service_of(document, change).iter().map(describe_outage));
        words.extend(Box::pin(self.describe_closings(change)).await);
        let is_removal = matches!(change, DocumentChange::Remove(_));
        // What this region has staged follows from its decision, so it cannot keep the proposal alive.
        let here = &facts.compiled.policy.region;
        let is_staged_elsewhere =
            facts.staged.iter().any(|(by, staged)| by != here && staged == change);
        let proposes = is_removal && approves && !is_staged_elsewhere;
        let decided = self.change(|agreements, facts| {
            // The operator has decided about the change with this id, which depends on the
            // document.
            if change.id(&facts.compiled.federation) != id {
                return Err(
                    "the federation has changed meanwhile: run `exequatur approve`".to_owned()
                );
            }
            // The others may only follow this region, which must then remain the one that proposes.
            let is_repeated = is_removal
                && approves
                && is_staged_elsewhere
                && agreements.open_change(&view.facts(), change).proposal.is_approved;
            if is_repeated {
                return Ok(());
            }
            agreements.decide_change(facts, change, proposes, approves)?;
            if approves {
                agreements.renew_with(facts, change, renewal);
            }
            Ok(())
        });
        let target = format!(
            "{} of {id} about {}",
            if approves { "approval" } else { "rejection" },
            change.region()
        );
        describe(action, target, &words).await?;
        decided.await
    }

    /// Records an approval that an apply implies as an action of its own, so that a search of the log
    /// for `approve` finds every approval.
    async fn approve_for<F: Future<Output = Result<(), AdminError>>>(
        &self,
        apply: &RecordedAction,
        approval: impl FnOnce(RecordedAction) -> F,
    ) -> Result<(), AdminError> {
        let intent =
            Intent::new(Action::Approve, Some(format!("part of the apply {}", apply.id())));
        Box::pin(self.recorder.act(apply.operator(), intent, approval)).await
    }

    /// Returns the regions for which the next apply approves what it sends. With this region itself, it
    /// approves what the file says about the region.
    pub(crate) fn approved_regions(&self) -> Vec<RegionId> {
        let agreements = self.agreements();
        let compiled = &self.configured().compiled;
        let regions = compiled.federation.regions.keys();
        let is_approved = |region: &&RegionId| {
            if **region == compiled.policy.region {
                self.unapproved_profile().is_none()
            } else {
                agreements.has_approved(compiled, region)
            }
        };
        regions.filter(is_approved).cloned().collect()
    }

    /// Returns the change of the region's own entry that waits for an operator here, and for other regions.
    fn unapproved_profile(&self) -> Option<DocumentChange> {
        let view = self.federation_view();
        let compiled = &view.configured.compiled;
        let facts = view.facts();
        let change = DocumentChange::Profile(
            compiled.policy.region.clone(),
            compiled.description.profile.clone(),
        );
        let waits = change.needs_approval(&compiled.federation)
            && !self.agreements().open_change(&facts, &change).proposal.is_approved;
        waits.then_some(change)
    }

    /// Approves what an operator's revision sends to some regions, waits for the stand-ins, and adds
    /// the result to the outcome.
    pub(crate) async fn complete_apply(
        &self,
        action: &RecordedAction,
        regions: &[RegionId],
        outcome: &mut ApplyOutcome,
    ) {
        if !self.has_peers() {
            return;
        }
        let in_force =
            self.in_force().filter(|in_force| in_force.progress.revision == outcome.revision);
        let own = self
            .unapproved_profile()
            .filter(|change| in_force.is_some() && regions.contains(change.region()));
        if let Some(change) = own
            && let Err(error) = self
                .approve_for(action, |approval| async move {
                    self.decide_change(&approval, &change, true, Renewal::Nothing).await
                })
                .await
        {
            outcome.pending.push(format!(
                "the other regions are not asked to approve the file, because {error}"
            ));
        }
        for region in regions {
            let proposal = in_force.as_ref().and_then(|in_force| {
                self.agreements().proposal(&in_force.configured.compiled, region)
            });
            let Some(terms) = proposal.and_then(|proposal| proposal.outgoing) else { continue };
            let offer = |approval| async move { self.offer(&approval, region, &terms).await };
            if let Err(error) = self.approve_for(action, offer).await {
                outcome.pending.push(format!(
                    "nothing is proposed to {region}, because {error}. Run `exequatur approve {}`",
                    word(region.as_str())
                ));
            }
        }
        // After a failure, the stand-ins are reported as not confirmed.
        let _ = self.change(|_, _| Ok(())).await;
        let withdrawn = within(WITHDRAWAL_MAX, Box::pin(self.withdraw_stand_ins())).await;
        if let Err(cause) = withdrawn.unwrap_or_else(|_| Err("no answer in time".to_owned())) {
            outcome.pending.push(format!(
                "the ledger has not confirmed the change of stand-ins ({cause}). The nodes keep trying"
            ));
        }
        Box::pin(self.confirm_copies(outcome)).await;
        outcome.agreements = self.open_agreements().await;
        outcome
            .agreements
            .retain(|open| open.unapproved().is_some() || open.awaited != Some(Awaited::Delivery));
    }

    async fn offer(
        &self,
        action: &RecordedAction,
        region: &RegionId,
        terms: &Terms,
    ) -> Result<(), AdminError> {
        let words = terms.describe_offer(&self.configured().compiled, region);
        let offered =
            self.change(|agreements, facts| agreements.offer(facts, region, terms.clone()));
        let target = format!("offer {} to {region}", terms.id());
        describe(action, target, &words).await?;
        offered.await
    }
}

/// Records all words of what an operator decides about, before the decision takes effect.
pub(super) async fn describe(
    action: &RecordedAction,
    target: String,
    words: &[String],
) -> Result<(), AdminError> {
    let lines: Vec<String> = words.iter().map(|line| line.trim().to_owned()).collect();
    action.describe(&target, &lines).await?;
    action.set_target(target);
    Ok(())
}

/// Returns whether the node serves requests with the keys and the copy that a link needs.
fn is_served(approvals: &Approvals, region: &RegionId, link: &Link) -> bool {
    let Some((approved, package)) =
        approvals.get(region).filter(|(terms, _)| *terms == link.approved())
    else {
        return false;
    };
    let has_theirs = package
        .as_ref()
        .map_or(approved.receives.is_empty(), |package| package.covers(&approved.receives));
    has_theirs && (approved.key.is_some() || !link.outgoing().has_border())
}
