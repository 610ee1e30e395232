//! Decides when a record is deleted, and when its personal part is erased.
//!
//! A legal hold wins over every period, and the minimum period over a person's request.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use exequatur_core::time::{Ttl, UnixTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::Value;

use crate::{EventKind, SealedRecord};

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
    /// The region of the user that it is about.
    pub user: UserOrigin,
}

/// The region of the user that a record is about, as far as its public part shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserOrigin {
    /// The region of the log, or the record is about no user.
    Here,
    /// The region with this name, for which the log's region stands in, or from which the user has come.
    Region(String),
    /// Any other region. The record of a service's call for a visitor does not say which one.
    Abroad,
}

impl UserOrigin {
    /// Returns whether the user may belong to another region with this name.
    #[must_use]
    pub fn may_be(&self, home: &str) -> bool {
        match self {
            Self::Here => false,
            Self::Region(name) => name == home,
            Self::Abroad => true,
        }
    }

    /// Returns whether the user may belong to one of these other regions.
    #[must_use]
    pub fn may_be_among(&self, homes: &BTreeSet<String>) -> bool {
        homes.iter().any(|home| self.may_be(home))
    }
}

/// Records that are neither deleted nor erased, as for a lawsuit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LegalHold {
    /// The first second.
    pub from: UnixTime,
    /// The last second. Without it, future records are held too.
    pub to: Option<UnixTime>,
    /// The client whose records are held. Without it, all records are.
    pub client: Option<String>,
}

/// The holds of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LegalHolds {
    /// A number that grows with each change, from 0.
    pub revision: u64,
    /// The holds.
    pub by_name: BTreeMap<String, LegalHold>,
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
    /// What other regions have approved as `minimum` for their users, by the name of the region.
    pub guest_minimums: BTreeMap<String, Option<Ttl>>,
    /// The region to whose users the periods are limited. Without it, they apply to all records.
    pub only_of: Option<String>,
    /// The holds.
    pub holds: LegalHolds,
}

/// The reason why a personal part is not erased on request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Retained {
    /// A legal hold covers the record. Other regions do not learn its name.
    Hold(Option<String>),
    /// The minimum period lasts until this time.
    Minimum(UnixTime),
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
            | Self::TokenForged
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
            | Self::DocumentApplied
            | Self::RulesWithdrawn
            | Self::NodeStarted
            | Self::KeyMade
            | Self::KeyDestroyed => RecordClass::Change,
            Self::LogContinued | Self::RecordsLost | Self::RecordsPruned => RecordClass::Permanent,
        }
    }
}

impl RecordFacts {
    /// Does the same as [`Self::read`] for a record that may never have had a personal part. The public part
    /// alone does not tell a call for a visitor from a call with a client's own token.
    #[must_use]
    pub fn from_sealed(sealed: &SealedRecord, recorded_at: UnixTime) -> Self {
        let mut facts = Self::read(&sealed.record, recorded_at);
        if facts.user == UserOrigin::Abroad && sealed.personal_digest == [0; 32] {
            facts.user = UserOrigin::Here;
        }
        facts
    }

    /// Reads the public part of a record. One that this release does not understand is permanent, and
    /// counts as from `recorded_at` if it has no time.
    #[must_use]
    pub fn read(json: &[u8], recorded_at: UnixTime) -> Self {
        #[derive(Deserialize)]
        struct Members<'a> {
            at: UnixTime,
            event: &'a str,
            client: Option<String>,
            // Other events may use these names for other types.
            home: Option<Value>,
            border: Option<Value>,
            service: Option<IgnoredAny>,
            provider: Option<IgnoredAny>,
            parent_token_id: Option<IgnoredAny>,
        }
        match serde_json::from_slice(json) {
            Ok(Members { at, event, client, home, border, service, provider, parent_token_id }) => {
                let named = border.as_ref().and_then(|border| border.get("from")).or(home.as_ref());
                // The chain of each user of this region begins with a token of one of its providers.
                let is_call_for_visitor = event == EventKind::TokenAuthorized.as_str()
                    && parent_token_id.is_some()
                    && provider.is_none()
                    && service.is_none();
                let user = match named.and_then(Value::as_str) {
                    Some(region) => UserOrigin::Region(region.to_owned()),
                    None if is_call_for_visitor => UserOrigin::Abroad,
                    None => UserOrigin::Here,
                };
                let class = EventKind::find(event).map_or(RecordClass::Permanent, EventKind::class);
                Self { at, class, client, user }
            }
            Err(_) => Self {
                at: recorded_at,
                class: RecordClass::Permanent,
                client: None,
                user: UserOrigin::Here,
            },
        }
    }
}

