//! The files by which an archive says from which record on it has got records, or only hashes. Without
//! them, an archive whose records were removed looks like one of hashes.
//!
//! These files are not signed. They reveal an accident. If an attacker removes them too, only the check of
//! a period finds the gap.

use std::{collections::BTreeSet, fmt, ops::Range};

use exequatur_audit::TILE_WIDTH;

use crate::expiry::decimal;

/// The beginning of the names of these files, below the folder of a log.
pub const CONTENT: &str = "content/";

/// A change of what an archive gets of a log. It is displayed as the name of its file. Of two changes at
/// one record, that to hashes sorts last and so counts, because it demands less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContentChange {
    /// The number of the first record that it concerns.
    pub from: u64,
    /// True if the archive gets only hashes from there on.
    pub is_hashes: bool,
}

impl ContentChange {
    /// Reads a name below the folder of a log: `content/FROM.records` or `content/FROM.hashes`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (from, kind) = name.strip_prefix(CONTENT)?.split_once('.')?;
        let change = Self { from: decimal(from)?, is_hashes: kind == "hashes" };
        (change.is_hashes || kind == "records").then_some(change)
    }
}

impl fmt::Display for ContentChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_hashes { "hashes" } else { "records" };
        write!(f, "{CONTENT}{}.{kind}", self.from)
    }
}

/// Returns the records that an archive must have under a head of `size` records, by the `names` in the
/// folder of their log.
pub(crate) fn promised_records(names: &[&str], size: u64) -> Vec<Range<u64>> {
    let changes: BTreeSet<_> = names.iter().filter_map(|name| ContentChange::parse(name)).collect();
    let mut promised = Vec::new();
    let mut start = None;
    for ContentChange { from, is_hashes } in changes {
        if is_hashes {
            // The last records before the change are in a partial tile, which no later head has.
            promised.extend(start.take().map(|start| start..size.min(from - from % TILE_WIDTH)));
        } else {
            start = start.or(Some(from));
        }
    }
    promised.extend(start.map(|start| start..size));
    promised.retain(|records: &Range<u64>| !records.is_empty());
    promised
}
