//! Metrics of the export of spans.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::add;

/// The numbers of recorded spans, by what became of them.
#[derive(Clone, Debug)]
pub struct SpanMeters {
    /// The collector has confirmed their batch.
    pub exported: Counter,
    /// The collector has refused their batch, or has not confirmed it in time.
    pub export_failed: Counter,
    /// They were dropped, because too many others waited for the collector.
    pub queue_full: Counter,
    /// They were dropped, because too many requests without a client were sampled.
    pub anonymous_limit: Counter,
}

impl SpanMeters {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let family: Family<[(&'static str, &'static str); 1], Counter> =
            add(registry, "trace_spans", "Recorded spans by what became of them");
        let of = |outcome: &'static str| family.get_or_create(&[("outcome", outcome)]).clone();
        Self {
            exported: of("exported"),
            export_failed: of("export_failed"),
            queue_full: of("queue_full"),
            anonymous_limit: of("anonymous_limit"),
        }
    }
}
