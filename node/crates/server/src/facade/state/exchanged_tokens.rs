//! The regional tokens that gateways got for the global tokens of their clients, and the requests that wait
//! for one. The tokens are in one machine's memory only, and are judged by the current revocations at
//! each use.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use exequatur_core::time::UnixTime;
use exequatur_exchange::{
    gateway::BorderToken,
    token::{CompactToken, PackedText},
};
use exequatur_platform::sync::lock;
use tokio::{
    sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard, Semaphore, SemaphorePermit},
    task::yield_now,
};

use super::{
    cache::{Cached, Partition},
    recent_users::UserTag,
};
use crate::facade::message::refused::RequestRefusal;

/// The number of exchanges that begin in one round of the scheduler. See [`ExchangeTurn::give_way`].
const BEGINNING_MAX: usize = 4;

/// A regional token for a global one. The headers for the service are made from it at each request.
pub(crate) struct ExchangedToken {
    pub(crate) token: ServiceToken,
    pub(crate) text: PackedText,
    /// The time from which the token is used only while exchanges are [crowded](PendingExchanges::is_crowded).
    pub(crate) renew_from: UnixTime,
    /// The number of the application that got the global token.
    pub(crate) application: Option<u32>,
    /// The user of the global token, whom each answer from the cache serves.
    pub(crate) user: Option<UserTag>,
}

/// The token for a service, by the region that has issued it.
pub(crate) enum ServiceToken {
    Own(Arc<CompactToken>),
    Abroad(Box<BorderToken>),
}

/// The requests of gateways that wait for an exchange on this machine. Many requests with the same global
/// token may come at once. One of them exchanges it, and the others wait.
pub(crate) struct PendingExchanges {
    turns: Mutex<HashMap<TurnKey, Slot>>,
    room: Semaphore,
    /// The number of free places below which exchanges are crowded.
    crowded_below: usize,
    beginning: Semaphore,
}

/// The cache that will hold the token, and the token's key there.
type TurnKey = (Partition, [u8; 32]);

/// The lock that requests with the same global token take in turn. It holds the refusal of their
/// exchange, if that has failed.
type Slot = Arc<AsyncMutex<Option<RequestRefusal>>>;

/// The place of a request among those with the same global token.
pub(crate) struct ExchangeTurn<'t> {
    pending: &'t PendingExchanges,
    key: TurnKey,
    slot: Slot,
    _room: SemaphorePermit<'t>,
}

impl Cached for ExchangedToken {
    fn bytes(&self) -> usize {
        let token = match &self.token {
            ServiceToken::Own(own) => own.bytes(),
            ServiceToken::Abroad(abroad) => abroad.bytes(),
        };
        size_of::<Self>() + token + self.text.bytes()
    }
}

impl PendingExchanges {
    /// Lets half of the `requests_in_flight` that the node serves wait for exchanges. The other half stays
    /// free for users who have a token, while the cache fills or a provider does not respond.
    pub(crate) fn new(requests_in_flight: u32) -> Self {
        let places = requests_in_flight.div_ceil(2) as usize;
        Self {
            turns: Mutex::default(),
            room: Semaphore::new(places),
            // By default 64 are taken then, more than a key store that needs 30 ms keeps busy.
            crowded_below: places - places / 8,
            beginning: Semaphore::new(BEGINNING_MAX),
        }
    }

    /// Returns whether exchanges arrive faster than they end, so that those which can wait should.
    pub(crate) fn is_crowded(&self) -> bool {
        self.room.available_permits() < self.crowded_below
    }

    /// Returns the place of a request that needs a new token, or `None` if too many are waiting.
    pub(crate) fn turn(&self, key: TurnKey) -> Option<ExchangeTurn<'_>> {
        let room = self.room.try_acquire().ok()?;
        let slot = Arc::clone(lock(&self.turns).entry(key).or_default());
        Some(ExchangeTurn { pending: self, key, slot, _room: room })
    }
}

