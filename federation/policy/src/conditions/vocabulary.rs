//! The names that conditions can use.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::residency::{ClaimAction, ClaimRule, Coarsening, ValueKind};

/// The names in the region's configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vocabulary {
    /// The claims that the region releases or accepts, by their names in the region.
    pub(crate) attributes: BTreeMap<String, AttributeType>,
    /// The ids of the clients.
    pub(crate) clients: BTreeSet<String>,
    /// The ids of the services.
    pub(crate) resources: BTreeSet<String>,
    /// The destinations of borders.
    pub(crate) destinations: BTreeSet<String>,
    /// The scopes of services and borders.
    pub(crate) scopes: BTreeSet<String>,
    /// The purposes of borders and inbound borders.
    pub(crate) purposes: BTreeSet<String>,
    /// The authentication context classes of all providers.
    pub(crate) classes: BTreeSet<String>,
}

/// The type of an attribute. A claim that can have several values is always a set, because
/// providers send a single value with or without an array around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AttributeType {
    pub(super) kind: ValueKind,
    pub(super) is_set: bool,
}

impl Vocabulary {
    /// Adds an attribute. If it has two types, it becomes a set of texts.
    pub(crate) fn add_attribute(&mut self, name: &str, of: AttributeType) {
        let known = self.attributes.entry(name.to_owned()).or_insert(of);
        if *known != of {
            *known = AttributeType::TEXTS;
        }
    }
}

impl AttributeType {
    /// A set of texts, which can contain every value.
    pub(crate) const TEXTS: Self = Self { kind: ValueKind::Text, is_set: true };

    /// Returns the type of the claim that a rule releases; `None` if it releases nothing.
    pub(crate) fn from_rule(rule: &ClaimRule) -> Option<Self> {
        let one = |kind| Self { kind, is_set: false };
        Some(match &rule.action {
            ClaimAction::Drop => return None,
            ClaimAction::Coarsen(Coarsening::AgeOver { .. }) => one(ValueKind::Flag),
            ClaimAction::Coarsen(Coarsening::Year) => one(ValueKind::Number),
            ClaimAction::Coarsen(
                Coarsening::Country { .. }
                | Coarsening::EmailDomain { .. }
                | Coarsening::PostalPrefix { .. },
            ) => one(ValueKind::Text),
            ClaimAction::Constant(Value::Bool(_)) => one(ValueKind::Flag),
            ClaimAction::Constant(Value::Number(_)) => one(ValueKind::Number),
            ClaimAction::Constant(_) => one(ValueKind::Text),
            ClaimAction::Map(_) | ClaimAction::Pseudonymise(_) => Self::TEXTS,
            ClaimAction::Keep | ClaimAction::Rename => {
                Self { kind: rule.bounds.kind.unwrap_or(ValueKind::Text), is_set: true }
            }
        })
    }
}
