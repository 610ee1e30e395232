//! Applies a claim rule to the claims of a user: selects the values, transforms them, and checks
//! the limits of the result.

use std::{borrow::Cow, collections::BTreeSet, mem::discriminant};

use serde_json::Value;

use super::coarsen::coarsen_value;
use crate::{
    claims::{ClaimsShapeError, GlobalClaims, Pointer, elements, to_text},
    residency::{
        ClaimAction, ClaimRule, DropCause, Join, ProjectionInput, RuleRequirement, Selector,
        Separator, ValueBounds, ValueKind,
    },
};

/// The value that a rule releases.
pub(super) struct ReleasedValue {
    pub(super) value: Value,
    /// The reason why a part of the claim could not be read, if there is one.
    pub(super) defect: Option<DropCause>,
}

/// One of several values that a rule reads, or the reason why it cannot be read.
type Element<'v> = Result<Cow<'v, Value>, DropCause>;

/// Checks the rule's requirement. A value of another type neither meets it nor fails to meet it.
pub(super) fn check_condition(rule: &ClaimRule, claims: &GlobalClaims) -> Result<(), DropCause> {
    let Some(RuleRequirement { at, equals }) = &rule.when else { return Ok(()) };
    match read(at, claims)? {
        // The provider holds the value elsewhere, so the requirement may well be met.
        None if at.is_distributed(claims.members()) => Err(DropCause::Unreadable),
        Some(found) if discriminant(found) != discriminant(equals) => Err(DropCause::WrongType),
        Some(found) if found == equals => Ok(()),
        // JSON does not distinguish `1` from `1.0`.
        Some(found) if found.is_f64() && found.as_f64() == equals.as_f64() => Ok(()),
        Some(_) | None => Err(DropCause::ConditionUnmet),
    }
}

/// Returns whether the provider omitted the claim that the rule reads and sent only a reference to
/// it.
pub(super) fn reads_elsewhere(rule: &ClaimRule, claims: &GlobalClaims) -> bool {
    let mut empty = rule.from.iter().take_while(|at| !matches!(read(at, claims), Ok(Some(_))));
    empty.any(|at| at.is_distributed(claims.members()))
}

/// Returns the value that the rule releases, or the reason why it releases nothing.
pub(super) fn apply(
    rule: &ClaimRule,
    claims: &GlobalClaims,
    input: &ProjectionInput<'_>,
) -> Result<ReleasedValue, DropCause> {
    check_condition(rule, claims)?;
    if let (ClaimAction::Constant(constant), []) = (&rule.action, rule.from.as_slice()) {
        return Ok(ReleasedValue { value: constant.clone(), defect: None });
    }
    let (value, mut defect) = find(rule, claims);
    let released = value.ok_or(DropCause::Absent).and_then(|value| match &rule.action {
        ClaimAction::Drop => Err(DropCause::ByRule),
        ClaimAction::Constant(constant) => Ok(constant.clone()),
        ClaimAction::Coarsen(coarsening) => {
            coarsen_value(coarsening, value, claims.members(), input.now)
        }
        ClaimAction::Keep
        | ClaimAction::Map(_)
        | ClaimAction::Pseudonymise(_)
        | ClaimAction::Rename => match select(rule, value)? {
            SelectedValues::One(value) => transform(rule, value, input),
            SelectedValues::Many(values) => transform_all(rule, values, input, &mut defect),
        },
    });
    // A claim that could not be read must not be reported as absent, because requirements treat the
    // two differently.
    released.map(|value| ReleasedValue { value, defect }).map_err(|cause| defect.unwrap_or(cause))
}

/// Returns the value at a location. `null` does not count as a value.
fn read<'c>(at: &Pointer, claims: &'c GlobalClaims) -> Result<Option<&'c Value>, DropCause> {
    let value = at.read(claims.members()).map_err(|ClaimsShapeError| DropCause::WrongType)?;
    Ok(value.filter(|value| !value.is_null()))
}

/// Returns the first value at a location of the rule, and the defect of an earlier location.
fn find<'c>(rule: &ClaimRule, claims: &'c GlobalClaims) -> (Option<&'c Value>, Option<DropCause>) {
    let mut mistyped: Vec<&Pointer> = Vec::new();
    let mut found = None;
    for at in &rule.from {
        match read(at, claims) {
            Ok(None) => {}
            Ok(Some(value)) => {
                // A rule for `/address/country` and `/address` expects both forms.
                mistyped.retain(|inner| !inner.members().starts_with(at.members()));
                found = Some(value);
                break;
            }
            Err(_) => mistyped.push(at),
        }
    }
    (found, (!mistyped.is_empty()).then_some(DropCause::WrongType))
}

