//! A row of the outbox in the simulated database.

use exequatur_core::time::UnixTime;
use exequatur_store::{Lease, OutboxRow, OutboxState, StoredRow};

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) stored: StoredRow,
    pub(super) expires_at: UnixTime,
    pub(super) lease: Lease,
    /// The number of the row's last change.
    pub(super) changed: u64,
}

impl Row {
    pub(super) const fn new(row: &OutboxRow, changed: u64) -> Self {
        let OutboxRow { key, revoke, mac, lease, .. } = row;
        let state = OutboxState::Pending;
        let holder = lease.holder;
        let stored = StoredRow { key: *key, revoke: *revoke, mac: *mac, state, holder };
        Self { stored, expires_at: revoke.expires_at, lease: *lease, changed }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.stored.state == OutboxState::Pending
    }
}
