//! Tests of holds, of the deletion of records, and of the search for one person.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use exequatur_audit::{
    Frontier, LegalHold, LegalHolds, Retention, Salts, SearchCursor, TileContent, seal,
};
use exequatur_core::time::Ttl;
use exequatur_platform::failpoints::fail;
use exequatur_store::{
    AppendItem, DatabaseLogs, Head, NoteKind, NoteRow, ProvenTile, RecordId, Store, StoreError,
    VerifyError, advance, read_records, verify,
};
use rangemap::RangeSet;
use tokio::{runtime::Handle, task::block_in_place};

use super::fixture::{
    Fixture, Persons, append, at, fill, final_head, item, person, storing, write_note,
};

/// The only change among the records of [`packed`].
const CHANGE: u32 = 300;

/// Returns a log of four tiles and six more records, and the tree after each record.
pub(super) async fn packed(fixture: &Fixture) -> (Arc<dyn Store>, Vec<Frontier>) {
    let store = fixture.created().await;
    let record = |n: u32| {
        let event = if n == CHANGE { "key_made" } else { "refused" };
        let json = format!(r#"{{"at":{},"event":"{event}"}}"#, 1_000 + n).into_bytes();
        let salts = Salts { record: [7; 32], personal: [9; 32] };
        AppendItem {
            record: Some(seal(json, Some(format!("person {n}").into()), &salts)),
            ..item(n)
        }
    };
    let items: Vec<_> = (0..1_030).map(record).collect();
    let mut trees = vec![Frontier::empty()];
    for item in &items {
        let mut tree = trees.last().unwrap().clone();
        tree.push(item.record.as_ref().unwrap().leaf);
        trees.push(tree);
    }
    append(&*store, items).await;
    assert_eq!(store.retention().pack(at(9_000)).await, Ok(4));
    (store, trees)
}

/// Returns rules by which personal parts and requests from before a second are due, and no change is.
pub(super) fn before(second: u64) -> Retention {
    Retention { now: at(second), changes: Ttl::from_seconds(9_000), ..Retention::default() }
}

pub(super) async fn proven_tile(store: &dyn Store, seq: u64) -> ProvenTile {
    let log = store.log();
    let root = store.tile(log, seq / 256).await.unwrap().content.root().unwrap();
    ProvenTile { first: RecordId { log, seq }, root }
}

pub(super) async fn hold(
    store: &dyn Store,
    revision: u64,
    seconds: Option<Range<u64>>,
) -> LegalHolds {
    let note = NoteRow { name: NoteKind::Holds.name().into(), revision, value: Vec::new() };
    assert!(write_note(store, note).await);
    let hold = seconds.map(|range| LegalHold {
        from: at(range.start),
        to: Some(at(range.end - 1)),
        client: None,
    });
    LegalHolds {
        revision,
        by_name: hold.map(|hold| ("case".to_owned(), hold)).into_iter().collect(),
    }
}

/// Returns the numbers of a person's records, and what could not be read. `between` runs after each step.
pub(super) async fn find(
    store: &dyn Store,
    number: u8,
    between: impl AsyncFn(),
) -> (BTreeSet<u64>, u64) {
    let mut found = BTreeSet::new();
    let mut unreadable = 0;
    let mut after = SearchCursor::START;
    while !matches!(after, SearchCursor::StoredToken(_)) {
        let step = store.retention().find_person(&person(number), after, &Persons).await.unwrap();
        found.extend(step.records.iter().map(|(_, record)| record.seq));
        unreadable += step.unreadable;
        after = step.next;
        between().await;
    }
    (found, unreadable)
}

pub(super) async fn deleted_records_leave_the_tree_and_the_others(fixture: &Fixture) {
    let (store, trees) = packed(fixture).await;
    let log = store.log();
    let rows = store.retention();
    let rules = before(1_800);
    let head = final_head(log, &trees[600]);
    store.keep_final_head(head, at(9_000)).await.unwrap();
    assert_eq!(rows.due_tiles(log, 1_023, &rules).await.unwrap(), [0, 256, 512]);
    let records = RangeSet::from([0..300, 301..800]);
    for seq in rows.due_tiles(log, 1_024, &rules).await.unwrap() {
        let tile = proven_tile(&*store, seq).await;
        rows.delete_records(tile, &records, &rules).await.unwrap();
    }
    assert_eq!(rows.due_tiles(log, 1_024, &rules).await.unwrap(), [0; 0]);
    assert_eq!(rows.due_tiles(log, 1_024, &before(10_301)).await.unwrap(), [256, 768]);
    assert!(matches!(store.tile(log, 0).await.unwrap().content, TileContent::Root(_)));

    let left = read_records(&DatabaseLogs(&*store), log, 0..802).await.unwrap();
    let left: Vec<_> =
        left.iter().map(|stored| (stored.seq, stored.recorded_at, stored.verify())).collect();
    assert_eq!(left, [300, 800, 801].map(|seq| (seq, at(1_000 + seq), Ok(()))));
    let page = store.audit_page(260, 512).await;
    assert_eq!(page, Err(StoreError::Deleted { records: 260..300 }));
    assert_eq!(find(&*store, 0, async || {}).await, ([300, 800, 900, 1_000].into(), 0));

    for size in [256, 299, 600, 768, 1_030] {
        let verified = verify(&*store, Some(&Head::from(&trees[size]))).await.unwrap();
        assert_eq!((verified.head.size, &verified.deleted), (1_030, &records));
        let mut tree = Frontier::empty();
        advance(&DatabaseLogs(&*store), log, &mut tree, size as u64).await.unwrap();
        assert_eq!(tree, trees[size]);
    }
    let other = Head { size: 600, ..Head::from(&trees[599]) };
    assert_eq!(verify(&*store, Some(&other)).await, Err(VerifyError::Anchor { size: 600 }));
    let within = verify(&*store, Some(&Head::from(&trees[9]))).await;
    assert_eq!(within, Err(VerifyError::AnchorDeleted { size: 9 }));
    fixture.execute("UPDATE audit_tile SET hashes = substr(base, 9) WHERE first_seq = 512").await;
    assert!(matches!(verify(&*store, None).await, Err(VerifyError::Replaced { .. })));
}

pub(super) async fn a_tile_that_changes_after_its_proof_stays(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let tile = proven_tile(&*store, 0).await;
    let swap = "UPDATE audit_tile SET entries = (SELECT entries FROM audit_tile WHERE first_seq = 512) \
                WHERE first_seq = 0";
    fixture.execute(swap).await;
    let all = std::iter::once(0..256).collect();
    let deleted = store.retention().delete_records(tile, &all, &before(9_000)).await;
    assert_eq!(deleted, Err(StoreError::Altered { records: 0..256 }));
    assert_eq!(store.audit_page(0, 256).await.unwrap().len(), 256);
}

pub(super) async fn false_times_erase_nothing_early(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    // The second tile becomes unreadable, so its personal parts could only go all at once.
    for forgery in [
        "SET newest = 0, personal_since = 0, requests_since = 0",
        "SET times = substr(times, 2) WHERE first_seq = 256",
    ] {
        fixture.execute(&format!("UPDATE audit_tile {forgery}")).await;
    }
    assert_eq!(store.retention().erase_expired(&before(900)).await, Ok(0));
    let kept = fixture.texts("SELECT '' || count(personal) FROM audit_tile").await;
    assert_eq!(kept, ["4"]);
}

pub(super) async fn a_hold_that_begins_meanwhile_stops_the_change(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let log = store.log();
    let rows = store.retention();
    let rules = before(9_000);
    let holder = Arc::clone(&store);
    fail::cfg_callback("audit-rewrite", move || {
        let note = NoteRow { name: NoteKind::Holds.name().into(), revision: 1, value: Vec::new() };
        block_in_place(|| Handle::current().block_on(write_note(&*holder, note)));
    })
    .unwrap();
    let tile = proven_tile(&*store, 0).await;
    let all = std::iter::once(0..256).collect();
    let changed = Err(StoreError::HoldsChanged);
    assert_eq!(rows.delete_records(tile, &all, &rules).await, changed);
    assert_eq!(rows.erase_parts(log, &[1].into(), &rules, &Persons).await, changed);
    assert_eq!(rows.erase_expired(&rules).await.map(drop), changed);
    fail::remove("audit-rewrite");
    let verified = verify(&*store, None).await.unwrap();
    assert!(verified.deleted.is_empty() && verified.without_personal == 0);
}

pub(super) async fn held_rows_are_read_again_only_when_the_holds_change(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let log = store.log();
    let rows = store.retention();
    let rules = Retention { holds: hold(&*store, 1, Some(1_700..2_027)).await, ..before(9_000) };
    assert_eq!(rows.erase_expired(&rules).await, Ok(703));
    assert_eq!(rows.due_tiles(log, 1_024, &rules).await.unwrap(), [0, 256, 512]);
    fail::cfg("audit-rewrite", "panic").unwrap();
    assert_eq!(rows.erase_expired(&rules).await, Ok(0));
    fail::remove("audit-rewrite");
    assert_eq!(find(&*store, 25, async || {}).await, ([725, 825, 925, 1_025].into(), 0));

    let rules = Retention { holds: hold(&*store, 2, None).await, ..rules };
    assert_eq!(rows.erase_expired(&rules).await, Ok(327));
    assert_eq!(rows.due_tiles(log, 1_024, &rules).await.unwrap(), [0, 256, 512, 768]);
}

pub(super) async fn a_person_is_found_and_erased_while_records_are_packed(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..7_000).await;
    let rows = store.retention();
    let expected = (0..70).map(|n| n * 100 + 7).collect();
    let pack = async || _ = rows.pack(at(7_900)).await.unwrap();
    assert_eq!(find(&*store, 7, pack).await, (BTreeSet::clone(&expected), 0));
    rows.erase_parts(store.log(), &expected, &before(0), &Persons).await.unwrap();
    assert_eq!(find(&*store, 7, async || {}).await, (BTreeSet::new(), 0));
    assert_eq!(find(&*store, 8, async || {}).await.0.len(), 70);
    assert_eq!(verify(&*store, None).await.unwrap().without_personal, 70);
}

