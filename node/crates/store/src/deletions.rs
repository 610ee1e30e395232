//! Checks that a record `records_pruned` names each record of which the database has only a hash. A writer
//! of the database can replace a record by its hash too, and the tree stays the same.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::{DeletionFault, Deletions};
use exequatur_core::time::UnixTime;
use rangemap::RangeSet;

use crate::{Head, LogId, LogReader, LogRecord, VerifyError, verify_each};

/// What the verified records of one log say about deletions.
pub struct DeletionCheck {
    log: LogId,
    name: String,
    named: Deletions,
    fault: Option<DeletionFault>,
    /// The time of each record that the next one does not follow, by the number of that next one.
    before: BTreeMap<u64, UnixTime>,
    /// The number after the last record, and the time of that record.
    last: Option<(u64, UnixTime)>,
}

impl DeletionCheck {
    /// Begins to collect the deletions in a log.
    #[must_use]
    pub fn new(log: LogId) -> Self {
        Self {
            log,
            name: log.to_string(),
            named: Deletions::default(),
            fault: None,
            before: BTreeMap::new(),
            last: None,
        }
    }

    /// Reads the next record of the log. It counts only if it is among the first `trusted` ones.
    pub fn note(&mut self, record: &LogRecord, trusted: u64) {
        if record.seq >= trusted {
            return;
        }
        let last = self.last.replace((record.seq + 1, record.recorded_at));
        self.before.extend(last.filter(|(next, _)| *next != record.seq));
        if let Err(fault) = self.named.note(&self.name, record.seq, &record.sealed.record) {
            self.fault.get_or_insert(fault);
        }
    }

    /// Returns the number of deleted records. If the noted records do not name them all, it verifies every
    /// log: another node may have pruned this one. With `anchors`, only anchored records count.
    ///
    /// # Errors
    /// [`VerifyError::Unrecorded`] or [`VerifyError::Deletion`], or the logs cannot be read.
    pub async fn check(
        mut self,
        logs: &dyn LogReader,
        deleted: &RangeSet<u64>,
        anchors: Option<&BTreeMap<LogId, Head>>,
    ) -> Result<u64, VerifyError> {
        if let Some(fault) = self.fault.take() {
            return Err(fault.into());
        }
        if deleted.is_empty() {
            return Ok(0);
        }
        self.before.extend(self.last);
        let size = logs.tail(self.log).await?.size();
        let mut unverified = None;
        if self.first_unnamed(size, deleted)?.is_some() {
            for summary in logs.logs().await? {
                let anchor = anchors.map(|anchors| anchors.get(&summary.log));
                let trusted = anchor.map_or(u64::MAX, |head| head.map_or(0, |head| head.size));
                let mut found = Self::new(summary.log);
                let note = |record: &LogRecord| found.note(record, trusted);
                match verify_each(logs, summary.log, anchor.flatten(), note).await {
                    Ok(_) if found.fault.is_none() => self.named.extend(found.named),
                    Err(error @ VerifyError::Store(_)) => return Err(error),
                    Ok(_) | Err(_) => unverified = Some(summary.log),
                }
            }
        }
        match self.first_unnamed(size, deleted)? {
            Some(records) => Err(VerifyError::Unrecorded { records, unverified }),
            None => Ok(deleted.iter().map(|records| records.end - records.start).sum()),
        }
    }

    fn first_unnamed(
        &self,
        size: u64,
        deleted: &RangeSet<u64>,
    ) -> Result<Option<Range<u64>>, DeletionFault> {
        let runs = deleted.iter().map(|run| (run.clone(), self.before.get(&run.start).copied()));
        first_unnamed(&self.named, self.log, size, runs)
    }
}

/// Returns the first lacking records of a log that no deletion names. Each run has the time of the record
/// before it. A deletion beyond `size` is a fault even if no record is lacking yet.
pub(crate) fn first_unnamed(
    deletions: &Deletions,
    log: LogId,
    size: u64,
    runs: impl Iterator<Item = (Range<u64>, Option<UnixTime>)>,
) -> Result<Option<Range<u64>>, DeletionFault> {
    let log = log.to_string();
    deletions.check_size(&log, size)?;
    for (run, before) in runs {
        if let Some(records) = deletions.unnamed(&log, size, run, before)?.into_iter().next() {
            return Ok(Some(records));
        }
    }
    Ok(None)
}