/// The input of the action.
enum SelectedValues<'v> {
    One(&'v Value),
    Many(Vec<Element<'v>>),
}

fn select<'v>(rule: &ClaimRule, value: &'v Value) -> Result<SelectedValues<'v>, DropCause> {
    let owned = |text: &str| Ok(Cow::Owned(Value::from(text)));
    let items = elements(value).iter();
    Ok(SelectedValues::Many(match (&rule.selector, value) {
        (Selector::Members(_) | Selector::Whole, Value::Array(_)) | (Selector::Each(None), _) => {
            items.map(|item| Ok(Cow::Borrowed(item))).collect()
        }
        (Selector::Members(_) | Selector::Whole, _) => return Ok(SelectedValues::One(value)),
        (Selector::Each(Some(inner)), _) => items.map(|item| member(inner, item)).collect(),
        (Selector::Keys, Value::Object(members)) => {
            // The order of members means nothing.
            let names: BTreeSet<&String> = members.keys().collect();
            names.into_iter().map(|name| owned(name)).collect()
        }
        (Selector::Keys, _) => return Err(DropCause::WrongType),
        (Selector::Split(separator), _) => {
            let split = |item: &Value| match item.as_str() {
                Some(text) => parts(*separator, text).into_iter().map(owned).collect(),
                None => vec![Err(DropCause::WrongType)],
            };
            items.flat_map(split).collect()
        }
    }))
}

/// Returns the member of an element that a pointer names.
fn member<'v>(at: &Pointer, item: &'v Value) -> Element<'v> {
    let found = item.as_object().ok_or(ClaimsShapeError).and_then(|object| at.read(object));
    let found = found.map_err(|ClaimsShapeError| DropCause::WrongType)?;
    found.filter(|value| !value.is_null()).map(Cow::Borrowed).ok_or(DropCause::MemberMissing)
}

fn parts(separator: Separator, text: &str) -> Vec<&str> {
    match separator {
        Separator::Comma => text.split(',').map(str::trim).filter(|p| !p.is_empty()).collect(),
        Separator::Space => text.split_whitespace().collect(),
    }
}

/// Transforms each value. Unacceptable values are omitted, and duplicate results are removed.
/// `defect` becomes the reason why a value could not be read, if there is one.
fn transform_all(
    rule: &ClaimRule,
    values: Vec<Element<'_>>,
    input: &ProjectionInput<'_>,
    defect: &mut Option<DropCause>,
) -> Result<Value, DropCause> {
    let mut out: Vec<Value> = Vec::with_capacity(values.len().min(rule.bounds.items_max));
    let mut cause = DropCause::Absent;
    for value in values {
        match value.and_then(|value| transform(rule, &value, input)) {
            Ok(value) if out.contains(&value) => {}
            // A truncated list would pass for the complete one, so the whole claim is dropped.
            Ok(_) if out.len() >= rule.bounds.items_max => return Err(DropCause::TooMany),
            Ok(value) => out.push(value),
            Err(reason) if reason.is_defect() => *defect = Some(reason),
            Err(reason) => cause = reason,
        }
    }
    if out.is_empty() { Err(cause) } else { Ok(Value::Array(out)) }
}

fn transform(
    rule: &ClaimRule,
    value: &Value,
    input: &ProjectionInput<'_>,
) -> Result<Value, DropCause> {
    if let (Selector::Members(members), Value::Object(object)) = (&rule.selector, value) {
        return super::members::keep(object, members, &|part| transform(rule, part, input));
    }
    check_type(&rule.bounds, value)?;
    match &rule.action {
        ClaimAction::Map(map) => {
            let listed = map.get(to_text(value).as_ref());
            listed.map(|text| Value::from(text.as_str())).ok_or(DropCause::NotListed)
        }
        ClaimAction::Pseudonymise(join) => {
            let text = to_text(value);
            Ok(Value::from(match join {
                Join::Region => input.pairwise.claim_of_region(&rule.to, &input.subject, &text),
                Join::Subject => input.pairwise.claim_of_subject(&rule.to, &input.subject, &text),
            }))
        }
        // Only these actions release a text whose length the token determines.
        ClaimAction::Keep | ClaimAction::Rename => match value.as_str() {
            Some(text) if text.len() > rule.bounds.bytes_max => Err(DropCause::TooLong),
            Some(_) | None => Ok(value.clone()),
        },
        ClaimAction::Coarsen(_) | ClaimAction::Constant(_) | ClaimAction::Drop => {
            Err(DropCause::ByRule)
        }
    }
}

/// Accepts only texts, numbers and flags, because an object could contain members that no rule
/// names.
fn check_type(bounds: &ValueBounds, value: &Value) -> Result<(), DropCause> {
    let kind = match value {
        Value::Bool(_) => ValueKind::Flag,
        Value::Number(_) => ValueKind::Number,
        Value::String(_) => ValueKind::Text,
        Value::Null | Value::Array(_) | Value::Object(_) => return Err(DropCause::WrongType),
    };
    if bounds.kind.is_none_or(|wanted| wanted == kind) { Ok(()) } else { Err(DropCause::WrongType) }
}
