//! What the nodes of the region have written: the records of the fixture, and those of the case.

use std::collections::BTreeMap;

use exequatur_audit::{RecordFacts, SealedRecord};
use exequatur_core::time::UnixTime;
use exequatur_store::{Head, LogId, format::read_entries};

use super::{
    database::Database,
    fixture::{ANCHORED, Fixture, NOW},
};

pub(super) struct Truth<'a> {
    pub(super) fixture: &'a Fixture,
    pub(super) database: &'a mut Database,
    /// The records that the node has written in this case, by log and number.
    pub(super) written: BTreeMap<(LogId, u64), SealedRecord>,
}

impl Truth<'_> {
    /// Finds the node's new records. No other record is from [`NOW`], and the attacker has made the edits
    /// before the node wrote any.
    pub(super) async fn learn(&mut self) {
        for row in self.database.rows("audit_segment").await {
            if row.number("newest") != Some(NOW.seconds().cast_signed()) {
                continue;
            }
            let log = LogId(row.number("log").unwrap().cast_unsigned());
            let first = row.number("first_seq").unwrap().cast_unsigned();
            let records = row.bytes("entries").and_then(read_entries).unwrap_or_default();
            for (seq, record) in (first..).zip(records) {
                if time_of(&record) == NOW {
                    self.written.entry((log, seq)).or_insert(record);
                }
            }
        }
    }

    /// Returns the true record at a place. An older row of `audit_log` can cut off records that are not
    /// anchored yet, and the next ones of the halted node then have their numbers.
    pub(super) fn record(&self, log: LogId, seq: u64) -> Option<&SealedRecord> {
        let written = self.written.get(&(log, seq)).filter(|_| seq >= anchored_before(log));
        written.or_else(|| self.fixture.record(log, seq))
    }

    /// Returns the head of the first true records of a log, or `None` if there are not so many.
    pub(super) fn head(&self, log: LogId, size: u64) -> Option<Head> {
        let known = self.fixture.tree(log, size.min(anchored_before(log)));
        let mut tree = known.cloned().unwrap_or_default();
        for seq in tree.size()..size {
            tree.push(self.record(log, seq)?.leaf);
        }
        Some(Head::from(&tree))
    }
}

pub(super) fn time_of(record: &SealedRecord) -> UnixTime {
    RecordFacts::read(&record.record, UnixTime::default()).at
}

/// Returns the number of records that were anchored before the case.
fn anchored_before(log: LogId) -> u64 {
    ANCHORED.iter().find(|(of, _)| *of == log).map_or(0, |(_, size)| *size)
}
