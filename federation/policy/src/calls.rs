//! Calls between services. A service that has received a token for a user exchanges it for a token
//! for the next service, and so on. The policy lists each permitted call.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;

/// The maximum number of calls after the first service. A token names every token from which it was
/// derived, and has no room for more.
pub const CALLS_MAX: u8 = 4;

/// A call that a service may make for the user of a token that it has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The target of the call.
    pub to: Callee,
    /// The scopes of the target that each scope of the caller gives.
    pub scopes: BTreeMap<String, Vec<String>>,
}

/// The target of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Callee {
    /// A service of this region, by its id.
    Resource(String),
    /// Another region. A `[[border]]` must allow the crossing too.
    Region(RegionId),
}

impl Callee {
    /// Returns the id of the service, or the name of the region.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Resource(id) => id,
            Self::Region(region) => region.as_str(),
        }
    }
}

impl Call {
    /// Returns the scopes of the target that one scope of the caller gives, or `None` if the scope
    /// does not permit the call. A call without a map of scopes is for a target without scopes, and
    /// every token permits it.
    #[must_use]
    pub fn given(&self, scope: &str) -> Option<&[String]> {
        if self.scopes.is_empty() {
            return Some(&[]);
        }
        self.scopes.get(scope).map(Vec::as_slice)
    }

    /// Returns those of the scopes `known` that a list of the caller's scopes gives, or `None` if
    /// none of them permits the call.
    #[must_use]
    pub fn allowed<'k>(&self, scopes: &str, known: &'k [String]) -> Option<Vec<&'k str>> {
        let given: Vec<&[String]> =
            scopes.split(' ').filter_map(|scope| self.given(scope)).collect();
        if given.is_empty() {
            return None;
        }
        let is_given = |name: &&String| given.iter().any(|names| names.contains(*name));
        Some(known.iter().filter(is_given).map(String::as_str).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(scopes: &[(&str, &[&str])]) -> Call {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let scopes = scopes.iter().map(|(name, gives)| ((*name).to_owned(), owned(gives)));
        Call { to: Callee::Resource("urn:example:b".to_owned()), scopes: scopes.collect() }
    }

    #[test]
    fn call_maps_scopes_of_the_caller() {
        let known = ["read", "write", "delete"].map(str::to_owned);
        let mapped = call(&[("a:read", &["read"]), ("a:write", &["read", "write"])]);
        for (scopes, expected) in [
            ("a:read", Some(vec!["read"])),
            ("a:write", Some(vec!["read", "write"])),
            ("a:other a:read", Some(vec!["read"])),
            ("a:other", None),
            ("read", None),
            ("", None),
        ] {
            assert_eq!(mapped.allowed(scopes, &known), expected, "{scopes}");
        }
        let without_scopes = call(&[]);
        assert_eq!(without_scopes.allowed("a:read", &[]), Some(Vec::new()));
        assert_eq!(without_scopes.allowed("", &known), Some(Vec::new()));
        assert_eq!(call(&[("a:write", &[])]).allowed("a:read", &[]), None);
    }
}
