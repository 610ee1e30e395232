//! Checks that a record `records_pruned` names each record of which the database has only a hash. A writer
//! of the database can replace a record by its hash too, and the tree stays the same.

use exequatur_audit::Pruning;
use exequatur_cluster::consensus::control::AuditLogStatus;
use exequatur_store::{LogId, StoredRecord, VerifyError, verify_each};
use rangemap::RangeSet;

use super::{
    Log,
    verify::{anchor, tampering_error},
};
use crate::{CliError, Files};

/// The records of one log that verified records name as deleted.
pub(super) struct Deletions {
    log: LogId,
    named: RangeSet<u64>,
}

impl Deletions {
    pub(super) fn new(log: LogId) -> Self {
        Self { log, named: RangeSet::new() }
    }

    /// Reads a record of any log of the region. It counts only if it is among the first `trusted` ones.
    pub(super) fn note(&mut self, record: &StoredRecord, trusted: u64) {
        let pruning = Pruning::read(&record.sealed.record).filter(|_| record.seq < trusted);
        if let Some(pruning) = pruning.filter(|it| it.of_log == self.log.to_string()) {
            self.named.extend(pruning.records);
        }
    }

    /// Returns the number of deleted records. If the noted records do not name them all, it verifies every
    /// log: another node may have pruned this one. With `anchors`, only anchored records count.
    pub(super) fn check(
        mut self,
        deleted: &RangeSet<u64>,
        files: &Files,
        anchors: impl FnOnce() -> Result<Option<Vec<AuditLogStatus>>, CliError>,
    ) -> Result<u64, CliError> {
        let unnamed =
            |named: &RangeSet<u64>| deleted.iter().find_map(|records| named.gaps(records).next());
        if unnamed(&self.named).is_some() {
            let (anchors, mut fault) = (anchors()?, None);
            Log { files: files.clone(), log: None }.read_each(async |store| {
                let anchor = anchors.as_deref().map(|logs| anchor(logs, store.log()));
                let trusted = anchor.map_or(u64::MAX, |head| head.map_or(0, |head| head.size));
                let mut found = Self::new(self.log);
                match verify_each(store, anchor.flatten().as_ref(), |it| found.note(it, trusted))
                    .await
                {
                    Ok(_) => self.named.extend(found.named),
                    Err(VerifyError::Store(error)) => return Err(error.into()),
                    Err(_) => fault = Some(store.log()),
                }
                Ok(())
            })?;
            if let Some(records) = unnamed(&self.named) {
                let (first, last) = (records.start, records.end - 1);
                let other = fault
                    .map(|log| format!(", unless one of log {log} does, which cannot be verified"));
                return Err(tampering_error(format_args!(
                    "records {first} to {last} were deleted, and no record `records_pruned` names them{}",
                    other.unwrap_or_default()
                )));
            }
        }
        Ok(deleted.iter().map(|records| records.end - records.start).sum())
    }
}
