//! What a writer needs to notice that the database has lost commits, and to save them again.
//!
//! The row of a log names the timeline on which its writer last found all its records. A writer
//! that shuts down cleanly clears it. So a log with another timeline than the server's has a writer
//! that has not checked it since a failover, and may lack records.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_platform::{failpoint, sync::lock};
use futures_util::future::BoxFuture;
use sqlx::AssertSqlSafe;

use super::{
    AppendItem, LogId, OpenMode, StoreError,
    backend::{
        Backend,
        Value::{Bytes, Number, Optional},
        log, seq,
    },
    column::{self, LogColumns},
};
use crate::{RowKey, RowMac};

/// Selects logs with the time of their last record, and the epoch of their writer.
const LOGS: &str = "SELECT log, predecessor, size, frontier, end_mac, mac, timeline, claims, \
     loss_log, loss_seq, \
     coalesce((SELECT newest FROM audit_tile WHERE audit_tile.log = audit_log.log \
     AND first_seq = size - 256), (SELECT newest FROM audit_segment \
     WHERE audit_segment.log = audit_log.log AND first_seq >= size - 256 AND first_seq < size \
     ORDER BY first_seq DESC LIMIT 1)), writer_epoch FROM audit_log";

/// The part of the database that contains the rows of audit logs.
pub trait AuditLogStore: Send + Sync {
    /// Returns all audit logs of the region.
    fn audit_logs(&self) -> BoxFuture<'_, Result<Vec<StoredLog>, StoreError>>;

    /// Returns the server and the row of this node's log.
    ///
    /// # Errors
    /// Returns [`StoreError::Fenced`] if a later process has opened the log.
    fn log_state(&self) -> BoxFuture<'_, Result<AuditLogState, StoreError>>;

    /// Makes this process the writer of a log on one server, and returns the log's right edge. The
    /// row is created if it is missing. A batch whose outcome is unknown is either part of that
    /// edge, or is never saved.
    ///
    /// # Errors
    /// Returns [`StoreError::Behind`] if the server is another one, or a later process has the log.
    fn claim_log(&self, claim: LogClaim) -> BoxFuture<'_, Result<Frontier, StoreError>>;

    /// Saves items again that the database has lost, in one transaction. Unlike an append, it saves
    /// every item, and keeps rows that exist.
    ///
    /// # Errors
    /// As for [`Store::append`](super::Store::append).
    fn restore(
        &self,
        restoration: Restoration,
    ) -> BoxFuture<'_, Result<RestoreOutcome, StoreError>>;

    /// Notes that a log has no writer, unless one has claimed it since `stored` was read. `loss` is
    /// the record about what the log may lack. The row is created if it is missing.
    fn close_log<'a>(
        &'a self,
        stored: &'a StoredLog,
        loss: Option<RecordId>,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Sets the key with which later batches save [`StoredLog::end_mac`]. Without a key, a batch with
    /// records removes that HMAC, and a batch without records leaves it.
    fn set_end_key(&self, key: Option<Arc<RowKey>>);

    /// Shuts out the process that writes another node's log, as a later writer would. Each of its
    /// batches is saved before this call ends, or never.
    fn fence_log(&self, of: LogId) -> BoxFuture<'_, Result<(), StoreError>>;
}

/// An audit log of the region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLog {
    /// The number of the log.
    pub log: LogId,
    /// The log that it continues.
    pub predecessor: Option<LogId>,
    /// The right edge of its tree.
    pub edge: Frontier,
    /// The HMAC of `log` and `edge`, if the row has one.
    pub end_mac: Option<RowMac>,
    /// True if an [`AuthenticatedStore`](crate::AuthenticatedStore) has verified `end_mac`: a node of
    /// the region has written this tree. The log may have been longer since.
    pub is_authentic: bool,
    /// The HMAC of `log` and `predecessor`, if the row has one.
    pub mac: RowMac,
    /// The timeline on which its writer last found all records; `None` if it has no writer.
    pub timeline: Option<i64>,
    /// The number of claims. It grows while the writer lives.
    pub claims: u64,
    /// The record in which another node says that this log may lack records.
    pub loss: Option<RecordId>,
    /// The time of its last record, or 0.
    pub last_recorded_at: UnixTime,
}

/// The place of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordId {
    /// The log.
    pub log: LogId,
    /// The number of the record, from zero.
    pub seq: u64,
}

