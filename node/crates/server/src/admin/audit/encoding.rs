//! The JSON forms of what a [`LogReader`](exequatur_store::LogReader) returns. None of them has a place for
//! a personal part.

use std::{borrow::Cow, ops::Range};

use exequatur_admin_api::AdminError;
use exequatur_audit::{Entry, Frontier, LogTile, SealedRecord, TileContent};
use exequatur_core::{
    fixed::{Digest, FixedBytes},
    time::UnixTime,
};
use exequatur_ledger::FinalHead;
use exequatur_store::{LogNumber, LogRecord, LogSummary, PersonalState, RecordId, StoreError};
use exequatur_verify::jose::{base64url, from_base64url};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// The size of the records after which a page ends early, so that it fits into a reply.
pub(super) const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes, written in base64url without padding.
pub struct Base64(pub(super) Vec<u8>);

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&base64url(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = from_base64url(&String::deserialize(deserializer)?);
        bytes.map(Self).ok_or_else(|| D::Error::custom("expected base64url"))
    }
}

impl JsonSchema for Base64 {
    fn schema_name() -> Cow<'static, str> {
        "Base64".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "description": "Bytes in base64url without padding." })
    }
}

/// The right edge of a log's hash tree.
pub struct Tree(pub Frontier);

impl Serialize for Tree {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Base64(self.0.to_bytes()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Base64(bytes) = Base64::deserialize(deserializer)?;
        Frontier::from_bytes(&bytes).map(Self).map_err(D::Error::custom)
    }
}

impl JsonSchema for Tree {
    fn schema_name() -> Cow<'static, str> {
        "Tree".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let description = "A hash tree in base64url: its size in 8 bytes, and then the roots of its \
                           complete subtrees from left to right.";
        json_schema!({ "type": "string", "description": description })
    }
}

/// What the database has at a place of a log. Missing records are a finding for the verifier, and not an
/// error of the request.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "{T}Answer")]
pub enum LogAnswer<T> {
    /// What was requested.
    Found(T),
    /// These records are missing, unreadable, or stored twice.
    Altered(Range<u64>),
    /// Only the hashes of these records remain.
    Deleted(Range<u64>),
}

impl<T> LogAnswer<T> {
    pub(super) fn new(read: Result<T, StoreError>) -> Result<Self, AdminError> {
        match read {
            Ok(found) => Ok(Self::Found(found)),
            Err(StoreError::Altered { records }) => Ok(Self::Altered(records)),
            Err(StoreError::Deleted { records }) => Ok(Self::Deleted(records)),
            Err(error) => Err(AdminError::local(error)),
        }
    }

    /// Returns what the database has returned to the node.
    ///
    /// # Errors
    /// Records are missing.
    pub fn into_result(self) -> Result<T, StoreError> {
        match self {
            Self::Found(found) => Ok(found),
            Self::Altered(records) => Err(StoreError::Altered { records }),
            Self::Deleted(records) => Err(StoreError::Deleted { records }),
        }
    }
}

/// An audit log.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct EncodedLog {
    log: LogNumber,
    /// The log that it continues.
    predecessor: Option<LogNumber>,
    tree: Tree,
    /// The record in which another node says that this log may lack records.
    loss: Option<EncodedPlace>,
}

/// The place of a record.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct EncodedPlace {
    log: LogNumber,
    seq: u64,
}

impl From<LogSummary> for EncodedLog {
    fn from(LogSummary { log, predecessor, edge, loss }: LogSummary) -> Self {
        Self {
            log: log.into(),
            predecessor: predecessor.map(Into::into),
            tree: Tree(edge),
            loss: loss.map(|RecordId { log, seq }| EncodedPlace { log: log.into(), seq }),
        }
    }
}

impl From<EncodedLog> for LogSummary {
    fn from(EncodedLog { log, predecessor, tree, loss }: EncodedLog) -> Self {
        Self {
            log: log.into(),
            predecessor: predecessor.map(Into::into),
            edge: tree.0,
            loss: loss.map(|EncodedPlace { log, seq }| RecordId { log: log.into(), seq }),
        }
    }
}

/// The public part of a record. Its leaf is the RFC 6962 leaf hash of `salt`, `personal_digest` and
/// `record`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct EncodedRecord {
    /// The exact bytes of the record's JSON.
    record: Base64,
    salt: Digest,
    personal_digest: Digest,
    leaf: Digest,
}

impl From<SealedRecord> for EncodedRecord {
    fn from(
        SealedRecord { record, salt, personal_digest, leaf, personal: _ }: SealedRecord,
    ) -> Self {
        Self {
            record: Base64(record),
            salt: FixedBytes(salt),
            personal_digest: FixedBytes(personal_digest),
            leaf: FixedBytes(leaf),
        }
    }
}

impl From<EncodedRecord> for SealedRecord {
    fn from(EncodedRecord { record, salt, personal_digest, leaf }: EncodedRecord) -> Self {
        Self {
            record: record.0,
            personal: None,
            salt: salt.0,
            personal_digest: personal_digest.0,
            leaf: leaf.0,
        }
    }
}

/// A record of a page.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PageEntry {
    recorded_at: UnixTime,
    sealed: EncodedRecord,
    /// The first bytes of the root after this record, if it is the last one of a row of the database.
    tip: Option<FixedBytes<8>>,
    personal_part: PersonalPartState,
}

