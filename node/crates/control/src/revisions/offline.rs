//! Makes files the next revision while no node of the region runs, with the guards of an apply.
//!
//! A recovery needs this if the newest revision that it has found is older than the one that the ledger has
//! announced. A node refuses clients then, because the older one may have a client that was removed.
//!
//! A recovery must not wait for an edit, so it differs from an apply in what concerns guarantees. Files that
//! lack one get it back, and a path that breaks one closes. Only other weakenings are refused.

use exequatur_admin_api::model::Plan;
use exequatur_core::time::UnixTime;
use exequatur_membership::LoadedConfig;
use exequatur_policy::{
    change::{ActiveBlocks, IrreversibleChange},
    config::{CompiledConfig, add_guarantees},
    guarantee::{lacking_guarantees, weakenings},
    revision::{Fingerprint, History, RevisionHeader, Succession, changed_tables, describe_change},
};

use super::{
    apply::{Consent, check_consent, new_header},
    archive::{encode, sign_header},
    bundle::{
        BundleError, CheckedRevision, Installation, RevisionBundle, no_identity, unavailable,
    },
    plan::{
        add_differences, add_undone, ends_service, gap_warning, is_vouched_for, last_withdrawal,
        undone_lost,
    },
};
use crate::{recovery::RegionStanding, sealed_store::SealedStore};

/// Files that were compared with a revision, and can follow it.
#[derive(Clone, Debug)]
pub struct OfflinePlan {
    /// The differences from that revision, and what needs the operator's consent. It has no id, and nothing
    /// about running machines.
    pub plan: Plan,
    /// The number of the revision that would be in force.
    pub number: u64,
    /// True if the files are a lost revision that the ledger has announced, and get its number.
    pub is_announced: bool,
    /// The guarantees of that revision that the files lack, as sentences. The new revision has them too.
    pub kept_guarantees: Vec<String>,
    base: CheckedRevision,
    configured: LoadedConfig,
    removed: Vec<Fingerprint>,
    last_withdrawal: Option<u64>,
}

/// Returns the files with the guarantees of `old` that they lack, and these as sentences.
fn with_guarantees_of(
    old: &LoadedConfig,
    files: &LoadedConfig,
) -> Result<(LoadedConfig, Vec<String>), String> {
    let lacking = lacking_guarantees(&old.compiled, &files.compiled);
    if lacking.is_empty() {
        return Ok((files.clone(), Vec::new()));
    }
    let mut content = files.content.clone();
    content.region = add_guarantees(&content.region, &old.content.region, &lacking)
        .map_err(|error| error.to_string())?;
    let completed = files.with_revision(&content).map_err(|fault| {
        format!("they lack a guarantee of the last known revision, and cannot have it: {fault}")
    })?;
    let kept = lacking.iter().filter_map(|position| old.compiled.guarantees.get(*position));
    Ok((completed, kept.map(ToString::to_string).collect()))
}

