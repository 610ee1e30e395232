//! Rich authorization requests (RFC 9396): the authorization details that a service supports, and
//! those that a user's global token allows.
//!
//! An authorization detail has a type and members, each of them a set of strings (`actions`,
//! `locations`, …, section 2.2). A request is never granted more than the service supports. If the
//! provider's scopes limit the request, it is not granted more than the global token contains
//! either. If the request omits a member, it gets all values that both allow, and the response
//! lists them.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::refusal::{self, RefusalId};
use serde_json::{Map, Value, json};

use crate::residency::PURPOSE_TYPE;

/// The maximum number of details in a request.
const DETAILS_MAX: usize = 8;

type Members = BTreeMap<String, BTreeSet<String>>;

/// The authorization details that a service supports: the allowed members of each type, with their
/// allowed values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DetailTypes(BTreeMap<String, Members>);

/// A granted authorization detail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detail {
    kind: String,
    members: Members,
}

impl DetailTypes {
    /// Creates the set of supported types.
    #[must_use]
    pub const fn new(types: BTreeMap<String, BTreeMap<String, BTreeSet<String>>>) -> Self {
        Self(types)
    }

    /// Returns each type with its members.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, BTreeSet<String>>)> {
        self.0.iter().map(|(kind, members)| (kind.as_str(), members))
    }

    /// Reads the parameter `authorization_details`, and checks it against the details that the
    /// service supports.
    ///
    /// # Errors
    /// The parameter is malformed, or contains an unsupported type, member or value (RFC 9396
    /// section 5).
    pub fn read(&self, parameter: Option<&str>) -> Result<Vec<Detail>, RefusalId> {
        let Some(text) = parameter else { return Ok(Vec::new()) };
        let details: Option<Vec<Map<String, Value>>> = serde_json::from_str(text).ok();
        let details = details.filter(|details| details.len() <= DETAILS_MAX);
        let details = details.and_then(|details| details.iter().map(|d| self.known(d)).collect());
        details.ok_or(refusal::AUTHORIZATION_DETAILS_UNSUPPORTED)
    }

    fn known(&self, detail: &Map<String, Value>) -> Option<Detail> {
        let read = Detail::from_members(detail)?;
        let known = self.0.get(&read.kind)?;
        let within = |(name, values): (&String, &BTreeSet<String>)| {
            // An empty list is a subset of every list, but grants nothing.
            known.get(name).is_some_and(|known| !values.is_empty() && values.is_subset(known))
        };
        read.members.iter().all(within).then_some(read)
    }

    /// Returns the granted part of details that [`Self::read`] returned. `carried` contains the
    /// details of the global token, or is `None` if the token does not limit them.
    ///
    /// # Errors
    /// The token does not contain one of the requested details.
    pub fn grant(
        &self,
        asked: &[Detail],
        carried: Option<&Value>,
    ) -> Result<Vec<Detail>, RefusalId> {
        let carried = carried.map(|carried| {
            let details = carried.as_array().map_or(&[] as &[Value], Vec::as_slice);
            details.iter().filter_map(|d| Detail::from_members(d.as_object()?)).collect::<Vec<_>>()
        });
        let grant = |detail: &Detail| {
            let known = self.0.get(&detail.kind)?;
            match &carried {
                None => detail.within(known),
                Some(carried) => {
                    // A detail may have a limiting member that the service does not know. Ignoring
                    // that member would grant more than the token allows, so the whole detail is
                    // ignored.
                    let known_whole = |of: &&Detail| {
                        of.kind == detail.kind
                            && of.members.keys().all(|name| known.contains_key(name))
                    };
                    let alike = carried.iter().filter(known_whole);
                    alike.filter_map(|of| detail.within(&common(known, &of.members))).next()
                }
            }
        };
        let granted: Option<Vec<Detail>> = asked.iter().map(grant).collect();
        granted.ok_or(refusal::AUTHORIZATION_DETAILS_NOT_ALLOWED)
    }

    /// Returns a detail of a global token with the values that the service supports, or `None` if the
    /// service cannot express it or nothing of it remains.
    #[must_use]
    pub fn carry(&self, carried: &Value) -> Option<Detail> {
        let kind = carried.get("type")?.as_str()?.to_owned();
        let whole_type = [Detail { kind, members: Members::new() }];
        self.grant(&whole_type, Some(&json!([carried]))).ok()?.pop()
    }
}

/// Returns the values that both sets of members contain. A member that is missing in one set gets
/// no values.
fn common(known: &Members, others: &Members) -> Members {
    let shared = |(name, values): (&String, &BTreeSet<String>)| {
        let values = others.get(name).map(|others| values & others).unwrap_or_default();
        (name.clone(), values)
    };
    known.iter().map(shared).collect()
}

impl Detail {
    /// Returns the type.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Reads a detail. Returns `None` unless all members are arrays of texts.
    fn from_members(detail: &Map<String, Value>) -> Option<Self> {
        let kind = detail.get("type")?.as_str()?.to_owned();
        let members = detail.iter().filter(|(name, _)| *name != "type").map(|(name, values)| {
            let values = values.as_array()?.iter();
            let values = values.map(|value| value.as_str().map(str::to_owned));
            Some((name.clone(), values.collect::<Option<_>>()?))
        });
        Some(Self { kind, members: members.collect::<Option<_>>()? })
    }