/// What the node has found of a record's personal part.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PersonalPartState {
    /// It was erased, or the event has none.
    Absent,
    /// It matches `personal_digest`.
    Intact,
    /// It does not.
    Changed,
}

impl From<LogRecord> for PageEntry {
    fn from(LogRecord { recorded_at, sealed, tip, personal, seq: _ }: LogRecord) -> Self {
        Self {
            recorded_at,
            sealed: sealed.into(),
            tip: tip.map(|tip| FixedBytes(tip.to_be_bytes())),
            personal_part: match personal {
                PersonalState::Absent => PersonalPartState::Absent,
                PersonalState::Intact => PersonalPartState::Intact,
                PersonalState::Changed => PersonalPartState::Changed,
            },
        }
    }
}

impl PageEntry {
    /// Returns the record, whose number follows from its place in the page.
    #[must_use]
    pub fn into_record(self, seq: u64) -> LogRecord {
        LogRecord {
            seq,
            recorded_at: self.recorded_at,
            sealed: self.sealed.into(),
            tip: self.tip.map(|tip| i64::from_be_bytes(tip.0)),
            personal: match self.personal_part {
                PersonalPartState::Absent => PersonalState::Absent,
                PersonalPartState::Intact => PersonalState::Intact,
                PersonalPartState::Changed => PersonalState::Changed,
            },
        }
    }
}

/// Up to 256 records of a log, from a multiple of 256 on.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct EncodedTile {
    /// The tree before the first record.
    base: Tree,
    content: EncodedTileContent,
}

/// What remains of the records of a tile.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EncodedTileContent {
    /// Each record, or its leaf.
    Entries(Vec<EncodedEntry>),
    /// The root of a full tile whose records and leaves were all deleted.
    Root(Digest),
}

/// A record, or the leaf that remains of it.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EncodedEntry {
    /// A record.
    Record(EncodedRecord),
    /// The leaf of a record that was deleted.
    Deleted(Digest),
}

impl From<LogTile> for EncodedTile {
    fn from(LogTile { base, content }: LogTile) -> Self {
        let encode = |entry| match entry {
            Entry::Record(record) => EncodedEntry::Record(record.into()),
            Entry::Deleted(leaf) => EncodedEntry::Deleted(FixedBytes(leaf)),
        };
        let content = match content {
            TileContent::Entries(entries) => {
                EncodedTileContent::Entries(entries.into_iter().map(encode).collect())
            }
            TileContent::Root(root) => EncodedTileContent::Root(FixedBytes(root)),
        };
        Self { base: Tree(base), content }
    }
}

impl From<EncodedTile> for LogTile {
    fn from(EncodedTile { base, content }: EncodedTile) -> Self {
        let decode = |entry| match entry {
            EncodedEntry::Record(record) => Entry::Record(record.into()),
            EncodedEntry::Deleted(leaf) => Entry::Deleted(leaf.0),
        };
        let content = match content {
            EncodedTileContent::Entries(entries) => {
                TileContent::Entries(entries.into_iter().map(decode).collect())
            }
            EncodedTileContent::Root(root) => TileContent::Root(root.0),
        };
        Self { base: base.0, content }
    }
}

/// A final checkpoint of a log.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct EncodedCheckpoint {
    /// The number of records that it covers.
    records: u64,
    anchored_at: UnixTime,
    /// The signed note (C2SP `tlog-checkpoint`), with the cosignatures of the witnesses.
    note: String,
}

impl From<FinalHead> for EncodedCheckpoint {
    fn from(FinalHead { size, anchored_at, note }: FinalHead) -> Self {
        Self { records: size, anchored_at, note }
    }
}

impl From<EncodedCheckpoint> for FinalHead {
    fn from(EncodedCheckpoint { records, anchored_at, note }: EncodedCheckpoint) -> Self {
        Self { size: records, anchored_at, note }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};
    use serde::de::DeserializeOwned;

    use super::*;

    fn through_json<T: Serialize + DeserializeOwned>(value: &T) -> T {
        serde_json::from_slice(&serde_json::to_vec(value).unwrap()).unwrap()
    }

    #[test]
    fn a_tile_arrives_as_it_was_read_except_for_personal_parts() {
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        let with_person = seal(b"{}".to_vec(), Some(b"a person".to_vec()), &salts);
        let public = SealedRecord { personal: None, ..with_person.clone() };
        let mut base = Frontier::empty();
        base.push([3; 32]);
        let tile = |content| LogTile { base: base.clone(), content };
        let of =
            |record| TileContent::Entries(vec![Entry::Record(record), Entry::Deleted([4; 32])]);
        for (sent, expected) in [
            (of(with_person), of(public)),
            (TileContent::Root([5; 32]), TileContent::Root([5; 32])),
        ] {
            assert_eq!(LogTile::from(through_json(&EncodedTile::from(tile(sent)))), tile(expected));
        }
    }

    #[test]
    fn missing_records_arrive_as_the_error_of_the_database() {
        for error in
            [StoreError::Altered { records: 3..5 }, StoreError::Deleted { records: 0..256 }]
        {
            let answer = LogAnswer::<u8>::new(Err(error.clone())).unwrap();
            assert_eq!(through_json(&answer).into_result(), Err(error));
        }
        assert!(LogAnswer::<u8>::new(Err(StoreError::Full)).is_err());
    }
}
