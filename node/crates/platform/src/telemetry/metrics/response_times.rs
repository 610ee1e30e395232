//! The histogram of response times.
//!
//! The library's histogram does not show its buckets to the program, and the status page needs them.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, TypedMetric},
};

/// The upper limits of the buckets of response times, in microseconds. A further bucket has all longer
/// times.
///
/// The first ones are close together, because the cache answers a check within that range. `alerts.yml`
/// names the limit of 0.2048 s. The last one is longer than the deadline of any successful request.
pub const RESPONSE_MICROS: [u32; 21] = [
    10, 25, 50, 75, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 102_400,
    204_800, 409_600, 819_200, 1_638_400, 3_276_800, 6_553_600,
];

/// The number of buckets, with that of the times above the last limit.
pub const RESPONSE_BUCKETS: usize = RESPONSE_MICROS.len() + 1;

/// A handle: its clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct ResponseTimes(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    buckets: [AtomicU64; RESPONSE_BUCKETS],
    sum_nanos: AtomicU64,
}

impl ResponseTimes {
    pub(super) fn observe(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let index = RESPONSE_MICROS.partition_point(|limit| u64::from(*limit) * 1_000 < nanos);
        if let Some(bucket) = self.0.buckets.get(index) {
            bucket.fetch_add(1, Relaxed);
        }
        self.0.sum_nanos.fetch_add(nanos, Relaxed);
    }

    /// Returns the number of times in each bucket. The numbers are not cumulative.
    pub(super) fn counts(&self) -> [u64; RESPONSE_BUCKETS] {
        self.0.buckets.each_ref().map(|bucket| bucket.load(Relaxed))
    }
}

impl TypedMetric for ResponseTimes {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for ResponseTimes {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let counts = self.counts();
        let limits = RESPONSE_MICROS.into_iter().map(|micros| f64::from(micros) / 1e6);
        let buckets: Vec<(f64, u64)> = limits.chain([f64::INFINITY]).zip(counts).collect();
        let sum = Duration::from_nanos(self.0.sum_nanos.load(Relaxed)).as_secs_f64();
        encoder.encode_histogram::<NoLabelSet>(sum, counts.iter().sum(), &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}
