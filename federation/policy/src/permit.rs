//! The sentences that tell an operator what a configuration permits.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
