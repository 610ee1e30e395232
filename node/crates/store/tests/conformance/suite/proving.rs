//! Tests that rows are proven against a head only if they are those that the node wrote.

use std::{ops::Range, sync::Arc};

use exequatur_audit::{Frontier, TileContent};
use exequatur_store::{
    DatabaseLogs, Head, ProofError, ProvenTile, RecordId, Store, format::write_entries, prove_edge,
    prove_records, prove_tiles,
};
use rangemap::RangeSet;

use super::{
    fixture::{Fixture, fill, item},
    retention::{before, packed},
};

/// Returns the tree of the records of [`item`] with these numbers.
fn tree(numbers: Range<u32>) -> Frontier {
    let mut tree = Frontier::empty();
    numbers.for_each(|n| tree.push(item(n).record.unwrap().leaf));
    tree
}

/// Returns a log of 600 records in segments of at most 50, and its tree.
async fn filled(fixture: &Fixture) -> (Arc<dyn Store>, Frontier) {
    let store = fixture.created().await;
    fill(&*store, 0..600).await;
    (store, tree(0..600))
}

/// Returns the numbers of the proven records, or `None` for a mismatch.
async fn proven(store: &dyn Store, records: Range<u64>, head: &Frontier) -> Option<Vec<u64>> {
    match prove_records(&DatabaseLogs(store), store.log(), records, &Head::from(head)).await {
        Ok(records) => Some(records.into_iter().map(|(seq, _)| seq).collect()),
        Err(ProofError::Mismatch { .. }) => None,
        Err(ProofError::Store(error)) => panic!("{error}"),
    }
}

async fn is_beginning(store: &dyn Store, edge: &Frontier, head: &Frontier) -> bool {
    match prove_edge(&DatabaseLogs(store), store.log(), edge, &Head::from(head)).await {
        Ok(()) => true,
        Err(ProofError::Mismatch { .. }) => false,
        Err(ProofError::Store(error)) => panic!("{error}"),
    }
}

pub(super) async fn records_are_proven_against_any_later_head(fixture: &Fixture) {
    let (store, trees) = packed(fixture).await;
    // The heads are within a tile, at the end of one, and within the segments.
    for size in [1, 255, 256, 300, 768, 1_024, 1_027, 1_030] {
        let head = &trees[size];
        for records in [0..1, 250..260, 299..301, 1_020..u64::MAX] {
            let expected = (records.start..records.end.min(head.size())).collect();
            assert_eq!(proven(&*store, records, head).await, Some(expected), "{size}");
        }
        for earlier in [0, 1, 256, 299, 1_025] {
            assert_eq!(is_beginning(&*store, &trees[earlier], head).await, earlier <= size);
        }
        assert!(!is_beginning(&*store, &tree(0..1), head).await, "another record 0");
    }
    assert_eq!(proven(&*store, 0..1, &tree(0..300)).await, None, "the head of another log");
}

pub(super) async fn a_changed_record_is_not_proven(fixture: &Fixture) {
    let (store, head) = filled(fixture).await;
    let logs = DatabaseLogs(&*store);
    let read = prove_records(&logs, store.log(), 80..81, &Head::from(&head)).await.unwrap();
    assert_eq!(read[0].1.record, item(80).record.unwrap().record);
    let records = (50..100).map(|n| item(if n == 80 { 0 } else { n }).record.unwrap());
    let records: Vec<_> = records.collect();
    let entries = write_entries(&records.iter().collect::<Vec<_>>()).unwrap();
    fixture.set_column(50, "entries", &entries).await;
    assert_eq!(proven(&*store, 80..81, &head).await, None);
    assert_eq!(proven(&*store, 0..600, &head).await, None);
    assert_eq!(proven(&*store, 300..301, &head).await, Some(vec![300]));
}

pub(super) async fn a_changed_base_is_not_proven(fixture: &Fixture) {
    let (store, head) = filled(fixture).await;
    for base in [tree(1..257), tree(0..512), Frontier::empty()] {
        fixture.set_column(256, "base", &base.to_bytes()).await;
        assert_eq!(proven(&*store, 300..301, &head).await, None);
        assert_eq!(proven(&*store, 250..260, &head).await, None);
    }
}

pub(super) async fn missing_rows_are_not_proven(fixture: &Fixture) {
    let (store, head) = filled(fixture).await;
    assert_eq!(proven(&*store, 0..1, &tree(0..601)).await, None, "a log that was cut");
    assert_eq!(proven(&*store, 590..700, &tree(0..1_000)).await, None);
    for first_seq in [300, 256] {
        let delete = format!("DELETE FROM audit_segment WHERE first_seq = {first_seq}");
        assert_eq!(fixture.execute(&delete).await, 1);
        assert_eq!(proven(&*store, 300..310, &head).await, None);
        assert_eq!(proven(&*store, 0..1, &head).await, None, "the path to the head");
        assert!(!is_beginning(&*store, &tree(0..10), &head).await);
        assert_eq!(proven(&*store, 599..600, &head).await, Some(vec![599]));
    }
}

pub(super) async fn deleted_records_are_left_out_and_prove_the_others(fixture: &Fixture) {
    let (store, trees) = packed(fixture).await;
    let log = store.log();
    let rules = before(1_800);
    let records = RangeSet::from([0..300, 301..800]);
    for seq in [0, 256, 512, 768] {
        let root = store.tile(log, seq / 256).await.unwrap().content.root().unwrap();
        let tile = ProvenTile { first: RecordId { log, seq }, root };
        store.retention().delete_records(tile, &records, &rules).await.unwrap();
    }
    let head = &trees[1_030];
    let tiles = prove_tiles(&DatabaseLogs(&*store), log, 0..9, &Head::from(head)).await.unwrap();
    assert_eq!(tiles.len(), 5);
    assert!(matches!(tiles[0].content, TileContent::Root(_)));
    assert_eq!(proven(&*store, 0..802, head).await, Some(vec![300, 800, 801]));
    assert_eq!(proven(&*store, 0..802, &trees[400]).await, Some(vec![300]));
    assert_eq!(proven(&*store, 0..9, &trees[9]).await, None, "a head within a root");
    fixture.execute("UPDATE audit_tile SET hashes = substr(base, 9) WHERE first_seq = 512").await;
    assert_eq!(proven(&*store, 300..801, head).await, None, "a changed root");
}
