//! Runs operator actions one at a time. It records each action, runs it, and records the outcome.
//! An action continues if the operator disconnects.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, Event};
use exequatur_cluster::consensus::control::Cluster;
use exequatur_issuance::audit::AuditLog;
use exequatur_platform::clock::Clock;
use exequatur_policy::operator::{Action, Operator};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    OperatorRequestId,
    action::{ActionOutput, Order},
    error::{AdminError, Cause},
};

/// The maximum number of waiting actions. There are few operators, and each action waits for the
/// previous ones.
pub(super) const QUEUE_MAX: usize = 16;

/// The maximum time of one action. A change of voters needs two commits across the slowest link.
const ACTION_MAX: Duration = Duration::from_secs(30);

/// The number of completed requests that are remembered. An operator repeats only a recent request.
const REMEMBERED_MAX: usize = 128;

/// An action, and the channel to its caller.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) operator: Operator,
    pub(super) id: OperatorRequestId,
    pub(super) order: Order,
    pub(super) answer: oneshot::Sender<Result<CompletedAction, AdminError>>,
}

/// The result of a completed action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CompletedAction {
    pub(super) returned: ActionOutput,
    pub(super) repeated: bool,
}

/// Runs operator actions. The supervisor runs the worker. Dropping it stops the current action.
pub struct AdminWorker {
    cluster: Arc<dyn Cluster>,
    audit: AuditLog,
    clock: Arc<dyn Clock>,
    queue: mpsc::Receiver<Job>,
    remembered: VecDeque<CompletedRequest>,
}

/// A completed request.
struct CompletedRequest {
    operator: String,
    id: OperatorRequestId,
    order: Order,
    returned: ActionOutput,
}

impl AdminWorker {
    pub(super) fn new(
        cluster: Arc<dyn Cluster>,
        audit: AuditLog,
        clock: Arc<dyn Clock>,
    ) -> (mpsc::Sender<Job>, Self) {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        (sender, Self { cluster, audit, clock, queue, remembered: VecDeque::new() })
    }

    /// Runs actions until every [`AdminService`](super::AdminService) is dropped.
    pub async fn run(mut self) {
        while let Some(Job { operator, id, order, answer }) = self.queue.recv().await {
            // The caller has gone before the action began. The action must not take effect later
            // without the operator's knowledge.
            if answer.is_closed() {
                continue;
            }
            let outcome = self.serve(&operator, id, order).await;
            // The caller may have gone. The audit log contains the outcome.
            let _ = answer.send(outcome);
        }
    }

    async fn serve(
        &mut self,
        operator: &Operator,
        id: OperatorRequestId,
        order: Order,
    ) -> Result<CompletedAction, AdminError> {
        let known = self.remembered.iter().find(|r| r.id == id && r.operator == operator.name());
        if let Some(known) = known {
            if known.order != order {
                let text =
                    "the request id was already used for another request: generate a new one";
                return Err(AdminError::new(Cause::RequestIdReused, text));
            }
            return Ok(CompletedAction { returned: known.returned.clone(), repeated: true });
        }
        let attests = matches!(order.action(), Action::Attest | Action::ShareKey);
        if attests && self.audit.halted().is_some() {
            let text = "the audit log does not match the one anchored in the ledger, so it cannot \
                        attest anything";
            return Err(AdminError::new(Cause::AuditUnavailable, text));
        }
        self.record_acting(operator, id, &order).await?;
        let acting = order.clone().execute(self.cluster.as_ref(), operator.name());
        let outcome = match timeout(ACTION_MAX, acting).await {
            Ok(outcome) => outcome.map_err(AdminError::from),
            Err(_late) => Err(AdminError::new(Cause::Deadline, late())),
        };
        // The node does not learn the outcome of what the command line does.
        if !matches!(order, Order::Record(..)) {
            self.record_acted(operator, id, &order, &outcome).await;
        }
        let returned = outcome?;
        if self.remembered.len() == REMEMBERED_MAX {
            self.remembered.pop_front();
        }
        self.remembered.push_back(CompletedRequest {
            operator: operator.name().to_owned(),
            id,
            order,
            returned: returned.clone(),
        });
        Ok(CompletedAction { returned, repeated: false })
    }

    async fn record_acting(
        &self,
        operator: &Operator,
        id: OperatorRequestId,
        order: &Order,
    ) -> Result<(), AdminError> {
        let event = Event::OperatorActing {
            operator: operator.name().to_owned(),
            action: order.action().as_str(),
            target: order.target(),
            reason: None,
        };
        record(&self.audit, self.clock.as_ref(), Some(id), event).await
    }

    /// Records the outcome of an action that has taken effect. If that fails, the process log
    /// contains an error, and the audit log keeps the record of the action's beginning.
    async fn record_acted(
        &self,
        operator: &Operator,
        id: OperatorRequestId,
        order: &Order,
        outcome: &Result<ActionOutput, AdminError>,
    ) {
        let outcome = outcome.as_ref().map_or_else(|unmet| unmet.cause.as_str(), |_| "done");
        let action = order.action();
        let event = Event::OperatorActed {
            operator: operator.name().to_owned(),
            action: action.as_str(),
            target: order.target(),
            outcome,
        };
        if record(&self.audit, self.clock.as_ref(), Some(id), event).await.is_err() {
            tracing::error!(%action, request_id = %id, outcome,
                "cannot record the outcome of an operator's action in the audit log");
        }
    }
}

/// Writes an audit record and waits until it is durable.
pub(super) async fn record(
    audit: &AuditLog,
    clock: &dyn Clock,
    id: Option<OperatorRequestId>,
    event: Event,
) -> Result<(), AdminError> {
    let record = AuditRecord::new(clock.now(), id.map(|id| id.to_string()), event);
    audit.record_only(&record).await.map(|_| ()).map_err(|why| {
        let text =
            format_args!("nothing was done, because the audit log cannot record the action: {why}");
        AdminError::new(Cause::AuditUnavailable, text)
    })
}

fn late() -> String {
    format!(
        "the action did not end within {} s and may or may not take effect: check the status, then \
         repeat it",
        ACTION_MAX.as_secs()
    )
}
