//! The result for each claim, for explanations and records. Steps contain the names of claims and
//! rules, never values.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{ClaimRule, TEXT_BYTES_MAX, ValueBounds, is_protocol_claim};
use crate::claims::{GlobalClaims, Pointer};

/// The result of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleEffect {
    /// The position of the rule in the file, from 0.
    pub rule: usize,
    /// The reason why the rule released nothing, or `None` if it released a claim.
    pub cause: Option<DropCause>,
    /// The reason why the rule could not read its claim, or a part of it.
    pub defect: Option<DropCause>,
}

/// The result for a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The location of the claim in the global token: the first location of the rule with a value,
    /// or else the rule's first location. It is empty for a constant that reads no claim.
    pub claim: String,
    /// The position of the rule in the file, from 0, or `None` if no rule names the claim.
    pub rule: Option<usize>,
    /// The line of the rule in the region's file, from 1.
    pub line: Option<usize>,
    /// The rule's action in words, or `none` without a rule.
    pub action: &'static str,
    /// The regional name of the claim, if it was released.
    pub to: Option<String>,
    /// The outcome.
    pub outcome: ClaimOutcome,
    /// The reason why the claim was dropped.
    pub cause: Option<DropCause>,
    /// The reason why the claim, or a part of it, could not be read.
    pub defect: Option<DropCause>,
}

/// The outcome for a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// The claim was released, possibly changed.
    Released,
    /// The claim was dropped.
    Dropped,
}

/// The reason why a claim was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DropCause {
    #[error("the token does not have it")]
    Absent,
    #[error("the rule drops it")]
    ByRule,
    #[error("the rule's requirement is not met")]
    ConditionUnmet,
    #[error("an element lacks the member that `each` names")]
    MemberMissing,
    #[error("no rule names it")]
    NoRule,
    #[error("the rule lists none of its values")]
    NotListed,
    #[error("the token service sets it itself")]
    Protocol,
    #[error("a text is longer than the rule allows")]
    TooLong,
    #[error("it has more values than the rule allows")]
    TooMany,
    #[error("its format is not the one that the rule expects")]
    Unreadable,
    #[error("the provider has not verified it")]
    Unverified,
    /// `email_verified` is not a boolean (OpenID Connect Core section 5.1).
    #[error("`email_verified` must be a boolean, but has another type")]
    VerifiedType,
    #[error("its type is not one that the rule accepts")]
    WrongType,
}

impl DropCause {
    /// Returns whether the value could not be read. For the other causes, the token lacks the value,
    /// or the rule omits it on purpose.
    pub(super) const fn is_defect(self) -> bool {
        match self {
            Self::MemberMissing
            | Self::TooLong
            | Self::TooMany
            | Self::Unreadable
            | Self::VerifiedType
            | Self::WrongType => true,
            Self::Absent
            | Self::ByRule
            | Self::ConditionUnmet
            | Self::NoRule
            | Self::NotListed
            | Self::Protocol
            | Self::Unverified => false,
        }
    }

    /// Returns the step after which `rule` can read a claim with this defect. It is empty for the other
    /// causes.
    #[must_use]
    pub fn remedy(self, rule: &ClaimRule) -> String {
        let ValueBounds { bytes_max, items_max, .. } = rule.bounds;
        match self {
            Self::MemberMissing => "Correct `each`, or the claim at the provider".to_owned(),
            Self::TooLong => format!(
                "Raise bytes_max = {bytes_max}, to at most {TEXT_BYTES_MAX}, or list the values \
                 that are needed in a `map`"
            ),
            Self::TooMany => format!(
                "Remove items_max = {items_max}, or list the values that are needed in a `map`"
            ),
            Self::Unreadable | Self::VerifiedType => "Correct the claim at the provider".to_owned(),
            Self::WrongType => "Compare the token with `type`, `when` and the location. A rule \
                                releases no object: write keys = true for the names of its members, \
                                or a rule for each member"
                .to_owned(),
            Self::Absent
            | Self::ByRule
            | Self::ConditionUnmet
            | Self::NoRule
            | Self::NotListed
            | Self::Protocol
            | Self::Unverified => String::new(),
        }
    }
}

/// Returns the step of a rule.
pub(super) fn step_of_rule(effect: RuleEffect, rule: &ClaimRule, claims: &GlobalClaims) -> Step {
    let RuleEffect { rule: index, cause, defect } = effect;
    let holds = |p: &&Pointer| claims.at(p).is_some_and(|v| !v.is_null());
    let place = rule.from.iter().find(holds).or_else(|| rule.from.first());
    Step {
        claim: place.map_or_else(String::new, |p| p.as_str().to_owned()),
        rule: Some(index),
        line: Some(rule.line),
        action: rule.action.as_str(),
        to: cause.is_none().then(|| rule.to.clone()),
        outcome: if cause.is_none() { ClaimOutcome::Released } else { ClaimOutcome::Dropped },
        cause,
        defect,
    }
}

/// Adds a step for every member that no rule reads. If rules read inside a member, adds steps for
/// its members instead. The recursion is bounded by the maximum depth of a token.
pub(super) fn steps_without_rule(
    members: &Map<String, Value>,
    prefix: &str,
    named: &[&str],
    steps: &mut Vec<Step>,
) {
    // The order of members in a token means nothing.
    for (name, value) in members.iter().collect::<BTreeMap<_, _>>() {
        let place = format!("{prefix}/{}", name.replace('~', "~0").replace('/', "~1"));
        if named.contains(&place.as_str()) {
            continue;
        }
        let inside =
            |p: &str| p.strip_prefix(place.as_str()).is_some_and(|rest| rest.starts_with('/'));
        if let (true, Value::Object(inner)) = (named.iter().any(|p| inside(p)), value) {
            steps_without_rule(inner, &place, named, steps);
            continue;
        }
        let protocol = prefix.is_empty() && is_protocol_claim(name);
        steps.push(Step {
            claim: place,
            rule: None,
            line: None,
            action: "none",
            to: None,
            outcome: ClaimOutcome::Dropped,
            cause: Some(if protocol { DropCause::Protocol } else { DropCause::NoRule }),
            defect: None,
        });
    }
}
