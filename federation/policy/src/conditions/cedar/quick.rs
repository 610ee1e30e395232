//! Combines all policies into one that applies if any of them does.
//!
//! Most requests meet no condition. One evaluation of the combined policy then replaces one for
//! each policy, and costs less than half of the time.

use cedar_policy::{Policy, PolicyId, PolicySet};
use serde_json::{Value, json};

/// Combines policies in their JSON form. Returns `None` if there are none, or if one of them has an
/// unknown form. They are then evaluated one by one, with the same result.
pub(super) fn any_of(policies: &[Value]) -> Option<PolicySet> {
    let bodies: Vec<Value> = policies.iter().map(body).collect::<Option<_>>()?;
    let all = json!({"op": "All"});
    let any = json!({
        "effect": "forbid", "principal": all, "action": all, "resource": all,
        "conditions": [{"kind": "when", "body": joined("||", &bodies)?}],
    });
    let any = Policy::from_json(Some(PolicyId::new("any")), any).ok()?;
    PolicySet::from_policies([any]).ok()
}

/// Returns the expression that is true if the policy applies.
fn body(policy: &Value) -> Option<Value> {
    let mut terms = Vec::new();
    for variable in ["principal", "action", "resource"] {
        terms.extend(constraint(variable, policy.get(variable)?)?);
    }
    for clause in policy.get("conditions")?.as_array()? {
        let body = clause.get("body")?;
        terms.push(match clause.get("kind")?.as_str()? {
            "when" => body.clone(),
            "unless" => json!({"!": {"arg": body}}),
            _ => return None,
        });
    }
    if terms.is_empty() { Some(json!({"Value": true})) } else { joined("&&", &terms) }
}

/// Returns the expression of a constraint of the scope; `Some(None)` if it accepts everything.
fn constraint(variable: &str, constraint: &Value) -> Option<Option<Value>> {
    let left = json!({"Var": variable});
    let entity = || constraint.get("entity").map(literal);
    Some(Some(match constraint.get("op")?.as_str()? {
        "All" => return Some(None),
        "==" => json!({"==": {"left": left, "right": entity()?}}),
        "in" => {
            let listed = constraint.get("entities").and_then(Value::as_array);
            let right = match listed {
                Some(all) => json!({"Set": all.iter().map(literal).collect::<Vec<_>>()}),
                None => entity()?,
            };
            json!({"in": {"left": left, "right": right}})
        }
        // The types of this schema have no groups, so `is … in` does not occur.
        "is" if constraint.get("in").is_none() => {
            json!({"is": {"left": left, "entity_type": constraint.get("entity_type")?}})
        }
        _ => return None,
    }))
}

fn literal(entity: &Value) -> Value {
    let name = entity.get("__entity").unwrap_or(entity);
    json!({"Value": {"__entity": name}})
}

/// Joins expressions to a balanced tree, so that its depth grows slowly.
fn joined(operator: &str, terms: &[Value]) -> Option<Value> {
    if let [only] = terms {
        return Some(only.clone());
    }
    let (left, right) = terms.split_at_checked(terms.len() / 2)?;
    if left.is_empty() {
        return None;
    }
    let (left, right) = (joined(operator, left)?, joined(operator, right)?);
    Some(json!({operator: {"left": left, "right": right}}))
}
