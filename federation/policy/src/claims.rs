//! The claims of a user: the claims of the global token, and the claims that a region allows.
//!
//! Both types contain personal data. They do not implement `Serialize`, their `Debug` output is
//! redacted, and the name of each method that returns claims says where they go.

use std::{borrow::Cow, collections::BTreeSet, fmt};

use serde_json::{Map, Value};

/// The maximum length of a JSON Pointer in a rule, in bytes.
const POINTER_BYTES_MAX: usize = 256;

/// The member of a border grant, or of stored claims, that lists the names of unreadable claims.
pub const UNREADABLE_CLAIM: &str = "exq_unreadable";

/// A JSON Pointer (RFC 6901) to a member of an object. Array indexes are not supported, because
/// providers reorder arrays.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pointer {
    text: String,
    members: Vec<String>,
}

/// The error for an invalid pointer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a JSON Pointer to a member: write `/name` or `/outer/inner` (`~1` for `/`, `~0` for `~`)"
)]
pub struct PointerError {
    text: String,
}

/// The error for a path that leads through a value which is neither an object nor `null`. Whether
/// the member exists is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClaimsShapeError;

impl Pointer {
    /// Reads a pointer.
    ///
    /// # Errors
    /// The text does not start with `/`, has an empty member or an invalid escape, or is too long.
    pub fn new(text: &str) -> Result<Self, PointerError> {
        let error = || PointerError { text: text.chars().take(64).collect() };
        let path = text.strip_prefix('/').ok_or_else(error)?;
        if text.len() > POINTER_BYTES_MAX {
            return Err(error());
        }
        let members: Option<Vec<String>> = path.split('/').map(unescape).collect();
        Ok(Self { text: text.to_owned(), members: members.ok_or_else(error)? })
    }

    /// Returns the value at the pointer, if every member of the path exists.
    #[must_use]
    pub fn select<'v>(&self, object: &'v Map<String, Value>) -> Option<&'v Value> {
        self.read(object).ok().flatten()
    }

    /// Returns the value at the pointer, or `None` if a member of the path does not exist.
    pub(crate) fn read<'v>(
        &self,
        object: &'v Map<String, Value>,
    ) -> Result<Option<&'v Value>, ClaimsShapeError> {
        let Some((first, rest)) = self.members.split_first() else { return Ok(None) };
        rest.iter().try_fold(object.get(first), |value, member| match value {
            None | Some(Value::Null) => Ok(None),
            Some(value) => Ok(value.as_object().ok_or(ClaimsShapeError)?.get(member)),
        })
    }

    /// Returns whether the payload is known to lack the claim. One that cannot be read is not absent.
    #[must_use]
    pub fn is_absent(&self, payload: &Map<String, Value>) -> bool {
        self.read(payload) == Ok(None) && !self.is_distributed(payload)
    }

    /// Returns whether the provider omitted the claim and sent only a reference to it (OpenID
    /// Connect Core section 5.6.2; Entra's `hasgroups`).
    pub(crate) fn is_distributed(&self, payload: &Map<String, Value>) -> bool {
        let member = self.first_member();
        let is_true = |value: &Value| *value == true || *value == "true";
        payload.get("_claim_names").is_some_and(|names| names.get(member).is_some())
            || (member == "groups" && payload.get("hasgroups").is_some_and(is_true))
    }

    /// Returns the names of the members on the path, outermost first.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// Returns whether `other` is the same location, or one inside this one.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.members.starts_with(&self.members)
    }

    /// Returns the name of the outermost member.
    fn first_member(&self) -> &str {
        self.members.first().map_or("", String::as_str)
    }

    /// Returns the name of the innermost member.
    pub(crate) fn last_member(&self) -> &str {
        self.members.last().map_or("", String::as_str)
    }

    /// Returns the pointer as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn unescape(member: &str) -> Option<String> {
    if member.is_empty() {
        return None;
    }
    let mut out = String::with_capacity(member.len());
    let mut chars = member.chars();
    while let Some(c) = chars.next() {
        match c {
            '~' => match chars.next() {
                Some('0') => out.push('~'),
                Some('1') => out.push('/'),
                _ => return None,
            },
            _ => out.push(c),
        }
    }
    Some(out)
}

/// Returns the elements of an array, or any other value as the only element. Providers send a
/// single role, group or method with or without an array around it.
#[must_use]
pub fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
}

/// Returns a text itself, and any other value as JSON. A whole number has no fraction, because JSON
/// does not distinguish `7` from `7.0`.
pub(crate) fn to_text(value: &Value) -> Cow<'_, str> {
    match (value.as_str(), value.as_f64().filter(|_| value.is_f64())) {
        (Some(text), _) => Cow::Borrowed(text),
        (None, Some(number)) if number.fract() == 0.0 => Cow::Owned(format!("{:.0}", number + 0.0)),
        (None, _) => Cow::Owned(value.to_string()),
    }
}

/// The payload of a global token whose signature was verified.
#[derive(Clone, PartialEq)]
pub struct GlobalClaims(Map<String, Value>);

impl GlobalClaims {
    /// Creates the claims from a verified payload.
    #[must_use]
    pub const fn new(payload: Map<String, Value>) -> Self {
        Self(payload)
    }

