//! Limits the introspection requests that wait for a provider at the same time, in total and for
//! each client.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_platform::sync::lock;

/// The maximum number of simultaneous requests. More are refused, so that a slow provider does not
/// delay other requests.
pub(super) const QUESTIONS_MAX: usize = 32;
/// The maximum number of simultaneous requests for one client. A client that forwards the texts of
/// strangers then leaves half of the capacity to others.
const OF_CLIENT_MAX: usize = QUESTIONS_MAX / 2;

/// The number of waiting requests of each client.
#[derive(Default)]
pub(super) struct Questions(Mutex<BTreeMap<String, usize>>);

/// The permission for one request. It ends when it is dropped.
pub(super) struct Permit<'q> {
    questions: &'q Questions,
    client: String,
}

impl Questions {
    /// Begins a request for a client, or returns `None` if too many are waiting.
    pub(super) fn begin(&self, client: &str) -> Option<Permit<'_>> {
        let mut waiting = lock(&self.0);
        let of_client = waiting.get(client).copied().unwrap_or_default();
        if of_client >= OF_CLIENT_MAX || waiting.values().sum::<usize>() >= QUESTIONS_MAX {
            return None;
        }
        waiting.insert(client.to_owned(), of_client + 1);
        drop(waiting);
        Some(Permit { questions: self, client: client.to_owned() })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut waiting = lock(&self.questions.0);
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
            std::iter::from_fn(|| questions.begin(client)).take(wanted).collect()
        };
        let mut loud = begin("loud", 100);
        assert_eq!(loud.len(), 16);
        let other = begin("other", 10);
        assert_eq!((other.len(), begin("third", 100).len()), (10, 6));
        loud.pop();
        assert_eq!(begin("loud", 100).len(), 1);
        drop((loud, other));
        assert!(lock(&questions.0).is_empty());
    }
}
