//! The batches that a writer has acknowledged recently, from which it can fill a log that has lost
//! its end. This module does no I/O.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_ledger::revocation::Revocation;
use exequatur_store::AppendItem;

/// The time for which a batch is kept. It covers the lag of any standby that is fit for promotion.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The maximum size of the kept batches in bytes: about 40,000 tokens.
pub(super) const KEPT_BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// What one request has saved.
#[derive(Clone, Debug)]
pub(super) struct KeptItem {
    pub(super) append: AppendItem,
    /// Ends the login that the request has begun or continued.
    pub(super) login: Option<Revocation>,
}

/// The end of a log as its writer knows it.
pub(super) struct KeptBatches {
    /// The right edge before the first batch.
    base: Frontier,
    batches: VecDeque<Batch>,
    bytes: usize,
    bytes_max: usize,
    /// The time for which the database has answered. It stands still during an outage, so that no
    /// batch expires before a new primary can be compared with it.
    clock: Duration,
}

struct Batch {
    items: Vec<KeptItem>,
    /// The right edge after the batch.
    edge: Frontier,
    bytes: usize,
    saved_at: Duration,
}

impl KeptItem {
    pub(super) fn leaf(&self) -> Option<[u8; 32]> {
        self.append.record.as_ref().map(|record| record.leaf)
    }

    /// Returns the time of the item's personal data, if it has any.
    pub(super) fn personal_since(&self) -> Option<UnixTime> {
        let AppendItem { record, recorded_at, stored_tokens, .. } = &self.append;
        let has_part = record.as_ref().is_some_and(|record| record.personal.is_some());
        (has_part || !stored_tokens.is_empty()).then_some(*recorded_at)
    }

    fn bytes(&self) -> usize {
        let AppendItem { record, replays, outbox, acting, stored_tokens, .. } = &self.append;
        let record = record.iter().map(|record| {
            record.record.capacity() + record.personal.as_ref().map_or(0, |part| part.bytes.len())
        });
        let stored = stored_tokens.iter().map(|token| size_of_val(token) + token.sealed.len());
        let rows = size_of_val(replays.as_slice()) + size_of_val(outbox.as_slice());
        size_of::<Self>()
            + size_of_val(acting.as_slice())
            + rows
            + record.chain(stored).sum::<usize>()
    }

    /// Removes what the region has deleted by `now`: the personal part of a record from before
    /// `erased_before`, and the data of tokens that have expired.
    pub(super) fn expire(&mut self, now: UnixTime, erased_before: UnixTime) {
        let AppendItem { record, recorded_at, stored_tokens, .. } = &mut self.append;
        stored_tokens.retain(|token| token.expires_at >= now);
        if let Some(record) = record.as_mut().filter(|_| *recorded_at < erased_before) {
            record.erase_personal();
        }
    }
}

impl KeptBatches {
    /// Begins at a right edge. With a limit of 0 bytes, only the edge is kept.
    pub(super) const fn new(base: Frontier, bytes_max: usize) -> Self {
        Self { base, batches: VecDeque::new(), bytes: 0, bytes_max, clock: Duration::ZERO }
    }

    /// Returns the right edge after the last batch.
    pub(super) fn edge(&self) -> &Frontier {
        self.batches.back().map_or(&self.base, |batch| &batch.edge)
    }

    /// Adds a batch that the database has saved, and forgets the oldest ones beyond the limit.
    pub(super) fn acknowledge(&mut self, items: Vec<KeptItem>, edge: Frontier) {
        self.push(items, edge);
        self.forget();
    }

    /// Adds items that the database may not have yet.
    pub(super) fn extend(&mut self, items: Vec<KeptItem>) {
        let mut edge = self.edge().clone();
        items.iter().filter_map(KeptItem::leaf).for_each(|leaf| edge.push(leaf));
        self.push(items, edge);
    }

    /// Advances the clock by a time in which the database had every batch.
    pub(super) fn age(&mut self, by: Duration) {
        self.clock += by;
        self.forget();
    }

