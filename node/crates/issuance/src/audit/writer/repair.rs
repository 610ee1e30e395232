//! Compares the end of the log in the database with the one that the writer has acknowledged, and
//! saves again what is missing. The same records give the same roots, so every anchor holds.
//!
//! Each step can be repeated. The writer adds what it must save to its kept batches first, and then
//! brings the database up to them, however often the database fails in between.

use std::{collections::BTreeSet, time::Duration};

use exequatur_audit::{Continuity, Frontier, LossEvidence};
use exequatur_platform::{clock::within, failpoint, sync::lock};
use exequatur_store::{
    AppendItem, AuditLogState, ClaimStage, Head, LEAVES_PAGE, LogClaim, Restoration,
    RestoreOutcome, RowMac, ServerIdentity, StoreError, StoredEdge,
};
use tokio::time::{Instant, sleep};

use super::{
    super::{
        kept::KeptItem,
        log::{AuditFault, WAIT_MAX},
    },
    AuditWriter, BATCH_MAX, notify,
};

/// The interval at which an idle writer compares its log.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The interval at which the writer renews its claim, which shows the other nodes that it is
/// running.
const CLAIM_INTERVAL: Duration = Duration::from_secs(15);

/// The pause after a failover. In it the other nodes save their single-use values again, and a later
/// writer of this log, whose claim was lost, fences this one.
const SETTLE: Duration = Duration::from_secs(1);

/// The number of items that one transaction saves again.
const RESTORED_MAX: usize = 2 * BATCH_MAX;

impl AuditWriter {
    /// Does the periodic work: compares the log, ages the kept batches, and looks at other logs.
    pub(super) async fn check(&mut self) -> Result<(), AuditFault> {
        self.keep_unanchored_end(Instant::now());
        self.report_losses().await;
        self.authenticate_end().await?;
        if !self.store.is_shared() {
            return Ok(());
        }
        // A batch that was saved has made the same comparison.
        if !std::mem::take(&mut self.has_appended) {
            self.compare().await?;
        }
        self.kept.age(CHECK_INTERVAL);
        if self.claimed_at.elapsed() >= CLAIM_INTERVAL {
            // The row must not say that a log is complete that has changed since.
            self.compare().await?;
            self.confirm(self.server).await?;
        }
        self.check_other_logs().await
    }

    /// Repairs the log if the database has another end, or is another server.
    pub(super) async fn compare(&mut self) -> Result<(), AuditFault> {
        let AuditLogState { server, stored, is_claimed } = timed(self.store.log_state()).await?;
        if let Some(end) = &mut self.end {
            end.observe(&stored);
        }
        let is_open = !self.vouches() || stored.timeline == server.timeline;
        if server == self.server && is_claimed && is_open && stored.edge == *self.kept.edge() {
            return Ok(());
        }
        self.repair().await
    }

    /// Makes the database have everything that the writer has acknowledged, or handles the loss.
    pub(super) async fn repair(&mut self) -> Result<(), AuditFault> {
        // A new timeline means that a standby was promoted, which may lack the last commits.
        let server = timed(self.store.log_state()).await?.server;
        let has_failed_over = server.timeline != self.server.timeline;
        self.is_repairing |= server != self.server;
        let mut found = self.save_missing(server).await?;
        if has_failed_over {
            sleep(SETTLE).await;
            found = self.save_missing(server).await?;
        }
        if found != *self.kept.edge() {
            self.handle_divergence(&found, has_failed_over).await?;
            if self.save_missing(server).await? != *self.kept.edge() {
                return Err(StoreError::Behind.into());
            }
        }
        self.confirm(server).await?;
        self.server = server;
        self.reused.clear();
        // Only now are these revocations certain to be saved. Applied earlier, they could be lost
        // again.
        notify(self.on_found.as_ref(), std::mem::take(&mut self.unannounced).into_iter());
        if std::mem::take(&mut self.is_repairing) {
            self.kept.renew();
            self.repairs += 1;
        }
        // Only now, because an erasure that is repeated earlier could miss the last batches.
        if let Some(since) = self.saving_again.take() {
            let state = self.state.borrow();
            let mut saved_again = lock(&state.saved_again);
            *saved_again = Some(saved_again.map_or(since, |known| known.min(since)));
        }
        let is_new_log = self.state.borrow().history.log != self.log;
        self.publish();
        if is_new_log {
            // The directory may name a log that the database has lost, which is recorded now.
            self.keep_end().await;
        }
        Ok(())
    }

