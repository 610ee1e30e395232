//! Selects the items of a batch to save and computes the tree after them. This part of an append is
//! the same for every database and does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;

use super::{
    AppendItem, AppendOutcome, AppendResult, IssuedToken, OutboxKey, OutboxRow, ReplayEntry,
    StoredRecord, StoredToken,
};

/// The rest of the batch to write after the new replay entries are known.
pub struct AdmittedBatch {
    /// Records to save, in order.
    pub records: Vec<StoredRecord>,
    /// Rows of the outbox to save, in the order of their primary key.
    pub outbox: BTreeMap<OutboxKey, OutboxRow>,
    /// Issued tokens to save.
    pub issued: Vec<IssuedToken>,
    /// Token data that is stored separately.
    pub stored_tokens: Vec<StoredToken>,
    /// The keys of replay entries and the ids of stored tokens to delete.
    pub taken_back: Vec<[u8; 32]>,
    /// New replay entries of items that are not saved. They must not be inserted, or must be
    /// deleted again.
    pub orphans: BTreeSet<[u8; 32]>,
    /// The result of the append, if writing succeeds.
    pub appended: AppendResult,
}

/// Returns all replay entries of a batch in the order of their primary key, so that two
/// transactions cannot deadlock. If a key occurs twice, the later expiry applies.
#[must_use]
pub fn replay_entries(batch: &[AppendItem]) -> BTreeMap<[u8; 32], UnixTime> {
    let mut entries = BTreeMap::new();
    for replay in batch.iter().flat_map(|item| &item.replays) {
        let expires_at = entries.entry(replay.key).or_insert(replay.expires_at);
        *expires_at = (*expires_at).max(replay.expires_at);
    }
    entries
}

/// Decides which items are saved, in order. `new` contains the keys of [`replay_entries`] that did
/// not exist before this transaction.
#[must_use]
pub fn admit(
    base: &Frontier,
    batch: Vec<AppendItem>,
    mut new: BTreeSet<[u8; 32]>,
) -> AdmittedBatch {
    let mut frontier = base.clone();
    let mut outcomes = Vec::with_capacity(batch.len());
    let mut records = Vec::with_capacity(batch.len());
    let mut outbox = BTreeMap::new();
    let (mut issued, mut stored_tokens, mut taken_back) = (Vec::new(), Vec::new(), Vec::new());
    for mut item in batch {
        if let Some(ReplayEntry { key, .. }) = item.replays.iter().find(|r| !new.contains(&r.key)) {
            outcomes.push(AppendOutcome::Replayed { key: *key });
            continue;
        }
        for replay in &item.replays {
            new.remove(&replay.key);
        }
        outbox.extend(item.outbox.drain(..).map(|row| (row.key, row)));
        issued.extend(item.issued);
        stored_tokens.append(&mut item.stored_tokens);
        taken_back.append(&mut item.taken_back);
        let Some(sealed) = item.record else {
            outcomes.push(AppendOutcome::Unrecorded);
            continue;
        };
        let seq = frontier.size();
        frontier.push(sealed.leaf);
        outcomes.push(AppendOutcome::Saved { seq });
        records.push(StoredRecord { seq, recorded_at: item.recorded_at, sealed });
    }
    let appended = AppendResult { frontier, outcomes };
    AdmittedBatch { records, outbox, issued, stored_tokens, taken_back, orphans: new, appended }
}

/// Returns the rows of items that were saved before. All are saved, and nothing is taken back: another
/// node may have used the value since.
#[must_use]
pub fn admit_again(base: &Frontier, items: Vec<AppendItem>) -> AdmittedBatch {
    let plain = |item| AppendItem { replays: Vec::new(), taken_back: Vec::new(), ..item };
    admit(base, items.into_iter().map(plain).collect(), BTreeSet::new())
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

    fn outcomes(batch: &[&[u8]], existing: &[u8]) -> (Vec<AppendOutcome>, BTreeSet<[u8; 32]>) {
        let batch: Vec<AppendItem> = batch.iter().map(|keys| item(keys)).collect();
        let mut new: BTreeSet<[u8; 32]> = replay_entries(&batch).into_keys().collect();
        for key in existing {
            new.remove(&[*key; 32]);
        }
        let admitted = admit(&Frontier::empty(), batch, new);
        assert_eq!(
            admitted.appended.frontier.size(),
            u64::try_from(admitted.records.len()).unwrap()
        );
        (admitted.appended.outcomes, admitted.orphans)
    }

    const fn replayed(key: u8) -> AppendOutcome {
        AppendOutcome::Replayed { key: [key; 32] }
    }

    const fn saved(seq: u64) -> AppendOutcome {
        AppendOutcome::Saved { seq }
    }

    #[test]
    fn first_duplicate_wins_and_numbers_stay_consecutive() {
        let (outcomes, orphans) = outcomes(&[&[1], &[1], &[], &[2]], &[]);
        assert_eq!(outcomes, [saved(0), replayed(1), saved(1), saved(2)]);
        assert!(orphans.is_empty());
    }

    #[test]
    fn rejected_item_spends_none_of_its_keys() {
        let (outcomes, orphans) = outcomes(&[&[1, 2], &[1]], &[2]);
        assert_eq!(outcomes, [replayed(2), saved(0)]);
        assert!(orphans.is_empty());
    }

    #[test]
    fn keys_of_an_unsaved_item_are_released() {
        let (outcomes, orphans) = outcomes(&[&[1, 2]], &[2]);
        assert_eq!(outcomes, [replayed(2)]);
        assert_eq!(orphans, BTreeSet::from([[1; 32]]));
    }

    #[test]
    fn a_key_twice_in_one_item_counts_once() {
        let (outcomes, _) = outcomes(&[&[1, 1]], &[]);
        assert_eq!(outcomes, [saved(0)]);
    }
}
