//! The handle on the audit log. It waits until a record is durable, or returns the reason why the
//! record is not.

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_audit::{AuditRecord, Halt};
use exequatur_core::{refusal, time::UnixTime};
use exequatur_exchange::{
    authorization::Authorization,
    seal::SealError,
    single_use::Replay,
    token::{TokenKind, UnsignedToken},
};
use exequatur_ledger::revocation::Revocation;
use exequatur_platform::{
    clock::within,
    failpoint,
    sync::lock,
    telemetry::{
        health::HealthCheck,
        spans::{DatabaseOperation, Outcome, Span},
    },
};
use exequatur_policy::region_policy::TokenForm;
use exequatur_store::{AppendItem, Head, LogId, RowMac, StoreError, StreamPosition};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot, watch};

use super::{IssuedToken, OutboxRow, QUEUE_MAX, RecordedLoss, ReplayEntry, StoredToken};
use crate::keyring::thumbprint;

/// The maximum size in bytes of a record with its personal part. It is many times larger than the
/// claims and rules of a token of 2 KiB. With its salts, each part fits into the 65,535 bytes of an
/// entry in a tile.
pub const RECORD_BYTES_MAX: usize = 65_000;

/// The maximum time that a caller waits, and that a transaction of the writer takes. Few clients
/// have a shorter deadline, and a local save takes a hundredth of this time.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(2);

/// A record, and the data that must be saved in the same transaction.
#[derive(Clone, Debug, Default)]
pub struct AuditItem {
    /// The public part of the record, as JSON bytes. Nothing may be issued for an item without a
    /// record.
    pub record: Option<Vec<u8>>,
    /// The part with personal data, as JSON bytes. It can be erased later.
    pub personal: Option<Vec<u8>>,
    /// The data that is saved with the record. Its own record is empty until it is sealed.
    pub append: AppendItem,
    /// Ends the login that the request begins or continues.
    pub login: Option<Revocation>,
    /// The time at which the oldest single-use value of the request was made, and its replay key.
    pub oldest_value: Option<(UnixTime, [u8; 32])>,
}

impl AuditItem {
    /// Creates an item with only a record.
    pub fn from_record(record: &AuditRecord) -> Result<Self, serde_json::Error> {
        Ok(Self {
            record: Some(record.to_json()?),
            personal: record.personal_to_json()?,
            append: AppendItem { recorded_at: record.at(), ..AppendItem::default() },
            login: None,
            oldest_value: None,
        })
    }

    /// Adds a value that may be used only once.
    #[must_use]
    pub fn once(mut self, used: Replay) -> Self {
        self.append.replays.push(ReplayEntry { key: used.key, expires_at: used.expires });
        // The oldest value decides whether the item predates a loss, after which the log cannot
        // tell whether the value was used.
        self.oldest_value =
            self.oldest_value.into_iter().chain(used.made_at.zip(Some(used.key))).min();
        self
    }

    /// Deletes the replay entries with these keys, so that their values count as new again.
    #[must_use]
    pub fn forgetting(mut self, keys: impl IntoIterator<Item = [u8; 32]>) -> Self {
        self.append.taken_back.extend(keys);
        self
    }

    /// Adds the identifiers by which the issued access token or border grant can be revoked.
    #[must_use]
    pub fn issuing(mut self, authorization: &Authorization) -> Self {
        let UnsignedToken { kind, form, status, expires, sealed, .. } = &authorization.token;
        let (expires_at, dies_with_key) = match kind {
            // An opaque token has no signature, so it survives the revocation of a key.
            TokenKind::AccessToken => (*expires, *form != TokenForm::Opaque),
            // Tokens that other regions issued for the grant stay valid after the key was revoked.
            TokenKind::BorderGrant { until, .. } => (*until, false),
            // An outside server receives no revocations, so there is nothing to mark.
            TokenKind::IdentityAssertion => return self,
        };
        let login = authorization.continuation.as_ref().and_then(|next| next.login.as_ref());
        self.login = login.map(|login| login.revocation());
        let kid = dies_with_key.then(|| thumbprint(authorization.key.as_str())).flatten();
        let token = IssuedToken {
            list_id: status.list.bits(),
            index: status.index,
            expires_at,
            trailer: authorization.trailer.to_bytes(),
            kid: kid.map(|kid| kid.0),
            abroad: has_remote_readers(sealed),
            mac: RowMac::default(),
        };
        // Each actor gets an entry of its own, so that a revocation of the actor finds the token
        // too.
        let acting = authorization.trailer.of_actors();
        self.append.acting =
            acting.map(|actor| IssuedToken { trailer: actor.to_bytes(), ..token }).collect();
        self.append.issued = Some(token);
        self
    }

