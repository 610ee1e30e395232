//! Request metrics by endpoint and outcome, and response times.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use exequatur_core::refusal::RefusalId;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};

use super::{add, latency};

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
    failed: AtomicU64,
}

impl RequestMeters {
    /// Returns the number of requests that failed with a server error, except token requests.
    /// Requests about existing tokens must succeed even if issuance fails.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Returns the number of requests of an endpoint that succeeded, and of those that failed with
    /// a server error.
    #[must_use]
    pub fn tally(&self, endpoint: Endpoint) -> Tally {
        let EndpointMeters { ok, failed, .. } = self.meters(endpoint);
        Tally { served: ok.get(), failed: failed.get() }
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
        self.unrouted.failed.inc_by((refusal.status() >= 500).into());
    }

    /// Counts a finished request. `refusal` is the reason if it was refused.
    pub fn answered(&self, endpoint: Endpoint, refusal: Option<RefusalId>, took: Duration) {
        let meters = self.meters(endpoint);
        meters.seconds.observe(took.as_secs_f64());
        if refusal.is_some_and(|refusal| refusal.status() >= 500) {
            meters.failed.inc();
        }
        match refusal {
            None => meters.ok.inc(),
            Some(refusal) => {
                if endpoint != Endpoint::Token && refusal.status() >= 500 {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
                let labels = RequestLabels { endpoint: endpoint.name(), outcome: refusal.as_str() };
                self.outcomes.get_or_create(&labels).inc()
            }
        };
    }

    pub(super) fn register(registry: &mut Registry) -> Self {
        let outcomes = add(registry, "requests", "Requests by endpoint and outcome");
        let failures = add(registry, "request_failures", "Requests with status 500 or more");
        let seconds = Family::new_with_constructor(latency as fn() -> Histogram);
        registry.register("request_seconds", "Response time by endpoint", seconds.clone());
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
            failed: AtomicU64::new(0),
        }
    }
}

impl Endpoint {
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
    seconds: Histogram,
    failed: Counter,
}

impl EndpointMeters {
    fn resolve(
        outcomes: &Family<RequestLabels, Counter>,
        failures: &Family<EndpointLabels, Counter>,
        seconds: &Family<EndpointLabels, Histogram, fn() -> Histogram>,
        endpoint: Endpoint,
    ) -> Self {
        let endpoint = endpoint.name();
        let labels = RequestLabels { endpoint, outcome: OUTCOME_OK };
        Self {
            ok: outcomes.get_or_create_owned(&labels),
            seconds: seconds.get_or_create_owned(&EndpointLabels { endpoint }),
            failed: failures.get_or_create_owned(&EndpointLabels { endpoint }),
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
