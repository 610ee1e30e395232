//! Replaces the crate `base2histogram`, on which openraft depends.
//!
//! openraft counts the sizes of its batches in histograms, which only its feature `runtime-stats`
//! shows. This workspace does not enable that feature. Versions 0.2.3 and 0.2.4 of the crate compute
//! tables of 25 MiB for their first histogram, more than the rest of an idle node needs. Here,
//! histograms discard their samples. The other items only let openraft compile.

use std::{fmt, marker::PhantomData};

/// A histogram without samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

/// The percentiles of a histogram without samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it, and all values are 0")]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

/// A chart without histograms.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsciiChart;

impl<T> Histogram<T> {
    /// Creates a histogram.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards a sample.
    pub const fn record(&mut self, _value: u64) {}

    /// Discards samples of the same value.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns zeros.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no samples")
    }
}

impl AsciiChart {
    /// Creates a chart.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// Ignores a histogram.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