    /// Adds the stored data of an issued token.
    #[must_use]
    pub fn storing(mut self, stored_tokens: impl IntoIterator<Item = StoredToken>) -> Self {
        self.append.stored_tokens.extend(stored_tokens);
        self
    }

    /// Makes the border grant or refresh token of this request valid again, because no token was
    /// delivered for it. Saving the item fails with [`RecordError::Replayed`] if another request
    /// has returned the next refresh token in the meantime.
    #[must_use]
    pub fn taking_back(mut self, authorization: &Authorization) -> Self {
        // Only grants are taken back. The client can make a new assertion or proof, but not a new
        // grant.
        let grants = [refusal::GRANT_REPLAYED, refusal::REFRESH_TOKEN_REUSED];
        let used = authorization.replays.iter().filter(|used| grants.contains(&used.refusal));
        self.append.taken_back.extend(used.map(|used| used.key));
        let next = authorization.continuation.as_ref();
        let Some((next, undelivered)) = next.and_then(|next| Some((next, next.undelivered()?)))
        else {
            return self;
        };
        self.append.taken_back.extend([next.refresh_token.stored_id(), undelivered.key]);
        self.once(undelivered)
    }

    /// Adds revocations to send to the federation.
    #[must_use]
    pub fn leaving(mut self, rows: Vec<OutboxRow>) -> Self {
        self.append.outbox.extend(rows);
        self
    }
}

/// Returns whether other regions may accept a token with this sealed data. Each region that reads it
/// has its own part.
fn has_remote_readers(sealed: &Value) -> bool {
    failpoint!("abroad-not-noted", false);
    sealed.as_array().is_some_and(|readers| readers.len() > 1)
}

/// The position of a saved record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedRecord {
    /// The number of the record in this node's log, from zero.
    pub seq: u64,
}

/// The reason why a record may not be durable. No token may be issued in this case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A single-use value was used before, or may have been in records that are lost. Nothing of this request was saved.
    #[error("the value may be used only once and was used before")]
    Replayed {
        /// The key of the value's replay entry.
        key: [u8; 32],
    },
    /// Too many records are waiting. Nothing was saved.
    #[error("the audit log is overloaded: try again")]
    Overloaded,
    /// The record is too long. Nothing was saved.
    #[error("the audit record has {got} bytes, but may have at most {RECORD_BYTES_MAX}")]
    TooLarge {
        /// The length of the record with its personal part, in bytes.
        got: usize,
    },
    /// The database has no space left. Nothing was saved.
    #[error("the region's database is full: add space; the node then resumes issuing by itself")]
    Full,
    /// Another process writes this log. This process can no longer write it.
    #[error("another process took over this audit log: this node stops")]
    Fenced,
    /// A log has lost records or was changed, and the node waits for an operator.
    #[error("the audit log is halted: run `exequatur audit new-origin`")]
    Halted,
    /// The database did not answer in time, or reported an error.
    #[error("the audit log cannot be written now")]
    Unavailable,
}

/// The reason why the log cannot be written, for readiness and operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditFault {
    /// The database reported an error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A transaction took too long.
    #[error("the region's database does not answer within {} s", WAIT_MAX.as_secs())]
    Deadline,
    /// The source of randomness failed, so no salts can be generated.
    #[error(transparent)]
    Entropy(#[from] exequatur_platform::entropy::EntropyError),
    /// Personal data cannot be encrypted.
    #[error("cannot encrypt the personal data of an audit record")]
    Seal(#[from] SealError),
    /// A record of the writer itself cannot be encoded.
    #[error("cannot encode an audit record as JSON")]
    Encoding,
    /// The writer is not running.
    #[error("the audit writer has stopped: restart the node")]
    Stopped,
}

/// A value whose audit record is durable. Only this module can create it:
///
/// ```compile_fail,E0451
/// let forged = exequatur_issuance::audit::RecordedValue { value: "token", seq: 0 };
/// ```
#[derive(Debug)]
pub struct RecordedValue<T> {
    value: T,
    seq: u64,
}

/// A handle on this node's audit log. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct AuditLog {
    queue: mpsc::Sender<Job>,
    commands: mpsc::Sender<Command>,
    state: watch::Receiver<State>,
}

