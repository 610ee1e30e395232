//! Reads the changes of the federation document that regions have staged, and stages the one that this
//! region agrees to.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
};

use exequatur_admin_api::AdminError;
use exequatur_core::{
    fixed::List,
    region::{RegionId, RegionNumber},
};
use exequatur_ledger::{ApprovalScope, PolicyVersion, STAND_INS_MAX};
use exequatur_membership::LoadedConfig;
use exequatur_platform::{clock::every, failpoint, sync::lock};
use exequatur_policy::{
    agreement::{ChangeFacts, Proposal},
    federation::{DocumentChange, FederationDocument},
};

use super::{AgreementKeeper, POLL_INTERVAL};
use crate::run_blocking;

/// What the node knows about staged documents.
#[derive(Default)]
pub(super) struct Staging {
    /// Each one that it has found, with the change that leads to it if there is a valid one.
    found: Vec<(PolicyVersion, Option<DocumentChange>)>,
    /// The reason why the region has not staged what it agrees to.
    pub(super) fault: Option<String>,
}

/// The state of the federation, from which [`ChangeFacts`] borrow.
pub(super) struct FederationView {
    pub(super) configured: Arc<LoadedConfig>,
    staged: BTreeMap<RegionId, DocumentChange>,
    active: BTreeSet<RegionId>,
    absent: BTreeSet<RegionId>,
}

impl FederationView {
    pub(super) fn facts(&self) -> ChangeFacts<'_> {
        ChangeFacts {
            compiled: &self.configured.compiled,
            staged: &self.staged,
            active: &self.active,
            absent: &self.absent,
        }
    }
}

impl AgreementKeeper {
    /// Returns what each region has staged in the ledger.
    fn staged(&self) -> BTreeMap<RegionNumber, PolicyVersion> {
        let ledger = self.federation.ledger();
        let staged = |region| Some((region, ledger.config(region)?.staged.as_ref()?.policy));
        ledger.regions().filter_map(|(region, _)| staged(region)).collect()
    }

    /// Returns the state of the federation, without the staged documents that the node has not found yet.
    pub(super) fn federation_view(&self) -> FederationView {
        let configured = self.configured();
        let ledger = self.federation.ledger();
        let staged = self.staged();
        let document = &configured.compiled.federation;
        let staging = lock(&self.staging);
        let change = |(region, policy): (RegionNumber, PolicyVersion)| {
            let is_next =
                |known: &PolicyVersion| *known == policy && known.version > document.version;
            let (_, change) = staging.found.iter().find(|(known, _)| is_next(known))?;
            Some((document.region(region)?.0.clone(), change.clone()?))
        };
        let staged = staged.into_iter().filter_map(change).collect();
        let active = document.regions.iter().filter(|(_, region)| ledger.is_active(region.number));
        let active = active.map(|(name, _)| name.clone()).collect();
        let absent = document.regions.iter().filter(|(_, region)| ledger.is_absent(region.number));
        let absent = absent.map(|(name, _)| name.clone()).collect();
        drop(staging);
        FederationView { configured, staged, active, absent }
    }

    /// Returns those of some regions that are out of service, each with the ids of its nodes. A region in a
    /// drill is left out: it returns by itself, so no message may advise the removal of its nodes.
    pub(super) fn absent_nodes(
        &self,
        view: &FederationView,
        regions: &BTreeSet<RegionId>,
    ) -> BTreeMap<RegionId, Vec<String>> {
        let document = &view.configured.compiled.federation;
        let ledger = self.federation.ledger();
        let with_nodes = |name: &RegionId| {
            let number = document.regions.get(name)?.number;
            if ledger.drill(number).is_some() || ledger.announced_drills(number).next().is_some() {
                return None;
            }
            let nodes = self.federation.region_nodes(number);
            Some((name.clone(), nodes.iter().map(ToString::to_string).collect()))
        };
        regions.intersection(&view.absent).filter_map(with_nodes).collect()
    }

    /// Keeps the region's staged document up to date. Never returns.
    pub(super) async fn stage_changes(&self) -> Infallible {
        let mut due = every(POLL_INTERVAL);
        let mut agreements = self.agreements.subscribe();
        let mut configured = self.served.configured();
        loop {
            let staged = self.staged();
            self.find_staged(&staged).await;
            let withdrawn = Box::pin(self.withdraw_stand_ins()).await;
            let outcome = Box::pin(self.stage()).await;
            lock(&self.staging).fault = withdrawn.and(outcome).err();
            let is_other_staged = || self.staged() != staged;
            tokio::select! {
                biased;
                _ = due.tick() => {}
                Ok(()) = agreements.changed() => {}
                Ok(()) = configured.changed() => {}
                () = self.federation.wait_until(&is_other_staged) => {}
            }
        }
    }

