//! Lets one node of a region at a time create a key.
//!
//! All nodes find a key due at the same time, and key stores have no lock. So a node first takes a lease
//! in the region's database, and then reads the key store again. Nodes that share a key store find the key
//! of the first one there. A node with a key store of its own still lacks the key, and creates one.
//!
//! The lease is the revision of a note: odd while it is held, even while it is free. The note has no
//! value, so that two nodes never know different notes of one revision after a failover of the database,
//! which would look like tampering. It has no time either: a node that waits measures with its own
//! monotonic clock for how long the revision has not changed.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_platform::{
    clock::{Clock, within},
    sync::lock,
};
use exequatur_store::{Note, NoteChange, NoteKind, Store, StoreError, Versioned};

/// The time limit for the database. The replacement of a revoked key may wait for it.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A node's access to the lease.
pub(crate) struct KeyLease {
    database: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    /// The last revision at which the lease was found held, and the monotonic time of the first sight.
    seen: Mutex<Option<(u64, Duration)>>,
}

/// The revision with which this node holds the lease.
#[must_use]
pub(crate) struct HeldLease(u64);

/// The note, which has no value.
struct LeaseNote;

impl Note for LeaseNote {
    const KIND: NoteKind = NoteKind::KeyLease;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(Vec::new())
    }

    fn decode(_: &[u8]) -> Result<Self, StoreError> {
        Ok(Self)
    }
}

impl KeyLease {
    pub(crate) fn new(database: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Self { database, clock, seen: Mutex::default() }
    }

    /// Takes the lease if it is free, or if this node has seen the same holder for `patience`. Returns
    /// `None` if another node has it.
    pub(crate) async fn acquire(
        &self,
        patience: Duration,
    ) -> Result<Option<HeldLease>, StoreError> {
        let lease = LeaseNote::of_region(&*self.database);
        let attempt = lease.update(|note| {
            let found = note.map_or(0, |note| note.revision);
            // Each change raises the revision, so a takeover adds two: the lease stays held, and
            // the release by its former holder fails.
            let is_held = found & 1 == 1;
            if is_held && self.unchanged_for(found) < patience {
                return NoteChange::Keep(None);
            }
            let next = found.saturating_add(if is_held { 2 } else { 1 });
            NoteChange::Save(Versioned { revision: next, value: LeaseNote }, Some(HeldLease(next)))
        });
        let late = |_| StoreError::Unavailable { code: "no answer in time".to_owned() };
        within(ANSWER_MAX, attempt).await.map_err(late)?
    }

    /// Frees the lease, unless another node has taken it over. If the database fails, the next node takes
    /// it over.
    pub(crate) async fn release(&self, held: HeldLease) {
        let lease = LeaseNote::of_region(&*self.database);
        let free = Versioned { revision: held.0, value: LeaseNote }.advance();
        let freeing = lease.replace(held.0, &free);
        if !matches!(within(ANSWER_MAX, freeing).await, Ok(Ok(_))) {
            tracing::debug!("cannot free the lease for creating keys: it expires");
        }
    }

    /// Returns for how long this node has seen the lease at this revision.
    fn unchanged_for(&self, revision: u64) -> Duration {
        let now = self.clock.monotonic();
        let mut seen = lock(&self.seen);
        let since = seen.filter(|(known, _)| *known == revision).map_or(now, |(_, since)| since);
        *seen = Some((revision, since));
        now.saturating_sub(since)
    }
}
