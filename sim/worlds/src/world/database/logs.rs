//! The rows of audit logs in the simulated database.

use std::sync::Arc;

use exequatur_audit::Frontier;
use exequatur_store::{
    AuditLogState, AuditLogStore, ClaimStage, LogClaim, LogId, RecordId, Restoration,
    RestoreOutcome, RowKey, StoreError, StoredLog,
};
use futures_util::future::BoxFuture;

use super::{Connection, lock, tables::Log};

fn stored(id: LogId, log: &Log) -> StoredLog {
    StoredLog {
        log: id,
        predecessor: log.predecessor,
        edge: log.edge.clone(),
        end_mac: log.end_mac,
        is_authentic: false,
        mac: log.mac,
        timeline: log.timeline,
        claims: log.claims,
        loss: log.loss,
        last_recorded_at: log.records.last().map(|record| record.recorded_at).unwrap_or_default(),
    }
}

impl AuditLogStore for Connection {
    fn audit_logs(&self) -> BoxFuture<'_, Result<Vec<StoredLog>, StoreError>> {
        self.transact(|tables| Ok(tables.logs.iter().map(|(id, log)| stored(*id, log)).collect()))
    }

    fn log_state(&self) -> BoxFuture<'_, Result<AuditLogState, StoreError>> {
        self.transact(|tables| {
            let id = self.writer().log;
            let log = tables.logs.get(&id);
            if log.is_some_and(|log| log.epoch > self.writer().epoch) {
                return Err(StoreError::Fenced);
            }
            Ok(AuditLogState {
                server: tables.server,
                stored: log.map_or_else(|| StoredLog::empty(id), |log| stored(id, log)),
                is_claimed: log.is_some_and(|log| log.epoch == self.writer().epoch),
            })
        })
    }

    fn claim_log(&self, claim: LogClaim) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        self.change(move |tables| {
            let LogClaim { log: id, predecessor, mac, server, stage } = claim;
            let mut writer = lock(&self.writer);
            let is_later = |log: &Log| log.epoch > writer.epoch;
            if server != tables.server || tables.logs.get(&id).is_some_and(is_later) {
                return Err(StoreError::Behind);
            }
            let log = tables.logs.entry(id).or_insert(Log { predecessor, mac, ..Log::default() });
            log.epoch = writer.epoch;
            log.claims += stage.increment();
            if stage == ClaimStage::Confirmed && server.timeline.is_some() {
                log.timeline = server.timeline;
                log.loss = None;
            }
            writer.log = id;
            writer.claims = log.claims;
            if stage != ClaimStage::Repairing {
                writer.server = server;
            }
            let edge = log.edge.clone();
            self.database.deliver_late(tables, id);
            Ok(edge)
        })
    }

    fn restore(
        &self,
        restoration: Restoration,
    ) -> BoxFuture<'_, Result<RestoreOutcome, StoreError>> {
        let end_key = self.end_key();
        self.change(move |tables| tables.restore(self.writer(), restoration, end_key.as_deref()))
    }

    fn fence_log(&self, of: LogId) -> BoxFuture<'_, Result<(), StoreError>> {
        self.change(move |tables| {
            if let Some(log) = tables.logs.get_mut(&of) {
                log.epoch += 1;
            }
            Ok(())
        })
    }

    fn close_log<'a>(
        &'a self,
        stored: &'a StoredLog,
        loss: Option<RecordId>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.change(move |tables| {
            let log = tables.logs.entry(stored.log).or_default();
            if log.claims == stored.claims {
                log.timeline = None;
                log.loss = loss;
            }
            Ok(())
        })
    }

    fn set_end_key(&self, key: Option<Arc<RowKey>>) {
        *lock(&self.end_key) = key;
    }
}
