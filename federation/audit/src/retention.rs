//! Decides when a record is deleted, and when its personal part is erased.
//!
//! A hold wins over every period, and the minimum period over a person's request.

use std::{collections::BTreeMap, ops::Range};

use exequatur_core::time::{Ttl, UnixTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::EventKind;

/// The records that have the same period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordClass {
    /// Tokens, refusals, authentications, logouts, and revocations by clients.
    Request,
    /// Changes of keys and rules, drills, and what operators do.
    Change,
    /// The records that explain why others are missing. They are never deleted.
    Permanent,
}

/// The members of a record that decide how long it stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordFacts {
    /// The time of the event.
    pub at: UnixTime,
    /// The class of the event.
    pub class: RecordClass,
    /// The client that the record names.
    pub client: Option<String>,
}

/// Records that are neither deleted nor erased, as for a lawsuit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LegalHold")]
pub struct Hold {
    /// The first second.
    pub from: UnixTime,
    /// The last second. Without it, future records are held too.
    pub to: Option<UnixTime>,
    /// The client whose records are held. Without it, all records are.
    pub client: Option<String>,
}

/// The holds of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// A number that grows with each change, from 0.
    pub revision: u64,
    /// The holds.
    pub by_name: BTreeMap<String, Hold>,
}

/// The rules of a region at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// A time that has certainly passed.
    pub now: UnixTime,
    /// The period of personal parts.
    pub personal: Ttl,
    /// The period of [requests](RecordClass::Request).
    pub requests: Ttl,
    /// The period of [changes](RecordClass::Change).
    pub changes: Ttl,
    /// The period in which no request of a person erases anything.
    pub minimum: Option<Ttl>,
    /// The holds.
    pub holds: Holds,
}

/// The reason why a personal part is not erased on request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Retained {
    /// A hold covers the record. Other regions do not learn its name.
    Hold(Option<String>),
    /// The minimum period lasts until this time.
    Minimum(UnixTime),
    /// The record is the only trace of a visit to a region that may still have data of the person.
    Crossing,
}

/// The content of the event `records_pruned`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruning {
    /// The number of the log, in hexadecimal digits.
    pub of_log: String,
    /// The numbers of the records. `end` is the first number after a range.
    pub records: Vec<Range<u64>>,
    /// The requests among them are from before this time.
    pub requests_before: UnixTime,
    /// The changes among them are from before this time.
    pub changes_before: UnixTime,
}

impl EventKind {
    /// Returns the class of the records of this event.
    #[must_use]
    pub const fn class(self) -> RecordClass {
        match self {
            Self::TokenAuthorized
            | Self::SigningFailed
            | Self::TokenWithheld
            | Self::Refused
            | Self::ClientAuthenticated
            | Self::ClientAuthenticatedCounted
            | Self::RefusedCounted
            | Self::TokenRevoked
            | Self::LoginEnded
            | Self::ProviderRevoked
            | Self::Heartbeat => RecordClass::Request,
            Self::OperatorRevoked
            | Self::OperatorActing
            | Self::OperatorActed
            | Self::OperatorRefused
            | Self::DrillEnded
            | Self::RevisionApplied
            | Self::RulesWithdrawn
            | Self::NodeStarted
            | Self::KeyMade
            | Self::KeyDestroyed => RecordClass::Change,
            Self::LogContinued | Self::RecordsLost | Self::RecordsPruned => RecordClass::Permanent,
        }
    }
}

impl RecordFacts {
    /// Reads the public part of a record. One that this release does not understand is permanent, and
    /// counts as from `recorded_at` if it has no time.
    #[must_use]
    pub fn read(json: &[u8], recorded_at: UnixTime) -> Self {
        #[derive(Deserialize)]
        struct Members<'a> {
            at: UnixTime,
            event: &'a str,
            client: Option<String>,
        }
        match serde_json::from_slice(json) {
            Ok(Members { at, event, client }) => {
                let class = EventKind::find(event).map_or(RecordClass::Permanent, EventKind::class);
                Self { at, class, client }
            }
            Err(_) => Self { at: recorded_at, class: RecordClass::Permanent, client: None },
        }
    }
}