    /// Returns whether the writer says in the log's row that the log is complete. A halted one does
    /// not, so that the evidence outlasts a restart.
    pub(super) const fn vouches(&self) -> bool {
        self.losses.is_some() && self.halt.is_none()
    }

    /// Renews the claim on the log, and notes in its row whether the writer vouches for its end.
    async fn confirm(&mut self, server: ServerIdentity) -> Result<(), AuditFault> {
        let stage = if self.vouches() { ClaimStage::Confirmed } else { ClaimStage::Unconfirmed };
        self.claim(server, stage).await?;
        self.claimed_at = Instant::now();
        Ok(())
    }

    async fn claim(
        &self,
        server: ServerIdentity,
        stage: ClaimStage,
    ) -> Result<Frontier, AuditFault> {
        let claim = LogClaim {
            log: self.log,
            predecessor: self.predecessor,
            mac: RowMac::default(),
            server,
            stage,
        };
        timed(self.store.claim_log(claim)).await
    }

    /// Saves the kept items that the database lacks. Returns its right edge, which is the writer's
    /// unless the kept items do not continue it.
    async fn save_missing(&mut self, server: ServerIdentity) -> Result<Frontier, AuditFault> {
        let mut tail = self.claim(server, ClaimStage::Repairing).await?;
        if tail.size() == 0 && self.losses.is_some() {
            // So a log has an edge at every moment, and only a deletion leaves it without one.
            timed(self.store.keep_audit_edge(StoredEdge::new(self.log, tail.clone()), 0)).await?;
        }
        self.resolve_doubt(&tail).await?;
        failpoint!("audit-not-restored", Ok(self.restart_at(tail.clone())));
        let Some(mut missing) = self.kept.missing(&tail) else { return Ok(tail) };
        let lost = self.acknowledged().saturating_sub(tail.size());
        if lost > 0 {
            self.report_restoration(lost, server);
        }
        loop {
            for items in missing.chunks_mut(RESTORED_MAX) {
                tail = self.restore(tail, items).await?;
            }
            // The records about values that were used twice follow.
            match self.kept.missing(&tail).filter(|_| tail != *self.kept.edge()) {
                Some(next) => missing = next,
                None => return Ok(tail),
            }
        }
    }

    /// Keeps the items of a batch whose outcome was unknown, as far as the database has them.
    async fn resolve_doubt(&mut self, tail: &Frontier) -> Result<(), AuditFault> {
        let size = self.kept.edge().size();
        if !self.doubtful.is_empty() && tail.size() > size {
            // The leaves show which of the doubtful records the database has committed. Those must
            // stay in the tree.
            let saved = timed(self.store.audit_leaves(size, LEAVES_PAGE)).await?;
            self.doubtful.retain(|item| item.leaf().is_some_and(|leaf| saved.contains(&leaf)));
            let found = std::mem::take(&mut self.doubtful);
            self.add(found);
        }
        self.doubtful.clear();
        Ok(())
    }

    /// Adds items for the next repair to save. Their revocations apply once that has ended.
    pub(super) fn add(&mut self, items: Vec<KeptItem>) {
        self.unannounced.extend(items.iter().flat_map(|item| item.append.outbox.clone()));
        self.kept.extend(items);
    }