    /// Returns the detail with every member of `bounds`. Omitted members get all values of the
    /// bounds. Returns `None` if the detail exceeds the bounds, or if a member has no values left.
    fn within(&self, bounds: &Members) -> Option<Self> {
        let bounded = |(name, bound): (&String, &BTreeSet<String>)| {
            let values = self.members.get(name).unwrap_or(bound);
            let fits = !values.is_empty() && values.is_subset(bound);
            fits.then(|| (name.clone(), values.clone()))
        };
        let members = bounds.iter().map(bounded).collect::<Option<_>>()?;
        Some(Self { kind: self.kind.clone(), members })
    }

    /// Returns the JSON form for tokens and responses.
    #[must_use]
    pub fn to_value(&self) -> Value {
        let members = self.members.iter().map(|(name, values)| (name.clone(), json!(values)));
        let kind = std::iter::once(("type".to_owned(), json!(self.kind)));
        Value::Object(kind.chain(members).collect())
    }
}

/// Returns whether a service may define details of this type. One type is reserved for border
/// grants.
#[must_use]
pub(crate) fn is_free(kind: &str) -> bool {
    kind != PURPOSE_TYPE
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set(values: &[&str]) -> BTreeSet<String> {
        values.iter().map(|value| (*value).to_owned()).collect()
    }

    fn types() -> DetailTypes {
        let export = BTreeMap::from([
            ("actions".to_owned(), set(&["list", "read"])),
            ("datatypes".to_owned(), set(&["invoices", "orders"])),
        ]);
        let closing = ("year_end_closing".to_owned(), BTreeMap::new());
        DetailTypes::new(BTreeMap::from([("export".to_owned(), export), closing]))
    }

    /// Returns the details that are granted for a request, with the details of the global token.
    fn granted(asked: &Value, carried: Option<&Value>) -> Result<Value, RefusalId> {
        let types = types();
        let read = types.read(Some(&asked.to_string()))?;
        let granted = types.grant(&read, carried)?;
        Ok(granted.iter().map(Detail::to_value).collect())
    }

    #[test]
    fn unrequested_details_default_to_what_both_sides_allow() {
        let all = json!([{
            "type": "export", "actions": ["list", "read"], "datatypes": ["invoices", "orders"],
        }]);
        let asked = json!([{"type": "export"}]);
        assert_eq!(granted(&asked, None), Ok(all));
        let carried = json!([
            {"type": "export", "actions": ["delete", "read"], "datatypes": ["orders"]},
        ]);
        let fewer = json!([{"type": "export", "actions": ["read"], "datatypes": ["orders"]}]);
        assert_eq!(granted(&asked, Some(&carried)), Ok(fewer));
        let closing = json!([{"type": "year_end_closing"}]);
        assert_eq!(granted(&closing, Some(&closing)), Ok(closing.clone()));
    }

    #[test]
    fn details_missing_from_the_token_are_not_granted() {
        let asked = json!([{"type": "export", "actions": ["read"], "datatypes": ["orders"]}]);
        for carried in [
            json!(null),
            json!([]),
            json!([{"type": "year_end_closing"}]),
            json!([{"type": "export"}]),
            json!([{"type": "export", "actions": ["read"]}]),
            json!([{"type": "export", "actions": "read", "datatypes": ["orders"]}]),
            json!([{"type": "export", "actions": ["list"], "datatypes": ["orders"]}]),
            // A permission for one location does not apply to all locations.
            json!([{
                "type": "export", "actions": ["read"], "datatypes": ["orders"], "locations": ["x"],
            }]),
            // Two details cannot be combined into one.
            json!([
                {"type": "export", "actions": ["read"], "datatypes": ["invoices"]},
                {"type": "export", "actions": ["list"], "datatypes": ["orders"]},
            ]),
        ] {
            let refused = granted(&asked, Some(&carried)).unwrap_err();
            assert_eq!(refused, refusal::AUTHORIZATION_DETAILS_NOT_ALLOWED, "{carried}");
        }
        assert!(granted(&asked, Some(&asked)).is_ok());
    }

    #[test]
    fn unknown_details_are_rejected() {
        for asked in [
            json!({}),
            json!([1]),
            json!([{}]),
            json!([{"type": 1}]),
            json!([{"type": "payment"}]),
            json!([{"type": "exequatur_purpose", "purpose": "support"}]),
            json!([{"type": "export", "actions": ["delete"]}]),
            json!([{"type": "export", "actions": []}]),
            json!([{"type": "export", "actions": "read"}]),
            json!([{"type": "export", "locations": ["x"]}]),
            Value::Array(vec![json!({"type": "export"}); 9]),
        ] {
            let refused = granted(&asked, None).unwrap_err();
            assert_eq!(refused, refusal::AUTHORIZATION_DETAILS_UNSUPPORTED, "{asked}");
        }
        assert!(types().read(Some("no JSON")).is_err());
        assert_eq!(types().read(None), Ok(Vec::new()));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// A second request for the granted details returns the same details, never more.
        #[test]
        fn a_grant_only_narrows(
            asked in prop::collection::btree_set("list|read|delete", 0..3),
            carried in prop::collection::btree_set("list|read|delete", 0..4),
        ) {
            let mut detail = json!({"type": "export"});
            if !asked.is_empty() {
                detail["actions"] = json!(asked);
            }
            let token = json!([{"type": "export", "actions": carried, "datatypes": ["orders"]}]);
            if let Ok(first) = granted(&json!([detail]), Some(&token)) {
                let actions: BTreeSet<String> =
                    serde_json::from_value(first[0]["actions"].clone()).unwrap();
                prop_assert!(actions.is_subset(&carried) && actions.is_subset(&set(&["list", "read"])));
                prop_assert!(asked.is_empty() || actions == asked);
                prop_assert_eq!(granted(&first, Some(&token)), Ok(first.clone()));
            }
        }
    }
}
