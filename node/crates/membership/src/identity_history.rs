//! Distinguishes a registration that an earlier or later identity key of its region has signed from
//! a forged one.
//!
//! A region that has lost its key store returns with a new identity key. The databases of all regions
//! still have the registrations that the old key has signed. And while a new document spreads, one
//! machine saves registrations under a key that the next machine does not know yet. No node uses such
//! a row, but no attacker has written it either.
//!
//! So the nodes of a region write each identity key that they apply into a note, one key a line. The
//! note is authenticated, and a dump of the database contains it together with the rows.
//!
//! ```text
//! REGION-NUMBER KEY
//! ```

use std::{collections::BTreeSet, sync::Mutex};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{
    IdentityKey,
    membership::{NodeId, Registration},
};
use exequatur_platform::sync::lock;
use exequatur_store::{Note, NoteChange, NoteKind, Store, StoreError, StoredRegistration};

use crate::known_regions::KnownRegions;

/// The identity keys in the note, each with its region.
#[derive(Default)]
pub struct IdentityKeysNote(BTreeSet<(RegionNumber, IdentityKey)>);

impl Note for IdentityKeysNote {
    const KIND: NoteKind = NoteKind::IdentityKeys;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        let lines = self.0.iter().map(|(region, key)| format!("{} {key}\n", region.number()));
        Ok(lines.flat_map(String::into_bytes).collect())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let parse = |line: &str| {
            let (region, key) = line.split_once(' ')?;
            Some((RegionNumber::new(region.parse().ok()?)?, IdentityKey::parse(key).ok()?))
        };
        Ok(Self(String::from_utf8_lossy(bytes).lines().filter_map(parse).collect()))
    }
}

/// The identity keys that nodes of this region have applied, as far as this node has read them.
#[derive(Default)]
pub(crate) struct IdentityHistory {
    keys: Mutex<BTreeSet<(RegionNumber, IdentityKey)>>,
    /// The id in the last forged row that was logged.
    logged: Mutex<Option<u64>>,
}

impl IdentityHistory {
    /// Adds the keys of these regions to the note, unless it has them. A failure is only logged, because
    /// the node must find its peers without the note. The next call tries again.
    pub(crate) async fn keep(&self, store: &dyn Store, regions: &KnownRegions) {
        if let Err(error) = self.add(store, regions).await {
            tracing::debug!(%error, "cannot note the identity keys of the regions");
        }
    }

    /// Reports the forged ones of these rows, which the present identity keys have not signed.
    /// `has_left` says whether the ledger has removed a node. That excuses a registration whose key was
    /// replaced before there was a note.
    pub(crate) async fn report_forged(
        &self,
        store: &dyn Store,
        rows: &[StoredRegistration],
        has_left: impl Fn(NodeId) -> bool,
    ) {
        let first_forged = || rows.iter().find(|row| !self.explains(row, &has_left));
        if first_forged().is_none() {
            return;
        }
        // INVARIANT: the note is read after the rows. A node notes a key before it saves a row of it.
        if let Err(error) = self.read(store).await {
            tracing::debug!(%error, "cannot read the identity keys that the regions had");
            return;
        }
        if let Some(StoredRegistration { node, .. }) = first_forged() {
            store.report_row("registration");
            if lock(&self.logged).replace(*node) != Some(*node) {
                let node = format!("{node:016x}");
                tracing::warn!(node, "a registration is not authentic and is not used: delete it");
            }
        }
    }

    fn explains(&self, row: &StoredRegistration, has_left: &impl Fn(NodeId) -> bool) -> bool {
        let Ok(known) = Registration::open(&row.document) else { return false };
        let has_signed = |(region, key): &(RegionNumber, IdentityKey)| {
            *region == known.node.region() && known.verify(key)
        };
        known.node.id().bits() == row.node
            && (has_left(known.node.id()) || lock(&self.keys).iter().any(has_signed))
    }

    async fn add(&self, store: &dyn Store, regions: &KnownRegions) -> Result<(), StoreError> {
        let applied: BTreeSet<_> =
            regions.0.iter().map(|(region, (_, key))| (*region, *key)).collect();
        if applied.is_subset(&lock(&self.keys)) {
            return Ok(());
        }
        IdentityKeysNote::of_region(store)
            .update(|found| {
                let mut note = found.unwrap_or_default();
                lock(&self.keys).extend(&note.value.0);
                if applied.is_subset(&note.value.0) {
                    return NoteChange::Keep(());
                }
                note.value.0.extend(&applied);
                NoteChange::Save(note.advance(), ())
            })
            .await?;
        lock(&self.keys).extend(applied);
        Ok(())
    }

    /// Reads the note, and remembers its keys.
    async fn read(&self, store: &dyn Store) -> Result<(), StoreError> {
        let note = IdentityKeysNote::of_region(store).get().await?.unwrap_or_default();
        lock(&self.keys).extend(note.value.0);
        Ok(())
    }
}
