//! Describes the change between two configurations, for the person who approves it.
//!
//! Every key whose value differs is named, with both values. Changes of access also get a sentence
//! in plain words.

mod irreversible;
mod sentences;

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::{ChangedValue, ConfigValues},
    region_policy::RegionPolicy,
};
use sentences::restrictions;

pub use irreversible::{ActiveBlocks, AffectedData, Count, IrreversibleChange};
pub(crate) use sentences::{node_permits, permits};

/// A permission, described in a sentence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Permit {
    /// The subject of the sentence.
    pub about: Topic,
    /// The sentence.
    pub text: String,
}

/// The subject of a sentence, the most critical one first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PermitTopic")]
pub enum Topic {
    /// Personal data that leaves the region.
    Border,
    /// Users and data that the region accepts from another region.
    Import,
    /// Who may operate the node.
    Operator,
    /// Claims that a service gets.
    Claim,
    /// Requests that a client may make.
    Client,
    /// Providers whose tokens are accepted.
    Provider,
    /// Other rules for a service.
    Service,
    /// Requests that a condition restricts.
    Condition,
}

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
