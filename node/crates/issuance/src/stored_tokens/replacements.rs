//! Saves the rows of sessions in groups. Rows that arrive during a commit wait, and the next statement has
//! all of them. So under load, many requests share the cost of one commit.

use std::{pin::pin, sync::Mutex};

use exequatur_platform::sync::lock;
use exequatur_store::{Store, StoreError, StoredToken};
use tokio::sync::{Semaphore, oneshot};

/// The rows that wait. They never use more than one database connection.
pub(super) struct Replacements {
    waiting: Mutex<Vec<Replacement>>,
    /// Permits one statement at a time.
    turn: Semaphore,
}

struct Replacement {
    row: StoredToken,
    answer: oneshot::Sender<Result<(), StoreError>>,
}

impl Replacements {
    pub(super) const fn new() -> Self {
        Self { waiting: Mutex::new(Vec::new()), turn: Semaphore::const_new(1) }
    }

    /// Saves a row unless one with its id expires as late, and waits until that is durable.
    pub(super) async fn save(&self, store: &dyn Store, row: StoredToken) -> Result<(), StoreError> {
        let mut turn = pin!(self.turn.acquire());
        // If the request that sent the statement for this row is cancelled, the row waits again.
        loop {
            let (answer, mut answered) = oneshot::channel();
            lock(&self.waiting).push(Replacement { row: row.clone(), answer });
            tokio::select! {
                biased;
                saved = &mut answered => {
                    if let Ok(saved) = saved {
                        return saved;
                    }
                }
                // The semaphore is never closed, so there is no error.
                _turn = &mut turn => {
                    drop(answered);
                    return self.save_all(store, row).await;
                }
            }
        }
    }

    async fn save_all(&self, store: &dyn Store, own: StoredToken) -> Result<(), StoreError> {
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        let open = waiting.into_iter().filter(|waiting| !waiting.answer.is_closed());
        let (mut rows, answers): (Vec<_>, Vec<_>) =
            open.map(|Replacement { row, answer }| (row, answer)).unzip();
        rows.push(own);
        let saved = store.retention().replace_stored(rows).await;
        for answer in answers {
            // The request may have stopped waiting.
            drop(answer.send(saved.clone()));
        }
        saved
    }
}
