//! Records that a database has lost: what a node concludes from the evidence, and what it records.

use std::fmt;

use exequatur_core::time::UnixTime;
use serde::{Deserialize, Serialize};

use crate::ORDER_MARGIN;

/// The records that a log lacks, or may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// What explains the gap.
    pub cause: LossCause,
    /// The least number of lost records. With 0, a loss is possible and not known.
    pub lost_records: u64,
    /// No lost record is older.
    pub lost_from: UnixTime,
    /// No lost record is newer.
    pub lost_until: UnixTime,
}

/// What explains a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// The database has another timeline than the log's row names: a standby was promoted, or a writer
    /// of the database has changed the row.
    Failover,
    /// The log is shorter, and the node has seen no new timeline. A backup was restored, or someone
    /// has deleted records.
    Unknown,
    /// The log has other records than the node wrote or the federation has anchored.
    Changed,
}

/// The record of a [`Gap`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// What is missing.
    #[serde(flatten)]
    pub gap: Gap,
    /// The number of the log's records that the federation has anchored.
    pub anchored_records: u64,
    /// The anchored root, in base64url; empty if none was anchored.
    pub anchored_root: String,
    /// The number of the log's records in the database.
    pub found_records: u64,
    /// The root of the records in the database, in base64url.
    pub found_root: String,
    /// The size of the latest tree that the log's node had saved, and that the remaining records can
    /// have. If they have its root, they were not changed.
    pub intact_records: u64,
    /// The root of that tree, in base64url; empty if the database has no authentic one.
    pub intact_root: String,
}

/// How a log in the database compares with a head that it once had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// The log begins with the records of the head.
    Whole,
    /// The log has fewer records than the head, by this number.
    Shorter(u64),
    /// The log has other records.
    Different,
}

/// What a node knows about a log that may have lost records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossEvidence {
    /// How the log compares with its anchor, or with what its writer has acknowledged.
    pub continuity: Continuity,
    /// True if the database has another timeline than the one on which the log was last written.
    pub has_failed_over: bool,
    /// True if the database lacks other rows that the node wrote, such as those of its last start.
    pub lacks_rows: bool,
    /// The time of the last record, as the database states it. Nothing proves it, so the writer moves
    /// [`Gap::lost_from`] back to a proven record before it records the gap.
    pub last_recorded_at: UnixTime,
}

/// The reason why a node issues nothing until an operator accepts a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Halt {
    /// The number of the log.
    pub log: u64,
    /// What it lacks.
    pub gap: Gap,
}

impl LossEvidence {
    /// Returns the gap of a log whose writer has no records in memory to fill it, or `None` if
    /// nothing can be missing.
    #[must_use]
    pub fn gap(&self, now: UnixTime) -> Option<Gap> {
        let (cause, lost_records) = match (self.continuity, self.has_failed_over) {
            (Continuity::Whole, false) if !self.lacks_rows => return None,
            (Continuity::Whole, false) => (LossCause::Unknown, 0),
            (Continuity::Shorter(missing), false) => (LossCause::Unknown, missing),
            (Continuity::Different, false) => (LossCause::Changed, 0),
            (Continuity::Whole | Continuity::Different, true) => (LossCause::Failover, 0),
            (Continuity::Shorter(missing), true) => (LossCause::Failover, missing),
        };
        // Nothing shows where two logs begin to differ.
        let lost_from = match self.continuity {
            Continuity::Different => UnixTime::default(),
            Continuity::Whole | Continuity::Shorter(_) => self.last_recorded_at.min(now),
        };
        Some(Gap { cause, lost_records, lost_from: lost_from.minus(ORDER_MARGIN), lost_until: now })
    }
}

impl fmt::Display for Gap {
    /// Writes a predicate whose subject is a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.cause {
            LossCause::Changed => return f.write_str("has other records than it had before"),
            LossCause::Failover => "in a failover of the database",
            LossCause::Unknown => "to a restored backup, a failover or a deletion",
        };
        match self.lost_records {
            0 => write!(f, "may have lost its last records {why}"),
            1 => write!(f, "has lost at least 1 record {why}"),
            records => write!(f, "has lost at least {records} records {why}"),
        }
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the audit log {:016x} {}, so this node issues nothing. Run `exequatur audit \
             new-origin` on this machine to record that and continue. If another database has the \
             missing records and no machine has issued tokens without them, restart the node with \
             that one first, to keep them. It lacks what the node has recorded since, so run the \
             command if the node halts again",
            self.log, self.gap
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Continuity::{Different, Shorter, Whole},
        LossCause::{Changed, Failover, Unknown},
        *,
    };

    #[test]
    fn the_evidence_decides_cause_count_and_interval() {
        let at = UnixTime::from_seconds;
        for (continuity, has_failed_over, lacks_rows, expected) in [
            (Whole, false, false, None),
            (Whole, true, false, Some((Failover, 0, 480))),
            (Whole, false, true, Some((Unknown, 0, 480))),
            (Shorter(7), true, true, Some((Failover, 7, 480))),
            (Shorter(7), false, false, Some((Unknown, 7, 480))),
            (Different, true, false, Some((Failover, 0, 0))),
            (Different, false, true, Some((Changed, 0, 0))),
        ] {
            let evidence =
                LossEvidence { continuity, has_failed_over, lacks_rows, last_recorded_at: at(500) };
            let expected = expected.map(|(cause, lost_records, from)| Gap {
                cause,
                lost_records,
                lost_from: at(from),
                lost_until: at(900),
            });
            assert_eq!(evidence.gap(at(900)), expected, "{evidence:?}");
        }
    }
}
