//! Work that may take longer than a request may. It continues while the caller repeats the request.

use std::time::Duration;

use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::error::ReadingError;

/// The time without a repetition after which work neither blocks other requests nor answers one.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// At most one piece of work, for a request of type `K`.
pub(super) struct Resumable<K, T>(Mutex<Option<Pending<K, T>>>);

struct Pending<K, T> {
    request: K,
    task: JoinSet<T>,
    left_at: Instant,
}

impl<K, T> Default for Resumable<K, T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<K: PartialEq, T: Send + 'static> Resumable<K, T> {
    /// Begins `work` unless it runs for the same request, and waits for its result for at most `wait`.
    ///
    /// # Errors
    /// [`ReadingError::Searching`] if this work or that of another request has not ended.
    pub(super) async fn resume(
        &self,
        request: K,
        wait: Duration,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ReadingError> {
        let mut slot = self.0.lock().await;
        slot.take_if(|pending| pending.left_at.elapsed() > ABANDONED_AFTER);
        if slot.as_ref().is_some_and(|pending| pending.request != request) {
            return Err(ReadingError::Searching);
        }
        // The task leaves the slot, so that it ends if this request is cancelled.
        let mut task = slot.take().map(|pending| pending.task).unwrap_or_default();
        if task.is_empty() {
            task.spawn(work);
        }
        let Ok(ended) = timeout(wait, task.join_next()).await else {
            *slot = Some(Pending { request, task, left_at: Instant::now() });
            return Err(ReadingError::Searching);
        };
        ended.and_then(Result::ok).ok_or(ReadingError::SearchInterrupted)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_repeated_request_gets_the_result_of_the_first_one() {
        const LONG: Duration = Duration::from_secs(600);
        let searches = Resumable::<char, u8>::default();
        let (end, ended) = oneshot::channel();
        let first = searches.resume('a', Duration::ZERO, async { ended.await.unwrap() }).await;
        assert!(matches!(first, Err(ReadingError::Searching)));
        let other = searches.resume('b', LONG, ready(2)).await;
        assert!(matches!(other, Err(ReadingError::Searching)));
        end.send(1).unwrap();
        assert_eq!(searches.resume('a', LONG, ready(3)).await.unwrap(), 1);
        assert_eq!(searches.resume('b', LONG, ready(2)).await.unwrap(), 2);
    }
}
