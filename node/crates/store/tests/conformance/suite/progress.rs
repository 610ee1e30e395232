//! Tests of the counters of archives and deletions.

use exequatur_store::{LogId, ProgressCounter, ProgressKey, StoredProgress};

use super::fixture::{Fixture, MAC};

/// Returns a key, and three more that each differ from it in one column.
pub(super) fn keys() -> [ProgressKey; 4] {
    let key =
        |counter, scope: &str, log| ProgressKey { counter, scope: scope.into(), log: LogId(log) };
    [
        key(ProgressCounter::ArchivedRecords, "a", 1),
        key(ProgressCounter::RenewalDay, "a", 1),
        key(ProgressCounter::ArchivedRecords, "b", 1),
        key(ProgressCounter::ArchivedRecords, "a", 2),
    ]
}

pub(super) async fn a_counter_moves_only_from_its_value(fixture: &Fixture) {
    let store = fixture.created().await;
    let [key, others @ ..] = keys();
    let to = |reached| StoredProgress { reached, mac: MAC };
    assert!(!store.move_progress(&key, Some(0), to(4)).await.unwrap(), "it has no row");
    assert!(store.move_progress(&key, None, to(4)).await.unwrap());
    assert!(!store.move_progress(&key, None, to(0)).await.unwrap(), "it begins once");
    assert!(store.move_progress(&key, Some(4), to(9)).await.unwrap());
    assert!(!store.move_progress(&key, Some(4), to(5)).await.unwrap(), "another node moved it");
    assert_eq!(store.progress(&key).await.unwrap(), Some(to(9)));
    for other in others {
        assert_eq!(store.progress(&other).await.unwrap(), None);
    }
}