pub(super) async fn two_erasures_at_once_bring_nothing_back(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let other = Arc::clone(&store);
    let is_first = std::sync::atomic::AtomicBool::new(true);
    fail::cfg_callback("audit-rewrite", move || {
        if is_first.swap(false, std::sync::atomic::Ordering::SeqCst) {
            let erase = async {
                other.retention().erase_parts(other.log(), &[2].into(), &before(0), &Persons).await
            };
            block_in_place(|| Handle::current().block_on(erase)).unwrap();
        }
    })
    .unwrap();
    store.retention().erase_parts(store.log(), &[1].into(), &before(0), &Persons).await.unwrap();
    fail::remove("audit-rewrite");
    assert_eq!(verify(&*store, None).await.unwrap().without_personal, 2);
}

pub(super) async fn what_cannot_be_read_is_counted(fixture: &Fixture) {
    let store = fixture.created().await;
    let record = seal(
        b"{}".to_vec(),
        Some(b"of a newer key".to_vec()),
        &Salts { record: [1; 32], personal: [1; 32] },
    );
    append(&*store, vec![AppendItem { record: Some(record), ..item(0) }]).await;
    fill(&*store, 1..350).await;
    assert_eq!(store.retention().pack(at(9_000)).await, Ok(1));
    fixture.set_column(300, "personal", b"?").await;
    assert_eq!(find(&*store, 7, async || {}).await, ([7, 107, 207].into(), 2));
    assert_eq!(find(&*store, 200, async || {}).await, (BTreeSet::new(), 2));
}

