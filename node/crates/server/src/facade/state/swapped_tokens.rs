//! The regional tokens that gateways got for the global tokens of their clients. They are in memory
//! only. The caller must judge a token by the current revocations each time.
//!
//! Many requests with the same global token may come at once. One of them exchanges it, and the
//! others wait.

use std::{
    collections::HashMap,
    num::NonZeroUsize,
    sync::{Arc, Mutex},
};

use exequatur_core::time::UnixTime;
use exequatur_exchange::{gateway::BorderToken, token::RegionalToken};
use exequatur_platform::{sync::lock, telemetry::metrics::CacheMeters};
use http::HeaderMap;
use lru::LruCache;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard};

use super::cache::Generation;
use crate::facade::message::refused::RequestRefusal;

/// The maximum number of cached tokens. With about 8 KiB for each, they use 64 MiB.
const TOKENS_MAX: NonZeroUsize = NonZeroUsize::new(8_192).unwrap();
/// The maximum number of requests that wait for exchanges. This is half of the requests that the
/// node serves simultaneously, so a provider that does not respond leaves capacity for others.
const WAITING_MAX: usize = 512;

/// A regional token for a global one.
pub(crate) struct SwappedToken {
    pub(crate) token: ServiceToken,
    /// The number of the application that got the global token.
    pub(crate) application: Option<u32>,
    /// The headers that pass the token and its claims to a service.
    pub(crate) headers: HeaderMap,
    /// The time from which a new token is needed.
    pub(crate) until: UnixTime,
    /// True if the token is opaque or wrapped, so that its claims are from the database.
    pub(crate) is_stored: bool,
}

/// The token for a service, by the region that has issued it.
pub(crate) enum ServiceToken {
    Own(Arc<RegionalToken>),
    Abroad(Box<BorderToken>),
}

/// Regional tokens by gateway, global token, resource and scopes.
pub(crate) struct SwappedTokens {
    kept: Mutex<KeptTokens>,
    /// The exchanges in progress.
    turns: Mutex<HashMap<[u8; 32], Slot>>,
    meters: CacheMeters,
}

struct KeptTokens {
    generation: Generation,
    tokens: LruCache<[u8; 32], Arc<SwappedToken>>,
}

/// The lock that requests with the same global token take in turn. It holds the refusal of their
/// exchange, if that has failed.
type Slot = Arc<AsyncMutex<Option<RequestRefusal>>>;

/// The place of a request among those with the same global token.
pub(crate) struct ExchangeTurn<'t> {
    tokens: &'t SwappedTokens,
    key: [u8; 32],
    slot: Slot,
}

impl SwappedTokens {
    /// Creates an empty cache.
    pub(crate) fn new(meters: CacheMeters) -> Self {
        let tokens = LruCache::sparse(TOKENS_MAX);
        let kept = Mutex::new(KeptTokens { generation: Generation::default(), tokens });
        Self { kept, turns: Mutex::default(), meters }
    }

    /// Returns the token under a key, unless a new one is needed.
    pub(crate) fn find(&self, key: &[u8; 32], now: UnixTime) -> Option<Arc<SwappedToken>> {
        let found =
            lock(&self.kept).tokens.get(key).filter(|token| now < token.until).map(Arc::clone);
        let meter = if found.is_some() { &self.meters.hits } else { &self.meters.misses };
        meter.inc();
        found
    }

    /// Returns the argument for a later call of [`Self::keep`].
    pub(crate) fn generation(&self) -> Generation {
        lock(&self.kept).generation
    }

    /// Caches a token, unless tokens were forgotten since its exchange began.
    pub(crate) fn keep(&self, key: [u8; 32], token: SwappedToken, began_in: Generation) {
        let mut kept = lock(&self.kept);
        if kept.generation == began_in {
            kept.tokens.put(key, Arc::new(token));
        }
    }

    /// Forgets the tokens that meet a condition, and those of the exchanges in progress.
    pub(super) fn forget(&self, condition: impl Fn(&SwappedToken) -> bool) {
        let mut kept = lock(&self.kept);
        kept.generation.advance();
        kept.remove(condition);
    }

