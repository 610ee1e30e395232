//! The present traffic of one machine: the difference between the readings of its metrics that are about
//! a minute apart. The caller supplies each reading with its time, so nothing here reads a clock.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use exequatur_core::refusal::RefusalId;
use exequatur_platform::{
    telemetry::metrics::{EndpointReading, RESPONSE_MICROS, TrafficReading},
    text::count_with_noun,
};
use serde_json::{Value, json};

use crate::model::{CacheOverview, EndpointTraffic, Latency, TrafficOverview};

/// The time that the figures cover.
const WINDOW: Duration = Duration::from_secs(60);
/// The part of the window in which entries must have been evicted for the cache to be too small. A single
/// burst of tokens evicts some entries too, and needs no operator.
const EVICTING_MIN: Duration = Duration::from_secs(30);

/// The readings of the last minute, the oldest first, each with its time on the monotonic clock.
#[derive(Debug, Default)]
pub struct TrafficWindow(VecDeque<(Duration, TrafficReading)>);

impl TrafficWindow {
    /// Adds a reading, and drops those that are no longer needed. They should be a few seconds apart.
    pub fn record(&mut self, at: Duration, reading: TrafficReading) {
        self.0.push_back((at, reading));
        while self.0.get(1).is_some_and(|(second, _)| at.saturating_sub(*second) >= WINDOW) {
            self.0.pop_front();
        }
    }

    /// Returns whether the cache of tokens keeps evicting entries for lack of room.
    #[must_use]
    pub fn is_cache_too_small(&self) -> bool {
        let steps = self.0.iter().zip(self.0.iter().skip(1));
        let evicting = steps
            .filter(|((_, earlier), (_, later))| later.cache.evictions > earlier.cache.evictions)
            .map(|((from, _), (to, _))| to.saturating_sub(*from));
        evicting.sum::<Duration>() >= EVICTING_MIN
    }

    /// Returns the traffic between the first reading and the last, or `None` if they are less than a
    /// second apart.
    #[must_use]
    pub fn overview(&self) -> Option<TrafficOverview> {
        let ((from, first), (to, last)) = self.0.front().zip(self.0.back())?;
        let window_ms = u64::try_from(to.saturating_sub(*from).as_millis()).ok()?;
        let unused = EndpointReading::default();
        let endpoints = last.endpoints.iter().filter_map(|(name, later)| {
            let traffic = between(first.endpoints.get(name).unwrap_or(&unused), later);
            (traffic.requests > 0).then(|| ((*name).to_owned(), traffic))
        });
        (window_ms >= 1_000).then(|| TrafficOverview {
            window_ms,
            endpoints: endpoints.collect(),
            cache: CacheOverview {
                hits: last.cache.hits.saturating_sub(first.cache.hits),
                misses: last.cache.misses.saturating_sub(first.cache.misses),
                evictions: last.cache.evictions.saturating_sub(first.cache.evictions),
                entries: last.cache.entries,
                bytes: last.cache.bytes,
                capacity_bytes: last.cache.capacity_bytes,
                is_too_small: self.is_cache_too_small(),
            },
        })
    }
}

fn between(earlier: &EndpointReading, later: &EndpointReading) -> EndpointTraffic {
    let refusals = later.refusals.iter().filter_map(|(id, count)| {
        let count = count.saturating_sub(earlier.refusals.get(id).copied().unwrap_or_default());
        (count > 0).then(|| ((*id).to_owned(), count))
    });
    let refusals: BTreeMap<String, u64> = refusals.collect();
    let times = later.times.iter().zip(earlier.times);
    let times: Vec<u64> = times.map(|(now, then)| now.saturating_sub(then)).collect();
    EndpointTraffic {
        requests: total(refusals.values())
            .saturating_add(later.served.saturating_sub(earlier.served)),
        refusals,
        latency: (total(&times) > 0).then(|| Latency {
            median_micros: percentile(&times, 50),
            p99_micros: percentile(&times, 99),
        }),
    }
}

/// Returns the upper limit of the bucket that contains a percentile, or `None` for the bucket that has
/// no limit. An interpolation would claim a precision that the buckets do not have.
fn percentile(times: &[u64], percent: u64) -> Option<u32> {
    let rank = total(times).saturating_mul(percent).div_ceil(100);
    let mut counted = 0_u64;
    times.iter().zip(RESPONSE_MICROS).find_map(|(count, limit)| {
        counted = counted.saturating_add(*count);
        (counted >= rank).then_some(limit)
    })
}

fn total<'c>(counts: impl IntoIterator<Item = &'c u64>) -> u64 {
    counts.into_iter().copied().fold(0, u64::saturating_add)
}

impl TrafficOverview {
    /// Returns the lines of `exequatur status`. A machine without requests and cached tokens has none.
    #[must_use]
    pub fn describe(&self) -> Vec<String> {
        let requests = (!self.endpoints.is_empty()).then(|| {
            format!(
                "requests to this machine in the last {} s: {} a second, {} refused",
                self.seconds(),
                self.rate(self.requests()),
                format_share(self.refused(), self.requests())
            )
        });
        let cache = (self.cache.entries > 0).then(|| {
            let hits = self.hit_share().map(|share| format!(", {share} hits")).unwrap_or_default();
            let tokens = count_with_noun(self.cache.entries, "token");
            format!("its cache: {tokens} in {}{hits}", self.cache_size())
        });
        requests.into_iter().chain(cache).collect()
    }

