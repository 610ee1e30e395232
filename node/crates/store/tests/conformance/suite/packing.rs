//! Tests of segments, and of packing them into tiles.

use std::{sync::Arc, task::Poll};

use exequatur_audit::LogTile;
use exequatur_platform::failpoints::fail;
use exequatur_store::{AppendItem, AppendOutcome, IssuedToken, Store, StoredRecord, verify};
use tokio::{runtime::Handle, task::block_in_place};

use super::fixture::{
    Fixture, MAC, append, at, continue_log, erase_before, fill, indexes_found, issuing, item, once,
    replayed,
};

/// A second at which all records and tokens of the fixture are old.
const LATE: u64 = 10_000;

/// Returns `FIRST+COUNT` of each row of a table.
async fn rows(fixture: &Fixture, table: &str) -> Vec<String> {
    fixture
        .texts(&format!("SELECT first_seq || '+' || records FROM {table} ORDER BY first_seq"))
        .await
}

/// Returns all records, without the tips, which depend on the rows.
async fn records(store: &dyn Store) -> Vec<StoredRecord> {
    let mut all = Vec::new();
    loop {
        let page = store.audit_page(all.len() as u64, 200).await.unwrap();
        if page.is_empty() {
            return all;
        }
        all.extend(page.into_iter().map(|record| StoredRecord { tip: None, ..record }));
    }
}

pub(super) async fn a_batch_is_one_row_for_each_tile(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, (0..253).map(issuing).chain([once(253, &[1])]).collect()).await;
    // Without the replay, the batch would cross the border one record earlier.
    let batch = vec![item(254), once(0, &[1]), item(255), once(256, &[2]), once(0, &[2])];
    let saved = |seq| AppendOutcome::Saved { seq };
    let outcomes = [saved(254), replayed(1), saved(255), saved(256), replayed(2)];
    assert_eq!(append(&*store, batch).await, outcomes);
    assert_eq!(rows(fixture, "audit_segment").await, ["0+254", "254+2", "256+1"]);
    assert_eq!(verify(&*store, None).await.unwrap().head.size, 257);
}

pub(super) async fn packing_changes_nothing_that_is_read(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..600).await;
    erase_before(&*store, 1_007).await;
    let read = async || {
        let public = store.tile(store.log(), 1).await.unwrap();
        let leaves = store.audit_leaves(3, 590).await.unwrap();
        (records(&*store).await, public, leaves, verify(&*store, None).await.unwrap())
    };
    let before = read().await;
    assert_eq!(store.retention().pack(at(LATE)).await.unwrap(), 2);
    assert_eq!(rows(fixture, "audit_tile").await, ["0+256", "256+256"]);
    assert_eq!(rows(fixture, "audit_segment").await, ["512+38", "550+50"]);
    assert!(read().await == before);
    // The tokens of an incomplete tile are deleted too.
    assert_eq!(indexes_found(&*fixture.reader().await).await, [0; 0]);
    fill(&*store, 600..768).await;
    assert_eq!(store.retention().pack(at(LATE)).await.unwrap(), 1);
    assert_eq!(store.log_state().await.unwrap().stored.last_recorded_at, at(1_767));
    assert_eq!(erase_before(&*store, 1_300).await, 293);
    assert_eq!(verify(&*store, None).await.unwrap().without_personal, 300);
}

pub(super) async fn a_live_token_holds_back_only_its_own_tile(fixture: &Fixture) {
    let store = fixture.created().await;
    let issued = issuing(9).issued.map(|token| IssuedToken { expires_at: at(LATE), ..token });
    fill(&*store, 0..9).await;
    append(&*store, vec![AppendItem { issued, ..item(9) }]).await;
    fill(&*store, 10..768).await;
    // The last record of the third tile is from this second.
    assert_eq!(store.retention().pack(at(1_767)).await.unwrap(), 1);
    assert_eq!(store.retention().pack(at(LATE)).await.unwrap(), 1);
    assert_eq!(rows(fixture, "audit_tile").await, ["256+256", "512+256"]);
    assert_eq!(indexes_found(&*fixture.reader().await).await, [9]);
    assert_eq!(verify(&*store, None).await.unwrap().head.size, 768);
    assert_eq!(store.retention().pack(at(LATE + 1)).await.unwrap(), 1);
    // The clock jumps back.
    assert_eq!(store.retention().pack(at(0)).await.unwrap(), 0);
    assert_eq!(verify(&*store, None).await.unwrap().head.size, 768);
}