pub(super) async fn stored_data_is_listed_and_deleted(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, (0..100).map(storing).collect()).await;
    let ids: Vec<[u8; 32]> = (1..99).map(|n| [n; 32]).collect();
    store.retention().delete_stored(&ids).await.unwrap();
    let after = async |id| store.retention().stored_after(id).await.unwrap();
    assert_eq!(after(None).await, [storing(0).stored_tokens, storing(99).stored_tokens].concat());
    assert_eq!((after(Some([0; 32])).await.len(), after(Some([99; 32])).await.len()), (1, 0));
}

pub(super) async fn the_stored_data_that_expires_last_stays(fixture: &Fixture) {
    let store = fixture.created().await;
    let row = |id: u8, until: u8| exequatur_store::StoredToken {
        id: std::array::from_fn(|place| if place < 2 { id / 100 } else { id }),
        expires_at: at(until.into()),
        sealed: vec![id, until],
    };
    let retention = store.retention();
    retention.replace_stored((0..=200).map(|id| row(id, 5)).collect()).await.unwrap();
    let equal = exequatur_store::StoredToken { sealed: vec![0], ..row(200, 5) };
    let changes =
        vec![row(100, 7), row(100, 9), row(100, 8), row(101, 4), row(102, 6), row(0, 9), equal];
    retention.replace_stored(changes).await.unwrap();
    let under = async |prefix, now, limit| {
        retention.stored_under([prefix; 2], at(now), limit).await.unwrap()
    };
    assert_eq!(under(1, 6, 1_000).await, [row(100, 9), row(102, 6)]);
    assert_eq!(under(1, 5, 1_000).await.len(), 100);
    assert_eq!(under(1, 5, 1).await, [row(100, 9)]);
    assert_eq!(under(2, 5, 1_000).await, [row(200, 5)]);
}
