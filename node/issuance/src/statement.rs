//! Signed statements for auditors. The ledger says which region the key in a statement belongs to.

use exequatur_core::time::UnixTime;
use exequatur_keystore::Signer;
use serde::Serialize;
use serde_json::Value;

/// The statement that a file existed at a time, and that its digest is in the region's audit log.
#[derive(Clone, Debug, Serialize)]
pub struct Evidence {
    /// The region's issuer.
    pub iss: String,
    /// The time, by the region's clock.
    pub iat: UnixTime,
    /// SHA-256 of the file, in hexadecimal digits.
    pub sha256: String,
    /// The log with the record, with its size and root at that time.
    pub log: String,
    /// The number of records in the log.
    pub records: u64,
    /// The root of their hash tree, in hexadecimal digits.
    pub root: String,
    /// The other region that has sent the digest. The region that signs has not seen the file.
    pub requested_by: String,
}

/// A statement with the public key that verifies it.
#[derive(Debug, Serialize)]
pub struct Statement<'a, T> {
    #[serde(flatten)]
    content: &'a T,
    key: Value,
}

impl<'a, T: Serialize> Statement<'a, T> {
    /// Creates a statement that `signer` will sign.
    #[must_use]
    pub fn new(content: &'a T, signer: &dyn Signer) -> Self {
        Self { content, key: signer.public_key().to_jwk(signer.algorithm()) }
    }
}
