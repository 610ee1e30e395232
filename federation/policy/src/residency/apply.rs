//! Applies a claim rule to the claims of a user: selects the value, checks its limits, and
//! transforms it.

use std::{borrow::Cow, collections::BTreeSet};

use serde_json::Value;

use super::coarsen::coarsened;
use crate::{
    claims::{GlobalClaims, elements},
    residency::{
        ClaimAction, ClaimRule, DropCause, Join, ProjectionInput, Selector, Separator, ValueBounds,
        ValueKind,
    },
};

/// Returns whether the rule's condition is met.
pub(super) fn applies(rule: &ClaimRule, claims: &GlobalClaims) -> bool {
    rule.when.as_ref().is_none_or(|when| claims.at(&when.at) == Some(&when.equals))
}

/// Returns whether the provider omitted the claim that the rule reads and sent only a reference to
/// it.
pub(super) fn reads_elsewhere(rule: &ClaimRule, claims: &GlobalClaims) -> bool {
    let payload = claims.members();
    let distributed = payload.get("_claim_names").and_then(Value::as_object);
    let hidden_groups = payload.get("hasgroups").is_some_and(|v| *v == true || *v == "true");
    let holds = |value: Option<&Value>| value.is_some_and(|v| !v.is_null());
    rule.from.iter().take_while(|pointer| !holds(claims.at(pointer))).any(|pointer| {
        let member = pointer.first_member();
        distributed.is_some_and(|names| names.contains_key(member))
            || (hidden_groups && member == "groups")
    })
}

/// Returns the value that the rule releases, or the reason why it releases nothing.
pub(super) fn apply(
    rule: &ClaimRule,
    claims: &GlobalClaims,
    input: &ProjectionInput<'_>,
) -> Result<Value, DropCause> {
    if !applies(rule, claims) {
        return Err(DropCause::ConditionUnmet);
    }
    if let (ClaimAction::Constant(constant), []) = (&rule.action, rule.from.as_slice()) {
        return Ok(constant.clone());
    }
    let value = found(rule, claims).ok_or(DropCause::Absent)?;
    match &rule.action {
        ClaimAction::Drop => return Err(DropCause::ByRule),
        ClaimAction::Constant(constant) => return Ok(constant.clone()),
        ClaimAction::Coarsen(coarsening) => {
            return coarsened(coarsening, value, claims.members(), input.now);
        }
        ClaimAction::Keep
        | ClaimAction::Map(_)
        | ClaimAction::Pseudonymise(_)
        | ClaimAction::Rename => {}
    }
    match select(rule, value)? {
        Selected::One(value) => transformed(rule, value, input),
        Selected::Many(values) => transformed_all(rule, &values, input),
    }
}

/// Returns the first value at a location of the rule. `null` does not count as a value.
fn found<'c>(rule: &ClaimRule, claims: &'c GlobalClaims) -> Option<&'c Value> {
    rule.from.iter().filter_map(|p| claims.at(p)).find(|v| !v.is_null())
}

/// The input of the action.
enum Selected<'v> {
    One(&'v Value),
    Many(Vec<Cow<'v, Value>>),
}

fn select<'v>(rule: &ClaimRule, value: &'v Value) -> Result<Selected<'v>, DropCause> {
    let owned = |text: &str| Cow::Owned(Value::from(text));
    let items = elements(value);
    // An empty array has no type.
    let is_never = |expected: fn(&Value) -> bool| !items.is_empty() && !items.iter().any(expected);
    let many: Vec<Cow<'v, Value>> = match (&rule.selector, value) {
        (Selector::Whole, Value::Array(_)) | (Selector::Each(None), _) => {
            items.iter().map(Cow::Borrowed).collect()
        }
        (Selector::Whole, _) => return Ok(Selected::One(value)),
        (Selector::Each(Some(_)), _) if is_never(Value::is_object) => {
            return Err(DropCause::WrongType);
        }
        (Selector::Each(Some(inner)), _) => {
            let members = items.iter().filter_map(Value::as_object);
            members.filter_map(|m| inner.select(m)).map(Cow::Borrowed).collect()
        }
        (Selector::Keys, Value::Object(members)) => {
            // The order of members means nothing.
            let names: BTreeSet<&String> = members.keys().collect();
            names.into_iter().map(|name| owned(name)).collect()
        }
        (Selector::Keys, _) => return Err(DropCause::WrongType),
        (Selector::Split(_), _) if is_never(Value::is_string) => return Err(DropCause::WrongType),
        (Selector::Split(separator), _) => {
            let texts = items.iter().filter_map(Value::as_str);
            texts.flat_map(|text| parts(*separator, text)).map(owned).collect()
        }
    };
    if many.len() > rule.bounds.items_max {
        return Err(DropCause::TooLarge);
    }
    Ok(Selected::Many(many))
}

fn parts(separator: Separator, text: &str) -> Vec<&str> {
    match separator {
        Separator::Comma => text.split(',').map(str::trim).filter(|p| !p.is_empty()).collect(),
        Separator::Space => text.split_whitespace().collect(),
    }
}

/// Transforms each value. Unacceptable values are omitted, and duplicate results are removed.
fn transformed_all(
    rule: &ClaimRule,
    values: &[Cow<'_, Value>],
    input: &ProjectionInput<'_>,
) -> Result<Value, DropCause> {
    let mut out: Vec<Value> = Vec::with_capacity(values.len());
    let mut cause = DropCause::Absent;
    for value in values {
        match transformed(rule, value, input) {
            Ok(value) if out.contains(&value) => {}
            Ok(value) => out.push(value),
            Err(reason) => cause = reason,
        }
    }
    if out.is_empty() { Err(cause) } else { Ok(Value::Array(out)) }
}

fn transformed(
    rule: &ClaimRule,
    value: &Value,
    input: &ProjectionInput<'_>,
) -> Result<Value, DropCause> {
    check_bounds(&rule.bounds, value)?;
    match &rule.action {
        ClaimAction::Map(map) => {
            let listed = map.get(text_of(value).as_ref());
            listed.map(|text| Value::from(text.as_str())).ok_or(DropCause::NotListed)
        }
        ClaimAction::Pseudonymise(join) => {
            let text = text_of(value);
            Ok(Value::from(match join {
                Join::Region => input.pairwise.claim_of_region(&rule.to, &input.subject, &text),
                Join::Subject => input.pairwise.claim_of_subject(&rule.to, &input.subject, &text),
            }))
        }
        ClaimAction::Keep | ClaimAction::Rename => Ok(value.clone()),
        ClaimAction::Coarsen(_) | ClaimAction::Constant(_) | ClaimAction::Drop => {
            Err(DropCause::ByRule)
        }
    }
}

/// Accepts only texts, numbers and flags, because an object could contain members that no rule
/// names.
fn check_bounds(bounds: &ValueBounds, value: &Value) -> Result<(), DropCause> {
    let kind = match value {
        Value::Bool(_) => ValueKind::Flag,
        Value::Number(_) => ValueKind::Number,
        Value::String(text) if text.len() > bounds.bytes_max => return Err(DropCause::TooLarge),
        Value::String(_) => ValueKind::Text,
        Value::Null | Value::Array(_) | Value::Object(_) => return Err(DropCause::WrongType),
    };
    if bounds.kind.is_none_or(|wanted| wanted == kind) { Ok(()) } else { Err(DropCause::WrongType) }
}

fn text_of(value: &Value) -> Cow<'_, str> {
    value.as_str().map_or_else(|| Cow::Owned(value.to_string()), Cow::Borrowed)
}
