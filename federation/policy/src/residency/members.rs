//! Releases an object with one object for each customer, as Keycloak writes organizations. One rule serves
//! all customers, and still names each member that it releases.

use serde_json::{Map, Value};

use super::DropCause;
use crate::claims::{ClaimsShapeError, Pointer, elements};

/// Returns every name of `object`, each with only those of `members` that it has. `check` judges one name, or
/// one value. If a part fails, nothing is released: the rest would pass for the whole.
pub(super) fn keep(
    object: &Map<String, Value>,
    members: &[Pointer],
    check: &dyn Fn(&Value) -> Result<Value, DropCause>,
) -> Result<Value, DropCause> {
    let mut kept = Map::new();
    for (name, entry) in object {
        check(&Value::from(name.as_str()))?;
        let entry = entry.as_object().ok_or(DropCause::WrongType)?;
        let mut named = Map::new();
        for at in members {
            let value = at.read(entry).map_err(|ClaimsShapeError| DropCause::WrongType)?;
            let Some(value) = value.filter(|value| !value.is_null()) else { continue };
            for item in elements(value) {
                // It could contain members that no rule names.
                if item.is_object() {
                    return Err(DropCause::WrongType);
                }
                check(item)?;
            }
            insert(&mut named, at, value.clone()).ok_or(DropCause::WrongType)?;
        }
        kept.insert(name.clone(), Value::Object(named));
    }
    if kept.is_empty() {
        return Err(DropCause::Absent);
    }
    let mut kept = Value::Object(kept);
    kept.sort_all_objects();
    Ok(kept)
}

fn insert(object: &mut Map<String, Value>, at: &Pointer, value: Value) -> Option<()> {
    let (last, path) = at.members().split_last()?;
    let inner = path.iter().try_fold(object, |object, member| {
        object.entry(member).or_insert_with(|| Map::new().into()).as_object_mut()
    })?;
    inner.insert(last.clone(), value);
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_named_members_are_kept_and_never_a_part_of_one() {
        let members = ["/id", "/access/roles"].map(|at| Pointer::new(at).unwrap());
        let check = |value: &Value| match value.as_str() {
            Some("refused") => Err(DropCause::NotListed),
            Some(_) | None => Ok(value.clone()),
        };
        let kept = |value: Value| keep(value.as_object().unwrap(), &members, &check);
        assert_eq!(
            kept(
                json!({"a": {"id": 1, "owner": "ada", "access": {"roles": ["r"], "x": 1}}, "b": {}})
            ),
            Ok(json!({"a": {"id": 1, "access": {"roles": ["r"]}}, "b": {}}))
        );
        for (value, cause) in [
            (json!({}), DropCause::Absent),
            (json!({"a": {}, "b": "1"}), DropCause::WrongType),
            (json!({"a": {"id": {"owner": {}}}}), DropCause::WrongType),
            (json!({"a": {"access": "all"}}), DropCause::WrongType),
            (json!({"a": {}, "refused": {}}), DropCause::NotListed),
            (json!({"a": {"access": {"roles": ["r", "refused"]}}}), DropCause::NotListed),
        ] {
            assert_eq!(kept(value.clone()), Err(cause), "{value}");
        }
    }
}
