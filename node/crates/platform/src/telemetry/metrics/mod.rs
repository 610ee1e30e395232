//! Defines all metrics of a node.
//!
//! Label values are from closed lists or from the configuration. Frequently used series are
//! resolved when the metrics are created, so that counting is an atomic addition without
//! allocation.

mod audit_check;
mod audit_streams;
mod checkpoints;
mod connections;
mod drills;
mod failover;
mod health_checks;
mod reading;
mod regions;
mod requests;
mod response_times;
mod spans;
mod status_lists;
mod token_cache;
mod users;
mod view;

use std::{fmt, sync::atomic::AtomicU64};

use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry};

pub use self::audit_check::CheckMeters;
use self::audit_streams::StreamFamilies;
pub use self::audit_streams::StreamMeters;
pub use self::checkpoints::CheckpointMeters;
use self::connections::ConnectionFamilies;
pub use self::connections::ConnectionMeters;
pub use self::drills::DrillMeters;
pub use self::failover::{FailoverMeters, GaugeSet};
pub use self::health_checks::HealthCheckMeters;
pub use self::reading::{CacheReading, EndpointReading, TrafficReading};
pub use self::regions::RegionMeters;
pub use self::requests::{Endpoint, RequestMeters, Tally};
pub use self::response_times::{RESPONSE_BUCKETS, RESPONSE_MICROS};
pub use self::spans::SpanMeters;
pub use self::status_lists::StatusListMeters;
pub use self::token_cache::TokenCacheMeters;
pub use self::users::UserMeters;
pub use self::view::{ProbeMeters, ViewMeters, ViewStateLabel};

/// The upper limit of the first latency bucket of signatures and commits, in seconds.
const LATENCY_SECONDS_MIN: f64 = 0.000_1;

/// The number of latency buckets. Each is twice as large as the one before. The last one ends at
/// 6.6 s, which is longer than the deadline of any successful request.
const LATENCY_BUCKETS: u16 = 17;

/// The number of buckets for the size of an audit batch. The last one ends at 512 records.
const BATCH_BUCKETS: u16 = 10;

