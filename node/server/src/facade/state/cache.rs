//! Bounded caches of tokens whose signature was verified, by the SHA-256 of their text.
//!
//! A hit saves only the signature check. The caller must still check the token's times, its
//! issuer's current keys and its revocation. A token is cached when it is used for the second time,
//! because most tokens are exchanged only once.

use std::{
    num::NonZeroUsize,
    sync::{Arc, Mutex},
};

use exequatur_platform::{sync::lock, telemetry::metrics::CacheMeters};
use lru::LruCache;

/// The maximum number of tokens in a cache: 32 MiB in a full cache, with about 4 KiB per token.
const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(8_192).unwrap();
/// The number of digests that are remembered after a token's first use. It is a power of two, so
/// that a mask finds the position.
const SEEN_MAX: usize = 16_384;

/// Verified tokens by the SHA-256 of their text.
pub(crate) struct TokenCache<T> {
    kept: Mutex<CacheState<T>>,
    meters: CacheMeters,
}

struct CacheState<T> {
    tokens: LruCache<[u8; 32], Arc<T>>,
    /// Parts of the digests of tokens that were used once; a newer token replaces an older one. A
    /// false match only caches a token one use too early.
    seen: Vec<u64>,
}

impl<T> TokenCache<T> {
    /// Creates an empty cache.
    #[must_use]
    pub(crate) fn new(meters: CacheMeters) -> Self {
        let kept = CacheState { tokens: LruCache::new(ENTRIES_MAX), seen: vec![0; SEEN_MAX] };
        Self { kept: Mutex::new(kept), meters }
    }

    /// Returns the token with this digest, if it is in the cache.
    pub(crate) fn find(&self, digest: &[u8; 32]) -> Option<Arc<T>> {
        let found = lock(&self.kept).tokens.get(digest).map(Arc::clone);
        let meter = if found.is_some() { &self.meters.hits } else { &self.meters.misses };
        meter.inc();
        found
    }

    /// Caches a verified token if this is not its first use.
    pub(crate) fn keep(&self, digest: &[u8; 32], token: &Arc<T>) {
        let mut kept = lock(&self.kept);
        if kept.was_seen_before(digest) {
            kept.tokens.put(*digest, Arc::clone(token));
        }
    }
}

impl<T> CacheState<T> {
    fn was_seen_before(&mut self, digest: &[u8; 32]) -> bool {
        let [slot, mark] = [0, 8].map(|at| {
            let part = digest.get(at..at + 8).and_then(|bytes| bytes.try_into().ok());
            part.map_or(0, u64::from_be_bytes)
        });
        let slot = usize::try_from(slot).unwrap_or_default() & (SEEN_MAX - 1);
        let Some(seen) = self.seen.get_mut(slot) else { return false };
        std::mem::replace(seen, mark) == mark
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::telemetry::metrics::Metrics;
    use exequatur_verify::jose::sha256;

    use super::*;

    fn cache() -> TokenCache<u32> {
        TokenCache::new(Metrics::new().cache("test"))
    }

    #[test]
    fn token_is_cached_on_second_use() {
        let (cache, digest, token) = (cache(), sha256(b"a"), Arc::new(1));
        cache.keep(&digest, &token);
        assert_eq!(cache.find(&digest), None);
        cache.keep(&digest, &token);
        assert_eq!(cache.find(&digest), Some(token));
    }

    #[test]
    fn the_cache_is_bounded_and_the_oldest_go_first() {
        let cache = cache();
        let digests: Vec<_> = (0..=ENTRIES_MAX.get()).map(|n| sha256(&n.to_be_bytes())).collect();
        for digest in &digests {
            cache.keep(digest, &Arc::new(0));
            cache.keep(digest, &Arc::new(0));
        }
        assert_eq!(lock(&cache.kept).tokens.len(), ENTRIES_MAX.get());
        assert_eq!(cache.find(&digests[0]), None);
        assert!(cache.find(digests.last().unwrap()).is_some());
    }
}
