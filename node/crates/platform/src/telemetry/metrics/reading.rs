//! A copy of the metrics of traffic. The difference of two copies is the traffic between them.

use std::collections::BTreeMap;

use super::{Metrics, RESPONSE_BUCKETS};

/// The lookups whose entries [`Metrics::token_cache`] measures.
const TOKEN_CACHES: [&str; 2] = ["exchanged_tokens", "regional_tokens"];

/// What a node has counted since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficReading {
    /// The requests, by the name of their endpoint.
    pub endpoints: BTreeMap<&'static str, EndpointReading>,
    /// The cache of tokens.
    pub cache: CacheReading,
}

/// The requests of one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointReading {
    /// The number of requests that were not refused.
    pub served: u64,
    /// The numbers of the others, by error id.
    pub refusals: BTreeMap<&'static str, u64>,
    /// The number of responses in each bucket of [`RESPONSE_MICROS`](super::RESPONSE_MICROS).
    pub times: [u64; RESPONSE_BUCKETS],
}

/// The counters and the present size of the cache of tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheReading {
    /// The number of lookups that found a valid entry.
    pub hits: u64,
    /// The number of lookups that found none.
    pub misses: u64,
    /// The number of entries that were removed for lack of room.
    pub evictions: u64,
    /// The present number of entries.
    pub entries: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The size in bytes above which entries are evicted.
    pub capacity_bytes: u64,
}

impl Metrics {
    /// Copies the metrics of traffic. It looks up every possible refusal, so it is for a periodic task,
    /// and not for the path of a request.
    #[must_use]
    pub fn read_traffic(&self) -> TrafficReading {
        let lookups = TOKEN_CACHES.map(|name| self.cache(name));
        let size = &self.token_cache;
        TrafficReading {
            endpoints: self.requests.read(),
            cache: CacheReading {
                hits: lookups.iter().map(|cache| cache.hits.get()).sum(),
                misses: lookups.iter().map(|cache| cache.misses.get()).sum(),
                evictions: size.evictions.get(),
                entries: size.entries.get().try_into().unwrap_or_default(),
                bytes: size.bytes.get().try_into().unwrap_or_default(),
                capacity_bytes: size.capacity_bytes.get().try_into().unwrap_or_default(),
            },
        }
    }
}
