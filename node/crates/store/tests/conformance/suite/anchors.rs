//! Tests of the data for anchoring an audit log, and of logs that continue others.

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use exequatur_store::{Binding, LogId, OpenError, OpenMode, StoreError, StoredEdge, open};

use super::fixture::{Fixture, MAC, append, at, binding, continue_log, empty_tail, item};

fn edges(sizes: impl IntoIterator<Item = u32>) -> Vec<Frontier> {
    let edge = |size| {
        let mut edge = Frontier::empty();
        (0..size).for_each(|n| edge.push(item(n).record.unwrap().leaf));
        edge
    };
    sizes.into_iter().map(edge).collect()
}

pub(super) async fn leaves_are_read_in_order_up_to_a_gap(fixture: &Fixture) {
    let store = fixture.created().await;
    for batch in [0..5, 5..7, 7..9] {
        append(&*store, batch.map(item).collect()).await;
    }
    let leaves: Vec<[u8; 32]> = (0..9).map(|n| item(n).record.unwrap().leaf).collect();
    assert_eq!(store.audit_leaves(0, 100).await.unwrap(), leaves);
    assert_eq!(store.audit_leaves(3, 4).await.unwrap(), leaves[3..7]);
    assert_eq!(store.audit_leaves(9, 4).await.unwrap(), [[0; 32]; 0]);
    assert_eq!(fixture.execute("DELETE FROM audit_segment WHERE first_seq = 5").await, 1);
    assert_eq!(store.audit_leaves(0, 9).await.unwrap(), leaves[..5]);
    assert_eq!(store.audit_leaves(5, 9).await, Err(StoreError::Altered { records: 5..7 }));
    assert_eq!(store.audit_leaves(5, 1).await, Err(StoreError::Altered { records: 5..6 }));
    assert_eq!(store.audit_leaves(7, 9).await.unwrap(), leaves[7..]);
}

pub(super) async fn old_edges_are_deleted_after_a_later_anchor(fixture: &Fixture) {
    let store = fixture.created().await;
    let log = store.log();
    let rows = |sizes: &[u32]| -> Vec<StoredEdge> {
        let all = edges(sizes.iter().copied()).into_iter();
        all.map(|edge| StoredEdge { log, edge, mac: MAC }).collect()
    };
    for kept in rows(&[3, 5, 5, 9]) {
        store.keep_audit_edge(kept, 0).await.unwrap();
    }
    assert_eq!(store.audit_edges(log).await.unwrap(), rows(&[3, 5, 9]));
    store.keep_audit_edge(rows(&[12]).remove(0), 5).await.unwrap();
    assert_eq!(store.audit_edges(log).await.unwrap(), rows(&[5, 9, 12]));
    assert_eq!(store.audit_edges(LogId(7)).await.unwrap(), []);
}

pub(super) async fn final_heads_are_found_by_record_until_they_expire(fixture: &Fixture) {
    let store = fixture.created().await;
    assert_eq!(store.final_head(store.log(), None).await.unwrap(), None);
    let head = |size: u64, note: &str| FinalHead {
        size,
        anchored_at: at(size * 10),
        note: format!("{note} — signed\n"),
    };
    let no_end = UnixTime::from_seconds(u64::MAX);
    for (size, expires_at) in [(3, no_end), (7, at(500)), (9, at(501))] {
        store.keep_final_head(head(size, "one"), expires_at).await.unwrap();
    }
    // Another cosignature changes the note, and nothing else.
    store.keep_final_head(head(7, "two"), no_end).await.unwrap();
    let cases = [
        (None, Some(head(9, "one"))),
        (Some(0), Some(head(3, "one"))),
        (Some(2), Some(head(3, "one"))),
        (Some(3), Some(head(7, "two"))),
        (Some(8), Some(head(9, "one"))),
        (Some(9), None),
    ];
    for (record, expected) in cases {
        assert_eq!(store.final_head(store.log(), record).await.unwrap(), expected, "{record:?}");
    }
    assert_eq!(store.purge(at(501)).await.unwrap().final_heads, 1);
    assert_eq!(store.final_head(store.log(), Some(3)).await.unwrap(), Some(head(9, "one")));
    assert_eq!(store.purge(at(u64::MAX)).await.unwrap().final_heads, 0);
    store.keep_final_head(head(11, "one"), at(0)).await.unwrap();
    assert_eq!(store.purge(at(u64::MAX)).await.unwrap().final_heads, 1);
    assert_eq!(store.final_head(store.log(), Some(3)).await.unwrap(), Some(head(11, "one")));
}

pub(super) async fn continuation_log_receives_later_records(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![item(0), item(1)]).await;
    continue_log(&*store, u64::MAX, MAC).await.unwrap();
    assert_eq!(store.log(), LogId(u64::MAX));
    store.close().await;
    drop(store);

    let store = fixture.open().await.unwrap();
    assert_eq!(store.log(), LogId(u64::MAX));
    assert!(empty_tail(&*store).await);
    append(&*store, vec![item(0)]).await;
    let logs = store.audit_logs().await.unwrap();
    let of = |size| edges([size])[0].clone();
    let first = LogId(1);
    let last = LogId(u64::MAX);
    // The unsigned number of a log survives the conversion to a signed column.
    let rows =
        logs.into_iter().map(|row| (row.log, row.predecessor, row.edge, row.last_recorded_at));
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [(last, Some(first), of(1), at(1_000)), (first, None, of(2), at(1_001))]
    );
    let old = Binding::exactly(binding("eu-central", 1).region, first);
    let reader = open(&fixture.location, &old, OpenMode::Read).await.unwrap();
    assert_eq!((reader.log(), reader.audit_tail().await.unwrap()), (first, of(2)));
    let none = Binding::exactly(old.region, LogId(3));
    let error = open(&fixture.location, &none, OpenMode::Read).await.err().unwrap();
    assert!(matches!(error, OpenError::NoLog { .. }), "{error:?}");
}
