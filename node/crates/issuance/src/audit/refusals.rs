//! Counts refusals that have no record of their own: refusals of unauthenticated callers, and
//! refusals that a client causes by passing on tokens of such callers. So unauthenticated callers
//! cannot cause disk writes. Each interval adds one record for each kind.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_audit::{AuditRecord, Event};
use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use exequatur_policy::client::ClientId;

/// The interval at which the supervisor records the counts.
pub const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of records for the events of each kind and interval. Further events are
/// counted.
pub const RECORDS_MAX: u32 = 5;

/// The maximum number of kinds. Events of further kinds are counted together.
pub const KINDS_MAX: usize = 4_096;

/// The maximum number of applications with an allowance of their own, for each kind of event.
const APPLICATIONS_MAX: usize = 256;

/// The kind for events beyond [`KINDS_MAX`].
const OTHER: CounterKey = CounterKey::Stranger("other");

/// A kind of events that are counted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CounterKey {
    /// A client authenticated at an endpoint with a single-use assertion, and the request caused no
    /// other record.
    Authentication(ClientId, &'static str),
    /// An endpoint refused a client for a reason that concerns only a presented token.
    Refusal(ClientId, &'static str, &'static str),
    /// A request was refused before its client was known, or because it exceeded a client's rate.
    Stranger(&'static str),
}

/// The events since the counts were last taken.
#[derive(Debug, Default)]
pub struct CountedRefusals {
    tallies: Mutex<BTreeMap<CounterKey, Tally>>,
}

#[derive(Debug, Default)]
struct Tally {
    /// The number of events with their own record.
    recorded: Allowances,
    /// The number of other events. The times refer to these events.
    count: u64,
    from: UnixTime,
    to: UnixTime,
}

/// The use of a limit on one kind of event, by application. A gateway is one client, but the refusals of one
/// application behind it must not hide those of the others.
#[derive(Debug, Default)]
pub struct Allowances(BTreeMap<Option<u32>, u32>);

impl Allowances {
    /// Returns the number of events that an application has used. Events without an application share one
    /// number, also with the applications beyond the first 256.
    pub fn used_by(&mut self, application: Option<u32>) -> &mut u32 {
        let has_room = self.0.len() < APPLICATIONS_MAX || self.0.contains_key(&application);
        self.0.entry(application.filter(|_| has_room)).or_default()
    }
}

/// The number of events of one kind that have no record of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalCount {
    /// The kind of event.
    pub what: CounterKey,
    /// The number of events.
    pub count: u64,
    /// The time of the first event.
    pub from: UnixTime,
    /// The time of the last event.
    pub to: UnixTime,
}

impl CountedRefusals {
    /// Returns whether an event may have its own record, and reserves this record. Otherwise the
    /// caller must count the event. Each `application` behind a gateway has its own records.
    pub fn reserve_record(&self, what: &CounterKey, application: Option<u32>) -> bool {
        let mut tallies = lock(&self.tallies);
        if !tallies.contains_key(what) && tallies.len() >= KINDS_MAX {
            return false;
        }
        let recorded = tallies.entry(what.clone()).or_default().recorded.used_by(application);
        let is_left = *recorded < RECORDS_MAX;
        *recorded += u32::from(is_left);
        is_left
    }

    /// Counts an event.
    pub fn count(&self, what: CounterKey, now: UnixTime) {
        self.add(RefusalCount { what, count: 1, from: now, to: now });
    }

    /// Returns all kinds of events, in order.
    #[must_use]
    pub fn kinds(&self) -> Vec<CounterKey> {
        lock(&self.tallies).keys().cloned().collect()
    }

    /// Takes the count of one kind and resets it. Counts are taken one at a time, so that a caller
    /// that is stopped while it records one does not lose the others.
    #[must_use]
    pub fn take(&self, what: &CounterKey) -> Option<RefusalCount> {
        let Tally { count, from, to, .. } = lock(&self.tallies).remove(what)?;
        (count > 0).then(|| RefusalCount { what: what.clone(), count, from, to })
    }

    /// Adds a count again that could not be recorded.
    pub fn restore(&self, taken: RefusalCount) {
        self.add(taken);
    }

    fn add(&self, row: RefusalCount) {
        let mut tallies = lock(&self.tallies);
        // The number of kinds is limited, so that the memory of the counts is too.
        let known = tallies.contains_key(&row.what) || tallies.len() < KINDS_MAX;
        let tally = tallies.entry(if known { row.what } else { OTHER }).or_default();
        tally.from = if tally.count == 0 { row.from } else { tally.from.min(row.from) };
        tally.to = tally.to.max(row.to);
        tally.count = tally.count.saturating_add(row.count);
    }
}