    /// Gets the staged documents that follow the one in force, and derives their changes.
    async fn find_staged(&self, staged: &BTreeMap<RegionNumber, PolicyVersion>) {
        let configured = self.configured();
        let document = &configured.compiled.federation;
        lock(&self.staging)
            .found
            .retain(|(known, _)| staged.values().any(|policy| policy == known));
        // A change is derived from the document in force, so only the next version has one.
        for policy in
            staged.values().filter(|policy| policy.version == document.version.saturating_add(1))
        {
            let is_found = lock(&self.staging).found.iter().any(|(known, _)| known == policy);
            if !is_found && let Some(next) = self.federation.find_document(*policy).await {
                let change = DocumentChange::between(document, &next.document);
                lock(&self.staging).found.push((*policy, change));
            }
        }
    }

    /// Returns the state of the federation, unless this machine lacks the latest revision or document. It
    /// must not undo what another machine of the region has proposed.
    fn current_view(&self) -> Option<FederationView> {
        self.in_force().map(|_| self.federation_view())
    }

    /// Returns the document in force and the stand-ins that the region withdraws from it, unless the
    /// ledger has that.
    fn stand_ins_to_withdraw(&self) -> Option<(PolicyVersion, List<RegionNumber, STAND_INS_MAX>)> {
        let ledger = self.federation.ledger();
        let view = self.current_view()?;
        let known = ledger.withdrawn_stand_ins(self.federation.own().region);
        let due = self.agreements().withdrawn_stand_ins(&view.facts(), &known);
        if due == known {
            return None;
        }
        // A valid document has no more stand-ins than the list takes.
        let due = List::new(due.into_iter().collect()).ok()?;
        Some((view.configured.compiled.federation.policy(), due))
    }

