//! What a node needs in addition to [`prove_records`]: the tree head against which a log can be
//! proven, and whether the records that a proof leaves out were deleted by a node.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::{Deletions, RecordFacts, SealedRecord, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use rangemap::RangeSet;

use crate::{
    DatabaseLogs, Head, LogId, LogReader as _, ProofError, Store, StoreError, TrustedHeads,
    prove_records,
};

/// The number of records that share one proof in the search for `records_pruned`: about 4 MiB.
const PAGE_RECORDS: u64 = 8 * TILE_WIDTH;

/// Returns the head against which the rows of a log are proven, or `None` if there is none yet.
///
/// That is `trusted`, if the database has so many records. But a log that has lost its end never reaches
/// its anchor again, and the ledger has no anchor of a log that ended before the ledger was founded. The
/// head is then the newest tree in `audit_edge`, which `store` must authenticate. A writer of the database
/// can bring back an older one. So the head proves its records, and not that the log has no others.
///
/// # Errors
/// The database fails, or lacks the row of the log.
pub async fn provable_head(
    store: &dyn Store,
    log: LogId,
    trusted: Option<Head>,
) -> Result<Option<Head>, StoreError> {
    let size = DatabaseLogs(store).tail(log).await?.size();
    head_within(store, log, size, trusted).await
}

/// Returns the [`provable_head`] of each log in the database that has one.
///
/// # Errors
/// The database fails.
pub async fn provable_heads(
    store: &dyn Store,
    heads: &dyn TrustedHeads,
) -> Result<BTreeMap<LogId, Head>, StoreError> {
    // INVARIANT: the heads are taken before the sizes are read, so a log that grows is never too short.
    let mut trusted = heads.anchored();
    trusted.extend(heads.newest(store.log()).map(|head| (store.log(), head)));
    let mut provable = BTreeMap::new();
    for stored in store.audit_logs().await? {
        let log = stored.log;
        let head = head_within(store, log, stored.edge.size(), trusted.remove(&log)).await?;
        provable.extend(head.map(|head| (log, head)));
    }
    Ok(provable)
}

async fn head_within(
    store: &dyn Store,
    log: LogId,
    size: u64,
    trusted: Option<Head>,
) -> Result<Option<Head>, StoreError> {
    if trusted.is_some_and(|head| head.size <= size) {
        return Ok(trusted);
    }
    let edges = store.audit_edges(log).await?;
    Ok(edges.iter().rfind(|kept| kept.edge.size() <= size).map(|kept| Head::from(&kept.edge)))
}

/// The records that proven `records_pruned` name, in all logs of a region, by the rule of [`Deletions`].
///
/// A hash proves as well as the record that it replaces, so a writer of the database could hide a record
/// from a reader. The logs are searched only when a record is lacking, and no record is searched twice.
#[derive(Debug, Default)]
pub struct RecordedDeletions {
    named: Deletions,
    searched: BTreeMap<LogId, RangeSet<u64>>,
}

/// Consecutive records that a proof leaves out.
struct LackingRun {
    records: Range<u64>,
    /// The time of the record before them, if that is proven.
    before: Option<UnixTime>,
}

impl RecordedDeletions {
    /// Returns the records of a range that are hidden: `proven` lacks them, and no node has deleted them.
    /// `proven` is what [`prove_records`] has returned for the range, which must end within its head.
    ///
    /// # Errors
    /// The database fails. The next call continues the search, also after this one was cancelled.
    pub async fn hidden(
        &mut self,
        store: &dyn Store,
        heads: &dyn TrustedHeads,
        log: LogId,
        records: Range<u64>,
        proven: &[(u64, SealedRecord)],
    ) -> Result<RangeSet<u64>, StoreError> {
        let lacking = lacking_runs(store, heads, log, records, proven).await?;
        if lacking.is_empty() {
            return Ok(RangeSet::new());
        }
        let size = DatabaseLogs(store).tail(log).await?.size();
        if self.unnamed(log, size, &lacking).is_empty() {
            return Ok(RangeSet::new());
        }
        let mut logs = Vec::from_iter(provable_heads(store, heads).await?);
        // INVARIANT: read the size after the heads, so that no true deletion under them reaches beyond it.
        let size = DatabaseLogs(store).tail(log).await?.size();
        // Most deletions are recorded in the log itself.
        logs.sort_by_key(|(other, _)| *other != log);
        for (other, head) in logs {
            let mut next = 0;
            while let Some(page) = self.next_page(other, &(next..head.size))
                && !self.unnamed(log, size, &lacking).is_empty()
            {
                next = page.end;
                self.search(store, other, page, &head).await?;
            }
        }
        Ok(self.unnamed(log, size, &lacking))
    }

