//! Selects the items of a batch to save and computes the tree after them. This part of an append is
//! the same for every database and does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;

use super::{AppendItem, AppendOutcome, AppendResult, OutboxRow, ReplayEntry, StoredToken};

/// What a transaction saves of a batch.
pub struct AdmittedBatch<'a> {
    /// The items whose records, tokens and revocations are saved, in order.
    pub items: Vec<&'a AppendItem>,
    /// Their replay entries in the order of the primary key, so that two transactions cannot
    /// deadlock. If a key occurs twice in the batch, the later expiry applies.
    pub replays: BTreeMap<[u8; 32], UnixTime>,
    /// The keys of replay entries and the ids of stored tokens to delete.
    pub taken_back: Vec<[u8; 32]>,
    /// The result of the append, if writing succeeds.
    pub appended: AppendResult,
}

/// Decides which items are saved, in order. `known` has the keys of replay entries that exist.
#[must_use]
pub fn admit<'a>(
    base: &Frontier,
    batch: &'a [AppendItem],
    known: &BTreeSet<[u8; 32]>,
) -> AdmittedBatch<'a> {
    let mut admitted = AdmittedBatch::new(base, batch);
    let mut used = BTreeSet::new();
    for item in batch {
        // A value may also be used twice within one batch, which the database cannot know.
        let is_used =
            |entry: &&ReplayEntry| known.contains(&entry.key) || used.contains(&entry.key);
        if let Some(ReplayEntry { key, .. }) = item.replays.iter().find(is_used) {
            admitted.appended.outcomes.push(AppendOutcome::Replayed { key: *key });
            continue;
        }
        used.extend(item.replays.iter().map(|replay| replay.key));
        admitted.taken_back.extend(&item.taken_back);
        admitted.push(item);
    }
    // A refused item must not use up its other single-use values.
    admitted.replays.retain(|key, _| used.contains(key));
    admitted
}

/// Admits items that were saved before. All are saved, and nothing is taken back: another node may
/// have used the value since.
#[must_use]
pub fn admit_again<'a>(base: &Frontier, items: &'a [AppendItem]) -> AdmittedBatch<'a> {
    let mut admitted = AdmittedBatch::new(base, items);
    items.iter().for_each(|item| admitted.push(item));
    admitted
}

impl<'a> AdmittedBatch<'a> {
    /// Returns the rows of the outbox to save, in the order of their primary key.
    #[must_use]
    pub fn outbox(&self) -> Vec<&'a OutboxRow> {
        let rows = self.items.iter().flat_map(|item| &item.outbox).map(|row| (row.key, row));
        rows.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns the token data that is stored separately.
    pub fn stored_tokens(&self) -> impl Iterator<Item = &'a StoredToken> {
        self.items.iter().flat_map(|item| &item.stored_tokens)
    }

    /// Begins with no items, and with all replay entries of the batch.
    fn new(base: &Frontier, batch: &[AppendItem]) -> Self {
        let mut replays = BTreeMap::new();
        for replay in batch.iter().flat_map(|item| &item.replays) {
            let expires_at = replays.entry(replay.key).or_insert(replay.expires_at);
            *expires_at = (*expires_at).max(replay.expires_at);
        }
        let appended = AppendResult { frontier: base.clone(), outcomes: Vec::new() };
        Self { items: Vec::new(), replays, taken_back: Vec::new(), appended }
    }

    fn push(&mut self, item: &'a AppendItem) {
        let AppendResult { frontier, outcomes } = &mut self.appended;
        self.items.push(item);
        match &item.record {
            Some(sealed) => {
                outcomes.push(AppendOutcome::Saved { seq: frontier.size() });
                frontier.push(sealed.leaf);
            }
            None => outcomes.push(AppendOutcome::Unrecorded),
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};

    use super::*;

    fn item(keys: &[u8]) -> AppendItem {
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        let replay =
            |key: &u8| ReplayEntry { key: [*key; 32], expires_at: UnixTime::from_seconds(9) };
        AppendItem {
            record: Some(seal(b"{}".to_vec(), None, &salts)),
            recorded_at: UnixTime::from_seconds(1),
            replays: keys.iter().map(replay).collect(),
            ..AppendItem::default()
        }
    }

    /// Returns the outcomes, and the keys that are spent.
    fn outcomes(batch: &[&[u8]], existing: &[u8]) -> (Vec<AppendOutcome>, Vec<u8>) {
        let batch: Vec<AppendItem> = batch.iter().map(|keys| item(keys)).collect();
        let known = existing.iter().map(|key| [*key; 32]).collect();
        let admitted = admit(&Frontier::empty(), &batch, &known);
        assert_eq!(admitted.appended.frontier.size(), admitted.items.len() as u64);
        (admitted.appended.outcomes, admitted.replays.keys().map(|key| key[0]).collect())
    }

    const fn replayed(key: u8) -> AppendOutcome {
        AppendOutcome::Replayed { key: [key; 32] }
    }

    const fn saved(seq: u64) -> AppendOutcome {
        AppendOutcome::Saved { seq }
    }

    #[test]
    fn first_duplicate_wins_and_numbers_stay_consecutive() {
        let (outcomes, spent) = outcomes(&[&[1], &[1], &[], &[2]], &[]);
        assert_eq!(outcomes, [saved(0), replayed(1), saved(1), saved(2)]);
        assert_eq!(spent, [1, 2]);
    }

    #[test]
    fn rejected_item_spends_none_of_its_keys() {
        let (outcomes, spent) = outcomes(&[&[1, 2], &[1]], &[2]);
        assert_eq!(outcomes, [replayed(2), saved(0)]);
        assert_eq!(spent, [1]);
    }

    #[test]
    fn keys_of_an_unsaved_item_are_released() {
        let (outcomes, spent) = outcomes(&[&[1, 2]], &[2]);
        assert_eq!(outcomes, [replayed(2)]);
        assert!(spent.is_empty());
    }

    #[test]
    fn a_key_twice_in_one_item_counts_once() {
        let (outcomes, _) = outcomes(&[&[1, 1]], &[]);
        assert_eq!(outcomes, [saved(0)]);
    }
}
