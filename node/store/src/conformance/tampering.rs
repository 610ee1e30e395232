//! Tests that `audit verify` detects changes by an attacker with write access to the database.

use exequatur_audit::{Frontier, LeafError};

use super::fixture::{
    Fixture, Persons, append, at, erase_before, fill, indexes_found, issuing, item,
};
use crate::{Head, Store, StoreError, VerifyError, format::write_entries, tip, verify};

/// More than one page of records.
const RECORDS: u32 = 600;

async fn filled(fixture: &Fixture) -> std::sync::Arc<dyn Store> {
    let store = fixture.created().await;
    fill(&*store, 0..RECORDS).await;
    store
}

pub(super) async fn an_untouched_log_verifies_with_and_without_personal_parts(fixture: &Fixture) {
    let store = fixture.created().await;
    assert_eq!(verify(&*store, None).await.unwrap().head.size, 0);
    append(&*store, (0..RECORDS).map(item).collect()).await;
    let before = verify(&*store, None).await.unwrap();
    assert_eq!((before.head.size, before.without_personal), (u64::from(RECORDS), 0));
    assert_eq!(before.head.root, store.audit_tail().await.unwrap().root());
    erase_before(&*store, 1_007).await;
    let after = verify(&*store, None).await.unwrap();
    assert_eq!((after.head, after.without_personal), (before.head, 7));
}

/// Replaces record 580 by record 0. Returns the tree of the changed log.
async fn replace_record(fixture: &Fixture) -> Frontier {
    let all = (0..RECORDS).map(|n| item(if n == 580 { 0 } else { n }).record.unwrap());
    let (all, mut tree): (Vec<_>, _) = (all.collect(), Frontier::empty());
    let entries = write_entries(&all[550..].iter().collect::<Vec<_>>()).unwrap();
    fixture.set_column(550, "entries", &entries).await;
    fixture.execute("UPDATE audit_segment SET personal = NULL WHERE first_seq = 550").await;
    all.iter().for_each(|record| tree.push(record.leaf));
    tree
}

pub(super) async fn a_changed_record_is_located_by_its_row(fixture: &Fixture) {
    let store = filled(fixture).await;
    replace_record(fixture).await;
    let error = verify(&*store, None).await.unwrap_err();
    assert_eq!(error, VerifyError::Replaced { among: 550..600 });
    assert!(error.to_string().contains("records 550 to 599"), "{error}");
    fixture.set_column(100, "entries", b"?").await;
    assert_eq!(verify(&*store, None).await, Err(VerifyError::Unreadable { records: 100..150 }));
}

pub(super) async fn a_changed_personal_part_is_found_and_named(fixture: &Fixture) {
    let store = filled(fixture).await;
    let swap = "UPDATE audit_segment SET personal = \
                (SELECT personal FROM audit_segment WHERE first_seq = 0) WHERE first_seq = 50";
    assert_eq!(fixture.execute(swap).await, 1);
    let error = verify(&*store, None).await.unwrap_err();
    assert_eq!(error, VerifyError::Changed { seq: 50, source: LeafError::Personal });
}

pub(super) async fn deleted_record_is_detected(fixture: &Fixture) {
    let store = filled(fixture).await;
    assert_eq!(store.retention().pack(at(1_256), &Persons).await.unwrap(), 1);
    for (deletion, records) in [
        ("DELETE FROM audit_segment WHERE first_seq = 550", 550..600),
        ("DELETE FROM audit_segment WHERE first_seq = 300", 300..350),
        ("DELETE FROM audit_tile", 0..256),
    ] {
        fixture.execute(deletion).await;
        assert_eq!(verify(&*store, None).await, Err(VerifyError::Unreadable { records }));
    }
    fixture.execute("DELETE FROM audit_segment").await;
    assert_eq!(verify(&*store, None).await, Err(VerifyError::Unreadable { records: 0..600 }));
}

