//! Tests of appending: order, replay entries, and atomicity.

use std::task::Poll;

use exequatur_audit::Frontier;
use exequatur_store::{AppendItem, AppendOutcome, StoreError};
use tokio::task::JoinSet;

use super::fixture::{
    Fixture, append, at, claim, empty_tail, item, once, replayed, stored, storing,
};

const fn saved(seq: u64) -> AppendOutcome {
    AppendOutcome::Saved { seq }
}

pub(super) async fn records_get_consecutive_numbers_and_are_read_back_as_written(
    fixture: &Fixture,
) {
    let store = fixture.created().await;
    assert_eq!(append(&*store, vec![item(0), item(1)]).await, [saved(0), saved(1)]);
    assert_eq!(append(&*store, vec![item(2)]).await, [saved(2)]);
    let page = store.audit_page(0, 10).await.unwrap();
    assert_eq!(page.iter().map(|r| r.seq).collect::<Vec<_>>(), [0, 1, 2]);
    let mut frontier = Frontier::empty();
    for (read, n) in page.iter().zip(0..) {
        assert_eq!(read.sealed, item(n).record.unwrap());
        assert_eq!(read.recorded_at, item(n).recorded_at);
        frontier.push(read.sealed.leaf);
    }
    assert_eq!(store.audit_tail().await.unwrap(), frontier);
    assert_eq!(store.audit_page(1, 1).await.unwrap()[0].seq, 1);
    assert!(store.audit_page(3, 10).await.unwrap().is_empty());
}

pub(super) async fn replay_rejects_only_its_own_item(fixture: &Fixture) {
    let store = fixture.created().await;
    assert_eq!(append(&*store, vec![once(0, &[1])]).await, [saved(0)]);
    let lost = AppendItem { stored_tokens: storing(5).stored_tokens, ..once(2, &[1]) };
    let batch = vec![once(1, &[2]), lost, item(3)];
    assert_eq!(append(&*store, batch).await, [saved(1), replayed(1), saved(2)]);
    let page = store.audit_page(0, 10).await.unwrap();
    assert_eq!(page.len(), 3);
    assert_eq!(page[2].sealed, item(3).record.unwrap());
    assert_eq!(stored(&*store, 5, 0).await, None);
}

pub(super) async fn first_duplicate_key_in_a_batch_wins(fixture: &Fixture) {
    let store = fixture.created().await;
    let batch = vec![once(0, &[4]), once(1, &[4]), once(2, &[5])];
    assert_eq!(append(&*store, batch).await, [saved(0), replayed(4), saved(1)]);
    assert_eq!(append(&*store, vec![once(3, &[4])]).await, [replayed(4)]);
}

