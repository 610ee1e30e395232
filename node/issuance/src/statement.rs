//! Signed statements for auditors. The ledger says which region the key in a statement belongs to.

use exequatur_audit::Incident;
use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_keystore::Signer;
use exequatur_store::{Deletions, Head, LogId, LogReader, LogRecord, VerifyError, verify_each};
use exequatur_verify::jose::KeyId;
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

/// The statement of what a log says about the tokens of one key.
#[derive(Clone, Debug, Serialize)]
pub struct IncidentReport {
    /// The region's issuer.
    pub iss: String,
    /// The time at which the reading of the log began.
    pub iat: UnixTime,
    /// The number of the log.
    pub log: String,
    /// The number of records that were read.
    pub records: u64,
    /// The root of their hash tree, in hexadecimal digits.
    pub root: String,
    /// The number of records that were deleted after their period. Their tokens are not counted.
    pub deleted_records: u64,
    /// The tokens.
    #[serde(flatten)]
    pub incident: Incident,
}

impl IncidentReport {
    /// Verifies a whole log, and counts the tokens of a key. With `until`, the log must begin with that
    /// tree, and only its records count: the result can then be compared with an earlier report.
    ///
    /// # Errors
    /// The log cannot be read, or was changed.
    pub async fn read(
        logs: &dyn LogReader,
        log: LogId,
        kid: KeyId,
        until: Option<Head>,
        iss: String,
        iat: UnixTime,
    ) -> Result<Self, VerifyError> {
        let end = until.map_or(u64::MAX, |head| head.size);
        let mut incident = Incident::new(kid);
        let mut deletions = Deletions::new(log);
        let note = |record: &LogRecord| {
            if record.seq < end {
                // The node writes only JSON, so a log with other records does not match its tree.
                incident.note(&serde_json::from_slice(&record.sealed.record).unwrap_or_default());
            }
            deletions.note(record, u64::MAX);
        };
        let verified = verify_each(logs, log, until.as_ref(), note).await?;
        let deleted_records = deletions.check(logs, &verified.deleted, None).await?;
        let head = until.unwrap_or(verified.head);
        let root = FixedBytes(head.root).to_string();
        let log = log.to_string();
        Ok(Self { iss, iat, log, records: head.size, root, deleted_records, incident })
    }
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
