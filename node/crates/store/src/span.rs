//! The rows of an audit log as a verifier reads them: whole tiles, and without personal parts.

use std::ops::Range;

use exequatur_audit::Frontier;
use serde::{Deserialize, Serialize};

use crate::{Head, LogId, LogRecord, RecordId, format::Hashes};

/// What the database has of some consecutive tiles of a log. All but `heads` is from one moment, so that
/// nodes which append, pack, erase or delete meanwhile leave no trace in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSpan {
    /// The first record after the tiles that were read, which is a multiple of 256.
    pub end: u64,
    /// The tree in the log's row, or `None` if that row is missing or malformed.
    pub tail: Option<Frontier>,
    /// The greatest number with which a row of the whole log begins, if it has a row. It is 0 if the log has
    /// only a malformed row in `audit_log`.
    pub last_row: Option<u64>,
    /// The greatest size of a final checkpoint of the whole log, or 0.
    pub last_head: u64,
    /// The rows of both tables that begin within the tiles, by their first record.
    pub rows: Vec<SpanRow>,
    /// The final checkpoints that end within the tiles, by size. They were read before the rows.
    pub heads: Vec<SpanHead>,
}

/// A row of `audit_segment` or `audit_tile`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanRow {
    /// The numbers that the row claims to have.
    pub records: Range<u64>,
    /// The [tip](crate::tip) of the tree after the row.
    pub tip: i64,
    /// The column with the tree before the row.
    pub base: Option<Vec<u8>>,
    /// `None` if the row cannot be read.
    pub content: Option<SpanContent>,
}

/// The content of a [`SpanRow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanContent {
    /// The records that were not deleted, in order. Their leaves were computed from their bytes.
    pub records: Vec<LogRecord>,
    /// What remains of the others.
    pub hashes: Hashes,
    /// A column that contradicts the records, as found by the process that has read the database.
    pub wrong_column: Option<Column>,
}

/// A column by which readers select rows. A false value hides records, although the tree is intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Column {
    /// The time of each record, which `audit show` prints and filters by.
    Times,
    /// The latest of these times, by which a period is found.
    Newest,
    /// The earliest time of a personal part, by which it is erased.
    PersonalSince,
    /// The earliest time of a request, by which it is deleted.
    RequestsSince,
    /// The earliest time of a change, by which it is deleted.
    ChangesSince,
    /// The revision of the holds, which excuses records from the last three.
    Held,
}

impl Column {
    /// All columns.
    pub const ALL: [Self; 6] = [
        Self::Times,
        Self::Newest,
        Self::PersonalSince,
        Self::RequestsSince,
        Self::ChangesSince,
        Self::Held,
    ];

    /// Returns the name in SQL.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Times => "times",
            Self::Newest => "newest",
            Self::PersonalSince => "personal_since",
            Self::RequestsSince => "requests_since",
            Self::ChangesSince => "changes_since",
            Self::Held => "held",
        }
    }
}

/// A row of `final_head`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanHead {
    /// The column `size`.
    pub size: u64,
    /// The head in the note, or `None` if that is no checkpoint of this log. No signature was verified.
    pub head: Option<Head>,
    /// The signed note. It is empty if the column is not text.
    pub note: String,
}

/// A log of which any table has a row. Unlike a [`LogSummary`](crate::LogSummary), it can be read even
/// if its row in `audit_log` is damaged or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundLog {
    /// The number of the log.
    pub log: LogId,
    /// The number of records, or `None` if `audit_log` has no row of the log.
    pub size: Option<u64>,
    /// The log that it continues.
    pub predecessor: Option<LogId>,
    /// The record in which another node says that this log lacks records, or was changed.
    pub loss: Option<RecordId>,
}
