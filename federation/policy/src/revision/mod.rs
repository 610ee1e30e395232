//! Revisions of a region's configuration, and the rules for putting one in force.
//!
//! A revision has [content](RevisionContent) and a [header](RevisionHeader), which the region's
//! identity key signs. Each header names its content and its parent by digest. The
//! [`RevisionPointer`] names the revision in force, so its digest authenticates the whole history.

mod authority;
mod credentials;
mod machines;
mod providers;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use exequatur_core::time::UnixTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{change::Difference, config::ChangedValue, rollout::StopLimits};

pub use crate::content::{Fingerprint, RevisionContent};
pub use authority::{Author, AuthorRefusal, Succession, WeakeningConsent};
pub use credentials::{Credentials, secret_fingerprint};
pub use machines::MachineSettings;
pub use providers::{
    ProviderHistory, ProviderIdentity, ProviderPeriod, SearchScope, SearchedIssuer,
};
pub use record::{describe_change, record_parts, without_queries};

/// The maximum number of tables that a header names.
const TABLES_NAMED_MAX: usize = 6;

/// Who made a revision, when, and from what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionHeader {
    /// The name of the region.
    pub region: String,
    /// The number of the revision, from 1.
    pub number: u64,
    /// The digest of the signed header before this one.
    pub parent: Option<Fingerprint>,
    /// The digest of the content.
    pub content: Fingerprint,
    /// The [digest of the values](crate::config::ConfigValues::digest), which comments, notation
    /// and machine settings do not change.
    pub values: Fingerprint,
    /// The time of its creation.
    pub at: UnixTime,
    /// The operator who applied it, as in the audit log.
    pub operator: String,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// The earlier revision whose content it has, if it is a rollback.
    pub rollback_to: Option<u64>,
    /// The first tables and keys that it changes, such as `client["billing"]`.
    pub changes: Vec<String>,
    /// The credentials that it removes.
    pub removed: Vec<Fingerprint>,
    /// The digest of the signed header of the last candidate that was tried since the parent. That
    /// header names the candidate before it.
    pub tried: Option<Fingerprint>,
    /// The last revision before this one that has withdrawn something from stand-ins, if this one withdraws
    /// nothing.
    pub last_withdrawal: Option<u64>,
}

/// What is in force in a region. All its machines share it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionPointer {
    /// The number of the revision in force.
    pub number: u64,
    /// The digest of its signed header.
    pub revision: Fingerprint,
    /// The candidate for the next revision that is or was tried.
    pub trial: Option<Trial>,
    /// The last consent to weakening a guarantee in the next revision. It may have expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<WeakeningConsent>,
}

/// A candidate that decides requests without effect, or for a share of the subjects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The digest of its signed header.
    pub candidate: Fingerprint,
    /// The number of [buckets](crate::rollout::BUCKETS) that it applies to: 0 for a shadow.
    pub share: u16,
    /// The limits at which a machine withdraws it from its share.
    pub limits: StopLimits,
    /// The reason why it was withdrawn, if it was.
    pub withdrawn: Option<String>,
}

/// The headers of a region's revisions, the oldest first.
#[derive(Clone, Copy, Debug)]
pub struct History<'h>(pub &'h [RevisionHeader]);

impl RevisionHeader {
    /// Returns the oldest revision whose copy a stand-in may serve while this one is in force. Each header
    /// has it, so it also covers withdrawals that the ledger has never learned of.
    #[must_use]
    pub fn minimum_revision(&self) -> u64 {
        self.last_withdrawal.unwrap_or(self.number)
    }

    /// Returns false if the header shows that the revision has the `[[provider]]` tables of its parent.
    #[must_use]
    pub fn may_change_providers(&self) -> bool {
        self.changes.iter().any(|change| change.contains("provider[") || change.ends_with(" more"))
    }
}

impl RevisionPointer {
    /// Creates the pointer to a revision that has just been made or installed. No trial and no consent
    /// outlasts a revision.
    #[must_use]
    pub const fn new(number: u64, revision: Fingerprint) -> Self {
        Self { number, revision, trial: None, consent: None }
    }

    /// Returns the trial unless it was withdrawn.
    #[must_use]
    pub fn running_trial(&self) -> Option<&Trial> {
        self.trial.as_ref().filter(|trial| trial.withdrawn.is_none())
    }
}

