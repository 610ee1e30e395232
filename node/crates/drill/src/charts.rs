//! The data of a report's charts. `report.html` draws them, as SVG that takes its colours from the page.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

/// Number of bars in the histogram.
const BARS: usize = 40;

/// The token requests of a region.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Traffic {
    /// The name of the region.
    pub region: String,
    /// For each second, the number of requests, and the number of those that were served.
    pub issued: Vec<(u32, u32)>,
    /// For each second, the time of the slowest answer in milliseconds. Empty if it is not known.
    pub slowest_ms: Vec<f64>,
}

/// The requests during and shortly after a drill with real clients.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Timeline {
    /// The length of a period in seconds.
    pub every_s: u32,
    /// For each period, the token requests that were served at home, served by the stand-in, and refused.
    pub requests: Vec<[u64; 3]>,
    /// For each period, the successful and the failed calls of the operator's service.
    pub calls: Vec<[u64; 2]>,
    /// The description of the fault.
    pub fault: String,
}

/// The data of the charts. A chart without data is left out.
#[derive(Debug, Default)]
pub struct Charts<'a> {
    /// The traffic of each region.
    pub traffic: Vec<Traffic>,
    /// The duration of the drill.
    pub seconds: f64,
    /// The start and end of each fault in seconds, and its description.
    pub faults: Vec<(f64, f64, &'a str)>,
    /// The times until another region refused a revoked token, or `None` if they were not measured.
    pub visible: Option<&'a [Duration]>,
    /// The requests of a drill with real clients.
    pub timeline: Option<Timeline>,
}

impl Charts<'_> {
    /// Returns the values for the template. `slowest_ms` is the top of the latency's scale, or `null` if
    /// no region has latencies.
    pub(super) fn template_values(&self) -> Value {
        let latencies = self.traffic.iter().flat_map(|traffic| &traffic.slowest_ms);
        json!({
            "traffic": self.traffic,
            "seconds": self.seconds,
            "faults": self.faults,
            "timeline": self.timeline,
            // The template divides by the logarithm of this value.
            "slowest_ms": latencies.copied().reduce(f64::max).map(|most| most.max(2.0)),
            "histogram": self.visible.map(histogram),
        })
    }
}

/// Counts the times in [`BARS`] equal ranges up to the longest one.
fn histogram(times: &[Duration]) -> Value {
    let times: Vec<f64> = times.iter().map(|time| time.as_secs_f64() * 1_000.0).collect();
    let last = times.iter().copied().fold(1.0_f64, f64::max);
    let mut bars = vec![0_u32; BARS];
    for time in &times {
        let place = Duration::from_secs_f64(time / last * (BARS - 1) as f64).as_secs();
        if let Some(bar) = usize::try_from(place).ok().and_then(|place| bars.get_mut(place)) {
            *bar += 1;
        }
    }
    json!({ "bars": bars, "last_ms": last })
}
