//! The operators' requests that wait for the task.
//!
//! Each kind has places of its own, and changes go first. Otherwise a viewer, or a pipeline that plans
//! in a loop, could fill the queue and prevent a rollback.

use exequatur_cluster::consensus::control::ControlError;
use exequatur_operator::{ManageRequest, manage::Source};
use exequatur_policy::operator::{Operator, Permission};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of requests of one kind that wait.
const PLACES: usize = 16;

/// A request with the channel for its answer.
pub(super) struct Request {
    pub(super) operator: Operator,
    pub(super) request: ManageRequest,
    pub(super) answer: oneshot::Sender<Result<Value, ControlError>>,
}

/// The end at which requests are added.
#[derive(Clone)]
pub(super) struct Entrance {
    changes: mpsc::Sender<Request>,
    operators: mpsc::Sender<Request>,
    viewers: mpsc::Sender<Request>,
}

/// The end of the task.
pub(super) struct Queue {
    pub(super) entrance: Entrance,
    changes: mpsc::Receiver<Request>,
    operators: mpsc::Receiver<Request>,
    viewers: mpsc::Receiver<Request>,
}

impl Entrance {
    /// Adds a request. Returns false if all places of its kind are taken.
    pub(super) fn add(&self, request: Request) -> bool {
        // `config rollback` begins with the plan for an earlier revision.
        let is_change = matches!(
            request.request,
            ManageRequest::Apply(_)
                | ManageRequest::Withdraw(_)
                | ManageRequest::Plan(Source::Revision(_))
        );
        let places = match request.operator.may(Permission::Deploy) {
            true if is_change => &self.changes,
            true => &self.operators,
            false => &self.viewers,
        };
        places.try_send(request).is_ok()
    }
}

impl Queue {
    pub(super) fn new() -> Self {
        let (to_changes, changes) = mpsc::channel(PLACES);
        let (to_operators, operators) = mpsc::channel(PLACES);
        let (to_viewers, viewers) = mpsc::channel(PLACES);
        let entrance =
            Entrance { changes: to_changes, operators: to_operators, viewers: to_viewers };
        Self { entrance, changes, operators, viewers }
    }

    /// Waits for the most urgent request. No request is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Option<Request> {
        tokio::select! {
            biased;
            request = self.changes.recv() => request,
            request = self.operators.recv() => request,
            request = self.viewers.recv() => request,
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_operator::manage::ApplyRequest;
    use exequatur_policy::{
        operator::{Role, Roles},
        revision::RevisionContent,
    };

    use super::*;

    fn request(role: Role, request: ManageRequest) -> Request {
        let operator = Roles::new([("uri".to_owned(), role)]).certified(&["uri"]).unwrap();
        Request { operator, request, answer: oneshot::channel().0 }
    }

    #[tokio::test]
    async fn a_change_has_a_place_and_goes_first_however_many_read() {
        let mut queue = Queue::new();
        let rollback = ManageRequest::Plan(Source::Revision(None));
        let plan =
            ManageRequest::Plan(Source::Files { content: RevisionContent::default(), path: None });
        for (role, reading) in [(Role::Viewer, &rollback), (Role::Admin, &plan)] {
            let added = (0..100).filter(|_| queue.entrance.add(request(role, reading.clone())));
            assert_eq!(added.count(), PLACES);
        }
        let apply = ManageRequest::Apply(Box::new(ApplyRequest::new(Source::Revision(None))));
        for change in [ManageRequest::Withdraw(None), rollback, apply] {
            assert!(queue.entrance.add(request(Role::Admin, change.clone())));
            let next = queue.next().await.unwrap();
            assert_eq!(next.request, change);
        }
        assert_eq!(queue.next().await.unwrap().request, plan);
    }
}
