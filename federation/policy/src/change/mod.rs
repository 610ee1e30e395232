//! Describes the change between two configurations, for the person who approves it.
//!
//! Every key whose value differs is named, with both values. Changes of access also get a sentence
//! in plain words.

mod additions;
mod algorithm;
mod gateways;
mod irreversible;
mod moves;
mod sentences;

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    region_policy::RegionPolicy,
    values::{ChangedValue, ConfigValues},
};
use sentences::restrictions;

pub use crate::permit::{Permit, Topic};
pub use algorithm::AlgorithmChange;
pub use gateways::outdated_gateways;
pub use irreversible::{ActiveBlocks, AffectedData, Count, IrreversibleChange};
pub use moves::later_moves;
pub(crate) use sentences::{node_permits, permits};

/// The effect of replacing one policy by another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The newly permitted requests and data.
    pub permits: Vec<Permit>,
    /// The requests and data that are no longer permitted.
    pub forbids: Vec<Permit>,
    /// All keys with another value. Sentences describe only some of them.
    pub changed: Vec<ChangedValue>,
    /// The files that both configurations name and that cannot be read. They may differ.
    pub unreadable: Vec<String>,
}

impl Difference {
    /// Returns whether the configurations are equal.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.permits.is_empty()
            && self.forbids.is_empty()
            && self.changed.is_empty()
            && self.unreadable.is_empty()
    }

    /// Returns whether the configurations differ, but only in the order of scopes.
    #[must_use]
    pub fn only_reorders_scopes(&self) -> bool {
        self.permits.is_empty()
            && self.forbids.is_empty()
            && self.unreadable.is_empty()
            && !self.changed.is_empty()
            && self.changed.iter().all(ChangedValue::reorders_scopes)
    }
}

/// What a comparison needs of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    permits: BTreeSet<Permit>,
    restrictions: BTreeSet<Permit>,
    values: ConfigValues,
}

impl Summary {
    /// Summarises the configuration from which a policy was compiled.
    #[must_use]
    pub fn new(policy: &RegionPolicy) -> Self {
        let values = ConfigValues::clone(&policy.values);
        let permits = &permits(policy) | &policy.node_permits;
        Self { permits, restrictions: restrictions(policy), values }
    }

    /// Returns the effect of replacing this configuration by another. A condition that is removed
    /// permits something, and one that is added forbids it.
    #[must_use]
    pub fn difference(&self, new: &Self) -> Difference {
        let permits = new.permits.difference(&self.permits);
        let permits = permits.chain(self.restrictions.difference(&new.restrictions));
        let forbids = self.permits.difference(&new.permits);
        let forbids = forbids.chain(new.restrictions.difference(&self.restrictions));
        Difference {
            permits: permits.cloned().collect(),
            forbids: forbids.cloned().collect(),
            changed: self.values.compare(&new.values),
            unreadable: self.values.unreadable(&new.values),
        }
    }
}

#[cfg(test)]
mod tests;