    /// Returns the values of the status page. The busiest endpoint and the most frequent cause come first.
    pub(super) fn page_values(&self) -> Value {
        let mut endpoints = Vec::from_iter(&self.endpoints);
        endpoints.sort_by_key(|(_, traffic)| Reverse(traffic.requests));
        let mut refusals = Vec::<(u64, &String, &String)>::new();
        for (name, traffic) in &endpoints {
            refusals.extend(traffic.refusals.iter().map(|(id, count)| (*count, id, *name)));
        }
        refusals.sort_by_key(|(count, ..)| Reverse(*count));
        json!({
            "seconds": self.seconds(),
            "rate": self.rate(self.requests()),
            "refused": format_share(self.refused(), self.requests()),
            "hits": self.hit_share(),
            "size": self.cache_size(),
            "cache": self.cache,
            "endpoints": endpoints.iter().map(|(name, traffic)| json!({
                "name": name,
                "rate": self.rate(traffic.requests),
                "refused": format_share(total(traffic.refusals.values()), traffic.requests),
                "median": traffic.latency.map(|latency| format_limit(latency.median_micros)),
                "p99": traffic.latency.map(|latency| format_limit(latency.p99_micros)),
            })).collect::<Value>(),
            "refusals": refusals.iter().map(|(count, id, endpoint)| json!({
                "id": id,
                "endpoint": endpoint,
                "count": count,
                "meaning": RefusalId::find(id).map_or("", RefusalId::description),
                "is_fault": RefusalId::find(id).is_some_and(|refusal| refusal.status() >= 500),
            })).collect::<Value>(),
        })
    }

    const fn seconds(&self) -> u64 {
        self.window_ms.saturating_add(500) / 1_000
    }

    fn requests(&self) -> u64 {
        total(self.endpoints.values().map(|traffic| &traffic.requests))
    }

    fn refused(&self) -> u64 {
        total(self.endpoints.values().flat_map(|traffic| traffic.refusals.values()))
    }

    /// Formats a number of requests in the window as a number a second.
    fn rate(&self, count: u64) -> String {
        match count.saturating_mul(10_000) / self.window_ms.max(1) {
            0 if count > 0 => "< 0.1".to_owned(),
            tenths @ 1..100 => format_tenths(tenths),
            tenths => (tenths / 10).to_string(),
        }
    }

    fn hit_share(&self) -> Option<String> {
        let lookups = self.cache.hits.saturating_add(self.cache.misses);
        (lookups > 0).then(|| format_share(self.cache.hits, lookups))
    }

    fn cache_size(&self) -> String {
        let mib = |bytes: u64| format_tenths(bytes.saturating_mul(10) >> 20);
        format!("{} of {} MiB", mib(self.cache.bytes), mib(self.cache.capacity_bytes))
    }
}

/// Formats a share in percent. It is rounded down, so `100 %` means all, and `0 %` means none.
fn format_share(part: u64, whole: u64) -> String {
    match part.saturating_mul(1_000) / whole.max(1) {
        0 if part > 0 => "< 0.1 %".to_owned(),
        tenths => format!("{} %", format_tenths(tenths)),
    }
}

fn format_tenths(tenths: u64) -> String {
    match tenths % 10 {
        0 => (tenths / 10).to_string(),
        rest => format!("{}.{rest}", tenths / 10),
    }
}

