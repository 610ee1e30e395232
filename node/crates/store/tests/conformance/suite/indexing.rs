//! Tests of the index of persons.

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use exequatur_audit::{PersonDigest, PersonalPart, Retention, Salts, SearchCursor, seal};
use exequatur_core::time::Ttl;
use exequatur_platform::failpoints::{AUDIT_INDEX, fail};
use exequatur_store::{AppendItem, IndexRules, IndexStep, PersonIndex, RecordId, Store};
use tokio::{runtime::Handle, task::block_in_place};
use zeroize::Zeroizing;

use super::{
    fixture::{Fixture, Persons, append, at, fill, item, person},
    retention::{before, find, hold, packed},
};

/// Runs are merged within a day, and nothing is due.
const RULES: IndexRules =
    IndexRules { now: at(9_000), keep: Ttl::from_seconds(1_000_000), review: Some(0) };

/// Counts the personal parts that are opened.
#[derive(Default)]
struct Counting(AtomicU64);

/// Gives every record to the person 1.
struct OnePerson;

impl PersonIndex for Counting {
    fn names(&self, salt: &[u8; 32], part: &PersonalPart) -> Option<Vec<PersonDigest>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Persons.names(salt, part)
    }

    fn index_key(&self) -> Zeroizing<[u8; 32]> {
        Persons.index_key()
    }
}

impl PersonIndex for OnePerson {
    fn names(&self, _: &[u8; 32], _: &PersonalPart) -> Option<Vec<PersonDigest>> {
        Some(vec![person(1)])
    }

    fn index_key(&self) -> Zeroizing<[u8; 32]> {
        Persons.index_key()
    }
}

async fn step(store: &dyn Store, end: u64, rules: &IndexRules) -> IndexStep {
    let from = RecordId { log: store.log(), seq: 0 };
    store.retention().index_step(from, end, rules, &Persons).await.unwrap()
}

async fn index_with(store: &dyn Store, end: u64, rules: &IndexRules, persons: &dyn PersonIndex) {
    let mut from = RecordId { log: store.log(), seq: 0 };
    for _ in 0..100 {
        match store.retention().index_step(from, end, rules, persons).await.unwrap() {
            IndexStep::Next(seq) => from.seq = seq,
            IndexStep::Done(_) => return,
            IndexStep::Busy => {}
        }
    }
    panic!("the work on the index does not end");
}

async fn index(store: &dyn Store, end: u64) {
    index_with(store, end, &RULES, &Persons).await;
}

/// Returns the number of parts that a search for a person opens in its first step, which must be its last.
async fn opened(store: &dyn Store, number: u8) -> u64 {
    let counting = Counting::default();
    let wanted = person(number);
    let found = store.retention().find_person(&wanted, SearchCursor::START, &counting).await;
    assert_eq!(found.unwrap().next, SearchCursor::StoredToken(None));
    counting.0.into_inner()
}

fn of_person(number: u64, records: Range<u64>) -> (BTreeSet<u64>, u64) {
    (records.filter(|seq| seq % 100 == number).collect(), 0)
}

/// Returns the number of entries in all buckets, by their length.
async fn entries(fixture: &Fixture) -> u64 {
    let query =
        "SELECT '' || coalesce(sum((length(sealed) - 16) / 6), 0) FROM audit_index WHERE kind = 2";
    fixture.texts(query).await[0].parse().unwrap()
}

/// Returns the end of each run.
async fn runs(fixture: &Fixture) -> Vec<String> {
    fixture.texts("SELECT '' || seq FROM audit_index WHERE kind = 1 ORDER BY seq").await
}

/// Erases a record once, just before the index is changed.
fn erase_meanwhile(store: &Arc<dyn Store>, seq: u64) {
    let other = Arc::clone(store);
    let is_first = AtomicBool::new(true);
    fail::cfg_callback(AUDIT_INDEX, move || {
        if is_first.swap(false, Ordering::SeqCst) {
            block_in_place(|| Handle::current().block_on(erase(&*other, seq)));
        }
    })
    .unwrap();
}

async fn erase(store: &dyn Store, seq: u64) {
    store.retention().erase_parts(store.log(), &[seq].into(), &before(0), &Persons).await.unwrap();
}

