//! A map in shards. The ledger is shared with readers after every entry, so a change would
//! otherwise copy the whole map; with shards it copies one of them.

use std::{collections::BTreeMap, fmt, marker::PhantomData, sync::Arc};

use exequatur_core::{fixed::FixedBytes, replicable::Replicable};
use exequatur_verify::status_list::ListId;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, MapAccess, Visitor},
};

/// The number of shards of a map with random keys: one for each value of a key's first 12 bits.
pub const SHARDS: u16 = 4096;
/// The maximum number of rows in a shard. Keys are random (list ids) or outputs of an HMAC
/// (digests), so the shards fill evenly. A map has room for about 800,000 rows, some 70 MB, before
/// one shard is full. Copying a shard takes some ten microseconds, even if a region chooses its
/// keys on purpose.
pub const ROWS_PER_SHARD_MAX: usize = 256;

/// A key that determines its shard.
pub trait Spread: Copy + Ord {
    /// Returns the shard of the key. Larger keys never belong to an earlier shard.
    fn shard(&self) -> u16;
}

/// Returns the first 12 bits of a key that begins with these two bytes.
const fn shard_index(first: [u8; 2]) -> u16 {
    u16::from_be_bytes(first) >> 4
}

impl Spread for ListId {
    fn shard(&self) -> u16 {
        let [first, second, ..] = self.bits().to_be_bytes();
        shard_index([first, second])
    }
}

impl Spread for FixedBytes<16> {
    fn shard(&self) -> u16 {
        let [first, second, ..] = *self.bytes();
        shard_index([first, second])
    }
}

/// An ordered map with evenly distributed keys.
#[derive(Clone, PartialEq, Eq)]
pub struct ShardedMap<K, V> {
    /// The shards. None of them is empty, so that equal maps are equal values.
    shards: Arc<BTreeMap<u16, Arc<BTreeMap<K, V>>>>,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        Self { shards: Arc::default() }
    }
}