/// Formats the upper limit of a bucket. It is rounded up, so that it stays a limit.
fn format_limit(micros: Option<u32>) -> String {
    match micros.map(u64::from) {
        Some(micros @ 0..1_000) => format!("≤ {micros} µs"),
        Some(micros @ 1_000..10_000) => format!("≤ {} ms", format_tenths(micros.div_ceil(100))),
        Some(micros @ 10_000..1_000_000) => format!("≤ {} ms", micros.div_ceil(1_000)),
        Some(micros) => format!("≤ {} s", format_tenths(micros.div_ceil(100_000))),
        None => {
            let [.., longest] = RESPONSE_MICROS;
            format!("> {} s", format_tenths(u64::from(longest) / 100_000))
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use exequatur_core::refusal::{HOME_REGION_ELSEWHERE, OVERLOADED};
    use exequatur_platform::telemetry::metrics::{Endpoint, Metrics};

    use super::*;

    /// The metrics of a node, which are read every three seconds.
    #[derive(Default)]
    struct Machine {
        metrics: Metrics,
        window: TrafficWindow,
        now: Duration,
    }

    impl Machine {
        fn start() -> Self {
            let mut machine = Self::default();
            machine.window.record(Duration::ZERO, machine.metrics.read_traffic());
            machine
        }

        /// Lets time pass, and does `work` before each reading.
        fn run(&mut self, seconds: u64, work: impl Fn(&Metrics)) -> TrafficOverview {
            for _ in 0..seconds / 3 {
                work(&self.metrics);
                self.now += Duration::from_secs(3);
                self.window.record(self.now, self.metrics.read_traffic());
            }
            self.window.overview().unwrap()
        }
    }

    /// Makes 100 checks, of which two are slow and one is refused. A further request reaches no endpoint.
    fn check_tokens(metrics: &Metrics) {
        let check = |refusal, micros| {
            metrics.requests.answered(Endpoint::Verify, refusal, Duration::from_micros(micros));
        };
        (0..97).for_each(|_| check(None, 50));
        (0..2).for_each(|_| check(None, 3_000));
        check(Some(HOME_REGION_ELSEWHERE), 51);
        metrics.requests.unanswered(OVERLOADED);
        metrics.cache("exchanged_tokens").hits.inc_by(90);
        metrics.cache("regional_tokens").hits.inc_by(7);
        metrics.cache("exchanged_tokens").misses.inc_by(3);
        // These tokens are in another part of the cache.
        metrics.cache("subject_tokens").misses.inc_by(3);
        metrics.token_cache.entries.set(1_500);
        metrics.token_cache.bytes.set(3_000_000);
        metrics.token_cache.capacity_bytes.set(224 << 20);
    }

    fn evict(metrics: &Metrics) {
        metrics.token_cache.evictions.inc();
    }

    /// Returns the traffic of a gateway that has run for two minutes.
    pub(in crate::status) fn busy() -> TrafficOverview {
        Machine::start().run(120, check_tokens)
    }

    #[test]
    fn the_figures_are_those_of_the_last_minute() {
        let traffic = busy();
        let verify = EndpointTraffic {
            requests: 2_000,
            refusals: [("home_region_elsewhere".to_owned(), 20)].into(),
            latency: Some(Latency { median_micros: Some(50), p99_micros: Some(3_200) }),
        };
        let refusals = [("overloaded".to_owned(), 20)].into();
        let unrouted = EndpointTraffic { requests: 20, refusals, latency: None };
        let expected = [("verify".to_owned(), verify), ("unrouted".to_owned(), unrouted)];
        assert_eq!(traffic.endpoints, BTreeMap::from(expected));
        assert_eq!((traffic.cache.hits, traffic.cache.misses), (1_940, 60));
        let lines = [
            "requests to this machine in the last 60 s: 33 a second, 1.9 % refused",
            "its cache: 1500 tokens in 2.8 of 224 MiB, 97 % hits",
        ];
        assert_eq!(traffic.describe(), lines);
    }

    #[test]
    fn a_minute_without_requests_leaves_only_the_size_of_the_cache() {
        let mut machine = Machine::start();
        assert_eq!(machine.window.overview(), None, "one reading has no rate");
        assert_eq!(machine.run(3, |_| {}).describe(), [""; 0]);
        assert_eq!(machine.run(3, check_tokens).window_ms, 6_000);
        assert_eq!(machine.run(57, |_| {}).requests(), 101);
        assert_eq!(machine.run(3, |_| {}).describe(), ["its cache: 1500 tokens in 2.8 of 224 MiB"]);
        assert_eq!(machine.window.0.len(), 21, "older readings are dropped");
    }

    #[test]
    fn the_cache_is_too_small_while_evictions_go_on_and_not_after_a_burst() {
        let mut machine = Machine::start();
        let burst = machine.run(3, |metrics| (0..1_000).for_each(|_| evict(metrics))).cache;
        assert_eq!((burst.evictions, burst.is_too_small), (1_000, false));
        assert!(!machine.run(60, |_| {}).cache.is_too_small);
        assert!(!machine.run(27, evict).cache.is_too_small);
        assert!(machine.run(3, evict).cache.is_too_small);
        assert!(!machine.run(33, |_| {}).cache.is_too_small, "the warning ends by itself");
    }

    #[test]
    fn a_response_beyond_the_last_bucket_has_no_limit() {
        let traffic = Machine::start().run(3, |metrics| {
            metrics.requests.answered(Endpoint::Token, None, Duration::from_secs(1));
            metrics.requests.answered(Endpoint::Token, None, Duration::from_secs(7));
        });
        let latency = traffic.endpoints["token"].latency.unwrap();
        let shown = [latency.median_micros, latency.p99_micros].map(format_limit);
        assert_eq!(shown, ["≤ 1.7 s", "> 6.5 s"]);
    }

    #[test]
    fn rounding_hides_neither_a_single_request_nor_a_single_miss() {
        let shares = [0, 1, 99_999, 100_000].map(|part| format_share(part, 100_000));
        assert_eq!(shares, ["0 %", "< 0.1 %", "99.9 %", "100 %"]);
        let minute = TrafficOverview { window_ms: 60_000, ..TrafficOverview::default() };
        let rates = [0, 1, 90, 600_000].map(|count| minute.rate(count));
        assert_eq!(rates, ["0", "< 0.1", "1.5", "10000"]);
        let limits = [75, 1_600, 204_800].map(|micros| format_limit(Some(micros)));
        assert_eq!(limits, ["≤ 75 µs", "≤ 1.6 ms", "≤ 205 ms"]);
    }
}