    /// An invalid deletion excuses no record of its run. `audit verify` names the fault.
    fn unnamed(&self, log: LogId, size: u64, lacking: &[LackingRun]) -> RangeSet<u64> {
        let name = log.to_string();
        let mut hidden = RangeSet::new();
        for run in lacking {
            match self.named.unnamed(&name, size, run.records.clone(), run.before) {
                Ok(parts) => hidden.extend(parts),
                Err(_) => hidden.insert(run.records.clone()),
            }
        }
        hidden
    }

    /// Returns the first records of a range that were not searched yet.
    fn next_page(&self, log: LogId, rest: &Range<u64>) -> Option<Range<u64>> {
        if rest.is_empty() {
            return None;
        }
        let gap = match self.searched.get(&log) {
            Some(searched) => searched.gaps(rest).next()?,
            None => rest.clone(),
        };
        Some(gap.start..gap.end.min((gap.start + 1).next_multiple_of(PAGE_RECORDS)))
    }

    async fn search(
        &mut self,
        store: &dyn Store,
        log: LogId,
        page: Range<u64>,
        head: &Head,
    ) -> Result<(), StoreError> {
        let proven = match prove_records(&DatabaseLogs(store), log, page.clone(), head).await {
            Ok(proven) => proven,
            // These rows name nothing. They are read again next time, because they may be put back.
            Err(ProofError::Mismatch { .. }) => return Ok(()),
            Err(ProofError::Store(error)) => return Err(error),
        };
        // A `records_pruned` that is hidden now stays unknown, so the records that it names count as hidden.
        self.searched.entry(log).or_default().insert(page);
        let name = log.to_string();
        for (seq, record) in proven {
            // A record that cannot be read names nothing, and `audit verify` reports it.
            let _ = self.named.note(&name, seq, &record.record);
        }
        Ok(())
    }
}

/// Returns the runs of a range that `proven` lacks.
async fn lacking_runs(
    store: &dyn Store,
    heads: &dyn TrustedHeads,
    log: LogId,
    records: Range<u64>,
    proven: &[(u64, SealedRecord)],
) -> Result<Vec<LackingRun>, StoreError> {
    let present: RangeSet<u64> = proven.iter().map(|(seq, _)| *seq..seq + 1).collect();
    let gaps: Vec<Range<u64>> = present.gaps(&records).collect();
    let mut runs = Vec::new();
    for gap in gaps {
        let before = match gap.start.checked_sub(1) {
            Some(seq) if seq < records.start => prove_time(store, heads, log, seq).await?,
            Some(seq) => time_of(proven, seq),
            None => None,
        };
        runs.push(LackingRun { records: gap, before });
    }
    Ok(runs)
}

/// Returns the time of a record, or `None` if the record is deleted or cannot be proven.
async fn prove_time(
    store: &dyn Store,
    heads: &dyn TrustedHeads,
    log: LogId,
    seq: u64,
) -> Result<Option<UnixTime>, StoreError> {
    let Some(head) = provable_head(store, log, heads.newest(log)).await? else { return Ok(None) };
    match prove_records(&DatabaseLogs(store), log, seq..seq + 1, &head).await {
        Ok(proven) => Ok(time_of(&proven, seq)),
        Err(ProofError::Mismatch { .. }) => Ok(None),
        Err(ProofError::Store(error)) => Err(error),
    }
}

/// Returns the time that a record states, because the column `times` is not in the tree.
fn time_of(proven: &[(u64, SealedRecord)], seq: u64) -> Option<UnixTime> {
    let (_, record) = proven.iter().find(|(found, _)| *found == seq)?;
    Some(RecordFacts::read(&record.record, UnixTime::default()).at)
}