    /// Keeps every batch for the full time again, because a new primary has new standbys.
    pub(super) fn renew(&mut self) {
        self.batches.iter_mut().for_each(|batch| batch.saved_at = self.clock);
    }

    /// Returns the size of the log before the first batch.
    pub(super) const fn first_seq(&self) -> u64 {
        self.base.size()
    }

    /// Returns the items that follow the last record of a log, or `None` if the log never had this
    /// right edge since the first batch.
    pub(super) fn missing(&self, tail: &Frontier) -> Option<Vec<KeptItem>> {
        let before = self.batches.iter().take_while(|batch| batch.edge.size() < tail.size());
        let skipped = before.clone().count();
        let last = before.last();
        let mut edge = last.map_or(&self.base, |batch| &batch.edge).clone();
        let mut items = self.batches.iter().skip(skipped).flat_map(|batch| &batch.items);
        while edge.size() < tail.size() {
            edge.push(items.find_map(KeptItem::leaf)?);
        }
        // Equal sizes are not enough: only equal edges show that the database has the same records.
        (edge == *tail).then(|| without_returns(items.cloned().collect()))
    }

    /// Returns the items from the first one whose record is not among `found`, the leaves that a log
    /// has from [`first_seq`](Self::first_seq) on.
    pub(super) fn displaced(&self, found: &[[u8; 32]]) -> Vec<KeptItem> {
        let mut found = found.iter();
        let items = self.batches.iter().flat_map(|batch| &batch.items);
        let is_there = |item: &&KeptItem| match item.leaf() {
            Some(leaf) => found.next() == Some(&leaf),
            // An item without a record has no leaf to compare. It counts as saved only if a later
            // record follows.
            None => found.len() > 0,
        };
        without_returns(items.skip_while(is_there).cloned().collect())
    }

    fn push(&mut self, items: Vec<KeptItem>, edge: Frontier) {
        // An edge has at most one hash for each bit of its size.
        let edge_bytes = size_of::<Batch>() + 32 * edge.size().count_ones() as usize;
        let bytes = edge_bytes + items.iter().map(KeptItem::bytes).sum::<usize>();
        self.bytes += bytes;
        self.batches.push_back(Batch { items, edge, bytes, saved_at: self.clock });
    }

    fn forget(&mut self) {
        while let Some(oldest) = self.batches.pop_front_if(|oldest| {
            self.bytes > self.bytes_max || oldest.saved_at + KEPT_FOR < self.clock
        }) {
            self.bytes -= oldest.bytes;
            self.base = oldest.edge;
        }
    }
}