impl ExchangeTurn<'_> {
    /// Waits until no other request exchanges the token. The value is the refusal of the request
    /// before this one, if it was refused.
    pub(crate) async fn begin(&self) -> AsyncMutexGuard<'_, Option<RequestRefusal>> {
        self.slot.lock().await
    }

    /// Lets the requests that are ready go first.
    ///
    /// An exchange takes the processor ten times as long as a check, and the scheduler serves tasks in their
    /// order. Behind hundreds of exchanges, a check would wait for a large part of a second. So a few
    /// exchanges begin, the scheduler runs everything else that is ready, and the next few begin. The place is
    /// not held during the exchange, so a slow provider, key store or region delays no other exchange.
    pub(crate) async fn give_way(&self) {
        // The semaphore is never closed.
        let _place = self.pending.beginning.acquire().await;
        yield_now().await;
    }

    /// Ends the exchange. Later requests do not get its refusal.
    pub(crate) fn end(&self) {
        self.remove_if(|_| true);
    }

    fn remove_if(&self, condition: impl FnOnce(&Slot) -> bool) {
        let mut turns = lock(&self.pending.turns);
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
    use std::sync::atomic::{AtomicUsize, Ordering};

    use exequatur_core::refusal;
    use exequatur_platform::telemetry::metrics::Metrics;
    use futures_util::FutureExt as _;
    use tokio::task::JoinSet;

    use super::*;
    use crate::facade::state::cache::CacheMemory;

    fn key(byte: u8) -> TurnKey {
        let metrics = Metrics::new();
        (CacheMemory::new(1, metrics.token_cache.clone()).partition(&metrics).partition, [byte; 32])
    }

    #[tokio::test]
    async fn requests_with_one_token_take_turns_and_share_a_refusal() {
        let pending = PendingExchanges::new(8);
        let turn = |byte| pending.turn(key(byte)).unwrap();
        let first = turn(1);
        let second = turn(1);
        let mut exchanging = first.begin().await;
        assert!(second.begin().now_or_never().is_none(), "the second one waits");
        assert!(turn(2).begin().now_or_never().is_some(), "another token does not");
        *exchanging = Some(refusal::ACCESS_TOKEN_INVALID.into());
        first.end();
        drop(exchanging);
        assert!(second.begin().await.is_some());
        assert!(turn(1).begin().await.is_none(), "a later request tries again");
    }

    #[test]
    fn cancelled_exchange_releases_its_turn() {
        let pending = PendingExchanges::new(8);
        let first = pending.turn(key(1)).unwrap();
        let second = pending.turn(key(1)).unwrap();
        drop(first);
        assert_eq!(lock(&pending.turns).len(), 1, "another request waits");
        drop(second);
        assert_eq!(lock(&pending.turns).len(), 0);
    }

    #[test]
    fn exchanges_take_at_most_half_of_the_requests_in_flight() {
        let pending = PendingExchanges::new(8);
        let mut waiting: Vec<_> = (0..4).map(|_| pending.turn(key(1)).unwrap()).collect();
        assert!(pending.turn(key(1)).is_none() && pending.turn(key(2)).is_none());
        drop(waiting.pop());
        assert!(pending.turn(key(2)).is_some(), "there is room again");
    }

    #[tokio::test]
    async fn a_check_does_not_wait_for_the_exchanges_that_came_before_it() {
        let pending = Arc::new(PendingExchanges::new(1_024));
        let begun = Arc::new(AtomicUsize::new(0));
        let mut requests = JoinSet::new();
        for key in (0..200).map(key) {
            let pending = Arc::clone(&pending);
            let begun = Arc::clone(&begun);
            requests.spawn(async move {
                pending.turn(key).unwrap().give_way().await;
                begun.fetch_add(1, Ordering::Relaxed);
            });
        }
        let counted = Arc::clone(&begun);
        requests.spawn(async move { assert!(counted.load(Ordering::Relaxed) <= BEGINNING_MAX) });
        requests.join_all().await;
        assert_eq!(begun.load(Ordering::Relaxed), 200);
    }
}