    /// Returns the members, for rules to read.
    #[must_use]
    pub const fn members(&self) -> &Map<String, Value> {
        &self.0
    }

    /// Returns the value at a pointer.
    #[must_use]
    pub fn at(&self, pointer: &Pointer) -> Option<&Value> {
        pointer.select(&self.0)
    }

    /// Returns the first value that one of the pointers finds.
    #[must_use]
    pub fn first(&self, pointers: &[Pointer]) -> Option<&Value> {
        pointers.iter().find_map(|p| self.at(p))
    }

    /// Returns the first value that one of the pointers finds, if it is a string.
    #[must_use]
    pub fn first_text(&self, pointers: &[Pointer]) -> Option<&str> {
        self.first(pointers).and_then(Value::as_str)
    }
}

/// The claims that a region allows, under their regional names. They never include protocol claims.
///
/// A claim is *unreadable* if the token had a value for it that could not be read completely. It
/// then lacks some or all of its values, so no token may have it, and a condition must not take it for
/// absent. The facts of a login can be unreadable too, under the names `acr`, `amr` and `auth_time`.
#[derive(Clone, Default, PartialEq)]
pub struct RegionalClaims {
    members: Map<String, Value>,
    unreadable: BTreeSet<String>,
}

impl RegionalClaims {
    /// Creates the claims from members with regional names.
    #[must_use]
    pub const fn new(members: Map<String, Value>) -> Self {
        Self { members, unreadable: BTreeSet::new() }
    }

    /// Marks the claims with these names as unreadable.
    #[must_use]
    pub fn with_unreadable<'n>(mut self, names: impl IntoIterator<Item = &'n str>) -> Self {
        self.unreadable.extend(names.into_iter().map(str::to_owned));
        self
    }

    /// Returns only the claims with the given names.
    #[must_use]
    pub fn only(self, names: &[String]) -> Self {
        self.filter(|name| names.iter().any(|listed| listed == name))
    }

    /// Returns only the claims whose names `keeps` accepts. An unreadable `auth_time` stays marked,
    /// because every border grant states the time of the login.
    #[must_use]
    pub fn filter(mut self, keeps: impl Fn(&str) -> bool) -> Self {
        self.members.retain(|name, _| keeps(name));
        self.unreadable.retain(|name| keeps(name) || name == "auth_time");
        self
    }

    /// Converts the claims into members of the token that this region is issuing.
    #[must_use]
    pub fn into_token_members(self) -> Map<String, Value> {
        self.members
    }

    /// Returns the members, to explain a projection to an operator of this region.
    #[must_use]
    pub const fn members(&self) -> &Map<String, Value> {
        &self.members
    }

    /// Returns the names of the unreadable claims. They are names of the configuration.
    #[must_use]
    pub const fn unreadable(&self) -> &BTreeSet<String> {
        &self.unreadable
    }

    /// Returns the data for the region's own database: the members, and [`UNREADABLE_CLAIM`].
    #[must_use]
    pub fn to_stored(&self) -> Map<String, Value> {
        let mut stored = self.members.clone();
        if !self.unreadable.is_empty() {
            stored.insert(UNREADABLE_CLAIM.to_owned(), self.unreadable.iter().cloned().collect());
        }
        stored
    }

    /// Reads the result of [`to_stored`](Self::to_stored); `None` if it has another form.
    #[must_use]
    pub fn from_stored(stored: &Value) -> Option<Self> {
        let mut members = stored.as_object()?.clone();
        let unreadable = members.remove(UNREADABLE_CLAIM).map(serde_json::from_value);
        Some(Self { members, unreadable: unreadable.transpose().ok()?.unwrap_or_default() })
    }
}

impl fmt::Debug for GlobalClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GlobalClaims(redacted)")
    }
}

impl fmt::Debug for RegionalClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegionalClaims(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(pointer: &str, json: &str) -> Option<String> {
        let object: Map<String, Value> = serde_json::from_str(json).unwrap();
        Pointer::new(pointer).unwrap().select(&object).map(Value::to_string)
    }

    #[test]
    fn pointer_selects_members_and_decodes_escapes() {
        assert_eq!(selected("/a/b", r#"{"a":{"b":1}}"#), Some("1".to_owned()));
        assert_eq!(
            selected("/https:~1~1x.example~1c", r#"{"https://x.example/c":2}"#),
            Some("2".to_owned())
        );
        assert_eq!(selected("/a~0b", r#"{"a~b":3}"#), Some("3".to_owned()));
        assert_eq!(selected("/a/c", r#"{"a":{"b":1}}"#), None);
    }

    #[test]
    fn does_not_index_into_arrays() {
        assert_eq!(selected("/a/0", r#"{"a":["x"]}"#), None);
    }

    #[test]
    fn refuses_invalid_pointers() {
        for text in ["", "a", "/", "/a/", "//a", "/a~2", "/a~"] {
            assert!(Pointer::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn debug_output_shows_no_claim() {
        let members: Map<String, Value> =
            serde_json::from_str(r#"{"email":"a@b.example"}"#).unwrap();
        assert!(!format!("{:?}", GlobalClaims::new(members.clone())).contains("example"));
        assert!(!format!("{:?}", RegionalClaims::new(members)).contains("example"));
    }
}
