//! The value for which the logout token or security event of a provider was refused.

use std::fmt;

use exequatur_core::remote_text::sanitise;
use exequatur_policy::claims::elements;
use serde_json::Value;

use crate::cause::format_names;

/// A value that a provider has signed, and the accepted ones. An operator never sees such a token, and
/// needs the value to repair a setting. It is only made of members that name no user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    found: String,
    expected: String,
}

impl Mismatch {
    pub(crate) fn new(
        found: Option<&Value>,
        expected: impl IntoIterator<Item = impl fmt::Display>,
    ) -> Self {
        let found = found.into_iter().flat_map(elements).filter_map(Value::as_str).map(sanitise);
        Self { found: format_names(found), expected: format_names(expected) }
    }

    /// Returns a fault with the value found, for the sender, who does not learn the accepted ones.
    pub(crate) fn for_sender(mismatch: Option<&Self>, fault: impl fmt::Display) -> String {
        mismatch.map_or_else(
            || fault.to_string(),
            |Self { found, .. }| format!("{fault} (found {found})"),
        )
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "found {}, expected {}", self.found, self.expected)
    }
}
