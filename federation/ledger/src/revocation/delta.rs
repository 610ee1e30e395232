//! Compares two views of revocations, so that a node need only look at the tokens that may have
//! been revoked in between, and not at all valid tokens of its region.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_verify::status_list::{ListId, StatusReference};
use roaring::RoaringBitmap;

use crate::{
    ListRow, Logouts, Owner, RegionRow, SharedRevocations, login_key, trailer::reference_key,
};

/// The maximum number of keys. Looking up more would take longer than reading all tokens of a
/// region with millions of people.
const KEYS_MAX: usize = 1_000_000;

/// The tokens that may have been revoked since an earlier view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationDelta {
    /// True if any token may be concerned: something that has no keys was revoked, such as a client
    /// or a region.
    pub everything: bool,
    /// The keys of revoked sessions and persons ([`login_key`]), and of revoked tokens from which
    /// others may be derived ([`reference_key`]).
    /// [`search_keys`](crate::trailer::search_keys) returns those of a token.
    pub keys: BTreeSet<u64>,
}

impl RevocationDelta {
    /// Returns the delta that concerns every token.
    #[must_use]
    pub fn all_tokens() -> Self {
        Self { everything: true, keys: BTreeSet::new() }
    }

    /// Returns whether no token is concerned.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.everything && self.keys.is_empty()
    }

    /// Adds the tokens of another delta.
    pub fn extend(&mut self, other: &Self) {
        self.everything |= other.everything;
        self.add(other.keys.iter().copied());
    }

    pub(super) fn add(&mut self, keys: impl IntoIterator<Item = u64>) {
        for key in keys {
            if self.keys.len() >= KEYS_MAX {
                self.everything = true;
            }
            if self.everything {
                self.keys.clear();
                return;
            }
            self.keys.insert(key);
        }
    }

    /// Adds a session or person.
    pub(super) fn add_login(&mut self, digest: &FixedBytes<16>) {
        self.add([login_key(digest)]);
    }

    /// Adds the indexes of a list that were not revoked before.
    pub(super) fn add_indexes(
        &mut self,
        list: ListId,
        now: &RoaringBitmap,
        before: Option<&RoaringBitmap>,
    ) {
        let new = before.map_or_else(|| now.clone(), |before| now - before);
        self.add(new.into_iter().map(|index| reference_key(StatusReference { list, index })));
    }

    /// Adds what was committed to the ledger.
    pub(super) fn add_agreed(&mut self, now: &SharedRevocations, before: &SharedRevocations) {
        let of = |row: &RegionRow| (row.revoked, row.cutoff);
        let is_same = |(region, row): (&RegionNumber, &RegionRow)| {
            before.regions.get(region).is_some_and(|before| of(before) == of(row))
        };
        // A region that left the federation counts as revoked.
        self.everything |=
            now.regions.len() < before.regions.len() || !now.regions.iter().all(is_same);
        let nothing = Arc::new(Owner::default());
        for (region, owner) in now.owners.iter() {
            let before = before.owners.get(region).unwrap_or(&nothing);
            // Views share their unchanged tables, so the same address means the same content.
            if !Arc::ptr_eq(owner, before) {
                self.add_owner(owner, before);
            }
        }
    }

    fn add_owner(&mut self, now: &Owner, before: &Owner) {
        let without_keys =
            |of: &Owner| (Arc::clone(&of.clients), Arc::clone(&of.rules), of.all_lists);
        self.everything |= without_keys(now) != without_keys(before);
        for (list, row, before) in now.lists.changed_since(&before.lists) {
            let before: Option<&ListRow> = before.map(|before| &**before);
            self.everything |= row.cutoff != before.and_then(|before| before.cutoff);
            let indexes = before.map(|before| before.indexes.bitmap());
            self.add_indexes(*list, row.indexes.bitmap(), indexes);
        }
        for (now, before) in [
            (&now.sessions, &before.sessions),
            (&now.subjects, &before.subjects),
            (&now.accounts, &before.accounts),
        ] {
            for (digest, ..) in now.changed_since(before) {
                self.add_login(digest);
            }
        }
        let nothing = Logouts::default();
        for (table, logouts) in now.logouts.iter() {
            let before = before.logouts.get(table).unwrap_or(&nothing);
            self.add(logouts.ended_since(before));
        }
    }
}
