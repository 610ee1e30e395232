//! Defines the metrics of the cache of tokens.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::add;

/// The metrics of the part of `limits.cache_mib` that holds exchanged tokens and checked regional
/// tokens.
#[derive(Clone, Debug)]
pub struct TokenCacheMeters {
    /// The size of the entries in bytes.
    pub bytes: Gauge,
    /// The size in bytes above which entries are evicted.
    pub capacity_bytes: Gauge,
    /// The number of entries.
    pub entries: Gauge,
    /// The number of entries that were removed for lack of room. Expiry, an erasure and an `apply`
    /// do not count, so the cache is too small if this number keeps growing.
    pub evictions: Counter,
}

impl TokenCacheMeters {
    pub(super) fn register(registry: &mut Registry) -> Self {
        Self {
            bytes: add(registry, "token_cache_bytes", "Size of the entries in the cache of tokens"),
            capacity_bytes: add(
                registry,
                "token_cache_capacity_bytes",
                "Size above which the cache of tokens evicts entries",
            ),
            entries: add(registry, "token_cache_entries", "Entries in the cache of tokens"),
            evictions: add(
                registry,
                "token_cache_evictions",
                "Entries that the cache of tokens removed for lack of room",
            ),
        }
    }
}
