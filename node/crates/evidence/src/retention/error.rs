//! The errors of deletions and legal holds, and the limits that they name.

use exequatur_issuance::audit::RecordError;
use exequatur_store::{LogId, StoreError};

use crate::archives::UnreadArchive;

/// The maximum number of holds. Each record is compared with each of them.
pub(super) const HOLDS_MAX: usize = 256;
/// The maximum length of a name in bytes.
pub(super) const NAME_BYTES_MAX: usize = 64;
/// The maximum length of a client's id in characters.
pub(super) const TEXT_CHARS_MAX: usize = 200;

/// The reason why records were not found, erased or deleted.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RetentionError {
    #[error(transparent)]
    Archive(#[from] UnreadArchive),
    #[error("the clock of this node differs from those of other regions: see `exequatur status`")]
    Clock,
    #[error(transparent)]
    Hold(#[from] LegalHoldError),
    #[error("log {0} does not match its tree: run `exequatur audit verify --log {0}`")]
    Mismatch(LogId),
    #[error("no final checkpoint covers the record of the deletion: see `exequatur status`")]
    NotFinal,
    #[error("the audit log cannot record the action")]
    Record(#[from] RecordError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The reason why a legal hold was not added or ended.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LegalHoldError {
    #[error("the hold `{0}` exists: add one with another name, and then end this one")]
    Exists(String),
    #[error("the name of a hold has 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`")]
    Name,
    #[error("the hold ends before it begins: swap its ends")]
    Period,
    #[error("the id of a client is one line of 1 to {TEXT_CHARS_MAX} characters")]
    Text,
    #[error("the region has {HOLDS_MAX} holds: replace some of them by a wider one")]
    TooMany,
    #[error("the region has no hold `{0}`: `exequatur audit hold list` shows them")]
    Unknown(String),
}