    /// Saves items again, and returns the right edge after them. If another node has accepted one of
    /// their single-use values meanwhile, the token and its login end.
    async fn restore(
        &mut self,
        base: Frontier,
        items: &mut [KeptItem],
    ) -> Result<Frontier, AuditFault> {
        if let Some(losses) = &self.losses {
            let now = losses.clock.now();
            let erased_before = now.minus((losses.settings)().keep);
            // Saving an item again must not bring back personal data whose period has ended.
            items.iter_mut().for_each(|item| item.expire(now, erased_before));
        }
        // Before the transaction, whose outcome may stay unknown.
        let personal = items.iter().filter_map(KeptItem::personal_since);
        self.saving_again = personal.chain(self.saving_again).min();
        let tokens = || items.iter().filter(|item| item.append.issued.is_some());
        loop {
            // While the entries were lost, another node may have accepted the same single-use
            // values. The transaction saves nothing if it finds one that is not handled yet.
            let keys = tokens().flat_map(|item| &item.append.replays).map(|entry| entry.key);
            let unused: BTreeSet<_> = keys.filter(|key| !self.reused.contains(key)).collect();
            let items = items.iter().map(to_append).collect();
            let restoration = Restoration { base: base.clone(), items, unused };
            let used = match timed(self.store.restore(restoration)).await? {
                RestoreOutcome::Saved(edge) => return Ok(edge),
                RestoreOutcome::Used(keys) => keys,
            };
            for item in tokens() {
                if item.append.replays.iter().any(|entry| used.contains(&entry.key)) {
                    self.end_reused(item)?;
                }
            }
            self.reused.extend(used);
        }
    }

    /// Handles a log that the kept items do not continue.
    async fn handle_divergence(
        &mut self,
        found: &Frontier,
        has_failed_over: bool,
    ) -> Result<(), AuditFault> {
        // A restart must not end the halt that may follow.
        self.keep_end().await;
        let first = self.kept.first_seq();
        let mut leaves = Vec::new();
        let end = found.size().min(self.kept.edge().size());
        while first + (leaves.len() as u64) < end {
            let from = first + leaves.len() as u64;
            let page = match timed(self.store.audit_leaves(from, LEAVES_PAGE)).await {
                Err(AuditFault::Store(StoreError::Altered { .. } | StoreError::Deleted { .. })) => {
                    Vec::new()
                }
                page => page?,
            };
            if page.is_empty() {
                break;
            }
            leaves.extend(page);
        }
        // A log that ends before the first kept batch has lost more than the writer can save again.
        // Otherwise it has other records than the writer acknowledged.
        let continuity = match first.saturating_sub(found.size()) {
            0 => Continuity::Different,
            missing => Continuity::Shorter(missing),
        };
        let stored = timed(self.store.log_state()).await?.stored;
        let last_recorded_at = stored.last_recorded_at;
        let evidence =
            LossEvidence { continuity, has_failed_over, lacks_rows: false, last_recorded_at };
        self.handle_loss(&evidence, &stored, self.kept.displaced(&leaves)).await
    }

    /// Returns the number of records of the present log that callers know to be saved.
    fn acknowledged(&self) -> u64 {
        let state = self.state.borrow();
        if state.history.log == self.log { state.head.size } else { 0 }
    }

    fn report_restoration(&mut self, records: u64, server: ServerIdentity) {
        self.is_repairing = true;
        tracing::warn!(records, "the database has lost audit records: the node saves them again");
        if let Some((meters, _)) = &self.meters {
            meters.restored.inc_by(records);
        }
        if server == self.server {
            // A server that keeps running loses no commit by itself.
            self.store.report_row("audit_log");
        }
    }

    /// Shows callers the log as the database has it.
    pub(super) fn publish(&self) {
        let halt = self.halt.as_ref().map(|halted| halted.why).or(self.suspension);
        self.state.send_modify(|state| {
            state.head = Head::from(self.kept.edge());
            state.history.log = self.log;
            state.history.repairs = self.repairs;
            state.halt = halt;
        });
    }
}

fn to_append(item: &KeptItem) -> AppendItem {
    failpoint!("values-not-restored", AppendItem { replays: Vec::new(), ..item.append.clone() });
    item.append.clone()
}

/// Waits for the update of a note, which is a read and a write, twice as long as [`timed`] does.
pub(super) async fn timed_update<T>(
    update: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, AuditFault> {
    Ok(within(2 * WAIT_MAX, update).await.map_err(|_| AuditFault::Deadline)??)
}

/// Waits for the database, at most as long as a caller does.
pub(super) async fn timed<T>(
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, AuditFault> {
    Ok(within(WAIT_MAX, work).await.map_err(|_| AuditFault::Deadline)??)
}
