//! The caches of tokens. Those of all regions whose users a machine serves share one budget in bytes.
//!
//! A hit saves a signature, its verification or a query. It is never a verdict: the caller must still
//! check the token's times, its issuer's current keys and its revocation. The entries are personal data,
//! so an erasure empties the caches: see [`forgetting`](super::forgetting).
//!
//! `quick_cache` chooses what leaves a full cache. It admits a new entry on probation, and displaces an
//! established one only for an entry that was asked for again. So tokens that are seen once cannot empty
//! it, and with more users than room, the share of hits falls in proportion.

#[cfg(test)]
mod tests;

use std::{
    any::Any,
    hash::{BuildHasherDefault, DefaultHasher},
    marker::PhantomData,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_exchange::{
    foreign::ForeignToken,
    gateway::ProviderKey,
    token::{CompactToken, RegionalToken},
    verified::VerifiedToken,
};
use exequatur_platform::{
    sync::lock,
    telemetry::metrics::{CacheMeters, Metrics, TokenCacheMeters},
};
use prometheus_client::metrics::counter::Counter;
use quick_cache::{Lifecycle, Weighter, sync::Cache};
use serde_json::{Map, Value};

use super::exchanged_tokens::ExchangedToken;

/// Parsed tokens get one part in so many of the budget. They are several times as large as the others,
/// and save less, so they must not displace those.
const PARSED_SHARE: u64 = 8;
/// The memory of an entry besides its token: its place in the table, and the headers and the rounding of
/// its allocations.
const ENTRY_BYTES: usize = 320;
/// The size of a usual entry. It decides into how many parts with a lock each a table is divided.
const USUAL_BYTES: u64 = 2_048;
/// The longest time for which a verified token is kept. To verify it again this rarely costs little, and
/// the claims of a user who has left do not stay in memory.
const VERIFIED_TTL: Ttl = Ttl::from_seconds(300);

/// The memory for all cached tokens of a machine.
pub(crate) struct CacheMemory {
    /// The tokens that gateways and services ask about, each many times.
    compact: Arc<Table>,
    /// The tokens from which others are made, and those of other regions.
    parsed: Arc<Table>,
    next_partition: AtomicU64,
    meters: TokenCacheMeters,
}

/// The caches for the users of one region. They outlast a revision that changes nothing for their tokens.
#[derive(Clone)]
pub(crate) struct TokenCaches {
    pub(crate) partition: Partition,
    /// The tokens that gateways got for global tokens, by gateway, global token, resource and scopes.
    pub(crate) exchanged: TokenCache<ExchangedToken>,
    /// Verified tokens of this issuer. This cache and the following ones are by the SHA-256 of the text.
    pub(crate) regional: TokenCache<CompactToken>,
    /// Opaque tokens of this issuer with their whole payload, which a call and a revocation need.
    pub(crate) opaque: TokenCache<RegionalToken>,
    /// Verified global tokens.
    pub(crate) subjects: TokenCache<VerifiedToken>,
    /// Verified tokens of other regions.
    pub(crate) foreign: TokenCache<ForeignToken>,
}

/// The number that sets the entries of one [`TokenCaches`] apart from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Partition(u64);

/// A partition that is in use, with the keys that the providers of its users publish.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UsedPartition {
    pub(super) partition: Partition,
    pub(super) provider_keys: Vec<ProviderKey>,
}

/// The tokens of one kind, by a digest.
pub(crate) struct TokenCache<T> {
    table: Arc<Table>,
    partition: Partition,
    /// The kind is part of the key, so that no text can be taken for a token of another kind.
    kind: u8,
    meters: CacheMeters,
    token: PhantomData<fn() -> T>,
}

/// The number of times that tokens were forgotten. A request takes it before it reads or writes the
/// database. If it has changed afterwards, the token may be from before an erasure, and is not cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Generation(u64);

/// The terms on which a token is cached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// The time from which the entry is not used.
    pub(crate) until: UnixTime,
    /// True if claims of the token are in the database, where an erasure deletes them.
    pub(crate) is_stored: bool,
    /// The key of a provider without which the entry must go.
    pub(crate) provider_key: Option<ProviderKey>,
    /// The generation from before the token was read or made.
    pub(crate) since: Generation,
}

/// A token that knows its size.
pub(crate) trait Cached: Any + Send + Sync {
    /// Returns the memory that the token takes, in bytes.
    fn bytes(&self) -> usize;
}

struct Table {
    /// The hasher has no random key, so that a simulated world can be repeated. The keys are digests of
    /// genuine tokens, which no stranger can choose.
    entries: Cache<Key, Entry, ByBytes, BuildHasherDefault<DefaultHasher>, CountedEvictions>,
    admission: Mutex<Admission>,
}

