//! The audit rule for operators: record, act, record the outcome.
//!
//! This is the only place that has the rule. [`Recorder::act`] alone can make a [`RecordedAction`], and
//! whatever changes something for an operator demands one. So acting without a record does not compile.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_audit::{Action, AuditRecord, Event};
use exequatur_issuance::audit::{AuditItem, AuditLog, RecordBacklog, RecordError};
use exequatur_platform::{
    clock::{Clock, within},
    entropy::Entropy,
    sync::lock,
};
use exequatur_policy::{operator::Operator, revision::record_parts};

use super::{AdminError, Cause, OperatorRequestId};

/// The time for which a [deferrable](Durability::Deferrable) record delays its action. A database that
/// works answers well within it.
const DEFER_AFTER: Duration = Duration::from_millis(500);

/// What an operator is about to do, as the audit log states it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    /// The action.
    pub action: Action,
    /// What the action applies to, as one line without personal data.
    pub target: Option<String>,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// Whether the action waits for the database.
    pub durability: Durability,
}

/// Whether an action may take effect while the audit log's database is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The record is durable before the action begins. Without the database, nothing is done.
    Required,
    /// The records may wait in memory until the database is back. This is only for actions that take
    /// access away, where refusing to act would be the greater risk.
    Deferrable,
}

/// Writes the records of operators' actions. It is cheap to clone.
#[derive(Clone)]
pub struct Recorder {
    audit: AuditLog,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// Keeps deferrable records while the database is down.
    backlog: Option<Arc<dyn RecordBacklog>>,
}

/// The proof that the audit log has the beginning of an action. It is cheap to clone.
#[derive(Clone)]
pub struct RecordedAction(Arc<ActionState>);

struct ActionState {
    recorder: Recorder,
    operator: Operator,
    id: OperatorRequestId,
    /// The target that the record of the outcome names.
    target: Mutex<Option<String>>,
}

impl Intent {
    /// Creates an intent without a reason, whose record must be durable first.
    #[must_use]
    pub const fn new(action: Action, target: Option<String>) -> Self {
        Self { action, target, reason: None, durability: Durability::Required }
    }
}

impl Recorder {
    /// Creates a recorder. Without a backlog, no record is deferred.
    #[must_use]
    pub fn new(
        audit: AuditLog,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        backlog: Option<Arc<dyn RecordBacklog>>,
    ) -> Self {
        Self { audit, clock, entropy, backlog }
    }

    /// Records an intent, runs its effect, and records the outcome, all under a new request id.
    /// This is for actions that no request has caused, such as those of the node's watch of its
    /// files.
    ///
    /// # Errors
    /// The error of the effect, or [`Cause::AuditUnavailable`] if the intent cannot be recorded. The
    /// effect has not begun then.
    pub async fn act<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        operator: &Operator,
        intent: Intent,
        effect: impl FnOnce(RecordedAction) -> F,
    ) -> Result<T, AdminError> {
        self.act_as(self.draw_id()?, operator, intent, effect).await
    }

    /// Acts like [`Self::act`], under the id of an operator's request.
    pub(super) async fn act_as<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        id: OperatorRequestId,
        operator: &Operator,
        intent: Intent,
        effect: impl FnOnce(RecordedAction) -> F,
    ) -> Result<T, AdminError> {
        let Intent { action, target, reason, durability } = intent;
        let name = operator.name().to_owned();
        let acting = Event::OperatorActing {
            operator: name.clone(),
            action,
            target: target.clone(),
            reason,
        };
        self.record(Some(id), acting, durability).await.map_err(|error| unrecorded(&error))?;
        let recorded = RecordedAction(Arc::new(ActionState {
            recorder: self.clone(),
            operator: operator.clone(),
            id,
            target: Mutex::new(target),
        }));
        let result = effect(recorded.clone()).await;
        let outcome = result.as_ref().map_or_else(|error| error.cause.as_str(), |_| "done");
        let target = lock(&recorded.0.target).clone();
        let acted = Event::OperatorActed { operator: name, action, target, outcome };
        // The action has happened, so its operator must learn the outcome whether or not the log does.
        if let Err(error) = self.record(Some(id), acted, durability).await {
            tracing::error!(action = action.as_str(), request_id = %id, outcome, %error,
                "cannot record the outcome of an operator's action in the audit log");
        }
        result
    }

    pub(super) fn draw_id(&self) -> Result<OperatorRequestId, AdminError> {
        OperatorRequestId::draw(self.entropy.as_ref())
            .map_err(|error| AdminError::local(format_args!("nothing was done: {error}")))
    }

    /// Writes one record, and waits for it as its durability demands.
    pub(super) async fn record(
        &self,
        id: Option<OperatorRequestId>,
        event: Event,
        durability: Durability,
    ) -> Result<(), RecordError> {
        let record = AuditRecord::new(self.clock.now(), id.map(|id| id.to_string()), event);
        let (Durability::Deferrable, Some(backlog)) = (durability, &self.backlog) else {
            return self.audit.record_only(&record).await.map(drop);
        };
        let item = AuditItem::from_record(&record).map_err(|_| RecordError::Unavailable)?;
        // The record enters the backlog before the wait begins, so giving up loses nothing.
        within(DEFER_AFTER, backlog.record_eventually(&self.audit, item)).await.unwrap_or(Ok(()))
    }
}

impl RecordedAction {
    /// Returns the operator who acts.
    #[must_use]
    pub fn operator(&self) -> &Operator {
        &self.0.operator
    }

    /// Returns the id that all records of the action have.
    #[must_use]
    pub fn id(&self) -> OperatorRequestId {
        self.0.id
    }

    /// Records details that are known only once the action has begun, such as the differences of a
    /// revision, and waits until they are durable. Long `lines` take several records. These are
    /// numbered, so that a reader sees whether one is missing.
    ///
    /// # Errors
    /// [`Cause::AuditUnavailable`]. The action must not take effect then.
    pub async fn describe(&self, target: &str, lines: &[String]) -> Result<(), AdminError> {
        let parts = record_parts(lines);
        let count = parts.len();
        if count == 0 {
            return self.record_detail(target.to_owned(), None).await;
        }
        for (number, part) in (1..).zip(parts) {
            self.record_detail(format!("{target}, part {number} of {count}"), Some(part)).await?;
        }
        Ok(())
    }

    /// Replaces the target for the record of the outcome, for example by the number that a new
    /// revision has got.
    pub fn set_target(&self, target: String) {
        *lock(&self.0.target) = Some(target);
    }

    async fn record_detail(&self, target: String, text: Option<String>) -> Result<(), AdminError> {
        let event = Event::OperatorActing {
            operator: self.operator().name().to_owned(),
            action: Action::DescribeChange,
            target: Some(target),
            reason: text,
        };
        let recorded = self.0.recorder.record(Some(self.id()), event, Durability::Required);
        recorded.await.map_err(|error| unrecorded(&error))
    }
}

pub(super) fn unrecorded(error: &RecordError) -> AdminError {
    let text =
        format_args!("nothing was done, because the audit log cannot record the action: {error}");
    AdminError::new(Cause::AuditUnavailable, text)
}
