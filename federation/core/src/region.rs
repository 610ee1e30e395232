//! Names of the units of a federation: the region (a deployment unit) and the jurisdiction (a legal
//! unit). Names are short and safe in a URL, a file name, a log line or a metric label.

use std::{fmt, num::NonZeroU16};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest name of a region or jurisdiction, in bytes. Every metric label and SAN URI contains such
/// a name.
pub const NAME_BYTES_MAX: usize = 32;

/// The name of one region, for example `eu-central`.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String")]
#[schemars(extend("pattern" = "^[a-z0-9]([a-z0-9-]*[a-z0-9])?$", "maxLength" = NAME_BYTES_MAX))]
pub struct RegionId(String);

/// The number of a region in the ledger. An invite assigns it, and no other region ever
/// gets it. Replicated data contains numbers instead of names.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct RegionNumber(NonZeroU16);

/// The name of a legal unit, for example `EU`. A jurisdiction can contain several regions.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String")]
#[schemars(extend("pattern" = "^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?$"))]
#[schemars(extend("maxLength" = NAME_BYTES_MAX))]
pub struct Jurisdiction(String);

/// The error for an invalid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is not a name: use 1 to {NAME_BYTES_MAX} characters of {alphabet}")]
pub struct NameError {
    name: String,
    alphabet: &'static str,
}

impl RegionId {
    /// Creates a region id from a name of lower-case letters, digits and inner hyphens.
    ///
    /// # Errors
    /// The name is empty, too long, or contains another character.
    pub fn new(name: &str) -> Result<Self, NameError> {
        let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        validate_name(name, inner, "a-z, 0-9 and inner hyphens").map(Self)
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for RegionId {
    type Error = NameError;

    fn try_from(name: String) -> Result<Self, NameError> {
        Self::new(&name)
    }
}

impl TryFrom<String> for Jurisdiction {
    type Error = NameError;

    fn try_from(name: String) -> Result<Self, NameError> {
        Self::new(&name)
    }
}

impl RegionNumber {
    /// The number of a region that has a ledger of its own.
    pub const FIRST: Self = Self(NonZeroU16::MIN);

    /// Creates a region number, or returns `None` for 0.
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        match NonZeroU16::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// Returns the number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0.get()
    }
}

impl fmt::Display for RegionNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Jurisdiction {
    /// Creates a jurisdiction from a name of letters, digits and inner hyphens. The case is kept.
    ///
    /// # Errors
    /// The name is empty, too long, or contains another character.
    pub fn new(name: &str) -> Result<Self, NameError> {
        let inner = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
        validate_name(name, inner, "A-Z, a-z, 0-9 and inner hyphens").map(Self)
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Jurisdiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn validate_name(
    name: &str,
    inner: impl Fn(u8) -> bool,
    alphabet: &'static str,
) -> Result<String, NameError> {
    let ends_well = !name.starts_with('-') && !name.ends_with('-');
    let sized = !name.is_empty() && name.len() <= NAME_BYTES_MAX;
    if sized && ends_well && name.bytes().all(inner) {
        return Ok(name.to_owned());
    }
    Err(NameError { name: name.chars().take(NAME_BYTES_MAX).collect(), alphabet })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_common_region_names() {
        for name in ["eu-central", "us-east", "ap-southeast-2", "x"] {
            assert_eq!(RegionId::new(name).unwrap().as_str(), name);
        }
    }

    #[test]
    fn refuses_names_unsafe_in_urls_or_paths() {
        for name in ["", "-eu", "eu-", "EU", "eu/central", "eu central", "..", &"a".repeat(33)] {
            assert!(RegionId::new(name).is_err(), "{name}");
        }
    }
}
