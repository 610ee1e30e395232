//! Decides what a plan says, from two configurations and the facts that a node has gathered.
//!
//! A node does this for a deployer. For a viewer, the viewer's own program does it with the same facts, so
//! both get the same plan, and the process that issues tokens compiles nothing for the least role.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use exequatur_admin_api::{AdminError, model::Plan, status::text::explain_missing_quorum};
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_ledger::PolicyVersion;
use exequatur_membership::{LoadedConfig, Sources, first_error};
use exequatur_policy::{
    agreement::{Keeping, Terms},
    change::{ActiveBlocks, AlgorithmChange, IrreversibleChange, later_moves, outdated_gateways},
    config::{CompiledConfig, ConfigValues, SourceFile, with_limits_table},
    federation::{FederationDocument, provider_beyond},
    guarantee::weakenings,
    revision::{
        Fingerprint, History, MachineSettings, ProviderPeriod, RevisionContent, RevisionHeader,
        Succession, WeakeningConsent,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    archive::encode,
    files::machine_changes,
    plan::{
        add_differences, add_undone, ends_service, failed, gap_warning, is_vouched_for,
        last_withdrawal, refused, undone_lost, unusable,
    },
    roles::refusal_error,
    rollback::KeptParts,
};

/// What a viewer's plan says about itself.
const NOT_CHECKED: &str = "not checked: without the role `deployer`, a plan has the differences only. \
    The plan of a deployer also opens the files that they name, asks the providers, and counts the records \
    that a change affects";

/// All that a program needs of a node to make a plan.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlanBasis {
    /// The files to compare with. The region file has the machine settings that the node has started with.
    pub(super) content: RevisionContent,
    /// True if they are the revision in force, and false if they are the machine's last copy.
    pub(super) is_in_force: bool,
    /// The machine's last copy, if the database has lost revisions and has other files.
    pub(super) copy: Option<RevisionContent>,
    /// What the node knows of its region.
    pub(super) facts: PlanFacts,
}

/// What a node knows of its region, as far as a plan depends on it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct PlanFacts {
    /// The time of the node.
    pub(super) now: UnixTime,
    /// The headers of the revisions, the oldest first.
    pub(super) revisions: Vec<RevisionHeader>,
    /// The reason why earlier revisions are missing, if they are.
    pub(super) gap: Option<String>,
    /// The digest of the header of the revision in force.
    pub(super) parent: Option<Fingerprint>,
    /// An opaque text that changes with each revision and trial. The id of a plan depends on it.
    pub(super) pointer: String,
    /// The consent to weakening guarantees that the next revision can use.
    pub(super) consent: Option<WeakeningConsent>,
    /// True if a candidate is being tried.
    pub(super) has_trial: bool,
    /// True if the node cannot serve the revision in force.
    pub(super) has_fault: bool,
    /// True if the ledger knows a later revision than the database.
    pub(super) is_behind_ledger: bool,
    /// The number and the digest of the revision that the ledger knows.
    pub(super) announced: Option<(u64, Fingerprint)>,
    /// The oldest revision that a stand-in may serve.
    pub(super) minimum_revision: Option<u64>,
    /// True if a machine has a machine setting in `[limits]`.
    pub(super) sets_limits: bool,
    /// True if the machines therefore have different digests of the revision in force.
    pub(super) digests_differ: bool,
    /// The region's other running machines, by node id.
    pub(super) machines: BTreeMap<String, MachineFacts>,
    /// What is blocked in the region.
    pub(super) blocks: ActiveBlocks,
    /// The stand-ins that serve now, by the region whose users they serve.
    #[schemars(with = "BTreeMap<String, String>")]
    pub(super) stand_ins: BTreeMap<RegionId, RegionId>,
    /// True if the ledger keeps its majority when this region is lost.
    pub(super) has_quorum_without_region: bool,
    /// The number of regions that serve users.
    pub(super) serving_regions: usize,
    /// The state of the keys for access tokens, by algorithm.
    pub(super) keys: BTreeMap<String, KeyFacts>,
    /// What other regions have approved for the records of their users.
    #[schemars(with = "BTreeMap<String, Keeping>")]
    pub(super) hosted: BTreeMap<RegionId, Keeping>,
    /// True if the node has not read the agreements, so `hosted` may lack some.
    pub(super) are_agreements_unread: bool,
    /// The feature level in force. A node of level 1 does not send it.
    #[serde(default)]
    pub(super) level: u16,
}