pub(super) async fn a_search_opens_only_the_persons_parts_and_the_last_ones(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..5_130).await;
    assert_eq!(opened(&*store, 7).await, 5_130);
    index(&*store, 5_130).await;
    assert_eq!(runs(fixture).await, ["4096", "5120"]);
    assert_eq!(store.retention().indexed_logs().await.unwrap()[0].unindexed, 10);
    // First all rows are segments, then some, then only the last one.
    for second in [0, 3_000, 9_000] {
        store.retention().pack(at(second)).await.unwrap();
        assert_eq!(opened(&*store, 7).await, 52 + 10);
        // The entries of some persons are in two buckets.
        for number in [0, 7, 15, 31, 99] {
            assert_eq!(
                find(&*store, number, async || {}).await,
                of_person(number.into(), 0..5_130)
            );
        }
    }
}

pub(super) async fn many_small_runs_become_one_and_an_erasure_meanwhile_stays(fixture: &Fixture) {
    let store = fixture.created().await;
    for tile in 0..64 {
        append(&*store, (tile * 256..(tile + 1) * 256).map(item).collect()).await;
        assert_eq!(step(&*store, u64::from(tile + 1) * 256, &RULES).await, IndexStep::Next(0));
    }
    erase_meanwhile(&store, 7);
    let without_review = IndexRules { review: None, ..RULES };
    assert_eq!(step(&*store, 16_384, &without_review).await, IndexStep::Busy);
    fail::remove(AUDIT_INDEX);
    index(&*store, 16_384).await;
    assert_eq!((runs(fixture).await, entries(fixture).await), (vec!["16384".to_owned()], 16_383));
    assert_eq!(find(&*store, 7, async || {}).await, of_person(7, 8..16_384));
    assert_eq!(opened(&*store, 7).await, 163);
}

pub(super) async fn a_run_is_not_saved_after_an_erasure_of_what_it_has_read(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    erase_meanwhile(&store, 7);
    assert_eq!(step(&*store, 1_030, &RULES).await, IndexStep::Busy);
    fail::remove(AUDIT_INDEX);
    index(&*store, 1_030).await;
    assert_eq!(entries(fixture).await, 1_023);
}

pub(super) async fn an_erasure_reaches_a_run_that_is_saved_meanwhile(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let other = Arc::clone(&store);
    let is_first = AtomicBool::new(true);
    fail::cfg_callback("audit-rewrite", move || {
        if is_first.swap(false, Ordering::SeqCst) {
            block_in_place(|| Handle::current().block_on(index(&*other, 1_030)));
        }
    })
    .unwrap();
    erase(&*store, 7).await;
    fail::remove("audit-rewrite");
    assert_eq!(entries(fixture).await, 1_023);
    assert_eq!(find(&*store, 7, async || {}).await, of_person(7, 8..1_030));
}

pub(super) async fn a_reader_sees_neither_who_has_records_nor_who_was_erased(fixture: &Fixture) {
    const SHAPE: &str = "SELECT kind || ' ' || seq || ' ' || records || ' ' || length(sealed) \
         FROM audit_index ORDER BY kind, seq";
    let (store, _) = packed(fixture).await;
    index(&*store, 1_030).await;
    let (records, _) = of_person(0, 0..1_030);
    store.retention().erase_parts(store.log(), &records, &before(0), &Persons).await.unwrap();
    assert_eq!(entries(fixture).await, 1_024 - 11);
    assert_eq!(find(&*store, 1, async || {}).await, of_person(1, 0..1_030));

    index(&*store, 1_030).await;
    let of_many = fixture.texts(SHAPE).await;
    fixture.execute("DELETE FROM audit_index").await;
    index_with(&*store, 1_030, &RULES, &OnePerson).await;
    assert_eq!(fixture.texts(SHAPE).await, of_many);
}

pub(super) async fn the_records_of_a_busy_person_come_in_steps(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    index_with(&*store, 1_030, &RULES, &OnePerson).await;
    let mut found = Vec::new();
    let mut after = SearchCursor::START;
    while after != SearchCursor::StoredToken(None) {
        let step = store.retention().find_person(&person(1), after, &OnePerson).await.unwrap();
        assert!(step.records.len() <= 512);
        found.extend(step.records.iter().map(|(_, record)| record.seq));
        after = step.next;
    }
    assert_eq!(found, Vec::<u64>::from_iter(0..1_030));
}

