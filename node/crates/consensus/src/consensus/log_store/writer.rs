//! The log's only writer: it commits queued changes and confirms them in order.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, PoisonError},
};

use exequatur_ledger::{LogId, LogState};
use exequatur_platform::{error_chain::with_causes, failpoint};

use super::{LogStoreState, durable, queue::LogChange};
use crate::consensus::{convert::from_log_id, fault::StorageFault};

/// The writer's knowledge of the disk.
#[derive(Debug)]
pub(super) struct WriterState {
    pub(super) state: LogState,
    /// The last position that was saved in the rollback guard, or `None` before the first one.
    pub(super) guarded: Option<Option<LogId>>,
}

impl LogStoreState {
    /// Queues a change, and schedules the writer.
    pub(super) fn enqueue(self: &Arc<Self>, change: LogChange) -> io::Result<()> {
        self.check()?;
        let mut queue = self.queue();
        queue.push(change);
        self.schedule(queue);
        Ok(())
    }

    /// Schedules a job for the queue, unless one is already scheduled.
    pub(super) fn schedule(self: &Arc<Self>, mut queue: std::sync::MutexGuard<'_, super::Queue>) {
        let idle = !std::mem::replace(&mut queue.scheduled, true);
        // Release the lock first: an executor may run the job immediately, and the job locks the
        // queue.
        drop(queue);
        if idle {
            let shared = Arc::clone(self);
            self.parts.executor.run(Box::new(move || {
                // Without a fault, the requesters would wait forever.
                if catch_unwind(AssertUnwindSafe(|| shared.drain())).is_err() {
                    let cause = "its writer panicked".to_owned();
                    shared.parts.fault.raise(StorageFault::LogWrite { cause });
                }
            }));
        }
    }

    /// Writes changes until the queue is empty.
    fn drain(&self) {
        loop {
            let (changes, committed) = {
                let mut queue = self.queue();
                let changes = queue.take();
                if changes.is_empty() {
                    queue.scheduled = false;
                    return;
                }
                (changes, queue.committed.as_ref().map(from_log_id))
            };
            let written = match self.check() {
                Err(error) => Err(error),
                Ok(()) => self.write(&changes, committed),
            };
            match written {
                Ok(last) => {
                    self.queue().written(last.map(|id| id.index));
                    // The task that updates the rollback guard waits for this signal, and would
                    // otherwise wake itself.
                    if !is_only_rollback_guard(&changes) {
                        self.durable.send_replace(last);
                    }
                    failpoint!("log-answer");
                    for change in changes {
                        let asked = matches!(change, LogChange::RollbackGuard { .. });
                        change.complete(if asked { self.update_rollback_guard() } else { Ok(()) });
                    }
                }
                Err(error) => {
                    // Also wake readers that wait for entries to become durable.
                    self.durable.send_modify(|_| ());
                    for change in changes {
                        change.complete(Err(io::Error::new(error.kind(), error.to_string())));
                    }
                }
            }
        }
    }

    /// Makes changes durable and updates the rollback guard after a vote. Returns the last entry.
    fn write(&self, changes: &[LogChange], committed: Option<LogId>) -> io::Result<Option<LogId>> {
        let mut writer = self.writer();
        let next = durable::state_after(&writer.state, changes, committed);
        self.lower_rollback_guard(&mut writer, changes)?;
        if !is_only_rollback_guard(changes)
            && (next != writer.state || changes.iter().any(|change| change.bytes() > 0))
        {
            self.commit(changes, &next)?;
            writer.state = next;
            if changes.iter().any(|change| change.cut().is_some()) {
                failpoint!("log-shortened");
            }
        }
        let voted = changes.iter().any(|change| matches!(change, LogChange::Vote { .. }));
        // INVARIANT: the log has the vote before the rollback guard, so that a crash in between
        // does not look like a rollback.
        if voted && let Some(vote) = &writer.state.vote {
            failpoint!("guard-vote");
            self.guard_written(self.parts.guard.vote(vote))?;
            failpoint!("guard-voted");
        }
        Ok(writer.state.last)
    }

    /// Updates the rollback guard with the durable position of the log. A failure is not a fault: the
    /// rollback guard only falls behind.
    fn update_rollback_guard(&self) -> io::Result<()> {
        let mut writer = self.writer();
        let last = writer.state.last;
        if writer.guarded != Some(last) {
            failpoint!("guard-flush");
            self.parts.guard.flushed(last)?;
            writer.guarded = Some(last);
        }
        Ok(())
    }

    /// Lowers the rollback guard before the log is truncated. INVARIANT: the rollback guard is
    /// never ahead of the log.
    fn lower_rollback_guard(
        &self,
        writer: &mut WriterState,
        changes: &[LogChange],
    ) -> io::Result<()> {
        failpoint!("guard-not-lowered", Ok(()));
        let Some(after) = changes.iter().filter_map(LogChange::cut).min() else { return Ok(()) };
        // Truncating after the end of the log has no effect.
        let after = after.min(writer.state.last);
        // Before the first update of this start, the rollback guard may contain any entry of the log.
        if writer.guarded.is_none_or(|guarded| guarded > after) {
            self.guard_written(self.parts.guard.flushed(after))?;
            writer.guarded = Some(after);
        }
        Ok(())
    }

    /// Changes the state of the log without changing its entries.
    pub(super) fn amend(
        &self,
        writer: &mut WriterState,
        change: impl FnOnce(&mut LogState),
    ) -> io::Result<()> {
        self.check()?;
        let mut next = writer.state;
        change(&mut next);
        self.commit(&[], &next)?;
        writer.state = next;
        Ok(())
    }

    /// Commits one durable transaction. After a failed sync, the content of the disk is unknown, so
    /// the disk is not used again.
    fn commit(&self, changes: &[LogChange], next: &LogState) -> io::Result<()> {
        failpoint!("log-not-written", Ok(()));
        let guard = self.database.read().unwrap_or_else(PoisonError::into_inner);
        let Some(database) = guard.as_ref() else {
            return Err(super::closed_error());
        };
        let committed = catch_unwind(AssertUnwindSafe(|| {
            durable::commit(database, changes, next).map_err(|error| error.to_string())
        }))
        .unwrap_or_else(|_| Err("the database panicked: it is damaged".to_owned()));
        failpoint!("fault-ignored", Ok(()));
        committed.map_err(|cause| {
            let fault = StorageFault::LogWrite { cause };
            self.parts.fault.raise(fault.clone());
            io::Error::other(fault)
        })
    }

    fn guard_written(&self, result: io::Result<()>) -> io::Result<()> {
        result.inspect_err(|error| {
            self.parts.fault.raise(StorageFault::RollbackGuard { cause: with_causes(error) });
        })
    }
}

/// Returns true if the changes do not write to the log.
fn is_only_rollback_guard(changes: &[LogChange]) -> bool {
    changes.iter().all(|change| matches!(change, LogChange::RollbackGuard { .. }))
}
