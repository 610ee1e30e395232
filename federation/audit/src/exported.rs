//! Audit events for other systems, such as a SIEM.
//!
//! They are made of [`PublicRecord`]s, which have no personal part. The reason that an operator
//! gave is removed, because it is free text.

use exequatur_core::{region::RegionId, time::UnixTime};
use serde_json::{Map, Value};

use super::EventKind;

/// The name of the event by which a receiver notices that a stream has stopped.
const STREAM_ALIVE: &str = "stream_alive";
/// The member with the free text of an operator.
const REASON: &str = "reason";

/// The public part of a stored record, and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicRecord {
    /// The number of the log.
    pub log: u64,
    /// The number of the record in the log, from zero.
    pub seq: u64,
    /// The salted digest of the record, which distinguishes it from another one with the same
    /// number. Numbers occur again after the database was restored from a backup.
    pub leaf: [u8; 32],
    /// The record as JSON.
    pub json: Vec<u8>,
}

/// An audit event as other systems receive it.
#[derive(Clone, Debug, PartialEq)]
pub struct ExportedEvent {
    /// A unique id, by which a receiver recognises an event that it gets twice.
    pub(super) uid: String,
    /// The number of the log, in hexadecimal digits.
    pub(super) log: String,
    pub(super) region: String,
    pub(super) seq: Option<u64>,
    /// The members of the record.
    pub(super) members: Map<String, Value>,
}

impl ExportedEvent {
    /// Reads a record of this region.
    ///
    /// # Errors
    /// The record is not a JSON object: it was changed in the database.
    pub fn from_record(
        region: &RegionId,
        record: &PublicRecord,
    ) -> Result<Self, serde_json::Error> {
        let PublicRecord { log, seq, leaf: [a, b, c, d, ..], json } = record;
        let mut members: Map<String, Value> = serde_json::from_slice(json)?;
        members.retain(|name, value| name != REASON && !value.is_null());
        let log = format!("{log:016x}");
        let uid = format!("{log}:{seq}:{:08x}", u32::from_be_bytes([*a, *b, *c, *d]));
        Ok(Self { uid, log, region: region.as_str().to_owned(), seq: Some(*seq), members })
    }

    /// Returns the event that a stream sends at intervals. `next` is the number of the next record
    /// that it will send.
    #[must_use]
    pub fn stream_alive(region: &RegionId, log: u64, next: u64, at: UnixTime) -> Self {
        let members = [
            ("at", Value::from(at.seconds())),
            ("event", Value::from(STREAM_ALIVE)),
            ("next", Value::from(next)),
        ];
        let log = format!("{log:016x}");
        Self {
            uid: format!("{log}:alive:{}", at.seconds()),
            log,
            region: region.as_str().to_owned(),
            seq: None,
            members: members.map(|(name, value)| (name.to_owned(), value)).into_iter().collect(),
        }
    }

    /// Returns the kind of the event, or `None` if this release does not know it.
    #[must_use]
    pub fn kind(&self) -> Option<EventKind> {
        EventKind::find(self.text("event")?)
    }

    /// Returns the record as a line of JSON, with its unique id and its region.
    #[must_use]
    pub fn to_json(&self) -> String {
        let mut members = self.members.clone();
        members.insert("uid".to_owned(), self.uid.clone().into());
        members.insert("region".to_owned(), self.region.clone().into());
        Value::from(members).to_string()
    }

    pub(super) fn is_stream_alive(&self) -> bool {
        self.text("event") == Some(STREAM_ALIVE)
    }

    /// Returns whether something was revoked because a value for a single use was used twice.
    pub(super) fn is_reuse(&self) -> bool {
        self.members.get("reused") == Some(&Value::Bool(true))
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.members.get(name)?.as_str()
    }
}