impl LegalHolds {
    /// Returns the name of a legal hold that covers a record.
    #[must_use]
    pub fn covering(&self, record: &RecordFacts) -> Option<&str> {
        let covers = |LegalHold { from, to, client }: &LegalHold| {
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
        let approved = self.guest_minimums.iter().filter(|(home, _)| record.user.may_be(home));
        // If the record does not show the user's home region, the shortest period of all possible
        // ones applies, because a longer one may lack that region's approval.
        let minimum = approved.map(|(_, minimum)| *minimum).fold(self.minimum, Ord::min);
        let until = minimum.map(|minimum| record.at.plus(minimum));
        hold.or_else(|| until.filter(|until| *until >= self.now).map(Retained::Minimum))
    }

    /// Returns whether the periods apply to a record.
    #[must_use]
    pub fn is_for(&self, record: &RecordFacts) -> bool {
        self.only_of.as_ref().is_none_or(|home| record.user.may_be(home))
    }

    fn has_ended(&self, period: Ttl, record: &RecordFacts) -> bool {
        self.is_for(record)
            && record.at < self.now.minus(period)
            && self.holds.covering(record).is_none()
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
        let hold = LegalHold { from: at(10), to: Some(at(20)), client: Some("held".to_owned()) };
        let holds = LegalHolds { revision: 1, by_name: [("case".to_owned(), hold)].into() };
        Retention {
            now: at(1_000),
            personal,
            requests,
            changes,
            minimum: Some(minimum),
            holds,
            ..Retention::default()
        }
    }

    #[test]
    fn a_call_without_a_person_is_no_visitors() {
        let json = br#"{"at":1,"event":"token_authorized","parent_token_id":"1"}"#;
        for (digest, expected) in [(0, UserOrigin::Here), (1, UserOrigin::Abroad)] {
            let sealed = SealedRecord {
                record: json.to_vec(),
                personal: None,
                salt: Default::default(),
                personal_digest: [digest; 32],
                leaf: [0; 32],
            };
            assert_eq!(RecordFacts::from_sealed(&sealed, at(0)).user, expected);
        }
    }

    #[test]
    fn users_of_another_region_have_only_the_minimum_that_it_has_approved() {
        let token = |members: &str| {
            let json = format!(r#"{{"at":990,"event":"token_authorized",{members}}}"#);
            RecordFacts::read(json.as_bytes(), at(0))
        };
        let rules = Retention { guest_minimums: [("eu".to_owned(), None)].into(), ..rules() };
        for (members, is_retained) in [
            (r#""provider":"global""#, true),
            (r#""provider":"global","border":{"to":"eu"}"#, true),
            (r#""provider":"global","parent_token_id":"1""#, true),
            (r#""service":true,"parent_token_id":"1""#, true),
            (r#""provider":"global","home":"ap""#, true),
            (r#""provider":"global","home":"eu""#, false),
            (r#""border":{"from":"eu"}"#, false),
            (r#""parent_token_id":"1""#, false),
        ] {
            assert_eq!(rules.retains(&token(members)).is_some(), is_retained, "{members}");
        }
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
