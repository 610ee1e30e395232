//! Distinguishes records that a region has deleted on time from those that an attacker has removed.
//!
//! A record can be replaced by its hash, and the tree stays the same. So only a `records_pruned` that
//! names the record excuses its absence. Such a record could itself be planted to hide others. It is
//! therefore valid only if it names records that existed and were due when it was written.

use std::{collections::BTreeMap, ops::Range};

use exequatur_core::time::UnixTime;
use rangemap::RangeMap;
use serde::{Deserialize, Serialize};

use crate::{EventKind, ORDER_MARGIN, Pruning};

/// The deletions that the proven records of one region name.
///
/// It keeps three numbers for each named range, and nothing for each record. A log that is pruned
/// every hour adds about one megabyte a year.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Deletions {
    logs: BTreeMap<String, Cutoffs>,
}

/// The named records of one log, each with a time before which it was written.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64, UnixTime)>", into = "Vec<(u64, u64, UnixTime)>")]
struct Cutoffs(RangeMap<u64, UnixTime>);

/// The reason why a `records_pruned` is not valid. No node writes such a record, so the log was changed.
///
/// Logs are 16 hexadecimal digits, and `end` is the first number after the named records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DeletionFault {
    #[error(
        "record {seq} of log {log} deletes records from before {cutoff}, but it is itself from \
         {at} (seconds since 1970)"
    )]
    FutureCutoff { log: String, seq: u64, at: UnixTime, cutoff: UnixTime },
    #[error(
        "record {seq} of log {log} deletes that log's records before number {end}, but it can \
         name only earlier ones"
    )]
    LaterRecords { log: String, seq: u64, end: u64 },
    #[error("a record deletes the records before number {end} of log {log}, which has only {size}")]
    BeyondLog { log: String, size: u64, end: u64 },
    #[error(
        "record {seq} of log {log} was deleted as one from before {cutoff}, but the record before \
         it is from {before} (seconds since 1970)"
    )]
    NotDue { log: String, seq: u64, cutoff: UnixTime, before: UnixTime },
}

impl Deletions {
    /// Notes a proven record, of any event. `log` is 16 hexadecimal digits. A `records_pruned` with a
    /// missing or ill-typed member names nothing.
    ///
    /// # Errors
    /// The record is a `records_pruned` with a cut-off after its own time, or names itself or later
    /// records of its log. Nothing of it is noted.
    pub fn note(&mut self, log: &str, seq: u64, json: &[u8]) -> Result<(), DeletionFault> {
        #[derive(Deserialize)]
        struct Heading {
            at: UnixTime,
        }
        let pruning = EventKind::RecordsPruned.may_be(json).then(|| Pruning::read(json)).flatten();
        let Some(pruning) = pruning else { return Ok(()) };
        let Ok(Heading { at }) = serde_json::from_slice(json) else { return Ok(()) };
        let cutoff = pruning.cutoff();
        if cutoff > at {
            return Err(DeletionFault::FutureCutoff { log: log.to_owned(), seq, at, cutoff });
        }
        let end = pruning.records.iter().map(|records| records.end).max().unwrap_or_default();
        if pruning.of_log == log && end > seq {
            return Err(DeletionFault::LaterRecords { log: log.to_owned(), seq, end });
        }
        let named = self.logs.entry(pruning.of_log).or_default();
        for records in pruning.records {
            named.insert(records, cutoff);
        }
        Ok(())
    }

    /// Returns the parts of a run of lacking records that no noted record names. `size` is that of the
    /// log, and `before` the time of record `run.start - 1` if that is proven.
    ///
    /// # Errors
    /// As for [`Self::check_size`], or `before` shows that the first record of the run was not due.
    pub fn unnamed(
        &self,
        log: &str,
        size: u64,
        run: Range<u64>,
        before: Option<UnixTime>,
    ) -> Result<Vec<Range<u64>>, DeletionFault> {
        self.check_size(log, size)?;
        if run.is_empty() {
            return Ok(Vec::new());
        }
        let Some(Cutoffs(named)) = self.logs.get(log) else { return Ok(Vec::from([run])) };
        // The deleted record's own time is gone, but it is at most the margin older than the record
        // before it.
        if let Some((&cutoff, before)) = named.get(&run.start).zip(before)
            && cutoff.plus(ORDER_MARGIN) <= before
        {
            let log = log.to_owned();
            return Err(DeletionFault::NotDue { log, seq: run.start, cutoff, before });
        }
        Ok(named.gaps(&run).collect())
    }

