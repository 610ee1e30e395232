//! The faults of a replicated database: a standby that is behind takes over, a server is read-only,
//! the answer to a commit is lost, and a batch arrives after its writer has given up.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use exequatur_audit::Frontier;
use exequatur_store::{AppendItem, LogId, RowKey, ServerIdentity, StoreError};
use futures_util::future::BoxFuture;

use super::{
    Connection, Database, lock,
    tables::{Log, Tables, Writer},
};

/// A batch with its sender, the right edge before it, and the key for the end after it.
type LateBatch = (Writer, Frontier, Vec<AppendItem>, Option<Arc<RowKey>>);

/// The state of the servers behind the database's name.
#[derive(Debug, Default)]
pub(super) struct Replication {
    /// The tables of the standby, while it receives no commits.
    standby: Mutex<Option<Tables>>,
    is_read_only: AtomicBool,
    loses_answers: AtomicBool,
    delays_batches: AtomicBool,
    /// The batches that are on their way.
    late: Mutex<Vec<LateBatch>>,
}

impl Database {
    /// Lets the standby receive no more commits.
    pub(crate) fn hold_replication(&self) {
        *lock(&self.replication.standby) = Some(self.tables().clone());
    }

    /// Replaces the primary by the standby, on a new timeline. Everything that was committed since
    /// [`Self::hold_replication`] is lost, including counters and the epochs of writers.
    pub(crate) fn promote_standby(&self) {
        let Some(standby) = lock(&self.replication.standby).take() else { return };
        let mut tables = self.tables();
        let ServerIdentity { started, timeline } = tables.server;
        let server =
            ServerIdentity { started: started + 1, timeline: timeline.map(|number| number + 1) };
        *tables = Tables { server, deleted_early: tables.deleted_early, ..standby };
    }

    /// Makes the server refuse every change, or accept them again. It still answers queries.
    pub(crate) fn set_read_only(&self, is_read_only: bool) {
        self.replication.is_read_only.store(is_read_only, Ordering::Relaxed);
    }

    /// Returns whether a node can open the database for writing.
    pub(crate) fn is_writable(&self) -> bool {
        !self.replication.is_read_only.load(Ordering::Relaxed)
    }

    /// Makes each connection break after its commit and before the answer, or no longer.
    pub(crate) fn set_answers_lost(&self, are_lost: bool) {
        self.replication.loses_answers.store(are_lost, Ordering::Relaxed);
    }

    /// Makes each connection break while its batch is on the way, or no longer.
    pub(crate) fn set_batches_late(&self, are_late: bool) {
        self.replication.delays_batches.store(are_late, Ordering::Relaxed);
    }

    /// Returns a batch that arrives now. One that is late stays on its way, and its sender gets an
    /// error.
    pub(super) fn delay(
        &self,
        writer: Writer,
        base: &Frontier,
        batch: Vec<AppendItem>,
        end_key: Option<Arc<RowKey>>,
    ) -> Result<Vec<AppendItem>, StoreError> {
        if !self.replication.delays_batches.load(Ordering::Relaxed) {
            return Ok(batch);
        }
        lock(&self.replication.late).push((writer, base.clone(), batch, end_key));
        Err(StoreError::Unavailable { code: "the connection was closed".to_owned() })
    }

    /// Delivers the late batches of a log. The worst moment for that is right after a writer has
    /// read the log's end.
    pub(super) fn deliver_late(&self, tables: &mut Tables, log: LogId) {
        let mut late = lock(&self.replication.late);
        for (writer, base, batch, end_key) in late.extract_if(.., |(writer, ..)| writer.log == log)
        {
            // Nobody waits for the answer.
            drop(tables.append(writer, &base, &batch, end_key.as_deref()));
        }
    }
}

impl Connection {
    /// Runs one transaction that writes.
    pub(super) fn change<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce(&mut Tables) -> Result<T, StoreError> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        let Replication { is_read_only, loses_answers, .. } = &self.database.replication;
        let unavailable = |code: &str| Err(StoreError::Unavailable { code: code.to_owned() });
        self.transact(move |tables| {
            if is_read_only.load(Ordering::Relaxed) {
                return unavailable("25006: cannot write in a read-only transaction");
            }
            let outcome = work(tables);
            if loses_answers.load(Ordering::Relaxed) {
                return unavailable("the connection was closed");
            }
            outcome
        })
    }

    /// Runs one transaction that writes to a log.
    pub(super) fn change_log<'a>(
        &'a self,
        of: LogId,
        work: impl FnOnce(&mut Log) + Send + 'a,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.change(move |tables| {
            work(tables.logs.entry(of).or_default());
            Ok(())
        })
    }
}