/// All metrics of a node, and the registry that encodes them.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// The request metrics by endpoint.
    pub requests: RequestMeters,
    /// The recent users, and lockouts.
    pub users: UserMeters,
    /// The state of the health checks in `/readyz`.
    pub health_checks: HealthCheckMeters,
    /// The revision in force, and the silence of other regions.
    pub regions: RegionMeters,
    /// Stand-ins, evacuations and borders.
    pub failover: FailoverMeters,
    /// The newest checkpoint of the node's audit log.
    pub checkpoints: CheckpointMeters,
    /// The drills of all regions.
    pub drills: DrillMeters,
    /// The age of the region's last backup in seconds, or -1 if the node knows of none.
    pub backup_age: Gauge,
    /// The number of the region's secrets that this backup lacks.
    pub backup_lacking_secrets: Gauge,
    /// The number of erasures that the ledger lacks, or that the slowest region has not confirmed.
    pub erasures_open: Gauge,
    /// The number of erasures of which this region holds something back.
    pub erasures_held_back: Gauge,
    /// By the region that owns a key and its `kid`: the number of forged tokens that it has signed. Both
    /// labels are from the ledger, and a key without such tokens has no series.
    pub forged_tokens: GaugeSet<2>,
    /// The metrics of signing.
    pub signer: SignerMeters,
    /// The metrics of the audit writer.
    pub audit: AuditMeters,
    /// The metrics of the pass that reads audit logs again.
    pub audit_check: CheckMeters,
    /// The metrics of the revocation view's age.
    pub view: ViewMeters,
    /// The metrics of leader probes.
    pub probes: ProbeMeters,
    /// The metrics of status lists and the revocation feed.
    pub status_lists: StatusListMeters,
    /// The metrics of the export of spans.
    pub spans: SpanMeters,
    /// The size of the cache of tokens, and its evictions.
    pub token_cache: TokenCacheMeters,
    /// The lookups by cache.
    caches: Family<CacheLabels, Counter>,
    provider_fetches: Family<ProviderLabels, Counter>,
    security_events: Family<[(&'static str, String); 2], Counter>,
    user_api_requests: Family<[(&'static str, String); 2], Counter>,
    invariant_violations: Family<InvariantLabels, Counter>,
    unreadable_claims: Family<ClaimLabels, Counter>,
    connections: ConnectionFamilies,
    audit_streams: StreamFamilies,
    /// The number of tokens that were issued for tokens that services have received.
    pub calls: Counter,
    /// The number of revocations that this node acknowledged.
    pub revocations: Counter,
    /// The number of revocations that are waiting for the federation.
    pub revocations_pending: Gauge,
    /// The number of revocations that the federation refused.
    pub revocations_rejected: Counter,
    /// The share of the ledger's space for logouts that the region with the most logouts uses.
    pub ledger_logouts_used_ratio: Gauge<f64, AtomicU64>,
    /// The number of panics in request handlers. The clients received an error.
    pub handler_panics: Counter,
    /// The earliest expiry time in the public listener's certificate chain, in seconds since the epoch.
    pub certificate_not_after_seconds: Gauge,
    /// The earliest expiry time in the certificate chain for other nodes, in seconds since the epoch.
    pub peer_certificate_not_after_seconds: Gauge,
    /// The earliest expiry time in the certificate chain for operators, in seconds since the epoch.
    pub admin_certificate_not_after_seconds: Gauge,
    /// The number of changed certificates on disk that could not be loaded.
    pub certificate_reload_failures: Counter,
}

/// The metrics of signing.
#[derive(Clone, Debug)]
pub struct SignerMeters {
    /// The number of requested signatures that are not finished.
    pub pending: Gauge,
    /// The time from queueing a request to the verified signature, in seconds.
    pub sign_seconds: Histogram,
    /// The number of signatures that failed or were withheld.
    pub failures: Counter,
    /// The number of signatures that were refused because of the key store's load or quota.
    pub overloads: Counter,
}

/// The metrics of the audit writer.
#[derive(Clone, Debug)]
pub struct AuditMeters {
    /// The number of committed records.
    pub records: Counter,
    /// The number of records that were saved again, because the database had lost them.
    pub restored: Counter,
    /// The number of records in the region's logs that the index of persons does not cover.
    pub unindexed: Gauge,
    /// The number of records per transaction.
    pub batch_records: Histogram,
    /// The time of a commit in seconds.
    pub fsync_seconds: Histogram,
}

/// The lookups in a cache.
#[derive(Clone, Debug)]
pub struct CacheMeters {
    /// The number of lookups that found a valid entry.
    pub hits: Counter,
    /// The number of lookups that found no valid entry.
    pub misses: Counter,
}

impl Metrics {
    /// Creates all metrics with the value zero.
    #[must_use]
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("exequatur");
        let version = vec![("version", env!("CARGO_PKG_VERSION"))];
        registry.register("build", "Version of the program", Info::new(version));
        let help = "Lines of the log that were dropped, because standard error did not take them";
        registry.register("log_lines_dropped", help, super::logs::dropped_lines());
        let r = &mut registry;
        Self {
            requests: RequestMeters::register(r),
            users: UserMeters::register(r),
            health_checks: HealthCheckMeters::register(r),
            regions: RegionMeters::register(r),
            failover: FailoverMeters::register(r),
            checkpoints: CheckpointMeters::register(r),
            drills: DrillMeters::register(r),
            backup_age: add(r, "backup_age_seconds", "The age of the region's last backup, or -1"),
            backup_lacking_secrets: add(
                r,
                "backup_lacking_secrets",
                "The secrets that the last backup lacks",
            ),
            erasures_open: add(
                r,
                "erasures_open",
                "The erasures that some region has not confirmed",
            ),
            erasures_held_back: add(
                r,
                "erasures_held_back",
                "The erasures that this region holds back",
            ),
            forged_tokens: GaugeSet::register(
                r,
                (
                    "forged_tokens",
                    "Tokens that no node has issued, by the valid key that has signed them",
                ),
                ["key_region", "kid"],
            ),
            signer: SignerMeters::register(r),
            audit: AuditMeters::register(r),
            audit_check: CheckMeters::register(r),
            view: ViewMeters::register(r),
            probes: ProbeMeters::register(r),
            status_lists: StatusListMeters::register(r),
            spans: SpanMeters::register(r),
            token_cache: TokenCacheMeters::register(r),
            caches: add(r, "cache_lookups", "Cache lookups by cache and result"),
            provider_fetches: add(r, "provider_fetches", "Fetches from global issuers by outcome"),
            security_events: add(r, "security_events", "Acknowledged events by provider and type"),
            user_api_requests: add(
                r,
                "user_api_requests",
                "Questions about users by provider and result",
            ),
            invariant_violations: add(
                r,
                "invariant_violations",
                "Violations by invariant; must be 0",
            ),
            unreadable_claims: add(r, "unreadable_claims", "Requests with an unreadable claim"),
            connections: ConnectionFamilies::register(r),
            audit_streams: StreamFamilies::register(r),
            calls: add(r, "calls", "Tokens issued for tokens that services have received"),
            revocations: add(r, "revocations", "Revocations that this node acknowledged"),
            revocations_pending: add(
                r,
                "revocations_pending",
                "Revocations of this node that are waiting for the federation",
            ),
            revocations_rejected: add(
                r,
                "revocations_rejected",
                "Revocations that the federation refused; an operator must resolve each",
            ),
            ledger_logouts_used_ratio: add(
                r,
                "ledger_logouts_used_ratio",
                "Used share of the ledger's space for the logouts of a region, the highest of all",
            ),
            handler_panics: add(r, "handler_panics", "Panics of request handlers"),
            certificate_not_after_seconds: add(
                r,
                "certificate_not_after_seconds",
                "Earliest expiry time in the public listener's certificate chain, in seconds since the epoch",
            ),
            peer_certificate_not_after_seconds: add(
                r,
                "peer_certificate_not_after_seconds",
                "Earliest expiry time in the certificate chain for other nodes, in seconds since the epoch",
            ),
            admin_certificate_not_after_seconds: add(
                r,
                "admin_certificate_not_after_seconds",
                "Earliest expiry time in the certificate chain for operators, in seconds since the epoch",
            ),
            certificate_reload_failures: add(
                r,
                "certificate_reload_failures",
                "Certificate pairs on disk that could not be loaded",
            ),
            registry,
        }
    }

    /// Returns all metrics in the OpenMetrics text format.
    ///
    /// # Errors
    /// A metric could not be encoded.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut out = String::new();
        text::encode(&mut out, &self.registry)?;
        Ok(out)
    }

    /// Returns the metrics of the cache named `cache`. Callers should store them.
    #[must_use]
    pub fn cache(&self, cache: &'static str) -> CacheMeters {
        let of = |result| self.caches.get_or_create_owned(&CacheLabels { cache, result });
        CacheMeters { hits: of("hit"), misses: of("miss") }
    }

    /// Returns the counter of fetches from global issuers with this outcome. Callers should store
    /// it.
    #[must_use]
    pub fn provider_fetches(&self, outcome: &'static str) -> Counter {
        self.provider_fetches.get_or_create_owned(&ProviderLabels { outcome })
    }

    /// Counts a security event that was acknowledged. `provider` is a name in the configuration.
    pub fn count_security_event(&self, provider: &str, event: &'static str) {
        let labels = [("provider", provider.to_owned()), ("type", event.to_owned())];
        self.security_events.get_or_create(&labels).inc();
    }

    /// Counts a question to a user API. `provider` is a name in the configuration.
    pub fn count_user_api_request(&self, provider: &str, result: &'static str) {
        let labels = [("provider", provider.to_owned()), ("result", result.to_owned())];
        self.user_api_requests.get_or_create(&labels).inc();
    }

    /// Counts a token request with a claim that could not be read. `claim` is its name in the
    /// configuration, and `refused` says whether a condition refused the request for that reason.
    pub fn count_unreadable_claim(&self, claim: &str, refused: bool) {
        let result = if refused { "refused" } else { "dropped" };
        self.unreadable_claims
            .get_or_create(&ClaimLabels { claim: claim.to_owned(), result })
            .inc();
    }

    /// Counts a violation of the invariant `id` (such as `I-R1`).
    pub fn invariant_violated(&self, id: &'static str) {
        self.invariant_violations.get_or_create(&InvariantLabels { id }).inc();
        tracing::error!(invariant = id, "invariant violated");
    }

    /// Returns the metrics of the audit stream named `stream`.
    #[must_use]
    pub fn audit_stream(&self, stream: &str) -> StreamMeters {
        self.audit_streams.for_stream(stream)
    }

    /// Returns the metrics of the listener named `listener`. Callers should store them.
    #[must_use]
    pub fn connections(&self, listener: &'static str) -> ConnectionMeters {
        self.connections.for_listener(listener)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl SignerMeters {
    fn register(registry: &mut Registry) -> Self {
        let sign_seconds = latency();
        registry.register("sign_seconds", "Time to sign and verify", sign_seconds.clone());
        Self {
            pending: add(registry, "sign_pending", "Signatures in progress"),
            failures: add(registry, "sign_failures", "Signatures that failed or were discarded"),
            overloads: add(registry, "sign_overloads", "Signatures refused because of load"),
            sign_seconds,
        }
    }
}

impl AuditMeters {
    fn register(registry: &mut Registry) -> Self {
        let batch_records = Histogram::new(exponential_buckets(1.0, 2.0, BATCH_BUCKETS));
        registry.register("audit_batch_records", "Records per commit", batch_records.clone());
        let fsync_seconds = latency();
        registry.register("audit_fsync_seconds", "Time of one commit", fsync_seconds.clone());
        let records = add(registry, "audit_records", "Audit records committed");
        let restored = add(registry, "audit_records_restored", "Lost audit records saved again");
        let unindexed = add(
            registry,
            "audit_unindexed_records",
            "Audit records that a search for a person decrypts",
        );
        Self { records, restored, unindexed, batch_records, fsync_seconds }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CacheLabels {
    cache: &'static str,
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClaimLabels {
    claim: String,
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ProviderLabels {
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct InvariantLabels {
    id: &'static str,
}

/// Creates a metric and registers it under `name`. Metrics are handles, so the registry and the
/// caller share one value.
fn add<M>(registry: &mut Registry, name: &str, help: &str) -> M
where
    M: Metric + Clone + Default,
{
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

fn latency() -> Histogram {
    Histogram::new(exponential_buckets(LATENCY_SECONDS_MIN, 2.0, LATENCY_BUCKETS))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use exequatur_core::refusal;

    use super::*;

    #[test]
    fn requests_are_counted_by_endpoint_and_outcome() {
        let metrics = Metrics::new();
        let took = Duration::from_micros(250);
        metrics.requests.answered(Endpoint::Token, None, took);
        let refusals = [refusal::HOME_REGION_ELSEWHERE, refusal::REGION_OUT_OF_SERVICE];
        for refusal in refusals {
            metrics.requests.answered(Endpoint::Token, Some(refusal), took);
        }
        metrics.requests.refused_by_drill(Endpoint::Token, refusal::REGION_OUT_OF_SERVICE, took);
        assert_eq!(metrics.requests.failures(), [("region_out_of_service", 1)].into());
        let issued = metrics.requests.tally(Endpoint::Token);
        assert_eq!(issued, Tally { served: 1, failed: 2 }, "one was refused by a client's fault");
        let text = metrics.text().unwrap();
        for line in [
            r#"exequatur_requests_total{endpoint="token",outcome="ok"} 1"#,
            r#"exequatur_requests_total{endpoint="token",outcome="home_region_elsewhere"} 1"#,
            r#"exequatur_request_seconds_count{endpoint="token"} 4"#,
            r#"exequatur_request_seconds_bucket{le="0.0002",endpoint="token"} 0"#,
            r#"exequatur_request_seconds_bucket{le="0.0004",endpoint="token"} 4"#,
            r#"exequatur_request_failures_total{endpoint="token"} 1"#,
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
    }

    #[test]
    fn response_times_tell_a_check_of_50_microseconds_from_its_neighbours() {
        let metrics = Metrics::new();
        for micros in [25, 50, 51, 204_800, 9_795_074] {
            metrics.requests.answered(Endpoint::Verify, None, Duration::from_micros(micros));
        }
        let text = metrics.text().unwrap();
        let buckets =
            [("0.000025", 1), ("0.00005", 2), ("0.000075", 3), ("0.2048", 4), ("+Inf", 5)];
        let buckets = buckets.map(|(limit, count)| {
            format!(r#"exequatur_request_seconds_bucket{{le="{limit}",endpoint="verify"}} {count}"#)
        });
        let sum = r#"exequatur_request_seconds_sum{endpoint="verify"} 10.0"#;
        for line in buckets.iter().map(String::as_str).chain([sum]) {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
    }

    #[test]
    fn dashboard_metric_names_exist() {
        let metrics = Metrics::new();
        metrics.invariant_violated("I-R1");
        metrics.cache("subject").hits.inc();
        metrics.provider_fetches("timeout").inc();
        metrics.connections("public").open.inc();
        let text = metrics.text().unwrap();
        for line in [
            r#"exequatur_invariant_violations_total{id="I-R1"} 1"#,
            r#"exequatur_cache_lookups_total{cache="subject",result="hit"} 1"#,
            r#"exequatur_cache_lookups_total{cache="subject",result="miss"} 0"#,
            r#"exequatur_provider_fetches_total{outcome="timeout"} 1"#,
            r#"exequatur_connections_open{listener="public"} 1"#,
            r#"exequatur_tls_handshake_failures_total{listener="public"} 0"#,
            "exequatur_certificate_not_after_seconds 0",
            "exequatur_peer_certificate_not_after_seconds 0",
            "exequatur_sign_pending 0",
            "exequatur_token_cache_bytes 0",
            "exequatur_token_cache_capacity_bytes 0",
            "exequatur_token_cache_entries 0",
            "exequatur_token_cache_evictions_total 0",
            "exequatur_audit_records_total 0",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
    }
}