impl History<'_> {
    /// Returns the owner of each credential in `added` that a revision has removed, with the number
    /// of the last such revision. An old file or a rollback must not bring it back unasked, because
    /// it may have been stolen.
    #[must_use]
    pub fn restored(self, added: &Credentials) -> Vec<(String, u64)> {
        let removals = self
            .0
            .iter()
            .flat_map(|header| header.removed.iter().map(|gone| (gone, header.number)));
        let removals: BTreeMap<&Fingerprint, u64> = removals.collect();
        let restored = added
            .iter()
            .filter_map(|(credential, owner)| Some((owner, *removals.get(credential)?)));
        restored.map(|(owner, number)| (owner.to_owned(), number)).collect()
    }

    /// Returns the revisions whose changes files would undo, because they were made from other files
    /// since. `matched` is the last revision that the files are known to have equalled. Without it,
    /// only files that still equal an earlier revision are recognised.
    #[must_use]
    pub fn overwritten(self, values: Fingerprint, matched: Option<u64>) -> Vec<u64> {
        let equal =
            self.0.iter().rfind(|header| header.values == values).map(|header| header.number);
        let Some(base) = matched.max(equal) else { return Vec::new() };
        // A rollback to the same revision or an earlier one has nothing that the files' author has
        // not seen. One to a later revision follows a revision that counts.
        let later =
            self.0.iter().filter(|header| header.number > base && header.rollback_to.is_none());
        later.map(|header| header.number).collect()
    }

    /// Returns the rollback that files would undo: it has withdrawn a revision with their values, and
    /// they have not changed since. `matched` is as for [`Self::overwritten`].
    ///
    /// A pipeline runs again for many reasons, and its repository still has the mistake then.
    #[must_use]
    pub fn undone_rollback(self, values: Fingerprint, matched: Option<u64>) -> Option<u64> {
        let has_values = |header: &&RevisionHeader| header.values == values;
        let equal = self.0.iter().rfind(has_values)?.number;
        let since = matched.map_or(equal, |matched| matched.max(equal));
        // A rollback keeps periods and roles, so it can have other values than the revision that it names.
        let withdraws = |header: &&RevisionHeader| {
            header.rollback_to.is_some_and(|to| self.origin(to) != self.origin(equal))
        };
        let mut later = self.0.iter().filter(|header| header.number > since);
        later.rfind(withdraws).map(|header| header.number)
    }

    /// Returns the revision for a rollback that names none: the one before the revision in force. If
    /// that is a rollback itself, it is the one before the revision that was brought back, because the
    /// one in between is the mistake.
    #[must_use]
    pub fn previous(self) -> Option<u64> {
        let origin = self.origin(self.0.last()?.number);
        self.0.iter().map(|header| header.number).rfind(|number| *number < origin)
    }

    /// Returns the revision that was made from files, and whose content this one has.
    fn origin(self, number: u64) -> u64 {
        // A rollback names an earlier revision, so one pass from the newest follows a whole chain.
        self.0.iter().rev().fold(number, |number, header| {
            header.rollback_to.filter(|_| header.number == number).unwrap_or(number)
        })
    }

    /// Returns the revision that makes a watch leave files alone: one with their values, that is or
    /// was in force after they appeared. So a rollback stays, and an old machine undoes nothing.
    ///
    /// `appeared` is the revision in force at that time, or 0 for the files that a node found at its
    /// start. Those cannot be older than `matched`, the last revision that the machine's files have
    /// equalled, so a revert that comes with a restart counts as new.
    #[must_use]
    pub fn handled(self, values: Fingerprint, appeared: u64, matched: Option<u64>) -> Option<u64> {
        let appeared = appeared.max(matched.unwrap_or_default());
        let since = self.0.iter().filter(|header| header.number >= appeared);
        since.filter(|header| header.values == values).map(|header| header.number).next_back()
    }
}

/// Returns the first tables and keys that a difference changes, for [`RevisionHeader::changes`].
#[must_use]
pub fn changed_tables(difference: &Difference) -> Vec<String> {
    let table = |key: &str| key.split_once("].").map(|(table, _)| format!("{table}]"));
    let same_table = |a: &ChangedValue, b: &ChangedValue| {
        table(&a.key).is_some_and(|name| table(&b.key) == Some(name))
    };
    let is_id = |keys: &[ChangedValue], is_missing: fn(&ChangedValue) -> bool| {
        keys.iter().any(|change| {
            (change.key.ends_with("].id") || change.key.ends_with("].name")) && is_missing(change)
        })
    };
    let describe = |keys: &[ChangedValue]| {
        let first = &keys.first()?.key;
        Some(match table(first) {
            Some(name) if is_id(keys, |change| change.old.is_none()) => {
                format!("added {name}")
            }
            Some(name) if is_id(keys, |change| change.new.is_none()) => {
                format!("removed {name}")
            }
            Some(name) if keys.len() > 1 => name,
            Some(_) | None => first.clone(),
        })
    };
    let mut tables: Vec<_> = difference.changed.chunk_by(same_table).filter_map(describe).collect();
    if let Some(more) = tables.len().checked_sub(TABLES_NAMED_MAX).filter(|more| *more > 0) {
        tables.truncate(TABLES_NAMED_MAX);
        tables.push(format!("{more} more"));
    }
    tables
}