/// Changes whenever rows that were read from the database before may have been lost or restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHistory {
    /// The log that the node writes.
    pub log: LogId,
    /// The number of times that the writer has found another server, or has repaired the log.
    pub repairs: u64,
}

/// A request to the writer that is no record.
#[derive(Debug)]
pub(super) enum Command {
    /// The log contradicted its anchor while it had this history.
    Contradiction(LogHistory),
    /// An operator accepts the losses. The answer is false if the node is not halted.
    AcceptLosses(oneshot::Sender<Result<bool, AuditFault>>),
    /// The region was recovered, and its database may lack whole logs.
    RecordRecoveredLosses(BTreeMap<u64, u64>, oneshot::Sender<Result<(), AuditFault>>),
    /// An operator acknowledges the recorded losses. The answer has those that were still reported.
    AcknowledgeLosses(oneshot::Sender<Result<Vec<RecordedLoss>, AuditFault>>),
}

/// The state that the writer shares with the handles.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) head: Head,
    pub(super) history: LogHistory,
    pub(super) halt: Option<Halt>,
    pub(super) trouble: Option<AuditFault>,
    /// See [`AuditLog::take_saved_again`].
    pub(super) saved_again: Arc<Mutex<Option<UnixTime>>>,
}

/// The channel for the result of an item: the position of its record if it has one, or the reason
/// why the item is not durable.
pub(super) type Answer = oneshot::Sender<Result<Option<SavedRecord>, RecordError>>;

/// An item, and the channel to its caller.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) item: AuditItem,
    pub(super) answer: Answer,
}

impl AuditLog {
    pub(super) const fn new(
        queue: mpsc::Sender<Job>,
        commands: mpsc::Sender<Command>,
        state: watch::Receiver<State>,
    ) -> Self {
        Self { queue, commands, state }
    }

    /// Saves a record and waits until it is durable.
    ///
    /// If the caller stops waiting, the record is still saved. So a record may exist for a token
    /// that was never issued.
    ///
    /// # Errors
    /// See [`RecordError`]. While the database fails, this method returns immediately.
    pub async fn record(&self, item: AuditItem) -> Result<SavedRecord, RecordError> {
        failpoint!("audit-not-written", Ok(SavedRecord { seq: 0 }));
        self.save(item).await?.ok_or(RecordError::Unavailable)
    }

    /// Saves a record that needs no further data, and waits until it is durable.
    pub async fn record_only(&self, record: &AuditRecord) -> Result<SavedRecord, RecordError> {
        self.record(AuditItem::from_record(record).map_err(|_| RecordError::Unavailable)?).await
    }

    /// Marks a single-use value as used, and waits until this is durable. It writes no record.
    pub async fn use_up(&self, used: Replay) -> Result<(), RecordError> {
        self.save(AuditItem::default().once(used)).await.map(|_| ())
    }

    async fn save(&self, item: AuditItem) -> Result<Option<SavedRecord>, RecordError> {
        let parts = [&item.record, &item.personal];
        let got = parts.into_iter().flatten().map(Vec::len).sum();
        if got > RECORD_BYTES_MAX {
            return Err(RecordError::TooLarge { got });
        }
        // The writer's transaction is for many requests, so each has a span for its own wait.
        let span = Span::database(DatabaseOperation::Append);
        let answered = match self.submit(item) {
            Ok(answered) => answered,
            Err(error) => {
                let is_overload = error == RecordError::Overloaded;
                span.end(if is_overload { Outcome::Overloaded } else { Outcome::Failed });
                return Err(error);
            }
        };
        let answer = within(WAIT_MAX, answered).await;
        span.end(match &answer {
            // A replay is the caller's fault, and the database has worked.
            Ok(Ok(Ok(_) | Err(RecordError::Replayed { .. }))) => Outcome::Done,
            Ok(_) => Outcome::Failed,
            Err(_) => Outcome::TimedOut,
        });
        match answer {
            Ok(Ok(outcome)) => outcome,
            // The writer has ended, or the time limit has passed.
            Ok(Err(_)) | Err(_) => Err(RecordError::Unavailable),
        }
    }

