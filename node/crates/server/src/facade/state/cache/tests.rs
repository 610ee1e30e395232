use exequatur_verify::jose::sha256;

use super::*;

const NOW: UnixTime = UnixTime::from_seconds(1_000);
/// The budget of most tests, and the number of their tokens that it holds.
const BUDGET: u64 = 2 * 1024 * 1024;
const ROOM: u32 = 896;

/// A token whose entry has the usual size.
#[derive(Debug, PartialEq, Eq)]
struct Token(u32);

impl Cached for Token {
    fn bytes(&self) -> usize {
        2_048 - ENTRY_BYTES
    }
}

struct Fixture {
    memory: CacheMemory,
    cache: TokenCache<Token>,
}

impl Fixture {
    fn new() -> Self {
        let metrics = Metrics::new();
        let memory = CacheMemory::new(BUDGET, metrics.token_cache.clone());
        let partition = memory.partition(&metrics).partition;
        let cache = TokenCache::new(&memory.compact, partition, 0, metrics.cache("test"));
        Self { memory, cache }
    }

    fn terms(&self) -> Retention {
        Retention::of_verified(NOW, false, self.cache.generation())
    }

    fn keep(&self, user: u32, retention: Retention) {
        self.cache.keep(&digest(user), &Arc::new(Token(user)), retention);
    }

    fn has(&self, user: u32) -> bool {
        self.cache.find(&digest(user), NOW).is_some_and(|token| *token == Token(user))
    }

    /// Serves requests as a gateway does, and returns the number of hits.
    fn serve(&self, users: impl Iterator<Item = u32>) -> usize {
        let is_hit = |user: &u32| {
            let is_hit = self.has(*user);
            if !is_hit {
                self.keep(*user, self.terms());
            }
            is_hit
        };
        users.filter(is_hit).count()
    }
}

fn digest(user: u32) -> [u8; 32] {
    sha256(&user.to_be_bytes())
}

/// Returns 10,000 requests of `users` users in a random order.
fn at_random(users: u32, round: u32) -> impl Iterator<Item = u32> {
    let draw = move |n| u32::from_be_bytes(*digest(round * 10_000 + n).first_chunk().unwrap());
    (0..10_000).map(move |n| draw(n) % users)
}

#[test]
fn an_overfull_cache_keeps_its_budget_and_loses_hits_in_proportion() {
    for (users, least, most) in
        [(ROOM / 2, 9_900, 10_000), (2 * ROOM, 4_300, 5_200), (4 * ROOM, 2_000, 2_700)]
    {
        let fixture = Fixture::new();
        fixture.serve(at_random(users, 0));
        let hits = fixture.serve(at_random(users, 1));
        assert!((least..=most).contains(&hits), "{users} users: {hits} hits");
        fixture.memory.report();
        let meters = &fixture.memory.meters;
        assert!(meters.bytes.get() <= meters.capacity_bytes.get());
        assert_eq!(meters.bytes.get(), meters.entries.get() * 2_048);
        assert_eq!(meters.capacity_bytes.get(), i64::from(ROOM) * 2_048);
        assert_eq!(meters.evictions.get() > 0, users > ROOM, "{users} users");
    }
}

#[test]
fn a_flood_of_tokens_that_are_seen_once_displaces_no_user() {
    let fixture = Fixture::new();
    let users = || 0..ROOM / 2;
    fixture.serve(users());
    assert_eq!(fixture.serve(ROOM..20 * ROOM), 0);
    assert_eq!(fixture.serve(users()), users().len());
}

#[test]
fn a_token_that_is_used_once_takes_no_room() {
    let fixture = Fixture::new();
    let offer = || fixture.cache.keep_if_reused(&digest(1), &Arc::new(Token(1)), fixture.terms());
    offer();
    assert!(!fixture.has(1));
    offer();
    assert!(fixture.has(1));
}

#[test]
fn a_request_that_has_raced_an_erasure_caches_nothing() {
    for forget in [CacheMemory::forget_all, CacheMemory::forget_stored] {
        let fixture = Fixture::new();
        let before = Retention { is_stored: true, ..fixture.terms() };
        fixture.keep(1, before);
        forget(&fixture.memory);
        fixture.keep(2, before);
        fixture.keep(3, fixture.terms());
        assert_eq!([1, 2, 3].map(|user| fixture.has(user)), [false, false, true]);
    }
}

#[test]
fn a_sweep_frees_ended_entries_and_those_of_earlier_revisions() {
    let fixture = Fixture::new();
    let later = NOW.plus(Ttl::from_seconds(10));
    fixture.keep(1, Retention { until: later, ..fixture.terms() });
    fixture.keep(2, fixture.terms());
    assert_eq!(fixture.cache.find(&digest(1), later), None, "it has ended before the sweep");
    let used = UsedPartition { partition: fixture.cache.partition, provider_keys: Vec::new() };
    fixture.memory.sweep(later, &[used]);
    assert_eq!([1, 2].map(|user| fixture.has(user)), [false, true]);
    fixture.memory.sweep(later, &[]);
    assert!(!fixture.has(2));
    assert_eq!(fixture.memory.meters.evictions.get(), 0, "the cache is not too small");
}

#[test]
fn no_entry_is_found_by_another_partition_or_as_another_kind() {
    let fixture = Fixture::new();
    fixture.keep(1, fixture.terms());
    let other_region = TokenCache { partition: Partition(9), ..fixture.cache.clone() };
    let other_kind = TokenCache { kind: 1, ..fixture.cache.clone() };
    assert_eq!([other_region, other_kind].map(|cache| cache.find(&digest(1), NOW)), [None, None]);
}

#[test]
fn a_renewed_token_is_no_eviction() {
    let fixture = Fixture::new();
    for _ in 0..3 {
        fixture.keep(1, fixture.terms());
    }
    assert_eq!(fixture.memory.meters.evictions.get(), 0);
}
