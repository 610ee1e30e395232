//! Tests of the values that nodes share.

use exequatur_store::{
    Note, NoteChange, NoteKind, NoteQuery, NoteRow, RowKey, Store, StoreError, Versioned,
};
use tokio::{runtime::Handle, task::block_in_place};

use super::fixture::{Fixture, at, write_note};

/// A note of one byte.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counter(u8);

impl Note for Counter {
    const KIND: NoteKind = NoteKind::Caches;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(vec![self.0])
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let [count] = bytes else { return Err(Self::KIND.format_error()) };
        Ok(Self(*count))
    }
}

fn increment(found: Option<Versioned<Counter>>) -> NoteChange<Counter, u8> {
    let mut note = found.unwrap_or_default();
    note.value.0 += 1;
    let count = note.value.0;
    NoteChange::Save(note.advance(), count)
}

/// Increments the counter, while another writer is first in so many attempts.
async fn increment_against(store: &dyn Store, mut rivals: usize) -> Result<u8, StoreError> {
    let cell = Counter::of_region(store);
    cell.update(|found| {
        if rivals > 0 {
            rivals -= 1;
            block_in_place(|| Handle::current().block_on(cell.update(increment))).unwrap();
        }
        increment(found)
    })
    .await
}

fn note(name: &str, revision: u64, value: &str) -> NoteRow {
    NoteRow { name: name.into(), revision, value: value.into() }
}

pub(super) async fn one_of_two_concurrent_note_writers_succeeds(fixture: &Fixture) {
    let store = fixture.created().await;
    assert_eq!(store.notes(NoteQuery::All).await.unwrap(), []);
    assert!(!write_note(&*store, note("a", 2, "early")).await, "there is no first one");
    assert!(write_note(&*store, note("a", 1, "one")).await);
    assert!(!write_note(&*store, note("a", 1, "other")).await);
    assert!(write_note(&*store, note("a", 2, "two")).await);
    assert!(!write_note(&*store, note("a", 2, "other")).await);
    assert!(write_note(&*store, note("0", 1, "")).await);
    assert_eq!(store.notes(NoteQuery::All).await.unwrap(), [note("0", 1, ""), note("a", 2, "two")]);
}

pub(super) async fn a_query_returns_the_notes_that_it_covers(fixture: &Fixture) {
    let store = fixture.created().await;
    let names = ["audit check 1", "audit checks", "evidence keys", "evidence keys 1", "machine 1"];
    for name in names {
        assert!(write_note(&*store, note(name, 1, "")).await);
    }
    for (which, expected) in [
        (NoteQuery::All, names.to_vec()),
        (NoteQuery::Small, vec!["audit checks", "evidence keys 1", "machine 1"]),
        (NoteQuery::Named("evidence keys".into()), vec!["evidence keys"]),
        (NoteQuery::Named("machine".into()), vec![]),
    ] {
        // A node would take a note for lost if the statement and the predicate differed.
        assert!(names.iter().all(|name| which.covers(name.as_bytes()) == expected.contains(name)));
        let expected: Vec<_> = expected.iter().map(|name| note(name, 1, "")).collect();
        assert_eq!(store.notes(which).await.unwrap(), expected);
    }
}

pub(super) async fn an_update_loses_no_change_of_another_writer(fixture: &Fixture) {
    let store = fixture.created().await;
    let cell = Counter::of_region(&*store);
    assert_eq!(cell.update(NoteChange::Keep).await, Ok(None));
    assert_eq!(increment_against(&*store, 2).await, Ok(3));
    let found = cell.get().await.unwrap().unwrap();
    assert_eq!(found, Versioned { revision: 3, value: Counter(3) });

    let next = found.advance_to(at(1_000)).advance_to(at(1_000));
    assert_eq!(next.revision, at(1_000).seconds() + 1);
    assert_eq!(cell.replace(2, &next).await, Ok(false));
    assert_eq!(cell.replace(3, &next).await, Ok(true));
    let endless = increment_against(&*store, usize::MAX).await;
    assert!(matches!(endless, Err(StoreError::Unavailable { .. })), "{endless:?}");
}

pub(super) async fn an_unreadable_or_forged_note_is_not_absent(fixture: &Fixture) {
    let store = fixture.created().await;
    assert!(write_note(&*store, note("caches", 1, "long")).await);
    let cell = Counter::of_region(&*store);
    assert_eq!(cell.update(increment).await, Err(Counter::KIND.format_error()));

    let key = RowKey::new(&[1; 32]);
    let cell = cell.with_key(&key);
    assert_eq!(cell.update(increment).await, Err(Counter::KIND.forgery_error()));
    for count in [1, 2] {
        cell.delete_if_forged().await.unwrap();
        assert_eq!(cell.update(increment).await, Ok(count));
    }
}
