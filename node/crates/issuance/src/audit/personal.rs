//! Decrypts the personal parts of records for an operator. The caller records the reading first.

use std::collections::BTreeSet;

use exequatur_audit::{LeafError, TILE_WIDTH};
use exequatur_exchange::seal::UnsealError;
use exequatur_store::{LogId, Store, StoreError, StoredRecord};
use serde_json::Value;

use super::PersonalKeys;

/// The reason why personal parts cannot be shown.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum PersonalReadError {
    #[error("record {seq} was changed")]
    Changed { seq: u64, source: LeafError },
    #[error("log {log} has no record {seq}")]
    NoRecord { log: LogId, seq: u64 },
    #[error("the personal data of record {seq} is not JSON")]
    NotJson { seq: u64 },
    #[error("the personal data of record {seq} cannot be read")]
    Sealed { seq: u64, source: UnsealError },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Returns the personal parts of these records of a log, in their order. A part is null if it was erased,
/// or if the event has none.
///
/// # Errors
/// A record does not exist, was changed, or is encrypted with a version of the secret that `keys` lacks.
pub async fn read_personal_parts(
    store: &dyn Store,
    keys: &PersonalKeys,
    log: LogId,
    records: &BTreeSet<u64>,
) -> Result<Vec<Value>, PersonalReadError> {
    let mut parts = Vec::new();
    let mut page: Vec<StoredRecord> = Vec::new();
    for &seq in records {
        if page.last().is_none_or(|last| last.seq < seq) {
            // One statement reads the wanted records that are close to each other.
            let last = records.range(seq..=seq.saturating_add(TILE_WIDTH)).next_back();
            let limit = u32::try_from(last.map_or(0, |last| last - seq) + 1).unwrap_or(1);
            page = store.audit_page_of(log, seq, limit).await?;
        }
        let record = page.iter().find(|record| record.seq == seq);
        parts.push(open(keys, record.ok_or(PersonalReadError::NoRecord { log, seq })?)?);
    }
    Ok(parts)
}

fn open(keys: &PersonalKeys, record: &StoredRecord) -> Result<Value, PersonalReadError> {
    let seq = record.seq;
    // The leaf hash is checked first, so that a changed row is reported as such and not shown.
    record.sealed.verify().map_err(|source| PersonalReadError::Changed { seq, source })?;
    let Some(part) = &record.sealed.personal else { return Ok(Value::Null) };
    let opened = keys.open_stored(&record.sealed.salt, &part.bytes);
    let opened = opened.map_err(|source| PersonalReadError::Sealed { seq, source })?;
    // The error of the parser could quote the data.
    serde_json::from_slice(&opened).map_err(|_| PersonalReadError::NotJson { seq })
}
