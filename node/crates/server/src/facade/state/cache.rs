//! Bounded caches of tokens whose signature was verified, by the SHA-256 of their text.
//!
//! A hit saves only the signature check. The caller must still check the token's times, its
//! issuer's current keys and its revocation. A token is cached when it is used for the second time,
//! because most tokens are exchanged only once.
//!
//! For an opaque or wrapped token, a hit also saves the query for its stored claims. So an erasure must
//! empty the cache: see [`forgetting`](super::forgetting).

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

/// The number of times that a cache was emptied. A request takes it before it reads the database. If it
/// has changed when the answer arrives, the answer may be from before an erasure, and is not cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Generation(u64);

impl Generation {
    pub(super) const fn advance(&mut self) {
        self.0 += 1;
    }
}

struct CacheState<T> {
    generation: Generation,
    tokens: LruCache<[u8; 32], Arc<T>>,
    /// Parts of the digests of tokens that were used once; a newer token replaces an older one. A
    /// false match only caches a token one use too early.
    seen: Vec<u64>,
}

impl<T> TokenCache<T> {
    /// Creates an empty cache.
    #[must_use]
    pub(crate) fn new(meters: CacheMeters) -> Self {
        let kept = CacheState {
            generation: Generation::default(),
            tokens: LruCache::new(ENTRIES_MAX),
            seen: vec![0; SEEN_MAX],
        };
        Self { kept: Mutex::new(kept), meters }
    }

    /// Returns the token with this digest, if it is in the cache.
    pub(crate) fn find(&self, digest: &[u8; 32]) -> Option<Arc<T>> {
        let found = lock(&self.kept).tokens.get(digest).map(Arc::clone);
        let meter = if found.is_some() { &self.meters.hits } else { &self.meters.misses };
        meter.inc();
        found
    }

    /// Caches a verified token if this is not its first use. The token must have no claims from the
    /// database: those need [`Self::keep_stored`].
    pub(crate) fn keep(&self, digest: &[u8; 32], token: &Arc<T>) {
        lock(&self.kept).keep(digest, token);
    }

    /// Returns the argument for a later call of [`Self::keep_stored`].
    pub(crate) fn generation(&self) -> Generation {
        lock(&self.kept).generation
    }

    /// Caches a token with claims from the database, unless the cache was emptied since `read_in`.
    pub(crate) fn keep_stored(&self, digest: &[u8; 32], token: &Arc<T>, read_in: Generation) {
        let mut kept = lock(&self.kept);
        if kept.generation == read_in {
            kept.keep(digest, token);
        }
    }

    /// Removes all tokens, and keeps lookups that are in progress from adding theirs.
    pub(super) fn empty(&self) {
        let mut kept = lock(&self.kept);
        kept.generation.advance();
        kept.tokens.clear();
    }
}

impl<T> CacheState<T> {
    fn keep(&mut self, digest: &[u8; 32], token: &Arc<T>) {
        if self.was_seen_before(digest) {
            self.tokens.put(*digest, Arc::clone(token));
        }
    }

    fn was_seen_before(&mut self, digest: &[u8; 32]) -> bool {
        // The bytes of a SHA-256 digest are uniform, so they need no further hashing.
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
        let cache = cache();
        let digest = sha256(b"a");
        let token = Arc::new(1);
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

    #[test]
    fn a_lookup_that_has_raced_an_erasure_is_not_cached() {
        let cache = cache();
        let digest = sha256(b"a");
        let token = Arc::new(1);
        cache.keep(&digest, &token);
        let before = cache.generation();
        cache.empty();
        cache.keep_stored(&digest, &token, before);
        assert_eq!(cache.find(&digest), None);
        cache.keep_stored(&digest, &token, cache.generation());
        assert_eq!(cache.find(&digest), Some(token));
    }
}