pub(super) async fn a_changed_record_with_matching_tips_is_located_by_the_tree(fixture: &Fixture) {
    let store = filled(fixture).await;
    let tip = tip(&replace_record(fixture).await);
    fixture.execute(&format!("UPDATE audit_segment SET tip = {tip} WHERE first_seq = 550")).await;
    // 600 = 512 + 64 + 16 + 8: the second subtree ends before 576, the third before 592.
    assert_eq!(verify(&*store, None).await, Err(VerifyError::Replaced { among: 576..592 }));
}

/// Copies the six records from 250 on to another place, verifies the log, and removes the copy.
async fn verify_with_copy(fixture: &Fixture, store: &dyn Store, first_seq: u64) -> VerifyError {
    let add = format!(
        "INSERT INTO audit_segment (log, first_seq, records, tip, newest, times, entries) \
         SELECT log, {first_seq}, 6, tip, newest, times, entries FROM audit_segment \
         WHERE first_seq = 250"
    );
    assert_eq!(fixture.execute(&add).await, 1);
    let error = verify(store, None).await.unwrap_err();
    fixture.execute(&format!("DELETE FROM audit_segment WHERE first_seq = {first_seq}")).await;
    error
}

pub(super) async fn an_overlapping_row_is_detected(fixture: &Fixture) {
    let store = filled(fixture).await;
    // In the first row, in the last row of a page, and in the last row of the log.
    for first in [3, 503, 597] {
        let error = verify_with_copy(fixture, &*store, first).await;
        assert_eq!(error, VerifyError::Unreadable { records: first..first + 6 });
    }
}

pub(super) async fn record_outside_the_tree_is_detected(fixture: &Fixture) {
    let store = filled(fixture).await;
    for first in [600, 90_000] {
        assert_eq!(
            verify_with_copy(fixture, &*store, first).await,
            VerifyError::Added { seq: 600 }
        );
    }
}

pub(super) async fn a_row_beyond_the_end_hides_no_token_and_is_named_when_in_the_way(
    fixture: &Fixture,
) {
    let store = fixture.created().await;
    append(&*store, vec![item(0)]).await;
    let add = "INSERT INTO audit_segment (log, first_seq, records, tip, newest, times, entries) \
               SELECT log, 2, records, tip, newest, times, entries FROM audit_segment";
    assert_eq!(fixture.execute(add).await, 1);
    store.follow_issued().await.unwrap();
    append(&*store, vec![issuing(1)]).await;
    assert_eq!(indexes_found(&*store).await, [1]);

    let base = store.audit_tail().await.unwrap();
    for batch in [vec![item(2)], Vec::new()] {
        let error = store.append(&base, batch).await.unwrap_err();
        assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
    }
    fixture.execute("DELETE FROM audit_segment WHERE first_seq = 2").await;
    append(&*store, vec![item(2)]).await;
}

pub(super) async fn a_log_that_was_replaced_with_its_tree_differs_from_its_anchor(
    fixture: &Fixture,
) {
    let store = fixture.created().await;
    append(&*store, (0..9).map(item).collect()).await;
    let known = verify(&*store, None).await.unwrap().head;
    append(&*store, vec![item(9)]).await;
    assert_eq!(verify(&*store, Some(&known)).await.unwrap().head.size, 10);
    let other = Head { root: [1; 32], ..known };
    let error = verify(&*store, Some(&other)).await.unwrap_err();
    assert_eq!(error, VerifyError::Anchor { size: 9 });
    let longer = Head { size: 11, ..known };
    let error = verify(&*store, Some(&longer)).await.unwrap_err();
    assert_eq!(error, VerifyError::Anchor { size: 11 });
}

pub(super) async fn a_changed_tree_before_a_tile_is_named(fixture: &Fixture) {
    let store = filled(fixture).await;
    let mut other = Frontier::empty();
    (0..256).for_each(|_| other.push([1; 32]));
    fixture.set_column(256, "base", &other.to_bytes()).await;
    assert_eq!(verify(&*store, None).await, Err(VerifyError::Base { seq: 256 }));
}