/// Distinguishes a database server from others, and from itself before a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerIdentity {
    /// The time at which the server started, in microseconds since 1970. It is 0 for SQLite.
    pub started: i64,
    /// A number that changes with each promotion: the system identifier and the timeline of
    /// PostgreSQL. It is `None` for SQLite, and if the server does not tell.
    pub timeline: Option<i64>,
}

/// What the database has of this node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditLogState {
    /// The server.
    pub server: ServerIdentity,
    /// The row of the log. It is empty if the database has none.
    pub stored: StoredLog,
    /// False if the database has lost the change by which this process became the writer.
    pub is_claimed: bool,
}

/// The claim of a writer on a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogClaim {
    /// The log, which becomes this node's log.
    pub log: LogId,
    /// The log that it continues.
    pub predecessor: Option<LogId>,
    /// The HMAC of `log` and `predecessor`.
    pub mac: RowMac,
    /// The server on which the log is claimed.
    pub server: ServerIdentity,
    /// What the writer knows about the log on that server.
    pub stage: ClaimStage,
}

/// How far a writer is with a server. Until a claim has a later stage than `Repairing`, a new server
/// accepts no batches and returns no stored tokens: it may lack some that are about to be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimStage {
    /// The writer is about to compare the log, and to restore it.
    Repairing,
    /// The writer continues, although the log may lack records. The row keeps its timeline, so that
    /// the evidence outlasts a restart.
    Unconfirmed,
    /// The server has all records of the log.
    Confirmed,
}

/// Items to save again.
#[derive(Clone, Debug)]
pub struct Restoration {
    /// The right edge that the database has.
    pub base: Frontier,
    /// The items, in the order in which they were saved. Nothing is taken back.
    pub items: Vec<AppendItem>,
    /// The keys of replay entries that must not exist.
    pub unused: BTreeSet<[u8; 32]>,
}

/// The result of a [`Restoration`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// The items are saved, and the log has this right edge.
    Saved(Frontier),
    /// Nothing was saved, because another node has used these keys of `unused` meanwhile.
    Used(BTreeSet<[u8; 32]>),
}

/// The log that a process has opened.
pub(super) struct OwnLog {
    log: AtomicU64,
    /// The number of this writer. A later one has a greater number, and a reader has -1.
    pub(super) epoch: i64,
    /// The start of the server on which the writer has last ended a repair.
    started: AtomicI64,
    /// The number of claims after the writer's last one. A batch is saved only with the present one.
    claims: AtomicI64,
    end_key: Mutex<Option<Arc<RowKey>>>,
}

impl StoredLog {
    /// Creates a log without records and without a writer.
    #[must_use]
    pub fn empty(log: LogId) -> Self {
        Self {
            log,
            predecessor: None,
            edge: Frontier::empty(),
            end_mac: None,
            is_authentic: false,
            mac: RowMac::default(),
            timeline: None,
            claims: 0,
            loss: None,
            last_recorded_at: UnixTime::default(),
        }
    }

    /// Returns whether the log's writer has not checked it since a failover.
    #[must_use]
    pub fn missed_failover(&self, server: ServerIdentity) -> bool {
        self.timeline.zip(server.timeline).is_some_and(|(seen, present)| seen != present)
    }
}

impl ClaimStage {
    /// Returns the number by which a claim raises [`StoredLog::claims`]. That fences the batches
    /// which are still on their way to the database.
    #[must_use]
    pub fn increment(self) -> u64 {
        failpoint!("late-batch-not-fenced", u64::from(self != Self::Repairing));
        1
    }
}

impl OwnLog {
    pub(super) const fn new(log: LogId, epoch: i64, started: i64, claims: i64) -> Self {
        let started = AtomicI64::new(started);
        let claims = AtomicI64::new(claims);
        Self { log: AtomicU64::new(log.0), epoch, started, claims, end_key: Mutex::new(None) }
    }

    /// Returns the column `end_mac` for a right edge, or `None` if the writer has no key.
    pub(super) fn end_mac(&self, edge: &Frontier) -> Option<Vec<u8>> {
        lock(&self.end_key).as_ref().map(|key| key.end_mac(self.id(), edge).0.into())
    }

    pub(super) fn id(&self) -> LogId {
        LogId(self.log.load(Ordering::Acquire))
    }

    /// Returns the start of the only server that the writer trusts; `None` for a reader.
    pub(super) fn started(&self) -> Option<i64> {
        (self.epoch >= 0).then(|| self.started.load(Ordering::Acquire))
    }

    pub(super) fn claims(&self) -> i64 {
        self.claims.load(Ordering::Acquire)
    }

