//! Tests that `audit verify` detects changes by an attacker with write access to the database.

use exequatur_audit::LeafError;

use super::fixture::{Fixture, append, item};
use crate::{Erasure, Head, Location, Store, VerifyError, verify};

/// More than one page of records.
const RECORDS: u32 = 600;

async fn filled(fixture: &Fixture) -> std::sync::Arc<dyn Store> {
    let store = fixture.created().await;
    append(&*store, (0..RECORDS).map(item).collect()).await;
    store
}

pub(super) async fn an_untouched_log_verifies_with_and_without_personal_parts(fixture: &Fixture) {
    let store = fixture.created().await;
    assert_eq!(verify(&*store, None).await.unwrap().head.size, 0);
    append(&*store, (0..RECORDS).map(item).collect()).await;
    let before = verify(&*store, None).await.unwrap();
    assert_eq!((before.head.size, before.without_personal), (u64::from(RECORDS), 0));
    assert_eq!(before.head.root, store.audit_tail().await.unwrap().root());
    store.erase_personal(Erasure::Records(0..7)).await.unwrap();
    let after = verify(&*store, None).await.unwrap();
    assert_eq!((after.head, after.without_personal), (before.head, 7));
}

pub(super) async fn a_flipped_byte_is_found_and_named(fixture: &Fixture) {
    let store = filled(fixture).await;
    // `{"n":577}` becomes `{"n":578}`.
    let statement = match &fixture.location {
        Location::Sqlite { .. } => {
            "UPDATE audit_record SET record = x'7b226e223a3537387d' WHERE seq = 577"
        }
        Location::Postgres { .. } => {
            "UPDATE audit_record SET record = '\\x7b226e223a3537387d' WHERE seq = 577"
        }
    };
    assert_eq!(fixture.execute(statement).await, 1);
    let error = verify(&*store, None).await.unwrap_err();
    assert_eq!(error, VerifyError::Changed { seq: 577, source: LeafError::Record });
    assert!(error.to_string().contains("record 577"));
}

pub(super) async fn a_changed_personal_part_is_found_and_named(fixture: &Fixture) {
    let store = filled(fixture).await;
    let swap = "UPDATE audit_record SET personal = \
                (SELECT personal FROM audit_record WHERE seq = 4) WHERE seq = 3";
    assert_eq!(fixture.execute(swap).await, 1);
    let error = verify(&*store, None).await.unwrap_err();
    assert_eq!(error, VerifyError::Changed { seq: 3, source: LeafError::Personal });
}

pub(super) async fn deleted_record_is_detected(fixture: &Fixture) {
    let store = filled(fixture).await;
    fixture.execute("DELETE FROM audit_record WHERE seq = 599").await;
    assert_eq!(verify(&*store, None).await.unwrap_err(), VerifyError::Missing { seq: 599 });
    fixture.execute("DELETE FROM audit_record WHERE seq = 20").await;
    assert_eq!(verify(&*store, None).await.unwrap_err(), VerifyError::Missing { seq: 20 });
}

pub(super) async fn replaced_record_and_leaf_are_located(fixture: &Fixture) {
    let store = filled(fixture).await;
    // A consistent record at the wrong position can only be detected with the tree.
    let replace = "UPDATE audit_record SET (record, salt, personal, personal_salt, \
                   personal_digest, leaf) = (SELECT record, salt, personal, personal_salt, \
                   personal_digest, leaf FROM audit_record WHERE seq = 0) WHERE seq = 580";
    assert_eq!(fixture.execute(replace).await, 1);
    let error = verify(&*store, None).await.unwrap_err();
    // 600 = 512 + 64 + 16 + 8: the second subtree ends before 576, the third before 592.
    assert_eq!(error, VerifyError::Replaced { among: 576..592 });
}

pub(super) async fn record_outside_the_tree_is_detected(fixture: &Fixture) {
    let store = filled(fixture).await;
    let add = "INSERT INTO audit_record (log, seq, recorded_at, record, salt, personal, \
               personal_salt, personal_digest, leaf) SELECT log, 600, recorded_at, record, salt, \
               personal, personal_salt, personal_digest, leaf FROM audit_record WHERE seq = 0";
    assert_eq!(fixture.execute(add).await, 1);
    assert_eq!(verify(&*store, None).await.unwrap_err(), VerifyError::Added { seq: 600 });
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