/// A running machine of the region.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct MachineFacts {
    /// The words by which `exequatur status` names it.
    pub(super) label: String,
    /// The digests of the machine settings that it has started with, if it has noted them.
    pub(super) settings: Option<MachineSettings>,
}

/// Whether resources can begin to use an algorithm.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct KeyFacts {
    /// The machines that have no key for it.
    pub(super) lacking: Vec<String>,
    /// The seconds for which services may still lack the key, or `None` if the ledger has no key.
    pub(super) unknown_seconds: Option<u64>,
}

/// The two sides of a comparison.
pub(super) struct Change<'a> {
    /// The revision in force, or else the machine's last copy of it.
    pub(super) old: &'a LoadedConfig,
    pub(super) is_old_in_force: bool,
    /// The machine's last copy, if it may be later than `old`. Its guarantees count too.
    pub(super) copy: Option<&'a LoadedConfig>,
    /// `content` with the machine settings of the node.
    pub(super) new: &'a LoadedConfig,
    pub(super) content: &'a RevisionContent,
    /// The providers of all revisions, if [`needs_former_providers`] says so.
    pub(super) periods: &'a [ProviderPeriod],
    pub(super) is_rollback: bool,
    /// The last revision that the files are known to have equalled.
    pub(super) matched: Option<u64>,
}

/// A plan, with what an apply needs of it. [`ComparedPlan`](super::plan::ComparedPlan) describes the fields.
pub(super) struct Comparison {
    pub(super) plan: Plan,
    pub(super) digest: Fingerprint,
    pub(super) removed: Vec<Fingerprint>,
    pub(super) last_withdrawal: Option<(u64, u64)>,
    pub(super) algorithm_changes: Vec<AlgorithmChange>,
}