    /// Checks that the noted records name only records that a log of `size` records has. A range that
    /// reaches further would excuse the removal of records that are not even written yet.
    ///
    /// # Errors
    /// [`DeletionFault::BeyondLog`].
    pub fn check_size(&self, log: &str, size: u64) -> Result<(), DeletionFault> {
        let last = self.logs.get(log).and_then(|Cutoffs(named)| named.last_range_value());
        match last.map(|(records, _)| records.end) {
            Some(end) if end > size => {
                Err(DeletionFault::BeyondLog { log: log.to_owned(), size, end })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the parts of a run that noted records name, in order, each with its
    /// [cut-off](Pruning::cutoff). If several records name a part, the latest cut-off counts.
    #[must_use]
    pub fn cutoffs(&self, log: &str, run: &Range<u64>) -> Vec<(Range<u64>, UnixTime)> {
        let named = self.logs.get(log).filter(|_| !run.is_empty());
        let Some(Cutoffs(named)) = named else { return Vec::new() };
        named
            .overlapping(run)
            .map(|(part, cutoff)| (part.start.max(run.start)..part.end.min(run.end), *cutoff))
            .collect()
    }

    /// Adds the deletions that other records of the same region name.
    pub fn extend(&mut self, other: Self) {
        for (log, Cutoffs(others)) in other.logs {
            let named = self.logs.entry(log).or_default();
            for (records, cutoff) in others {
                named.insert(records, cutoff);
            }
        }
    }
}

impl Cutoffs {
    /// Names records. A node that stops between the record and the deletion names them again later.
    /// The latest cut-off stays, so that the order in which logs are read does not matter.
    fn insert(&mut self, records: Range<u64>, cutoff: UnixTime) {
        if records.is_empty() {
            return;
        }
        let later = self.0.overlapping(&records).filter(|(_, known)| **known > cutoff);
        let later: Vec<_> = later.map(|(part, known)| (part.clone(), *known)).collect();
        self.0.insert(records, cutoff);
        self.0.extend(later);
    }
}

impl From<Vec<(u64, u64, UnixTime)>> for Cutoffs {
    fn from(rows: Vec<(u64, u64, UnixTime)>) -> Self {
        let mut cutoffs = Self::default();
        for (start, end, cutoff) in rows {
            cutoffs.insert(start..end, cutoff);
        }
        cutoffs
    }
}

impl From<Cutoffs> for Vec<(u64, u64, UnixTime)> {
    fn from(Cutoffs(named): Cutoffs) -> Self {
        named.into_iter().map(|(records, cutoff)| (records.start, records.end, cutoff)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OWN: &str = "0000000000000007";
    const OTHER: &str = "0000000000000008";

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    /// Returns a record from the time 1,000, with the cut-offs of requests and of changes.
    fn pruning(of_log: &str, records: Range<u64>, [requests, changes]: [u64; 2]) -> Vec<u8> {
        let record = json!({
            "at": 1_000, "event": "records_pruned", "of_log": of_log, "records": [records],
            "requests_before": requests, "changes_before": changes,
        });
        record.to_string().into_bytes()
    }

    fn noted(record: &[u8]) -> Result<Deletions, DeletionFault> {
        let mut deletions = Deletions::default();
        deletions.note(OWN, 50, record).map(|()| deletions)
    }

    #[test]
    fn only_named_records_of_the_named_log_are_excused() {
        let deletions = noted(&pruning(OWN, 10..20, [500, 0])).unwrap();
        assert_eq!(deletions.unnamed(OWN, 60, 5..30, None), Ok(vec![5..10, 20..30]));
        assert_eq!(deletions.unnamed(OWN, 60, 10..20, None), Ok(vec![]));
        assert_eq!(deletions.unnamed(OTHER, 60, 10..20, None).unwrap().pop(), Some(10..20));
        assert_eq!(deletions.cutoffs(OWN, &(15..30)), [(15..20, at(500))]);
        for other in [&br#"{"at":1,"event":"refused","client":"records_pruned"}"#[..], b"\xff"] {
            assert!(noted(other).unwrap().logs.is_empty());
        }
    }

    #[test]
    fn no_cutoff_is_after_the_record() {
        assert!(noted(&pruning(OWN, 10..20, [1_000, 1_000])).is_ok());
        for cutoffs in [[1_001, 0], [0, 1_001]] {
            let noted = noted(&pruning(OWN, 10..20, cutoffs));
            assert!(matches!(noted, Err(DeletionFault::FutureCutoff { seq: 50, .. })));
        }
    }

    #[test]
    fn only_records_that_exist_are_named() {
        assert!(noted(&pruning(OWN, 0..50, [500, 0])).is_ok());
        let itself = noted(&pruning(OWN, 0..51, [500, 0]));
        assert!(matches!(itself, Err(DeletionFault::LaterRecords { end: 51, .. })));
        let deletions = noted(&pruning(OTHER, 0..900, [500, 0])).unwrap();
        assert_eq!(deletions.unnamed(OTHER, 900, 0..9, None), Ok(vec![]));
        let beyond = deletions.unnamed(OTHER, 899, 0..9, None);
        assert!(matches!(beyond, Err(DeletionFault::BeyondLog { size: 899, end: 900, .. })));
    }

    #[test]
    fn a_record_after_a_young_one_was_not_due() {
        for cutoffs in [[500, 0], [0, 500]] {
            let deletions = noted(&pruning(OWN, 10..20, cutoffs)).unwrap();
            assert_eq!(deletions.unnamed(OWN, 60, 10..20, Some(at(519))), Ok(vec![]));
            let young = deletions.unnamed(OWN, 60, 10..20, Some(at(520)));
            assert!(matches!(young, Err(DeletionFault::NotDue { seq: 10, .. })));
        }
    }

    #[test]
    fn the_latest_cutoff_counts_in_any_order_and_is_saved() {
        let early = noted(&pruning(OWN, 10..30, [500, 0])).unwrap();
        let late = noted(&pruning(OWN, 15..20, [600, 0])).unwrap();
        for (mut first, second) in [(early.clone(), late.clone()), (late, early)] {
            first.extend(second);
            let read: Deletions = serde_json::from_value(json!(first)).unwrap();
            let expected = [(10..15, at(500)), (15..20, at(600)), (20..30, at(500))];
            assert_eq!(read.cutoffs(OWN, &(0..60)), expected);
        }
    }

    #[test]
    fn a_year_of_hourly_deletions_is_small_however_many_records_they_name() {
        let mut deletions = Deletions::default();
        for hour in 0..365 * 24 {
            let records = hour * 10_000_000 + 1..(hour + 1) * 10_000_000;
            deletions.note(OWN, u64::MAX, &pruning(OWN, records, [500, 0])).unwrap();
        }
        assert!(serde_json::to_vec(&deletions).unwrap().len() < 400_000);
    }
}