struct Admission {
    generation: Generation,
    /// Parts of the digests of tokens that were used once; a newer token replaces an older one. A false
    /// match only caches a token one use too early.
    seen: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Key {
    partition: Partition,
    kind: u8,
    digest: [u8; 32],
}

/// A token, with everything that a sweep reads. The sweep thus follows no pointer.
#[derive(Clone)]
struct Entry {
    token: Arc<dyn Any + Send + Sync>,
    until: UnixTime,
    bytes: u32,
    is_stored: bool,
    provider_key: Option<ProviderKey>,
}

#[derive(Clone)]
struct ByBytes;

#[derive(Clone)]
struct CountedEvictions(Counter);

/// The key that an insertion writes.
#[derive(Default)]
struct Insertion(Option<Key>);

impl CacheMemory {
    /// Creates the memory for a budget of `bytes`. It is allocated as it fills.
    pub(crate) fn new(bytes: u64, meters: TokenCacheMeters) -> Self {
        let parsed = bytes / PARSED_SHARE;
        let memory = Self {
            compact: Arc::new(Table::new(bytes - parsed, meters.evictions.clone())),
            // A miss there costs little, so it is no reason to ask for a larger budget.
            parsed: Arc::new(Table::new(parsed, Counter::default())),
            next_partition: AtomicU64::new(0),
            meters,
        };
        memory.report();
        memory
    }

    /// Returns empty caches.
    pub(super) fn partition(&self, metrics: &Metrics) -> TokenCaches {
        let partition = Partition(self.next_partition.fetch_add(1, Ordering::Relaxed));
        TokenCaches {
            partition,
            exchanged: TokenCache::new(
                &self.compact,
                partition,
                0,
                metrics.cache("exchanged_tokens"),
            ),
            regional: TokenCache::new(
                &self.compact,
                partition,
                1,
                metrics.cache("regional_tokens"),
            ),
            opaque: TokenCache::new(&self.parsed, partition, 2, metrics.cache("opaque_tokens")),
            subjects: TokenCache::new(&self.parsed, partition, 3, metrics.cache("subject_tokens")),
            foreign: TokenCache::new(&self.parsed, partition, 4, metrics.cache("foreign_tokens")),
        }
    }

    /// Removes all tokens, and keeps the requests in progress from adding theirs.
    pub(super) fn forget_all(&self) {
        self.forget(|_| true);
    }

    /// Does the same for the tokens whose claims are in the database.
    pub(super) fn forget_stored(&self) {
        self.forget(|entry| entry.is_stored);
    }

    /// Removes the entries that have ended, those under a key that its provider has withdrawn, and those of
    /// all partitions but the `used` ones. The cache would otherwise defend them against new tokens.
    pub(super) fn sweep(&self, now: UnixTime, used: &[UsedPartition]) {
        let stays = |key: &Key, entry: &Entry| {
            let used = used.iter().find(|used| used.partition == key.partition);
            let has_key = |used: &UsedPartition| {
                entry.provider_key.is_none_or(|key| used.provider_keys.contains(&key))
            };
            now < entry.until && used.is_some_and(has_key)
        };
        for table in [&self.parsed, &self.compact] {
            table.entries.retain(stays);
        }
    }

    /// Sets the gauges.
    pub(in crate::facade) fn report(&self) {
        let entries = &self.compact.entries;
        self.meters.bytes.set(entries.weight().try_into().unwrap_or(i64::MAX));
        self.meters.capacity_bytes.set(entries.capacity().try_into().unwrap_or(i64::MAX));
        self.meters.entries.set(entries.len().try_into().unwrap_or(i64::MAX));
    }

    fn forget(&self, condition: impl Fn(&Entry) -> bool) {
        // INVARIANT: the parsed tokens go first, because a compact one can be made from a parsed one.
        for table in [&self.parsed, &self.compact] {
            // A token that is added before this line is removed by the next, and a later one is refused.
            lock(&table.admission).generation.0 += 1;
            table.entries.retain(|_, entry| !condition(entry));
        }
    }
}

impl Retention {
    /// Returns the terms for a token that was verified or read at `now`.
    pub(crate) const fn of_verified(now: UnixTime, is_stored: bool, since: Generation) -> Self {
        Self { until: now.plus(VERIFIED_TTL), is_stored, provider_key: None, since }
    }
}

impl<T: Cached> TokenCache<T> {
    fn new(table: &Arc<Table>, partition: Partition, kind: u8, meters: CacheMeters) -> Self {
        Self { table: Arc::clone(table), partition, kind, meters, token: PhantomData }
    }

    /// Returns the token under a digest, unless its entry has ended.
    pub(crate) fn find(&self, digest: &[u8; 32], now: UnixTime) -> Option<Arc<T>> {
        let found = self.probe(digest, now, |_| true);
        if found.is_none() {
            self.count_miss();
        }
        found
    }

