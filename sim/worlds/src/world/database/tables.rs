//! The tables of the simulated database, and the transactions that change several of them.

use std::collections::BTreeMap;

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use exequatur_store::{
    AdmittedBatch, AppendItem, AppendResult, IssuedToken, LogId, NoteRow, OutboxKey, ProgressKey,
    PurgeCounts, RecordId, Restoration, RestoreOutcome, RowKey, RowMac, ServerIdentity, StatusList,
    StoreError, StoredEdge, StoredProgress, StoredRecord, StoredToken, StreamPosition, admit,
    admit_again,
};

use super::row::Row;

#[derive(Clone, Debug, Default)]
pub(super) struct Tables {
    pub(super) server: ServerIdentity,
    pub(super) logs: BTreeMap<LogId, Log>,
    pub(super) replays: BTreeMap<[u8; 32], UnixTime>,
    pub(super) outbox: BTreeMap<OutboxKey, Row>,
    /// The number of the last change of the outbox.
    pub(super) changes: u64,
    /// The latest epoch for which decided rows became pending again.
    pub(super) epoch: u32,
    pub(super) lists: BTreeMap<u64, StatusList>,
    pub(super) issued: BTreeMap<(UnixTime, u64, u32), IssuedToken>,
    pub(super) stored_tokens: BTreeMap<[u8; 32], StoredToken>,
    pub(super) streams: BTreeMap<(String, LogId), StreamPosition>,
    pub(super) progress: BTreeMap<ProgressKey, StoredProgress>,
    pub(super) notes: BTreeMap<Vec<u8>, NoteRow>,
    pub(super) objects: BTreeMap<[u8; 32], Vec<u8>>,
    /// The signed documents of nodes. That of a removed node is empty.
    pub(super) registrations: BTreeMap<u64, Vec<u8>>,
    /// The number of rows that were deleted before their end.
    pub(super) deleted_early: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    /// Raised by each process that opens the log for writing.
    pub(super) epoch: u64,
    pub(super) edge: Frontier,
    pub(super) end_mac: Option<RowMac>,
    pub(super) records: Vec<StoredRecord>,
    pub(super) edges: BTreeMap<u64, StoredEdge>,
    /// The final checkpoints by size, with the times until which they are kept.
    pub(super) final_heads: BTreeMap<u64, (FinalHead, UnixTime)>,
    pub(super) predecessor: Option<LogId>,
    pub(super) mac: RowMac,
    pub(super) timeline: Option<i64>,
    pub(super) claims: u64,
    pub(super) loss: Option<RecordId>,
}

/// A process that writes a log, and the server on which it has claimed the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    pub(super) log: LogId,
    pub(super) epoch: u64,
    /// The claims of the log after its last one.
    pub(super) claims: u64,
    pub(super) server: ServerIdentity,
}

impl Tables {
    /// Returns the newest log that continues `log`, or else that one.
    pub(super) fn newest_log(&self, log: LogId) -> LogId {
        let next = |log| self.logs.iter().find(|(_, next)| next.predecessor == Some(log));
        let chain = std::iter::successors(Some(log), |log| next(*log).map(|(id, _)| *id));
        chain.last().unwrap_or(log)
    }

    pub(super) fn append(
        &mut self,
        writer: Writer,
        base: &Frontier,
        batch: &[AppendItem],
        end_key: Option<&RowKey>,
    ) -> Result<AppendResult, StoreError> {
        self.check(writer, base)?;
        let keys = batch.iter().flat_map(|item| &item.replays).map(|replay| replay.key);
        let known = keys.filter(|key| self.replays.contains_key(key)).collect();
        Ok(self.write(writer.log, admit(base, batch, &known), end_key))
    }

    pub(super) fn restore(
        &mut self,
        writer: Writer,
        Restoration { base, items, mut unused }: Restoration,
        end_key: Option<&RowKey>,
    ) -> Result<RestoreOutcome, StoreError> {
        self.check(Writer { server: self.server, ..writer }, &base)?;
        unused.retain(|key| self.replays.contains_key(key));
        if !unused.is_empty() {
            return Ok(RestoreOutcome::Used(unused));
        }
        Ok(RestoreOutcome::Saved(
            self.write(writer.log, admit_again(&base, &items), end_key).frontier,
        ))
    }

