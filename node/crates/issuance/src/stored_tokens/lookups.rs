//! Looks up stored data in groups. Lookups that arrive while the database answers wait, and the
//! next query is for all of them. So under load, many requests share the cost of one query.

use std::{pin::pin, sync::Mutex};

use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use exequatur_store::{Store, StoreError};
use tokio::sync::{Semaphore, oneshot};

/// The encrypted data of one lookup, or `None` if there is none.
type LookupResult = Result<Option<Vec<u8>>, StoreError>;

/// The lookups of one kind of sender. They never use more than one database connection.
pub(super) struct Lookups {
    /// The lookups that no query contains yet.
    waiting: Mutex<Vec<Lookup>>,
    /// Permits one query at a time.
    turn: Semaphore,
}

struct Lookup {
    id: [u8; 32],
    answer: oneshot::Sender<LookupResult>,
}

impl Lookups {
    pub(super) const fn new() -> Self {
        Self { waiting: Mutex::new(Vec::new()), turn: Semaphore::const_new(1) }
    }

    /// Makes all lookups wait, as a slow database does.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn block(&self) {
        self.turn.forget_permits(1);
    }

    /// Returns the data stored under `id`, unless it has expired at `now`.
    pub(super) async fn find(
        &self,
        store: &dyn Store,
        id: [u8; 32],
        now: UnixTime,
    ) -> LookupResult {
        // If the request that sent the query for this lookup is cancelled, the lookup keeps its
        // place. Otherwise impatient requests could delay it again and again.
        let mut turn = pin!(self.turn.acquire());
        loop {
            let (answer, mut answered) = oneshot::channel();
            lock(&self.waiting).push(Lookup { id, answer });
            tokio::select! {
                biased;
                found = &mut answered => {
                    if let Ok(found) = found {
                        return found;
                    }
                }
                // The semaphore is never closed, so there is no error.
                _turn = &mut turn => {
                    // Closing the channel removes this lookup from the waiting ones. The query adds
                    // its id itself.
                    drop(answered);
                    return self.query(store, id, now).await;
                }
            }
        }
    }

    /// Sends a query for `id` and all lookups that wait, and returns the data of `id`. They arrived
    /// at almost the same time, so `now` applies to all of them.
    async fn query(&self, store: &dyn Store, id: [u8; 32], now: UnixTime) -> LookupResult {
        let mut asked = std::mem::take(&mut *lock(&self.waiting));
        asked.retain(|lookup| !lookup.answer.is_closed());
        let ids = std::iter::once(id).chain(asked.iter().map(|lookup| lookup.id)).collect();
        let found = store.stored_tokens(ids, now).await;
        let of = |id: &[u8; 32]| {
            found.as_ref().map(|found| found.get(id).cloned()).map_err(Clone::clone)
        };
        for Lookup { id, answer } in asked {
            // The request may have stopped waiting.
            drop(answer.send(of(&id)));
        }
        of(&id)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_audit::Frontier;
    use exequatur_store::{AppendItem, StoredToken};
    use futures_util::{
        FutureExt as _,
        future::{FusedFuture as _, join_all},
    };

    use super::*;
    use crate::audit::faulty::FaultyStore;

    const NOW: UnixTime = UnixTime::from_seconds(1);

    /// Returns a store with data under the ids 0 to 9.
    async fn store() -> Arc<FaultyStore> {
        let store = FaultyStore::new().await;
        let token = |n: u8| StoredToken { id: [n; 32], expires_at: NOW, sealed: vec![n] };
        let append =
            AppendItem { stored_tokens: (0..10).map(token).collect(), ..AppendItem::default() };
        store.append(&Frontier::empty(), vec![append]).await.unwrap();
        store
    }

    #[tokio::test]
    async fn each_of_many_lookups_finds_its_own_data() {
        let store = store().await;
        let lookups = Lookups::new();
        let ids = (0..40).map(|n: u8| n % 20);
        let found = join_all(ids.clone().map(|n| lookups.find(&*store, [n; 32], NOW))).await;
        let expected = ids.map(|n| Ok((n < 10).then(|| vec![n])));
        assert!(found.into_iter().eq(expected));
    }

    #[tokio::test]
    async fn a_backlog_is_answered_together_also_if_it_exceeds_one_statement() {
        let store = store().await;
        let lookups = Lookups::new();
        let turn = lookups.turn.acquire().await.unwrap();
        let ids = (0..=u8::MAX).rev();
        let mut waiting: Vec<_> =
            ids.clone().map(|n| Box::pin(lookups.find(&*store, [n; 32], NOW))).collect();
        assert!(waiting.iter_mut().all(|lookup| lookup.now_or_never().is_none()));
        drop(turn);
        assert_eq!(waiting.remove(0).await, Ok(None));
        assert!(lock(&lookups.waiting).is_empty());
        let expected = ids.skip(1).map(|n| Ok((n < 10).then(|| vec![n])));
        assert!(join_all(waiting).await.into_iter().eq(expected));
    }

    #[tokio::test]
    async fn cancelled_request_does_not_cancel_other_lookups() {
        let store = store().await;
        let lookups = Lookups::new();
        let find = |n: u8| Box::pin(lookups.find(&*store, [n; 32], NOW).fuse());
        let mut first = find(1);
        let mut second = find(2);
        let mut third = find(3);
        // The first one sends a query, and the others wait, unless the database answers at once.
        for lookup in [&mut first, &mut second, &mut third] {
            drop(lookup.as_mut().now_or_never());
        }
        drop(first);
        // Now the second one sends a query for both, and is cancelled too.
        drop(second.as_mut().now_or_never());
        drop(second);
        if !third.is_terminated() {
            assert_eq!(third.await, Ok(Some(vec![3])));
        }
    }

    #[tokio::test]
    async fn a_lookup_keeps_its_place_when_its_query_is_cancelled() {
        let store = store().await;
        let lookups = Lookups::new();
        let turn = lookups.turn.acquire().await.unwrap();
        let find = |n: u8| Box::pin(lookups.find(&*store, [n; 32], NOW));
        let mut first = find(1);
        let mut second = find(2);
        for lookup in [&mut first, &mut second] {
            assert_eq!(lookup.as_mut().now_or_never(), None);
        }
        // The request that sends a query for both of them is cancelled.
        lock(&lookups.waiting).clear();
        drop(turn);
        // The second one is not polled, so it could not pass its turn on.
        assert_eq!(first.await, Ok(Some(vec![1])));
    }
}