pub(super) async fn false_rows_of_the_index_hide_nothing_and_are_replaced(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let copy = |kind: u8, to: u64, from: u64| {
        format!(
            "UPDATE audit_index SET sealed = (SELECT sealed FROM audit_index \
             WHERE kind = {kind} AND seq = {from}) WHERE kind = {kind} AND seq = {to}"
        )
    };
    for forgery in [
        "DELETE FROM audit_index WHERE kind = 2".to_owned(),
        "DELETE FROM audit_index WHERE kind = 1 AND seq = 512".to_owned(),
        "UPDATE audit_index SET sealed = substr(sealed, 7) WHERE kind = 2".to_owned(),
        "UPDATE audit_index SET seq = 768 WHERE kind = 1 AND seq = 512".to_owned(),
        copy(1, 512, 1_024),
        copy(2, 512, 0),
    ] {
        fixture.execute("DELETE FROM audit_index").await;
        index(&*store, 512).await;
        index(&*store, 1_030).await;
        assert!(fixture.execute(&forgery).await > 0);
        assert_eq!(find(&*store, 7, async || {}).await, of_person(7, 0..1_030), "{forgery}");
        index(&*store, 1_030).await;
        assert_eq!(opened(&*store, 7).await, 11 + 6, "{forgery}");
    }
}

pub(super) async fn a_run_does_not_cover_other_records_with_its_numbers(fixture: &Fixture) {
    let store = fixture.created().await;
    fixture.execute("CREATE TABLE empty_log AS SELECT * FROM audit_log").await;
    append(&*store, (1..257).map(item).collect()).await;
    index(&*store, 256).await;
    fixture.execute("DELETE FROM audit_segment").await;
    fixture
        .execute("UPDATE audit_log SET size = 0, frontier = (SELECT frontier FROM empty_log)")
        .await;
    append(&*store, (0..256).map(item).collect()).await;
    assert_eq!(find(&*store, 7, async || {}).await, of_person(7, 0..256));
}

pub(super) async fn what_the_index_could_not_read_is_counted(fixture: &Fixture) {
    let store = fixture.created().await;
    let salts = Salts { record: [1; 32], personal: [1; 32] };
    let record = seal(b"{}".to_vec(), Some(b"of a newer key".to_vec()), &salts);
    append(&*store, vec![AppendItem { record: Some(record), ..item(0) }]).await;
    fill(&*store, 1..768).await;
    fixture.set_column(350, "personal", b"?").await;
    index(&*store, 768).await;
    assert_eq!(entries(fixture).await, 256);
    assert_eq!(find(&*store, 7, async || {}).await, (of_person(7, 0..768).0, 2));
    assert_eq!(find(&*store, 200, async || {}).await, (BTreeSet::new(), 2));
    // The index knows that a lost row had a record of the person.
    fixture.execute("DELETE FROM audit_segment WHERE first_seq = 600").await;
    assert_eq!(find(&*store, 7, async || {}).await.1, 3);
}

pub(super) async fn expired_parts_leave_the_index_and_held_ones_stay(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    let due = IndexRules { keep: Ttl::from_seconds(10), ..RULES };
    index_with(&*store, 1_030, &due, &Persons).await;
    assert_eq!(entries(fixture).await, 1_024, "the parts are due, but still there");

    let rules = Retention { holds: hold(&*store, 1, Some(1_700..1_800)).await, ..before(9_000) };
    store.retention().erase_expired(&rules).await.unwrap();
    index_with(&*store, 1_030, &IndexRules { review: Some(1), ..due }, &Persons).await;
    assert_eq!(entries(fixture).await, 100);
    assert_eq!(find(&*store, 7, async || {}).await, of_person(7, 700..800));

    let rules = Retention { holds: hold(&*store, 2, None).await, ..rules };
    store.retention().erase_expired(&rules).await.unwrap();
    index_with(&*store, 1_030, &IndexRules { review: Some(2), ..due }, &Persons).await;
    assert_eq!((runs(fixture).await, entries(fixture).await), (vec!["1024".to_owned()], 0));
}

pub(super) async fn nodes_take_turns_and_outlast_one_that_dies(fixture: &Fixture) {
    let (store, _) = packed(fixture).await;
    index(&*store, 256).await;
    fixture.execute("UPDATE audit_index SET lease_until = 9030 WHERE kind = 0").await;
    assert_eq!(step(&*store, 1_030, &RULES).await, IndexStep::Busy);
    assert_eq!(runs(fixture).await, ["256"]);
    let later = IndexRules { now: at(9_031), ..RULES };
    assert_eq!(step(&*store, 1_030, &later).await, IndexStep::Next(0));
    assert_eq!(runs(fixture).await, ["256", "1024"]);
}
