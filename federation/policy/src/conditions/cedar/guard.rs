//! Makes policies fail where they test for a fact that could not be read.
//!
//! In Cedar, `has` is false for an attribute that an entity or a record lacks, and nothing makes it
//! fail. So a request contains a [marker] in place of an unreadable fact, and each `x has a` becomes
//! `if x has MARKER then x.a else x has a`. The access then fails, because `a` is missing. A policy
//! whose evaluation does not reach the test is not affected.

use cedar_policy::{Policy, PolicyId, PolicySet};
use serde_json::{Value, json};

use crate::claims::{UNREADABLE_CLAIM, elements};

/// How often a guarded policy may repeat a part of the written one. A guard has its operand three times for
/// each attribute of the path, so tests within tests grow exponentially. No fact lies deeper than two attributes.
const COPIES_MAX: usize = 27;

/// Returns whether the guards of a policy, given in its JSON form, stay within [`COPIES_MAX`].
pub(super) fn fits(form: &Value) -> bool {
    copies(form) <= COPIES_MAX
}

fn copies(part: &Value) -> usize {
    if let Some(test) = part.get("has")
        && let (Some(left), Some(path)) = (test.get("left"), test.get("attr"))
    {
        return copies(left).saturating_mul(3 * elements(path).len());
    }
    match part {
        Value::Array(items) => items.iter().map(copies).max().unwrap_or(1),
        Value::Object(members) => members.values().map(copies).max().unwrap_or(1),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 1,
    }
}

/// Returns the name of the attribute that marks a fact as unreadable. No claim has such a name.
pub(super) fn marker(name: &str) -> String {
    format!("{UNREADABLE_CLAIM} {name}")
}

/// Returns the guarded policies, given their ids and JSON forms; `None` if Cedar does not accept them.
pub(super) fn guard_all<'a>(
    policies: impl Iterator<Item = (&'a PolicyId, &'a Value)>,
) -> Option<PolicySet> {
    let guarded = policies.map(|(id, form)| Policy::from_json(Some(id.clone()), guard(form)).ok());
    PolicySet::from_policies(guarded.collect::<Option<Vec<_>>>()?).ok()
}

fn guard(part: &Value) -> Value {
    // A member of a record can be named `has`, but its value has no `attr`.
    if let Some(test) = part.get("has")
        && let (Some(left), Some(path)) = (test.get("left"), test.get("attr"))
    {
        return guard_path(&guard(left), elements(path));
    }
    match part {
        Value::Array(items) => items.iter().map(guard).collect(),
        Value::Object(members) => {
            members.iter().map(|(name, value)| (name.clone(), guard(value))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => part.clone(),
    }
}

/// Returns the guarded form of `left has a.b`, which means `left has a && left.a has b`.
fn guard_path(left: &Value, path: &[Value]) -> Value {
    let Some((name, rest)) = path.split_first() else { return json!({"Value": true}) };
    let access = json!({".": {"left": left, "attr": name}});
    let test = json!({"if-then-else": {
        "if": {"has": {"left": left, "attr": marker(name.as_str().unwrap_or_default())}},
        "then": access,
        "else": {"has": {"left": left, "attr": name}},
    }});
    if rest.is_empty() {
        return test;
    }
    json!({"&&": {"left": test, "right": guard_path(&access, rest)}})
}
