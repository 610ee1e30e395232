//! The files of a revision, and the digests by which revisions and agreements name what they contain.

use std::{collections::BTreeMap, fmt};

use exequatur_core::fixed::FixedBytes;
use exequatur_verify::jose::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A SHA-256 digest. Its text form is 64 hexadecimal digits.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(into = "String", try_from = "String")]
#[schemars(extend("pattern" = "^[0-9a-f]{64}$", "maxLength" = 64))]
pub struct Fingerprint(pub [u8; 32]);

/// The files of a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionContent {
    /// The text of the region file. Its machine settings have no effect.
    pub region: String,
    /// The texts of the public files that it names, by their paths as written: clients' keys, hashes
    /// and certificates, conditions, the authorities of providers, and copies for standing in. The teams'
    /// files are among them. The path of their folder ends with `/`, and has their names, one a line.
    pub files: BTreeMap<String, String>,
}

impl Fingerprint {
    /// Computes the digest of the JSON form of a value whose maps have texts as keys.
    #[must_use]
    pub fn of_json(value: &impl Serialize) -> Self {
        Self::new(&serde_json::to_vec(value).unwrap_or_default())
    }

    /// Computes the digest of some bytes.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(sha256(bytes))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        FixedBytes(self.0).fmt(f)
    }
}

impl From<Fingerprint> for String {
    fn from(fingerprint: Fingerprint) -> Self {
        fingerprint.to_string()
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = FixedBytes::from_hex(&text).ok_or("expected 64 hexadecimal digits")?;
        Ok(Self(bytes.0))
    }
}