impl RefusalCount {
    /// Returns the audit record of the count.
    #[must_use]
    pub fn to_record(&self) -> AuditRecord {
        let Self { count, from, .. } = *self;
        let refused = |client, endpoint, error_id| Event::RefusedCounted {
            client,
            endpoint,
            error_id,
            count,
            from,
        };
        let event = match self.what.clone() {
            CounterKey::Authentication(client, endpoint) => {
                Event::ClientAuthenticatedCounted { client: client.into(), endpoint, count, from }
            }
            CounterKey::Refusal(client, endpoint, reason) => {
                refused(Some(client.into()), Some(endpoint), reason)
            }
            CounterKey::Stranger(reason) => refused(None, None, reason),
        };
        AuditRecord::new(self.to, None, event)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const MALFORMED: CounterKey = CounterKey::Stranger("malformed");
    const UNKNOWN: CounterKey = CounterKey::Stranger("unknown_client");

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    fn refusal(endpoint: &'static str) -> CounterKey {
        CounterKey::Refusal(ClientId::new("gateway"), endpoint, "subject_token_malformed")
    }

    fn all(counted: &CountedRefusals) -> Vec<RefusalCount> {
        counted.kinds().iter().filter_map(|kind| counted.take(kind)).collect()
    }

    #[test]
    fn counts_by_reason_with_first_and_last_time() {
        let counted = CountedRefusals::default();
        counted.count(MALFORMED, at(5));
        counted.count(UNKNOWN, at(6));
        counted.count(MALFORMED, at(9));
        let malformed = RefusalCount { what: MALFORMED, count: 2, from: at(5), to: at(9) };
        let unknown = RefusalCount { what: UNKNOWN, count: 1, from: at(6), to: at(6) };
        assert_eq!(all(&counted), [malformed, unknown]);
        assert!(all(&counted).is_empty());
    }

    #[test]
    fn unrecorded_counts_carry_over() {
        let counted = CountedRefusals::default();
        counted.count(MALFORMED, at(5));
        let taken = counted.take(&MALFORMED).unwrap();
        counted.count(MALFORMED, at(12));
        counted.restore(taken);
        let both = RefusalCount { what: MALFORMED, count: 2, from: at(5), to: at(12) };
        assert_eq!(all(&counted), [both]);
    }

    #[test]
    fn taking_one_reason_leaves_the_others() {
        let counted = CountedRefusals::default();
        counted.count(MALFORMED, at(5));
        counted.count(UNKNOWN, at(6));
        assert_eq!(counted.take(&MALFORMED).map(|row| row.count), Some(1));
        assert_eq!(counted.take(&MALFORMED), None);
        assert_eq!(counted.kinds(), [UNKNOWN]);
    }

    /// Sends events of the same kind, one per second from `first`. Returns the number of events
    /// with their own record.
    fn send(counted: &CountedRefusals, events: u64, first: u64) -> usize {
        let token = refusal("token");
        let recorded = (first..first + events).filter(|second| {
            let is_recorded = counted.reserve_record(&token, None);
            if !is_recorded {
                counted.count(token.clone(), at(*second));
            }
            is_recorded
        });
        recorded.count()
    }

    #[test]
    fn each_interval_has_five_records_and_one_with_the_rest() {
        let counted = CountedRefusals::default();
        assert_eq!(send(&counted, 9, 100), 5);
        assert!(
            counted.reserve_record(&refusal("introspect"), None),
            "another endpoint is another kind"
        );
        let rest = RefusalCount { what: refusal("token"), count: 4, from: at(105), to: at(108) };
        assert_eq!(all(&counted), [rest]);
        assert_eq!(send(&counted, 5, 110), 5);
        assert_eq!(all(&counted), [], "nothing is left to count");
        assert_eq!(send(&counted, 6, 120), 5);
    }

    #[test]
    fn each_application_has_its_own_records_up_to_a_limit() {
        let counted = CountedRefusals::default();
        let events = (0..1_000).flat_map(|application| [Some(application); 9]);
        let recorded = events.filter(|by| counted.reserve_record(&refusal("verify"), *by));
        assert_eq!(recorded.count(), (APPLICATIONS_MAX + 1) * 5);
    }

    #[test]
    fn kinds_beyond_the_limit_share_one_row() {
        let counted = CountedRefusals::default();
        for n in 0..KINDS_MAX + 10 {
            let client = ClientId::new(&format!("client-{n}"));
            let kind = CounterKey::Authentication(client, "introspect");
            assert_eq!(counted.reserve_record(&kind, None), n < KINDS_MAX);
            counted.count(kind, at(1));
        }
        let rows = all(&counted);
        assert_eq!(rows.len(), KINDS_MAX + 1);
        assert_eq!(rows.iter().find(|row| row.what == OTHER).unwrap().count, 10);
    }

    #[test]
    fn a_record_names_client_endpoint_and_reason_and_no_person() {
        let record = |what| {
            let row = RefusalCount { what, count: 7, from: at(3), to: at(9) }.to_record();
            assert_eq!(row.personal_to_json().unwrap(), None);
            serde_json::from_slice::<Value>(&row.to_json().unwrap()).unwrap()
        };
        let refused = json!({
            "at": 9, "request_id": null, "event": "refused_counted", "client": "gateway",
            "endpoint": "token", "error_id": "subject_token_malformed", "count": 7, "from": 3,
        });
        assert_eq!(record(refusal("token")), refused);
        let stranger = json!({
            "at": 9, "request_id": null, "event": "refused_counted", "error_id": "malformed",
            "count": 7, "from": 3,
        });
        assert_eq!(record(MALFORMED), stranger);
        let authenticated = json!({
            "at": 9, "request_id": null, "event": "client_authenticated_counted",
            "client": "gateway", "endpoint": "introspect", "count": 7, "from": 3,
        });
        let client = ClientId::new("gateway");
        assert_eq!(record(CounterKey::Authentication(client, "introspect")), authenticated);
    }
}