    /// Ends the rights of stand-ins that the document still has, without waiting for other regions.
    pub(super) async fn withdraw_stand_ins(&self) -> Result<(), String> {
        if self.stand_ins_to_withdraw().is_none() {
            return Ok(());
        }
        // This machine may not have read the approvals yet.
        self.change(|_, _| Ok(())).await.map_err(|error| error.to_string())?;
        let Some((policy, stand_ins)) = self.stand_ins_to_withdraw() else { return Ok(()) };
        match self.federation.withdraw_stand_ins(policy, stand_ins).await {
            // All regions may have changed the document meanwhile.
            Err(error) if self.stand_ins_to_withdraw().is_some() => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Returns the document that the region must stage with its scope, unless the ledger has that.
    fn document_to_stage(&self) -> Option<(FederationDocument, ApprovalScope)> {
        let view = self.current_view()?;
        let document = &view.configured.compiled.federation;
        let own = self.federation.own().region;
        let next = self.change_to_stage(&view);
        let scope = approval_scope(next.as_ref(), document);
        let next = next.and_then(|change| change.apply(document).ok().flatten());
        let is_staged = self.staged().remove(&own) == next.as_ref().map(FederationDocument::policy);
        // To stage the document in force withdraws what the region has staged before.
        (!is_staged).then(|| (next.unwrap_or_else(|| document.clone()), scope))
    }

    fn change_to_stage(&self, view: &FederationView) -> Option<DocumentChange> {
        let agreed = self.agreements().change_to_stage(&view.facts());
        failpoint!(
            "change-not-approved",
            agreed.clone().or_else(|| view.staged.values().next().cloned())
        );
        agreed
    }

    async fn stage(&self) -> Result<(), String> {
        if self.document_to_stage().is_none() {
            return Ok(());
        }
        // An operator of another machine may have decided just now.
        self.change(|_, _| Ok(())).await.map_err(|error| error.to_string())?;
        self.find_staged(&self.staged()).await;
        let Some((document, scope)) = self.document_to_stage() else { return Ok(()) };
        self.check_revision(&document).await?;
        self.federation.stage_document(&document, scope).await
    }

    /// Checks that the revision in force has no new conflict with a document.
    pub(super) async fn check_revision(&self, document: &FederationDocument) -> Result<(), String> {
        let configured = self.configured();
        let document = document.clone();
        let compiled = run_blocking(&self.seams.blocking, move || {
            configured.recompile(Some(document))?.refuse_new_conflicts(&configured)
        });
        compiled.await.map_err(|fault| {
            format!("the region file would not be valid after it, so change that first: {fault}")
        })
    }

    /// Describes the paths of this region that a guarantee closes once a change is in force.
    pub(super) async fn describe_closings(&self, change: &DocumentChange) -> Vec<String> {
        let configured = self.configured();
        if configured.compiled.guarantees.is_empty() {
            return Vec::new();
        }
        let Ok(Some(next)) = change.apply(&configured.compiled.federation) else {
            return Vec::new();
        };
        let described = run_blocking(&self.seams.blocking, move || {
            let changed = configured.recompile(Some(next))?;
            Ok(configured.compiled.describe_closings(&changed.compiled))
        });
        described.await.unwrap_or_else(|fault| {
            vec![format!("whether a guarantee closes a path with it was not checked: {fault}")]
        })
    }

    /// Adds the [closings](Self::describe_closings) to a proposal, if that is about a change.
    pub(super) async fn add_closings(&self, proposal: &mut Proposal) {
        let change = self.agreements().find_change(&self.federation_view().facts(), proposal.id);
        if let Some(change) = change {
            proposal.words.extend(Box::pin(self.describe_closings(&change)).await);
        }
    }

    /// Returns the regions whose users a stand-in serves now, and would no longer serve after a move or a
    /// removal. Other changes do not count: a region needs its admission in order to return, and its
    /// roles need no approval.
    pub(super) fn ends_service_of(
        &self,
        document: &FederationDocument,
        change: &DocumentChange,
    ) -> BTreeSet<RegionId> {
        let counts = matches!(change, DocumentChange::Profile(..) | DocumentChange::Remove(_));
        let Some(next) = change.apply(document).ok().flatten().filter(|_| counts) else {
            return BTreeSet::new();
        };
        let ledger = self.federation.ledger();
        let mut homes = BTreeSet::new();
        for (name, home) in &document.regions {
            let serving =
                ledger.serving_stand_in(home.number).filter(|number| ledger.is_active(*number));
            let Some((stand_in, _)) = serving.and_then(|number| document.region(number)) else {
                continue;
            };
            let goes_on =
                next.regions.get(name).is_some_and(|home| home.roles.stand_ins.contains(stand_in));
            if !goes_on {
                homes.insert(name.clone());
            }
        }
        homes
    }

    /// Settles what the `words` of an admission leave open about stand-ins. They follow from the document, and
    /// only the ledger shows which stand-in serves.
    pub(super) fn describe_service(
        &self,
        document: &FederationDocument,
        change: &DocumentChange,
        words: &mut [String],
    ) {
        let name = change.region();
        let Some(home) = document.regions.get(name) else { return };
        let ledger = self.federation.ledger();
        let serving =
            ledger.serving_stand_in(home.number).filter(|number| ledger.is_active(*number));
        let serving = serving.and_then(|number| document.region(number)).map(|(other, _)| other);
        for stand_in in &home.roles.stand_ins {
            for sentence in &mut *words {
                settle(sentence, name.as_str(), stand_in.as_str(), serving == Some(stand_in));
            }
        }
    }

    /// Returns the proposal that a region leaves the federation.
    ///
    /// # Errors
    /// The federation has no such other region, or the region still has nodes.
    pub fn removal(&self, region: &RegionId) -> Result<Proposal, AdminError> {
        let number = self.federation.region_number(region)?;
        let ledger = self.federation.ledger();
        if number == self.federation.own().region {
            return Err(AdminError::refused(format!(
                "`{region}` is this region: run the command in one that stays"
            )));
        }
        if let Some((node, _)) = ledger.members().find(|(_, member)| member.region == number) {
            return Err(AdminError::refused(format!(
                "`{region}` still has node {node}: stop its nodes, and remove each with `exequatur node remove`"
            )));
        }
        let change = DocumentChange::Remove(region.clone());
        let view = self.federation_view();
        let mut proposal = self.agreements().open_change(&view.facts(), &change).proposal;
        let homes = self.ends_service_of(&view.configured.compiled.federation, &change);
        proposal.words.extend(homes.iter().map(describe_outage));
        Ok(proposal)
    }
}

/// Returns the regions that must stage a change.
fn approval_scope(change: Option<&DocumentChange>, document: &FederationDocument) -> ApprovalScope {
    failpoint!("change-without-absent", ApprovalScope::ActiveRegions);
    if change.is_some_and(|change| change.needs_approval(document)) {
        ApprovalScope::AllRegions
    } else {
        ApprovalScope::ActiveRegions
    }
}

/// Rewrites a sentence that depends on whether `stand_in` serves the users of `home`, and leaves any other.
fn settle(sentence: &mut String, home: &str, stand_in: &str, serves: bool) {
    let condition = format!("if {stand_in} serves its users now, ");
    let Some(effect) = sentence.strip_prefix(&condition) else { return };
    *sentence = if serves {
        format!("{stand_in} stands in for {home} now, and {effect}")
    } else {
        format!("{stand_in} does not stand in for {home} now, and this does not change that")
    };
}

/// Says what a change costs that ends the stand-in which serves the users of `home`.
pub(super) fn describe_outage(home: &RegionId) -> String {
    format!("the users of {home} LOSE SERVICE: this ends the stand-in that issues their tokens now")
}

#[cfg(test)]
mod tests {
    use super::settle;

    #[test]
    fn an_admission_promises_no_stand_in_that_has_ended() {
        let open = "if us serves its users now, it goes on until eu returns";
        let settled = |stand_in, serves| {
            let mut sentence = open.to_owned();
            settle(&mut sentence, "eu", stand_in, serves);
            sentence
        };
        assert_eq!(settled("us", true), "us stands in for eu now, and it goes on until eu returns");
        assert!(settled("us", false).starts_with("us does not stand in for eu now"));
        assert_eq!(settled("ap", false), open);
    }
}
