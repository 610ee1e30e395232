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
    /// Requests that a client may make.
    Client,
    /// Users and data that the region accepts from another region.
    InboundBorder,
    /// What authenticates a client or a node.
    Credential,
    /// Who may operate the node.
    Operator,
    /// Providers whose tokens are accepted.
    Provider,
    /// What a service or a border demands of a user, a login or a token.
    Requirement,
    /// Requests that a condition restricts.
    Condition,
    /// The terms on which data leaves the region.
    Border,
    /// Claims that a service gets.
    Claim,
    /// Other rules for a service.
    Service,
}

impl Topic {
    /// Returns whether its sentences say who has access. These topics precede the others.
    #[must_use]
    pub const fn is_access(self) -> bool {
        !matches!(self, Self::Border | Self::Claim | Self::Service)
    }
}
