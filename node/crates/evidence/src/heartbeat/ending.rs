//! Gathers the evidence for the end of a log, anchors what remains of it, and saves its last checkpoint.

use exequatur_audit::{
    EndEvidence, EndStep, Entry, EventKind, Frontier, Gap, Growth, LogEnd, ORDER_MARGIN, StopCause,
    StoppedLog, TILE_WIDTH, Tail,
};
use exequatur_core::time::UnixTime;
use exequatur_store::{
    DatabaseLogs, Head, LogId, ProofError, StoreError, StoredLog, prove_records, prove_tiles,
};
use serde::Deserialize;

use super::{HeartbeatWriter, ListError, Survey};

/// The number of tiles for one anchor. Their records are in memory together: about 32 MiB.
const STEP_TILES: u64 = 64;
/// The last checkpoint of a log is kept as long as the database.
const NO_END: UnixTime = UnixTime::from_seconds(u64::MAX);

/// The JSON members that every audit record has.
#[derive(Deserialize)]
struct Heading {
    at: UnixTime,
    event: String,
}

/// The last record under a head that the database proves.
#[derive(Clone, Copy)]
struct LastRecord {
    /// The time of the record, or `None` if the record was deleted.
    at: Option<UnixTime>,
}

impl HeartbeatWriter {
    /// Takes the next step for a log. Returns its end once that can be declared.
    pub(super) async fn end_log(
        &self,
        stopped: StoppedLog,
        survey: &Survey,
    ) -> Result<Option<LogEnd>, ListError> {
        let log = LogId(stopped.log);
        // A removed node that is cut off may still serve. A node that continues its log has left the
        // old one by itself.
        if !matches!(stopped.cause, StopCause::Continued { .. }) {
            self.store.fence_log(log).await?;
        }
        // INVARIANT: read the rows and the time after the fence, so that no record is later.
        let server = self.store.log_state().await?.server;
        let rows = self.store.audit_logs().await?;
        let now = self.clock.now();
        let row = rows.iter().find(|stored| stored.log == log);

        let anchor = survey.anchors.get(&log).copied();
        let checkpoint = self.saved_checkpoint(log, survey).await?;
        let last = self.last_record(log, anchor).await?;
        let last_proven = match last {
            Some(last) => Some(last),
            // A restored database has the checkpoints of its time, and so has one of an earlier ledger.
            None => self.last_record(log, checkpoint).await?,
        };
        // A new ledger must not start the log of an earlier one again under another origin.
        let is_of_earlier_ledger = anchor.is_none() && checkpoint.is_some();
        let found = row.and_then(authentic_head).filter(|_| !is_of_earlier_ledger);
        let (tail, growth) = match found {
            Some(found) if Some(found) == anchor && last.is_some() => (Tail::Anchored, None),
            Some(found) => self.longer_tail(log, anchor, found).await?,
            None => (Tail::Unproven, None),
        };
        let gap = match stopped.cause {
            StopCause::Continued { by: Some(by), .. } => {
                let next = rows.iter().find(|stored| stored.log.0 == by).and_then(authentic_head);
                self.recorded_gap(LogId(by), survey.anchors.get(&LogId(by)).copied().or(next))
                    .await?
            }
            StopCause::Continued { by: None, .. } | StopCause::Removed | StopCause::Disowned => {
                None
            }
        };
        let mut proven_until = last_proven.and_then(|last| last.at);
        let is_cut = |row: &&StoredLog| anchor.is_some_and(|anchor| row.edge.size() < anchor.size);
        if last_proven.is_none()
            && let Some(row) = row.filter(is_cut)
        {
            let found = self.authentic_until(row).await?;
            // The log's own node knows best which records it has written behind the loss.
            proven_until =
                found.map(|at| gap.map_or(at, |gap| at.min(gap.lost_from.plus(ORDER_MARGIN))));
        }
        let evidence = EndEvidence {
            stopped,
            anchored: anchor.or(checkpoint).map_or(0, |head| head.size),
            anchored_until: proven_until,
            tail,
            row_shows_loss: row
                .is_some_and(|row| row.loss.is_some() || row.missed_failover(server)),
            gap,
            recovered_at: self.recovered_at,
            now,
        };

        match (evidence.next_step(), growth) {
            (EndStep::AnchorTail, Some(Growth { edge, proof })) => {
                self.ledger.anchor(log, Head::from(&edge), proof).await?;
                Ok(None)
            }
            (EndStep::Wait | EndStep::AnchorTail, _) => Ok(None),
            // A checkpoint of records that the database lacks would spoil the export of the others.
            (EndStep::Declare(end), _) => match anchor.filter(|_| last.is_some()) {
                Some(anchor) if checkpoint != Some(anchor) => {
                    Ok(self.save_checkpoint(log, anchor).await?.then_some(end))
                }
                Some(_) | None => Ok(Some(end)),
            },
        }
    }