    /// Passes an item to the writer, and returns the channel of its result.
    fn submit(
        &self,
        item: AuditItem,
    ) -> Result<oneshot::Receiver<Result<Option<SavedRecord>, RecordError>>, RecordError> {
        // While the database fails, callers are refused at once, and do not fill the node's limit
        // of requests by waiting.
        if let Some(trouble) = &self.state.borrow().trouble {
            return Err(trouble.into());
        }
        let (answer, answered) = oneshot::channel();
        // A full queue sheds load: a record behind it could not be saved within the deadline.
        self.queue.try_send(Job { item, answer }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => RecordError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => RecordError::Unavailable,
        })?;
        Ok(answered)
    }

    /// Saves the record of a decision, and returns the decision in a form that may be signed.
    ///
    /// # Errors
    /// See [`record`](Self::record). The decision is dropped.
    pub async fn record_authorization<T>(
        &self,
        value: T,
        item: AuditItem,
    ) -> Result<RecordedValue<T>, RecordError> {
        if self.halted().is_some() {
            return Err(RecordError::Halted);
        }
        let SavedRecord { seq } = self.record(item).await?;
        // The writer may have found a loss while the item waited.
        if self.halted().is_some() {
            return Err(RecordError::Halted);
        }
        Ok(RecordedValue { value, seq })
    }

    /// Returns the current tree head of the log.
    #[must_use]
    pub fn head(&self) -> Head {
        self.state.borrow().head
    }

    /// Returns the current tree head of a log, if this node writes it and is not halted. A halted
    /// writer continues whatever the database has, so its tree head proves nothing.
    #[must_use]
    pub fn authentic_head(&self, log: LogId) -> Option<Head> {
        let state = self.state.borrow();
        let is_halted = state.halt.is_some_and(|halt| halt.log == log.0);
        (state.history.log == log && !is_halted).then_some(state.head)
    }

    /// Returns the reason why nothing can be recorded now, or `None` if the log works.
    #[must_use]
    pub fn fault(&self) -> Option<AuditFault> {
        if self.queue.is_closed() {
            return Some(self.state.borrow().trouble.clone().unwrap_or(AuditFault::Stopped));
        }
        self.state.borrow().trouble.clone()
    }

    /// Returns true if so many records wait that other users of the database should pause.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.queue.capacity() < QUEUE_MAX / 2
    }

    /// Returns the position of the next record.
    #[must_use]
    pub fn end(&self) -> StreamPosition {
        let state = self.state.borrow();
        StreamPosition::new(state.history.log, state.head.size)
    }

    /// Returns the history of the log.
    #[must_use]
    pub fn history(&self) -> LogHistory {
        self.state.borrow().history
    }

    /// Waits until the log has another history than `known`.
    pub async fn history_changed(&self, known: LogHistory) {
        if self.state.clone().wait_for(|state| state.history != known).await.is_err() {
            // The writer has ended, so the node is stopping.
            std::future::pending::<()>().await;
        }
    }

    /// Returns the time of the oldest personal data that the writer has saved again since the last call.
    /// The writer knows of no erasure, so the caller must repeat those since that time.
    #[must_use]
    pub fn take_saved_again(&self) -> Option<UnixTime> {
        lock(&self.state.borrow().saved_again).take()
    }

    /// Tells the writer that the log contradicted its anchor while it had this history. If a failover
    /// explains that, the writer repairs the log, and the report has no effect.
    pub fn report_contradiction(&self, history: LogHistory) {
        // If the queue is full, the sealer finds the contradiction again at its next attempt.
        let _ = self.commands.try_send(Command::Contradiction(history));
    }

    /// Records the losses for which the node has halted, and lets it issue tokens again. Returns false
    /// if the node is not halted.
    ///
    /// # Errors
    /// The database fails. The node may still continue when it works again.
    pub async fn accept_losses(&self) -> Result<bool, AuditFault> {
        if let Some(trouble) = self.fault() {
            return Err(trouble);
        }
        let (answer, answered) = oneshot::channel();
        self.commands.send(Command::AcceptLosses(answer)).await.map_err(|_| AuditFault::Stopped)?;
        answered.await.map_err(|_| AuditFault::Stopped)?
    }

    /// Records what the logs of other nodes have lost before a recovery, and makes all machines refuse the
    /// single-use values that were made until now. Call this once the node has the ledger's anchors.
    /// `sizes` has the number of records that logs are known to have had besides, by the number of the log.
    ///
    /// # Errors
    /// The database fails. The call can be repeated.
    pub async fn record_recovered_losses(
        &self,
        sizes: BTreeMap<u64, u64>,
    ) -> Result<(), AuditFault> {
        if let Some(trouble) = self.fault() {
            return Err(trouble);
        }
        let (answer, answered) = oneshot::channel();
        let command = Command::RecordRecoveredLosses(sizes, answer);
        self.commands.send(command).await.map_err(|_| AuditFault::Stopped)?;
        answered.await.map_err(|_| AuditFault::Stopped)?
    }

    /// Ends the report of the region's recorded losses on all of its machines, and returns the losses
    /// that were reported. Other machines follow within some seconds.
    ///
    /// # Errors
    /// The database fails. The losses may be acknowledged nevertheless.
    pub async fn acknowledge_losses(&self) -> Result<Vec<RecordedLoss>, AuditFault> {
        if let Some(trouble) = self.fault() {
            return Err(trouble);
        }
        let (answer, answered) = oneshot::channel();
        let command = Command::AcknowledgeLosses(answer);
        self.commands.send(command).await.map_err(|_| AuditFault::Stopped)?;
        answered.await.map_err(|_| AuditFault::Stopped)?
    }

    /// Returns the reason why this log authorizes nothing, or `None` if it is not halted. Other events
    /// are still recorded, especially revocations.
    #[must_use]
    pub fn halted(&self) -> Option<Halt> {
        self.state.borrow().halt
    }

    /// Returns true if the log accepts authorizations, as far as the last attempt to write shows.
    #[must_use]
    pub fn authorizes(&self) -> bool {
        self.halted().is_none() && self.fault().is_none()
    }

    /// Waits until the head or the trouble changes. Returns `false` if the writer has ended.
    pub async fn changed(&mut self) -> bool {
        self.state.changed().await.is_ok()
    }

    /// Shows a halt or a fault of the log in a health check.
    pub fn report(&self, health_check: &HealthCheck) {
        match (self.halted(), self.fault()) {
            (None, None) => health_check.ready(),
            (Some(halt), _) => health_check.cannot_issue(halt.to_string()),
            (None, Some(trouble)) => health_check.cannot_issue(trouble.to_string()),
        }
    }
}

impl<T> RecordedValue<T> {
    /// Returns the number of the record.
    #[must_use]
    pub const fn seq(&self) -> u64 {
        self.seq
    }

    /// Returns the value without the record number.
    #[must_use]
    pub fn into_inner(self) -> T {
        self.value
    }
}

impl<T> Deref for RecordedValue<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl From<&AuditFault> for RecordError {
    fn from(trouble: &AuditFault) -> Self {
        match trouble {
            AuditFault::Store(StoreError::Full) => Self::Full,
            AuditFault::Store(StoreError::Fenced) => Self::Fenced,
            AuditFault::Store(
                StoreError::Unavailable { .. }
                | StoreError::Behind
                | StoreError::NotDurable { .. }
                | StoreError::Damaged { .. }
                | StoreError::Altered { .. }
                | StoreError::Deleted { .. }
                | StoreError::HoldsChanged
                | StoreError::Refused { .. },
            )
            | AuditFault::Deadline
            | AuditFault::Entropy(_)
            | AuditFault::Seal(_)
            | AuditFault::Encoding
            | AuditFault::Stopped => Self::Unavailable,
        }
    }
}
