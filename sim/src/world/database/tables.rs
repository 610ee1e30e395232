//! The tables of the simulated database, and the transactions that change several of them.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::UnixTime;
use exequatur_exchange::{audit::Frontier, seal::RowMac};
use exequatur_ledger::FinalHead;
use exequatur_store::{
    AdmittedBatch, Append, Appended, IssuedToken, LogId, Note, OutboxKey, Purged, StatusList,
    StoreError, StoredRecord, StoredToken, StreamPosition, admit, replay_entries,
};

use super::row::Row;

#[derive(Debug, Default)]
pub(super) struct Tables {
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
    pub(super) notes: BTreeMap<Vec<u8>, Note>,
    /// The signed documents of nodes. That of a removed node is empty.
    pub(super) registrations: BTreeMap<u64, Vec<u8>>,
    /// The number of rows that were deleted before their end.
    pub(super) deleted_early: usize,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    /// Incremented by each process that opens the log for writing.
    pub(super) epoch: u64,
    pub(super) edge: Frontier,
    pub(super) records: Vec<StoredRecord>,
    pub(super) edges: BTreeMap<u64, Frontier>,
    /// The final heads by size, with the times until which they are kept.
    pub(super) final_heads: BTreeMap<u64, (FinalHead, UnixTime)>,
    pub(super) predecessor: Option<LogId>,
    pub(super) mac: RowMac,
}

impl Tables {
    pub(super) fn append(
        &mut self,
        log: LogId,
        epoch: u64,
        base: &Frontier,
        batch: Vec<Append>,
    ) -> Result<Appended, StoreError> {
        let stored = self.logs.entry(log).or_default();
        if stored.epoch != epoch {
            return Err(StoreError::Fenced);
        }
        if stored.edge.size() != base.size() {
            return Err(StoreError::Behind);
        }
        let wanted = replay_entries(&batch);
        let new: BTreeSet<[u8; 32]> =
            wanted.keys().filter(|key| !self.replays.contains_key(*key)).copied().collect();
        let AdmittedBatch { records, outbox, issued, stored_tokens, taken_back, orphans, appended } =
            admit(base, batch, new.clone());
        let used = new.difference(&orphans).filter_map(|key| wanted.get_key_value(key));
        self.replays.extend(used.map(|(key, expires_at)| (*key, *expires_at)));
        stored.records.extend(records);
        stored.edge = appended.frontier.clone();
        self.changes += 1;
        let changed = self.changes;
        self.outbox.extend(outbox.into_iter().map(|(key, row)| (key, Row::new(&row, changed))));
        self.issued.extend(issued.into_iter().map(|token| (place(&token), token)));
        self.stored_tokens.extend(stored_tokens.into_iter().map(|token| (token.id, token)));
        for key in taken_back {
            self.replays.remove(&key);
            self.stored_tokens.remove(&key);
        }
        Ok(appended)
    }

    /// Deletes the rows that a node considers expired at `now`. `truth` is the real time.
    pub(super) fn purge(&mut self, now: UnixTime, truth: UnixTime) -> Purged {
        let (replays, outbox) = (self.replays.len(), self.outbox.len());
        let (tokens, stored_tokens) = (self.issued.len(), self.stored_tokens.len());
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
        Purged {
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
