//! The claims that a region accepts from another region, under its own `[[import]]` rules.

use std::collections::BTreeSet;

use exequatur_core::region::RegionId;
use serde_json::{Map, Value};

use crate::claims::{RegionalClaims, UNREADABLE_CLAIM, elements};

/// The maximum length in bytes of a text from another region. It equals the default of claim rules.
const TEXT_BYTES_MAX: usize = 256;
/// The maximum number of elements of an array from another region.
const ITEMS_MAX: usize = 64;

/// A compiled `[[import]]` rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportRule {
    /// The region that issues the border grants.
    pub from: RegionId,
    /// The accepted purposes.
    pub purposes: BTreeSet<String>,
    /// The accepted claims. Their names are the same in both regions.
    pub claims: BTreeSet<String>,
    /// The accepted scopes. Their names are the same in both regions.
    pub scopes: BTreeSet<String>,
}

impl ImportRule {
    /// Returns the accepted claims of a border grant. Only texts, numbers, flags and arrays of
    /// these are accepted, because an object could contain members that no rule names. Any other
    /// value is unreadable, and so is a claim that the other region could not read.
    #[must_use]
    pub fn take(&self, payload: &Map<String, Value>) -> RegionalClaims {
        let marked = payload.get(UNREADABLE_CLAIM).map_or(&[][..], elements);
        let is_marked =
            |name: &&str| marked.iter().any(|it| it.as_str().is_none_or(|it| it == *name));
        let names = self.claims.iter().map(String::as_str);
        let mut unreadable: Vec<&str> = names.chain(["auth_time"]).filter(is_marked).collect();
        let mut taken = Map::new();
        for name in &self.claims {
            let Some(value) = payload.get(name) else { continue };
            let items = elements(value);
            if items.len() <= ITEMS_MAX && items.iter().all(is_plain) {
                taken.insert(name.clone(), value.clone());
            } else {
                unreadable.push(name);
            }
        }
        RegionalClaims::new(taken).with_unreadable(unreadable)
    }
}

fn is_plain(value: &Value) -> bool {
    match value {
        Value::Bool(_) | Value::Number(_) => true,
        Value::String(text) => text.len() <= TEXT_BYTES_MAX,
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn imports_only_listed_claims_with_plain_values() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let rule = ImportRule {
            from: RegionId::new("eu-central").unwrap(),
            purposes: names(&["support"]),
            claims: names(&["roles", "adult", "long", "deep", "many", "nothing"]),
            scopes: BTreeSet::new(),
        };
        let payload = json!({
            "roles": ["reader"], "adult": true, "email": "a@b.example", "long": "x".repeat(257),
            "deep": [{"email": "a@b.example"}], "many": vec![1; 65], "nothing": null,
        });
        let taken = rule.take(payload.as_object().unwrap());
        assert!(taken.unreadable().iter().eq(["deep", "long", "many", "nothing"]));
        assert_eq!(
            Value::Object(taken.into_token_members()),
            json!({"adult": true, "roles": ["reader"]})
        );
    }
}
