//! Checks that a record `records_pruned` names each record of which the database has only a hash. A writer
//! of the database can replace a record by its hash too, and the tree stays the same.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::Pruning;
use rangemap::RangeSet;

use crate::{Head, LogId, LogReader, LogRecord, VerifyError, verify_each};

/// The records of one log that verified records name as deleted.
pub struct Deletions {
    log: LogId,
    named: RangeSet<u64>,
}

impl Deletions {
    /// Begins to collect the deletions in a log.
    #[must_use]
    pub fn new(log: LogId) -> Self {
        Self { log, named: RangeSet::new() }
    }

    /// Reads a record of any log of the region. It counts only if it is among the first `trusted` ones.
    pub fn note(&mut self, record: &LogRecord, trusted: u64) {
        let pruning = Pruning::read(&record.sealed.record).filter(|_| record.seq < trusted);
        if let Some(pruning) = pruning.filter(|pruning| pruning.of_log == self.log.to_string()) {
            self.named.extend(pruning.records);
        }
    }

    /// Returns the number of deleted records. If the noted records do not name them all, it verifies every
    /// log: another node may have pruned this one. With `anchors`, only anchored records count.
    ///
    /// # Errors
    /// [`VerifyError::Unrecorded`], or the logs cannot be read.
    pub async fn check(
        mut self,
        logs: &dyn LogReader,
        deleted: &RangeSet<u64>,
        anchors: Option<&BTreeMap<LogId, Head>>,
    ) -> Result<u64, VerifyError> {
        let mut unverified = None;
        if self.first_unnamed(deleted).is_some() {
            for summary in logs.logs().await? {
                let anchor = anchors.map(|anchors| anchors.get(&summary.log));
                let trusted = anchor.map_or(u64::MAX, |head| head.map_or(0, |head| head.size));
                let mut found = Self::new(self.log);
                let note = |record: &LogRecord| found.note(record, trusted);
                match verify_each(logs, summary.log, anchor.flatten(), note).await {
                    Ok(_) => self.named.extend(found.named),
                    Err(error @ VerifyError::Store(_)) => return Err(error),
                    Err(_) => unverified = Some(summary.log),
                }
            }
        }
        match self.first_unnamed(deleted) {
            Some(records) => Err(VerifyError::Unrecorded { records, unverified }),
            None => Ok(deleted.iter().map(|records| records.end - records.start).sum()),
        }
    }

    fn first_unnamed(&self, deleted: &RangeSet<u64>) -> Option<Range<u64>> {
        deleted.iter().find_map(|records| self.named.gaps(records).next())
    }
}