    /// Returns why a batch was refused, from the epoch that the database has.
    pub(super) fn refusal(&self, stored: Option<i64>) -> StoreError {
        if stored > Some(self.epoch) { StoreError::Fenced } else { StoreError::Behind }
    }
}

impl<B: Backend> AuditLogStore for B {
    fn audit_logs(&self) -> BoxFuture<'_, Result<Vec<StoredLog>, StoreError>> {
        Box::pin(async move {
            let text = AssertSqlSafe(format!("{LOGS} ORDER BY log"));
            let rows: Vec<LogColumns> = self.rows(OpenMode::Read, text, Vec::new()).await?;
            rows.into_iter().map(|row| Ok(column::to_log(row)?.0)).collect()
        })
    }

    fn log_state(&self) -> BoxFuture<'_, Result<AuditLogState, StoreError>> {
        Box::pin(async move {
            let own = self.own();
            let server = self.server().await?;
            let text = AssertSqlSafe(format!("{LOGS} WHERE log = $1"));
            let row = self.rows(OpenMode::Write, text, vec![log(own.id())]).await?.pop();
            let (stored, epoch) = row.map(column::to_log).transpose()?.unzip();
            if epoch > Some(own.epoch) {
                return Err(StoreError::Fenced);
            }
            let stored = stored.unwrap_or_else(|| StoredLog::empty(own.id()));
            Ok(AuditLogState { server, stored, is_claimed: epoch == Some(own.epoch) })
        })
    }

    fn claim_log(&self, claim: LogClaim) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        Box::pin(async move {
            let text = format!(
                "INSERT INTO audit_log (log, writer_epoch, size, frontier, predecessor, mac, \
                 timeline) SELECT $1, $2, 0, $3, $4, $5, $6 WHERE {} = $7 \
                 ON CONFLICT (log) DO UPDATE SET writer_epoch = $2, claims = audit_log.claims + $8, \
                 timeline = coalesce($6, audit_log.timeline), \
                 loss_log = CASE WHEN $6 IS NULL THEN audit_log.loss_log END \
                 WHERE audit_log.writer_epoch <= $2 RETURNING size, frontier, claims",
                B::STARTED
            );
            let own = self.own();
            let LogClaim { server, .. } = claim;
            let values = vec![
                log(claim.log),
                Number(own.epoch),
                Bytes(Frontier::empty().to_bytes()),
                Optional(claim.predecessor.map(|log| log.0.cast_signed())),
                Bytes(claim.mac.0.into()),
                Optional(server.timeline.filter(|_| claim.stage == ClaimStage::Confirmed)),
                Number(server.started),
                seq(claim.stage.increment()),
            ];
            let row = self.rows(OpenMode::Write, AssertSqlSafe(text), values).await?.pop();
            let (size, frontier, claims): (i64, Vec<u8>, i64) = row.ok_or(StoreError::Behind)?;
            own.claims.store(claims, Ordering::Release);
            own.log.store(claim.log.0, Ordering::Release);
            if claim.stage != ClaimStage::Repairing {
                own.started.store(server.started, Ordering::Release);
            }
            column::to_frontier(size, &frontier)
        })
    }

    fn fence_log(&self, of: LogId) -> BoxFuture<'_, Result<(), StoreError>> {
        const TEXT: &str = "UPDATE audit_log SET writer_epoch = writer_epoch + 1 WHERE log = $1";
        Box::pin(async move { self.change(TEXT, vec![log(of)]).await.map(drop) })
    }

    fn restore(
        &self,
        restoration: Restoration,
    ) -> BoxFuture<'_, Result<RestoreOutcome, StoreError>> {
        Box::pin(self.guard(self.save_again(restoration)))
    }

    fn close_log<'a>(
        &'a self,
        stored: &'a StoredLog,
        loss: Option<RecordId>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let text = "INSERT INTO audit_log (log, writer_epoch, size, frontier, loss_log, \
                 loss_seq) VALUES ($1, 0, 0, $5, $3, $4) ON CONFLICT (log) DO UPDATE \
                 SET timeline = NULL, loss_log = $3, loss_seq = $4 WHERE audit_log.claims = $2";
            let values = vec![
                log(stored.log),
                seq(stored.claims),
                Optional(loss.map(|record| record.log.0.cast_signed())),
                Optional(loss.map(|record| column::from_seq(record.seq))),
                Bytes(Frontier::empty().to_bytes()),
            ];
            self.change(text, values).await.map(drop)
        })
    }

    fn set_end_key(&self, key: Option<Arc<RowKey>>) {
        *lock(&self.own().end_key) = key;
    }
}