    /// Does the same if the token `is_wanted`. The text may be a token of another kind, so this counts no
    /// miss.
    pub(crate) fn probe(
        &self,
        digest: &[u8; 32],
        now: UnixTime,
        is_wanted: impl FnOnce(&T) -> bool,
    ) -> Option<Arc<T>> {
        let entry = self.table.entries.get(&self.key(digest)).filter(|entry| now < entry.until)?;
        let token = entry.token.downcast::<T>().ok().filter(|token| is_wanted(token))?;
        self.meters.hits.inc();
        Some(token)
    }

    pub(crate) fn count_miss(&self) {
        self.meters.misses.inc();
    }

    /// Returns the value for [`Retention::since`].
    pub(crate) fn generation(&self) -> Generation {
        lock(&self.table.admission).generation
    }

    /// Caches a token, unless tokens were forgotten since it was read or made.
    pub(crate) fn keep(&self, digest: &[u8; 32], token: &Arc<T>, retention: Retention) {
        let Retention { until, is_stored, provider_key, since } = retention;
        let bytes = (ENTRY_BYTES + token.bytes()).try_into().unwrap_or(u32::MAX);
        let entry = Entry { token: Arc::<T>::clone(token), until, bytes, is_stored, provider_key };
        let admission = lock(&self.table.admission);
        if admission.generation == since {
            let key = self.key(digest);
            self.table.entries.insert_with_lifecycle(key, entry, &mut Insertion(Some(key)));
        }
    }

    /// Caches a token as [`Self::keep`] does, but not at its first use. This is for requests that
    /// mostly bring a new token, which would take memory for nothing.
    pub(crate) fn keep_if_reused(&self, digest: &[u8; 32], token: &Arc<T>, retention: Retention) {
        let was_seen = lock(&self.table.admission).note_use(digest);
        if was_seen {
            self.keep(digest, token, retention);
        }
    }

    const fn key(&self, digest: &[u8; 32]) -> Key {
        Key { partition: self.partition, kind: self.kind, digest: *digest }
    }
}

impl<T> Clone for TokenCache<T> {
    fn clone(&self) -> Self {
        Self { table: Arc::clone(&self.table), meters: self.meters.clone(), ..*self }
    }
}

impl Table {
    fn new(bytes: u64, evictions: Counter) -> Self {
        let usual = usize::try_from(bytes / USUAL_BYTES).unwrap_or(usize::MAX).max(1);
        let hasher = BuildHasherDefault::default();
        Self {
            entries: Cache::with(usual, bytes, ByBytes, hasher, CountedEvictions(evictions)),
            // With fewer places than tokens, most would be replaced before their second use. The operating
            // system allocates zeroed memory only when it is first written.
            admission: Mutex::new(Admission {
                generation: Generation::default(),
                seen: vec![0; usual.saturating_mul(2)],
            }),
        }
    }
}

impl Admission {
    /// Notes the use of a token, and returns whether it was used before.
    fn note_use(&mut self, digest: &[u8; 32]) -> bool {
        // The bytes of a SHA-256 digest are uniform, so they need no further hashing.
        let place = digest.first_chunk().copied().map_or(0, usize::from_be_bytes) % self.seen.len();
        let mark = digest.last_chunk().copied().map_or(0, u64::from_be_bytes);
        self.seen.get_mut(place).is_some_and(|seen| std::mem::replace(seen, mark) == mark)
    }
}

impl Weighter<Key, Entry> for ByBytes {
    fn weight(&self, _: &Key, entry: &Entry) -> u64 {
        entry.bytes.into()
    }
}

impl Lifecycle<Key, Entry> for CountedEvictions {
    type RequestState = Insertion;

    fn on_evict(&self, insertion: &mut Insertion, key: Key, _: Entry) {
        // The library also reports the entry that a renewed token replaces, which is no lack of room.
        if insertion.0 != Some(key) {
            self.0.inc();
        }
    }
}

impl Cached for CompactToken {
    fn bytes(&self) -> usize {
        Self::bytes(self)
    }
}

impl Cached for RegionalToken {
    fn bytes(&self) -> usize {
        size_of::<Self>() + object_bytes(self.payload())
    }
}

impl Cached for ForeignToken {
    fn bytes(&self) -> usize {
        self.token().bytes()
    }
}

impl Cached for VerifiedToken {
    fn bytes(&self) -> usize {
        size_of::<Self>() + object_bytes(self.claims().members())
    }
}

/// Estimates the memory of parsed JSON. Tables and arrays grow by doubling, so they have half as many
/// places again as members, on average.
fn object_bytes(object: &Map<String, Value>) -> usize {
    let place = size_of::<(u64, String, Value)>() * 3 / 2;
    object.iter().map(|(name, value)| place + name.len() + value_bytes(value)).sum()
}

fn value_bytes(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(items) => {
            items.iter().map(|item| size_of::<Value>() * 3 / 2 + value_bytes(item)).sum()
        }
        Value::Object(object) => object_bytes(object),
    }
}
