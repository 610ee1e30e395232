//! Describes the change between two configurations, for the person who approves it.
//!
//! It says what newly leaves the region, and then who gains access, in plain words. Every key whose value
//! differs is named too, with both values. Defaults of new tables are left out, because the one line that
//! matters would be lost among them.

mod additions;
mod algorithm;
mod gateways;
mod irreversible;
mod moves;
mod outflows;
mod sentences;

use std::{collections::BTreeSet, sync::Arc};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{config::CompiledConfig, values::ChangedValue};
use sentences::{node_permits, restrictions};

pub use crate::permit::{Permit, Topic};
pub use algorithm::AlgorithmChange;
pub use gateways::outdated_gateways;
pub use irreversible::{ActiveBlocks, AffectedData, Count, IrreversibleChange};
pub use moves::later_moves;
pub use outflows::Outflow;
pub(crate) use sentences::permits;

/// The effect of replacing one configuration by another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The data that newly leaves the region, to other jurisdictions first.
    pub leaves: Vec<Outflow>,
    /// The data that no longer leaves the region.
    pub no_longer_leaves: Vec<Outflow>,
    /// The guarantees that are new, or have other words.
    pub new_guarantees: Vec<String>,
    /// The newly permitted requests and data, in the order of their topics.
    pub permits: Vec<Permit>,
    /// The requests and data that are no longer permitted.
    pub forbids: Vec<Permit>,
    /// The keys with another value, without the defaults of tables that are added or removed. Sentences
    /// describe only some of them.
    pub changed: Vec<ChangedValue>,
    /// Those defaults. Only the audit log has them, because another release may have other ones.
    #[serde(skip)]
    pub defaults: Vec<ChangedValue>,
    /// The files that both configurations name and that cannot be read. They may differ.
    pub unreadable: Vec<String>,
}

impl Difference {
    /// Returns the effect of replacing `old` by `new`. Without `old`, everything is new.
    #[must_use]
    pub fn between(old: Option<&CompiledConfig>, new: &CompiledConfig) -> Self {
        let before = old.map(|old| Sentences::new(old, Some(new))).unwrap_or_default();
        let after = Sentences::new(new, old);
        let old_values = old.map(|old| Arc::clone(&old.policy.values)).unwrap_or_default();
        let (defaults, changed) = old_values.compare_with_defaults_apart(&new.policy.values);
        let (leaves, no_longer_leaves) = outflows::compare(old, new);
        Self {
            leaves,
            no_longer_leaves,
            new_guarantees: after.guarantees.difference(&before.guarantees).cloned().collect(),
            permits: after.beyond(&before),
            forbids: before.beyond(&after),
            changed,
            defaults,
            unreadable: old_values.unreadable(&new.policy.values),
        }
    }

    /// Returns whether the configurations are equal.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.has_only_keys() && self.changed.is_empty()
    }

    /// Returns whether the configurations differ, but only in the order of scopes.
    #[must_use]
    pub fn only_reorders_scopes(&self) -> bool {
        self.has_only_keys()
            && !self.changed.is_empty()
            && self.changed.iter().all(ChangedValue::reorders_scopes)
    }

    const fn has_only_keys(&self) -> bool {
        self.leaves.is_empty()
            && self.no_longer_leaves.is_empty()
            && self.new_guarantees.is_empty()
            && self.permits.is_empty()
            && self.forbids.is_empty()
            && self.unreadable.is_empty()
    }
}

/// One side of a comparison, in words.
#[derive(Default)]
struct Sentences {
    permits: BTreeSet<Permit>,
    restrictions: BTreeSet<Permit>,
    guarantees: BTreeSet<String>,
}

impl Sentences {
    fn new(own: &CompiledConfig, other: Option<&CompiledConfig>) -> Self {
        let mut all = permits(&own.policy, other.map(|other| &other.policy));
        all.extend(node_permits(own));
        Self {
            permits: all,
            restrictions: restrictions(&own.policy),
            guarantees: own.guarantees.iter().map(ToString::to_string).collect(),
        }
    }

    /// Returns what this side permits and `other` does not, also because of a condition that only `other` has.
    fn beyond(&self, other: &Self) -> Vec<Permit> {
        let lifted = other.restrictions.difference(&self.restrictions);
        let mut found: Vec<Permit> =
            self.permits.difference(&other.permits).chain(lifted).cloned().collect();
        found.sort();
        found
    }
}

#[cfg(test)]
mod tests;
