//! Metrics of the copies of the audit log for other systems.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::add;

/// The metrics of an audit stream.
#[derive(Clone, Debug)]
pub struct StreamMeters {
    /// The number of records of this node that the stream has not copied.
    pub lag_records: Gauge,
    /// The time since which the oldest of them waits, in seconds.
    pub lag_seconds: Gauge<f64, AtomicU64>,
}

#[derive(Debug)]
pub(super) struct StreamFamilies {
    lag_records: Family<StreamLabels, Gauge>,
    lag_seconds: Family<StreamLabels, Gauge<f64, AtomicU64>>,
}

impl StreamFamilies {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            lag_records: add(r, "audit_stream_lag_records", "Audit records that wait for a stream"),
            lag_seconds: add(r, "audit_stream_lag_seconds", "Delay of an audit stream"),
        }
    }

    /// Returns the metrics of a stream. Its name is in the configuration, so that clients cannot
    /// create time series.
    pub(super) fn for_stream(&self, stream: &str) -> StreamMeters {
        let labels = StreamLabels { stream: stream.to_owned() };
        StreamMeters {
            lag_records: self.lag_records.get_or_create_owned(&labels),
            lag_seconds: self.lag_seconds.get_or_create_owned(&labels),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StreamLabels {
    stream: String,
}