/// Leaves out the values and stored tokens that a later one of the items took back. What was used
/// before the first item stays used: another node may have accepted the value since.
fn without_returns(mut items: Vec<KeptItem>) -> Vec<KeptItem> {
    let mut values = BTreeSet::new();
    let mut tokens = BTreeSet::new();
    // In reverse order, so that only a later item can cancel an entry.
    for KeptItem { append, .. } in items.iter_mut().rev() {
        values.extend(append.taken_back.iter().copied());
        tokens.extend(append.taken_back.drain(..));
        append.replays.retain(|entry| !values.remove(&entry.key));
        append.stored_tokens.retain(|token| !tokens.remove(&token.id));
    }
    items
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};
    use exequatur_store::{ReplayEntry, StoredToken};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    /// Returns an item that uses the value `n` and stores the token `n`. Item 0 has no record.
    fn item(n: u8) -> KeptItem {
        let salts = Salts { record: [n; 32], personal: [n; 32] };
        let append = AppendItem {
            record: (n > 0).then(|| seal(vec![n], Some(vec![n]), &salts)),
            recorded_at: at(n.into()),
            replays: vec![ReplayEntry { key: [n; 32], expires_at: at(100) }],
            stored_tokens: vec![StoredToken { id: [n; 32], expires_at: at(100), sealed: vec![] }],
            ..AppendItem::default()
        };
        KeptItem { append, login: None }
    }

    fn leaves(numbers: &[u8]) -> Vec<[u8; 32]> {
        numbers.iter().filter_map(|n| item(*n).leaf()).collect()
    }

    fn edge(numbers: &[u8]) -> Frontier {
        Frontier::empty().grow(&leaves(numbers)).edge
    }

    fn kept(batches: &[&[u8]]) -> KeptBatches {
        let mut kept = KeptBatches::new(edge(&[1]), KEPT_BYTES_MAX);
        batches.iter().for_each(|batch| kept.extend(batch.iter().copied().map(item).collect()));
        kept
    }

    fn values(items: &[KeptItem]) -> Vec<u8> {
        items.iter().flat_map(|item| &item.append.replays).map(|entry| entry.key[0]).collect()
    }

    #[test]
    fn the_missing_items_follow_the_last_record_of_the_database() {
        let kept = kept(&[&[2, 3], &[0], &[4]]);
        for (tail, expected) in [
            (&[1_u8][..], Some(vec![2, 3, 0, 4])),
            (&[1, 2], Some(vec![3, 0, 4])),
            (&[1, 2, 3], Some(vec![0, 4])),
            (&[1, 2, 3, 4], Some(vec![])),
            (&[], None),
            (&[1, 9], None),
            (&[1, 2, 3, 9], None),
            (&[1, 2, 3, 4, 5], None),
        ] {
            assert_eq!(kept.missing(&edge(tail)).as_deref().map(values), expected, "{tail:?}");
        }
    }

    #[test]
    fn diverged_log_displaces_items_from_the_first_difference() {
        let kept = kept(&[&[2, 0, 3], &[4]]);
        assert_eq!(values(&kept.displaced(&[])), [2, 0, 3, 4]);
        assert_eq!(values(&kept.displaced(&leaves(&[2]))), [0, 3, 4]);
        assert_eq!(values(&kept.displaced(&leaves(&[2, 3, 9]))), [4]);
    }

    #[test]
    fn batch_is_kept_for_a_minute_of_database_uptime() {
        let mut kept = kept(&[&[2]]);
        kept.age(KEPT_FOR);
        kept.renew();
        kept.extend(vec![item(3)]);
        kept.age(KEPT_FOR);
        assert!(kept.missing(&edge(&[1])).is_some());
        kept.age(SECOND);
        assert!(kept.missing(&edge(&[1, 2])).is_none());
        assert_eq!((kept.edge(), kept.bytes), (&edge(&[1, 2, 3]), 0));
    }

    #[test]
    fn the_oldest_batches_make_room_for_new_ones() {
        let mut kept = kept(&[&[2], &[3]]);
        kept.bytes_max = kept.bytes;
        kept.acknowledge(vec![item(4)], edge(&[1, 2, 3, 4]));
        assert!(kept.missing(&edge(&[1])).is_none());
        assert_eq!(values(&kept.missing(&edge(&[1, 2])).unwrap()), [3, 4]);
    }

    #[test]
    fn rolled_back_items_are_not_saved_again() {
        let mut returning = item(4);
        returning.append.taken_back = vec![[1; 32], [2; 32], [3; 32]];
        let mut kept = kept(&[&[2, 3]]);
        // The client has used its value again.
        kept.extend(vec![returning, item(3)]);
        let missing = kept.missing(&edge(&[1])).unwrap();
        assert_eq!(values(&missing), [4, 3]);
        let stored = missing.iter().map(|item| item.append.stored_tokens.len());
        assert_eq!(stored.collect::<Vec<_>>(), [0, 0, 1, 1]);
        assert!(missing.iter().all(|item| item.append.taken_back.is_empty()));
    }

    #[test]
    fn erased_or_expired_items_are_not_saved_again() {
        for (now, erased_before, remains) in [(100, 5, true), (101, 6, false)] {
            let mut expired = item(5);
            expired.expire(at(now), at(erased_before));
            let AppendItem { record, stored_tokens, .. } = &expired.append;
            assert_eq!(record.as_ref().unwrap().personal.is_some(), remains);
            assert_eq!(!stored_tokens.is_empty(), remains);
            assert_eq!(expired.leaf(), item(5).leaf());
        }
    }
}
