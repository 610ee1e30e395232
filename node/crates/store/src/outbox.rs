//! Rows of the outbox: revocations of this region that are committed to the ledger or still
//! pending.

use exequatur_core::time::UnixTime;
use exequatur_ledger::{CLOCK_SECONDS_APART_MAX, Revoke};

use crate::RowMac;

/// The maximum number of rows in a response: half a megabyte with about 120 bytes per row.
pub const OUTBOX_PAGE: u32 = 4_096;

/// The key of a row: the receipt of the request, and the row's position in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutboxKey {
    /// The time of the request in microseconds and 76 random bits. The requester receives it.
    pub receipt: [u8; 16],
    /// The position of the revocation in the request, from 0.
    pub position: u32,
}

/// The node that sends a row, and the time until which no other node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The node's id.
    pub holder: u64,
    /// The last second of the lease.
    pub until: UnixTime,
}

/// A revocation to be saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxRow {
    /// The key of the row.
    pub key: OutboxKey,
    /// The revocation. It contains no personal data.
    pub revoke: Revoke,
    /// The HMAC of `key` and `revoke`.
    pub mac: RowMac,
    /// The time of the request.
    pub created_at: UnixTime,
    /// The sender's lease.
    pub lease: Lease,
}

/// A row from the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRow {
    /// The key of the row.
    pub key: OutboxKey,
    /// The revocation.
    pub revoke: Revoke,
    /// The HMAC of `key` and `revoke`.
    pub mac: RowMac,
    /// The delivery state.
    pub state: OutboxState,
    /// The id of the node that sends the row.
    pub holder: u64,
}

/// A moment in the history of the outbox. Only the database that returned it knows its meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxMoment(pub String);

/// The rows of the outbox that changed after a moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxChanges {
    /// The rows in their present state.
    pub rows: Vec<StoredRow>,
    /// The moment up to which no change is missing.
    pub until: OutboxMoment,
}

/// The delivery state of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutboxState {
    /// The row is waiting to be sent.
    Pending,
    /// The federation has accepted the revocation.
    Committed {
        /// The index of the ledger entry with the revocation.
        index: u64,
    },
    /// The federation has refused the revocation.
    Rejected {
        /// The index of the last entry that the sender had applied at that time.
        index: u64,
    },
}

/// Selects the rows of the outbox to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutboxQuery {
    /// Selects only rows after this one.
    pub after: Option<OutboxKey>,
    /// Also selects rows that were committed after this entry. With `None`, no committed row is
    /// selected.
    pub beyond: Option<u64>,
    /// The current time. Rows that expired earlier are not selected.
    pub now: UnixTime,
}

/// A request to lease the pending rows that no other node is sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The new lease.
    pub lease: Lease,
    /// The current time, at which expired leases may be taken over.
    pub now: UnixTime,
    /// The maximum number of rows.
    pub limit: u32,
}

impl OutboxMoment {
    /// Returns whether both moments are of one server, whose identity follows an `@`. The moments
    /// of different servers have no order, because a failover can undo transactions.
    #[must_use]
    pub fn has_same_server(&self, other: &Self) -> bool {
        self.0.split('@').nth(1) == other.0.split('@').nth(1)
    }
}

impl OutboxKey {
    /// Returns the time of the request, with which the receipt begins.
    #[must_use]
    pub fn requested_at(&self) -> UnixTime {
        let [a, b, c, d, ..] = self.receipt;
        UnixTime::from_seconds(u32::from_be_bytes([a, b, c, d]).into())
    }
}

impl LeaseRequest {
    /// Returns the latest end of a lease. A later one was made by a node whose clock is ahead. The
    /// ledger refuses the proposals of such a node, so another one must send its rows.
    #[must_use]
    pub const fn latest_lease(&self) -> UnixTime {
        let until = self.lease.until.seconds();
        UnixTime::from_seconds(until.saturating_add(CLOCK_SECONDS_APART_MAX))
    }
}

impl OutboxRow {
    /// Creates a row that has no HMAC yet.
    #[must_use]
    pub fn new(key: OutboxKey, revoke: Revoke, created_at: UnixTime, lease: Lease) -> Self {
        Self { key, revoke, mac: RowMac::default(), created_at, lease }
    }
}

impl OutboxState {
    pub(super) const fn columns(self) -> (i64, Option<u64>) {
        match self {
            Self::Pending => (0, None),
            Self::Committed { index } => (1, Some(index)),
            Self::Rejected { index } => (2, Some(index)),
        }
    }
}
