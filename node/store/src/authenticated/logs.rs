//! Authenticates the continuations of logs, and the rows that are saved again.

use std::collections::BTreeSet;

use exequatur_audit::Frontier;
use exequatur_platform::sync::lock;
use futures_util::future::BoxFuture;

use super::AuthenticatedStore;
use crate::{
    AuditLogState, AuditLogStore, LogClaim, OutboxKey, RecordId, Restoration, RestoreOutcome,
    StoreError, StoredLog,
};

impl AuditLogStore for AuthenticatedStore {
    fn audit_logs(&self) -> BoxFuture<'_, Result<Vec<StoredLog>, StoreError>> {
        self.database.audit_logs()
    }

    fn log_state(&self) -> BoxFuture<'_, Result<AuditLogState, StoreError>> {
        Box::pin(async move {
            let state = self.database.log_state().await?;
            let mut timelines = lock(&self.timelines);
            timelines.latest = state.server.timeline;
            timelines.of_notes = timelines.of_notes.or(state.server.timeline);
            Ok(state)
        })
    }

    fn claim_log(&self, claim: LogClaim) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        let mac = claim.predecessor.map(|before| self.codes.log(claim.log, before));
        self.database.claim_log(LogClaim { mac: mac.unwrap_or_default(), ..claim })
    }

    /// Revocations get their outcomes back. A cut-off that is sent again would end later tokens.
    fn restore(
        &self,
        mut restoration: Restoration,
    ) -> BoxFuture<'_, Result<RestoreOutcome, StoreError>> {
        Box::pin(async move {
            self.authenticate(&mut restoration.items);
            let rows = restoration.items.iter().flat_map(|item| &item.outbox);
            let keys: BTreeSet<OutboxKey> = rows.map(|row| row.key).collect();
            let restored = self.database.restore(restoration).await?;
            let settled: Vec<_> =
                lock(&self.settled).iter().filter(|(key, _)| keys.contains(key)).copied().collect();
            if !settled.is_empty() {
                self.database.settle_outbox(settled).await?;
            }
            Ok(restored)
        })
    }

    fn close_log<'a>(
        &'a self,
        stored: &'a StoredLog,
        loss: Option<RecordId>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.database.close_log(stored, loss)
    }
}