    fn check(&self, writer: Writer, base: &Frontier) -> Result<(), StoreError> {
        let log = self.logs.get(&writer.log).ok_or(StoreError::Behind)?;
        if log.epoch > writer.epoch {
            return Err(StoreError::Fenced);
        }
        let is_claimed =
            (log.epoch, log.claims, self.server) == (writer.epoch, writer.claims, writer.server);
        if is_claimed && log.edge == *base { Ok(()) } else { Err(StoreError::Behind) }
    }

    /// Saves all rows of a batch. Rows of the outbox and stored tokens that exist stay as they are.
    fn write(
        &mut self,
        log: LogId,
        admitted: AdmittedBatch<'_>,
        end_key: Option<&RowKey>,
    ) -> AppendResult {
        self.changes += 1;
        for row in admitted.outbox() {
            self.outbox.entry(row.key).or_insert_with(|| Row::new(row, self.changes));
        }
        for token in admitted.stored_tokens() {
            self.stored_tokens.entry(token.id).or_insert_with(|| token.clone());
        }
        let AdmittedBatch { items, replays, taken_back, appended } = admitted;
        self.replays.extend(replays);
        self.issued.extend(
            items.iter().filter_map(|item| item.issued).map(|issued| (place(&issued), issued)),
        );
        let stored = self.logs.entry(log).or_default();
        let records =
            items.iter().filter_map(|item| Some((item.recorded_at, item.record.clone()?)));
        for (seq, (recorded_at, sealed)) in (stored.edge.size()..).zip(records) {
            stored.records.push(StoredRecord { seq, recorded_at, sealed, tip: None });
        }
        if end_key.is_some() || stored.edge != appended.frontier {
            stored.end_mac = end_key.map(|key| key.end_mac(log, &appended.frontier));
        }
        stored.edge = appended.frontier.clone();
        for key in taken_back {
            self.replays.remove(&key);
            self.stored_tokens.remove(&key);
        }
        appended
    }

    /// Deletes the rows that a node considers expired at `now`. `truth` is the real time.
    pub(super) fn purge(&mut self, now: UnixTime, truth: UnixTime) -> PurgeCounts {
        let replays = self.replays.len();
        let outbox = self.outbox.len();
        let tokens = self.issued.len();
        let stored_tokens = self.stored_tokens.len();
        let ends = self.replays.values().copied();
        let ends = ends.chain(self.outbox.values().map(|row| row.expires_at));
        let ends = ends.chain(self.issued.values().map(|token| token.expires_at));
        let ends = ends.chain(self.stored_tokens.values().map(|token| token.expires_at));
        self.deleted_early += ends.filter(|end| truth < *end && *end < now).count();
        self.stored_tokens.retain(|_, token| token.expires_at >= now);
        self.issued.retain(|_, token| token.expires_at >= now);
        self.replays.retain(|_, until| *until >= now);
        self.outbox.retain(|_, row| row.expires_at >= now);
        let mut final_heads = 0;
        for log in self.logs.values_mut() {
            let before = log.final_heads.len();
            log.final_heads.retain(|_, (_, expires_at)| *expires_at >= now);
            final_heads += (before - log.final_heads.len()) as u64;
        }
        let purged = |before: usize, after: usize| (before - after) as u64;
        PurgeCounts {
            replays: purged(replays, self.replays.len()),
            outbox: purged(outbox, self.outbox.len()),
            issued: purged(tokens, self.issued.len()),
            stored_tokens: purged(stored_tokens, self.stored_tokens.len()),
            final_heads,
        }
    }
}

pub(super) const fn place(token: &IssuedToken) -> (UnixTime, u64, u32) {
    (token.expires_at, token.list_id, token.index)
}
