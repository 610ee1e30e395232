//! Limits the introspection requests at a provider, in total and for each client.
//!
//! Requests arrive in bursts. Without a queue, some would be refused long before the provider is busy
//! all the time.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_platform::{clock::within, sync::lock};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The maximum number of simultaneous requests to the provider. Strangers can cause them, so this is
/// also the provider's protection.
const SENT_MAX: usize = 32;
/// The maximum number of requests that are sent or queued. More are refused, so that a slow provider
/// does not delay other requests.
pub(super) const QUESTIONS_MAX: usize = 4 * SENT_MAX;
/// The same for one client. A client that forwards the texts of strangers then leaves half of the
/// capacity to others.
const OF_CLIENT_MAX: usize = QUESTIONS_MAX / 2;
/// The longest time in the queue. Without it, a request would wait for the deadlines of all those
/// before it if the provider hangs.
const QUEUED_MAX: Duration = Duration::from_secs(1);

/// The requests that are sent or queued.
pub(super) struct Questions {
    /// Their number, by client.
    waiting: Mutex<BTreeMap<String, usize>>,
    turns: Semaphore,
}

/// The permission for one request. It ends when it is dropped.
pub(super) struct Permit<'q> {
    questions: &'q Questions,
    client: String,
    /// `None` while the request is queued.
    turn: Option<SemaphorePermit<'q>>,
}

impl Default for Questions {
    fn default() -> Self {
        Self { waiting: Mutex::default(), turns: Semaphore::new(SENT_MAX) }
    }
}

impl Questions {
    /// Waits until a request may be sent for a client. Returns `None` if too many are waiting, or if
    /// its turn does not come in time.
    pub(super) async fn begin(&self, client: &str) -> Option<Permit<'_>> {
        let mut permit = self.enqueue(client)?;
        permit.turn.replace(within(QUEUED_MAX, self.turns.acquire()).await.ok()?.ok()?);
        Some(permit)
    }

    fn enqueue(&self, client: &str) -> Option<Permit<'_>> {
        let mut waiting = lock(&self.waiting);
        let of_client = waiting.get(client).copied().unwrap_or_default();
        if of_client >= OF_CLIENT_MAX || waiting.values().sum::<usize>() >= QUESTIONS_MAX {
            return None;
        }
        waiting.insert(client.to_owned(), of_client + 1);
        drop(waiting);
        Some(Permit { questions: self, client: client.to_owned(), turn: None })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut waiting = lock(&self.questions.waiting);
        match waiting.get_mut(&self.client) {
            Some(number) if *number > 1 => *number -= 1,
            Some(_) | None => {
                // The entry is removed at zero, so that the map has only clients that wait.
                waiting.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_leaves_half_of_the_capacity_to_others() {
        let questions = Questions::default();
        let begin = |client: &str, wanted: usize| -> Vec<Permit<'_>> {
            std::iter::from_fn(|| questions.enqueue(client)).take(wanted).collect()
        };
        let mut loud = begin("loud", 100);
        assert_eq!(loud.len(), 64);
        let other = begin("other", 10);
        assert_eq!((other.len(), begin("third", 100).len()), (10, 54));
        loud.pop();
        assert_eq!(begin("loud", 100).len(), 1);
        drop((loud, other));
        assert!(lock(&questions.waiting).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_leaves_the_queue_if_the_provider_hangs() {
        let questions = Questions::default();
        let mut sent = Vec::new();
        for _ in 0..SENT_MAX {
            sent.push(questions.begin("gateway").await.unwrap());
        }
        assert!(questions.begin("other").await.is_none());
        assert!(!lock(&questions.waiting).contains_key("other"));
        sent.pop();
        assert!(questions.begin("other").await.is_some());
    }
}
