//! The operators' requests that wait for the task.
//!
//! Each kind has places of its own, and changes go first. Otherwise a viewer, or a pipeline that plans
//! in a loop, could fill the queue and prevent a rollback.

use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use super::Revisions;

/// The maximum number of requests of one kind that wait.
const PLACES: usize = 16;

/// A request, which sends its own answer.
pub(super) type Job = Box<dyn FnOnce(&mut Revisions) -> BoxFuture<'_, ()> + Send>;

/// The kinds of requests, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Changes,
    /// Requests of those who may deploy, which change nothing.
    Checks,
    /// Requests that every role may make.
    Reads,
}

/// The end at which requests are added.
pub(super) struct Entrance<T> {
    changes: mpsc::Sender<T>,
    checks: mpsc::Sender<T>,
    reads: mpsc::Sender<T>,
}

/// The end of the task.
pub(super) struct Queue<T> {
    pub(super) entrance: Entrance<T>,
    changes: mpsc::Receiver<T>,
    checks: mpsc::Receiver<T>,
    reads: mpsc::Receiver<T>,
}

impl<T> Clone for Entrance<T> {
    fn clone(&self) -> Self {
        Self {
            changes: self.changes.clone(),
            checks: self.checks.clone(),
            reads: self.reads.clone(),
        }
    }
}

impl<T> Entrance<T> {
    /// Adds a request. Returns false if all places of its kind are taken.
    pub(super) fn add(&self, lane: Lane, request: T) -> bool {
        let places = match lane {
            Lane::Changes => &self.changes,
            Lane::Checks => &self.checks,
            Lane::Reads => &self.reads,
        };
        places.try_send(request).is_ok()
    }
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        let (to_changes, changes) = mpsc::channel(PLACES);
        let (to_checks, checks) = mpsc::channel(PLACES);
        let (to_reads, reads) = mpsc::channel(PLACES);
        let entrance = Entrance { changes: to_changes, checks: to_checks, reads: to_reads };
        Self { entrance, changes, checks, reads }
    }

    /// Waits for the most urgent request. No request is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Option<T> {
        tokio::select! {
            biased;
            request = self.changes.recv() => request,
            request = self.checks.recv() => request,
            request = self.reads.recv() => request,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_has_a_place_and_goes_first_however_many_read() {
        let mut queue = Queue::new();
        for lane in [Lane::Reads, Lane::Checks] {
            assert_eq!((0..100).filter(|_| queue.entrance.add(lane, lane)).count(), PLACES);
        }
        assert!(queue.entrance.add(Lane::Changes, Lane::Changes));
        assert_eq!(queue.next().await, Some(Lane::Changes));
        assert_eq!(queue.next().await, Some(Lane::Checks));
    }
}