impl Change<'_> {
    /// Refuses what only a stored revision may have, and what the nodes of a feature level cannot read.
    /// A rollback passes: it is the way out of an outage, and its revision was accepted once.
    fn check_new_files(&self, level: u16) -> Result<(), AdminError> {
        let new = &self.new.compiled;
        let has_level_2 = level >= 2;
        let mut errors = new.objections_to_replacing(&self.old.compiled, has_level_2);
        errors.extend(new.keys_of_level_2.iter().filter(|_| !has_level_2).cloned());
        if self.is_rollback || errors.is_empty() {
            return Ok(());
        }
        let listed: String = errors.iter().map(|error| format!("\n\n{error}")).collect();
        Err(refused(format!("these files cannot become a revision{listed}")))
    }

    /// Refuses a breach that neither the revision in force nor the machine's copy has.
    fn check_breaches(&self) -> Result<(), AdminError> {
        let new = &self.new.compiled;
        let after = |old: &LoadedConfig| Succession { old: &old.compiled, new }.check_breaches();
        let checked = after(self.old).or_else(|refusal| self.copy.map_or(Err(refusal), after));
        checked.map_err(|refusal| {
            let mut error = refusal_error(&refusal);
            if self.is_rollback {
                error.message = format!(
                    "a rollback keeps the guarantees in force, so the earlier revision must be edited and \
                     applied (`exequatur config show NUMBER` prints it): {refusal}"
                );
            }
            error
        })
    }

    /// Refuses a change that would come into force by half. A rollback is refused only if it takes users
    /// away, because it may be the way out of a worse state.
    fn check_homes(&self) -> Result<(), AdminError> {
        let CompiledConfig { federation, policy, description, .. } = &self.new.compiled;
        let profiles = [&self.old.compiled.description.profile, &description.profile];
        let [before, after] = profiles.map(|own| federation.served_users(&policy.region, own));
        let [earlier, profile] = profiles;
        let counts =
            provider_beyond(&before, &after).is_some() || !self.is_rollback && earlier != profile;
        match federation.check_profile(&policy.region, profile) {
            Err(fault) if counts && federation.regions.len() > 1 => {
                let step = fault.next_step();
                Err(refused(if self.is_rollback {
                    format!(
                        "{fault}\nedit that revision (`exequatur config show NUMBER` prints it), and \
                         apply it: {step}"
                    )
                } else {
                    format!("{fault}\n{step}")
                }))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Returns the ways in which the change weakens the guarantees of either.
    fn weakenings(&self) -> Vec<String> {
        let known = std::iter::once(self.old).chain(self.copy);
        let found = known.flat_map(|old| weakenings(&old.compiled, &self.new.compiled));
        Vec::from_iter(BTreeSet::from_iter(found))
    }
}

/// Returns whether a comparison needs the providers of earlier revisions. Few do.
pub(super) fn needs_former_providers(old: &LoadedConfig, new: &LoadedConfig) -> bool {
    new.compiled.policy.new_readers_of_ids(&old.compiled.policy).next().is_some()
}

impl PlanBasis {
    /// Makes the plan for `content` in this process. It opens no file and calls no server. `document` is
    /// that of the node, and `periods` are the providers of all revisions.
    ///
    /// # Errors
    /// The node would refuse the content, or this program cannot compile the revision in force.
    pub fn plan(
        self,
        content: RevisionContent,
        document: FederationDocument,
        periods: &[ProviderPeriod],
    ) -> Result<Plan, AdminError> {
        self.compare(content, document, periods, false)
    }

    /// Does the same for a rollback to the revision that has this content.
    ///
    /// # Errors
    /// As for [`Self::plan`].
    pub fn plan_rollback(
        self,
        earlier: RevisionContent,
        document: FederationDocument,
        periods: &[ProviderPeriod],
    ) -> Result<Plan, AdminError> {
        self.compare(earlier, document, periods, true)
    }

    fn compare(
        self,
        mut content: RevisionContent,
        document: FederationDocument,
        periods: &[ProviderPeriod],
        is_rollback: bool,
    ) -> Result<Plan, AdminError> {
        let Self { content: known, is_in_force, copy, facts } = self;
        let region = SourceFile { name: "the revision in force".to_owned(), text: known.region };
        let old = Sources {
            region,
            federation: Some(document),
            directory: PathBuf::new(),
            state: PathBuf::new(),
            files: Some(known.files),
        };
        let unread = |fault: String| {
            AdminError::local(format!(
                "this program cannot read {fault}\nuse the program of the node's release"
            ))
        };
        let old = old.compile().map_err(|findings| unread(first_error(&findings)))?;
        let copy = copy.map(|copy| old.with_revision(&copy)).transpose().map_err(unread)?;
        facts.complete(&mut content);
        let mut new = old.with_revision(&content).map_err(unusable)?;
        let mut kept = KeptParts::default();
        if is_rollback {
            kept = KeptParts::keep(&mut content, &new.compiled, &old, copy.as_ref())
                .map_err(failed)?;
        }
        if !kept.is_empty() {
            new = old.with_revision(&content).map_err(unusable)?;
        }
        let Comparison { mut plan, .. } = facts.compare(&Change {
            old: &old,
            is_old_in_force: is_in_force,
            copy: copy.as_ref(),
            new: &new,
            content: &content,
            periods,
            is_rollback,
            matched: None,
        })?;
        kept.add_to(&mut plan);
        facts.add_machine_differences(&mut plan, &old, &content.region);
        plan.warnings.push(NOT_CHECKED.to_owned());
        Ok(plan)
    }
}

impl PlanFacts {
    /// Makes all machines compute the same digest of a content, whether or not their own files set limits.
    pub(super) fn complete(&self, content: &mut RevisionContent) {
        if self.sets_limits
            && let Some(text) = with_limits_table(&content.region)
        {
            content.region = text;
        }
    }

    /// Returns the plan of a change, without what depends on the machine's own files.
    ///
    /// # Errors
    /// The new side must not follow the old one.
    pub(super) fn compare(&self, change: &Change<'_>) -> Result<Comparison, AdminError> {
        change.new.refuse_new_conflicts(change.old).map_err(unusable)?;
        let old = &change.old.compiled;
        let new = &change.new.compiled;
        change.check_new_files(self.level)?;
        let succession = Succession { old, new };
        succession.check().map_err(|refusal| refusal_error(&refusal))?;
        change.check_breaches()?;
        change.check_homes()?;
        let weakens = change.weakenings();
        new.policy.check_provider_subjects(&old.policy, self.now).map_err(refused)?;
        let latest = self.revisions.last();
        let history = History(&self.revisions);
        let digest = encode(change.content).1;
        let values = Fingerprint(new.policy.values.digest());
        let has_changes = self.has_fault
            || self.digests_differ
            || latest.is_none_or(|header| header.values != values);
        let mut plan = Plan {
            proposes: Terms::proposed(old, new),
            // The author of the files could make two contents with the same beginning of a digest.
            id: Fingerprint::new(format!("{digest} {}", self.pointer).as_bytes()).to_string(),
            revision: latest.map(|header| header.number),
            has_changes,
            ends_trial: self.has_trial,
            irreversible: self.irreversible(old, new),
            needs_admin: succession.admin_keys(),
            weakening_consent: self.consent.clone().filter(|consent| consent.covers(&weakens)),
            weakens,
            ..Plan::default()
        };
        // Without another region, users who leave have no next home, and their blocks stay in force.
        if change.is_rollback && new.federation.is_alone(&new.policy.region) {
            plan.irreversible.retain(|found| !found.gives_up_users());
        }
        if needs_former_providers(change.old, change.new) {
            let former = change.periods.iter().filter_map(|period| period.providers.clone());
            let former: Vec<_> = former.flatten().collect();
            let changes =
                IrreversibleChange::after_former_providers(&old.policy, &new.policy, &former);
            plan.irreversible.extend(changes);
        }
        let announced = (self.announced)
            .map(|(version, digest)| PolicyVersion { version, digest: FixedBytes(digest.0) });
        if (!change.is_old_in_force || self.is_behind_ledger)
            && !is_vouched_for(announced, &[old, new])
        {
            plan.irreversible.push(IrreversibleChange::unknown());
        }
        let known = latest.map_or(0, |header| header.number);
        let lost = announced.filter(|own| self.is_behind_ledger && own.version > known);
        plan.undoes_lost =
            lost.and_then(|lost| undone_lost(lost, self.minimum_revision, &self.revisions, new));
        let algorithm_changes = AlgorithmChange::between(old, new);
        plan.warnings = self.warnings(change, &algorithm_changes);
        plan.warnings.extend(new.describe_objections());
        plan.warnings.extend(later_moves(new).into_iter().filter(|_| has_changes));
        plan.warnings.extend(outdated_gateways(&old.policy, &new.policy));
        if has_changes && !change.is_rollback {
            add_undone(&mut plan, history, values, change.matched);
        }
        let in_force = change.is_old_in_force.then_some(change.old);
        let last_withdrawal = last_withdrawal(announced, latest.zip(in_force), change.new)
            .map_err(|cause| {
                plan.warnings.extend(self.outage_warning(new, &cause).filter(|_| has_changes));
            })
            .ok();
        let removed = add_differences(&mut plan, in_force.map(|_| old), new, history);
        Ok(Comparison { plan, digest, removed, last_withdrawal, algorithm_changes })
    }

    /// Returns what a rollback would not undo of a change from `old` to `new`.
    pub(super) fn irreversible(
        &self,
        old: &CompiledConfig,
        new: &CompiledConfig,
    ) -> Vec<IrreversibleChange> {
        let mut changes = IrreversibleChange::between(old, new, &self.blocks);
        let served = self.stand_ins.iter();
        changes
            .extend(served.filter_map(|(home, stand_in)| ends_service(old, new, home, stand_in)));
        changes
    }

    fn warnings(&self, change: &Change<'_>, algorithm_changes: &[AlgorithmChange]) -> Vec<String> {
        let new = &change.new.compiled;
        let mut warnings = Vec::from_iter(self.gap.as_deref().map(gap_warning));
        warnings.extend(self.outlook_warnings(new));
        for change in algorithm_changes {
            warnings.push(change.warning());
            warnings.extend(self.young_key_warning(change));
        }
        warnings.extend(new.stand_in_steps(&change.old.compiled));
        warnings.extend(new.awaited_approvals(&self.hosted));
        if self.are_agreements_unread {
            let text = "this node has not read the agreements, so the plan does not say which settings of \
                        `[audit]` wait for another region: see `exequatur status`";
            warnings.push(text.to_owned());
        }
        if self.digests_differ {
            let text = "only some machines set keys of `[limits]`, so they need a new revision to agree on";
            warnings.push(text.to_owned());
        }
        if !change.is_old_in_force && new.settings.roles.is_some() {
            let text =
                "the roles in force are unknown, so check that `[roles]` names no removed operator";
            warnings.push(text.to_owned());
        }
        warnings
    }

    /// Returns what will not work as the file says: borders and claims that expire, and stand-ins that cannot
    /// take over.
    fn outlook_warnings(&self, compiled: &CompiledConfig) -> Vec<String> {
        let policy = &compiled.policy;
        let expiring = policy.borders.values().filter_map(|rule| rule.expiry_warning(self.now));
        let unready = policy.stand_ins.iter().filter(|_| !self.has_quorum_without_region);
        let unready = unready.map(|stand_in| {
            let why = explain_missing_quorum(
                policy.region.as_str(),
                stand_in.as_str(),
                self.serving_regions,
            );
            format!("{stand_in} cannot take over if this region is lost, because {why}")
        });
        let ending =
            policy.resources.values().filter_map(|resource| resource.migration_warning(self.now));
        let stand_ins = compiled.stand_in_warnings(self.now).map(|(_, warning)| warning);
        expiring.chain(stand_ins).chain(ending).chain(unready).collect()
    }

    /// Returns a warning if services may lack the key of resources that name an algorithm. That key signs as
    /// soon as the revision is in force, whereas a new default algorithm comes with a rotation.
    fn young_key_warning(&self, change: &AlgorithmChange) -> Option<String> {
        if change.is_default {
            return None;
        }
        let name = change.algorithm.as_str();
        let init = "Run `exequatur init` on every machine, with the new file. A running node finds the keys \
                    within seconds";
        let key = self.keys.get(name);
        if let Some(key) = key.filter(|key| !key.lacking.is_empty()) {
            let labels = key.lacking.join(", ");
            return Some(format!(
                "do not apply yet: there is no key for {name} on {labels}. {init}"
            ));
        }
        let Some(seconds) = key.and_then(|key| key.unknown_seconds) else {
            return Some(format!("do not apply yet: the ledger has no key for {name}. {init}"));
        };
        (seconds > 0).then(|| {
            format!(
                "do not apply yet: services may lack the key for {name} for another {seconds} s"
            )
        })
    }

    /// Returns a warning if a withdrawal for this `cause` concerns a stand-in that serves now.
    fn outage_warning(&self, new: &CompiledConfig, cause: &str) -> Option<String> {
        let stand_in = self.stand_ins.get(&new.policy.region)?;
        // The removal of the stand-in itself is among the changes that need consent.
        new.policy.stand_ins.contains(stand_in).then(|| {
            format!(
                "{stand_in} serves this region's users now, and {cause}. It then serves only the new \
                 copy: nothing while it cannot be reached, and nothing that it has yet to approve"
            )
        })
    }

    /// Adds the machine settings of a region file that no apply puts in force.
    ///
    /// The comparison is with what the machines have `started` with, and not with the text of the revision
    /// in force. Otherwise a difference would go unnamed from the second apply on.
    pub(super) fn add_machine_differences(
        &self,
        plan: &mut Plan,
        started: &LoadedConfig,
        region_file: &str,
    ) {
        let values = ConfigValues::from_file(region_file);
        plan.needs_restart = machine_changes(started, &values);
        if plan.is_own_file {
            return;
        }
        let wanted = MachineSettings::new(&values);
        for (node, MachineFacts { label, settings }) in &self.machines {
            match settings.as_ref().map(|started| started.differences(&wanted)) {
                Some(keys) if keys.is_empty() => {}
                Some(keys) => {
                    plan.other_machines.insert(node.clone(), keys);
                    plan.machine_labels.insert(node.clone(), label.clone());
                }
                None => plan.warnings.push(format!(
                    "the machine settings of {label} were not compared, because it has not noted them"
                )),
            }
        }
    }
}

#[cfg(test)]
#[path = "homes_test.rs"]
mod homes_test;