    /// Removes the tokens that have reached the end of their reuse.
    pub(super) fn forget_expired(&self, now: UnixTime) {
        lock(&self.kept).remove(|token| token.until <= now);
    }

    /// Returns the place of a request that needs a new token, or `None` if too many are waiting.
    pub(crate) fn turn(&self, key: [u8; 32]) -> Option<ExchangeTurn<'_>> {
        let mut turns = lock(&self.turns);
        // The table has one reference to each slot, and each request another one.
        let waiting: usize = turns.values().map(|slot| Arc::strong_count(slot) - 1).sum();
        if waiting >= WAITING_MAX {
            return None;
        }
        let slot = Arc::clone(turns.entry(key).or_default());
        Some(ExchangeTurn { tokens: self, key, slot })
    }
}

impl KeptTokens {
    fn remove(&mut self, condition: impl Fn(&SwappedToken) -> bool) {
        let found = self.tokens.iter().filter(|(_, token)| condition(token));
        let keys: Vec<[u8; 32]> = found.map(|(key, _)| *key).collect();
        for key in keys {
            self.tokens.pop(&key);
        }
    }
}

impl ExchangeTurn<'_> {
    /// Waits until no other request exchanges the token. The value is the refusal of the request
    /// before this one, if it was refused.
    pub(crate) async fn begin(&self) -> AsyncMutexGuard<'_, Option<RequestRefusal>> {
        self.slot.lock().await
    }

    /// Ends the exchange. Later requests do not get its refusal.
    pub(crate) fn end(&self) {
        self.remove_if(|_| true);
    }

    fn remove_if(&self, condition: impl FnOnce(&Slot) -> bool) {
        let mut turns = lock(&self.tokens.turns);
        let current = turns.get(&self.key);
        // A later request may have put a new slot under the same key, which must stay.
        if current.is_some_and(|slot| Arc::ptr_eq(slot, &self.slot) && condition(slot)) {
            turns.remove(&self.key);
        }
    }
}

impl Drop for ExchangeTurn<'_> {
    /// Removes the slot of a request that was cancelled, unless others wait.
    fn drop(&mut self) {
        // The table has one reference, and this value the other.
        self.remove_if(|slot| Arc::strong_count(slot) == 2);
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::refusal;
    use exequatur_platform::telemetry::metrics::Metrics;
    use futures_util::FutureExt as _;

    use super::*;

    const KEY: [u8; 32] = [1; 32];

    #[tokio::test]
    async fn requests_with_one_token_take_turns_and_share_a_refusal() {
        let tokens = SwappedTokens::new(Metrics::new().cache("test"));
        let turn = |key| tokens.turn(key).unwrap();
        let first = turn(KEY);
        let second = turn(KEY);
        let mut exchanging = first.begin().await;
        assert!(second.begin().now_or_never().is_none(), "the second one waits");
        assert!(turn([2; 32]).begin().now_or_never().is_some(), "another token does not");
        *exchanging = Some(refusal::ACCESS_TOKEN_INVALID.into());
        first.end();
        drop(exchanging);
        assert!(second.begin().await.is_some());
        assert!(turn(KEY).begin().await.is_none(), "a later request tries again");
    }

    #[test]
    fn cancelled_exchange_releases_its_turn() {
        let tokens = SwappedTokens::new(Metrics::new().cache("test"));
        let turn = |key| tokens.turn(key).unwrap();
        let first = turn(KEY);
        let second = turn(KEY);
        drop(first);
        assert_eq!(lock(&tokens.turns).len(), 1, "another request waits");
        drop(second);
        assert_eq!(lock(&tokens.turns).len(), 0);
    }

    #[test]
    fn a_provider_that_does_not_answer_holds_a_limited_number_of_requests() {
        let tokens = SwappedTokens::new(Metrics::new().cache("test"));
        let mut waiting: Vec<_> = (0..WAITING_MAX).map(|_| tokens.turn(KEY).unwrap()).collect();
        assert!(tokens.turn(KEY).is_none() && tokens.turn([2; 32]).is_none());
        drop(waiting.pop());
        assert!(tokens.turn([2; 32]).is_some(), "there is room again");
    }
}
