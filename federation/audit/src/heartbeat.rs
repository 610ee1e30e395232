//! The record by which a log proves that nothing happened, and that its region had no other logs.
//!
//! A checkpoint that stays the same may belong to an idle node, or to one that serves while it is cut
//! off. Only a later record of the log itself tells the two apart. So each node writes a heartbeat
//! every few minutes.

use exequatur_core::time::{Ttl, UnixTime};
use serde::{Deserialize, Serialize};

use crate::EventKind;

/// The time by which a record can be older than one before it in its log. A record has the time at
/// which its request began, and requests overtake each other. A request ends after 16 seconds, so
/// no client gets a token whose record has taken longer.
pub const ORDER_MARGIN: Ttl = Ttl::from_seconds(20);

/// The longest time between two heartbeats, and the default. Other nodes archive and prune a log that has
/// had no record for five minutes, because they take its node for dead.
pub const HEARTBEAT_INTERVAL_MAX: Ttl = Ttl::from_seconds(240);

/// The content of the event `heartbeat`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// `logs` has every log of the region that began before this time. It is earlier than the record if
    /// the node has not heard from the ledger since.
    pub known_at: UnixTime,
    /// The logs that the region has ever had, by number.
    pub logs: Vec<RegionLog>,
    /// The guarantees of the configuration that the node serves. [`Self::read`] leaves them out, so that
    /// they cannot decide whether a period is complete.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub guarantees: Vec<String>,
}

/// A log that a [`Heartbeat`] names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionLog {
    /// The number of the log, in 16 hexadecimal digits.
    pub log: String,
    /// Its end, if no node can write it any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<LogEnd>,
}

/// The end of a log whose node was removed, or that another log continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The number of its records that a checkpoint can cover.
    pub records: u64,
    /// No record of the log has a later time, including those that are lost.
    pub until: UnixTime,
    /// The time from which records may be lost. It is absent if the log had no others than `records`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_from: Option<UnixTime>,
}

impl Heartbeat {
    /// Reads a record. Returns `None` if it is of another event, or has a missing or ill-typed member.
    #[must_use]
    pub fn read(json: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Heading<'a> {
            event: &'a str,
        }
        let Heading { event } = serde_json::from_slice(json).ok()?;
        // `EventKind::may_be` only finds the name somewhere in the record, such as in an operator's
        // reason.
        (event == EventKind::Heartbeat.as_str()).then(|| serde_json::from_slice(json).ok())?
    }
}
