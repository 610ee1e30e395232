//! The operators' requests that wait for the task.
//!
//! Each kind has a bounded queue of its own, and the most urgent kind goes first. Otherwise a
//! viewer, or a pipeline that plans in a loop, could fill the queue and prevent a rollback. A
//! rollback does not wait for the request in progress either: that request is cancelled, unless it
//! has begun to replace the revision pointer.

use exequatur_admin_api::{AdminError, Cause};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};

use super::Revisions;

/// The maximum number of requests of one kind that wait.
const PLACES: usize = 16;

/// A request, which sends its own answer.
pub(super) type Job = Box<dyn FnOnce(&mut Revisions) -> BoxFuture<'_, ()> + Send>;

/// The kinds of requests, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Rollbacks, their plans, and withdrawals of a candidate.
    Rollbacks,
    Changes,
    /// Requests of deployers that change nothing.
    Checks,
    /// Requests that every role may make.
    Reads,
}

/// The sending end of the queue.
pub(super) struct Entrance<T> {
    /// In the order of [`Lane`].
    lanes: [mpsc::Sender<T>; 4],
    /// The number of rollbacks that wait.
    rollbacks: watch::Sender<usize>,
}

/// The receiving end of the queue, which the task owns.
pub(super) struct Queue<T> {
    pub(super) entrance: Entrance<T>,
    lanes: [mpsc::Receiver<T>; 4],
}

/// Returns the error of a request that has given way to a rollback.
pub(super) fn gave_way() -> AdminError {
    let text = "nothing was changed, because a rollback went first: plan again";
    AdminError::new(Cause::InProgress, text)
}

/// Does some work, but drops it once `overtaken` resolves.
pub(super) async fn unless<T>(
    overtaken: impl Future<Output = ()>,
    work: impl Future<Output = T>,
) -> Result<T, AdminError> {
    tokio::select! {
        biased;
        () = overtaken => Err(gave_way()),
        done = work => Ok(done),
    }
}

impl<T> Clone for Entrance<T> {
    fn clone(&self) -> Self {
        Self { lanes: self.lanes.clone(), rollbacks: self.rollbacks.clone() }
    }
}

impl<T> Entrance<T> {
    /// Adds a request. Returns false if the queue of its kind is full, or the task has ended.
    pub(super) fn add(&self, lane: Lane, request: T) -> bool {
        let [rollbacks, changes, checks, reads] = &self.lanes;
        let places = match lane {
            Lane::Rollbacks => rollbacks,
            Lane::Changes => changes,
            Lane::Checks => checks,
            Lane::Reads => reads,
        };
        let Ok(place) = places.try_reserve() else { return false };
        // Counted first, because the task counts down as soon as it has the request.
        if lane == Lane::Rollbacks {
            self.rollbacks.send_modify(|waiting| *waiting += 1);
        }
        place.send(request);
        true
    }
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        let [rollbacks, changes, checks, reads] = [(); 4].map(|()| mpsc::channel(PLACES));
        let lanes = [rollbacks.0, changes.0, checks.0, reads.0];
        let entrance = Entrance { lanes, rollbacks: watch::Sender::new(0) };
        Self { entrance, lanes: [rollbacks.1, changes.1, checks.1, reads.1] }
    }

    /// Waits for the most urgent request. No request is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Option<(Lane, T)> {
        let [rollbacks, changes, checks, reads] = &mut self.lanes;
        let (lane, request) = tokio::select! {
            biased;
            request = rollbacks.recv() => (Lane::Rollbacks, request?),
            request = changes.recv() => (Lane::Changes, request?),
            request = checks.recv() => (Lane::Checks, request?),
            request = reads.recv() => (Lane::Reads, request?),
        };
        if lane == Lane::Rollbacks {
            self.entrance.rollbacks.send_modify(|waiting| *waiting -= 1);
        }
        Some((lane, request))
    }

    /// Returns whether a rollback waits.
    pub(super) fn has_rollback(&self) -> bool {
        *self.entrance.rollbacks.borrow() > 0
    }

    /// Resolves once a rollback waits.
    pub(super) fn rollback_arrival(&self) -> BoxFuture<'static, ()> {
        let mut waiting = self.entrance.rollbacks.subscribe();
        // The sender lives as long as the task that asks.
        Box::pin(async move { drop(waiting.wait_for(|waiting| *waiting > 0).await) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_has_a_place_and_goes_first_however_many_read() {
        let mut queue = Queue::new();
        for lane in [Lane::Reads, Lane::Checks] {
            assert_eq!((0..100).filter(|_| queue.entrance.add(lane, ())).count(), PLACES);
        }
        assert!(queue.entrance.add(Lane::Changes, ()) && !queue.has_rollback());
        assert!(queue.entrance.add(Lane::Rollbacks, ()) && queue.has_rollback());
        for lane in [Lane::Rollbacks, Lane::Changes, Lane::Checks] {
            assert_eq!(queue.next().await, Some((lane, ())));
            assert!(!queue.has_rollback());
        }
    }
}
