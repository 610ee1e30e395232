//! Revocations, grouped by the region that owns the revoked tokens.

use std::{collections::BTreeMap, fmt, sync::Arc};

use exequatur_core::{fixed::FixedBytes, replicable, replicable::Replicable, time::UnixTime};
use exequatur_verify::status_list::{LIST_SIZE, ListId};
use roaring::RoaringBitmap;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
    ser::SerializeSeq,
};

use super::{EndedLogin, LogoutTable, Logouts, ShardedMap};
use crate::{BlockId, StatusTarget, Target};

replicable! {
    /// A position in the history of a federation. A token contains the position at which it was
    /// issued, and a cut-off the position at which it was made. A position in a later epoch is
    /// later than every position in an earlier one.
    #[derive(
        Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
    )]
    pub struct LedgerPosition {
        /// The epoch of the federation.
        pub epoch: u32,
        /// The index of an entry. For a token, it is the last entry that the issuing node had
        /// applied.
        pub index: u64,
    }
}

replicable! {
    /// A cut-off, which revokes everything that was issued before an entry.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct CutRow {
        /// The position of the entry. The cut-off covers every token with a smaller position.
        pub cutoff: LedgerPosition,
        /// The time until which no new tokens are issued, if the target is blocked.
        pub blocked_until: Option<UnixTime>,
        /// The latest block. It was lifted if `blocked_until` is `None`.
        pub block: Option<BlockId>,
        /// The time at which the last covered token has expired.
        pub expires_at: UnixTime,
    }
}

replicable! {
    /// The revocations of one status list.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ListRow {
        /// The indexes of revoked single tokens.
        pub indexes: Indexes,
        /// The position of the list's cut-off, which covers every token with a smaller position.
        pub cutoff: Option<LedgerPosition>,
        /// The time at which the last covered token has expired.
        pub expires_at: UnixTime,
    }
}

/// A set of indexes below [`LIST_SIZE`]. A snapshot contains their number, the first index, and the
/// distance from each index to the next, as variable-length integers. Each set therefore has only
/// one encoding.
#[derive(Clone, Debug, Default)]
pub struct Indexes(RoaringBitmap);

replicable! {
    /// All revocations of one region.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Owner {
        /// Status lists with revoked tokens.
        pub lists: ShardedMap<ListId, Arc<ListRow>>,
        /// The cut-off of all lists, which is used when there are too many lists to store each one.
        pub all_lists: Option<CutRow>,
        /// Login sessions that operators revoked, by digest.
        pub sessions: ShardedMap<FixedBytes<16>, CutRow>,
        /// Persons that operators revoked, by digest.
        pub subjects: ShardedMap<FixedBytes<16>, CutRow>,
        /// Accounts that providers disabled or enabled, by the digest of the person.
        pub accounts: ShardedMap<FixedBytes<16>, CutRow>,
        /// Clients, by number.
        pub clients: Arc<BTreeMap<u32, CutRow>>,
        /// Borders, by number.
        pub rules: Arc<BTreeMap<u32, CutRow>>,
        /// Sessions and persons whose logins ended.
        pub logouts: Arc<BTreeMap<LogoutTable, Logouts>>,
        /// The number of revoked single tokens in all lists. It is updated with every change, and
        /// counted again when a snapshot is read.
        #[serde(skip)]
        pub indexes: u64,
        /// The number of ended logins. It is updated and counted again in the same way.
        #[serde(skip)]
        pub ended_logins: u64,
    }
}

impl CutRow {
    /// Returns whether the cut-off covers a token with this position.
    #[must_use]
    pub fn covers(&self, position: LedgerPosition) -> bool {
        position < self.cutoff
    }
}

impl ListRow {
    /// Returns whether the row covers the token with this index and position.
    #[must_use]
    pub fn covers(&self, index: u32, position: LedgerPosition) -> bool {
        self.indexes.contains(index) || self.cutoff.is_some_and(|cutoff| position < cutoff)
    }
}

impl Owner {
    /// Returns whether a token is revoked by itself, with its list, or with all lists.
    #[must_use]
    pub fn covers(&self, status: StatusTarget, position: LedgerPosition) -> bool {
        self.lists.get(&status.list).is_some_and(|list| list.covers(status.index, position))
            || self.all_lists.is_some_and(|cut| cut.covers(position))
    }

    /// Returns the cut-off of a session, person, account, client, or border.
    #[must_use]
    pub fn cut(&self, target: &Target) -> Option<&CutRow> {
        match target {
            Target::Session(digest) => self.sessions.get(digest),
            Target::Subject(digest) => self.subjects.get(digest),
            Target::Account(digest) => self.accounts.get(digest),
            Target::Client(number) => self.clients.get(number),
            Target::BorderRule(number) => self.rules.get(number),
            Target::Status(_) | Target::List(_) => None,
        }
    }

    /// Returns the end of the logins of a session or person.
    #[must_use]
    pub fn ended_login(&self, target: &Target) -> Option<EndedLogin> {
        let (Target::Session(digest) | Target::Subject(digest)) = target else { return None };
        let ended = self.logouts.values().filter_map(|logouts| logouts.get(digest)).copied();
        ended.reduce(EndedLogin::later)
    }

    /// Counts the revoked single tokens in all lists.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.lists.iter().map(|(_, list)| list.indexes.len()).sum()
    }

    /// Returns the revocations of a snapshot, with the numbers that a snapshot does not contain.
    pub(crate) fn counted(self) -> Self {
        let ended_logins = self.logouts.values().map(Logouts::len).sum();
        Self { indexes: self.count(), ended_logins, ..self }
    }

    /// Returns whether nothing is revoked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self == &Self::default()
    }
}

impl Indexes {
    /// Returns whether the set contains the index.
    #[must_use]
    pub fn contains(&self, index: u32) -> bool {
        self.0.contains(index)
    }

    /// Adds an index. Returns `false` if the set already contains it.
    pub fn insert(&mut self, index: u32) -> bool {
        self.0.insert(index)
    }

    /// Returns the number of indexes.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the set as a bitmap.
    pub const fn bitmap(&self) -> &RoaringBitmap {
        &self.0
    }
}

impl PartialEq for Indexes {
    /// Compares the indexes, not the layout of the bitmaps.
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.is_subset(&other.0)
    }
}

impl Eq for Indexes {}

impl Replicable for Indexes {}

impl Serialize for Indexes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // A list has at most 2^20 indexes, so their number always fits into a `usize`.
        let mut seq = serializer.serialize_seq(usize::try_from(self.0.len()).ok())?;
        let mut last = 0;
        for index in &self.0 {
            seq.serialize_element(&(index - last))?;
            last = index;
        }
        seq.end()
    }
}

impl<'de> Deserialize<'de> for Indexes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Deltas;
        impl<'de> Visitor<'de> for Deltas {
            type Value = Indexes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("ascending indexes")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Indexes, A::Error> {
                let mut indexes = RoaringBitmap::new();
                let mut last: u32 = 0;
                while let Some(delta) = seq.next_element::<u32>()? {
                    let index = last.checked_add(delta).filter(|index| *index < LIST_SIZE);
                    let index =
                        index.ok_or_else(|| A::Error::custom("an index beyond the list"))?;
                    // `try_push` would search for the largest index of the bitmap each time.
                    if !indexes.insert(index) {
                        return Err(A::Error::custom("an index is listed twice"));
                    }
                    last = index;
                }
                Ok(Indexes(indexes))
            }
        }
        deserializer.deserialize_seq(Deltas)
    }
}
