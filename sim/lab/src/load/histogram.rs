//! Latencies in microseconds.

use std::{io, time::Duration};

/// The longest latency that is distinguished from longer ones: about 134 s. No request takes that
/// long before its timeout.
const MICROSECONDS_MAX: u64 = (1 << 27) - 1;
/// The number of significant digits. The error of a percentile is at most 1 %.
const DIGITS: u8 = 2;

/// The number of times that each latency occurred.
#[derive(Clone, Debug)]
pub struct Histogram(hdrhistogram::Histogram<u64>);

impl Histogram {
    /// Returns an empty histogram.
    pub fn new() -> io::Result<Self> {
        let empty = hdrhistogram::Histogram::new_with_max(MICROSECONDS_MAX, DIGITS);
        empty.map(Self).map_err(io::Error::other)
    }

    /// Counts one latency.
    pub fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    /// Adds the counts of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    /// Returns the number of counted latencies.
    pub fn total(&self) -> u64 {
        self.0.len()
    }

    /// Returns the latency in microseconds that `percent` of the requests did not exceed, or zero
    /// if no latency was counted.
    pub fn percentile(&self, percent: u32) -> u64 {
        self.0.median_equivalent(self.0.value_at_percentile(percent.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_all_latencies() {
        let [mut all, mut slow] = [(); 2].map(|()| Histogram::new().unwrap());
        assert_eq!(all.percentile(99), 0);
        (1..=99).for_each(|us| all.record(Duration::from_micros(us)));
        slow.record(Duration::MAX);
        all.merge(&slow);
        assert_eq!([all.total(), all.percentile(50), all.percentile(99)], [100, 50, 99]);
        assert!(all.percentile(100) > 130_000_000);
    }
}