pub(super) async fn the_log_of_another_node_is_packed_five_minutes_later(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..256).await;
    continue_log(&*store, u64::MAX, MAC).await.unwrap();
    assert_eq!(store.retention().pack(at(1_255 + 300)).await.unwrap(), 0);
    assert_eq!(store.retention().pack(at(1_256 + 300)).await.unwrap(), 1);
}

pub(super) async fn tiles_and_periods_are_read_from_both_tables(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..800).await;
    assert_eq!(store.retention().pack(at(1_600)).await.unwrap(), 2);
    for (index, count) in [(1, 256), (2, 256), (3, 32)] {
        let LogTile { base: mut tree, content } = store.tile(store.log(), index).await.unwrap();
        let entries = content.entries().unwrap();
        assert_eq!((tree.size(), entries.len()), (index * 256, count));
        assert!(entries.iter().all(|entry| entry.record().unwrap().personal.is_none()));
        entries.iter().for_each(|entry| tree.push(entry.leaf()));
        let next = store.tile(store.log(), index + 1).await.map(|tile| tile.base);
        assert_eq!(tree, next.unwrap_or(store.audit_tail().await.unwrap()));
    }
    for (seconds, records) in [
        (0..u64::MAX, 0..800),
        (0..5, 0..256),
        (1_300..1_511, 256..512),
        (1_300..1_512, 256..768),
        (1_620..1_630, 600..768),
        (5_000..6_000, 800..800),
    ] {
        let found = store.records_between(store.log(), at(seconds.start)..at(seconds.end)).await;
        assert_eq!(found, Ok(records), "{seconds:?}");
    }
}

pub(super) async fn packing_brings_back_no_part_that_was_erased_meanwhile(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..256).await;
    let eraser = Arc::clone(&store);
    let erase =
        move || block_in_place(|| Handle::current().block_on(erase_before(&*eraser, 1_007)));
    fail::cfg_callback("audit-pack", move || _ = erase()).unwrap();
    assert_eq!(store.retention().pack(at(LATE)).await.unwrap(), 0);
    assert_eq!(store.retention().pack(at(LATE)).await.unwrap(), 1);
    fail::remove("audit-pack");
    assert_eq!(verify(&*store, None).await.unwrap().without_personal, 7);
}

pub(super) async fn two_packers_and_a_reader_run_at_once(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..1_536).await;
    let before = records(&*store).await;
    let reading = async {
        while rows(fixture, "audit_tile").await.len() < 6 {
            assert!(records(&*store).await == before);
        }
    };
    let (one, other, ()) =
        tokio::join!(store.retention().pack(at(LATE)), store.retention().pack(at(LATE)), reading);
    assert_eq!(one.unwrap() + other.unwrap(), 6);
    assert!(records(&*store).await == before);
}

pub(super) async fn packing_can_be_interrupted_at_each_step(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..256).await;
    for steps in 1.. {
        let mut packing = store.retention().pack(at(LATE));
        let mut left = steps;
        let interrupted = std::future::poll_fn(|cx| {
            left -= 1;
            let polled = packing.as_mut().poll(cx).map(|done| Some(done.unwrap()));
            if polled.is_pending() && left == 0 { Poll::Ready(None) } else { polled }
        });
        let is_done = interrupted.await.is_some();
        drop(packing);
        assert_eq!(verify(&*store, None).await.unwrap().head.size, 256, "{steps}");
        if is_done {
            break;
        }
    }
    assert_eq!(rows(fixture, "audit_tile").await, ["0+256"]);
}

pub(super) async fn altered_segments_stay_and_hold_back_no_other_tile(fixture: &Fixture) {
    let store = fixture.created().await;
    fill(&*store, 0..1_280).await;
    for change in [
        "DELETE FROM audit_segment WHERE first_seq = 50",
        "UPDATE audit_segment SET entries = times WHERE first_seq = 300",
        "UPDATE audit_segment SET first_seq = 549 WHERE first_seq = 550",
        "UPDATE audit_segment SET entries = \
         (SELECT entries FROM audit_segment WHERE first_seq = 0) WHERE first_seq = 800",
    ] {
        assert_eq!(fixture.execute(change).await, 1);
    }
    assert_eq!(store.retention().pack(at(LATE)).await.unwrap(), 1);
    assert_eq!(rows(fixture, "audit_tile").await, ["1024+256"]);
}
