//! Reads the data for anchoring an audit log.

use exequatur_audit::Frontier;

use super::LogId;
use crate::RowMac;

/// The maximum number of leaves in a response of
/// [`Store::audit_leaves`](super::Store::audit_leaves): 256 KiB.
pub const LEAVES_PAGE: u32 = 8_192;

/// Selects the newest log in the chain of logs that starts with `$1`. Both databases use this
/// query. A writer of the database can turn the chain into a cycle. Each log has one predecessor,
/// so the cycle leads back to `$1`, where the query ends.
pub(super) const NEWEST: &str = "WITH RECURSIVE chain (log, place) AS (\
     SELECT log, 0 FROM audit_log WHERE log = $1 UNION ALL \
     SELECT a.log, c.place + 1 FROM audit_log a JOIN chain c ON a.predecessor = c.log \
     WHERE a.log <> $1) \
     SELECT log FROM chain ORDER BY place DESC LIMIT 1";

/// A right edge that a log once had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEdge {
    /// The log.
    pub log: LogId,
    /// The right edge.
    pub edge: Frontier,
    /// The HMAC of both other fields.
    pub mac: RowMac,
}

impl StoredEdge {
    /// Creates a row that has no HMAC yet.
    #[must_use]
    pub fn new(log: LogId, edge: Frontier) -> Self {
        Self { log, edge, mac: RowMac::default() }
    }
}
