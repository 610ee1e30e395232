//! Status references: the list and index that contain a token's status (Token Status List draft,
//! section 6).
//!
//! References need no consensus: list ids are 64 random bits and indexes are drawn at random, so
//! there is no counter that could roll back and allocate a reference twice.

use std::fmt;

use exequatur_core::{fixed::FixedBytes, replicable::Replicable};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::uri;

/// The number of indexes in a list.
pub const LIST_SIZE: u32 = 1 << 20;

/// The id of a status list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema)]
#[schemars(with = "FixedBytes<8>")]
pub struct ListId(u64);

/// The location of a token's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StatusReference {
    /// The list.
    pub list: ListId,
    /// The index in the list, below [`LIST_SIZE`].
    pub index: u32,
}

/// The `status` claim of a token.
#[derive(Clone, Debug, Serialize)]
pub struct StatusClaim {
    status_list: ListEntry,
}

#[derive(Clone, Debug, Serialize)]
struct ListEntry {
    idx: u32,
    uri: String,
}

impl Replicable for ListId {}

impl ListId {
    /// Creates a list id from 64 random bits.
    #[must_use]
    pub const fn new(bits: u64) -> Self {
        Self(bits)
    }

    /// Returns the bits.
    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// Reads 16 lower-case hexadecimal digits.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        FixedBytes::from_hex(text).map(|bytes| Self(u64::from_be_bytes(bytes.0)))
    }
}

impl fmt::Display for ListId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Serialize for ListId {
    /// Writes eight bytes, because a variable-length encoding would not shorten random numbers.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        FixedBytes(self.0.to_be_bytes()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ListId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        FixedBytes::<8>::deserialize(deserializer).map(|bytes| Self(u64::from_be_bytes(bytes.0)))
    }
}

impl StatusReference {
    /// Returns the `status` claim of a token issued by `issuer`.
    #[must_use]
    pub fn claim(self, issuer: &str) -> StatusClaim {
        StatusClaim { status_list: ListEntry { idx: self.index, uri: uri(issuer, self.list) } }
    }

    /// Returns [`Self::claim`] as a JSON value.
    #[must_use]
    pub fn to_claim(self, issuer: &str) -> Value {
        json!(self.claim(issuer))
    }

    /// Reads the `status` claim of a token issued by `issuer`.
    #[must_use]
    pub fn from_claim(claim: &Value, issuer: &str) -> Option<Self> {
        let status_list = claim.get("status_list")?;
        // The list must be the issuer's own. Otherwise the index would be looked up in a list that
        // has nothing to do with the token.
        let uri = status_list.get("uri")?.as_str()?;
        Self::read(uri.strip_prefix(issuer)?.strip_prefix("/statuslists/")?, status_list)
    }

    /// Returns the reference as a stand-in writes it, such as `{"idx":7,"list":"00000000000000ab"}`.
    /// It names no URL, because only regions look it up, in the ledger.
    #[must_use]
    pub fn to_private_claim(self) -> Value {
        json!({ "idx": self.index, "list": self.list.to_string() })
    }

    /// Reads the result of [`Self::to_private_claim`].
    #[must_use]
    pub fn from_private_claim(claim: &Value) -> Option<Self> {
        Self::read(claim.get("list")?.as_str()?, claim)
    }

    fn read(list: &str, entry: &Value) -> Option<Self> {
        let index = u32::try_from(entry.get("idx")?.as_u64()?).ok()?;
        let list = ListId::from_hex(list)?;
        (index < LIST_SIZE).then_some(Self { list, index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_belongs_to_exactly_one_issuer() {
        let reference = StatusReference { list: ListId::new(0xab), index: 7 };
        let claim = reference.to_claim("https://eu.example/own");
        for issuer in
            ["https://eu.example", "https://eu.example/own/for/us-east", "https://eu.example/owner"]
        {
            assert_eq!(StatusReference::from_claim(&claim, issuer), None, "{issuer}");
        }
    }

    #[test]
    fn private_reference_round_trips() {
        let reference = StatusReference { list: ListId::new(0xab), index: 7 };
        let claim = reference.to_private_claim();
        assert_eq!(claim.to_string(), r#"{"idx":7,"list":"00000000000000ab"}"#);
        assert_eq!(StatusReference::from_private_claim(&claim), Some(reference));
        let beyond = StatusReference { index: LIST_SIZE, ..reference }.to_private_claim();
        assert_eq!(StatusReference::from_private_claim(&beyond), None);
    }

    #[test]
    fn status_reference_round_trips() {
        let reference = StatusReference { list: ListId::new(0xab), index: 7 };
        let claim = reference.to_claim("https://eu.example");
        assert_eq!(
            claim.to_string(),
            r#"{"status_list":{"idx":7,"uri":"https://eu.example/statuslists/00000000000000ab"}}"#
        );
        assert_eq!(StatusReference::from_claim(&claim, "https://eu.example"), Some(reference));
    }

    #[test]
    fn foreign_or_out_of_range_reference_is_rejected() {
        let claim =
            StatusReference { list: ListId::new(1), index: 0 }.to_claim("https://us.example");
        assert_eq!(StatusReference::from_claim(&claim, "https://eu.example"), None);
        let beyond = StatusReference { list: ListId::new(1), index: LIST_SIZE }
            .to_claim("https://eu.example");
        assert_eq!(StatusReference::from_claim(&beyond, "https://eu.example"), None);
    }
}