pub(super) async fn one_of_fifty_concurrent_duplicates_is_saved(fixture: &Fixture) {
    let store = fixture.created().await;
    let mut running = JoinSet::new();
    for n in 0..50 {
        let store = store.clone();
        running.spawn(async move {
            loop {
                let base = store.audit_tail().await.unwrap();
                match store.append(&base, vec![once(n, &[8])]).await {
                    Ok(appended) => return appended.outcomes[0],
                    Err(StoreError::Behind) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        });
    }
    let outcomes = running.join_all().await;
    assert_eq!(outcomes.iter().filter(|o| **o == saved(0)).count(), 1);
    assert_eq!(outcomes.iter().filter(|o| **o == replayed(8)).count(), 49);
    assert_eq!(store.audit_tail().await.unwrap().size(), 1);
}

pub(super) async fn rejected_item_spends_none_of_its_other_keys(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![once(0, &[1])]).await;
    assert_eq!(append(&*store, vec![once(1, &[2, 1, 3])]).await, [replayed(1)]);
    assert_eq!(append(&*store, vec![once(2, &[2]), once(3, &[3])]).await, [saved(1), saved(2)]);
}

pub(super) async fn item_without_a_record_only_spends_its_keys(fixture: &Fixture) {
    let store = fixture.created().await;
    let unrecorded = |key| AppendItem { record: None, ..once(0, &[key]) };
    let batch = vec![unrecorded(1), item(1), unrecorded(1)];
    assert_eq!(append(&*store, batch).await, [AppendOutcome::Unrecorded, saved(0), replayed(1)]);
    assert_eq!(append(&*store, vec![unrecorded(2)]).await, [AppendOutcome::Unrecorded]);
    assert_eq!(
        append(&*store, vec![once(2, &[1]), once(3, &[2])]).await,
        [replayed(1), replayed(2)]
    );
    assert_eq!(store.audit_page(0, 10).await.unwrap().len(), 1);
    assert_eq!(append(&*store, vec![item(2)]).await, [saved(1)]);
}

pub(super) async fn a_batch_of_any_size_is_saved_whole(fixture: &Fixture) {
    let store = fixture.created().await;
    let mut total = 0;
    for size in [1_u32, 63, 64, 65, 200] {
        let batch = (0..size)
            .map(|n| {
                let mut item = once(total + n, &[1]);
                item.replays[0].key[..4].copy_from_slice(&(total + n).to_be_bytes());
                item
            })
            .collect();
        let outcomes = append(&*store, batch).await;
        let expected: Vec<_> = (total..total + size).map(|seq| saved(u64::from(seq))).collect();
        assert_eq!(outcomes, expected);
        total += size;
    }
    assert_eq!(store.audit_page(0, 512).await.unwrap().len(), usize::try_from(total).unwrap());
    assert_eq!(store.purge(at(501)).await.unwrap().replays, u64::from(total));
}

pub(super) async fn append_to_a_mismatched_tree_saves_nothing(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![item(0)]).await;
    let old = Frontier::empty();
    assert_eq!(store.append(&old, vec![once(1, &[3])]).await.unwrap_err(), StoreError::Behind);
    assert_eq!(store.append(&old, Vec::new()).await.unwrap_err(), StoreError::Behind);
    let mut ahead = store.audit_tail().await.unwrap();
    ahead.push([1; 32]);
    assert_eq!(store.append(&ahead, vec![item(1)]).await.unwrap_err(), StoreError::Behind);
    assert_eq!(store.audit_tail().await.unwrap().size(), 1);
    assert_eq!(append(&*store, vec![once(1, &[3])]).await, [saved(1)]);
}

pub(super) async fn saved_records_survive_reopening(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![once(0, &[1]), storing(1)]).await;
    let tail = store.audit_tail().await.unwrap();
    store.close().await;
    drop(store);
    let store = fixture.open().await.unwrap();
    assert_eq!(store.audit_tail().await.unwrap(), tail);
    assert_eq!(append(&*store, vec![once(2, &[1]), item(3)]).await, [replayed(1), saved(2)]);
    assert!(stored(&*store, 1, 0).await.is_some());
}

pub(super) async fn an_empty_batch_proves_that_writing_works(fixture: &Fixture) {
    let store = fixture.created().await;
    assert!(append(&*store, Vec::new()).await.is_empty());
    assert!(empty_tail(&*store).await);
}

pub(super) async fn cancelled_append_is_atomic(fixture: &Fixture) {
    let store = fixture.created().await;
    let base = store.audit_tail().await.unwrap();
    // The future is dropped after an increasing number of steps, so that some drops occur between
    // the statements.
    for steps in 0..20 {
        let batch = vec![once(0, &[1]), storing(1)];
        let mut future = store.append(&base, batch);
        for _ in 0..steps {
            let step = std::future::poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx)));
            if step.await.is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(future);
        // The server may still be committing. A claim decides the outcome.
        let size = claim(&*store).await.size();
        let records = store.audit_page(0, 10).await.unwrap().len();
        let is_held = stored(&*store, 1, 0).await.is_some();
        match size {
            0 => assert_eq!((records, is_held), (0, false)),
            _ => {
                assert_eq!((size, records, is_held), (2, 2, true));
                return;
            }
        }
    }
    assert_eq!(append(&*store, vec![once(0, &[1])]).await, [saved(0)]);
}