impl OfflinePlan {
    /// Compares `files` with `base`, which is the newest revision that is known. `standing` is what the
    /// ledger says of the region, if another region has reported that. This opens no file, and calls no
    /// server.
    ///
    /// # Errors
    /// The files cannot be a revision of this region.
    pub fn new(
        base: &CheckedRevision,
        files: &LoadedConfig,
        standing: Option<&RegionStanding>,
    ) -> Result<Self, String> {
        let given = files.with_revision(&files.content)?;
        let old = files.with_revision(&base.bundle().content).ok();
        let latest = base.header();
        let announced = standing.and_then(|standing| standing.revision);
        // The revision that the ledger has announced, if it is not the base or one before that.
        let lost = announced.filter(|own| {
            let is_other = old.as_ref().is_some_and(|old| !old.compiled.has_digest(&own.digest.0));
            own.version > latest.number || own.version == latest.number && is_other
        });
        // The lost revision had the consent to whatever it has weakened.
        let is_lost =
            |config: &CompiledConfig| lost.is_some_and(|own| config.has_digest(&own.digest.0));
        let (configured, kept_guarantees) = match old.as_ref().filter(|_| !is_lost(&given.compiled))
        {
            Some(old) => with_guarantees_of(old, &given)?,
            None => (given.clone(), Vec::new()),
        };
        let new = &configured.compiled;
        let equal = lost.filter(|own| own.version > latest.number && new.has_digest(&own.digest.0));
        let values = Fingerprint(new.policy.values.digest());
        let has_changes = lost.is_some() || latest.values != values;
        let number = match (equal, lost) {
            (Some(equal), _) => equal.version,
            (None, Some(lost)) => lost.version + 1,
            (None, None) => latest.number + u64::from(has_changes),
        };
        let mut plan = Plan { revision: Some(latest.number), has_changes, ..Plan::default() };
        if let Some(old) = old.as_ref().map(|old| &old.compiled) {
            Succession { old, new }.check().map_err(|refusal| refusal.to_string())?;
            if !is_lost(new) {
                plan.weakens = weakenings(old, new);
            }
            // Without the ledger, the number of blocked users is unknown.
            let assumed = ActiveBlocks {
                has_subjects: true,
                clients: old.policy.client_numbers.clone(),
                ..ActiveBlocks::default()
            };
            let blocks = standing.map_or(&assumed, |standing| &standing.blocks);
            plan.irreversible = IrreversibleChange::between(old, new, blocks);
            let stand_in = standing.and_then(|standing| standing.served_by.as_ref());
            let ended =
                stand_in.and_then(|other| ends_service(old, new, &new.policy.region, other));
            plan.irreversible.extend(ended);
        }
        // The base cannot vouch for a later revision, which may have been made to remove something of it.
        let is_unknown = old.is_none() || lost.is_some();
        let is_known = announced.is_some() && is_vouched_for(announced, &[new]);
        if has_changes && is_unknown && !is_known {
            plan.irreversible.push(IrreversibleChange::unknown());
        }
        let minimum = standing.and_then(|standing| standing.minimum_revision);
        // The added guarantees must not hide that the files are those of an earlier revision.
        let written = if is_lost(new) { new } else { &given.compiled };
        plan.undoes_lost =
            lost.and_then(|lost| undone_lost(lost, minimum, base.history(), written));
        let history = History(base.history());
        if has_changes {
            add_undone(&mut plan, history, Fingerprint(written.policy.values.digest()), None);
        }
        let known = u64::try_from(base.history().len()).unwrap_or(u64::MAX);
        if known < latest.number || lost.is_some() {
            plan.warnings.push(gap_warning("the headers of some revisions are lost"));
        }
        let in_force = old.as_ref().map(|old| (latest, old));
        let kept = last_withdrawal(announced, in_force, &configured).ok();
        let last_withdrawal = if equal.is_some() {
            // The stand-in's copies stay as valid as the ledger says they are.
            kept.and(minimum).filter(|minimum| *minimum < number)
        } else {
            kept.filter(|(before, _)| before + 1 == number).map(|(_, last)| last)
        };
        if let Some(stand_in) = standing.and_then(|standing| standing.served_by.as_ref())
            && has_changes
            && equal.is_none()
            && last_withdrawal.is_none()
        {
            plan.warnings.push(format!(
                "{stand_in} serves this region's users now, and this may withdraw something. It then \
                 serves only the new copy: nothing until it has approved and received that"
            ));
        }
        let removed =
            add_differences(&mut plan, old.as_ref().map(|old| &old.compiled), new, history);
        let is_announced = equal.is_some();
        let base = base.clone();
        Ok(Self {
            plan,
            number,
            is_announced,
            kept_guarantees,
            base,
            configured,
            removed,
            last_withdrawal,
        })
    }

    /// Returns the configuration that would be in force: the files, with the guarantees that they lack.
    #[must_use]
    pub const fn configured(&self) -> &LoadedConfig {
        &self.configured
    }

    /// Checks that the operator permits all that the plan would do. `command` is the one to repeat with a
    /// flag, such as `recover`.
    ///
    /// # Errors
    /// Says what needs which of the flags `--overwrite`, `--restore-credentials` and `--allow-irreversible`,
    /// or that the files weaken a guarantee, which no flag permits.
    pub fn check(&self, consent: Consent, command: &str) -> Result<(), String> {
        if !self.plan.weakens.is_empty() {
            return Err(format!(
                "they weaken a guarantee, which a recovery never does: {}. Once the region's node runs, \
                 `exequatur config weaken --reason TEXT` and `exequatur apply` put them in force",
                self.plan.weakens.join("; ")
            ));
        }
        check_consent(&self.plan, consent, command)
    }

    /// Returns the lines in which an apply records its differences in the audit log.
    #[must_use]
    pub fn describe(&self) -> Vec<String> {
        let LoadedConfig { compiled, content, .. } = &self.configured;
        let Plan { difference, irreversible, .. } = &self.plan;
        describe_change(difference, irreversible, &compiled.policy.values, &content.files)
    }

    /// Signs the revision, and [installs](CheckedRevision::install) it. Without changes, this installs the
    /// base. So a repeated recovery, whose base is the revision in the database, makes no second one.
    ///
    /// # Errors
    /// [`BundleError::Refused`] with the text of [`Self::check`], or an error of the installation.
    pub async fn install(
        &self,
        sealed: &SealedStore,
        consent: Consent,
        command: &str,
        operator: &str,
        now: UnixTime,
    ) -> Result<Installation, BundleError> {
        self.check(consent, command).map_err(BundleError::Refused)?;
        if !self.plan.has_changes {
            return self.base.install(sealed).await;
        }
        let LoadedConfig { compiled, content, .. } = &self.configured;
        let header = RevisionHeader {
            parent: self.base.digest(),
            changes: changed_tables(&self.plan.difference),
            removed: self.removed.clone(),
            last_withdrawal: self.last_withdrawal,
            ..new_header(&compiled.policy, encode(content).1, self.number, operator, now)
        };
        let identity = sealed.identity().ok_or_else(no_identity)?;
        let mut headers = vec![sign_header(sealed, &header).await.map_err(unavailable)?];
        headers.extend_from_slice(&self.base.bundle().headers);
        let bundle = RevisionBundle { content: content.clone(), headers };
        bundle.check(&compiled.policy.region, &[identity])?.install(sealed).await
    }
}
