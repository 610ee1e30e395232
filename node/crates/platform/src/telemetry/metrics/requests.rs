//! Request metrics by endpoint and outcome, and response times.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_core::refusal::{ACCOUNT_IN_DOUBT, HOME_REGION_NEEDED, RefusalId};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

use super::{EndpointReading, add, response_times::ResponseTimes};
use crate::sync::lock;

/// The outcome label of a request that was not refused.
const OUTCOME_OK: &str = "ok";

/// The endpoint labels of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// `POST /token`.
    Token,
    /// `POST /introspect`.
    Introspect,
    /// `GET` or `POST /verify`.
    Verify,
    /// `POST /revoke`.
    Revoke,
    /// `POST /logout`.
    Logout,
    /// `POST /events`.
    SecurityEvents,
    /// `POST /global-token-revocation`.
    GlobalRevocation,
    /// `GET` or `POST /statuslists`: the index of status lists.
    StatusLists,
    /// `GET` or `POST /revocations`: the revocation feed.
    RevocationFeed,
    /// Public documents: `GET /jwks`, metadata and status lists.
    Document,
    /// A request that no endpoint has answered.
    Unrouted,
}

/// The number of requests by endpoint and outcome, and their response times.
#[derive(Debug)]
pub struct RequestMeters {
    outcomes: Family<RequestLabels, Counter>,
    token: EndpointMeters,
    introspect: EndpointMeters,
    verify: EndpointMeters,
    revoke: EndpointMeters,
    logout: EndpointMeters,
    security_events: EndpointMeters,
    global_revocation: EndpointMeters,
    status_lists: EndpointMeters,
    revocation_feed: EndpointMeters,
    document: EndpointMeters,
    unrouted: EndpointMeters,
    failures: Mutex<BTreeMap<&'static str, u64>>,
}

impl RequestMeters {
    /// Returns the numbers of requests that have failed with a server error, by error id.
    #[must_use]
    pub fn failures(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.failures).clone()
    }

    /// Returns the number of requests of an endpoint that succeeded, and of those that failed with
    /// a server error.
    #[must_use]
    pub fn tally(&self, endpoint: Endpoint) -> Tally {
        let EndpointMeters { ok, failed, drilled, .. } = self.meters(endpoint);
        Tally { served: ok.get(), failed: failed.get() + drilled.get() }
    }

    /// Copies the counts of each endpoint, by its name.
    pub(super) fn read(&self) -> BTreeMap<&'static str, EndpointReading> {
        let read = |endpoint: Endpoint| {
            let EndpointMeters { ok, seconds, .. } = self.meters(endpoint);
            let endpoint = endpoint.name();
            // A family cannot list its series.
            let refusals = RefusalId::catalogue().map(RefusalId::as_str).filter_map(|outcome| {
                let count = self.outcomes.get(&RequestLabels { endpoint, outcome })?.get();
                Some((outcome, count))
            });
            let refusals = refusals.collect();
            (endpoint, EndpointReading { served: ok.get(), refusals, times: seconds.counts() })
        };
        Endpoint::ALL.into_iter().map(read).collect()
    }

    const fn meters(&self, endpoint: Endpoint) -> &EndpointMeters {
        match endpoint {
            Endpoint::Token => &self.token,
            Endpoint::Introspect => &self.introspect,
            Endpoint::Verify => &self.verify,
            Endpoint::Revoke => &self.revoke,
            Endpoint::Logout => &self.logout,
            Endpoint::SecurityEvents => &self.security_events,
            Endpoint::GlobalRevocation => &self.global_revocation,
            Endpoint::StatusLists => &self.status_lists,
            Endpoint::RevocationFeed => &self.revocation_feed,
            Endpoint::Document => &self.document,
            Endpoint::Unrouted => &self.unrouted,
        }
    }

    /// Counts a request that no endpoint has answered, for example because the node is overloaded.
    pub fn unanswered(&self, refusal: RefusalId) {
        let labels =
            RequestLabels { endpoint: Endpoint::Unrouted.name(), outcome: refusal.as_str() };
        self.outcomes.get_or_create(&labels).inc();
        self.count_failure(&self.unrouted, refusal);
    }

    /// Counts a finished request. `refusal` is the reason if it was refused.
    pub fn answered(&self, endpoint: Endpoint, refusal: Option<RefusalId>, took: Duration) {
        let meters = self.meters(endpoint);
        meters.seconds.observe(took);
        match refusal {
            None => meters.ok.inc(),
            Some(refusal) => {
                self.count_failure(meters, refusal);
                let labels = RequestLabels { endpoint: endpoint.name(), outcome: refusal.as_str() };
                self.outcomes.get_or_create(&labels).inc()
            }
        };
    }

    /// Counts a request that a drill has refused on purpose. It uses no error budget.
    pub fn refused_by_drill(&self, endpoint: Endpoint, refusal: RefusalId, took: Duration) {
        let meters = self.meters(endpoint);
        meters.seconds.observe(took);
        meters.drilled.inc();
        let labels = RequestLabels { endpoint: endpoint.name(), outcome: refusal.as_str() };
        self.outcomes.get_or_create(&labels).inc();
    }

    fn count_failure(&self, meters: &EndpointMeters, refusal: RefusalId) {
        // Each leaver causes the first for a while, and each failover the second, also if nothing fails.
        if refusal.status() >= 500 && ![ACCOUNT_IN_DOUBT, HOME_REGION_NEEDED].contains(&refusal) {
            meters.failed.inc();
            *lock(&self.failures).entry(refusal.as_str()).or_default() += 1;
        }
    }

    pub(super) fn register(registry: &mut Registry) -> Self {
        let outcomes = add(registry, "requests", "Requests by endpoint and outcome");
        let failures = add(
            registry,
            "request_failures",
            "Requests with status 500 or more, except those of drills, of accounts in doubt, and those \
             that only a home region could answer",
        );
        let seconds = add(registry, "request_seconds", "Response time by endpoint");
        let of = |endpoint| EndpointMeters::resolve(&outcomes, &failures, &seconds, endpoint);
        Self {
            token: of(Endpoint::Token),
            introspect: of(Endpoint::Introspect),
            verify: of(Endpoint::Verify),
            revoke: of(Endpoint::Revoke),
            logout: of(Endpoint::Logout),
            security_events: of(Endpoint::SecurityEvents),
            global_revocation: of(Endpoint::GlobalRevocation),
            status_lists: of(Endpoint::StatusLists),
            revocation_feed: of(Endpoint::RevocationFeed),
            document: of(Endpoint::Document),
            unrouted: of(Endpoint::Unrouted),
            outcomes,
            failures: Mutex::default(),
        }
    }
}