impl<K: Spread, V: Clone> ShardedMap<K, V> {
    /// Returns the row of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.shards.get(&key.shard())?.get(key)
    }

    /// Returns whether there is room for a row with this key.
    #[must_use]
    pub fn has_room(&self, key: &K) -> bool {
        self.has_room_below(key, ROWS_PER_SHARD_MAX)
    }

    /// Returns whether there is room for a row with this key, if a shard has at most `max` rows.
    #[must_use]
    pub fn has_room_below(&self, key: &K, max: usize) -> bool {
        let shard = self.shards.get(&key.shard());
        shard.is_none_or(|shard| shard.len() < max || shard.contains_key(key))
    }

    /// Returns whether `is` returns `true` for a row of the shard.
    #[must_use]
    pub fn any(&self, shard: u16, is: impl Fn(&V) -> bool) -> bool {
        self.shards.get(&shard).is_some_and(|rows| rows.values().any(is))
    }

    /// Changes the row of a key in place. If there is no row, the change starts from the default
    /// value.
    pub fn update(&mut self, key: K, change: impl FnOnce(&mut V))
    where
        V: Default,
    {
        let shard = Arc::make_mut(&mut self.shards).entry(key.shard()).or_default();
        change(Arc::make_mut(shard).entry(key).or_default());
    }

    /// Inserts a row, or replaces the one with the same key.
    pub fn put(&mut self, key: K, row: V) {
        let shard = Arc::make_mut(&mut self.shards).entry(key.shard()).or_default();
        Arc::make_mut(shard).insert(key, row);
    }

    /// Removes the row of a key.
    pub fn remove(&mut self, key: &K) {
        if self.get(key).is_none() {
            return;
        }
        let shards = Arc::make_mut(&mut self.shards);
        if let Some(rows) = shards.get_mut(&key.shard()) {
            let rows = Arc::make_mut(rows);
            rows.remove(key);
            if rows.is_empty() {
                shards.remove(&key.shard());
            }
        }
    }

    /// Removes the rows of a shard for which `keep` returns `false`, and returns them.
    pub fn retain(&mut self, shard: u16, keep: impl Fn(&V) -> bool) -> Vec<V> {
        let Some(rows) = self.shards.get(&shard) else { return Vec::new() };
        let dropped: Vec<(K, V)> = rows
            .iter()
            .filter(|(_, row)| !keep(row))
            .map(|(key, row)| (*key, row.clone()))
            .collect();
        // The shard is copied only if a row is removed. Usually nothing has expired.
        if dropped.is_empty() {
            return Vec::new();
        }
        let shards = Arc::make_mut(&mut self.shards);
        if let Some(rows) = shards.get_mut(&shard) {
            let rows = Arc::make_mut(rows);
            for (key, _) in &dropped {
                rows.remove(key);
            }
            if rows.is_empty() {
                shards.remove(&shard);
            }
        }
        dropped.into_iter().map(|(_, row)| row).collect()
    }

    /// Returns all rows in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.shards.values().flat_map(|shard| shard.iter())
    }

    /// Returns the rows of a shard.
    pub(crate) fn shard_rows(&self, shard: u16) -> impl Iterator<Item = (&K, &V)> {
        self.shards.get(&shard).into_iter().flat_map(|rows| rows.iter())
    }

    /// Returns the rows that `before` does not have or has with another value, with that value.
    /// Shards that both maps share cost nothing.
    pub fn changed_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a K, &'a V, Option<&'a V>)>
    where
        V: PartialEq,
    {
        let is_shared = move |shard: &u16, rows: &Arc<BTreeMap<K, V>>| {
            before.shards.get(shard).is_some_and(|before| Arc::ptr_eq(before, rows))
        };
        let changed = self.shards.iter().filter(move |(shard, rows)| !is_shared(shard, rows));
        let rows = changed.flat_map(|(_, rows)| rows.iter());
        let rows = rows.map(move |(key, row)| (key, row, before.get(key)));
        rows.filter(|(_, row, before)| *before != Some(*row))
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shards.values().map(|shard| shard.len()).sum()
    }

    /// Returns whether the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Returns the number of rows in shards that this map does not share with `before`. This is the
    /// cost of the changes in between.
    pub fn rows_copied_since(&self, before: &Self) -> usize {
        let shared = |shard: &u16, rows| {
            before.shards.get(shard).is_some_and(|before| Arc::ptr_eq(before, rows))
        };
        let copied = self.shards.iter().filter(|(shard, rows)| !shared(shard, rows));
        copied.map(|(_, rows)| rows.len()).sum()
    }
}

impl<K: Replicable, V: Replicable> Replicable for ShardedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for ShardedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shards.fmt(f)
    }
}

impl<K: Spread + Serialize, V: Clone + Serialize> Serialize for ShardedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(SizedRows { rows: self.iter(), left: self.len() })
    }
}

/// An iterator that gives the serialiser the total number of rows.
struct SizedRows<I> {
    rows: I,
    left: usize,
}

impl<I: Iterator> Iterator for SizedRows<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.left = self.left.saturating_sub(1);
        self.rows.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<'de, K, V> Deserialize<'de> for ShardedMap<K, V>
where
    K: Spread + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Rows<K, V>(PhantomData<(K, V)>);
        impl<'de, K, V> Visitor<'de> for Rows<K, V>
        where
            K: Spread + Deserialize<'de>,
            V: Clone + Deserialize<'de>,
        {
            type Value = ShardedMap<K, V>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("rows in the order of their keys")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut rows = ShardedMap::default();
                let mut last = None;
                while let Some((key, row)) = map.next_entry()? {
                    // A snapshot may come from another node, so it gets no larger shard than the
                    // rules allow.
                    if last.is_some_and(|last| last >= key) || !rows.has_room(&key) {
                        return Err(A::Error::custom("rows out of order, or too many"));
                    }
                    last = Some(key);
                    rows.put(key, row);
                }
                Ok(rows)
            }
        }
        deserializer.deserialize_map(Rows(PhantomData))
    }
}
