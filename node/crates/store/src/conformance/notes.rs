//! Tests of the values that nodes share.

use super::fixture::Fixture;
use crate::Note;

pub(super) async fn one_of_two_concurrent_note_writers_succeeds(fixture: &Fixture) {
    let store = fixture.created().await;
    let note = |name: &str, revision, value: &str| Note {
        name: name.as_bytes().to_vec(),
        revision,
        value: value.as_bytes().to_vec(),
    };
    assert_eq!(store.notes().await.unwrap(), []);
    assert!(!store.write_note(note("a", 2, "early")).await.unwrap(), "there is no first one");
    assert!(store.write_note(note("a", 1, "one")).await.unwrap());
    assert!(!store.write_note(note("a", 1, "other")).await.unwrap());
    assert!(store.write_note(note("a", 2, "two")).await.unwrap());
    assert!(!store.write_note(note("a", 2, "other")).await.unwrap());
    assert!(store.write_note(note("0", 1, "")).await.unwrap());
    assert_eq!(store.notes().await.unwrap(), [note("0", 1, ""), note("a", 2, "two")]);
    let small = store.notes().await.unwrap();
    assert!(store.write_note(note("audit check 1", 1, "state")).await.unwrap());
    assert_eq!(store.small_notes().await.unwrap(), small);
}