    /// Returns the time of the latest record before a loss that an HMAC of the region proves.
    ///
    /// A halted node saves no edge, so the last record of one counts. It does authenticate an end behind the
    /// loss. There only tokens and heartbeats count, which it never writes.
    async fn authentic_until(&self, row: &StoredLog) -> Result<Option<UnixTime>, StoreError> {
        let edges = self.store.audit_edges(row.log).await?;
        let edge = edges.iter().rfind(|kept| (1..=row.edge.size()).contains(&kept.edge.size()));
        let edge = edge.map(|kept| Head::from(&kept.edge));
        let by_edge = self.last_record(row.log, edge).await?.and_then(|last| last.at);
        let Some(end) = authentic_head(row) else { return Ok(by_edge) };
        let logs = DatabaseLogs(self.store.as_ref());
        let last = end.size.saturating_sub(TILE_WIDTH)..end.size;
        let records = proven(prove_records(&logs, row.log, last, &end).await)?.unwrap_or_default();
        let unhalted = [EventKind::TokenAuthorized.as_str(), EventKind::Heartbeat.as_str()];
        let by_end = records
            .iter()
            .filter_map(|(_, sealed)| read_heading(&sealed.record))
            .rfind(|heading| unhalted.contains(&heading.event.as_str()));
        Ok(by_edge.max(by_end.map(|heading| heading.at)))
    }

    /// Saves the checkpoint of a log's anchor. Returns false if the ledger does not have it yet.
    async fn save_checkpoint(&self, log: LogId, anchor: Head) -> Result<bool, ListError> {
        if self.ledger.must_anchor_again(log) {
            self.ledger.anchor(log, anchor, Vec::new()).await?;
        }
        let Some(head) = self.ledger.final_head(log).filter(|head| head.size == anchor.size) else {
            return Ok(false);
        };
        self.store.keep_final_head_of(log, head, NO_END).await?;
        Ok(true)
    }

    /// Returns the head of a log's newest checkpoint in the database, if the region has signed it.
    async fn saved_checkpoint(
        &self,
        log: LogId,
        survey: &Survey,
    ) -> Result<Option<Head>, StoreError> {
        let saved = self.store.final_head(log, None).await?;
        let region = self.region.as_str();
        let head = saved.and_then(|saved| survey.history.signed_head(region, log, &saved.note));
        Ok(head.map(Head::from))
    }

    /// Compares the authentic end of a log with its anchor, and returns the next head to anchor.
    async fn longer_tail(
        &self,
        log: LogId,
        anchor: Option<Head>,
        found: Head,
    ) -> Result<(Tail, Option<Growth>), StoreError> {
        let unproven = Ok((Tail::Unproven, None));
        let anchor = anchor.unwrap_or_else(|| Head::from(&Frontier::empty()));
        if found.size <= anchor.size {
            return unproven;
        }
        let last = self.last_record(log, Some(found)).await?;
        let Some(until) = last.and_then(|last| last.at) else { return unproven };
        let first = anchor.size / TILE_WIDTH;
        let logs = DatabaseLogs(self.store.as_ref());
        let tiles = proven(prove_tiles(&logs, log, first..first + STEP_TILES, &found).await)?;
        let tiles = tiles.unwrap_or_default();
        let Some(mut edge) = tiles.first().map(|tile| tile.base.clone()) else { return unproven };
        let mut leaves = Vec::new();
        for tile in &tiles {
            let Some(entries) = tile.content.entries() else { return unproven };
            for leaf in entries.iter().map(Entry::leaf) {
                if edge.size() < anchor.size {
                    edge.push(leaf);
                } else {
                    leaves.push(leaf);
                }
            }
        }
        // Only records that continue the anchored tree may be anchored. Otherwise this node would
        // sign a fork of the log.
        if Head::from(&edge) != anchor {
            return unproven;
        }
        Ok((Tail::Longer { until }, Some(edge.grow(&leaves))))
    }

    /// Returns the last record under a head, or `None` if the database does not prove the head.
    async fn last_record(
        &self,
        log: LogId,
        head: Option<Head>,
    ) -> Result<Option<LastRecord>, StoreError> {
        let Some(head) = head else { return Ok(None) };
        let last = head.size.saturating_sub(1)..head.size;
        let logs = DatabaseLogs(self.store.as_ref());
        let records = proven(prove_records(&logs, log, last, &head).await)?;
        Ok(records.map(|records| {
            let heading = records.first().and_then(|(_, sealed)| read_heading(&sealed.record));
            LastRecord { at: heading.map(|heading| heading.at) }
        }))
    }

    /// Returns the loss that the first record of a log states, if it is proven.
    async fn recorded_gap(
        &self,
        log: LogId,
        head: Option<Head>,
    ) -> Result<Option<Gap>, StoreError> {
        let Some(head) = head else { return Ok(None) };
        let logs = DatabaseLogs(self.store.as_ref());
        let records = proven(prove_records(&logs, log, 0..1, &head).await)?.unwrap_or_default();
        Ok(records.first().and_then(|(_, sealed)| {
            let heading = read_heading(&sealed.record)?;
            let is_continuation = heading.event == EventKind::LogContinued.as_str();
            serde_json::from_slice(&sealed.record).ok().filter(|_| is_continuation)
        }))
    }
}

/// Returns the end of a log in the database if a node has written it. An empty one needs no key.
fn authentic_head(stored: &StoredLog) -> Option<Head> {
    (stored.is_authentic && stored.edge.size() > 0).then(|| Head::from(&stored.edge))
}

fn read_heading(json: &[u8]) -> Option<Heading> {
    serde_json::from_slice(json).ok()
}

/// Turns a proof that does not match into `None`. A failure of the database stays an error, because
/// the end of a log is final, and an outage is no evidence that records are lost.
fn proven<T>(result: Result<T, ProofError>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(proven) => Ok(Some(proven)),
        Err(ProofError::Mismatch { .. }) => Ok(None),
        Err(ProofError::Store(error)) => Err(error),
    }
}
