//! Applies the claim rules to a token's claims, and explains the result.
//!
//! A claim without a rule is dropped. A projection records the result of each rule. An explanation
//! adds a [`Step`] for every rule and for every claim without one. Steps contain the names of
//! claims and rules, never values.

use std::convert::Infallible;

use exequatur_core::time::UnixTime;
use serde_json::Map;

use super::{
    ClaimAction, ClaimRule, DropCause, Step,
    apply::{ReleasedValue, apply, check_condition, reads_elsewhere},
    step::{RuleEffect, step_of_rule, steps_without_rule},
};
use crate::{
    claims::{GlobalClaims, Pointer, RegionalClaims},
    subject::{PairwiseKey, Subject},
};

/// The input of a projection, besides rules and claims.
#[derive(Clone, Copy, Debug)]
pub struct ProjectionInput<'a> {
    /// The name of the provider that issued the token.
    pub provider: &'a str,
    /// The user that the claims describe.
    pub subject: Subject<'a>,
    /// The key for pseudonyms.
    pub pairwise: &'a PairwiseKey,
    /// The time of the decision.
    pub now: UnixTime,
}

/// The released claims, and the result of each rule.
#[derive(Clone, Debug)]
pub struct Projection {
    /// The released claims, under their regional names.
    pub claims: RegionalClaims,
    /// The result of each rule for this provider, in the order of the file.
    pub effects: Vec<RuleEffect>,
}

/// The reason why no token may be issued for these claims. It names the rule, never a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionFault {
    /// The claim that a rule reads was too long, so the provider sent only a reference to it
    /// (OpenID Connect Core section 5.6.2; Entra's "group overage").
    #[error(
        "the provider sent only a reference to the claim that rule {rule} reads, not its value"
    )]
    GroupOverage {
        /// The position of the rule in the file, from 0.
        rule: usize,
    },
    /// A required claim is missing or has no acceptable value.
    #[error("the claim that rule {rule} requires is missing or has no acceptable value")]
    Required {
        /// The position of the rule in the file, from 0.
        rule: usize,
    },
}

/// The result of the rules of a provider, even if no token may be issued.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// The released claims. If there is a fault, they must not be used.
    pub projection: Projection,
    /// The result of each rule, followed by the claims without a rule.
    pub steps: Vec<Step>,
    /// The first reason why no token may be issued for these claims.
    pub fault: Option<ProjectionFault>,
}

/// Applies the rules of a provider.
pub fn project(
    rules: &[ClaimRule],
    claims: &GlobalClaims,
    input: &ProjectionInput<'_>,
) -> Result<Projection, ProjectionFault> {
    walk(rules, claims, input, Err)
}

/// Applies the rules as [`project`] does, but continues after a fault, so that every rule can be
/// explained.
#[must_use]
pub fn explain(
    rules: &[ClaimRule],
    claims: &GlobalClaims,
    input: &ProjectionInput<'_>,
) -> Explanation {
    let mut first = None;
    let noted = walk(rules, claims, input, |fault| {
        first.get_or_insert(fault);
        Ok::<(), Infallible>(())
    });
    let Ok(projection) = noted;
    let steps = steps(rules, claims, &projection);
    Explanation { projection, steps, fault: first }
}

/// Applies every rule in order. `on_fault` decides whether a fault ends the projection.
fn walk<E>(
    rules: &[ClaimRule],
    claims: &GlobalClaims,
    input: &ProjectionInput<'_>,
    mut on_fault: impl FnMut(ProjectionFault) -> Result<(), E>,
) -> Result<Projection, E> {
    let mut released = Map::new();
    let mut effects = Vec::with_capacity(rules.len());
    for (index, rule) in rules.iter().enumerate().filter(|(_, r)| r.is_for(input.provider)) {
        let releases = rule.action != ClaimAction::Drop;
        // The user has values that the token does not show. A token without them would say that the
        // user has none.
        if releases && check_condition(rule, claims).is_ok() && reads_elsewhere(rule, claims) {
            on_fault(ProjectionFault::GroupOverage { rule: index })?;
        }
        let (cause, defect) = match apply(rule, claims, input) {
            Ok(ReleasedValue { value, defect }) => {
                released.insert(rule.to.clone(), value);
                (None, defect)
            }
            Err(cause) => (Some(cause), (releases && cause.is_defect()).then_some(cause)),
        };
        if rule.required && cause.is_some_and(|c| c != DropCause::ConditionUnmet) {
            on_fault(ProjectionFault::Required { rule: index })?;
        }
        effects.push(RuleEffect { rule: index, cause, defect });
    }
    released.sort_keys();
    let unreadable = effects.iter().filter(|effect| effect.defect.is_some());
    let unreadable = unreadable.filter_map(|effect| Some(rules.get(effect.rule)?.to.as_str()));
    Ok(Projection { claims: RegionalClaims::new(released).with_unreadable(unreadable), effects })
}

fn steps(rules: &[ClaimRule], claims: &GlobalClaims, projection: &Projection) -> Vec<Step> {
    let applied = || projection.effects.iter().filter_map(|e| Some((e, rules.get(e.rule)?)));
    let mut steps: Vec<Step> = applied().map(|(e, rule)| step_of_rule(*e, rule, claims)).collect();
    let named: Vec<&str> =
        applied().flat_map(|(_, r)| r.from.iter().map(Pointer::as_str)).collect();
    steps_without_rule(claims.members(), "", &named, &mut steps);
    steps
}

impl ProjectionFault {
    /// Returns the position of the rule in the file, from 0.
    #[must_use]
    pub const fn rule(self) -> usize {
        match self {
            Self::GroupOverage { rule } | Self::Required { rule } => rule,
        }
    }
}

#[cfg(test)]
#[path = "project_test.rs"]
mod tests;