impl Endpoint {
    const ALL: [Self; 11] = [
        Self::Token,
        Self::Introspect,
        Self::Verify,
        Self::Revoke,
        Self::Logout,
        Self::SecurityEvents,
        Self::GlobalRevocation,
        Self::StatusLists,
        Self::RevocationFeed,
        Self::Document,
        Self::Unrouted,
    ];

    /// Returns the name in metrics and records.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Introspect => "introspect",
            Self::Verify => "verify",
            Self::Revoke => "revoke",
            Self::Logout => "logout",
            Self::SecurityEvents => "events",
            Self::GlobalRevocation => "global_token_revocation",
            Self::StatusLists => "status_lists",
            Self::RevocationFeed => "revocation_feed",
            Self::Document => "document",
            Self::Unrouted => "unrouted",
        }
    }
}

/// The requests of an endpoint since the node started, without those that a client's fault refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of requests that succeeded.
    pub served: u64,
    /// The number of requests that failed with a server error.
    pub failed: u64,
}

#[derive(Debug)]
struct EndpointMeters {
    ok: Counter,
    seconds: ResponseTimes,
    failed: Counter,
    /// The requests that a drill has refused. No metric of its own shows them.
    drilled: Counter,
}

impl EndpointMeters {
    fn resolve(
        outcomes: &Family<RequestLabels, Counter>,
        failures: &Family<EndpointLabels, Counter>,
        seconds: &Family<EndpointLabels, ResponseTimes>,
        endpoint: Endpoint,
    ) -> Self {
        let endpoint = endpoint.name();
        let labels = RequestLabels { endpoint, outcome: OUTCOME_OK };
        Self {
            ok: outcomes.get_or_create_owned(&labels),
            seconds: seconds.get_or_create_owned(&EndpointLabels { endpoint }),
            failed: failures.get_or_create_owned(&EndpointLabels { endpoint }),
            drilled: Counter::default(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    endpoint: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndpointLabels {
    endpoint: &'static str,
}
