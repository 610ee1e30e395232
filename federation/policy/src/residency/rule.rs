//! Claim rules: the claims that they read, the action, and the name of the result.
//!
//! `config` compiles the rules from `[[claim]]` tables and checks them. This module contains the
//! types that the projection uses.

use std::collections::BTreeMap;

use exequatur_verify::jose::JSON_VALUES_MAX;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::claims::Pointer;

/// The most values that a rule releases, also without `items_max`. No array of a token has more.
pub const ITEMS_MAX: usize = JSON_VALUES_MAX;
/// The highest `bytes_max` of a rule, and so the longest text that a border grant can bring.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// A compiled `[[claim]]` rule.
#[derive(Clone, Debug)]
pub struct ClaimRule {
    /// The line of the rule in the region's file, from 1.
    pub line: usize,
    /// The provider that the rule applies to, or `None` if the region has only one.
    pub provider: Option<String>,
    /// The locations of the claim in the global token. The first one with a value is used. The list
    /// is empty only for a constant that is always released.
    pub from: Vec<Pointer>,
    /// The class of the claim.
    pub class: ClaimClass,
    /// The requirement under which the rule applies.
    pub when: Option<RuleRequirement>,
    /// The way to select the values that the action transforms.
    pub selector: Selector,
    /// The limits for acceptable values.
    pub bounds: ValueBounds,
    /// The action.
    pub action: ClaimAction,
    /// The regional name of the released claim. If the claim is dropped, this is its original name.
    pub to: String,
    /// True if a token is refused when the rule applies but releases nothing.
    pub required: bool,
}

/// The class of a claim. The list is closed, so that registers of transfers can rely on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClaimClass {
    /// Data to contact a person: email address, telephone number, postal address.
    Contact,
    /// Permissions of a person: roles, groups, licences.
    Entitlement,
    /// Identity data: name, birth date, gender, picture, number.
    Identity,
    /// The location of a person: country, postal code, time zone.
    Location,
    /// The employment of a person: department, employer, cost centre.
    Organisation,
    /// Technical data that says nothing about a person: versions, feature switches, assurance.
    Technical,
}

/// A requirement for a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleRequirement {
    /// The location of the value.
    pub at: Pointer,
    /// The expected value: a text, a number or a flag.
    pub equals: Value,
}

/// The way to select the values that an action transforms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// The result is always an array. The action transforms each element, or the member of each
    /// element that the pointer names. A single value is the only element.
    Each(Option<Pointer>),
    /// The value must be an object. The action transforms each member name.
    Keys,
    /// As [`Self::Whole`], but a value may be an object of objects. It keeps its names, and in each of
    /// its objects these members.
    Members(Vec<Pointer>),
    /// The value must be a text or an array of texts. The action transforms each part.
    Split(Separator),
    /// The action transforms the value itself, or each element of an array.
    Whole,
}

/// The separator between the parts of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Separator {
    /// A comma. White space around a part is ignored.
    Comma,
    /// White space, as in `scope`.
    Space,
}

/// The limits for acceptable values. Other values make the claim unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueBounds {
    /// The accepted type, or `None` for every type.
    pub kind: Option<ValueKind>,
    /// The maximum length of a text that is released unchanged, in bytes.
    pub bytes_max: usize,
    /// The maximum number of elements of the released array.
    pub items_max: usize,
}

/// The type of a value, or of each element of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ValueKind {
    /// `true` or `false`.
    Flag,
    /// A number.
    Number,
    /// A text.
    Text,
}

/// The action of a rule.
#[derive(Clone, Debug, PartialEq)]
pub enum ClaimAction {
    /// Releases a less precise value.
    Coarsen(Coarsening),
    /// Releases a constant from the file instead of the value.
    Constant(Value),
    /// Releases nothing. The rule documents that this is intended.
    Drop,
    /// Releases the value unchanged, under its original name.
    Keep,
    /// Replaces listed values by the values that they are mapped to, and drops all others.
    Map(BTreeMap<String, String>),
    /// Replaces the value by an HMAC under the pairwise key.
    Pseudonymise(Join),
    /// Releases the value unchanged, under another name.
    Rename,
}

/// The users for whom equal values get equal pseudonyms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Join {
    /// All users of the region with the same issuer and tenant.
    Region,
    /// Only the same person.
    Subject,
}

/// A way to make a value less precise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Coarsening {
    /// Turns a birth date into a flag that says whether the person has reached an age. A birthday
    /// counts from the first day of the next month, so that the change does not reveal the day.
    AgeOver {
        /// The age, in years.
        years: u16,
    },
    /// Turns an address or a country code into a country code.
    Country {
        /// The countries that are released. All others become `other`. If the list is empty, every
        /// country is released.
        countries: Vec<String>,
    },
    /// Turns a verified email address into its domain.
    EmailDomain {
        /// The domains that are released. All others become `other`.
        domains: Vec<String>,
    },
    /// Turns an address or a postal code into the longest matching prefix.
    PostalPrefix {
        /// The prefixes that are released. All others become `other`.
        prefixes: Vec<String>,
    },
    /// Turns a birth date into its year.
    Year,
}

impl ClaimRule {
    /// Returns whether the rule applies to tokens of this provider.
    #[must_use]
    pub fn is_for(&self, provider: &str) -> bool {
        self.provider.as_deref().is_none_or(|name| name == provider)
    }
}

impl ClaimClass {
    /// Returns the name in configuration files and registers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Contact => "contact",
            Self::Entitlement => "entitlement",
            Self::Identity => "identity",
            Self::Location => "location",
            Self::Organisation => "organisation",
            Self::Technical => "technical",
        }
    }
}

impl ClaimAction {
    /// Describes the action in words, for explanations and records.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Coarsen(Coarsening::AgeOver { .. }) => "coarsen to age-over",
            Self::Coarsen(Coarsening::Country { .. }) => "coarsen to country",
            Self::Coarsen(Coarsening::EmailDomain { .. }) => "coarsen to email-domain",
            Self::Coarsen(Coarsening::PostalPrefix { .. }) => "coarsen to postal-prefix",
            Self::Coarsen(Coarsening::Year) => "coarsen to year",
            Self::Constant(_) => "constant",
            Self::Drop => "drop",
            Self::Keep => "keep",
            Self::Map(_) => "map",
            Self::Pseudonymise(Join::Region) => "pseudonymise in the region",
            Self::Pseudonymise(Join::Subject) => "pseudonymise",
            Self::Rename => "rename",
        }
    }

    /// Returns whether the action releases a value of the global token unchanged.
    pub(crate) const fn carries_value(&self) -> bool {
        matches!(self, Self::Keep | Self::Rename)
    }
}