impl Holds {
    /// Returns the name of a hold that covers a record.
    #[must_use]
    pub fn covering(&self, record: &RecordFacts) -> Option<&str> {
        let covers = |Hold { from, to, client }: &Hold| {
            record.at >= *from
                && to.is_none_or(|to| record.at <= to)
                && (client.is_none() || *client == record.client)
        };
        self.by_name.iter().find(|(_, hold)| covers(hold)).map(|(name, _)| name.as_str())
    }
}

impl Retention {
    /// Returns whether a record is due for deletion.
    #[must_use]
    pub fn deletes(&self, record: &RecordFacts) -> bool {
        match record.class {
            RecordClass::Request => self.has_ended(self.requests, record),
            RecordClass::Change => self.has_ended(self.changes, record),
            RecordClass::Permanent => false,
        }
    }

    /// Returns whether the personal part of a record is due for erasure.
    #[must_use]
    pub fn erases(&self, record: &RecordFacts) -> bool {
        self.has_ended(self.personal, record)
    }

    /// Returns why a person's request does not erase the personal part of a record.
    #[must_use]
    pub fn retains(&self, record: &RecordFacts) -> Option<Retained> {
        let hold = self.holds.covering(record).map(|name| Retained::Hold(Some(name.to_owned())));
        let until = self.minimum.map(|minimum| record.at.plus(minimum));
        hold.or_else(|| until.filter(|until| *until >= self.now).map(Retained::Minimum))
    }

    fn has_ended(&self, period: Ttl, record: &RecordFacts) -> bool {
        record.at < self.now.minus(period) && self.holds.covering(record).is_none()
    }
}

impl Pruning {
    /// Returns the later one of the two times. Every named record is from before it, whatever its class.
    #[must_use]
    pub fn cutoff(&self) -> UnixTime {
        self.requests_before.max(self.changes_before)
    }

    /// Reads a record. Returns `None` if it is of another event.
    #[must_use]
    pub fn read(json: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Heading<'a> {
            event: &'a str,
        }
        let Heading { event } = serde_json::from_slice(json).ok()?;
        let is_pruning = event == EventKind::RecordsPruned.as_str();
        let pruning: Self = is_pruning.then(|| serde_json::from_slice(json).ok())??;
        pruning.records.iter().all(|records| !records.is_empty()).then_some(pruning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    fn record(seconds: u64, event: &str, client: &str) -> RecordFacts {
        let json = format!(r#"{{"at":{seconds},"event":"{event}","client":"{client}"}}"#);
        RecordFacts::read(json.as_bytes(), at(0))
    }

    fn rules() -> Retention {
        let [personal, requests, changes, minimum] = [100, 200, 500, 50].map(Ttl::from_seconds);
        let hold = Hold { from: at(10), to: Some(at(20)), client: Some("held".to_owned()) };
        let holds = Holds { revision: 1, by_name: [("case".to_owned(), hold)].into() };
        Retention { now: at(1_000), personal, requests, changes, minimum: Some(minimum), holds }
    }

    #[test]
    fn each_class_has_its_period_and_a_hold_wins() {
        for (seconds, event, client, is_erased, is_deleted) in [
            (900, "refused", "a", false, false),
            (899, "refused", "a", true, false),
            (800, "refused", "a", true, false),
            (799, "refused", "a", true, true),
            (500, "key_made", "a", true, false),
            (499, "key_made", "a", true, true),
            (0, "records_pruned", "a", true, false),
            (0, "of_a_later_release", "a", true, false),
            (9, "refused", "held", true, true),
            (10, "refused", "held", false, false),
            (20, "refused", "held", false, false),
            (21, "refused", "held", true, true),
            (15, "refused", "a", true, true),
        ] {
            let record = record(seconds, event, client);
            let decided = (rules().erases(&record), rules().deletes(&record));
            assert_eq!(decided, (is_erased, is_deleted), "{record:?}");
        }
    }

    #[test]
    fn holds_and_the_minimum_period_win_over_a_request() {
        let retains = |seconds, client| rules().retains(&record(seconds, "refused", client));
        assert_eq!(retains(15, "held"), Some(Retained::Hold(Some("case".to_owned()))));
        assert_eq!(retains(950, "a"), Some(Retained::Minimum(at(1_000))));
        assert_eq!(retains(949, "a"), None);
        let without = Retention { minimum: None, ..rules() };
        assert_eq!(without.retains(&record(2_000, "refused", "a")), None);
    }
}
