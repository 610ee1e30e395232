//! Tests of the tables of ended logins.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const HOUR: u64 = 3_600;

fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

const fn position(index: u64) -> LedgerPosition {
    LedgerPosition { epoch: 0, index }
}

/// Returns a digest that differs from others in all bits, like the output of an HMAC.
fn digest(number: u64) -> FixedBytes<16> {
    let mut bytes = [0; 16];
    let mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    bytes[..8].copy_from_slice(&mixed);
    FixedBytes(bytes)
}

/// Returns the end of a login in the last second of its span, as one table has it.
const fn at_end_of_span(cutoff: LedgerPosition, ended_at: UnixTime) -> EndedLogin {
    let last = ended_at.seconds() / SPAN_SECONDS * SPAN_SECONDS + SPAN_SECONDS - 1;
    EndedLogin { cutoff, ended_at: UnixTime::from_seconds(last) }
}

fn logouts(ended: impl IntoIterator<Item = (u64, u64)>) -> Logouts {
    let mut logouts = Logouts::default();
    for (index, (number, time)) in (1..).zip(ended) {
        logouts.put(&digest(number), at_end_of_span(position(index), at(time)));
    }
    logouts
}

/// Removes the logins that ended before this second.
fn purged(logouts: &Logouts, until: u64) -> Logouts {
    let is_over = |time: UnixTime| time < at(until);
    let mut rest = logouts.clone();
    let removed = rest.purge(|_| true, is_over);
    assert_eq!(removed, logouts.len() - rest.len());
    assert_eq!(logouts.holds_expired(|_| true, is_over), rest != *logouts);
    rest
}

#[test]
fn logout_entry_takes_six_bytes() {
    let logouts = logouts((0..40_000).map(|number| (number, number / 100)));
    let parts: Vec<_> = logouts.digests.iter().map(|(_, part)| part).collect();
    assert!(parts.iter().all(|part| part.0.capacity() == part.0.len()));
    let bytes = postcard::to_vec(&logouts).unwrap().len();
    assert!(bytes < 40_000 * 7, "{bytes}");
    assert_eq!(logouts.len(), 40_000);
}

#[test]
fn repeated_logout_keeps_the_later_time_and_position() {
    let mut logouts = logouts([(1, 100), (2, 101)]);
    let ended = |logouts: &Logouts, number| *logouts.get(&digest(number)).unwrap();
    // Both ended in the same four seconds.
    let both = EndedLogin { cutoff: position(2), ended_at: at(103) };
    assert_eq!((ended(&logouts, 1), ended(&logouts, 2)), (both, both));
    assert!(!logouts.put(&digest(1), at_end_of_span(position(9), at(200))));
    assert_eq!(ended(&logouts, 1), EndedLogin { cutoff: position(9), ended_at: at(203) });
    assert_eq!(ended(&logouts, 2), both);
    assert_eq!(logouts.get(&digest(3)), None);
    assert!(ended(&logouts, 1).covers(position(8)) && !ended(&logouts, 1).covers(position(9)));
}

#[test]
fn expired_logouts_are_purged_from_due_shards() {
    let mut all = logouts((0..2_000).map(|number| (number, number)));
    let rest = purged(&all, 1_000);
    assert_eq!(rest.len(), 1_000);
    assert!(rest.get(&digest(999)).is_none() && rest.get(&digest(1_000)).is_some());
    assert!(purged(&rest, 9_999).is_empty());
    // Logins in other shards are forgotten at once, and removed later.
    assert_eq!(all.purge(|_| false, |time| time < at(1_000)), 0);
    assert!(all.get(&digest(999)).is_none() && all.get(&digest(1_000)).is_some());
    assert_eq!(all.purge(|_| true, |_| false), 1_000);
}

#[test]
fn new_logouts_are_found_by_their_keys() {
    let before = logouts((0..500).map(|number| (number, 100)));
    let mut after = before.clone();
    assert_eq!(after.ended_since(&before).count(), 0);
    for number in [3, 700, 800] {
        after.put(&digest(number), at_end_of_span(position(900), at(900)));
    }
    let mut expected = [3, 700, 800].map(|number| login_key(&digest(number)));
    let mut found: Vec<u64> = after.ended_since(&before).collect();
    expected.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, expected);
}

proptest! {
    /// The table may end a login later than requested, and never earlier.
    #[test]
    fn every_login_ends_at_least_as_late_as_requested(
        ended in prop::collection::vec((0_u64..40, 0_u64..5 * 24 * HOUR), 1..300),
    ) {
        let table = logouts(ended.clone());
        let mut expected: BTreeMap<u64, EndedLogin> = BTreeMap::new();
        for (index, (number, time)) in (1..).zip(ended) {
            let ended = EndedLogin { cutoff: position(index), ended_at: at(time) };
            let known = expected.entry(number).or_default();
            *known = known.later(ended);
        }
        for (number, expected) in expected {
            let ended = table.get(&digest(number)).unwrap();
            prop_assert!(ended.cutoff >= expected.cutoff, "{number}");
            prop_assert!(ended.ended_at >= expected.ended_at, "{number}");
        }
        let bytes = postcard::to_vec(&table).unwrap();
        let read: Logouts = postcard::from_bytes(&bytes).unwrap();
        prop_assert_eq!(read, table);
    }

    #[test]
    fn shard_decoding_accepts_only_canonical_bytes(
        bytes in prop::collection::vec(any::<u8>(), 0..40),
    ) {
        if let Ok(part) = postcard::from_bytes::<Part>(&bytes) {
            let again = postcard::to_vec(&part).unwrap();
            prop_assert_eq!(bytes.get(..again.len()), Some(again.as_slice()));
        }
    }
}
